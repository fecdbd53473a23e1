//! Resets cluster time after it has run far ahead. This is the only way for time to move backward
//! (G5).
//!
//! The work is bounded regardless of the state's size. A single row revokes every session. Only the
//! small tables are rewritten: the keyring, the policy, and the API keys. Other rows keep their
//! future timestamps and would never expire. Periodic tasks therefore treat such rows as expired
//! and delete them in batches.

use super::Entry;
use super::deduplication::CommandMeta;
use crate::State;
use crate::activity::Activity;
use crate::rows::{ClusterTime, StoredOutcome};
use curfew_model::command::{Event, Outcome, RecoverClock, Rejection};
use curfew_model::domain::{
    ActivePolicy, ApiKey, LogIndex, PreviousApiKey, PreviousBound, SigningKeyRecord,
    SigningKeyState, StateLimit, Timestamp,
};
use std::sync::Arc;

/// Cluster time must be ahead by more than this to be reset. Smaller differences are normal clock
/// skew.
const SKEW_TOLERANCE_MS: u64 = 5_000;
const REVOCATION_REASON: &str = "cluster time was set back";

/// A jump from an incorrect time back to the correct one.
#[derive(Clone, Copy)]
struct ClockReset {
    from: Timestamp,
    to: Timestamp,
}

impl ClockReset {
    /// Caps the timestamp of a past event at the corrected time.
    fn clamp_past(self, time: Timestamp) -> Timestamp {
        time.min(self.to)
    }

    /// Shifts a deadline to preserve its remaining duration. Returns `None` if it has already
    /// passed.
    fn shift_deadline(self, deadline: Timestamp) -> Option<Timestamp> {
        (deadline > self.from).then(|| self.to.plus_ms(deadline.ms_since(self.from)))
    }
}

impl State {
    /// Sets cluster time back. This command never advances the time, so `entry.at` is the previous
    /// entry's timestamp.
    pub(super) fn recover_clock(
        &mut self,
        entry: Entry,
        meta: CommandMeta,
        command: RecoverClock,
    ) -> (LogIndex, Outcome) {
        if let Some(index) = self.indexes.by_command.get(&meta.id) {
            return (*index, Outcome::Done);
        }
        let outcome = self
            .reset_clock(entry, meta, command)
            .map_or_else(Outcome::Rejected, |()| Outcome::Done);
        (entry.index, outcome)
    }

    fn reset_clock(
        &mut self,
        entry: Entry,
        meta: CommandMeta,
        command: RecoverClock,
    ) -> Result<(), Rejection> {
        let RecoverClock { to, keyring } = command;
        let reset = ClockReset { from: entry.at, to };
        // If two nodes request a recovery concurrently, only the first takes effect.
        if reset.from.ms_since(reset.to) <= SKEW_TOLERANCE_MS {
            return Err(Rejection::ClockNotAhead(reset.from));
        }
        if keyring
            .keys
            .iter()
            .any(|key| self.keyring().get(&key.kid).is_some())
        {
            return Err(Rejection::AlreadyInUse);
        }
        let recoveries = self
            .clock_recoveries()
            .checked_add(1)
            .ok_or(Rejection::Overloaded(StateLimit::ClockRecoveries))?;
        let entry = Entry { at: to, ..entry };
        // Retain the revocation until JWTs issued with the incorrect time have passed their `exp`.
        let until = reset.from.plus_ms(self.revocation_retention_ms(reset.from));
        self.tables.time.put(
            ClusterTime {
                last_at: to,
                recoveries,
                recovery_index: entry.index,
                confirmed_index: self.history_point().confirmed_index,
            },
            &mut self.ledger,
        );
        self.activity = Activity::default();
        self.advance_activity(to);
        self.revoke_all_sessions(entry, REVOCATION_REASON, until);
        self.replace_signing_keys(entry, keyring, |key| with_corrected_times(reset, key));
        self.expire_values_with_ttl();
        self.correct_policy_times(reset);
        self.correct_api_key_times(reset);
        self.revoke_all_invitations();
        // Time also moved backward for feed subscribers, so they must not resume from an earlier
        // position.
        self.put_revocations_floor(entry.index);
        self.store_outcome(entry, meta, StoredOutcome::Done);
        self.ledger.emit(Event::ClockRecovered(to));
        Ok(())
    }

    fn correct_policy_times(&mut self, reset: ClockReset) {
        let Some(row) = self.tables.policy.singleton() else {
            return;
        };
        let ActivePolicy {
            version,
            since,
            policy,
            previous_bounds,
        } = ActivePolicy::clone(row);
        let shift = |old: PreviousBound| {
            reset
                .shift_deadline(old.until)
                .map(|until| PreviousBound { until, ..old })
        };
        let previous_bounds = previous_bounds.into_iter().filter_map(shift).collect();
        self.tables.policy.put(
            ActivePolicy {
                version,
                since: reset.clamp_past(since),
                policy,
                previous_bounds,
            },
            &mut self.ledger,
        );
    }

    /// Corrects the timestamps of all API keys. If a rotated key's previous secret has expired, it
    /// stays expired.
    fn correct_api_key_times(&mut self, reset: ClockReset) {
        let keys: Vec<Arc<ApiKey>> = self.tables.api_keys.values().cloned().collect();
        for key in keys {
            let shift_previous = |previous: &PreviousApiKey| {
                Some(PreviousApiKey {
                    until: reset.shift_deadline(previous.until)?,
                    ..*previous
                })
            };
            // A key created while the clock was ahead also has an incorrect expiry.
            let is_future_dated = key.created_at > reset.to;
            let expires_at = key.expires_at.map(|at| {
                if is_future_dated {
                    reset.shift_deadline(at).unwrap_or(reset.to)
                } else {
                    at
                }
            });
            self.put_api_key(ApiKey {
                expires_at,
                previous: key.previous.as_ref().and_then(shift_previous),
                earlier: key.earlier.iter().filter_map(shift_previous).collect(),
                created_at: reset.clamp_past(key.created_at),
                rotated_at: key.rotated_at.map(|at| reset.clamp_past(at)),
                last_used_at: key.last_used_at.map(|at| reset.clamp_past(at)),
                ..ApiKey::clone(&key)
            });
        }
    }
}

/// Corrects the timestamps of a withdrawn or retired key.
fn with_corrected_times(reset: ClockReset, key: SigningKeyRecord) -> SigningKeyRecord {
    let clamp = |time: Option<Timestamp>| time.map(|time| reset.clamp_past(time));
    assert!(matches!(
        key.state,
        SigningKeyState::Withdrawn | SigningKeyState::Retired
    ));
    SigningKeyRecord {
        created_at: reset.clamp_past(key.created_at),
        signs_from: clamp(key.signs_from),
        signed_until: clamp(key.signed_until),
        unpublished_at: clamp(key.unpublished_at),
        retires_at: clamp(key.retires_at),
        ..key
    }
}
