//! Fetches and keeps the public keys of providers. Each node has its own copy. Providers of one issuer
//! share it.

use crate::outbound::{CallError, Outbound};
use crate::service::node::Service;
use curfew_base::clock::{BootTime, wait};
use curfew_base::tokens::{ForeignJwt, ForeignKeys};
use curfew_core::domain::Provider;
use curfew_core::state::AddedProvider;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

/// The least time between two fetches that tokens cause, milliseconds. Anybody can invent a `kid`.
const ASKED_INTERVAL_MS: u64 = 10_000;
const REFRESH_INTERVAL_MS: u64 = 3_600_000;
/// After a failure. The keys from before stay in use.
const RETRY_INTERVAL_MS: u64 = 60_000;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The two kinds of tokens that a provider pushes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum TokenKind {
    Logout,
    Signal,
}

/// Whose keys they are.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeySource {
    pub(crate) kind: TokenKind,
    pub(crate) issuer: String,
}

/// What an issuer publishes.
pub(crate) struct Published {
    /// The issuer as its tokens have it. It may differ from the one asked for by a last slash.
    pub(crate) issuer: String,
    pub(crate) announces_logout: bool,
    keys: ForeignKeys,
}

impl KeySource {
    pub(super) fn new(provider: &Provider, kind: TokenKind) -> Option<Self> {
        let issuer = match kind {
            TokenKind::Logout => provider.issuer.clone(),
            TokenKind::Signal => provider.signals.as_ref()?.issuer.clone(),
        };
        Some(Self { kind, issuer })
    }

    /// Fetches the metadata, then the keys.
    ///
    /// # Errors
    /// A sentence for the operator.
    pub(crate) async fn fetch(&self, outbound: &Outbound) -> Result<Published, String> {
        let base = self.issuer.trim_end_matches('/');
        let (url, metadata) = self.metadata(outbound, base).await;
        let metadata = metadata.map_err(|error| format!("{url} cannot be read: {error}"))?;
        let issuer = metadata["issuer"]
            .as_str()
            .filter(|it| it.trim_end_matches('/') == base);
        let issuer = issuer
            .ok_or_else(|| format!("{url} names another issuer; use the one that it names"))?;
        let keys_url = metadata["jwks_uri"].as_str();
        let keys_url = keys_url.ok_or_else(|| format!("{url} has no jwks_uri"))?;
        let set = outbound.get(keys_url).await;
        let set = set.map_err(|error| format!("the jwks_uri in {url} cannot be read: {error}"))?;
        Ok(Published {
            issuer: issuer.to_owned(),
            announces_logout: metadata["backchannel_logout_supported"] == true,
            keys: ForeignKeys::read(&set)
                .map_err(|error| format!("the key set of {base} {error}"))?,
        })
    }

    /// Shared Signals put the well-known name before the path of the issuer. Some transmitters append it.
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
        let url = format!("{base}{name}");
        let metadata = outbound.get(&url).await;
        (url, metadata)
    }
}

/// The keys of all issuers.
#[derive(Default)]
pub(crate) struct ProviderKeys(Mutex<BTreeMap<KeySource, Arc<KeySet>>>);

#[derive(Default)]
struct KeySet {
    known: Mutex<KnownKeys>,
    /// One fetch runs at a time.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Clone, Default)]
struct KnownKeys {
    /// The keys, and when their fetch began.
    keys: Option<(Arc<ForeignKeys>, BootTime)>,
    tried_at: Option<BootTime>,
    /// When a token last caused a fetch.
    asked_at: Option<BootTime>,
    /// Why the last fetch failed.
    error: Option<String>,
}

/// Whether a provider has signed a token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Signature {
    Valid,
    /// Not by keys that were fetched after the token came.
    Invalid,
    /// Not by the keys of this node, which may be outdated.
    Doubtful,
    /// This node cannot fetch the keys.
    Unknown,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl KeySet {
    fn judge(&self, jwt: &ForeignJwt, arrived: BootTime) -> Signature {
        let known = lock(&self.known).clone();
        match known.keys {
            Some((keys, _)) if keys.have_signed(jwt) => Signature::Valid,
            Some((_, fetched)) if fetched > arrived => Signature::Invalid,
            Some(_) if known.error.is_none() => Signature::Doubtful,
            _ => Signature::Unknown,
        }
    }
}

impl Service {
    fn key_set(&self, source: &KeySource) -> Arc<KeySet> {
        lock(&self.provider_keys.0)
            .entry(source.clone())
            .or_default()
            .clone()
    }

