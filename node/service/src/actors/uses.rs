//! Buffers the last-used times of API keys until they are written to the log.

use curfew_model::command::NoteApiKeys;
use curfew_model::domain::{ApiKeyId, Timestamp};
use curfew_state::{API_KEY_NOTE_INTERVAL_MS, API_KEYS_NOTED_MAX, State};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

/// When each API key was last used. Holds at most as many keys as fit into one log entry.
#[derive(Default)]
pub(super) struct Uses(Mutex<BTreeMap<ApiKeyId, Timestamp>>);

impl Uses {
    /// Records a key's latest use. If the buffer is full, a new key is skipped until its next use.
    pub(super) fn note(&self, id: ApiKeyId, at: Timestamp) {
        let mut used = self.lock();
        if used.len() < API_KEYS_NOTED_MAX || used.contains_key(&id) {
            let noted = used.entry(id).or_default();
            *noted = at.max(*noted);
        }
    }

    /// Drains the buffer into a command, skipping keys whose time in `state` is already recent.
    /// Returns `None` if no keys remain.
    pub(super) fn batch(&self, state: &State) -> Option<NoteApiKeys> {
        let used = std::mem::take(&mut *self.lock());
        let is_news = |(id, at): &(ApiKeyId, Timestamp)| {
            state
                .api_key(*id)
                .is_some_and(|key| is_news(key.last_used_at, *at))
        };
        let used: Vec<_> = used.into_iter().filter(is_news).collect();
        (!used.is_empty()).then_some(NoteApiKeys { used })
    }

    /// Requeues a batch that failed to commit.
    pub(super) fn put_back(&self, batch: NoteApiKeys) {
        batch
            .used
            .into_iter()
            .for_each(|(id, at)| self.note(id, at));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ApiKeyId, Timestamp>> {
        self.0
            .lock()
            .expect("nothing panics while it holds the uses")
    }
}

/// Returns whether enough time has passed since `last_used_at` to report another use.
pub(super) fn is_news(noted: Option<Timestamp>, at: Timestamp) -> bool {
    noted.is_none_or(|noted| at >= noted.plus_ms(API_KEY_NOTE_INTERVAL_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn use_is_reported_again_after_a_minute() {
        assert!(is_news(None, Timestamp(0)));
        assert!(!is_news(
            Some(Timestamp(5)),
            Timestamp(5 + API_KEY_NOTE_INTERVAL_MS - 1)
        ));
        assert!(is_news(
            Some(Timestamp(5)),
            Timestamp(5 + API_KEY_NOTE_INTERVAL_MS)
        ));
        assert!(
            !is_news(Some(Timestamp(5)), Timestamp(0)),
            "time that goes back is no news"
        );
    }

    #[test]
    fn set_is_bounded_and_revoked_keys_are_dropped() {
        let uses = Uses::default();
        for n in 0..=API_KEYS_NOTED_MAX as u64 {
            let mut id = [0; 12];
            id[..8].copy_from_slice(&n.to_be_bytes());
            uses.note(ApiKeyId(id), Timestamp(n));
        }
        assert_eq!(uses.lock().len(), API_KEYS_NOTED_MAX);
        assert_eq!(
            uses.batch(&State::default()),
            None,
            "a key that was revoked meanwhile"
        );
        assert!(uses.lock().is_empty());
    }
}
