//! An HTTP client that checks every response that it receives.

use crate::{documented, watch};
use std::net::SocketAddr;
use test_support::http::{self, Headers, HttpResponse};

/// Sends a request, retrying while the node reports that it was not applied. Also checks that no
/// secret was logged and that `/openapi.json` declares the status.
#[track_caller]
pub(crate) fn send(
    to: SocketAddr,
    method: &str,
    target: &str,
    headers: Headers<'_>,
    body: &[u8],
) -> HttpResponse {
    http::retry_not_applied(|| send_once(to, method, target, headers, body))
}

/// Like [`send`], but without retries.
pub(crate) fn send_once(
    to: SocketAddr,
    method: &str,
    target: &str,
    headers: Headers<'_>,
    body: &[u8],
) -> HttpResponse {
    let mark = watch::mark();
    let response = http::send_once(to, method, target, headers, body);
    watch::learn_from(headers, &response, mark);
    documented::must_be_declared(method, target, &response);
    response
}
