//! Decides when a node fetches an identity provider's keys. Providers with the same issuer share
//! keys.

use crate::node::Service;
use crate::provider_keys::{KeySet, KeySource, Signature, SignatureCheck, TokenKind, lock};
use curfew_platform::clock::wait;
use curfew_state::AddedProvider;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

const LOG_TARGET: &str = "curfew_api::service::provider::keys";

/// Minimum time between token-triggered fetches, because anyone can send an unknown `kid`.
const ASKED_INTERVAL_MS: u64 = 10_000;
const REFRESH_INTERVAL_MS: u64 = 3_600_000;
/// Delay before retrying a failed fetch. The cached keys stay in use meanwhile.
const RETRY_INTERVAL_MS: u64 = 60_000;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Service {
    /// Checks a signature. If no cached key matches, refetches the keys, subject to the rate limit.
    pub(super) async fn check_signature(
        &self,
        source: &KeySource,
        check: &mut SignatureCheck<'_>,
    ) -> Signature {
        let set = self.provider_keys.key_set(source);
        let signature = check.evaluate(&set);
        if matches!(signature, Signature::Valid | Signature::Invalid) {
            return signature;
        }
        let _turn = set.turn.lock().await;
        let (now, asked_at) = (self.clock.boot(), lock(&set.known).asked_at);
        let may_ask = asked_at.is_none_or(|at| now.ms_since(at) >= ASKED_INTERVAL_MS);
        if may_ask
            && matches!(
                check.evaluate(&set),
                Signature::Doubtful | Signature::Unknown
            )
        {
            lock(&set.known).asked_at = Some(now);
            self.refresh(source, &set).await;
        }
        check.evaluate(&set)
    }

    /// Returns the time until a token may trigger another fetch.
    pub(super) fn next_fetch_in(&self, source: &KeySource) -> Duration {
        let asked_at = lock(&self.provider_keys.key_set(source).known).asked_at;
        let passed_ms = asked_at.map_or(u64::MAX, |at| self.clock.boot().ms_since(at));
        Duration::from_millis(ASKED_INTERVAL_MS.saturating_sub(passed_ms))
    }

    fn keys_error(&self, source: &KeySource) -> Option<String> {
        let error = lock(&self.provider_keys.key_set(source).known)
            .error
            .clone()?;
        Some(self.keys_error_start() + &error)
    }

    fn keys_error_start(&self) -> String {
        format!("node {} cannot fetch the keys: ", self.cluster.node_id())
    }

    /// Records the last fetch error, if any, in the provider's status.
    pub(super) async fn note_failed_fetch(&self, source: &KeySource, added: &AddedProvider) {
        if let Some(error) = self.keys_error(source) {
            self.note_provider(added, Some(error)).await;
        }
    }

    /// Returns the providers whose status still shows a fetch error that this node has since
    /// recovered from.
    fn recovered_providers(&self) -> Vec<Arc<AddedProvider>> {
        let state = self.cluster.view().read();
        let failing = state.providers().filter(|it| it.attempts.is_failing);
        let mut failing: Vec<_> = failing.cloned().collect();
        drop(state);
        let is_fetched = |source: KeySource| {
            let known = lock(&self.provider_keys.key_set(&source).known).clone();
            known.keys.is_some() && known.error.is_none()
        };
        failing.retain(|added| {
            let last = added.attempts.failed.as_ref();
            last.is_some_and(|(_, error)| error.starts_with(&self.keys_error_start()))
                && key_sources(added).all(is_fetched)
        });
        failing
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
                    tracing::warn!(target: LOG_TARGET, error, "the node cannot fetch an identity provider's keys");
                }
                known.error = Some(error);
            }
        }
    }

    /// Returns the key sets that are due for a refresh, and evicts those that no provider uses.
    fn due_key_sets(&self) -> Vec<(KeySource, Arc<KeySet>, Arc<AddedProvider>)> {
        let providers: Vec<_> = self.cluster.view().read().providers().cloned().collect();
        let (now, mut needed, mut due) = (self.clock.boot(), BTreeSet::new(), Vec::new());
        for added in providers {
            for source in key_sources(&added) {
                let set = self.provider_keys.key_set(&source);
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

fn key_sources(added: &AddedProvider) -> impl Iterator<Item = KeySource> {
    let kinds = [TokenKind::Logout, TokenKind::Signal].into_iter();
    kinds.filter_map(|kind| KeySource::new(&added.provider, kind))
}

/// Prefetches keys so that logouts don't wait for them. Runs until the node stops.
pub async fn keep_keys_fresh(service: Weak<Service>) {
    while let Some(service) = service.upgrade() {
        for (source, set, added) in service.due_key_sets() {
            let service = service.clone();
            tokio::task::spawn_local(async move {
                let turn = set.turn.lock().await;
                service.refresh(&source, &set).await;
                drop(turn);
                service.note_failed_fetch(&source, &added).await;
            });
        }
        for added in service.recovered_providers() {
            let service = service.clone();
            tokio::task::spawn_local(async move { service.note_provider(&added, None).await });
        }
        drop(service);
        wait::sleep(CHECK_INTERVAL).await;
    }
}
