//! A framework-independent copy of the parts of a request that affect its session.

use crate::client::trace;
use std::net::IpAddr;

const HEADERS: [&str; 18] = [
    "host",
    "cookie",
    "authorization",
    "user-agent",
    "origin",
    "referer",
    "upgrade",
    "sec-fetch-site",
    "sec-fetch-mode",
    "sec-fetch-dest",
    "sec-fetch-user",
    "forwarded",
    "x-forwarded-proto",
    "x-forwarded-host",
    "x-forwarded-for",
    "x-real-ip",
    trace::HEADERS[0],
    trace::HEADERS[1],
];

#[derive(Default)]
pub(crate) struct Request {
    /// Whether the method is one that must not change state, such as `GET`.
    pub(crate) is_safe: bool,
    pub(crate) is_tls: bool,
    pub(crate) is_http_10: bool,
    /// Whether other sites may post a login to this path.
    pub(crate) is_callback: bool,
    /// Whether the request leaves the idle timeout running.
    pub(crate) is_passive: bool,
    /// The path and query, if this request can lead to the login page.
    pub(crate) page: Option<String>,
    pub(crate) peer: Option<IpAddr>,
    pub(crate) headers: Vec<(&'static str, String)>,
}

/// Behind a proxy that doesn't forward `Host`, production also looks like plain HTTP to localhost.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Environment {
    Development,
    Production,
    /// The request is ambiguous, but the browser accepts a `Secure` cookie in either case.
    Unknown,
}

/// Copies the relevant headers. In HTTP/2, the URI's `authority` takes the place of `Host`.
pub(crate) fn copy_headers<'a>(
    headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    authority: Option<&'a str>,
) -> Vec<(&'static str, String)> {
    let copy = |(name, value)| {
        let name = HEADERS.iter().find(|known| **known == name)?;
        // Strict validation is much faster than the lossy conversion.
        let text =
            str::from_utf8(value).map_or_else(|_| String::from_utf8_lossy(value), Into::into);
        Some((*name, text.into_owned()))
    };
    headers
        .chain(authority.map(|host| ("host", host.as_bytes())))
        .filter_map(copy)
        .collect()
}

impl Request {
    pub(super) fn header(&self, name: &'static str) -> Option<&str> {
        self.values(name).next()
    }

    pub(super) fn host(&self) -> &str {
        self.header("host").unwrap_or_default()
    }

    pub(super) fn bearer(&self) -> Option<&str> {
        let (scheme, credential) = self.header("authorization")?.split_once(' ')?;
        scheme
            .eq_ignore_ascii_case("bearer")
            .then_some(credential.trim())
    }

    /// Returns the name and unquoted value of each cookie.
    pub(super) fn cookies(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.values("cookie").flat_map(|line| line.split(';'));
        // Trimming Unicode spaces would let a sibling host bypass the `__Host-` prefix.
        pairs
            .filter_map(|pair| pair.split_once('='))
            .map(|(name, value)| (name.trim_ascii(), value.trim_ascii().trim_matches('"')))
    }

    pub(super) fn is_plain_loopback(&self) -> bool {
        let mut protocols = self
            .values("x-forwarded-proto")
            .chain(self.values("forwarded"));
        !self.is_tls
            && is_loopback(self.host())
            && !protocols.any(|value| value.to_ascii_lowercase().contains("https"))
    }

    pub(super) fn environment(&self) -> Environment {
        let is_own_page = self.header("sec-fetch-site") == Some("same-origin");
        let referer = self.header("referer").filter(|_| is_own_page);
        let forwarded =
            ["x-forwarded-host", "x-forwarded-for", "x-real-ip"].map(|name| self.values(name));
        let mut hosts = forwarded
            .into_iter()
            .flatten()
            .flat_map(|list| list.split(','))
            .chain(referer);
        match self.header("origin") {
            _ if !self.is_plain_loopback() => Environment::Production,
            Some(origin) if is_loopback(origin) => Environment::Development,
            Some(origin) if origin != "null" => Environment::Production,
            // nginx uses HTTP/1.0 by default.
            _ if self.is_http_10 || !hosts.all(is_loopback) => Environment::Production,
            // Identity providers send `Origin: null` in development too.
            Some(_) if !is_own_page => Environment::Unknown,
            _ if self.trusts_localhost() => Environment::Unknown,
            _ => Environment::Development,
        }
    }

