//! The application that the web integration suite (`clients/suite`) tests. Its argument selects
//! `actix` or `axum`. It implements only the routes that don't need to log a user in.

use curfew_verifier::middleware::actix::Verify;
use curfew_verifier::middleware::tower::VerifyLayer;
use curfew_verifier::{Builder, Verified, Verifier, sleep};
use futures::stream::{self, Stream, StreamExt as _};
use serde_json::json;
use std::env;
use std::error::Error;
use std::time::Duration;

const JSON: (&str, &str) = ("content-type", "application/json");
const APP_VARY_HEADER: (&str, &str) = ("vary", "Accept-Language");

fn me(verified: &Verified) -> String {
    let claims = verified.claims();
    let user_id = claims.user_id.as_str();
    let session_id = claims.session_id.to_string();
    json!({"user_id": user_id, "session_id": session_id, "role": claims.get("role")}).to_string()
}

fn hello(verified: Option<&Verified>) -> String {
    verified.map_or_else(
        || "nobody".to_owned(),
        |verified| verified.claims().user_id.to_string(),
    )
}

fn events(
    verifier: Verifier,
    verified: Verified,
) -> impl Stream<Item = std::io::Result<bytes::Bytes>> {
    let event = format!("data: {}\n\n", json!(verified.claims().get("role")));
    stream::repeat(Duration::from_millis(100))
        .then(sleep)
        .map(move |()| Ok(event.clone().into()))
        .take_until(async move { verifier.invalidated(&verified).await })
}

async fn serve_actix(address: &str, verifier: Verifier) -> std::io::Result<()> {
    use actix_web::{App, HttpResponse, HttpServer, web};
    let app = move || {
        let verify = Verify::new(verifier.clone());
        let me =
            async |verified: Verified| HttpResponse::Ok().insert_header(JSON).body(me(&verified));
        let hello = async |verified: Option<Verified>| {
            HttpResponse::Ok()
                .insert_header(APP_VARY_HEADER)
                .body(hello(verified.as_ref()))
        };
        let verifier = verifier.clone();
        let events = move |verified| {
            std::future::ready(HttpResponse::Ok().streaming(events(verifier.clone(), verified)))
        };
        App::new()
            .service(web::resource("/public").get(async || "public"))
            .service(web::resource("/me").wrap(verify.clone()).get(me).post(me))
            .service(web::resource("/login").post(async || "login"))
            .service(
                web::resource("/logout")
                    .wrap(verify.clone())
                    .post(async || "logout"),
            )
            .service(web::resource("/events").wrap(verify.clone()).get(events))
            .service(web::resource("/hello").wrap(verify.optional()).get(hello))
    };
    HttpServer::new(app).workers(1).bind(address)?.run().await
}

async fn serve_axum(address: &str, verifier: Verifier) -> std::io::Result<()> {
    use axum::{Extension, Router, body::Body, routing::get, routing::post};
    let verify = VerifyLayer::new(verifier.clone());
    let events = async |Extension(verified)| Body::from_stream(events(verifier, verified));
    let me = async |Extension(verified): Extension<Verified>| ([JSON], me(&verified));
    let hello = async |verified: Option<Extension<Verified>>| {
        ([APP_VARY_HEADER], hello(verified.as_deref()))
    };
    let app = Router::new()
        .route("/public", get(async || "public"))
        .route("/me", get(me).post(me).layer(verify.clone()))
        .route("/login", post(async || "login"))
        .route("/logout", post(async || "logout").layer(verify.clone()))
        .route("/events", get(events).layer(verify.clone()))
        .route("/hello", get(hello).layer(verify.optional()));
    axum::serve(tokio::net::TcpListener::bind(address).await?, app).await
}

#[actix_web::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let verifier = Builder::from_env()?.connect().await?;
    let address = format!("127.0.0.1:{}", env::var("PORT")?);
    match env::args().nth(1).as_deref() {
        Some("actix") => Ok(serve_actix(&address, verifier).await?),
        Some("axum") => Ok(serve_axum(&address, verifier).await?),
        _ => Err("specify the framework: actix or axum".into()),
    }
}
