//! The HTTP client that a node uses for all requests to identity providers and webhook receivers.
//!
//! The holder of an API key chooses these URLs and must not be able to reach internal services
//! through them. The client therefore connects only to addresses that `addresses.rs` allows, and
//! does not use a proxy or follow redirects. Its errors contain no part of a response except the
//! status.

mod addresses;
mod error;
pub mod network;
/// Returns a URL as [`OutboundClient::check_url`] would, but without checking it.
pub fn normalize_url(text: &str) -> String {
    Url::parse(text.trim()).map_or_else(|_| text.to_owned(), String::from)
}

/// Returns a header's name in lowercase, or `None` if HTTP doesn't allow it.
pub(crate) fn normalize_header_name(name: &str) -> Option<String> {
    HeaderName::try_from(name).ok().map(|name| name.to_string())
}

#[cfg(test)]
mod tests;

pub(crate) use error::OutboundError;

use addresses::{AddressFilter, DnsLookup};
use error::{DOCUMENT_MAX_BYTES, URL_MAX_BYTES};
use network::IpNetwork;
use reqwest::header::{ACCEPT, CONTENT_TYPE, HeaderName, RETRY_AFTER};
use reqwest::{Client, RequestBuilder, Response, Url, redirect};
use serde_json::Value;
use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const DOCUMENT_TIMEOUT: Duration = Duration::from_secs(5);
const POST_TIMEOUT: Duration = Duration::from_secs(15);

/// Settings for outbound requests.
#[derive(Clone, Debug, Default)]
pub struct OutboundRules {
    /// Networks that are allowed even if they are internal or don't use HTTPS.
    pub allow_networks: Vec<IpNetwork>,
    /// PEM-encoded CAs to trust in addition to the system roots.
    pub ca_pem: Option<String>,
}

/// The outbound HTTP client. It is initialized lazily, so CAs are loaded only when needed.
pub struct OutboundClient {
    rules: OutboundRules,
    dns_lookup: DnsLookup,
    document_timeout: Duration,
    /// Separate clients for `http` and `https`, because a resolver cannot see the URL scheme.
    clients: [OnceLock<Result<Client, OutboundError>>; 2],
}

impl OutboundClient {
    pub fn new(rules: OutboundRules) -> Self {
        Self {
            rules,
            dns_lookup: Arc::new(addresses::system_dns_lookup),
            document_timeout: DOCUMENT_TIMEOUT,
            clients: Default::default(),
        }
    }

    /// Parses a URL and checks that this node may call it. A hostname that does not resolve is
    /// accepted, because it may resolve later.
    pub async fn check_url(&self, url: &str) -> Result<Url, OutboundError> {
        let url = self.parse_url(url)?;
        let filter = self.address_filter(&url);
        match url.domain() {
            Some(name) => match filter.resolve_allowed(name).await {
                Err(error @ (OutboundError::InternalAddress | OutboundError::NotEncrypted)) => {
                    Err(error)
                }
                _ => Ok(url),
            },
            None => Ok(url),
        }
    }

