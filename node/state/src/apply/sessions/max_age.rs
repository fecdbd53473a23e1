//! The maximum age of a login: a deadline that only a new authentication can postpone.
//!
//! Each session stores its deadline. When the policy introduces or lowers the maximum age, the
//! periodic cleanup visits the existing sessions in batches and gives each of them a deadline.
//!
//! A stored session that moves to a new key inherits its maximum age in
//! `stored/src/requests/closed_keys.rs`.

use crate::State;
use crate::apply::Entry;
use crate::rows::Watermarks;
use curfew_model::command::{ClosedKey, Event, Outcome, SetPolicy, StoreSession};
use curfew_model::domain::{
    LogIndex, Policy, Preset, Session, SessionLimits, SessionStatus, Timestamp,
};
use std::sync::Arc;

/// Keeps a new session active long enough to issue its first JWT.
const LIFETIME_MIN_MS: u64 = 1_000;

impl State {
    /// Returns the deadline that the session's last authentication has under its own limit and the
    /// current policy.
    pub(crate) fn max_age_deadline(&self, entry: Entry, session: &Session) -> Option<Timestamp> {
        let ages = [self.policy().session_max_age_ms, session.limits.max_age_ms];
        let age_ms = (ages.into_iter().flatten().min()).filter(|_| session.user_id.is_some())?;
        let deadline = session.authenticated_at().min(entry.at).plus_ms(age_ms);
        Some(deadline.max(entry.at.plus_ms(LIFETIME_MIN_MS)))
    }

    /// Postpones the deadline of a session that has a new factor.
    pub(super) fn restart_max_age(&self, entry: Entry, session: &mut Session) {
        let Some(old) = session.max_age_at else {
            return;
        };
        session.max_age_at = self
            .max_age_deadline(entry, session)
            .map(|new| new.max(old));
        // A stored session gets its lifetime from the application's next save.
        if session.expires_at == old && session.stored_key.is_none() {
            let renewed = entry.at.plus_ms(self.policy().session_ttl_ms);
            session.expires_at = renewed.min(self.latest_expiry(session)).max(old);
        }
    }

    /// Lowers a session's idle timeout and maximum age. The session may be past them afterward, and
    /// the caller must invalidate its JWTs.
    pub(crate) fn lower_limits(&self, entry: Entry, session: &mut Session, limits: SessionLimits) {
        let if_lower =
            |new: Option<u64>, old: Option<u64>| new.filter(|new| old.is_none_or(|old| *new < old));
        if let Some(idle_ms) = if_lower(limits.idle_timeout_ms, session.idle_timeout_ms) {
            // Since its last recorded use, the session may have been used within the touch interval,
            // and then for as long as a JWT lasts. This must not postpone its deadline.
            let jwt_ms = self.longest_jwt_ttl_seconds().saturating_mul(1000);
            let lag_ms = session.touch_interval_ms().saturating_add(jwt_ms);
            let slack_ms = session.idle_timeout_ms.map_or(lag_ms, |old| old - idle_ms);
            let possibly_seen_at = session.last_seen_at.plus_ms(lag_ms.min(slack_ms));
            session.last_seen_at = session.last_seen_at.max(possibly_seen_at.min(entry.at));
            session.idle_timeout_ms = Some(idle_ms);
            session.limits.idle_timeout_ms = Some(idle_ms);
        }
        if let Some(age_ms) = if_lower(limits.max_age_ms, session.limits.max_age_ms) {
            let deadline = session.authenticated_at().min(entry.at).plus_ms(age_ms);
            session.max_age_at = Some(session.max_age_at.map_or(deadline, |old| old.min(deadline)));
            session.expires_at = session.expires_at.min(deadline);
            session.limits.max_age_ms = Some(age_ms);
        }
    }

    /// Returns the deadline of the login that the save moves to a new key.
    pub(crate) fn inherited_max_age(&self, put: &StoreSession) -> Option<Timestamp> {
        let login = self.session_by_rev(put.metadata.continues?)?;
        login.max_age_at.filter(|_| login.user_id == put.user_id)
    }

    /// Returns the login that the save moves to a new key, if it has limits of its own.
    pub(crate) fn limited_predecessor(&self, put: &StoreSession) -> Option<Arc<Session>> {
        let moved = put.metadata.likely_move().map(|moved| moved.rev);
        let login = self.session_by_rev(put.metadata.continues.or(moved)?);
        login.filter(|login| login.user_id == put.user_id && !login.limits.is_empty())
    }

    /// Gives a new stored session the limits that the login had under its previous key.
    pub(crate) fn inherit_limits(&mut self, entry: Entry, rev: LogIndex, login: &Session) {
        if let Some(old) = self.session_by_rev(rev) {
            let mut new = Session::clone(&old);
            self.lower_limits(entry, &mut new, login.limits);
            self.update_session(&old, new.clone());
            if let Some(deadline) = login.max_age_at {
                self.lower_max_age(&new, deadline);
            }
        }
    }

