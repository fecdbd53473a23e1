//! Parses node addresses and builds request URLs.

use crate::events::Loss;
use reqwest::Url;
use std::sync::Arc;

/// Why a string is not a valid node address.
pub(crate) enum AddressError {
    Invalid(String),
    /// The address uses HTTPS, but the `tls` feature is disabled.
    NoTls,
}

/// Parses a node address. The result has no trailing slash and never contains credentials.
pub(crate) fn parse_address(text: &str) -> Result<Arc<str>, AddressError> {
    let invalid = |reason: &str| AddressError::Invalid(reason.to_owned());
    let url = Url::parse(text).map_err(|error| invalid(&error.to_string()))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err(invalid(
            "remove the user and the password; the verifier uses only its API key",
        ));
    }
    if url.query().is_some() || url.fragment().is_some() || url.host_str().is_none() {
        return Err(invalid(
            "it needs a host, and must not have a query or a fragment",
        ));
    }
    match url.scheme() {
        "http" => {}
        "https" if cfg!(feature = "tls") => {}
        "https" => return Err(AddressError::NoTls),
        _ => return Err(invalid("it must begin with http:// or https://")),
    }
    Ok(url.as_str().trim_end_matches('/').into())
}

pub(super) fn build_url(node: &str, path: &str, query: &[(&str, &str)]) -> Result<Url, Loss> {
    let mut url =
        Url::parse(&format!("{node}{path}")).map_err(|error| Loss::Malformed(error.to_string()))?;
    if !query.is_empty() {
        url.query_pairs_mut().extend_pairs(query);
    }
    Ok(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_values_are_escaped() {
        let url = build_url(
            "http://host:7410/base",
            "/v1/revocations",
            &[("after", "7f3ac210.4711"), ("cursor", "a&b=c d")],
        )
        .unwrap();
        assert_eq!(
            url.as_str(),
            "http://host:7410/base/v1/revocations?after=7f3ac210.4711&cursor=a%26b%3Dc+d"
        );
    }
}
