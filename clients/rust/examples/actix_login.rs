use actix_web::{App, HttpServer, web};
use curfew_sessions::{Curfew, Error, Login, Session, User};

async fn login(session: Session) -> Result<&'static str, Error> {
    // Check the user's password here.
    session.login(Login::new("ada").factor("pwd")).await?;
    Ok("Logged in\n")
}

async fn logout(session: Session) -> Result<&'static str, Error> {
    session.logout().await?;
    Ok("Logged out\n")
}

async fn me(user: User) -> String {
    format!("Hello, {}\n", user.id())
}

#[actix_web::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let curfew = Curfew::from_env()?.connect().await?;
    let app = move || {
        App::new()
            .wrap(curfew.actix())
            .route("/login", web::post().to(login))
            .route("/logout", web::post().to(logout))
            .route("/me", web::get().to(me))
    };
    Ok(HttpServer::new(app).bind("127.0.0.1:8080")?.run().await?)
}
