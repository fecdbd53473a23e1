//! An actix-web service that accepts requests with a valid JWT and rejects revoked sessions.
//!
//! ```sh
//! export CURFEW_KEY_FILE=curfew-data/root.key
//! cargo run -p curfew-verifier --features actix-web --example actix -- 127.0.0.1:8080 http://127.0.0.1:7400
//! curl -i -H "Authorization: Bearer $JWT" http://127.0.0.1:8080/me
//! ```

mod common;

use actix_web::{App, HttpServer, web};
use curfew_verifier::Verified;
use curfew_verifier::middleware::actix::Verify;

async fn me(verified: Verified) -> String {
    format!("you are {}\n", verified.claims().user_id)
}

/// This route uses `optional`, so it also receives requests without a JWT.
async fn hello(verified: Option<Verified>) -> String {
    format!(
        "hello {}\n",
        verified
            .as_ref()
            .map_or("stranger", |verified| &verified.claims().user_id)
    )
}

#[actix_web::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (listener, verifier) = common::from_arguments()?;
    let app = move || {
        let verify = Verify::new(verifier.clone());
        App::new()
            .service(web::resource("/me").wrap(verify.clone()).get(me))
            .service(web::resource("/hello").wrap(verify.optional()).get(hello))
    };
    HttpServer::new(app)
        .workers(1)
        .listen(listener)?
        .run()
        .await?;
    Ok(())
}
