//! An HTTP client that checks every response that it receives.

use crate::{api_docs, log_scanner};
use std::net::SocketAddr;
use test_support::http::{self, Headers, HttpResponse};

/// Sends a request, retrying while the node reports that it was not applied. Also checks that no
/// secret was logged and that `/openapi.json` declares the status.
#[track_caller]
pub(crate) fn send(
    address: SocketAddr,
    method: &str,
    target: &str,
    headers: Headers<'_>,
    body: &[u8],
) -> HttpResponse {
    http::retry_while_unavailable(|| send_once(address, method, target, headers, body))
}

/// Like [`send`], but without retries.
pub(crate) fn send_once(
    address: SocketAddr,
    method: &str,
    target: &str,
    headers: Headers<'_>,
    body: &[u8],
) -> HttpResponse {
    let log_offset = log_scanner::current_offset();
    let response = http::send_once(address, method, target, headers, body);
    log_scanner::register_http_secrets(headers, &response, log_offset);
    api_docs::assert_documented(method, target, &response);
    response
}
