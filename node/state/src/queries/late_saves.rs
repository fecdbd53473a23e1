//! Decides whether a save is late, meaning that its request read the session before it ended.
//!
//! A request that provably read the ended login can't save it, under any key. If the framework
//! replaces an unknown ID, the key stays closed permanently. Otherwise, it reopens when it is read after
//! the *quarantine*: a real login reads its key first, but so does the redirect after a logout.
//!
//! `stored/src/regeneration.rs` and `stored/src/closed_keys/moves.rs` follow a
//! login that moves to a new key.

use crate::{REQUEST_DURATION_MAX_MS, State};
use curfew_model::command::{PutCondition, StoreSession};
use curfew_model::domain::{
    DropReason, EndCause, EndReason, KeyMetadata, LogIndex, Session, SessionEnd, SessionStatus,
    SessionWriter, StoredSessionKey, Timestamp, TokenHash, has_condition,
};
use std::sync::Arc;

impl State {
    /// If the save may be an old copy of an ended session, returns that session's tombstone and the
    /// reason to drop the save. `current` is the key's active session.
    pub fn blocking_tombstone(
        &self,
        current: Option<&Session>,
        put: &StoreSession,
    ) -> Option<(Arc<Session>, DropReason)> {
        if let Some(login) = self.revoked_origin(current, put) {
            return Some((login, DropReason::NewKey));
        }
        // Fast path: if no session under this key has ended, avoid decoding any records.
        let mut revs = self.indexes.by_token.candidates(&put.token.0);
        let has_no_tombstone = revs.all(|rev| self.indexes.live.contains(rev));
        if has_no_tombstone
            || matches!(put.condition, PutCondition::Moved)
            || self.acquires_lock(put)
        {
            return None;
        }
        self.sessions_for_key(&put.token, &put.client_id)
            .filter(|session| session.ended.is_some() && session.user_id == put.user_id)
            // Caches delete and re-create keys, so a deletion only blocks saves by the same
            // framework.
            .filter(|tombstone| {
                !was_deleted(tombstone) || key_record(tombstone).writer == put.writer
            })
            .find_map(|tombstone| {
                let reason = if self.needs_no_store_settings() {
                    self.drop_reason(&tombstone, current, put)
                } else {
                    self.drop_reason_below_27(&tombstone, current, put)
                }?;
                Some((tombstone, reason))
            })
    }

    /// Returns why the save must be dropped, or `None` if `tombstone` doesn't block it. The
    /// tombstone and the save must have the same user.
    fn drop_reason(
        &self,
        tombstone: &Session,
        current: Option<&Session>,
        put: &StoreSession,
    ) -> Option<DropReason> {
        let key = key_record(tombstone);
        if tombstone.is_provisional && has_merely_expired(tombstone) {
            return None;
        }
        // A PHP connection serves one request, so its last read shows what that request saw.
        let has_read = put.writer == SessionWriter::ReadsBeforeWrite && put.last_read > 0;
        if has_read && put.last_read <= tombstone.rev {
            return Some(DropReason::StaleRead);
        }
        if current.is_some_and(|current| current.user_id == put.user_id) {
            return None;
        }
        if put.metadata.has_new_key_at_login && !key.metadata.was_deleted
            || put.writer == SessionWriter::NewKeyAtLogin
            || put.writer == SessionWriter::NewKeyIfEmpty && current.is_none()
            // Only the empty session that Curfew returned has kept Django from replacing this key.
            || key.metadata.copy.is_some()
        {
            return Some(DropReason::OldKey);
        }
        // A session reaches its maximum age while it is in use, so late saves are likely then. For a
        // while, trust the connection's last read even though the connection may be pooled.
        if tombstone.has_reached_max_age()
            && (1..=tombstone.rev).contains(&put.last_read)
            && self.last_applied_at().ms_since(tombstone.expires_at) < REQUEST_DURATION_MAX_MS
        {
            return Some(DropReason::StaleRead);
        }
        if key.metadata.was_deleted && !has_read && !may_be_encrypted_login(key) {
            return None;
        }
        // Some PHP pages remove the user and restore it. A login flag tells that from a logout.
        let store = self.application_store(&tombstone.client_id);
        let has_flag = put.metadata.has_login_flag
            || store.is_some_and(|store| has_condition(&store.fields.user));
        if is_exempt_from_quarantine(tombstone, put, has_read && !has_flag) {
            (!has_read && !key.was_read).then_some(DropReason::NotRead)
        } else {
            (!key.metadata.was_reopened).then_some(DropReason::Quarantine)
        }
    }

