//! An axum application that uses axum-login, with tower-sessions in the store at `REDIS_URL`.

use axum::extract::{Extension, Path, State};
use axum::{Router, http::StatusCode, routing::get};
use axum_login::tower_sessions::{Session, SessionManagerLayer};
use axum_login::{AuthManagerLayerBuilder, AuthSession, AuthUser, AuthnBackend};
use std::convert::Infallible;
use std::env;
use std::sync::Arc;
use tokio::sync::Barrier;
use tower_sessions_redis_store::RedisStore;
use tower_sessions_redis_store::fred::prelude::{ClientLike as _, Config, Pool};

#[derive(Clone, Debug)]
struct User(String);

impl AuthUser for User {
    type Id = String;

    fn id(&self) -> String {
        self.0.clone()
    }

    fn session_auth_hash(&self) -> &[u8] {
        b"password hash"
    }
}

#[derive(Clone)]
struct Users;

impl AuthnBackend for Users {
    type User = User;
    type Credentials = String;
    type Error = Infallible;

    async fn authenticate(&self, id: String) -> Result<Option<User>, Infallible> {
        self.get_user(&id).await
    }

    async fn get_user(&self, id: &String) -> Result<Option<User>, Infallible> {
        Ok(Some(User(id.clone())))
    }
}

async fn me(auth: AuthSession<Users>) -> Result<String, StatusCode> {
    let User(id) = auth.user().await.ok_or(StatusCode::UNAUTHORIZED)?;
    Ok(format!("Hello, {id}"))
}

async fn login(auth: AuthSession<Users>, Path(id): Path<String>) {
    auth.login(&User(id)).await.expect("the login is stored");
}

async fn logout(auth: AuthSession<Users>) {
    auth.logout().await.expect("the session is deleted");
}

/// Between two requests to /step, this handler has read the session but not yet saved it.
async fn slow(session: Extension<Session>, barrier: State<Arc<Barrier>>) {
    session.insert("cart", 1).await.expect("the session loads");
    barrier.wait().await;
    barrier.wait().await;
}

async fn step(barrier: State<Arc<Barrier>>) {
    barrier.wait().await;
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let pool = Pool::new(
        Config::from_url(&env::var("REDIS_URL")?)?,
        None,
        None,
        None,
        2,
    )?;
    pool.init().await?;
    let sessions = SessionManagerLayer::new(RedisStore::new(pool));
    let app = Router::new()
        .route("/me", get(me))
        .route("/login/{user}", get(login))
        .route("/logout", get(logout))
        .route("/slow", get(slow))
        .route("/step", get(step))
        .layer(AuthManagerLayerBuilder::new(Users, sessions).build())
        .with_state(Arc::new(Barrier::new(2)));
    let listener =
        tokio::net::TcpListener::bind(format!("127.0.0.1:{}", env::var("PORT")?)).await?;
    Ok(axum::serve(listener, app).await?)
}
