use axum::routing::{Router, get, post};
use curfew_sessions::{Curfew, Error, Login, Session, User};

async fn login(session: Session) -> Result<(), Error> {
    // Check the user's password here.
    session.login(Login::new("ada").factor("pwd")).await?;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let curfew = Curfew::from_env()?.connect().await?;
    let logout = async |session: Session| session.logout().await;
    let me = async |user: User| format!("Hello, {}\n", user.id());
    let app = Router::new()
        .route("/login", post(login))
        .route("/logout", post(logout))
        .route("/me", get(me))
        .layer(curfew.layer());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
    Ok(axum::serve(listener, app).await?)
}
