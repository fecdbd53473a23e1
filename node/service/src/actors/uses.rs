//! API key uses on this node that have not been reported yet.

use curfew_model::command::NoteApiKeys;
use curfew_model::domain::{ApiKeyId, Timestamp};
use curfew_state::{API_KEY_NOTE_INTERVAL_MS, API_KEYS_NOTED_MAX, State};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

/// When each API key was last used. Holds at most as many keys as fit into one log entry.
#[derive(Default)]
pub(super) struct Uses(Mutex<BTreeMap<ApiKeyId, Timestamp>>);

impl Uses {
    /// Notes that a key was used. Keeps only the latest time. If there is no room, the key is noted
    /// when it is used again.
    pub(super) fn note(&self, id: ApiKeyId, at: Timestamp) {
        let mut used = self.lock();
        if used.len() < API_KEYS_NOTED_MAX || used.contains_key(&id) {
            let noted = used.entry(id).or_default();
            *noted = at.max(*noted);
        }
    }

    /// Takes out the keys for the next log entry, without those for which `state` has a recent
    /// time; `None` if none is left.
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

    /// Notes the keys of a failed report again.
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

/// Whether a use at `at` is late enough after the noted one to be reported.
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
