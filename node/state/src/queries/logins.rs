//! Finds the keys of a login that has the login field, and the revocations that it must not outlive.

use super::operations::Candidate;
use crate::State;
use crate::limits::STORED_TOMBSTONE_RETENTION_MIN_MS;
use crate::rows::OperationRecord;
use crate::rows::logins::Login;
use curfew_model::command::{Selection, StoreSession};
use curfew_model::domain::{LogIndex, LoginId, Session, Timestamp};
use std::sync::Arc;

impl State {
    /// Whether a login with this ID has a key, or had one for as long as late saves are blocked.
    pub fn knows_login(&self, id: LoginId) -> bool {
        self.indexes.logins.contains_key(&id)
    }

    pub(crate) fn login(&self, id: LoginId) -> Option<&Arc<Login>> {
        self.tables.logins.get(*self.indexes.logins.get(&id)?)
    }

    pub(crate) fn login_of(&self, session: &Session) -> Option<&Arc<Login>> {
        self.tables.logins.get(session.login()?.key)
    }

    /// How long a revocation stops the logins that it selected from coming back.
    pub(crate) fn login_retention_ms(&self) -> u64 {
        (self.policy().tombstone_retention_ms).max(STORED_TOMBSTONE_RETENTION_MIN_MS)
    }

    /// Returns the `rev` of each of a login's live sessions or tombstones, oldest first.
    pub(crate) fn login_revs(
        &self,
        login: LogIndex,
        is_live: bool,
    ) -> impl DoubleEndedIterator<Item = LogIndex> {
        let keys = (login, is_live, 0)..=(login, is_live, LogIndex::MAX);
        self.indexes.by_login.range(keys).map(|(.., rev)| *rev)
    }

    /// Returns the session of the login's most recent key, even if it has ended.
    pub(crate) fn newest_key(&self, login: LogIndex) -> Option<Arc<Session>> {
        let newest = [true, false].map(|is_live| self.login_revs(login, is_live).next_back());
        self.session_by_rev(newest.into_iter().max()??)
    }

    /// Returns the `rev` of each live session that belongs to the same login as this one.
    pub(crate) fn live_keys(&self, session: &Session) -> Vec<LogIndex> {
        match session.login() {
            Some(login) => self.login_revs(login.key, true).collect(),
            None => Vec::from_iter(session.ended.is_none().then_some(session.rev)),
        }
    }

    /// Whether a save updates the key's session instead of replacing it. A session can gain a field.
    pub fn keeps_session(&self, session: &Session, put: &StoreSession) -> bool {
        let has_same_login =
            |login: &Arc<Login>| put.login_field().is_some_and(|field| field.id == login.id);
        session.user_id == put.user_id
            && (put.metadata.is_unreadable || self.login_of(session).is_none_or(has_same_login))
    }

    /// Returns the login of the session that a selection leaves out.
    pub(crate) fn excepted_login(&self, selection: &Selection) -> Option<LogIndex> {
        Some(self.session(&selection.except_session_id?)?.login()?.key)
    }

    /// Whether a revocation since the login became known selects the field in this save. A tag is
    /// judged by the save, because the request may have switched to it in the meantime.
    pub(super) fn is_field_revoked(
        &self,
        login: &Login,
        put: &StoreSession,
        now: Timestamp,
    ) -> bool {
        let saved = Candidate {
            user_id: put.user_id.as_deref(),
            tags: put.metadata.tags.as_deref().unwrap_or_default(),
            provider: put.metadata.link.as_ref().map(|link| link.client),
            application: &put.client_id,
            started_at: Some(login.started_at),
        };
        let actor = put.actor().map(|actor| Candidate {
            user_id: Some(&actor.user_id),
            ..saved
        });
        // A staff member may begin to impersonate a user who was revoked earlier.
        let had_user = |record: &&Arc<OperationRecord>| {
            let mut earlier = (login.fields.iter()).filter(|field| field.since < record.index);
            actor.is_none()
                || record.selection.whole_user().is_none()
                || earlier.any(|field| saved.user_id == Some(&field.user_id))
        };
        let revocations = |candidate| self.revocations_of(candidate, login.known_since + 1);
        let mut selecting =
            (revocations(saved).filter(had_user)).chain(actor.into_iter().flat_map(revocations));
        // This also covers the revocations that aren't operations, such as a restore.
        let repeats_revoked_key = |key: Arc<Session>| {
            key.user_id == put.user_id
                && key.tags.iter().all(|tag| saved.tags.contains(tag))
                && self.revoked_at(&key, now).is_some()
        };
        login.is_revoked
            || selecting.any(|record| record.except_login != Some(login.key))
            || self.newest_key(login.key).is_some_and(repeats_revoked_key)
    }
}
