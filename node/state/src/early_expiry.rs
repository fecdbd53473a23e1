//! Tracks stored sessions that ended early without being revoked, so that restoring a backup does
//! not bring them back. A session ends early if the application shortens its TTL, deletes it while
//! it is anonymous, or overwrites it with an unparsable value.
//!
//! Some clients shorten the TTL on every save. To keep the revocation log files small, these
//! repeated changes are recorded only once, when the session expires.

use super::State;
use super::table::Record;
use crate::apply::Entry;
use curfew_model::domain::{EndCause, LogIndex, Session, SessionEnd, SessionId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The maximum number of retained early expiries. At the limit, a new one replaces the oldest.
pub(crate) const EARLY_EXPIRIES_MAX: usize = if cfg!(test) { 8 } else { 100_000 };
/// Clients round TTLs to seconds, so a fixed expiry can appear to move by up to this much.
const ROUNDING_TOLERANCE_MS: u64 = 2_000;
/// Some clients save a value without a TTL and set one in a follow-up command within this time.
const FOLLOW_UP_WINDOW_MS: u64 = 1_000;
/// Setting a TTL shorter than this right after a save is treated as a logout.
const FOLLOW_UP_TTL_MIN_MS: u64 = 60_000;

// Key space 37: early expiries, numbered from 0.

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct EarlyExpiry {
    number: u64,
    /// The entry that shortened the session's lifetime.
    index: LogIndex,
    session_id: SessionId,
    expires_at: Timestamp,
}

impl Record for EarlyExpiry {
    const TAG: u8 = 37;
    type Key = u64;

    fn key(&self) -> u64 {
        self.number
    }
}

impl State {
    /// Returns the earliest expiry of each session that was cut short after index `after`, or
    /// `None` if some records may have been evicted.
    pub fn early_expiries_after(&self, after: LogIndex) -> Option<BTreeMap<SessionId, Timestamp>> {
        let table = &self.tables.early_expiries;
        if (table.first()).is_some_and(|oldest| oldest.number > 0 && oldest.index > after) {
            return None;
        }
        let mut expiries = BTreeMap::new();
        for expiry in table
            .values()
            .rev()
            .take_while(|expiry| expiry.index > after)
        {
            let earliest = expiries
                .entry(expiry.session_id)
                .or_insert(expiry.expires_at);
            *earliest = expiry.expires_at.min(*earliest);
        }
        Some(expiries)
    }

    /// Removes an anonymous session that was deleted or replaced. A restore must not bring a stored
    /// session back, because it may be a login whose user Curfew cannot identify.
    pub(crate) fn remove_anonymous_session(&mut self, entry: Entry, session: &Session) {
        if session.stored_key.is_some() {
            self.record_early_expiry(session.id, entry.at);
        }
        self.evict_anonymous_session(entry, session);
    }

    /// Records an early expiry if a restore could not otherwise tell that this session ended. Must
    /// be called whenever a session is marked as ended.
    pub(crate) fn track_session_end(&mut self, session: &Session, end: &SessionEnd) {
        let is_early = session.stored_key.is_some_and(|key| match end.cause {
            EndCause::Expired(_) => key.metadata.is_shortened,
            // Skip sessions that an earlier log entry ended. That entry was a bulk revocation,
            // which a restore already applies.
            _ => session.user_id.is_none() && end.index == self.last_applied,
        });
        if is_early {
            self.record_early_expiry(session.id, end.at);
        }
    }

    /// Records whether a renewal shortened a stored session's lifetime. Call this whenever a TTL is
    /// set. `old_ttl_ms` and `new_ttl_ms` are the previous and new TTLs that the client requested.
    pub(crate) fn track_renewal(
        &mut self,
        entry: Entry,
        (old, old_ttl_ms): (&Session, Option<u64>),
        (new, new_ttl_ms): (&mut Session, Option<u64>),
    ) {
        if new.expires_at >= old.expires_at || !self.records_early_expiries() {
            return;
        }
        let lifetime = |ttl_ms| self.renewed_lifetime(old, ttl_ms);
        let old_lifetime = lifetime(old_ttl_ms);
        let requested_ms = lifetime(new_ttl_ms).requested_ms;
        let remaining_ms = old_lifetime.remaining_ms(old.expires_at, entry.at);
        let is_follow_up = old_ttl_ms.is_none()
            && remaining_ms + FOLLOW_UP_WINDOW_MS > old_lifetime.requested_ms
            && requested_ms >= FOLLOW_UP_TTL_MIN_MS;
        if requested_ms + ROUNDING_TOLERANCE_MS < remaining_ms && !is_follow_up {
            self.record_early_expiry(new.id, new.expires_at);
        } else if let Some(key) = &mut new.stored_key {
            key.metadata.is_shortened = true;
        }
    }

    /// Records an early expiry when a login is overwritten with an unparsable value, which may
    /// represent a logout. Must be called before the value is saved.
    pub(crate) fn track_unreadable_value(&mut self, entry: Entry, session: &Session) {
        if session.user_id.is_some()
            && session
                .stored_key
                .is_some_and(|key| !key.metadata.is_unreadable)
        {
            self.record_early_expiry(session.id, entry.at);
        }
    }

    fn record_early_expiry(&mut self, session_id: SessionId, expires_at: Timestamp) {
        if !self.records_early_expiries() {
            return;
        }
        let table = &mut self.tables.early_expiries;
        let number = table
            .values()
            .next_back()
            .map_or(0, |expiry| expiry.number + 1);
        let expiry = EarlyExpiry {
            number,
            index: self.last_applied,
            session_id,
            expires_at,
        };
        table.put(expiry, &mut self.ledger);
        if let Some(oldest) = number.checked_sub(EARLY_EXPIRIES_MAX as u64) {
            table.remove(oldest, &mut self.ledger);
        }
    }
}
