//! A shop with a cart, flash messages, a login redirect, and roles.

use actix_web::web::{self, Html, Path, Redirect};
use actix_web::{App, HttpResponse, HttpServer};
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
    Ok(Redirect::to("/").see_other())
}

async fn login(session: Session, next: ReturnPath) -> Result<Redirect, Error> {
    // Check the user's password here.
    let login = Login::new("ada").factor("pwd").claim("role", "admin");
    session.login(login).await?;
    Ok(Redirect::to(next).see_other())
}

async fn logout(session: Session) -> Result<Redirect, Error> {
    session.logout().await?;
    Ok(Redirect::to("/").see_other())
}

async fn admin(user: User) -> HttpResponse {
    match user.claims().get("role") {
        Some(role) if role == "admin" => HttpResponse::Ok().body("Orders"),
        _ => HttpResponse::Forbidden().finish(),
    }
}

#[actix_web::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let curfew = Curfew::from_env()?.connect().await?;
    let curfew = curfew.with_login_url("/login")?;
    let form = async || Html::new("<form method=post><button>Log in</button></form>");
    let app = move || {
        App::new()
            .wrap(curfew.actix())
            .route("/", web::get().to(home))
            .route("/cart/{item}", web::post().to(add))
            .service(web::resource("/login").get(form).post(login))
            .route("/logout", web::post().to(logout))
            .route("/admin", web::get().to(admin))
    };
    let address = std::env::var("LISTEN").unwrap_or("127.0.0.1:8080".into());
    Ok(HttpServer::new(app).bind(address)?.run().await?)
}
