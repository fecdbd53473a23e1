//! The cookies of the shop.
//!
//! The session token is a cookie for `/session/` only, because only the login needs it. The JWT is
//! a cookie for all paths: any service can verify it without asking a node.

use actix_web::http::header::{COOKIE, HeaderName, SET_COOKIE};
use actix_web::{HttpRequest, HttpResponseBuilder};
use curfew_http::types::SessionAnswer;

/// The cookie with the session token.
pub(super) const SESSION: &str = "session";
/// The cookie with the JWT.
pub(super) const JWT: &str = "jwt";

/// A cookie that scripts cannot read. A shop with HTTPS adds `Secure`.
fn cookie(name: &str, value: &str, path: &str, seconds: u32) -> (HeaderName, String) {
    (
        SET_COOKIE,
        format!("{name}={value}; Path={path}; Max-Age={seconds}; HttpOnly; SameSite=Lax"),
    )
}

/// The cookie with the session token of a node's response.
pub(super) fn of_session(answer: &SessionAnswer<'_>) -> (HeaderName, String) {
    let token = answer.session_token.as_deref().unwrap_or_default();
    cookie(SESSION, token, "/session", 2_592_000)
}

/// The cookie with the JWT of a node's response.
pub(super) fn of_jwt(answer: &SessionAnswer<'_>) -> (HeaderName, String) {
    let jwt = answer.session_jwt.as_deref().unwrap_or_default();
    cookie(JWT, jwt, "/", 300)
}

/// The session token that the browser sent. Another application on this host may have set a cookie
/// of the same name.
pub(super) fn session_token(request: &HttpRequest) -> Option<&str> {
    let cookies = request
        .headers()
        .get_all(COOKIE)
        .filter_map(|header| header.to_str().ok())
        .flat_map(|header| header.split("; "));
    cookies
        .filter_map(|cookie| cookie.split_once('='))
        .find_map(|(name, value)| (name == SESSION && value.starts_with("cft_")).then_some(value))
}

/// The user is logged out: the browser forgets both credentials.
pub(super) fn logged_out(mut response: HttpResponseBuilder) -> HttpResponseBuilder {
    response
        .append_header(cookie(SESSION, "", "/session", 0))
        .append_header(cookie(JWT, "", "/", 0));
    response
}