    /// Whether the browser accepts a `Secure` cookie from plain HTTP at localhost.
    pub(super) fn trusts_localhost(&self) -> bool {
        let browser = self.header("user-agent").unwrap_or_default();
        browser.contains("Chrome/") || browser.contains("Firefox/")
    }

    /// Whether `origin` belongs to the same site as the application.
    pub(super) fn is_same_site(&self, origin: &str) -> bool {
        let is_own_page = self
            .header("sec-fetch-site")
            .is_some_and(|site| site.starts_with("same-"));
        let public_host = self
            .header("origin")
            .filter(|_| is_own_page)
            .or(self.header("x-forwarded-host"));
        let host = public_host
            .filter(|_| is_loopback(self.host()))
            .unwrap_or(self.host());
        site(host).eq_ignore_ascii_case(site(origin))
    }

    pub(super) fn values(&self, name: &'static str) -> impl DoubleEndedIterator<Item = &str> {
        debug_assert!(HEADERS.contains(&name), "{name} is not copied");
        self.headers
            .iter()
            .filter(move |header| header.0 == name)
            .map(|header| header.1.as_str())
    }
}

/// Extracts the host from a URL, a `Host` header, or an IP address.
fn hostname(text: &str) -> &str {
    let text = text.split_once("://").map_or(text, |(_, rest)| rest).trim();
    let (text, delimiters) = match text.strip_prefix('[') {
        Some(address) => (address, &[']'][..]),
        None if text.parse::<IpAddr>().is_ok() => return text,
        None => (text, &[':', '/'][..]),
    };
    text.split(delimiters).next().unwrap_or_default()
}

fn is_loopback(text: &str) -> bool {
    let host = hostname(text);
    match host.parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback(),
        Err(_) => host
            .rsplit('.')
            .next()
            .is_some_and(|label| label.eq_ignore_ascii_case("localhost")),
    }
}

/// Approximates the site with the last two labels, because this crate has no public suffix list.
fn site(text: &str) -> &str {
    let host = hostname(text);
    match host.rmatch_indices('.').nth(1) {
        Some((dot, _)) if host.parse::<IpAddr>().is_err() => &host[dot + 1..],
        _ => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_hosts_are_loopback() {
        for host in [
            "[::1]:80",
            "::1",
            "::ffff:127.0.0.1",
            "http://a.LOCALHOST:1/x",
            " 127.0.0.2",
        ] {
            assert!(is_loopback(host), "{host}");
        }
        for host in [
            "",
            "localhost.example",
            "127.0.0.1.example",
            "https://a.example/.localhost",
        ] {
            assert!(!is_loopback(host), "{host}");
        }
    }

    proptest::proptest! {
        #[test]
        fn malformed_headers_do_not_hide_the_cookie(bytes: Vec<u8>, text in r#"(://|[\[\]:/.,;=" é1a]){0,12}"#) {
            for junk in [&bytes[..], text.as_bytes()] {
                let line = [junk, b"; name=\"value\";", junk].concat();
                let headers = HEADERS.iter().map(|name| (*name, junk)).chain([("cookie", &line[..])]);
                let request = Request { headers: copy_headers(headers, None), ..Request::default() };
                assert!(request.cookies().any(|cookie| cookie == ("name", "value")));
                assert!(request.bearer().is_none() && !request.is_same_site("https://shop.example"));
                assert!(is_loopback(request.host()) || request.environment() == Environment::Production);
            }
        }
    }
}
