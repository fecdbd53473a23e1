//! Locates, fetches, and caches the public keys of identity providers.

use crate::outbound::{OutboundClient, OutboundError};
use curfew_crypto::tokens::{ProviderJwt, ProviderKeySet};
use curfew_model::domain::{Provider, ProviderUrls};
use curfew_platform::clock::BootTime;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Memory budget for tokens that are waiting for keys. It is split evenly across key sets, so
/// forged tokens for one provider cannot starve another.
const WAITING_MAX_BYTES: usize = 32 << 20;
/// The minimum budget per key set.
const SHARE_MIN_BYTES: usize = 128 << 10;
/// The minimum size charged for each waiting token.
const TOKEN_MIN_BYTES: usize = 2 << 10;

/// The two kinds of tokens that a provider pushes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TokenKind {
    Logout,
    Signal,
}

/// Identifies an issuer's key set and where to fetch it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeySource {
    pub kind: TokenKind,
    pub issuer: String,
    /// Overrides the issuer's well-known metadata URL.
    pub metadata_url: Option<String>,
    /// Overrides the `jwks_uri` in the metadata.
    pub keys_url: Option<String>,
}

pub struct IssuerMetadata {
    /// The issuer as it appears in tokens. It may differ from the requested issuer by a trailing
    /// slash.
    pub issuer: String,
    /// `None` if no metadata document was fetched.
    pub supports_backchannel_logout: Option<bool>,
    pub keys: ProviderKeySet,
}

impl KeySource {
    pub fn new(provider: &Provider, kind: TokenKind) -> Option<Self> {
        Some(match kind {
            TokenKind::Logout => Self {
                metadata_url: provider.urls.metadata.clone(),
                keys_url: provider.urls.keys.clone(),
                ..Self::well_known(kind, provider.issuer.clone())
            },
            TokenKind::Signal => Self::for_signals(
                &provider.signals.as_ref()?.issuer,
                &provider.issuer,
                &provider.urls,
            ),
        })
    }

    /// Creates the source for a signal stream. It reuses the configured key set URL if logins have
    /// the same issuer.
    pub fn for_signals(issuer: &str, login_issuer: &str, urls: &ProviderUrls) -> Self {
        Self {
            keys_url: urls.keys.clone().filter(|_| issuer == login_issuer),
            ..Self::well_known(TokenKind::Signal, issuer.to_owned())
        }
    }

    /// Creates a source that uses the issuer's well-known metadata URL.
    pub fn well_known(kind: TokenKind, issuer: String) -> Self {
        Self {
            kind,
            issuer,
            metadata_url: None,
            keys_url: None,
        }
    }

    /// Fetches the metadata, then the keys. Skips the metadata if only `keys_url` is set.
    pub async fn fetch(&self, outbound: &OutboundClient) -> Result<IssuerMetadata, String> {
        let base = self.issuer.trim_end_matches('/');
        let fetch_keys = async |url: &str, description: &str| {
            let jwks = outbound.get(url).await;
            let jwks = jwks.map_err(|error| format!("{description} cannot be read: {error}"))?;
            ProviderKeySet::from_jwks(&jwks)
                .map_err(|error| format!("the key set of {base} {error}"))
        };
        if let (Some(url), None) = (&self.keys_url, &self.metadata_url) {
            return Ok(IssuerMetadata {
                issuer: self.issuer.clone(),
                supports_backchannel_logout: None,
                keys: fetch_keys(url, "the key set URL").await?,
            });
        }
        let (url, metadata) = self.fetch_metadata(outbound, base).await;
        let metadata = metadata.map_err(|error| format!("{url} cannot be read: {error}"))?;
        let issuer = metadata["issuer"]
            .as_str()
            .filter(|issuer| issuer.trim_end_matches('/') == base);
        let issuer =
            issuer.ok_or_else(|| format!("{url} specifies a different issuer; use that issuer"))?;
        let keys = match (&self.keys_url, metadata["jwks_uri"].as_str()) {
            (Some(keys_url), _) => fetch_keys(keys_url, "the key set URL").await?,
            (None, Some(jwks_uri)) => {
                fetch_keys(jwks_uri, &format!("the jwks_uri in {url}")).await?
            }
            (None, None) => return Err(format!("{url} has no jwks_uri")),
        };
        Ok(IssuerMetadata {
            issuer: issuer.to_owned(),
            supports_backchannel_logout: Some(metadata["backchannel_logout_supported"] == true),
            keys,
        })
    }

