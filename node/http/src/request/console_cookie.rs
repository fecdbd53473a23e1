//! The console's credential: a session token that represents the API key that was used to sign in.
//!
//! Browsers send a cookie to every port of a host, so any other server on that host receives it.
//! The token is therefore split in two. The cookie contains random bytes, which scripts can't read.
//! The *console secret* is the token XOR those bytes. The page keeps it in its origin's storage,
//! which browsers isolate by port, and sends it in a header. Neither half is of any use alone.

use crate::format::header::{is_loopback_host, single_header, split_port};
use actix_web::http::header::{
    AUTHORIZATION, COOKIE, HOST, HeaderMap, HeaderName, ORIGIN, SET_COOKIE,
};
use curfew_crypto::tokens::SessionToken;
use curfew_platform::random;
use curfew_service::error::{Kind, Problem};
use curfew_service::json::is_jwt;

/// The `__Host-` prefix makes browsers accept the cookie only from this exact host, with `Path=/`,
/// over HTTPS or from localhost.
const NAME: &str = "__Host-curfew-console";
const ATTRIBUTES: &str = "Path=/; Secure; HttpOnly; SameSite=Strict";
/// Contains the console secret, in the response to a sign-in and in each request after it.
static SECRET: HeaderName = HeaderName::from_static("curfew-console-secret");

/// Returns the response headers that sign a browser in.
pub(crate) fn set(request: &HeaderMap, token: SessionToken) -> [(HeaderName, String); 2] {
    let mask = random::token_bytes();
    let cookie = SessionToken::from_bytes(mask).reveal();
    let secret = xor(token, SessionToken::from_bytes(mask)).reveal();
    let name = cookie_name(request);
    [
        (SET_COOKIE, format!("{name}={cookie}; {ATTRIBUTES}")),
        (SECRET.clone(), secret),
    ]
}

/// Returns the response header that deletes the cookie.
pub(crate) fn unset(request: &HeaderMap) -> (HeaderName, String) {
    let name = cookie_name(request);
    (SET_COOKIE, format!("{name}=; Max-Age=0; {ATTRIBUTES}"))
}

/// Returns the session token if the request contains both of its halves, and no API key.
pub(crate) fn read(headers: &HeaderMap) -> Option<SessionToken> {
    if headers
        .get_all(AUTHORIZATION)
        .any(|value| value.to_str().is_ok_and(may_be_api_key))
    {
        return None;
    }
    let secret = SessionToken::parse(single_header(headers, &SECRET).ok()??).ok()?;
    let name = cookie_name(headers);
    let cookies = headers
        .get_all(COOKIE)
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(';'));
    let mask = cookies
        .filter_map(|cookie| cookie.trim().strip_prefix(&name)?.strip_prefix('='))
        .find_map(|text| SessionToken::parse(text.trim_matches('"')).ok())?;
    Some(xor(secret, mask))
}

/// Includes the port, so that signing in to one console doesn't replace the cookie of another.
fn cookie_name(request: &HeaderMap) -> String {
    let host = single_header(request, &HOST).ok().flatten();
    match split_port(host.unwrap_or_default()) {
        (_, Some(port)) => format!("{NAME}-{port}"),
        (_, None) => NAME.to_owned(),
    }
}

fn xor(left: SessionToken, right: SessionToken) -> SessionToken {
    let (left, right) = (left.into_bytes(), right.into_bytes());
    SessionToken::from_bytes(std::array::from_fn(|index| left[index] ^ right[index]))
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

    const TOKEN: [u8; 32] = [7; 32];

    /// Signs in at `host`, and returns the cookie and the console secret.
    fn sign_in(host: &str) -> (String, String) {
        let [(_, cookie), (_, secret)] =
            set(&headers(&[("host", host)]), SessionToken::from_bytes(TOKEN));
        let cookie = cookie.strip_suffix("; Path=/; Secure; HttpOnly; SameSite=Strict");
        (cookie.expect("the attributes").to_owned(), secret)
    }

    #[test]
    fn consoles_on_two_ports_keep_their_own_cookies() {
        let hosts = ["localhost:7401", "localhost:7411", "[::1]"];
        let sign_ins = hosts.map(sign_in);
        let cookies = sign_ins.clone().map(|(cookie, _)| cookie).join("; ");
        for (host, (_, secret)) in hosts.into_iter().zip(&sign_ins) {
            let request = headers(&[
                ("host", host),
                ("cookie", &cookies),
                ("curfew-console-secret", secret),
            ]);
            assert_eq!(read(&request).map(SessionToken::into_bytes), Some(TOKEN));
        }
    }

    #[test]
    fn api_key_takes_precedence_over_cookie() {
        let token = SessionToken::from_bytes(TOKEN);
        let (cookie, secret) = sign_in("localhost");
        let cookie = format!("theme=dark; {cookie}; x=y");
        let read = |pairs: &[(&'static str, &str)]| {
            let pairs = [pairs, &[("curfew-console-secret", secret.as_str())]].concat();
            read(&headers(&pairs)).map(|token| token.hash())
        };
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
    }
}
