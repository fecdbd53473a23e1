//! The shop's cookies.
//!
//! The session token cookie is scoped to `/session`, because only those routes need it. The JWT
//! cookie applies to all paths, because any service can verify it without contacting a node.

use actix_web::http::header::{COOKIE, HeaderName, SET_COOKIE};
use actix_web::{HttpRequest, HttpResponseBuilder};
use curfew_http::types::SessionResponse;

pub(super) const SESSION_COOKIE: &str = "session";
pub(super) const JWT_COOKIE: &str = "jwt";

/// Builds an `HttpOnly` cookie. Add `Secure` when serving over HTTPS.
fn cookie(name: &str, value: &str, path: &str, seconds: u32) -> (HeaderName, String) {
    (
        SET_COOKIE,
        format!("{name}={value}; Path={path}; Max-Age={seconds}; HttpOnly; SameSite=Lax"),
    )
}

pub(super) fn session_cookie(response: &SessionResponse<'_>) -> (HeaderName, String) {
    let token = response.session_token.as_deref().unwrap_or_default();
    cookie(SESSION_COOKIE, token, "/session", 2_592_000)
}

pub(super) fn jwt_cookie(response: &SessionResponse<'_>) -> (HeaderName, String) {
    let jwt = response.session_jwt.as_deref().unwrap_or_default();
    cookie(JWT_COOKIE, jwt, "/", 300)
}

/// Returns the request's session token, ignoring cookies of the same name from other applications
/// on this host.
pub(super) fn session_token(request: &HttpRequest) -> Option<&str> {
    let cookies = request
        .headers()
        .get_all(COOKIE)
        .filter_map(|header| header.to_str().ok())
        .flat_map(|header| header.split("; "));
    cookies
        .filter_map(|cookie| cookie.split_once('='))
        .find_map(|(name, value)| {
            (name == SESSION_COOKIE && value.starts_with("cft_")).then_some(value)
        })
}

pub(super) fn clear_cookies(mut response: HttpResponseBuilder) -> HttpResponseBuilder {
    response
        .append_header(cookie(SESSION_COOKIE, "", "/session", 0))
        .append_header(cookie(JWT_COOKIE, "", "/", 0));
    response
}
