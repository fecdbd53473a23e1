//! Decides whether a save is late, meaning that its request read the session before it ended.
//!
//! A logout, a login, and a password change all delete a key, so a logout blocks a save only if nothing
//! else explains it. A revocation is known to be one, so its key stays closed until it is read after the
//! *quarantine*: a real login reads its key first, but so does the redirect after a revocation.
//!
//! `revoked_logins.rs` follows a revoked login to a new key, and `stored/src/requests/recent_reads.rs` records
//! what each connection has read.

use crate::index::live_sessions::UserHash;
use crate::{REQUEST_DURATION_MAX_MS, State};
use curfew_model::command::{PutCondition, StoreSession};
use curfew_model::domain::{
    DropReason, EndCause, EndReason, KeyMetadata, LogIndex, Session, SessionEnd, SessionStatus,
    SessionWriter, StoredSessionKey, Timestamp, TokenHash, has_condition,
};
use std::sync::Arc;

/// A save that must be dropped.
pub struct LateSave {
    /// The ended session that the save would bring back, if one is known.
    pub(crate) tombstone: Option<Arc<Session>>,
    pub(crate) reason: DropReason,
    /// Whether the client gets an error, because the save may be a real login, or because its request
    /// would otherwise continue under a new key.
    pub fails: bool,
}

impl State {
    /// Returns `None` if the save may be stored. `current` is the key's active session.
    pub fn late_save(
        &self,
        current: Option<&Session>,
        put: &StoreSession,
        now: Timestamp,
    ) -> Option<LateSave> {
        let under_same_key = self.blocking_tombstone(current, put, now);
        if let Some(login) = put.login_field().and_then(|field| self.login(field.id)) {
            let is_revoked = || self.is_field_revoked(login, put, now);
            return under_same_key.or_else(|| is_revoked().then(|| LateSave::new_key(None)));
        }
        let under_new_key = if self.drops_only_on_evidence() {
            let is_update = current.is_some_and(|current| current.user_id == put.user_id);
            if is_update || under_same_key.as_ref().is_some_and(|late| late.fails) {
                return under_same_key;
            }
            self.continues_revoked_login(put, now)
        } else {
            (self.revoked_origin(current, put)).map(|login| LateSave::new_key(Some(login)))
        };
        under_new_key.or(under_same_key)
    }

    /// Whether the save holds the ended session of its empty key. A save that requires the key to exist
    /// proves that its request has read that session, which need not be marked as ended yet.
    pub fn is_old_copy(&self, put: &StoreSession, now: Timestamp) -> bool {
        (self.sessions_for_key(&put.token, &put.client_id))
            .filter(|session| session.user_id == put.user_id)
            .any(|session| {
                let end = session
                    .ended
                    .as_ref()
                    .filter(|end| is_logout(end) && put.user_id.is_some());
                self.revoked_at(&session, now).is_some()
                    || was_evicted(&session)
                    || end.is_some_and(|end| !self.has_logged_in_since(put, end, now))
            })
    }

    /// Whether the logout may have been a change of keys. A slow request then sends the old cookie again.
    fn has_logged_in_since(&self, put: &StoreSession, logout: &SessionEnd, now: Timestamp) -> bool {
        self.active_user_sessions(
            UserHash::for_user(put.user_id.as_deref()),
            logout.index,
            now,
        )
        .any(|login| login.user_id == put.user_id && login.client_id == put.client_id)
    }

