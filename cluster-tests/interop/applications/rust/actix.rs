//! An actix-web application. Its argument selects the sessions: `redis` for actix-session with
//! actix-identity, `curfew` for curfew-sessions, or `none`.

use actix_identity::{Identity, IdentityMiddleware};
use actix_session::{SessionMiddleware, storage::RedisSessionStore};
use actix_web::{App, HttpMessage as _, HttpRequest, HttpServer, cookie::Key, web};
use curfew_sessions::{Curfew, Login, Session, User};
use std::env;
use std::error::Error;
use tokio::sync::Barrier;

#[actix_web::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let address = format!("127.0.0.1:{}", env::var("PORT")?);
    let server = match env::args().nth(1).as_deref() {
        Some("redis") => {
            let store = RedisSessionStore::new(env::var("REDIS_URL")?).await?;
            let key = Key::generate();
            let barrier = web::Data::new(Barrier::new(2));
            let app = move || {
                App::new()
                    .wrap(IdentityMiddleware::default())
                    .wrap(SessionMiddleware::new(store.clone(), key.clone()))
                    .app_data(barrier.clone())
                    .configure(identity_routes)
            };
            HttpServer::new(app).bind(address)?.run()
        }
        Some("curfew") => {
            let curfew = Curfew::from_env()?.connect().await?;
            let me = async |user: User| page(user.id());
            let login = async |session: Session, user: web::Path<String>| {
                session.login(Login::new(user.as_str())).await.map(|_| "")
            };
            let app = move || {
                App::new()
                    .wrap(curfew.actix())
                    .route("/me", web::to(me))
                    .route("/login/{user}", web::to(login))
            };
            HttpServer::new(app).bind(address)?.run()
        }
        _ => {
            let app = || App::new().route("/me", web::to(async || page("user-100")));
            HttpServer::new(app).bind(address)?.run()
        }
    };
    Ok(server.await?)
}

fn identity_routes(app: &mut web::ServiceConfig) {
    let me = async |user: Identity| user.id().map(|id| page(&id));
    let login = async |request: HttpRequest, user: web::Path<String>| {
        Identity::login(&request.extensions(), user.into_inner()).map(|_| "")
    };
    let logout = async |user: Identity| {
        user.logout();
        ""
    };
    // Between two requests to /step, this handler has read the session but not yet saved it.
    let slow = async |session: actix_session::Session, barrier: web::Data<Barrier>| {
        barrier.wait().await;
        barrier.wait().await;
        session.insert("cart", 1).map(|()| "")
    };
    let step = async |barrier: web::Data<Barrier>| {
        barrier.wait().await;
        ""
    };
    app.route("/me", web::to(me))
        .route("/login/{user}", web::to(login))
        .route("/logout", web::to(logout))
        .route("/slow", web::to(slow))
        .route("/step", web::to(step));
}

fn page(user: &str) -> String {
    format!("Hello, {user}")
}
