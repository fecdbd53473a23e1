//! Decides when a node fetches an identity provider's keys. Providers with the same issuer share
//! keys.

use crate::provider_keys::{KeySet, KeySource, SignatureCheck, SignatureStatus, TokenKind};
use crate::service::Service;
use curfew_platform::clock::wait;
use curfew_state::ProviderRecord;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Minimum time between token-triggered fetches, because anyone can send an unknown `kid`.
const TRIGGERED_FETCH_INTERVAL_MS: u64 = 10_000;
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
    ) -> SignatureStatus {
        let set = self.provider_keys.key_set(source);
        let status = check.evaluate(&set);
        if matches!(status, SignatureStatus::Valid | SignatureStatus::Invalid) {
            return status;
        }
        let _guard = set.fetch_lock.lock().await;
        let now = self.clock.boot();
        let last_triggered_at = set.cache.lock().last_triggered_at;
        let may_fetch =
            last_triggered_at.is_none_or(|at| now.ms_since(at) >= TRIGGERED_FETCH_INTERVAL_MS);
        if may_fetch
            && matches!(
                check.evaluate(&set),
                SignatureStatus::Inconclusive | SignatureStatus::KeysUnavailable
            )
        {
            set.cache.lock().last_triggered_at = Some(now);
            self.refresh_key_set(source, &set).await;
        }
        check.evaluate(&set)
    }

    /// Returns the time until a token may trigger another fetch.
    pub(super) fn time_until_next_fetch(&self, source: &KeySource) -> Duration {
        let last_triggered_at = self
            .provider_keys
            .key_set(source)
            .cache
            .lock()
            .last_triggered_at;
        let elapsed_ms = last_triggered_at.map_or(u64::MAX, |at| self.clock.boot().ms_since(at));
        Duration::from_millis(TRIGGERED_FETCH_INTERVAL_MS.saturating_sub(elapsed_ms))
    }

    fn last_fetch_error(&self, source: &KeySource) -> Option<String> {
        let error = self
            .provider_keys
            .key_set(source)
            .cache
            .lock()
            .error
            .clone()?;
        Some(self.fetch_error_prefix() + &error)
    }

    fn fetch_error_prefix(&self) -> String {
        format!("node {} cannot fetch the keys: ", self.cluster.node_id())
    }

    /// Records the last fetch error, if any, in the provider's status.
    pub(super) async fn record_fetch_error(&self, source: &KeySource, record: &ProviderRecord) {
        if let Some(error) = self.last_fetch_error(source) {
            self.record_provider_status(record, Some(error)).await;
        }
    }

    /// Returns the providers whose status still shows a fetch error that this node has since
    /// recovered from.
    fn recovered_providers(&self) -> Vec<Arc<ProviderRecord>> {
        let state = self.cluster.view().read();
        let failing = state
            .providers()
            .filter(|record| record.attempts.is_failing);
        let mut failing: Vec<_> = failing.cloned().collect();
        drop(state);
        let is_fetched = |source: KeySource| {
            let cache = self.provider_keys.key_set(&source).cache.lock().clone();
            cache.keys.is_some() && cache.error.is_none()
        };
        failing.retain(|record| {
            let last_failure = record.attempts.last_failure.as_ref();
            last_failure.is_some_and(|(_, error)| error.starts_with(&self.fetch_error_prefix()))
                && key_sources(record).all(is_fetched)
        });
        failing
    }

    async fn refresh_key_set(&self, source: &KeySource, set: &KeySet) {
        let started_at = self.clock.boot();
        set.cache.lock().last_attempt_at = Some(started_at);
        let result = source.fetch(&self.outbound).await;
        let mut cache = set.cache.lock();
        match result {
            Ok(metadata) => {
                cache.keys = Some((Arc::new(metadata.keys), started_at));
                cache.error = None;
            }
            Err(error) => {
                if cache.error.as_ref() != Some(&error) {
                    tracing::warn!(error, "the node cannot fetch an identity provider's keys");
                }
                cache.error = Some(error);
            }
        }
    }

    /// Returns the key sets that are due for a refresh, and evicts those that no provider uses.
    fn key_sets_to_refresh(&self) -> Vec<(KeySource, Arc<KeySet>, Arc<ProviderRecord>)> {
        let providers: Vec<_> = self.cluster.view().read().providers().cloned().collect();
        let now = self.clock.boot();
        let mut needed = BTreeSet::new();
        let mut due = Vec::new();
        for record in providers {
            for source in key_sources(&record) {
                let set = self.provider_keys.key_set(&source);
                let mut cache = set.cache.lock();
                let interval_ms = match cache.error {
                    Some(_) => RETRY_INTERVAL_MS,
                    None => REFRESH_INTERVAL_MS,
                };
                if cache
                    .last_attempt_at
                    .is_none_or(|at| now.ms_since(at) >= interval_ms)
                {
                    cache.last_attempt_at = Some(now);
                    due.push((source.clone(), set.clone(), record.clone()));
                }
                needed.insert(source);
            }
        }
        self.provider_keys
            .0
            .lock()
            .retain(|source, _| needed.contains(source));
        due
    }
}

fn key_sources(record: &ProviderRecord) -> impl Iterator<Item = KeySource> {
    let kinds = [TokenKind::Logout, TokenKind::Signal].into_iter();
    kinds.filter_map(|kind| KeySource::new(&record.provider, kind))
}

/// Prefetches keys so that logouts don't wait for them. Runs until the node stops.
pub async fn run_key_refresh_loop(service: Weak<Service>) {
    while let Some(service) = service.upgrade() {
        for (source, set, record) in service.key_sets_to_refresh() {
            let service = service.clone();
            tokio::task::spawn_local(async move {
                let guard = set.fetch_lock.lock().await;
                service.refresh_key_set(&source, &set).await;
                drop(guard);
                service.record_fetch_error(&source, &record).await;
            });
        }
        for record in service.recovered_providers() {
            let service = service.clone();
            tokio::task::spawn_local(
                async move { service.record_provider_status(&record, None).await },
            );
        }
        drop(service);
        wait::sleep(CHECK_INTERVAL).await;
    }
}
