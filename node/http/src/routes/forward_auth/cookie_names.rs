//! Decides which cookies of the user's request may contain the credential.

use crate::format::header::{is_loopback_host, single_header};
use actix_web::http::header::{COOKIE, HeaderMap, HeaderName, X_FORWARDED_HOST};
use curfew_service::error::Problem;

/// The name of the cookie that may hold the credential. Without this header, cookies are ignored.
static COOKIE_NAME: HeaderName = HeaderName::from_static("curfew-cookie");

/// The SDKs' session cookie.
const SDK_COOKIE: &str = "__Host-session";
/// The names that the SDKs use instead on `http://localhost`. Anywhere else, a sibling domain could
/// set such a cookie to log the user in as someone else.
const LOCALHOST_COOKIES: [&str; 2] = ["session", "curfew_session"];

/// Returns the name that the proxy has specified, or the names that replace it in development.
pub(super) fn cookie_names(headers: &HeaderMap) -> Result<Vec<&str>, Problem> {
    let name = single_header(headers, &COOKIE_NAME)?;
    if name == Some(SDK_COOKIE) && is_for_localhost(headers) && !has_cookie(headers, SDK_COOKIE) {
        let names = LOCALHOST_COOKIES.into_iter();
        return Ok(names.filter(|name| has_cookie(headers, name)).collect());
    }
    Ok(name.into_iter().collect())
}

fn is_for_localhost(headers: &HeaderMap) -> bool {
    single_header(headers, &X_FORWARDED_HOST).is_ok_and(|host| host.is_some_and(is_loopback_host))
}

fn has_cookie(headers: &HeaderMap, name: &str) -> bool {
    let prefix = format!("{name}=");
    headers
        .get_all(COOKIE)
        .flat_map(|header| header.as_bytes().split(|byte| *byte == b';'))
        .any(|cookie| cookie.trim_ascii().starts_with(prefix.as_bytes()))
}
