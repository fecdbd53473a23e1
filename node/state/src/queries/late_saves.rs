//! Decides whether a save is late, meaning that its request read the session before it ended.
//!
//! A real login reads its key before it saves, so a save is late unless the key has been read since
//! the session ended. However, the redirect after a logout is also a read. An application can
//! therefore have a *quarantine*, a period after a session ends during which reads don't count.

use crate::State;
use curfew_model::codec::{APPLICATIONS_LEVEL, PLAIN_KEYS_LEVEL, QUARANTINE_LEVEL};
use curfew_model::command::{PutCondition, StoreSession};
use curfew_model::domain::{
    Cause, DropReason, Ending, KeyNotes, Session, SessionStatus, SessionWriter, StoredSessionKey,
    Timestamp, TokenHash, has_condition,
};
use std::sync::Arc;

/// The revocation reason for a login that a save replaced with a different user, or with none.
pub(crate) const REPLACED: &str = "the application has ended the login";

impl State {
    /// If the save is late, returns the tombstone that blocks it and the reason. `current` is the
    /// key's active session.
    #[must_use]
    pub fn blocking_tombstone(
        &self,
        present: Option<&Session>,
        put: &StoreSession,
    ) -> Option<(Arc<Session>, DropReason)> {
        // Most keys have had only one session, and then no record needs to be decoded.
        let mut revs = self.indexes.by_token.candidates(&put.token.0);
        let has_no_tombstone = revs.all(|rev| self.indexes.live.contains(rev));
        if has_no_tombstone
            || matches!(put.condition, PutCondition::Moved(()))
            || self.takes_lock(put)
        {
            return None;
        }
        self.sessions_under(&put.token, &put.client_id)
            .filter(|session| session.ended.is_some() && session.user_id == put.user_id)
            // Caches delete and re-create keys, so a deletion only blocks saves by the same
            // framework.
            .filter(|ended| !was_deleted(ended) || own_key(ended).writer == put.writer)
            .find_map(|ended| {
                let reason = self.drop_reason(&ended, present, put)?;
                Some((ended, reason))
            })
    }

    /// Applies the late-save rule for one tombstone that has the same user as the save.
    fn drop_reason(
        &self,
        ended: &Session,
        present: Option<&Session>,
        put: &StoreSession,
    ) -> Option<DropReason> {
        let key = own_key(ended);
        let is_php = put.writer == SessionWriter::ReadsOnItsConnection(());
        // A PHP connection serves one request, so its last read shows what that request saw.
        let has_read = is_php && (put.read > 0 || !self.has_level(APPLICATIONS_LEVEL));
        let promises_new_key = put.facts.has_new_key_at_login && !key.notes.was_deleted;
        if has_read && put.read <= ended.rev && !promises_new_key {
            return Some(DropReason::StaleRead(()));
        }
        if present.is_some_and(|present| present.user_id == put.user_id) {
            return None;
        }
        if promises_new_key
            || put.writer == SessionWriter::NewKeyAtLogin(())
            || put.writer == SessionWriter::NewKeyIfEmpty(()) && present.is_none()
        {
            return Some(DropReason::OldKey(()));
        }
        if key.notes.was_deleted && !has_read {
            return None;
        }
        let has_quarantine = self.quarantine_ms(&ended.client_id) > 0;
        // Some PHP applications remove and restore the user within one request. A path with a condition
        // states exactly when the user is logged in, so a removal is then a real logout.
        let store = self.store_of(&ended.client_id);
        let may_restore = has_read && !store.is_some_and(|store| has_condition(&store.fields.user));
        if has_quarantine && !is_exempt_from_quarantine(ended, put, may_restore) {
            return (!key.notes.was_reopened).then_some(DropReason::Quarantine(()));
        }
        // Without a quarantine, only a PHP request's own read counts.
        let was_read = has_read || key.was_read && (has_quarantine || !is_php);
        (!was_read).then_some(DropReason::NotRead(()))
    }

