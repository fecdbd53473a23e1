//! Detects cross-site request forgery (CSRF).

use std::sync::Arc;

/// How the middleware handles requests that may be forged. Browsers attach cookies to requests from
/// any page, so a service that reads the JWT from a cookie must choose a rule.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CrossSite {
    /// `None` disables the check.
    trusted_origins: Option<Arc<[String]>>,
}

/// The string is not a valid origin.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0:?} is not an origin; use the form https://shop.example.com")]
pub struct InvalidOrigin(String);

impl CrossSite {
    /// Requires that state-changing requests and WebSocket handshakes that carry the cookie come
    /// from the service's own pages, and returns 403 otherwise. The check uses `Sec-Fetch-Site`. If
    /// that header is absent, `Origin` must match the host.
    pub fn refuse() -> Self {
        Self {
            trusted_origins: Some(Arc::new([])),
        }
    }

    /// Like [`refuse`](Self::refuse), but also trusts pages from these origins.
    ///
    /// # Errors
    /// Returns [`InvalidOrigin`] if a string is not a valid origin.
    pub fn refuse_except(
        origins: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<Self, InvalidOrigin> {
        let normalize = |text: &str| {
            let lower = text.to_ascii_lowercase();
            let origin = split_origin(lower.trim_end_matches('/')).filter(|(_, authority)| {
                let is_allowed =
                    |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
                !authority.is_empty() && authority.bytes().all(is_allowed)
            });
            let (scheme, authority) = origin.ok_or_else(|| InvalidOrigin(text.to_owned()))?;
            Ok(format!("{scheme}://{authority}"))
        };
        let origins = origins.into_iter().map(|origin| normalize(origin.as_ref()));
        Ok(Self {
            trusted_origins: Some(origins.collect::<Result<_, InvalidOrigin>>()?),
        })
    }

    /// Disables the check, for a service that has its own CSRF protection, such as form tokens.
    pub fn allow() -> Self {
        Self {
            trusted_origins: None,
        }
    }

    /// Returns the trusted origins, in the form that browsers send.
    #[doc(hidden)]
    pub fn trusted_origins(&self) -> &[String] {
        self.trusted_origins.as_deref().unwrap_or_default()
    }

    /// Whether the request may be forged. `authority` is the URI's host, HTTP/2's form of `Host`.
    #[doc(hidden)]
    pub fn is_forged<'a>(
        &self,
        method: &str,
        authority: Option<&str>,
        header: impl Fn(&'static str) -> Option<&'a [u8]>,
    ) -> bool {
        let is_safe = matches!(method, "GET" | "HEAD" | "OPTIONS") && header("upgrade").is_none();
        let Some(trusted) = self.trusted_origins.as_ref().filter(|_| !is_safe) else {
            return false;
        };
        let lowercase_header =
            |name| header(name).map(|value| String::from_utf8_lossy(value).to_ascii_lowercase());
        match (
            lowercase_header("origin"),
            lowercase_header("sec-fetch-site"),
        ) {
            (Some(origin), _) if trusted.contains(&origin) => false,
            (_, Some(site)) => site != "same-origin" && site != "none",
            (Some(origin), None) => {
                let host = lowercase_header("host").or(authority.map(str::to_ascii_lowercase));
                !host.is_some_and(|host| origin_matches_host(&origin, &host))
            }
            (None, None) => false,
        }
    }
}

/// Splits an origin into its scheme and authority, dropping the default port.
fn split_origin(origin: &str) -> Option<(&str, &str)> {
    let (scheme, authority) = origin.split_once("://")?;
    let default_port = if scheme == "https" { ":443" } else { ":80" };
    Some((scheme, authority.trim_end_matches(default_port)))
}

fn origin_matches_host(origin: &str, host: &str) -> bool {
    split_origin(origin)
        .is_some_and(|parts| split_origin(&format!("{}://{host}", parts.0)) == Some(parts))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsafe_requests_require_same_or_trusted_origin() {
        let rule = CrossSite::refuse_except(["HTTPS://Admin.test:443/"]).unwrap();
        let site = "sec-fetch-site";
        let origin = "origin";
        for (method, headers, is_forged) in [
            ("POST", &[][..], false),
            ("POST", &[(site, "same-origin"), (origin, "null")], false),
            ("POST", &[(site, "none")], false),
            ("POST", &[(site, "same-site")], true),
            (
                "POST",
                &[(site, "cross-site"), (origin, "https://shop.test")],
                true,
            ),
            (
                "POST",
                &[(site, "cross-site"), (origin, "https://admin.test")],
                false,
            ),
            ("POST", &[(origin, "https://shop.test")], false),
            (
                "POST",
                &[(origin, "https://shop.test"), ("host", "other.test")],
                true,
            ),
            ("POST", &[(origin, "https://shop.test:8443")], true),
            ("POST", &[(origin, "null")], true),
            ("GET", &[(site, "cross-site")], false),
            (
                "GET",
                &[(origin, "https://evil.test"), ("upgrade", "websocket")],
                true,
            ),
            ("CONNECT", &[(origin, "https://evil.test")], true),
        ] {
            let header = |name| {
                headers
                    .iter()
                    .find(|pair| pair.0 == name)
                    .map(|pair| pair.1.as_bytes())
            };
            let actual = rule.is_forged(method, Some("Shop.test:443"), header);
            assert_eq!(actual, is_forged, "{method} {headers:?}");
            assert!(!CrossSite::allow().is_forged(method, None, header));
        }
        for invalid in ["shop.test", "https://*.test", "null", "data:,x"] {
            assert!(CrossSite::refuse_except([invalid]).is_err(), "{invalid}");
        }
    }
}
