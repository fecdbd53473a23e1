//! Queries about sessions under keys of an application, and about the data beside sessions.

use super::State;
use super::rows::SessionData;
use crate::command::StoredVersion;
use crate::domain::{LogIndex, Moment, Session, SessionStatus, SessionWriter, TokenHash};
use std::sync::Arc;

/// How many sessions one search visits at most, because writers wait meanwhile.
const VISITED_MAX: usize = 5_000;

impl State {
    /// The data beside the session that started at `rev`.
    #[must_use]
    pub fn data(&self, rev: LogIndex) -> Option<SessionData> {
        self.tables.data.get(rev)
    }

    /// The session under a key of an application, if it is active at `now`.
    #[must_use]
    pub fn active_by_token(&self, token: &TokenHash, now: Moment) -> Option<Arc<Session>> {
        self.session_by_token(token)
            .filter(|session| self.session_status(session, now) == SessionStatus::Active)
    }

    /// The version of the session under a key; `None` if none is active at `now`.
    #[must_use]
    fn stored_version(&self, token: &TokenHash, now: Moment) -> Option<StoredVersion> {
        let session = self.active_by_token(token, now)?;
        let data = self.data(session.rev).map_or(0, |data| data.version);
        Some(StoredVersion::new(&session, data))
    }

    /// Whether these keys have these versions at `now`.
    #[must_use]
    pub fn has_versions(&self, read: &[(TokenHash, Option<StoredVersion>)], now: Moment) -> bool {
        read.iter()
            .all(|(token, version)| self.stored_version(token, now) == *version)
    }

    /// The sessions under a key that have the users of this application, newest first. A login that
    /// has ended in another application says nothing about these users.
    pub(super) fn sessions_under(
        &self,
        token: &TokenHash,
        client_id: &str,
    ) -> impl Iterator<Item = Arc<Session>> {
        self.sessions_by_token(token)
            .filter(move |session| self.share_users(&session.client_id, client_id))
    }

    /// Whether the state knows a session under a key, active or ended, that has the users of this
    /// application.
    #[must_use]
    pub fn has_had_session(&self, token: &TokenHash, client_id: &str) -> bool {
        self.sessions_under(token, client_id).next().is_some()
    }

    /// Whether a read of this key must be recorded before it is answered. It then decides whether a
    /// later write under the key is late.
    #[must_use]
    pub fn must_note_read(&self, token: &TokenHash, client_id: &str, now: Moment) -> bool {
        let mut is_empty = true;
        self.sessions_under(token, client_id).any(|session| {
            if self.session_status(&session, now) == SessionStatus::Active {
                is_empty = false;
                return false;
            }
            needs_note(&session, is_empty)
        })
    }

    /// Whether a login of this user has ended under a key that is empty at `now`. A change of it is
    /// late.
    #[must_use]
    pub fn login_has_ended(
        &self,
        token: &TokenHash,
        client_id: &str,
        user_id: Option<&str>,
        now: Moment,
    ) -> bool {
        self.active_by_token(token, now).is_none()
            && self
                .sessions_under(token, client_id)
                .filter(|session| session.user_id.is_some() || session.ended.is_some())
                .any(|session| session.user_id.as_deref() == user_id)
    }

    /// The sessions under keys of an application that `is_wanted` accepts, oldest first: those with a
    /// start index from `from` on, at most `most`. Also returns the index at which to continue.
    #[must_use]
    pub fn stored_page(
        &self,
        is_wanted: impl Fn(&Session) -> bool,
        now: Moment,
        from: LogIndex,
        most: usize,
    ) -> (Vec<(Arc<Session>, SessionData)>, Option<LogIndex>) {
        let mut found = Vec::new();
        for (visited, data) in self.tables.data.range(from..).enumerate() {
            if found.len() == most || visited == VISITED_MAX {
                return (found, Some(data.rev));
            }
            let session = self.session_by_rev(data.rev).filter(|session| {
                is_wanted(session) && self.session_status(session, now) == SessionStatus::Active
            });
            if let Some(session) = session.filter(|_| data.name.is_some()) {
                found.push((session, data));
            }
        }
        (found, None)
    }

    /// How many bytes the data beside all sessions has.
    #[must_use]
    pub fn data_bytes(&self) -> u64 {
        self.indexes.data_bytes
    }

    /// How many sessions visitors have who have not logged in.
    #[must_use]
    pub fn visitors(&self) -> u64 {
        self.indexes.visitors.len() as u64
    }
}

/// Whether an ended session must learn that its key was read. `is_empty`: the key has no session.
pub(super) fn needs_note(session: &Session, is_empty: bool) -> bool {
    let writer = session
        .own_key
        .map_or(SessionWriter::Unknown(()), |key| key.writer);
    let counts = match writer {
        SessionWriter::ReadsOnItsConnection(()) | SessionWriter::NewKeyAtLogin(()) => false,
        SessionWriter::NewKeyIfEmpty(()) => !is_empty,
        SessionWriter::Unknown(()) => true,
    };
    counts && !session.own_key.is_some_and(|key| key.was_read)
}
