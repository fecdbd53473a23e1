//! The console's cookie. It contains a session token that represents the API key that was used to
//! sign in.

use crate::format::header::single_header;
use actix_web::http::header::{AUTHORIZATION, COOKIE, HOST, HeaderMap, HeaderName, ORIGIN};
use curfew_crypto::tokens::SessionToken;
use curfew_service::error::{Kind, Problem};
use curfew_service::json::is_jwt;
use std::net::IpAddr;

/// The `__Host-` prefix makes browsers accept the cookie only from this exact host, with `Path=/`,
/// over HTTPS or from localhost.
const NAME: &str = "__Host-curfew-console";
const ATTRIBUTES: &str = "Path=/; Secure; HttpOnly; SameSite=Strict";

/// Returns the `Set-Cookie` value that signs a browser in.
pub(crate) fn set(token: &SessionToken) -> String {
    format!("{NAME}={}; {ATTRIBUTES}", token.reveal())
}

/// Returns the `Set-Cookie` value that deletes the cookie.
pub(crate) fn unset() -> String {
    format!("{NAME}=; Max-Age=0; {ATTRIBUTES}")
}

/// Returns the cookie's session token, unless the request also has an API key.
pub(crate) fn read(headers: &HeaderMap) -> Option<SessionToken> {
    if headers
        .get_all(AUTHORIZATION)
        .any(|value| value.to_str().is_ok_and(may_be_api_key))
    {
        return None;
    }
    let cookies = headers
        .get_all(COOKIE)
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(';'));
    cookies
        .filter_map(|cookie| cookie.trim().strip_prefix(NAME)?.strip_prefix('='))
        .find_map(|text| SessionToken::parse(text.trim_matches('"')).ok())
}

/// Returns whether an `Authorization` value could contain an API key. An authenticating proxy
/// forwards either the browser's proxy credentials or a JWT.
fn may_be_api_key(value: &str) -> bool {
    let (scheme, credentials) = value.split_once(' ').unwrap_or((value, ""));
    scheme.eq_ignore_ascii_case("bearer") && !is_jwt(credentials.trim_start())
}

/// Checks that the request comes from a page that this listener served.
///
/// With HTTPS, the browser has verified the hostname. Without it, an attacker's domain could
/// resolve to this machine (DNS rebinding), so the host must be `localhost` or a loopback address.
pub(crate) fn require_same_origin(headers: &HeaderMap, has_tls: bool) -> Result<(), Problem> {
    let host = require_allowed_host(headers, has_tls)?;
    let site = single_header(headers, &HeaderName::from_static("sec-fetch-site"))?;
    let origin = single_header(headers, &ORIGIN)?.unwrap_or_default();
    let http_origin = origin
        .strip_prefix("http://")
        .filter(|_| is_loopback_host(host));
    let is_same_origin = origin.strip_prefix("https://").or(http_origin) == Some(host);
    if site.map_or(is_same_origin, |site| site == "same-origin") {
        return Ok(());
    }
    Err(Problem::new(
        Kind::InvalidRequest,
        "only the console page can sign in or use the console's cookie; other clients must send an API key as Authorization: Bearer <key>",
    ))
}

/// Returns the `Host` header, or an error if the console may not be served under that name.
pub(crate) fn require_allowed_host(headers: &HeaderMap, has_tls: bool) -> Result<&str, Problem> {
    let host = single_header(headers, &HOST)?.unwrap_or_default();
    if has_tls || is_loopback_host(host) {
        return Ok(host);
    }
    let detail = "without HTTPS, the console works only at localhost or 127.0.0.1. If this request was forwarded by a TLS proxy, set admin.behind_tls_proxy = true";
    Err(Problem::new(Kind::InvalidRequest, detail))
}

fn is_loopback_host(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    let address = name
        .strip_prefix('[')
        .and_then(|name| name.strip_suffix(']'))
        .unwrap_or(name);
    name.eq_ignore_ascii_case("localhost")
        || address
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::http::header::HeaderValue;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(
                HeaderName::from_static(name),
                HeaderValue::from_str(value).expect("a header value"),
            );
        }
        headers
    }

    #[test]
    fn cookie_requires_same_origin_request() {
        let check = |host: &str, header: (&'static str, &str), tls| {
            require_same_origin(&headers(&[("host", host), header]), tls)
                .map_err(|problem| problem.kind())
        };
        for host in [
            "localhost",
            "localhost:7401",
            "127.0.0.1:7401",
            "[::1]:7401",
            "127.0.0.1",
        ] {
            assert_eq!(
                check(host, ("sec-fetch-site", "same-origin"), false),
                Ok(()),
                "{host}"
            );
            assert_eq!(
                check(host, ("origin", &format!("http://{host}")), false),
                Ok(()),
                "{host}"
            );
        }
        for host in [
            "evil.example:7401",
            "localhost.evil.example",
            "127.0.0.1.evil.example",
            "10.0.0.1:7401",
            "",
        ] {
            assert_eq!(
                check(host, ("sec-fetch-site", "same-origin"), false),
                Err(Kind::InvalidRequest),
                "{host}"
            );
        }
        assert_eq!(
            check("curfew.example", ("sec-fetch-site", "same-origin"), true),
            Ok(())
        );
        assert_eq!(
            check("curfew.example", ("origin", "https://curfew.example"), true),
            Ok(())
        );
        for header in [
            ("sec-fetch-site", "same-site"),
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-site", "none"),
            ("origin", "http://curfew.example"),
            ("origin", "https://evil.example"),
            ("origin", "null"),
            ("accept", "*/*"),
        ] {
            assert_eq!(
                check("curfew.example", header, true),
                Err(Kind::InvalidRequest),
                "{header:?}"
            );
        }
    }

    #[test]
    fn api_key_takes_precedence_over_cookie() {
        let token = SessionToken::from_bytes([7; 32]);
        let cookie = format!("theme=dark; {NAME}={}; x=y", token.reveal());
        let read = |pairs: &[(&'static str, &str)]| read(&headers(pairs)).map(|token| token.hash());
        assert_eq!(read(&[("cookie", &cookie)]), Some(token.hash()));
        assert_eq!(
            read(&[("cookie", &cookie), ("authorization", "Bearer k")]),
            None
        );
        for proxy_credentials in [
            "Basic dXNlcjpwYXNz",
            "Bearer eyJh.eyJz.c2ln",
            "Negotiate YII=",
        ] {
            assert_eq!(
                read(&[("cookie", &cookie), ("authorization", proxy_credentials)]),
                Some(token.hash()),
                "{proxy_credentials}"
            );
        }
        assert_eq!(
            read(&[("cookie", &format!("{NAME}=; {cookie}"))]),
            Some(token.hash())
        );
        assert_eq!(
            read(&[("cookie", "theme=dark; __Host-curfew-console=x")]),
            None
        );
        assert!(set(&token).ends_with("; Path=/; Secure; HttpOnly; SameSite=Strict"));
    }
}