    fn blocking_tombstone(
        &self,
        current: Option<&Session>,
        put: &StoreSession,
        now: Timestamp,
    ) -> Option<LateSave> {
        if !self.has_tombstone(&put.token)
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
                let (reason, fails) = self.drop_reason(&tombstone, current, put, now)?;
                Some(LateSave {
                    tombstone: Some(tombstone),
                    reason,
                    fails,
                })
            })
    }

    /// Whether a session under this key has ended. This decodes no records.
    fn has_tombstone(&self, token: &TokenHash) -> bool {
        let mut revs = self.indexes.by_token.candidates(&token.0);
        revs.any(|rev| !self.indexes.live.contains(rev))
    }

    /// Returns why the save must be dropped and whether it fails, or `None` if `tombstone` doesn't
    /// block it. The tombstone and the save must have the same user.
    fn drop_reason(
        &self,
        tombstone: &Session,
        current: Option<&Session>,
        put: &StoreSession,
        now: Timestamp,
    ) -> Option<(DropReason, bool)> {
        if !self.needs_no_store_settings() {
            return Some((self.drop_reason_below_27(tombstone, current, put)?, false));
        }
        let mut stops_request = false;
        if self.drops_only_on_evidence() {
            let is_strict = put.metadata.has_new_key_at_login
                || self.configured_quarantine_ms(&put.client_id) > Some(0);
            if self.revoked_at(tombstone, now).is_some() {
                stops_request = put.user_id.is_some() && has_stale_read(tombstone, put);
            } else if has_merely_expired(tombstone) {
                return None;
            } else if !is_strict && !was_evicted(tombstone) {
                return Some((
                    self.drop_reason_after_logout(tombstone, current, put, now)?,
                    false,
                ));
            }
        }
        let reason = self.strict_drop_reason(tombstone, current, put)?;
        let may_be_login = put.user_id.is_some() || !self.has_visible_users(&put.client_id);
        Some((
            reason,
            stops_request || reason.is_uncertain() && may_be_login,
        ))
    }

    fn drop_reason_after_logout(
        &self,
        tombstone: &Session,
        current: Option<&Session>,
        put: &StoreSession,
        now: Timestamp,
    ) -> Option<DropReason> {
        let end = tombstone.ended.as_ref().filter(|_| put.user_id.is_some())?;
        let key = key_record(tombstone);
        let reason = if has_php_read(put) {
            has_stale_read(tombstone, put).then_some(DropReason::StaleRead)
        } else if uses_abandoned_key(key, current, put) {
            Some(DropReason::OldKey)
        } else {
            let was_read = unsaved_reads(tombstone, now).map_or(key.was_read, |count| count > 0);
            (!was_read).then_some(DropReason::NotRead)
        }?;
        (!self.has_logged_in_since(put, end, now)).then_some(reason)
    }

    /// The rule for revocations, and for logouts if the operator has asked for it.
    fn strict_drop_reason(
        &self,
        tombstone: &Session,
        current: Option<&Session>,
        put: &StoreSession,
    ) -> Option<DropReason> {
        let key = key_record(tombstone);
        if tombstone.is_provisional
            && has_merely_expired(tombstone)
            && !self.drops_only_on_evidence()
        {
            return None;
        }
        let has_read = has_php_read(put);
        if has_stale_read(tombstone, put) {
            return Some(DropReason::StaleRead);
        }
        if current.is_some_and(|current| current.user_id == put.user_id) {
            return None;
        }
        if put.metadata.has_new_key_at_login && !key.metadata.was_deleted
            || uses_abandoned_key(key, current, put)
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
        let mut current = None;
        self.sessions_for_key(token, client_id).any(|session| {
            if self.session_status(&session, now) == SessionStatus::Active {
                current = Some(session);
                return false;
            }
            self.key_after_read(&session, current.as_deref(), now)
                .is_some()
        })
    }

    /// Returns the key's tombstones whose count of reads a save would lower.
    pub fn tombstones_awaiting_save(
        &self,
        token: &TokenHash,
        client_id: &str,
        now: Timestamp,
    ) -> Vec<Arc<Session>> {
        if !self.has_tombstone(token) {
            return Vec::new();
        }
        self.sessions_for_key(token, client_id)
            .filter(|session| unsaved_reads(session, now) > Some(0))
            .collect()
    }

    /// Returns the tombstone's [`StoredSessionKey`] updated for a read at `now`, or `None` if no
    /// update is needed. `current` is the key's active session.
    pub(crate) fn key_after_read(
        &self,
        tombstone: &Session,
        current: Option<&Session>,
        now: Timestamp,
    ) -> Option<StoredSessionKey> {
        let old = key_record(tombstone);
        let quarantine_ms = self.quarantine_ms(&tombstone.client_id);
        let has_quarantine = quarantine_ms > 0 || self.needs_no_store_settings();
        let is_relevant = match old.writer {
            SessionWriter::ReadsBeforeWrite => has_quarantine,
            _ if tombstone.database_copy().is_some() && self.drops_only_on_evidence() => true,
            _ if old.metadata.was_deleted => {
                may_be_encrypted_login(old) && self.needs_no_store_settings()
            }
            // Turning `--new-key-at-login` off must let locked-out browsers log in again.
            SessionWriter::NewKeyAtLogin => {
                let store = self.application_store(&tombstone.client_id);
                store.is_some_and(|store| store.new_key_at_login == Some(false))
                    && self.can_unlock_browsers()
            }
            SessionWriter::NewKeyIfEmpty => current.is_some(),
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
        if let Some(count) = unsaved_reads(tombstone, now)
            && current.is_none_or(|current| current.user_id != tombstone.user_id)
        {
            new.metadata.unsaved_reads = Some(count.saturating_add(1));
        }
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

impl LateSave {
    pub(super) fn new_key(tombstone: Option<Arc<Session>>) -> Self {
        Self {
            tombstone,
            reason: DropReason::NewKey,
            fails: true,
        }
    }
}

/// A PHP connection serves one request, so its last read shows what that request saw.
fn has_php_read(put: &StoreSession) -> bool {
    put.writer == SessionWriter::ReadsBeforeWrite && put.last_read > 0
}

fn has_stale_read(tombstone: &Session, put: &StoreSession) -> bool {
    has_php_read(put) && put.last_read <= tombstone.rev
}

/// Whether the framework would have given a real login a new key.
fn uses_abandoned_key(
    key: StoredSessionKey,
    current: Option<&Session>,
    put: &StoreSession,
) -> bool {
    put.writer == SessionWriter::NewKeyAtLogin
        || put.writer == SessionWriter::NewKeyIfEmpty && current.is_none()
        // Only the empty session that Curfew returned has kept Django from replacing this key.
        || key.metadata.copy.is_some()
}

/// Returns how many reads since the logout no save has followed. They are counted only for as long as
/// an earlier request can still be running.
fn unsaved_reads(tombstone: &Session, now: Timestamp) -> Option<u16> {
    let is_recent =
        |end: &SessionEnd| is_logout(end) && now.ms_since(end.at) < REQUEST_DURATION_MAX_MS;
    let count = tombstone.stored_key?.metadata.unsaved_reads;
    count.filter(|_| tombstone.ended.as_ref().is_some_and(is_recent))
}

/// Whether the application deleted the session or replaced its user.
pub(crate) fn is_logout(end: &SessionEnd) -> bool {
    end.is_deletion() || is_replacement(end)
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

/// Whether the session limit ended the session. That closes its key like a revocation, but it doesn't
/// stop a change of keys, because the new key may have caused it.
fn was_evicted(session: &Session) -> bool {
    (session.ended.as_ref()).is_some_and(|end| matches!(end.cause, EndCause::Evicted(_)))
}
