//! The rules for late saves below level 28, which only replayed log entries and clusters in the
//! middle of an upgrade use.

use super::late_saves::{is_exempt_from_quarantine, key_record};
use crate::{REQUEST_DURATION_MAX_MS, State};
use curfew_model::command::{LISTED_SESSIONS_MAX, StoreSession};
use curfew_model::domain::{
    DropReason, EndCause, LogIndex, Session, SessionEnd, SessionStatus, SessionWriter, Timestamp,
    has_condition,
};
use std::sync::Arc;

impl State {
    /// Returns why the save must be dropped, or `None` if `tombstone` doesn't block it.
    pub(super) fn drop_reason_below_27(
        &self,
        tombstone: &Session,
        current: Option<&Session>,
        put: &StoreSession,
    ) -> Option<DropReason> {
        let key = key_record(tombstone);
        let is_php = put.writer == SessionWriter::ReadsBeforeWrite;
        // A PHP connection serves one request, so its last read shows what that request saw.
        let has_read = is_php && (put.last_read > 0 || !self.tracks_last_reads());
        let expects_new_key = put.metadata.has_new_key_at_login && !key.metadata.was_deleted;
        if has_read && put.last_read <= tombstone.rev && !expects_new_key {
            return Some(DropReason::StaleRead);
        }
        if current.is_some_and(|current| current.user_id == put.user_id) {
            return None;
        }
        if expects_new_key
            || put.writer == SessionWriter::NewKeyAtLogin
            || put.writer == SessionWriter::NewKeyIfEmpty && current.is_none()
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
        if key.metadata.was_deleted && !has_read {
            return None;
        }
        let has_quarantine = self.quarantine_ms(&tombstone.client_id) > 0;
        // Some PHP applications remove the user ID and restore it within one request. That is not a
        // logout, so the restoring save is allowed. The exception is a user ID path with an `if`
        // condition, because the condition identifies logouts exactly.
        let store = self.application_store(&tombstone.client_id);
        let may_restore = has_read && !store.is_some_and(|store| has_condition(&store.fields.user));
        if has_quarantine && !is_exempt_from_quarantine(tombstone, put, may_restore) {
            return (!key.metadata.was_reopened).then_some(DropReason::Quarantine);
        }
        // The key must have been read after the session ended. A read on any connection is enough,
        // except that PHP applications with no quarantine period must read and save on the same
        // connection.
        let was_read = has_read || key.was_read && (has_quarantine || !is_php);
        (!was_read).then_some(DropReason::NotRead)
    }

    /// Returns the login that the save would bring back under a new key.
    pub(super) fn revoked_origin(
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

    /// Returns the user's logins that a request may be moving to a new key,
    /// because it has just deleted the old one.
    pub(crate) fn just_deleted_logins(&self, user: &str, now: Timestamp) -> Vec<Arc<Session>> {
        let revs = self.newest_user_revs(user, true, LogIndex::MAX, LISTED_SESSIONS_MAX);
        (revs.into_iter())
            .filter(|rev| !self.indexes.live.contains(*rev))
            .filter_map(|rev| self.session_by_rev(rev))
            .filter(|session| session.user() == user && self.may_be_moving(session, now))
            .collect()
    }

    /// Whether a PHP request has just deleted this login's key, and may still save it under a new one.
    fn may_be_moving(&self, login: &Session, now: Timestamp) -> bool {
        let is_recent = |end: &SessionEnd| now.ms_since(end.at) < REQUEST_DURATION_MAX_MS;
        key_record(login).writer == SessionWriter::ReadsBeforeWrite
            && (login.ended.as_ref()).is_some_and(|end| end.is_deletion() && is_recent(end))
    }
}
