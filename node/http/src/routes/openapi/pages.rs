//! Serves the pages that introduce the API: `/` and the reference at `/docs`.

use crate::request::call::{Call, HandlerResult};
use crate::request::route::ListenerName;
use actix_web::HttpResponse;
use actix_web::http::header::{CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY};
use schemars::JsonSchema;
use serde::Serialize;

/// Blocks inline scripts, framing, and all requests to other hosts.
const CSP: &str = "default-src 'none'; script-src 'self'; connect-src 'self'; style-src 'unsafe-inline'; \
                   img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// What this server is, and where to find its reference.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ServiceInfo {
    /// Always `Curfew`.
    name: &'static str,
    /// The purpose of this listener.
    description: &'static str,
    /// `api` or `admin`.
    listener: &'static str,
    /// The path of the API reference.
    docs: &'static str,
    /// The path of the OpenAPI document.
    openapi: &'static str,
}

/// `GET /`
pub(crate) async fn service_info(call: Call) -> HandlerResult {
    let (listener, description) = if call.is_admin_listener {
        (
            ListenerName::Admin,
            "Curfew is a session service with revocable JWTs. This listener serves operators: open \
             /console, or start with GET /admin/v1/cluster. Applications use the api listener (port \
             7400 by default).",
        )
    } else {
        (
            ListenerName::Api,
            "Curfew is a session service with revocable JWTs. This listener serves applications: log \
             in with POST /v1/sessions, and renew a JWT with POST /v1/sessions/authenticate. The admin \
             API and the console are on the admin listener (port 7401 by default).",
        )
    };
    Ok(HttpResponse::Ok().json(ServiceInfo {
        name: "Curfew",
        description,
        listener: listener.name(),
        docs: "/docs",
        openapi: "/openapi.json",
    }))
}

/// `GET /docs`
pub(crate) async fn reference(call: Call) -> HandlerResult {
    let mut page = include_str!("../../../reference/index.html").to_owned();
    if call.has_trailing_slash() {
        page = page.replace("=\"./", "=\"../");
    }
    Ok(HttpResponse::Ok()
        .insert_header((CONTENT_SECURITY_POLICY, CSP))
        .content_type("text/html; charset=utf-8")
        .body(page))
}

/// `GET /docs/rapidoc.js`. Only browsers load the script, and all of them accept gzip.
pub(crate) async fn renderer(_: Call) -> HandlerResult {
    Ok(HttpResponse::Ok()
        .insert_header((CACHE_CONTROL, "public, max-age=300"))
        .insert_header((CONTENT_ENCODING, "gzip"))
        .content_type("text/javascript; charset=utf-8")
        .body(include_bytes!("../../../reference/vendor/rapidoc-min.js.gz").as_slice()))
}

/// `GET /docs/page.js`
pub(crate) async fn script(_: Call) -> HandlerResult {
    Ok(HttpResponse::Ok()
        .content_type("text/javascript; charset=utf-8")
        .body(include_str!("../../../reference/page.js")))
}
