//! Detects users who are logged in again after a revocation, through a remember-me cookie or under
//! the revoked session's key. A reused key can mean that an in-flight request undid the revocation.

use crate::State;
use crate::apply::Entry;
use crate::queries::late_saves::key_record;
use curfew_model::command::{PutCondition, StoreSession};
use curfew_model::domain::{
    AuditRecord, EndCause, EndReason, LOGIN_RETURNED, Session, SessionEnd, SessionWriter,
};
use std::sync::Arc;

/// Writes this close together are assumed to come from one request. At login, a framework may save
/// an anonymous session under a new key and then add the user.
pub(super) const SAME_REQUEST_MAX_MS: u64 = 2_000;
/// A value with a shorter TTL is assumed to be a lock rather than a login.
const LOGIN_TTL_MIN_MS: u64 = 300_000;
/// How many of a user's sessions are searched for a revocation.
const USER_SESSION_SCAN_MAX: usize = 100;

impl State {
    /// Returns whether an unparsable value may be an encrypted login. The value must have a long
    /// TTL. Also, none of the application's recent sessions may have had a readable user ID.
    pub(super) fn may_be_encrypted_login(&self, application: &str, ttl_ms: Option<u64>) -> bool {
        ttl_ms.is_some_and(|ms| ms >= LOGIN_TTL_MIN_MS)
            && self.detects_returned_logins()
            && !self.has_visible_users(application)
    }

    /// Finds the revoked login that this write would restore by creating a session.
    pub(super) fn find_revoked_login(
        &self,
        entry: Entry,
        put: &StoreSession,
    ) -> Option<Arc<Session>> {
        if let Some(user) = put
            .user_id
            .as_deref()
            .filter(|_| put.metadata.is_remembered)
        {
            return self.find_externally_revoked_login(entry, user, &put.client_id);
        }
        let is_revoked = |session: &Session| {
            (session.ended.as_ref()).is_some_and(|end| matches!(end.cause, EndCause::Revoked(_)))
        };
        let may_be_login = put.user_id.is_some()
            || put.metadata.is_unreadable
                && !self.acquires_lock(put)
                && put.writer == SessionWriter::Unknown
                && self.may_be_encrypted_login(&put.client_id, put.lifetime.ms());
        let is_login = may_be_login && put.condition != PutCondition::Moved;
        (is_login && self.detects_returned_logins()).then_some(())?;
        self.sessions_for_key(&put.token, &put.client_id)
            .find(|session| session.user_id == put.user_id && is_revoked(session))
    }

    /// Finds a session of this user that was revoked from outside its application. Unlike a normal
    /// logout, such a revocation leaves the remember-me cookie in place.
    fn find_externally_revoked_login(
        &self,
        entry: Entry,
        user: &str,
        application: &str,
    ) -> Option<Arc<Session>> {
        let is_revoked = |end: SessionEnd| matches!(end.cause, EndCause::Revoked(revoked) if !matches!(revoked.reason, Some(EndReason::Logout | EndReason::Replaced)));
        self.list_user_sessions(user, false, entry.at, None, USER_SESSION_SCAN_MAX)
            .into_iter()
            .filter(|session| session.client_id == application)
            .rfind(|session| {
                self.resolve_session_end(entry, session)
                    .is_some_and(is_revoked)
            })
    }

    /// Whether a write is a login under a key that the browser did not have before. Recorded
    /// only for frameworks that may reuse keys.
    pub(super) fn is_login_with_new_key(&self, entry: Entry, put: &StoreSession) -> bool {
        let knows_writers = self.knows_key_reusing_writers();
        let is_unknown = put.writer == SessionWriter::Unknown;
        let is_from_earlier_request = |session: Arc<Session>| {
            session.user_id.is_some()
                || entry.at.ms_since(session.started_at) > SAME_REQUEST_MAX_MS
                || knows_writers && (session.version > 1 || !is_unknown)
        };
        put.user_id.is_some()
            && (is_unknown || knows_writers && put.writer.may_reuse_keys())
            && put.condition != PutCondition::Import
            && self.detects_returned_logins()
            && !self
                .sessions_for_key(&put.token, &put.client_id)
                .any(is_from_earlier_request)
    }

    pub(super) fn audit_relogin(&mut self, entry: Entry, revoked: &Session, new: &Session) {
        let source = if key_record(new).metadata.is_remembered {
            "from a remember-me cookie after"
        } else {
            "under the key of"
        };
        self.append_audit(vec![AuditRecord {
            at: entry.at,
            key_name: new.client_id.clone(),
            key_id: None,
            client: "-".to_owned(),
            method: "REDIS".to_owned(),
            path: "SET".to_owned(),
            target: Some(format!("session_id {}", new.id)),
            reason: Some(format!("a login {source} the revoked {}", revoked.id)),
            request_id: "-".to_owned(),
            status: 200,
            code: Some(LOGIN_RETURNED.to_owned()),
            count: 1,
        }]);
    }
}
