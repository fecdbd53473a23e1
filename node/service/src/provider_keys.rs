//! Locates, fetches, and caches the public keys of identity providers.

use crate::outbound::{CallError, Outbound};
use curfew_crypto::tokens::{ForeignJwt, ForeignKeys};
use curfew_model::domain::{Provider, ProviderUrls};
use curfew_platform::clock::BootTime;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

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

pub struct Published {
    /// The issuer as it appears in tokens. It may differ from the requested issuer by a trailing
    /// slash.
    pub issuer: String,
    /// `None` if no metadata document was fetched.
    pub announces_logout: Option<bool>,
    pub keys: ForeignKeys,
}

impl KeySource {
    pub fn new(provider: &Provider, kind: TokenKind) -> Option<Self> {
        Some(match kind {
            TokenKind::Logout => Self {
                metadata_url: provider.urls.metadata.clone(),
                keys_url: provider.urls.keys.clone(),
                ..Self::usual(kind, provider.issuer.clone())
            },
            TokenKind::Signal => Self::of_signals(
                &provider.signals.as_ref()?.issuer,
                &provider.issuer,
                &provider.urls,
            ),
        })
    }

    /// Creates the source for a signal stream. It reuses the configured key set URL if logins have
    /// the same issuer.
    #[must_use]
    pub fn of_signals(issuer: &str, login_issuer: &str, urls: &ProviderUrls) -> Self {
        Self {
            keys_url: urls.keys.clone().filter(|_| issuer == login_issuer),
            ..Self::usual(TokenKind::Signal, issuer.to_owned())
        }
    }

    /// Creates a source that uses the issuer's well-known metadata URL.
    #[must_use]
    pub fn usual(kind: TokenKind, issuer: String) -> Self {
        Self {
            kind,
            issuer,
            metadata_url: None,
            keys_url: None,
        }
    }

    /// Fetches the metadata, then the keys. Skips the metadata if only `keys_url` is set.
    ///
    /// # Errors
    /// Returns a message for the operator.
    pub async fn fetch(&self, outbound: &Outbound) -> Result<Published, String> {
        let base = self.issuer.trim_end_matches('/');
        let keys = async |url: &str, what: &str| {
            let set = outbound.get(url).await;
            let set = set.map_err(|error| format!("{what} cannot be read: {error}"))?;
            ForeignKeys::read(&set).map_err(|error| format!("the key set of {base} {error}"))
        };
        if let (Some(url), None) = (&self.keys_url, &self.metadata_url) {
            return Ok(Published {
                issuer: self.issuer.clone(),
                announces_logout: None,
                keys: keys(url, "the key set URL").await?,
            });
        }
        let (url, metadata) = self.metadata(outbound, base).await;
        let metadata = metadata.map_err(|error| format!("{url} cannot be read: {error}"))?;
        let issuer = metadata["issuer"]
            .as_str()
            .filter(|it| it.trim_end_matches('/') == base);
        let issuer =
            issuer.ok_or_else(|| format!("{url} specifies a different issuer; use that issuer"))?;
        let keys = match (&self.keys_url, metadata["jwks_uri"].as_str()) {
            (Some(named), _) => keys(named, "the key set URL").await?,
            (None, Some(listed)) => keys(listed, &format!("the jwks_uri in {url}")).await?,
            (None, None) => return Err(format!("{url} has no jwks_uri")),
        };
        Ok(Published {
            issuer: issuer.to_owned(),
            announces_logout: Some(metadata["backchannel_logout_supported"] == true),
            keys,
        })
    }

    /// Fetches the metadata document. Shared Signals inserts the well-known path before the
    /// issuer's path, but some transmitters append it, so both forms are tried.
    async fn metadata(
        &self,
        outbound: &Outbound,
        base: &str,
    ) -> (String, Result<Value, CallError>) {
        let name = match self.kind {
            TokenKind::Logout => "/.well-known/openid-configuration",
            TokenKind::Signal => "/.well-known/ssf-configuration",
        };
        if self.kind == TokenKind::Signal
            && let Some((at, _)) = base.match_indices('/').nth(2)
        {
            let url = format!("{}{name}{}", &base[..at], &base[at..]);
            if let Ok(metadata) = outbound.get(&url).await {
                return (url, Ok(metadata));
            }
        }
        let url = (self.metadata_url.clone()).unwrap_or_else(|| format!("{base}{name}"));
        let metadata = outbound.get(&url).await;
        (url, metadata)
    }
}

/// The key cache for all issuers.
#[derive(Default)]
pub struct ProviderKeys(pub(crate) Mutex<BTreeMap<KeySource, Arc<KeySet>>>);

impl ProviderKeys {
    pub(crate) fn key_set(&self, source: &KeySource) -> Arc<KeySet> {
        lock(&self.0).entry(source.clone()).or_default().clone()
    }

    /// Reserves memory for a token that is waiting for keys. Returns `None` if the key set's budget
    /// is exhausted.
    pub(crate) fn waiting_place(&self, source: &KeySource, bytes: usize) -> Option<WaitingPlace> {
        let (set, bytes) = (self.key_set(source), bytes.max(TOKEN_MIN_BYTES));
        let share = (WAITING_MAX_BYTES / lock(&self.0).len().max(1)).max(SHARE_MIN_BYTES);
        let before = set.waiting_bytes.fetch_add(bytes, Ordering::Relaxed);
        Some(WaitingPlace { set, bytes }).filter(|_| before + bytes <= share)
    }
}

/// A waiting token's memory reservation, released on drop.
pub(crate) struct WaitingPlace {
    set: Arc<KeySet>,
    bytes: usize,
}

impl Drop for WaitingPlace {
    fn drop(&mut self) {
        (self.set.waiting_bytes).fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[derive(Default)]
pub(crate) struct KeySet {
    pub(crate) known: Mutex<KnownKeys>,
    pub(crate) turn: tokio::sync::Mutex<()>,
    waiting_bytes: AtomicUsize,
}

#[derive(Clone, Default)]
pub(crate) struct KnownKeys {
    /// The keys and the time their fetch started.
    pub(crate) keys: Option<(Arc<ForeignKeys>, BootTime)>,
    pub(crate) tried_at: Option<BootTime>,
    /// When a token last triggered a fetch.
    pub(crate) asked_at: Option<BootTime>,
    /// Why the last fetch failed.
    pub(crate) error: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Signature {
    Valid,
    /// No key matches, and the keys were fetched after the token arrived.
    Invalid,
    /// No cached key matches, but the cache may be outdated.
    Doubtful,
    Unknown,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Verifies a token's signature at most once per successful key fetch.
pub(crate) struct SignatureCheck<'a> {
    jwt: &'a ForeignJwt,
    arrived: BootTime,
    /// The fetch time of the last key set that failed to verify the token.
    refused_by: Option<BootTime>,
}

impl<'a> SignatureCheck<'a> {
    pub(crate) fn new(jwt: &'a ForeignJwt, arrived: BootTime) -> Self {
        Self {
            jwt,
            arrived,
            refused_by: None,
        }
    }

    pub(crate) fn evaluate(&mut self, set: &KeySet) -> Signature {
        let known = lock(&set.known).clone();
        let Some((keys, fetched)) = known.keys else {
            return Signature::Unknown;
        };
        if self.refused_by != Some(fetched) && keys.have_signed(self.jwt) {
            return Signature::Valid;
        }
        self.refused_by = Some(fetched);
        match known.error {
            _ if fetched > self.arrived => Signature::Invalid,
            None => Signature::Doubtful,
            Some(_) => Signature::Unknown,
        }
    }
}
