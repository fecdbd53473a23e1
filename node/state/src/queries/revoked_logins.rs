//! Keeps a request that has read a revoked login from moving it to a new key.
//!
//! Frameworks stop if they can't delete or save the old key, so those commands fail. If the revocation
//! arrives after that, the retained operations show that it covers the new key.

use super::late_saves::{LateSave, is_logout, key_record};
use super::operations::Candidate;
use crate::index::live_sessions::UserHash;
use crate::rows::OperationRecord;
use crate::{REQUEST_DURATION_MAX_MS, State};
use curfew_model::command::{Action, LISTED_SESSIONS_MAX, PutCondition, StoreSession};
use curfew_model::domain::{
    DEFAULT_QUARANTINE_MS, EndCause, LogIndex, Session, SessionEnd, SessionStatus, SessionWriter,
    Timestamp, TokenHash,
};
use std::sync::Arc;

/// The assumed maximum time between deleting a login's old key and saving its new one, unless the
/// connection's reads show otherwise.
const KEY_CHANGE_MAX_MS: u64 = DEFAULT_QUARANTINE_MS;

impl State {
    /// Returns when the session was revoked or reached its maximum age. A revocation also counts if it
    /// would have ended the session, had the session not ended in another way first.
    pub(super) fn revoked_at(&self, session: &Session, now: Timestamp) -> Option<Timestamp> {
        let ended_at = match self.session_status(session, now) {
            SessionStatus::Active => LogIndex::MAX,
            SessionStatus::Ended(end) if is_logout(&end) => end.index,
            SessionStatus::Ended(SessionEnd {
                cause: EndCause::Revoked(_),
                at,
                ..
            }) => return Some(at),
            SessionStatus::Ended(_) if session.has_reached_max_age() => return session.max_age_at,
            SessionStatus::Expired(deadline) if session.max_age_at == Some(deadline.at) => {
                return session.max_age_at;
            }
            SessionStatus::Ended(_) | SessionStatus::Expired(_) => session.rev,
        };
        session.user_id.as_ref()?;
        (self.revocations_of(
            self.candidate(session),
            session.rev.max(session.changed_at) + 1,
        ))
        .filter(|record| !record.leaves_out(session))
        .filter(|record| record.finished.is_none_or(|(index, _)| index >= ended_at))
        .map(|record| record.at)
        .max()
    }

    /// Whether the session with this start index was revoked, as opposed to logged out.
    pub fn is_revoked(&self, rev: LogIndex, now: Timestamp) -> bool {
        (self.session_by_rev(rev)).is_some_and(|session| self.revoked_at(&session, now).is_some())
    }

