//! The API key and the trusted CAs, which can change while the process runs.

use super::tls::Trust;
use reqwest::header::HeaderValue;
use std::sync::Arc;

/// Returns the current value of a setting that is stored in a file, or `None` if it is unreadable.
pub(crate) type Reload = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// An `Authorization` header value, marked sensitive to keep it out of logs.
#[derive(Clone, PartialEq)]
pub(crate) struct ApiKeyHeader(pub(super) HeaderValue);

impl ApiKeyHeader {
    /// Returns `None` if the key is empty or contains anything but visible ASCII.
    pub(crate) fn parse(key: &str) -> Option<Self> {
        let is_valid = !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_graphic());
        let mut header =
            is_valid.then(|| HeaderValue::from_str(&format!("Bearer {key}")).ok())??;
        header.set_sensitive(true);
        Some(Self(header))
    }
}

#[derive(Clone, PartialEq)]
pub(crate) struct Credentials {
    pub(crate) api_key: ApiKeyHeader,
    pub(crate) trust: Trust,
}

/// Where to find new credentials after a rejection.
#[derive(Clone, Default)]
pub struct CredentialFiles {
    /// Reads the API key.
    pub api_key: Option<Reload>,
    /// Reads the CA certificates.
    pub ca_pem: Option<Reload>,
}

impl CredentialFiles {
    /// Keeps the current value if a file is missing or invalid, because it may be half written.
    pub(super) fn read(&self, current: &Credentials) -> Credentials {
        let read = |file: &Option<Reload>| file.as_ref()?();
        let api_key = read(&self.api_key).and_then(|key| ApiKeyHeader::parse(&key));
        let trust = read(&self.ca_pem).and_then(Trust::parse);
        Credentials {
            api_key: api_key.unwrap_or_else(|| current.api_key.clone()),
            trust: trust.unwrap_or_else(|| current.trust.clone()),
        }
    }
}
