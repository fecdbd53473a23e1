//! A shop with a cart, flash messages, a login redirect, and roles.

use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::{Html, Redirect};
use axum::routing::{Router, get, post};
use curfew_sessions::{Curfew, Error, Login, ReturnPath, Session, User};

async fn home(session: Session) -> Result<String, Error> {
    let flash: String = session.data().remove("flash").await?.unwrap_or_default();
    let cart: Vec<u32> = session.data().get("cart").await?.unwrap_or_default();
    Ok(format!("{flash}\nCart: {cart:?}\n"))
}

async fn add(session: Session, item: Path<u32>) -> Result<Redirect, Error> {
    let add_item = |cart: &mut Vec<u32>| cart.push(*item);
    session.data().update("cart", add_item).await?;
    session.data().set("flash", "Added to your cart").await?;
    Ok(Redirect::to("/"))
}

async fn login(session: Session, next: ReturnPath) -> Result<Redirect, Error> {
    // Check the user's password here.
    let login = Login::new("ada").factor("pwd").claim("role", "admin");
    session.login(login).await?;
    Ok(Redirect::to(next.as_str()))
}

async fn logout(session: Session) -> Result<Redirect, Error> {
    session.logout().await?;
    Ok(Redirect::to("/"))
}

async fn admin(user: User) -> Result<&'static str, StatusCode> {
    match user.claims().get("role") {
        Some(role) if role == "admin" => Ok("Orders"),
        _ => Err(StatusCode::FORBIDDEN),
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let curfew = Curfew::from_env()?.connect().await?;
    let form = Html("<form method=post><button>Log in</button></form>");
    let app = Router::new()
        .route("/", get(home))
        .route("/cart/{item}", post(add))
        .route("/login", get(form).post(login))
        .route("/logout", post(logout))
        .route("/admin", get(admin))
        .layer(curfew.with_login_url("/login")?.layer());
    let address = std::env::var("LISTEN").unwrap_or("127.0.0.1:8080".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    Ok(axum::serve(listener, app).await?)
}
