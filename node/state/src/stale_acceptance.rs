//! Tracks the API keys whose verifiers have declared that they accept JWTs while stale (G4).
//!
//! An API key is recorded before the verifier's feed stream opens, so the record survives a failure
//! of the node that serves the stream.

use super::apply::Entry;
use super::table::Record;
use super::{STALE_ACCEPTANCE_KEYS_MAX, STALE_ACCEPTANCE_MAX_SECONDS, State};
use curfew_model::command::{NoteAccepting, Outcome, Rejection};
use curfew_model::domain::{LogIndex, StateLimit};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

// Key space 14, keyed by `index`. A row is updated when a verifier declares a longer duration, and
// is never removed.

/// Records that an API key's verifiers may accept JWTs while stale.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StaleAcceptance {
    /// The index of the entry that created this record.
    pub index: LogIndex,
    pub key_name: String,
    /// The longest duration declared by any verifier that uses this key.
    pub accept_seconds: u64,
}

impl Record for StaleAcceptance {
    const TAG: u8 = 14;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

impl State {
    /// Returns the record of how long this API key's verifiers accept JWTs while stale, if any do.
    pub fn stale_acceptance(&self, key_name: &str) -> Option<&Arc<StaleAcceptance>> {
        self.tables
            .stale_acceptances
            .get(*self.indexes.stale_acceptances.get(key_name)?)
    }

    /// Returns all records, oldest first.
    pub fn stale_acceptances(&self) -> impl Iterator<Item = &Arc<StaleAcceptance>> + Clone {
        self.tables.stale_acceptances.values()
    }

    /// Records how long an API key's verifiers accept JWTs while stale, keeping the longest
    /// duration reported.
    pub(crate) fn record_stale_acceptance(
        &mut self,
        entry: Entry,
        command: NoteAccepting,
    ) -> Outcome {
        let NoteAccepting {
            key_name,
            accept_seconds,
        } = command;
        if accept_seconds > STALE_ACCEPTANCE_MAX_SECONDS {
            return Outcome::Rejected(Rejection::AboveCap(STALE_ACCEPTANCE_MAX_SECONDS));
        }
        let index = match self.stale_acceptance(&key_name) {
            Some(existing) if existing.accept_seconds >= accept_seconds => return Outcome::Done,
            Some(existing) => existing.index,
            None if self.tables.stale_acceptances.len() >= STALE_ACCEPTANCE_KEYS_MAX => {
                return Outcome::Rejected(Rejection::Overloaded(StateLimit::AcceptingApiKeys));
            }
            None => entry.index,
        };
        self.indexes
            .stale_acceptances
            .insert(key_name.clone(), index);
        self.tables.stale_acceptances.put(
            StaleAcceptance {
                index,
                key_name,
                accept_seconds,
            },
            &mut self.ledger,
        );
        Outcome::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::assert_key_order;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn rows_sort_by_log_index(a: u64, b: u64) {
            assert_key_order::<StaleAcceptance>(a, b);
        }
    }
}