    /// Fetches the metadata document. Shared Signals inserts the well-known path before the
    /// issuer's path, but some transmitters append it, so both forms are tried.
    async fn fetch_metadata(
        &self,
        outbound: &OutboundClient,
        base: &str,
    ) -> (String, Result<Value, OutboundError>) {
        let well_known_path = match self.kind {
            TokenKind::Logout => "/.well-known/openid-configuration",
            TokenKind::Signal => "/.well-known/ssf-configuration",
        };
        if self.kind == TokenKind::Signal
            && let Some((path_start, _)) = base.match_indices('/').nth(2)
        {
            let url = format!(
                "{}{well_known_path}{}",
                &base[..path_start],
                &base[path_start..]
            );
            if let Ok(metadata) = outbound.get(&url).await {
                return (url, Ok(metadata));
            }
        }
        let url = (self.metadata_url.clone()).unwrap_or_else(|| format!("{base}{well_known_path}"));
        let metadata = outbound.get(&url).await;
        (url, metadata)
    }
}

/// The key cache for all issuers.
#[derive(Default)]
pub struct ProviderKeys(pub(crate) Mutex<BTreeMap<KeySource, Arc<KeySet>>>);

impl ProviderKeys {
    pub(crate) fn key_set(&self, source: &KeySource) -> Arc<KeySet> {
        self.0.lock().entry(source.clone()).or_default().clone()
    }

    /// Reserves memory for a token that is waiting for keys. Returns `None` if the key set's budget
    /// is exhausted.
    pub(crate) fn try_acquire_wait_permit(
        &self,
        source: &KeySource,
        bytes: usize,
    ) -> Option<KeyWaitPermit> {
        let set = self.key_set(source);
        let bytes = bytes.max(TOKEN_MIN_BYTES);
        let share = (WAITING_MAX_BYTES / self.0.lock().len().max(1)).max(SHARE_MIN_BYTES);
        let used_bytes = set.waiting_bytes.fetch_add(bytes, Ordering::Relaxed);
        // Dropping a refused permit gives its bytes back.
        let permit = KeyWaitPermit { set, bytes };
        (used_bytes + bytes <= share).then_some(permit)
    }
}

/// A waiting token's memory reservation, released on drop.
pub(crate) struct KeyWaitPermit {
    set: Arc<KeySet>,
    bytes: usize,
}

impl Drop for KeyWaitPermit {
    fn drop(&mut self) {
        (self.set.waiting_bytes).fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[derive(Default)]
pub(crate) struct KeySet {
    pub(crate) cache: Mutex<CachedKeys>,
    pub(crate) fetch_lock: tokio::sync::Mutex<()>,
    waiting_bytes: AtomicUsize,
}

#[derive(Clone, Default)]
pub(crate) struct CachedKeys {
    /// The keys and the time their fetch started.
    pub(crate) keys: Option<(Arc<ProviderKeySet>, BootTime)>,
    pub(crate) last_attempt_at: Option<BootTime>,
    /// When a token last triggered a fetch.
    pub(crate) last_triggered_at: Option<BootTime>,
    /// Why the last fetch failed.
    pub(crate) error: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SignatureStatus {
    Valid,
    /// No key matches, and the keys were fetched after the token arrived.
    Invalid,
    /// No cached key matches, but the cache may be outdated.
    Inconclusive,
    KeysUnavailable,
}

/// Verifies a token's signature at most once per successful key fetch.
pub(crate) struct SignatureCheck<'a> {
    jwt: &'a ProviderJwt,
    arrived_at: BootTime,
    /// The fetch time of the last key set that failed to verify the token.
    checked_keys_fetched_at: Option<BootTime>,
}

impl<'a> SignatureCheck<'a> {
    pub(crate) fn new(jwt: &'a ProviderJwt, arrived_at: BootTime) -> Self {
        Self {
            jwt,
            arrived_at,
            checked_keys_fetched_at: None,
        }
    }

    pub(crate) fn evaluate(&mut self, set: &KeySet) -> SignatureStatus {
        let cache = set.cache.lock().clone();
        let Some((keys, fetched_at)) = cache.keys else {
            return SignatureStatus::KeysUnavailable;
        };
        if self.checked_keys_fetched_at != Some(fetched_at) && keys.verify_signature(self.jwt) {
            return SignatureStatus::Valid;
        }
        self.checked_keys_fetched_at = Some(fetched_at);
        match cache.error {
            _ if fetched_at > self.arrived_at => SignatureStatus::Invalid,
            None => SignatureStatus::Inconclusive,
            Some(_) => SignatureStatus::KeysUnavailable,
        }
    }
}