    /// Returns the retained revocations that began at the index `from` or later and match the login.
    pub(super) fn revocations_of<'a>(
        &'a self,
        login: Candidate<'a>,
        from: LogIndex,
    ) -> impl Iterator<Item = &'a Arc<OperationRecord>> {
        (self.operations_on(login, from))
            .filter(|record| matches!(record.action, Action::Revoke(_)))
    }

    /// Whether deleting this key may be the first step of moving a revoked login. `last_read` is the
    /// index that the connection last found under the key.
    pub fn is_late_deletion(
        &self,
        (token, client_id): (&TokenHash, &str),
        last_read: Option<LogIndex>,
        now: Timestamp,
    ) -> bool {
        let Some(login) = self.last_login(token, client_id) else {
            return false;
        };
        let Some(revoked_at) = self.revoked_at(&login, now) else {
            return false;
        };
        let key = key_record(&login);
        if key.metadata.class.renames_keys {
            return false;
        }
        match last_read.filter(|_| key.writer == SessionWriter::ReadsBeforeWrite) {
            Some(index) => index == login.rev,
            None => {
                // A real login reads its key first. If that finds nothing, most frameworks then ignore
                // the key, but Django finds an empty session in place of its database's copy.
                let is_explained = key.was_read
                    && (key.writer.may_reuse_keys() || key.metadata.copy.is_some())
                    && !self.was_just_copied(&login, revoked_at, now);
                !is_explained
                    && now.ms_since(revoked_at) < REQUEST_DURATION_MAX_MS
                    && (self.session_by_token(token)).is_some_and(|newest| newest.rev == login.rev)
            }
        }
    }

    /// Whether the revoked login's user has just appeared under a new key without a login page.
    fn was_just_copied(&self, login: &Session, revoked_at: Timestamp, now: Timestamp) -> bool {
        let user = UserHash::for_user(login.user_id.as_deref());
        (self.active_user_sessions(user, login.rev, now).rev())
            .take_while(|new| {
                new.started_at >= revoked_at && now.ms_since(new.started_at) < KEY_CHANGE_MAX_MS
            })
            .any(|new| {
                (&new.user_id, &new.client_id) == (&login.user_id, &login.client_id)
                    && key_record(&new).metadata.may_be_copied
            })
    }

    /// Whether a revocation of a user, or of many sessions, has begun at this index or later.
    pub fn has_revoked_since(&self, index: LogIndex) -> bool {
        (self.tables.operations.values().rev())
            .take_while(|record| record.index >= index)
            .any(|record| matches!(record.action, Action::Revoke(_)))
    }

    /// Checks a save that would start a login.
    pub(super) fn continues_revoked_login(
        &self,
        put: &StoreSession,
        now: Timestamp,
    ) -> Option<LateSave> {
        let user = put.user_id.as_deref()?;
        let moved = put.metadata.moved_from;
        if let Some(login) = moved.and_then(|moved| self.session_by_rev(moved.rev)) {
            if login.user() == user && self.revoked_at(&login, now).is_some() {
                return Some(LateSave::new_key(Some(login)));
            }
            if put.condition == PutCondition::Moved {
                return None;
            }
        }
        // The index of the first entry after the request found its new key empty.
        let since = moved
            .filter(|moved| moved.rev == 0)
            .map(|moved| moved.since);
        let has_recent_revocation = (self.tables.operations.values().next_back())
            .is_some_and(|record| now.ms_since(record.at) < KEY_CHANGE_MAX_MS);
        if since.is_none() && !has_recent_revocation {
            return None;
        }
        let mut ended = self.recently_ended_logins(user, &put.client_id, now);
        // A new `login_id` shows that the save doesn't continue a login that had another one.
        ended.retain(|(login, _)| put.login_field().is_none() || login.login().is_none());
        let tags = put.metadata.tags.as_deref().unwrap_or_default();
        let found = ended.iter().find(|(login, end)| {
            let is_revoked_since =
                |since| end.index >= since && !is_logout(end) && login.tags == tags;
            since.is_some_and(is_revoked_since) || self.was_revoked_between_keys(login, end, now)
        });
        if let Some((login, _)) = found {
            return Some(LateSave::new_key(Some(login.clone())));
        }
        let login = Candidate {
            user_id: Some(user),
            tags,
            provider: put.metadata.link.as_ref().map(|link| link.client),
            application: &put.client_id,
            started_at: ended
                .iter()
                .map(|(login, _)| login.started_at)
                .min()
                .or(Some(now)),
        };
        let is_revoked = self.revocations_of(login, since?).next().is_some();
        is_revoked.then(|| LateSave::new_key(ended.into_iter().next().map(|(login, _)| login)))
    }

    /// Whether a revocation has just found this login deleted, as it is while it moves to a new key.
    fn was_revoked_between_keys(&self, login: &Session, end: &SessionEnd, now: Timestamp) -> bool {
        let is_close =
            |at: Timestamp| at.ms_since(end.at).max(now.ms_since(at)) < KEY_CHANGE_MAX_MS;
        end.is_deletion() && self.revoked_at(login, now).is_some_and(is_close)
    }

    /// Returns the user's logins that a running request may have read before they were deleted or
    /// revoked, newest first.
    fn recently_ended_logins(
        &self,
        user: &str,
        client_id: &str,
        now: Timestamp,
    ) -> Vec<(Arc<Session>, SessionEnd)> {
        (self
            .newest_user_revs(user, true, LogIndex::MAX, LISTED_SESSIONS_MAX)
            .into_iter())
        .filter_map(|rev| self.session_by_rev(rev))
        .filter(|login| login.user() == user && login.client_id == client_id)
        .filter_map(|login| match self.session_status(&login, now) {
            SessionStatus::Ended(end) => Some((login, end)),
            SessionStatus::Active | SessionStatus::Expired(_) => None,
        })
        .filter(|(_, end)| matches!(end.cause, EndCause::Revoked(_)))
        .filter(|(_, end)| now.ms_since(end.at) < REQUEST_DURATION_MAX_MS)
        .collect()
    }
}
