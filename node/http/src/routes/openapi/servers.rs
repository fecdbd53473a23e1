//! Replaces the default addresses in the OpenAPI document with those of the node that serves it.

use crate::request::call::Call;
use crate::request::context::BoundListener;
use actix_web::http::Uri;
use actix_web::http::header::HOST;

pub(super) const API_URL: &str = "http://127.0.0.1:7400";
pub(super) const ADMIN_URL: &str = "http://127.0.0.1:7401";

pub(super) fn with_node_urls(document: &str, call: &Call) -> String {
    let host = call.header(&HOST).ok().flatten().unwrap_or_default();
    let [api, admin] = call.shared.listeners;
    let api = listener_url(api, host, !call.is_admin_listener);
    let admin = listener_url(admin, host, call.is_admin_listener);
    // Replace both at once, because one listener may be using the other's default address.
    let parts = document.split(API_URL);
    let parts: Vec<_> = parts.map(|part| part.replace(ADMIN_URL, &admin)).collect();
    parts.join(&api)
}

/// Returns a listener's URL for a caller who sent `host` to this listener or to the other one. The
/// document is public, so the URL never reveals the address of a private network interface.
pub(super) fn listener_url(listener: BoundListener, host: &str, is_serving: bool) -> String {
    let scheme = if listener.has_tls { "https" } else { "http" };
    // The host is copied into JSON and shell commands, once for each example.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    let is_safe = host.len() <= 260 && host.bytes().all(is_plain);
    let uri = host.parse::<Uri>().ok().filter(|_| is_safe);
    let port = listener.address.port();
    match uri.as_ref().and_then(Uri::host) {
        Some(_) if is_serving => format!("{scheme}://{host}"),
        _ if listener.address.ip().is_loopback() => format!("{scheme}://{}", listener.address),
        name => format!("{scheme}://{}:{port}", name.unwrap_or("localhost")),
    }
}