    /// Checks a signature by the keys that this node has.
    pub(super) fn knows_signature(&self, source: &KeySource, jwt: &ForeignJwt) -> bool {
        self.key_set(source).judge(jwt, self.clock.boot()) == Signature::Valid
    }

    /// Checks a signature. Fetches the keys if none fits, unless a token has just caused that.
    pub(super) async fn check_signature(
        &self,
        source: &KeySource,
        jwt: &ForeignJwt,
        arrived: BootTime,
    ) -> Signature {
        let set = self.key_set(source);
        let signature = set.judge(jwt, arrived);
        if matches!(signature, Signature::Valid | Signature::Invalid) {
            return signature;
        }
        let _turn = set.turn.lock().await;
        let (now, asked_at) = (self.clock.boot(), lock(&set.known).asked_at);
        let may_ask = asked_at.is_none_or(|at| now.ms_since(at) >= ASKED_INTERVAL_MS);
        if may_ask
            && matches!(
                set.judge(jwt, arrived),
                Signature::Doubtful | Signature::Unknown
            )
        {
            lock(&set.known).asked_at = Some(now);
            self.refresh(source, &set).await;
        }
        set.judge(jwt, arrived)
    }

    /// Why the last fetch has failed.
    pub(super) fn keys_error(&self, source: &KeySource) -> Option<String> {
        let error = lock(&self.key_set(source).known).error.clone()?;
        Some(format!(
            "node {} cannot fetch the keys: {error}",
            self.cluster.node_id()
        ))
    }

    async fn refresh(&self, source: &KeySource, set: &KeySet) {
        let began = self.clock.boot();
        lock(&set.known).tried_at = Some(began);
        let fetched = source.fetch(&self.outbound).await;
        let mut known = lock(&set.known);
        match fetched {
            Ok(published) => {
                (known.keys, known.error) = (Some((Arc::new(published.keys), began)), None)
            }
            Err(error) => {
                if known.error.as_ref() != Some(&error) {
                    tracing::warn!(error, "the node cannot fetch the keys of a provider");
                }
                known.error = Some(error);
            }
        }
    }

    /// The key sets that it is time to fetch, each with a provider. Forgets those that no provider needs.
    fn due_key_sets(&self) -> Vec<(KeySource, Arc<KeySet>, Arc<AddedProvider>)> {
        let providers: Vec<_> = self.cluster.view().read().providers().cloned().collect();
        let (now, mut needed, mut due) = (self.clock.boot(), BTreeSet::new(), Vec::new());
        for added in providers {
            let kinds = [TokenKind::Logout, TokenKind::Signal];
            for source in kinds
                .into_iter()
                .filter_map(|kind| KeySource::new(&added.provider, kind))
            {
                let set = self.key_set(&source);
                let mut known = lock(&set.known);
                let interval_ms = match known.error {
                    Some(_) => RETRY_INTERVAL_MS,
                    None => REFRESH_INTERVAL_MS,
                };
                if known
                    .tried_at
                    .is_none_or(|at| now.ms_since(at) >= interval_ms)
                {
                    known.tried_at = Some(now);
                    due.push((source.clone(), set.clone(), added.clone()));
                }
                needed.insert(source);
            }
        }
        lock(&self.provider_keys.0).retain(|source, _| needed.contains(source));
        due
    }
}

/// Fetches keys before a logout needs them. Runs until the node has stopped.
pub(crate) async fn keep_keys_fresh(service: Weak<Service>) {
    while let Some(service) = service.upgrade() {
        for (source, set, added) in service.due_key_sets() {
            let service = service.clone();
            tokio::task::spawn_local(async move {
                let turn = set.turn.lock().await;
                service.refresh(&source, &set).await;
                drop(turn);
                if let Some(error) = service.keys_error(&source) {
                    service.note_provider(&added, Some(error)).await;
                }
            });
        }
        drop(service);
        wait::sleep(CHECK_INTERVAL).await;
    }
}