    /// Whether a write acquires a lock, which may reuse its key. A late save never has `NX`.
    pub(crate) fn takes_lock(&self, put: &StoreSession) -> bool {
        put.condition == PutCondition::IfAbsent(())
            && put.facts.is_unreadable
            && put.user_id.is_none()
            && self.has_level(PLAIN_KEYS_LEVEL)
    }

    /// Whether a read of this key affects later saves, and so must be recorded before it returns.
    #[must_use]
    pub fn must_note_read(&self, token: &TokenHash, client_id: &str, now: Timestamp) -> bool {
        let mut is_empty = true;
        self.sessions_under(token, client_id).any(|session| {
            if self.session_status(&session, now) == SessionStatus::Active {
                is_empty = false;
                return false;
            }
            self.key_after_read(&session, is_empty, now).is_some()
        })
    }

    /// Returns an ended session's key record after a read at `now`, or `None` if the read changes
    /// nothing. `is_empty` means that the key has no active session.
    pub(crate) fn key_after_read(
        &self,
        ended: &Session,
        is_empty: bool,
        now: Timestamp,
    ) -> Option<StoredSessionKey> {
        let (old, quarantine_ms) = (own_key(ended), self.quarantine_ms(&ended.client_id));
        let is_relevant = match old.writer {
            SessionWriter::ReadsOnItsConnection(()) => quarantine_ms > 0,
            _ if old.notes.was_deleted => false,
            // Turning `--new-key-at-login` off must let locked-out browsers log in again.
            SessionWriter::NewKeyAtLogin(()) => {
                let store = self.store_of(&ended.client_id);
                store.is_some_and(|store| store.new_key_at_login == Some(false))
                    && self.has_level(QUARANTINE_LEVEL)
            }
            SessionWriter::NewKeyIfEmpty(()) => !is_empty,
            SessionWriter::Unknown(()) => true,
        };
        let has_passed = match self.session_status(ended, now) {
            // After a clock recovery, the end time can be in the future.
            SessionStatus::Ended(ending) => now.0.abs_diff(ending.at.0) >= quarantine_ms,
            SessionStatus::Expired(_) | SessionStatus::Active => false,
        };
        let mut new = old;
        new.was_read = true;
        new.notes.was_reopened |= quarantine_ms > 0 && has_passed;
        (is_relevant && new != old).then_some(new)
    }

    /// Returns the key record of the tombstone that most recently blocked a save to this key.
    #[must_use]
    pub fn last_drop(&self, token: &TokenHash, client_id: &str) -> Option<StoredSessionKey> {
        let keys = self
            .sessions_under(token, client_id)
            .filter_map(|session| session.own_key);
        let blocking = keys.filter(|key| key.notes.dropped_writes > 0);
        blocking.max_by_key(|key| key.refused_at)
    }
}

/// Whether any read after the session ended is enough to allow this save.
fn is_exempt_from_quarantine(ended: &Session, put: &StoreSession, may_restore: bool) -> bool {
    let digest = put.facts.value_digest;
    // The login form may be saving a new CSRF token.
    let is_new_anonymous_value = ended.user_id.is_none()
        && (digest.is_none() || digest != own_key(ended).notes.value_digest);
    is_new_anonymous_value
        || ended.ended.as_ref().is_some_and(|ending| {
            matches!(ending.cause, Cause::Expired(_)) || may_restore && is_replacement(ending)
        })
}

/// Whether a save ended the login, leaving its key in use.
fn is_replacement(ending: &Ending) -> bool {
    matches!(&ending.cause, Cause::Revoked(revoked) if revoked.reason.as_deref() == Some(REPLACED))
}

/// Whether the application deleted the session while it had no user.
pub(crate) fn was_deleted(session: &Session) -> bool {
    session.own_key.is_some_and(|key| key.notes.was_deleted)
}

/// Returns a session's key record, or an empty one if the session was created through HTTP.
pub(crate) fn own_key(session: &Session) -> StoredSessionKey {
    session.own_key.unwrap_or(StoredSessionKey {
        writer: SessionWriter::Unknown(()),
        was_read: false,
        refused_at: None,
        notes: KeyNotes::default(),
    })
}
