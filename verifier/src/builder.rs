//! Builds a verifier from its settings.

mod connect;
mod environment;
pub mod variables;

use crate::build_error::{ACCEPT_MAX, BuildError, NODES_MAX};
use crate::client::{
    AddressError, ApiKeyHeader, CredentialFiles, Credentials, Follower, HttpClient, NodeClient,
    Trust, parse_address,
};
use crate::clock::{Clock, SystemClock};
use crate::core::Core;
use crate::events::Observer;
use crate::settings::LEEWAY_MAX;
use crate::state::VerifierState;
use crate::{Fact, Settings, StaleMode, Verifier};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Configures a [`Verifier`]. The nodes, API key, and issuer are required, unless you start
/// with [`Builder::from_env`].
pub struct Builder {
    nodes: Vec<String>,
    api_key: Option<String>,
    /// Why the environment's API key is unusable, unless a key in code has replaced it.
    api_key_error: Option<String>,
    trust: Trust,
    files: CredentialFiles,
    settings: Settings,
    other_issuers: Vec<String>,
    /// Whether to ask a node for the issuer if none is set.
    discovers_issuer: bool,
    clock: Arc<dyn Clock>,
    observer: Observer,
}

impl Default for Builder {
    fn default() -> Self {
        Self {
            nodes: Vec::new(),
            api_key: None,
            api_key_error: None,
            trust: Trust::default(),
            files: CredentialFiles::default(),
            settings: Settings::default(),
            other_issuers: Vec::new(),
            discovers_issuer: false,
            clock: Arc::new(SystemClock),
            observer: Arc::new(|_| {}),
        }
    }
}

impl Verifier {
    /// Returns a builder with the default settings.
    pub fn builder() -> Builder {
        Builder::default()
    }
}

impl Builder {
    /// Sets the addresses of the nodes, or of a proxy in front of them, such as
    /// `http://127.0.0.1:7410`. At least one is required. The verifier follows one node at a time
    /// and fails over to another if that node fails.
    #[must_use]
    pub fn nodes(mut self, nodes: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.nodes = nodes.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the API key, which needs the `revocations:read` scope. With [`StaleMode::AskANode`], it
    /// also needs `sessions:read`. The key is never printed.
    #[must_use]
    pub fn api_key(mut self, api_key: impl Into<String>) -> Self {
        self.api_key = Some(api_key.into());
        self.api_key_error = None;
        self.files.api_key = None;
        self
    }

    /// Sets the CA certificates to trust (PEM), for HTTPS nodes that use a private CA. They replace
    /// the operating system's CAs, which are trusted by default.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn ca_pem(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.trust = Trust::from_pem(pem.into());
        self.files.ca_pem = None;
        self
    }

    /// Sets where to find a new API key or new CAs if the initial ones are rejected.
    #[doc(hidden)]
    #[must_use]
    pub fn reload_from(mut self, files: CredentialFiles) -> Self {
        self.files = files;
        self
    }

    /// Sets the required `iss` claim. It must match the cluster's `issuer` setting exactly.
    #[must_use]
    pub fn issuer(mut self, issuer: impl Into<String>) -> Self {
        self.settings.issuer = Some(issuer.into());
        self
    }

    /// Accepts JWTs from an additional issuer. To change the cluster's issuer, add the new one here
    /// before the change. After the change, keep the old one here until its last JWT has expired.
    #[must_use]
    pub fn also_issuer(mut self, issuer: impl Into<String>) -> Self {
        self.other_issuers.push(issuer.into());
        self
    }

    /// Sets the name that the `aud` claim must contain. The default is `curfew`.
    #[must_use]
    pub fn audience(mut self, audience: impl Into<String>) -> Self {
        self.settings.audience = Some(audience.into());
        self
    }

    /// Accepts JWTs for any audience, for example in a gateway in front of several services.
    #[must_use]
    pub fn any_audience(mut self) -> Self {
        self.settings.audience = None;
        self
    }

