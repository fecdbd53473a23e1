//! An axum service that accepts requests with a valid JWT and rejects revoked sessions. The JWT can
//! also be sent in a cookie.
//!
//! ```sh
//! export CURFEW_KEY_FILE=curfew-data/root.key
//! cargo run -p curfew-verifier --features tower --example axum -- 127.0.0.1:8080 http://127.0.0.1:7400
//! curl -i -H "Cookie: __Host-session=$JWT" http://127.0.0.1:8080/me
//! ```

mod common;

use axum::routing::get;
use axum::{Extension, Router};
use curfew_verifier::Verified;
use curfew_verifier::middleware::tower::VerifyLayer;
use curfew_verifier::middleware::{Carrier, CrossSite};

async fn me(Extension(verified): Extension<Verified>) -> String {
    format!("you are {}\n", verified.claims().user_id)
}

/// This route uses `optional`, so it also receives requests without a JWT.
async fn hello(verified: Option<Extension<Verified>>) -> String {
    format!(
        "hello {}\n",
        verified
            .as_ref()
            .map_or("stranger", |verified| &verified.claims().user_id)
    )
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (listener, verifier) = common::from_arguments()?;
    let verify = VerifyLayer::new(verifier)
        .carried_by(Carrier::bearer_or_cookie("__Host-session")?)
        .cross_site(CrossSite::refuse());
    let app = Router::new()
        .route("/me", get(me).layer(verify.clone()))
        .route("/hello", get(hello).layer(verify.optional()));
    listener.set_nonblocking(true)?;
    axum::serve(tokio::net::TcpListener::from_std(listener)?, app).await?;
    Ok(())
}
