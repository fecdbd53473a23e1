//! Tracks the API keys whose verifiers have declared that they accept JWTs while stale (G4).
//!
//! A key is recorded before its first such stream opens, so every node knows about it even if the
//! node that serves the verifier fails.

use super::apply::Entry;
use super::table::Record;
use super::{ACCEPT_SECONDS_MAX, ACCEPTING_KEYS_MAX, State};
use curfew_model::command::{NoteAccepting, Outcome, Refusal};
use curfew_model::domain::{LogIndex, StateLimit};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

// Key space 14, keyed by `index`. A row is updated when a verifier declares a longer duration, and
// is never removed.

/// Records that an API key's verifiers may accept JWTs while stale.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Accepting {
    /// The index of the entry that created this record.
    pub index: LogIndex,
    pub key_name: String,
    /// The longest duration declared by any verifier that uses this key.
    pub accept_seconds: u64,
}

impl Record for Accepting {
    const TAG: u8 = 14;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

impl State {
    /// Returns `None` if no verifier with this API key has declared that it accepts JWTs while
    /// stale.
    #[must_use]
    pub fn accepting_of(&self, key_name: &str) -> Option<&Arc<Accepting>> {
        self.tables
            .accepting
            .get(*self.indexes.accepting.get(key_name)?)
    }

    /// Returns all records, oldest first.
    pub fn accepting(&self) -> impl Iterator<Item = &Arc<Accepting>> + Clone {
        self.tables.accepting.values()
    }

    /// The recorded duration only ever increases, so this is idempotent.
    pub(crate) fn note_accepting(&mut self, entry: Entry, note: NoteAccepting) -> Outcome {
        let NoteAccepting {
            key_name,
            accept_seconds,
        } = note;
        if accept_seconds > ACCEPT_SECONDS_MAX {
            return Outcome::Refused(Refusal::AboveCap(ACCEPT_SECONDS_MAX));
        }
        let index = match self.accepting_of(&key_name) {
            Some(known) if known.accept_seconds >= accept_seconds => return Outcome::Done(()),
            Some(known) => known.index,
            None if self.tables.accepting.len() >= ACCEPTING_KEYS_MAX => {
                return Outcome::Refused(Refusal::Overloaded(StateLimit::AcceptingApiKeys));
            }
            None => entry.index,
        };
        self.indexes.accepting.insert(key_name.clone(), index);
        self.tables.accepting.put(
            Accepting {
                index,
                key_name,
                accept_seconds,
            },
            &mut self.ledger,
        );
        Outcome::Done(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::assert_order;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn accepting_rows_sort_by_their_entry(one: u64, other: u64) {
            assert_order::<Accepting>(one, other);
        }
    }
}