    /// Whether a save that is dropped for this reason may be a real login, and must therefore fail.
    pub fn may_drop_login(&self, put: &StoreSession, reason: DropReason) -> bool {
        reason.is_uncertain()
            && (put.user_id.is_some() || !self.has_visible_users(&put.client_id))
            && self.needs_no_store_settings()
    }

    /// Returns the login that the save would bring back under a new key.
    fn revoked_origin(
        &self,
        current: Option<&Session>,
        put: &StoreSession,
    ) -> Option<Arc<Session>> {
        let moved = put.metadata.moved_from?;
        let login = self.session_by_rev(moved.rev)?;
        let is_late = self.was_revoked_since(&login, moved.since)
            && login.user_id == put.user_id
            && current.is_none_or(|current| current.user_id != put.user_id);
        is_late.then_some(login)
    }

    fn was_revoked_since(&self, login: &Session, since: LogIndex) -> bool {
        let SessionStatus::Ended(end) = self.session_status(login, self.last_applied_at()) else {
            return false;
        };
        let store = self.application_store(&login.client_id);
        let bulk = store.map(|store| store.last_revocation);
        let bulk = bulk.filter(|bulk| login.rev < bulk.rev_below);
        let revoked_at = (end.index.max(key_record(login).metadata.revoked_again_at))
            .max(bulk.map_or(0, |bulk| bulk.index));
        revoked_at >= since && !matches!(end.cause, EndCause::Expired(_))
    }

    /// Returns whether a save has ended this login by changing or removing its user.
    pub fn was_replaced(&self, rev: LogIndex) -> bool {
        !self.indexes.live.contains(rev)
            && self
                .session_by_rev(rev)
                .is_some_and(|session| session.ended.as_ref().is_some_and(is_replacement))
    }

    /// Returns whether the write looks like a lock acquisition (`SET NX` with an opaque value).
    /// Locks are allowed to reuse the key of an ended session.
    pub(crate) fn acquires_lock(&self, put: &StoreSession) -> bool {
        put.condition == PutCondition::IfAbsent
            && put.metadata.is_unreadable
            && put.user_id.is_none()
            && self.recognizes_locks()
    }

    /// Returns whether a read of this key must be recorded before responding, because the read
    /// affects which later saves are accepted.
    pub fn must_record_read(&self, token: &TokenHash, client_id: &str, now: Timestamp) -> bool {
        let mut is_empty = true;
        self.sessions_for_key(token, client_id).any(|session| {
            if self.session_status(&session, now) == SessionStatus::Active {
                is_empty = false;
                return false;
            }
            self.key_after_read(&session, is_empty, now).is_some()
        })
    }

