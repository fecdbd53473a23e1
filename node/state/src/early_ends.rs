//! Tracks the most recent stored sessions that ended early without a revocation. This happens when
//! the application shortens a lifetime, deletes an anonymous session, or overwrites a login with a
//! value that Curfew cannot read. A restore must not give these sessions the lifetime recorded in
//! the backup.
//!
//! Some clients shorten the lifetime on every save. Writing a row each time would flood the
//! revocation log files, so such a session gets a single row when it expires.

use super::State;
use super::table::Record;
use crate::apply::Entry;
use curfew_model::codec::SEQUENCE_IDS_LEVEL;
use curfew_model::domain::{Cause, Ending, LogIndex, Session, SessionId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The maximum number of retained early expiries. At the limit, a new one replaces the oldest.
pub(crate) const EARLY_ENDS_MAX: usize = if cfg!(test) { 8 } else { 100_000 };
/// Clients round TTLs to seconds, so a fixed expiry can appear to move by up to this much.
const ROUNDING_MS: u64 = 2_000;
/// Some clients save a value without a TTL and set one in a follow-up command within this time.
const SECOND_COMMAND_MS: u64 = 1_000;
/// A follow-up command that sets a TTL below this is treated as a logout.
const USUAL_LIFETIME_MIN_MS: u64 = 60_000;

// Key space 37: early expiries, numbered from 0.

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct EarlyEnd {
    number: u64,
    /// The entry that shortened the session's lifetime.
    index: LogIndex,
    session_id: SessionId,
    expires_at: Timestamp,
}

impl Record for EarlyEnd {
    const TAG: u8 = 37;
    type Key = u64;

    fn key(&self) -> u64 {
        self.number
    }
}

impl State {
    /// Returns the earliest expiry of each session that was cut short after index `after`, or
    /// `None` if some records may have been evicted.
    #[must_use]
    pub fn early_ends_after(&self, after: LogIndex) -> Option<BTreeMap<SessionId, Timestamp>> {
        let all = &self.tables.early_ends;
        if (all.first()).is_some_and(|oldest| oldest.number > 0 && oldest.index > after) {
            return None;
        }
        let mut ends = BTreeMap::new();
        for it in all.values().rev().take_while(|it| it.index > after) {
            let earliest = ends.entry(it.session_id).or_insert(it.expires_at);
            *earliest = it.expires_at.min(*earliest);
        }
        Some(ends)
    }

    /// Drops an anonymous session that was deleted or replaced. It may actually be a login whose
    /// user Curfew cannot identify.
    pub(crate) fn remove_visitor(&mut self, entry: Entry, session: &Session) {
        if session.own_key.is_some() {
            self.note_early_end(session.id, entry.at);
        }
        self.drop_visitor(entry, session);
    }

    /// Must be called when a session is marked as ended.
    pub(crate) fn note_ending(&mut self, session: &Session, ending: &Ending) {
        let is_early = session.own_key.is_some_and(|key| match ending.cause {
            Cause::Expired(_) => key.notes.is_shortened,
            // If an earlier entry ended the session, a global revocation already covers it.
            _ => session.user_id.is_none() && ending.index == self.last_applied,
        });
        if is_early {
            self.note_early_end(session.id, ending.at);
        }
    }

    /// Must be called when a stored session's TTL is set. `old` and `new` are each paired with the
    /// TTL that the application requested.
    pub(crate) fn note_renewal(
        &mut self,
        entry: Entry,
        (old, old_ttl_ms): (&Session, Option<u64>),
        (new, new_ttl_ms): (&mut Session, Option<u64>),
    ) {
        if new.expires_at >= old.expires_at || !self.has_level(SEQUENCE_IDS_LEVEL) {
            return;
        }
        let lifetime = |ttl_ms| self.stored_lifetime(ttl_ms, old.user_id.is_some());
        let (before, asked_ms) = (lifetime(old_ttl_ms), lifetime(new_ttl_ms).asked_ms);
        let left_ms = before.left_ms(old.expires_at, entry.at);
        let completes_a_save = old_ttl_ms.is_none()
            && left_ms + SECOND_COMMAND_MS > before.asked_ms
            && asked_ms >= USUAL_LIFETIME_MIN_MS;
        if asked_ms + ROUNDING_MS < left_ms && !completes_a_save {
            self.note_early_end(new.id, new.expires_at);
        } else if let Some(key) = &mut new.own_key {
            key.notes.is_shortened = true;
        }
    }

    /// Must be called before saving a value that Curfew cannot parse. The session keeps its user,
    /// but the value may represent a logout.
    pub(crate) fn note_unreadable_value(&mut self, entry: Entry, session: &Session) {
        if session.user_id.is_some() && session.own_key.is_some_and(|it| !it.notes.is_unreadable) {
            self.note_early_end(session.id, entry.at);
        }
    }

    fn note_early_end(&mut self, session_id: SessionId, expires_at: Timestamp) {
        if !self.has_level(SEQUENCE_IDS_LEVEL) {
            return;
        }
        let all = &mut self.tables.early_ends;
        let number = all.values().next_back().map_or(0, |it| it.number + 1);
        let end = EarlyEnd {
            number,
            index: self.last_applied,
            session_id,
            expires_at,
        };
        all.put(end, &mut self.ledger);
        if let Some(oldest) = number.checked_sub(EARLY_ENDS_MAX as u64) {
            all.remove(oldest, &mut self.ledger);
        }
    }
}
