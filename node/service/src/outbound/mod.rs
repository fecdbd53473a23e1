//! The HTTP client that a node uses for all requests to identity providers and webhook receivers.
//!
//! The holder of an API key chooses these URLs and must not be able to reach internal services
//! through them. The client therefore connects only to addresses that `addresses.rs` allows, and
//! does not use a proxy or follow redirects. Its errors contain no part of a response except the
//! status.

mod addresses;
mod error;
pub mod network;
#[cfg(test)]
mod tests;

pub(crate) use error::CallError;

use addresses::{AllowedAddresses, LookUp};
use error::{DOCUMENT_MAX_BYTES, URL_MAX_BYTES};
use network::IpNetwork;
use reqwest::header::{ACCEPT, CONTENT_TYPE, RETRY_AFTER};
use reqwest::{Client, RequestBuilder, Response, Url, redirect};
use serde_json::Value;
use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const DOCUMENT_WAIT_MAX: Duration = Duration::from_secs(5);
const POST_WAIT_MAX: Duration = Duration::from_secs(15);

/// Settings for outbound requests.
#[derive(Clone, Debug, Default)]
pub struct OutboundRules {
    /// Networks that are allowed even if they are internal or don't use HTTPS.
    pub allow_networks: Vec<IpNetwork>,
    /// PEM-encoded CAs to trust in addition to the system roots.
    pub ca_pem: Option<String>,
}

/// The outbound HTTP client. It is initialized lazily, so CAs are loaded only when needed.
pub struct Outbound {
    rules: OutboundRules,
    look_up: LookUp,
    document_timeout: Duration,
    /// Separate clients for `http` and `https`, because a resolver cannot see the URL scheme.
    clients: [OnceLock<Result<Client, CallError>>; 2],
}

impl Outbound {
    pub fn new(rules: OutboundRules) -> Self {
        Self {
            rules,
            look_up: Arc::new(addresses::look_up),
            document_timeout: DOCUMENT_WAIT_MAX,
            clients: Default::default(),
        }
    }

    /// Parses a URL and checks that this node may call it. A hostname that does not resolve is
    /// accepted, because it may resolve later.
    pub async fn check(&self, url: &str) -> Result<Url, CallError> {
        let url = self.parse(url)?;
        let allowed = self.allowed(&url);
        match url.domain() {
            Some(name) => match allowed.find(name).await {
                Err(refused @ (CallError::Internal | CallError::NotEncrypted)) => Err(refused),
                _ => Ok(url),
            },
            None => Ok(url),
        }
    }

    /// Fetches a JSON document.
    pub async fn get(&self, url: &str) -> Result<Value, CallError> {
        let url = self.parse(url)?;
        let request = self
            .client(&url)?
            .get(url)
            .header(ACCEPT, "application/json, */*;q=0.5");
        let mut response = send(request, self.document_timeout).await?;
        let mut body = Vec::new();
        let failed = |error| failure(&error, self.document_timeout);
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            if body.len() + chunk.len() > DOCUMENT_MAX_BYTES {
                return Err(CallError::TooLarge);
            }
            body.extend_from_slice(&chunk);
        }
        let text = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&body);
        serde_json::from_slice(text).map_err(|_| CallError::NotJson)
    }

    /// Posts JSON and discards the response body.
    pub(crate) async fn post(
        &self,
        url: &str,
        headers: &[(&str, String)],
        json: String,
    ) -> Result<(), CallError> {
        let url = self.parse(url)?;
        let request = self
            .client(&url)?
            .post(url)
            .header(CONTENT_TYPE, "application/json");
        let request = headers
            .iter()
            .fold(request, |it, (name, value)| it.header(*name, value));
        send(request.body(json), POST_WAIT_MAX).await.map(drop)
    }

    /// Parses a URL. IP literals are checked here because they bypass the resolver.
    fn parse(&self, text: &str) -> Result<Url, CallError> {
        let url = Url::parse(text).ok().filter(|url| {
            text.len() <= URL_MAX_BYTES
                && matches!(url.scheme(), "http" | "https")
                && url.username().is_empty()
                && url.password().or(url.fragment()).is_none()
        });
        let url = url.ok_or(CallError::Url)?;
        let host = url.host_str().ok_or(CallError::Url)?;
        if let Ok(address) = host.trim_matches(['[', ']']).parse() {
            self.allowed(&url).evaluate(address)?;
        }
        Ok(url)
    }

    fn allowed(&self, url: &Url) -> AllowedAddresses {
        AllowedAddresses {
            listed: self.rules.allow_networks.as_slice().into(),
            is_encrypted: url.scheme() == "https",
            look_up: self.look_up.clone(),
        }
    }

    fn client(&self, url: &Url) -> Result<&Client, CallError> {
        let is_encrypted = url.scheme() == "https";
        let client = self.clients[usize::from(is_encrypted)].get_or_init(|| {
            let client = Client::builder()
                .no_proxy()
                .redirect(redirect::Policy::none())
                .http1_only()
                // Shorter than the keep-alive timeout of common servers.
                .pool_idle_timeout(Duration::from_secs(1))
                .dns_resolver(self.allowed(url))
                .user_agent(concat!("curfew/", env!("CARGO_PKG_VERSION")));
            let own = self.rules.ca_pem.as_ref();
            let own = own.and_then(|pem| curfew_verifier::ca_certificates(pem.as_bytes()));
            let client = match is_encrypted {
                true => client.tls_certs_merge(own.unwrap_or_default()),
                false => client.tls_certs_only([]),
            };
            client
                .build()
                .map_err(|error| failure(&error, Duration::ZERO))
        });
        client.as_ref().map_err(CallError::clone)
    }
}

async fn send(request: RequestBuilder, wait: Duration) -> Result<Response, CallError> {
    let response = request.timeout(wait).send().await;
    let response = response.map_err(|error| failure(&error, wait))?;
    let asked = response.headers().get(RETRY_AFTER);
    let seconds = asked.and_then(|it| it.to_str().ok()?.parse().ok());
    match (response.status().as_u16(), seconds) {
        (200..300, _) => Ok(response),
        (status @ 300..400, _) => Err(CallError::Redirect(status)),
        (status @ (429 | 503), Some(seconds)) => Err(CallError::RetryAfter { status, seconds }),
        (status, _) => Err(CallError::Status(status)),
    }
}

/// Converts an error using only its root cause. The outer errors contain the URL, which may include
/// a secret.
fn failure(error: &reqwest::Error, wait: Duration) -> CallError {
    if error.is_timeout() {
        return CallError::TimedOut(wait.as_secs());
    }
    let causes = std::iter::successors(error.source(), |&it| it.source());
    let Some(cause) = causes.last() else {
        return CallError::Connection("the request cannot be sent".to_owned());
    };
    cause.downcast_ref().cloned().unwrap_or_else(|| {
        let mut text: String = cause.to_string().chars().take(200).collect();
        if text.contains("UnknownIssuer") || text.contains("No CA certificates") {
            text += "; add that server's CA certificate to outbound.ca_file";
        }
        CallError::Connection(text)
    })
}