    /// Returns the tombstone's [`StoredSessionKey`] updated for a read at `now`, or `None` if no
    /// update is needed. `is_empty` means that the key has no active session.
    pub(crate) fn key_after_read(
        &self,
        tombstone: &Session,
        is_empty: bool,
        now: Timestamp,
    ) -> Option<StoredSessionKey> {
        let old = key_record(tombstone);
        let quarantine_ms = self.quarantine_ms(&tombstone.client_id);
        let has_quarantine = quarantine_ms > 0 || self.needs_no_store_settings();
        let is_relevant = match old.writer {
            SessionWriter::ReadsBeforeWrite => has_quarantine,
            _ if old.metadata.was_deleted => {
                may_be_encrypted_login(old) && self.needs_no_store_settings()
            }
            // Turning `--new-key-at-login` off must let locked-out browsers log in again.
            SessionWriter::NewKeyAtLogin => {
                let store = self.application_store(&tombstone.client_id);
                store.is_some_and(|store| store.new_key_at_login == Some(false))
                    && self.can_unlock_browsers()
            }
            SessionWriter::NewKeyIfEmpty => !is_empty,
            SessionWriter::Unknown => true,
        };
        let is_quarantine_over = match self.session_status(tombstone, now) {
            // After a clock recovery, the end time can be in the future.
            SessionStatus::Ended(end) => now.0.abs_diff(end.at.0) >= quarantine_ms,
            SessionStatus::Expired(deadline) if tombstone.max_age_at == Some(deadline.at) => {
                now.ms_since(deadline.at) >= quarantine_ms
            }
            SessionStatus::Expired(_) | SessionStatus::Active => false,
        };
        let mut new = old;
        new.was_read = true;
        new.metadata.was_reopened |= has_quarantine && is_quarantine_over;
        (is_relevant && new != old).then_some(new)
    }

    /// Returns when and why a save to this key was last dropped, or `None` if no dropped save is
    /// recorded.
    pub fn last_dropped_save(
        &self,
        token: &TokenHash,
        client_id: &str,
    ) -> Option<StoredSessionKey> {
        let keys = self
            .sessions_for_key(token, client_id)
            .filter_map(|session| session.stored_key);
        let blocking = keys.filter(|key| key.metadata.dropped_writes > 0);
        blocking.max_by_key(|key| key.rejected_at)
    }
}

/// Returns whether this save may reuse the ended session's key without waiting for the quarantine
/// period to pass.
pub(super) fn is_exempt_from_quarantine(
    tombstone: &Session,
    put: &StoreSession,
    may_restore: bool,
) -> bool {
    let digest = put.metadata.value_digest;
    // Allow a changed anonymous value, because the login form may be saving a new CSRF token.
    let is_new_anonymous_value = tombstone.user_id.is_none()
        && (digest.is_none() || digest != key_record(tombstone).metadata.value_digest);
    is_new_anonymous_value
        || has_merely_expired(tombstone)
        || may_restore && tombstone.ended.as_ref().is_some_and(is_replacement)
}

/// An unreadable value has a digest only if it looks like an encrypted session.
pub(super) fn may_be_encrypted_login(key: StoredSessionKey) -> bool {
    key.metadata.is_unreadable && key.metadata.value_digest.is_some()
}

/// A session that reaches its maximum age is in use, so it is treated like a revoked one.
fn has_merely_expired(tombstone: &Session) -> bool {
    let is_expiry = |end: &SessionEnd| matches!(end.cause, EndCause::Expired(_));
    tombstone.ended.as_ref().is_some_and(is_expiry) && !tombstone.has_reached_max_age()
}

/// Returns whether the session ended because a save changed or removed its user.
fn is_replacement(end: &SessionEnd) -> bool {
    matches!(&end.cause, EndCause::Revoked(details) if details.reason == Some(EndReason::Replaced))
}

/// Whether the application deleted the session while it had no user.
pub(crate) fn was_deleted(session: &Session) -> bool {
    session
        .stored_key
        .is_some_and(|key| key.metadata.was_deleted)
}

/// Returns the session's [`StoredSessionKey`], or a default for sessions created through HTTP.
pub(crate) fn key_record(session: &Session) -> StoredSessionKey {
    session.stored_key.unwrap_or(StoredSessionKey {
        writer: SessionWriter::Unknown,
        was_read: false,
        rejected_at: None,
        metadata: KeyMetadata::default(),
    })
}
