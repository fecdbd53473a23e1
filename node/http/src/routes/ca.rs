//! Publishes the CA that clients should trust. The route is public, because a client needs the CA
//! before it can send an API key safely.

use crate::request::call::{Call, HandlerResult};
use crate::request::context::ApiContext;
use actix_web::HttpResponse;
use curfew_service::error::{Kind, Problem};

/// Returns the certificate that clients should trust, if the cluster has a CA.
pub(crate) fn trusted_pem(node: &ApiContext) -> Option<String> {
    let state = node.cluster.view().read();
    state.ca_ring().map(|ring| ring.trusted().pem.clone())
}

/// `GET /ca.pem`
pub(crate) async fn pem(call: Call) -> HandlerResult {
    let pem = trusted_pem(&call.shared).ok_or_else(no_ca_error)?;
    Ok(HttpResponse::Ok()
        .content_type("application/x-pem-file")
        .body(pem))
}

pub(crate) fn no_ca_error() -> Problem {
    Problem::new(
        Kind::NoCa,
        "the cluster has no CA; it creates one when a node starts with node.tls = true",
    )
}