    /// Fetches a JSON document.
    pub async fn get(&self, url: &str) -> Result<Value, OutboundError> {
        let url = self.parse_url(url)?;
        let request = self
            .client(&url)?
            .get(url)
            .header(ACCEPT, "application/json, */*;q=0.5");
        let mut response = send(request, self.document_timeout).await?;
        let mut body = Vec::new();
        let map_error = |error| convert_error(&error, self.document_timeout);
        while let Some(chunk) = response.chunk().await.map_err(map_error)? {
            if body.len() + chunk.len() > DOCUMENT_MAX_BYTES {
                return Err(OutboundError::TooLarge);
            }
            body.extend_from_slice(&chunk);
        }
        let text = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&body);
        serde_json::from_slice(text).map_err(|_| OutboundError::NotJson)
    }

    /// Posts JSON and discards the response body.
    pub(crate) async fn post(
        &self,
        url: &str,
        headers: &[(&str, String)],
        json: String,
    ) -> Result<(), OutboundError> {
        let url = self.parse_url(url)?;
        let request = self
            .client(&url)?
            .post(url)
            .header(CONTENT_TYPE, "application/json");
        let request = headers.iter().fold(request, |request, (name, value)| {
            request.header(*name, value)
        });
        send(request.body(json), POST_TIMEOUT).await.map(drop)
    }

    /// Parses a URL. IP literals are checked here because they bypass the resolver.
    fn parse_url(&self, text: &str) -> Result<Url, OutboundError> {
        let url = Url::parse(text).ok().filter(|url| {
            text.len() <= URL_MAX_BYTES
                && matches!(url.scheme(), "http" | "https")
                && url.username().is_empty()
                && url.password().or(url.fragment()).is_none()
        });
        let url = url.ok_or(OutboundError::InvalidUrl)?;
        let host = url.host_str().ok_or(OutboundError::InvalidUrl)?;
        if let Ok(address) = host.trim_matches(['[', ']']).parse() {
            self.address_filter(&url).check_address(address)?;
        }
        Ok(url)
    }

    fn address_filter(&self, url: &Url) -> AddressFilter {
        AddressFilter {
            allowlist: self.rules.allow_networks.as_slice().into(),
            is_encrypted: url.scheme() == "https",
            dns_lookup: self.dns_lookup.clone(),
        }
    }

    fn client(&self, url: &Url) -> Result<&Client, OutboundError> {
        let is_encrypted = url.scheme() == "https";
        let client = self.clients[usize::from(is_encrypted)].get_or_init(|| {
            let builder = Client::builder()
                .no_proxy()
                .redirect(redirect::Policy::none())
                .http1_only()
                // Shorter than the keep-alive timeout of common servers.
                .pool_idle_timeout(Duration::from_secs(1))
                .dns_resolver(self.address_filter(url))
                .user_agent(concat!("curfew/", env!("CARGO_PKG_VERSION")));
            let ca_pem = self.rules.ca_pem.as_ref();
            let extra_roots =
                ca_pem.and_then(|pem| curfew_verifier::ca_certificates(pem.as_bytes()));
            let builder = if is_encrypted {
                builder.tls_certs_merge(extra_roots.unwrap_or_default())
            } else {
                builder.tls_certs_only([])
            };
            builder
                .build()
                .map_err(|error| convert_error(&error, Duration::ZERO))
        });
        client.as_ref().map_err(OutboundError::clone)
    }
}

async fn send(request: RequestBuilder, timeout: Duration) -> Result<Response, OutboundError> {
    let response = request.timeout(timeout).send().await;
    let response = response.map_err(|error| convert_error(&error, timeout))?;
    let retry_after = response.headers().get(RETRY_AFTER);
    let seconds = retry_after.and_then(|value| value.to_str().ok()?.parse().ok());
    match (response.status().as_u16(), seconds) {
        (200..300, _) => Ok(response),
        (status @ 300..400, _) => Err(OutboundError::Redirect(status)),
        (status @ (429 | 503), Some(seconds)) => Err(OutboundError::RetryAfter { status, seconds }),
        (status, _) => Err(OutboundError::Status(status)),
    }
}

/// Converts an error using only its root cause. The outer errors contain the URL, which may include
/// a secret.
fn convert_error(error: &reqwest::Error, timeout: Duration) -> OutboundError {
    if error.is_timeout() {
        return OutboundError::TimedOut(timeout.as_secs());
    }
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    let Some(cause) = causes.last() else {
        return OutboundError::Connection("the request cannot be sent".to_owned());
    };
    cause.downcast_ref().cloned().unwrap_or_else(|| {
        let mut text: String = cause.to_string().chars().take(200).collect();
        if text.contains("UnknownIssuer") || text.contains("No CA certificates") {
            text += "; add that server's CA certificate to outbound.ca_file";
        }
        OutboundError::Connection(text)
    })
}
