//! Resets cluster time after it has run far ahead. This is the only way for time to move backward
//! (G5).
//!
//! The work is bounded regardless of the size of the state. One cutoff revokes every session, and
//! only the small tables are rewritten: the keyring, the policy, and the API keys. Other rows with
//! incorrect timestamps would never expire, so the periodic tasks treat future timestamps as
//! expired and delete those rows in batches.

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

/// Cluster time must be ahead by more than this to be reset. Smaller differences are normal clock
/// skew.
const AHEAD_MIN_MS: u64 = 5_000;
const REASON: &str = "cluster time was set back";

/// A jump from an incorrect time back to the correct one.
#[derive(Clone, Copy)]
struct Back {
    from: Timestamp,
    to: Timestamp,
}

impl Back {
    /// Clamps a past timestamp to the corrected time.
    fn past(self, moment: Timestamp) -> Timestamp {
        moment.min(self.to)
    }

    /// Shifts a deadline to preserve its remaining duration. Returns `None` if it has already
    /// passed.
    fn future(self, moment: Timestamp) -> Option<Timestamp> {
        (moment > self.from).then(|| self.to.plus_ms(moment.ms_since(self.from)))
    }
}

impl State {
    /// Unlike for other commands, `entry.at` is the previous entry's time.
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
        // If two nodes request a recovery concurrently, only the first takes effect.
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
        // Retain the revocation until JWTs issued with the incorrect time have passed their `exp`.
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
        // Time also moved backward for feed subscribers, so they must not resume from an earlier
        // position.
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

    /// Rewrites every API key, which is cheap because there are few. Expired previous secrets stay
    /// expired.
    fn move_api_keys(&mut self, back: Back) {
        let keys: Vec<Arc<ApiKey>> = self.tables.api_keys.values().cloned().collect();
        for key in keys {
            let previous = |it: &PreviousApiKey| {
                Some(PreviousApiKey {
                    hash: it.hash,
                    until: back.future(it.until)?,
                })
            };
            // A key created while the clock was ahead also has an incorrect expiry.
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

/// Corrects the timestamps of a withdrawn or retired key.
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