    /// Sets the clock skew tolerated when checking a JWT's timestamps, in whole seconds up to
    /// [`LEEWAY_MAX`]. The default is 5 seconds.
    #[must_use]
    pub fn leeway(mut self, leeway: Duration) -> Self {
        self.settings.leeway = leeway;
        self
    }

    /// Sets the behavior while the verifier is stale. The default is [`StaleMode::FailClosed`].
    #[must_use]
    pub fn stale(mut self, mode: StaleMode) -> Self {
        self.settings.stale = mode;
        self
    }

    /// Sets how many verified JWTs are cached to avoid checking their signatures again.
    #[must_use]
    pub fn seen_max(mut self, seen_max: usize) -> Self {
        self.settings.seen_max = seen_max;
        self
    }

    /// Replaces the system clock, for tests.
    #[must_use]
    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = clock;
        self
    }

    /// Sets a callback that receives the verifier's events, for logs and metrics. It runs on the
    /// thread that follows the feed, so a slow callback delays the feed. For [`Fact::JwtRefused`],
    /// it runs on the verifying thread. If it panics, it still receives later events.
    #[must_use]
    pub fn observer(mut self, observer: impl Fn(&Fact) + Send + Sync + 'static) -> Self {
        self.observer = Arc::new(observer);
        self
    }

    /// Builds the verifier and starts a thread that follows the feed until the last clone is
    /// dropped. The verifier is initially stale; see [`Verifier::ready`].
    pub fn start(self) -> Result<Verifier, BuildError> {
        let (verifier, follower) = self.build()?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(BuildError::Thread)?;
        let thread = std::thread::Builder::new().name("curfew-verifier".to_owned());
        thread
            .spawn(move || runtime.block_on(follower.run()))
            .map_err(BuildError::Thread)?;
        Ok(verifier)
    }

    /// Builds the verifier and its follower, which the caller must run in a tokio runtime.
    pub fn build(self) -> Result<(Verifier, Follower), BuildError> {
        let nodes = self.parse_addresses()?;
        let api_key = self.parse_api_key()?;
        let Self {
            trust,
            files,
            settings,
            other_issuers,
            clock,
            observer,
            ..
        } = self;
        if settings
            .issuer
            .as_deref()
            .map_or(!self.discovers_issuer, str::is_empty)
            || other_issuers.iter().any(String::is_empty)
        {
            return Err(BuildError::Issuer);
        }
        if settings.audience.as_deref().is_some_and(str::is_empty) {
            return Err(BuildError::Audience);
        }
        if settings.leeway > LEEWAY_MAX {
            return Err(BuildError::Leeway);
        }
        if let StaleMode::AcceptUntil(grace) = settings.stale
            && (grace < Duration::from_secs(1) || grace > ACCEPT_MAX)
        {
            return Err(BuildError::AcceptUntil);
        }
        let stale = settings.stale;
        let core = Arc::new(Core::new(settings, clock).with_other_issuers(other_issuers));
        let state = Arc::new(VerifierState::new(core, observer));
        let http = HttpClient::new(nodes, Credentials { api_key, trust }, files)?;
        let (handle, follower) = Follower::new(state.clone(), http, stale);
        Ok((Verifier::new(state, handle), follower))
    }

    /// Builds an HTTP client with the same nodes, API key, and trusted CAs as the verifier.
    #[doc(hidden)]
    pub fn node_client(&self) -> Result<NodeClient, BuildError> {
        let nodes = self.parse_addresses()?;
        let credentials = Credentials {
            api_key: self.parse_api_key()?,
            trust: self.trust.clone(),
        };
        HttpClient::new(nodes, credentials, self.files.clone()).map(|http| NodeClient { http })
    }

    fn parse_api_key(&self) -> Result<ApiKeyHeader, BuildError> {
        if let Some(message) = &self.api_key_error {
            return Err(BuildError::Environment(message.clone()));
        }
        let api_key = self.api_key.as_deref();
        api_key
            .and_then(ApiKeyHeader::parse)
            .ok_or(BuildError::ApiKey)
    }

    fn parse_addresses(&self) -> Result<Vec<Arc<str>>, BuildError> {
        if self.nodes.is_empty() || self.nodes.len() > NODES_MAX {
            return Err(BuildError::Nodes);
        }
        let parse = |text: &String| {
            parse_address(text).map_err(|error| match error {
                AddressError::NoTls => BuildError::NoTls {
                    address: text.clone(),
                },
                AddressError::Invalid(reason) => BuildError::Node {
                    address: redact_credentials(text),
                    why: reason,
                },
            })
        };
        self.nodes.iter().map(parse).collect()
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field(
                "nodes",
                &self
                    .nodes
                    .iter()
                    .map(|node| redact_credentials(node))
                    .collect::<Vec<_>>(),
            )
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

/// Removes the part of the address before `@`, which may contain a password.
fn redact_credentials(address: &str) -> String {
    address
        .rsplit_once('@')
        .map_or_else(|| address.to_owned(), |(_, host)| format!("...@{host}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn valid_builder() -> Builder {
        Verifier::builder()
            .nodes(["http://127.0.0.1:7410/", "http://[::1]:7420"])
            .api_key("cfk_secret")
            .issuer("http://127.0.0.1:7400")
    }

    fn build_error(builder: Builder) -> String {
        builder.build().expect_err("build should fail").to_string()
    }

    #[test]
    fn valid_settings_build_and_debug_hides_secrets() {
        assert!(valid_builder().build().is_ok());
        assert!(!format!("{:?}", valid_builder()).contains("cfk_secret"));
        assert!(
            !format!("{:?}", valid_builder().nodes(["http://user:hunter2@host"]))
                .contains("hunter2")
        );
        assert_eq!(
            *valid_builder().parse_addresses().unwrap()[0],
            *"http://127.0.0.1:7410"
        );
    }

    #[test]
    fn error_identifies_invalid_setting() {
        assert!(build_error(valid_builder().nodes(Vec::<String>::new())).contains("nodes"));
        assert!(build_error(valid_builder().nodes(["127.0.0.1:7410"])).contains("127.0.0.1:7410"));
        assert!(build_error(valid_builder().nodes(["ftp://host"])).contains("http://"));
        let message = build_error(valid_builder().nodes(["http://user:hunter2@host"]));
        assert!(
            message.contains("host") && !message.contains("hunter2"),
            "{message}"
        );
        assert!(build_error(valid_builder().api_key("a b")).contains("API key"));
        assert!(build_error(valid_builder().api_key("")).contains("API key"));
        assert!(
            build_error(Verifier::builder().nodes(["http://host"]).api_key("k")).contains("issuer")
        );
        assert!(
            build_error(
                Verifier::builder()
                    .nodes(["http://host"])
                    .api_key("k")
                    .issuer("")
            )
            .contains("issuer")
        );
        assert!(
            build_error(
                Verifier::builder()
                    .nodes(["http://host"])
                    .api_key("k")
                    .issuer("i")
                    .audience("")
            )
            .contains("audience")
        );
        assert!(
            build_error(valid_builder().stale(StaleMode::AcceptUntil(Duration::ZERO)))
                .contains("86400")
        );
        assert!(valid_builder().leeway(LEEWAY_MAX).build().is_ok());
        assert!(
            build_error(valid_builder().leeway(LEEWAY_MAX + Duration::from_secs(1)))
                .contains("10 seconds")
        );
    }

    #[test]
    #[cfg(not(feature = "tls"))]
    fn https_requires_tls_feature() {
        assert!(
            build_error(valid_builder().nodes(["https://curfew.example.com"]))
                .contains("feature \"tls\"")
        );
    }

    #[test]
    #[cfg(feature = "tls")]
    fn https_address_is_accepted() {
        assert!(
            valid_builder()
                .nodes(["https://curfew.example.com"])
                .build()
                .is_ok()
        );
        assert!(
            build_error(
                valid_builder()
                    .nodes(["https://curfew.example.com"])
                    .ca_pem("")
            )
            .contains("no usable CA certificate")
        );
    }
}
