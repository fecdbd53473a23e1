//! Reports a login that reappears after a revocation, either from a remember-me cookie or under the
//! revoked key. The latter may be a late save that is indistinguishable from a real login.

use super::own_key::DELETED;
use crate::State;
use crate::apply::Entry;
use crate::queries::late_saves::{REPLACED, own_key};
use curfew_model::codec::{PLAIN_KEYS_LEVEL, QUARANTINE_LEVEL};
use curfew_model::command::{PutCondition, StoreSession};
use curfew_model::domain::{AuditRecord, Cause, Ending, LOGIN_RETURNED, Session, SessionWriter};
use std::sync::Arc;

/// Writes this close together are assumed to come from one request. At login, a framework may save
/// an anonymous session under a new key and then add the user.
pub(super) const SAME_REQUEST_MAX_MS: u64 = 2_000;
/// A value with a shorter TTL is assumed to be a lock rather than a login.
const LOGIN_LIFE_MIN_MS: u64 = 300_000;
/// How many of a user's sessions are searched for a revocation.
const USER_SESSIONS_MAX: usize = 100;

impl State {
    /// Whether an unreadable value may be a login. This is assumed only if none of the
    /// application's sessions has a visible user, which suggests encryption.
    pub(super) fn may_be_encrypted_login(&self, application: &str, ttl_ms: Option<u64>) -> bool {
        ttl_ms.is_some_and(|ms| ms >= LOGIN_LIFE_MIN_MS)
            && self.has_level(PLAIN_KEYS_LEVEL)
            && !self.has_visible_users(application)
    }

    /// Finds the revoked login that this write would restore by creating a session.
    pub(super) fn revoked_login_of(
        &self,
        entry: Entry,
        put: &StoreSession,
    ) -> Option<Arc<Session>> {
        if let Some(user) = put.user_id.as_deref().filter(|_| put.facts.is_remembered) {
            return self.revoked_elsewhere(entry, user, &put.client_id);
        }
        let is_revoked = |it: &Session| {
            (it.ended.as_ref()).is_some_and(|it| matches!(it.cause, Cause::Revoked(_)))
        };
        let may_be_login = put.user_id.is_some()
            || put.facts.is_unreadable
                && !self.takes_lock(put)
                && put.writer == SessionWriter::Unknown(())
                && self.may_be_encrypted_login(&put.client_id, put.lifetime.ms());
        let is_login = may_be_login && put.condition != PutCondition::Moved(());
        (is_login && self.has_level(PLAIN_KEYS_LEVEL)).then_some(())?;
        self.sessions_under(&put.token, &put.client_id)
            .find(|it| it.user_id == put.user_id && is_revoked(it))
    }

    /// Finds a login of this user that was revoked by something other than its own application's
    /// logout, which would have cleared the remember-me cookie.
    fn revoked_elsewhere(
        &self,
        entry: Entry,
        user: &str,
        application: &str,
    ) -> Option<Arc<Session>> {
        let is_revoked = |ending: Ending| matches!(ending.cause, Cause::Revoked(revoked) if !matches!(revoked.reason.as_deref(), Some(DELETED | REPLACED)));
        self.sessions_of_user(user, false, entry.at, None, USER_SESSIONS_MAX)
            .into_iter()
            .filter(|session| session.client_id == application)
            .rfind(|session| self.ending_of(entry, session).is_some_and(is_revoked))
    }

    /// Whether a write is a login under a key that the browser did not have before. This is recorded
    /// only for frameworks that may reuse keys.
    pub(super) fn shows_new_key(&self, entry: Entry, put: &StoreSession) -> bool {
        let has_level = self.has_level(QUARANTINE_LEVEL);
        let is_unknown = put.writer == SessionWriter::Unknown(());
        let is_from_earlier_request = |session: Arc<Session>| {
            session.user_id.is_some()
                || entry.at.ms_since(session.started_at) > SAME_REQUEST_MAX_MS
                || has_level && (session.version > 1 || !is_unknown)
        };
        put.user_id.is_some()
            && (is_unknown || has_level && put.writer.may_reuse_keys())
            && put.condition != PutCondition::Import(())
            && self.has_level(PLAIN_KEYS_LEVEL)
            && !self
                .sessions_under(&put.token, &put.client_id)
                .any(is_from_earlier_request)
    }

    pub(super) fn audit_return(&mut self, entry: Entry, revoked: &Session, new: &Session) {
        let how = match own_key(new).notes.is_remembered {
            true => "from a remember-me cookie after",
            false => "under the key of",
        };
        self.append_audit(vec![AuditRecord {
            at: entry.at,
            key_name: new.client_id.clone(),
            key_id: None,
            client: "-".to_owned(),
            method: "REDIS".to_owned(),
            path: "SET".to_owned(),
            target: Some(format!("session_id {}", new.id)),
            reason: Some(format!("a login {how} the revoked {}", revoked.id)),
            request_id: "-".to_owned(),
            status: 200,
            code: Some(LOGIN_RETURNED.to_owned()),
            count: 1,
        }]);
    }
}