    /// Whether the session has limits that must follow its login to a new key.
    pub fn has_limits_to_carry(&self, session: &Session) -> bool {
        self.policy().session_max_age_ms.is_some() || !session.limits.is_empty()
    }

    /// Tells this node that a key was closed, so that it can recognize the login under a new key.
    pub(crate) fn announce_closed_key(&mut self, key: ClosedKey) -> Outcome {
        let event = Event::KeyClosed(self.last_applied, Box::new(key));
        self.ledger.emit(event);
        Outcome::Done
    }

    /// Whether a maximum age of `age_ms` would make this active login expire earlier.
    pub fn would_max_age_shorten(&self, session: &Session, age_ms: u64, now: Timestamp) -> bool {
        let deadline = session.authenticated_at().min(now).plus_ms(age_ms);
        session.user_id.is_some()
            && !session.is_console()
            && session.expires_at > deadline.max(now.plus_ms(self.grace_period_ms(age_ms)))
            && self.session_status(session, now) == SessionStatus::Active
    }

    /// An expired session can't be revoked, so it must outlast the JWTs that it already has.
    fn grace_period_ms(&self, age_ms: u64) -> u64 {
        (age_ms / 2).max(self.longest_jwt_ttl_seconds().saturating_mul(1000))
    }

    pub(crate) fn lower_max_age(&mut self, old: &Session, deadline: Timestamp) {
        if old.max_age_at.is_none_or(|current| deadline < current) {
            let new = Session {
                max_age_at: Some(deadline),
                expires_at: old.expires_at.min(deadline),
                ..old.clone()
            };
            self.update_session(old, new);
            self.ledger.emit(Event::Changed(old.rev));
        }
    }

    /// Schedules a visit to the existing sessions if `new` has a stricter maximum age.
    pub(crate) fn adapt_sessions_to_policy(&mut self, old: &Policy, new: &Policy) {
        let age_ms = |policy: &Policy| policy.session_max_age_ms.unwrap_or(u64::MAX);
        if age_ms(new) < age_ms(old) {
            self.set_max_age_cursor(self.indexes.live.first());
        }
    }

    /// Visits up to `max` existing sessions, and returns their number.
    pub(super) fn limit_existing_sessions(&mut self, entry: Entry, max: usize) -> u64 {
        let Some(from) = self.watermarks().max_age_cursor else {
            return 0;
        };
        let revs: Vec<_> = self
            .indexes
            .live
            .range(from, LogIndex::MAX)
            .take(max + 1)
            .collect();
        self.set_max_age_cursor(revs.get(max).copied());
        for rev in revs.iter().take(max) {
            self.limit_existing_session(entry, *rev);
        }
        revs.len().min(max) as u64
    }

    /// Applies the maximum age to a session that started without it. The session gets a grace period
    /// between half and all of that age, so that users aren't logged out at the same time.
    pub(crate) fn limit_existing_session(&mut self, entry: Entry, rev: LogIndex) {
        if let Some(age_ms) = self.policy().session_max_age_ms
            && let Some(session) = self.session_by_rev(rev)
            && let Some(deadline) = self.max_age_deadline(entry, &session)
            && self.resolve_session_end(entry, &session).is_none()
        {
            let jitter_ms = (u128::from_be_bytes(session.id.0) % u128::from(age_ms / 2 + 1)) as u64;
            let grace_ms = self.grace_period_ms(age_ms).saturating_add(jitter_ms);
            self.lower_max_age(&session, deadline.max(entry.at.plus_ms(grace_ms)));
        }
    }

    /// Completes an `aal2` or `aal3` policy that predates the maximum age. A policy doesn't record
    /// its preset, so the preset is recognized by its limits.
    pub(crate) fn adopt_preset_max_age(&mut self) {
        let limits = |policy: &Policy| (policy.session_ttl_max_ms, policy.idle_timeout_max_ms);
        let mut presets = [Preset::Aal2, Preset::Aal3]
            .map(Policy::from_preset)
            .into_iter();
        if let Some(preset) = presets.find(|preset| limits(preset) == limits(self.policy())) {
            let command = SetPolicy {
                expected_version: self.active_policy().version,
                policy: Policy {
                    session_max_age_ms: preset.session_max_age_ms,
                    ..Policy::clone(self.policy())
                },
                next: None,
            };
            let entry = Entry {
                index: self.last_applied,
                at: self.last_applied_at(),
            };
            self.set_policy(entry, command)
                .expect("the version and the algorithm are current");
        }
    }

    fn set_max_age_cursor(&mut self, max_age_cursor: Option<LogIndex>) {
        let watermarks = Watermarks {
            max_age_cursor,
            ..self.watermarks()
        };
        self.tables.watermarks.put(watermarks, &mut self.ledger);
    }
}
