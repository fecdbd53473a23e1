//! Sets cluster time back after it has run far ahead. This is the only way for time to move
//! backward (G5).
//!
//! The entry does a bounded amount of work regardless of the size of the state. One cutoff revokes
//! every session. Other rows with timestamps from the incorrect period would never expire, so the
//! periodic tasks treat a future timestamp as expired and delete those rows in batches (see "The
//! work for the periodic tasks" in `read.rs`). Only the small tables are rewritten here: the
//! keyring, the policy, and the API keys.

use super::Entry;
use super::remember::Drawn;
use crate::State;
use crate::activity::Activity;
use crate::rows::{ClusterTime, StoredOutcome};
use curfew_model::command::{Event, Outcome, RecoverClock, Refusal};
use curfew_model::domain::{
    ApiKey, Lingering, LogIndex, PolicyInForce, PreviousApiKey, SigningKeyRecord, SigningKeyState,
    StateLimit, Timestamp,
};
use std::sync::Arc;

/// Cluster time counts as wrong only if it is ahead by more than this, milliseconds. The clocks of
/// members may differ by this much.
const AHEAD_MIN_MS: u64 = 5_000;
/// The reason in the records of the sessions and in the feed.
const REASON: &str = "cluster time was set back";

/// The wrong time, and the time to which the clock is set back.
#[derive(Clone, Copy)]
struct Back {
    from: Timestamp,
    to: Timestamp,
}

impl Back {
    /// Corrects a moment that was in the past: it cannot be later than the new time.
    fn past(self, moment: Timestamp) -> Timestamp {
        moment.min(self.to)
    }

    /// Corrects a moment that was in the future: it stays equally far away. `None` if it had
    /// already passed.
    fn future(self, moment: Timestamp) -> Option<Timestamp> {
        (moment > self.from).then(|| self.to.plus_ms(moment.ms_since(self.from)))
    }
}

impl State {
    /// Here, `entry` has the time of the last entry and not that of its own stamp.
    pub(super) fn recover_clock(
        &mut self,
        entry: Entry,
        drawn: Drawn,
        command: RecoverClock,
    ) -> (LogIndex, Outcome) {
        if let Some(index) = self.indexes.by_command.get(&drawn.id) {
            return (*index, Outcome::Done(()));
        }
        let outcome = self
            .set_back(entry, drawn, command)
            .map_or_else(Outcome::Refused, |()| Outcome::Done(()));
        (entry.index, outcome)
    }

    fn set_back(
        &mut self,
        entry: Entry,
        drawn: Drawn,
        command: RecoverClock,
    ) -> Result<(), Refusal> {
        let RecoverClock { to, keyring } = command;
        let back = Back { from: entry.at, to };
        // If two nodes ask for this at the same time, only the first request sets time back.
        if back.from.ms_since(back.to) <= AHEAD_MIN_MS {
            return Err(Refusal::ClockIsSound(back.from));
        }
        if keyring
            .keys
            .iter()
            .any(|key| self.keyring().get(&key.kid).is_some())
        {
            return Err(Refusal::Taken(()));
        }
        let recoveries = self
            .recoveries()
            .checked_add(1)
            .ok_or(Refusal::Overloaded(StateLimit::ClockRecoveries))?;
        let entry = Entry { at: to, ..entry };
        // Retain the revocation for as long as a JWT from the wrong time would be valid by its own
        // `exp`.
        let until = back.from.plus_ms(self.revocation_retention_ms(back.from));
        self.tables.time.put(
            ClusterTime {
                last_at: to,
                recoveries,
                recovered_by: entry.index,
            },
            &mut self.ledger,
        );
        self.activity = Activity::default();
        self.step_activity(to);
        self.end_everything(entry, REASON, until);
        self.begin_keys_again(entry, keyring, |key| with_corrected_times(back, key));
        self.end_plain_lifetimes();
        self.move_policy(back);
        self.move_api_keys(back);
        self.revoke_every_invitation();
        // Time went back for the readers of the feed too, so no subscriber may continue from an
        // earlier position.
        self.put_revocations_floor(entry.index);
        self.remember(entry, drawn, StoredOutcome::Done(()));
        self.ledger.tell(Event::ClockRecovered(to));
        Ok(())
    }

    fn move_policy(&mut self, back: Back) {
        let Some(row) = self.tables.policy.only() else {
            return;
        };
        let PolicyInForce {
            version,
            since,
            policy,
            lingering,
        } = PolicyInForce::clone(row);
        let lingers = |it: Lingering| back.future(it.until).map(|until| Lingering { until, ..it });
        let lingering = lingering.into_iter().filter_map(lingers).collect();
        self.tables.policy.put(
            PolicyInForce {
                version,
                since: back.past(since),
                policy,
                lingering,
            },
            &mut self.ledger,
        );
    }

    /// Corrects all API keys, of which there are few. A previous secret that had already ended does
    /// not become valid again.
    fn move_api_keys(&mut self, back: Back) {
        let keys: Vec<Arc<ApiKey>> = self.tables.api_keys.values().cloned().collect();
        for key in keys {
            let previous = |it: &PreviousApiKey| {
                Some(PreviousApiKey {
                    hash: it.hash,
                    until: back.future(it.until)?,
                })
            };
            // The key was created in the wrong time, so its expiry was counted from that time.
            let made_ahead = key.created_at > back.to;
            let expires_at = key.expires_at.map(|at| {
                if made_ahead {
                    back.future(at).unwrap_or(back.to)
                } else {
                    at
                }
            });
            self.put_api_key(ApiKey {
                expires_at,
                previous: key.previous.as_ref().and_then(previous),
                created_at: back.past(key.created_at),
                rotated_at: key.rotated_at.map(|at| back.past(at)),
                last_used_at: key.last_used_at.map(|at| back.past(at)),
                ..ApiKey::clone(&key)
            });
        }
    }
}

/// Corrects the times of a key that is withdrawn or retired.
fn with_corrected_times(back: Back, key: SigningKeyRecord) -> SigningKeyRecord {
    let past = |moment: Option<Timestamp>| moment.map(|moment| back.past(moment));
    assert!(matches!(
        key.state,
        SigningKeyState::Withdrawn(()) | SigningKeyState::Retired(())
    ));
    SigningKeyRecord {
        created_at: back.past(key.created_at),
        signs_from: past(key.signs_from),
        signed_until: past(key.signed_until),
        unpublished_at: past(key.unpublished_at),
        retires_at: past(key.retires_at),
        ..key
    }
}
