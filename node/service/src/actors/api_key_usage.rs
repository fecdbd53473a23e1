//! Buffers the last-used times of API keys until they are written to the log.

use curfew_model::command::NoteApiKeys;
use curfew_model::domain::{ApiKeyId, Timestamp};
use curfew_state::{API_KEY_USAGE_BATCH_MAX, API_KEY_USAGE_INTERVAL_MS, State};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;

/// When each API key was last used. Holds at most as many keys as fit into one log entry.
#[derive(Default)]
pub(super) struct ApiKeyUsage(Mutex<BTreeMap<ApiKeyId, Timestamp>>);

impl ApiKeyUsage {
    /// Records a key's latest use. If the buffer is full, a new key is skipped until its next use.
    pub(super) fn record(&self, id: ApiKeyId, at: Timestamp) {
        let mut last_used = self.lock();
        if last_used.len() < API_KEY_USAGE_BATCH_MAX || last_used.contains_key(&id) {
            let latest = last_used.entry(id).or_default();
            *latest = at.max(*latest);
        }
    }

    /// Drains the buffer into a command, skipping keys whose time in `state` is already recent.
    /// Returns `None` if no keys remain.
    pub(super) fn take_batch(&self, state: &State) -> Option<NoteApiKeys> {
        let last_used = std::mem::take(&mut *self.lock());
        let needs_update = |(id, at): &(ApiKeyId, Timestamp)| {
            state
                .api_key(*id)
                .is_some_and(|key| is_report_due(key.last_used_at, *at))
        };
        let last_used: Vec<_> = last_used.into_iter().filter(needs_update).collect();
        (!last_used.is_empty()).then_some(NoteApiKeys { last_used })
    }

    /// Requeues a batch that failed to commit.
    pub(super) fn requeue(&self, batch: NoteApiKeys) {
        batch
            .last_used
            .into_iter()
            .for_each(|(id, at)| self.record(id, at));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ApiKeyId, Timestamp>> {
        self.0.lock()
    }
}

/// Returns whether enough time has passed since `last_used_at` to report another use.
pub(super) fn is_report_due(last_used_at: Option<Timestamp>, at: Timestamp) -> bool {
    last_used_at.is_none_or(|last_used_at| at >= last_used_at.plus_ms(API_KEY_USAGE_INTERVAL_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_reported_at_most_once_per_minute() {
        assert!(is_report_due(None, Timestamp(0)));
        assert!(!is_report_due(
            Some(Timestamp(5)),
            Timestamp(5 + API_KEY_USAGE_INTERVAL_MS - 1)
        ));
        assert!(is_report_due(
            Some(Timestamp(5)),
            Timestamp(5 + API_KEY_USAGE_INTERVAL_MS)
        ));
        assert!(
            !is_report_due(Some(Timestamp(5)), Timestamp(0)),
            "an earlier time is not reported"
        );
    }

    #[test]
    fn buffer_is_bounded_and_drops_revoked_keys() {
        let usage = ApiKeyUsage::default();
        for n in 0..=API_KEY_USAGE_BATCH_MAX as u64 {
            let mut id = [0; 12];
            id[..8].copy_from_slice(&n.to_be_bytes());
            usage.record(ApiKeyId(id), Timestamp(n));
        }
        assert_eq!(usage.lock().len(), API_KEY_USAGE_BATCH_MAX);
        assert_eq!(
            usage.take_batch(&State::default()),
            None,
            "revoked keys are skipped"
        );
        assert!(usage.lock().is_empty());
    }
}
