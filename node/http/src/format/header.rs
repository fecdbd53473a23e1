//! Parses headers strictly.

use actix_web::http::header::{HeaderMap, HeaderName};
use curfew_service::error::{Kind, Problem};
use std::net::IpAddr;

/// Returns the value of a header, if present.
pub(crate) fn single_header<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> Result<Option<&'a str>, Problem> {
    let mut values = headers.get_all(name);
    let Some(value) = values.next() else {
        return Ok(None);
    };
    if values.next().is_some() {
        return Err(Problem::new(
            Kind::InvalidRequest,
            format!("the {name} header occurs more than once; send it once"),
        ));
    }
    value.to_str().map(Some).map_err(|_| {
        Problem::new(
            Kind::InvalidRequest,
            format!("the {name} header must contain only visible ASCII characters"),
        )
    })
}

/// Splits the value of a `Host` header into the host's name and its port.
pub(crate) fn split_port(host: &str) -> (&str, Option<&str>) {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => (name, Some(port)),
        _ => (host, None),
    }
}

/// Returns whether the value of a `Host` header is `localhost` or a loopback address.
pub(crate) fn is_loopback_host(host: &str) -> bool {
    let (name, _) = split_port(host);
    let address = name
        .strip_prefix('[')
        .and_then(|name| name.strip_suffix(']'))
        .unwrap_or(name);
    name.eq_ignore_ascii_case("localhost")
        || address
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_loopback())
}
