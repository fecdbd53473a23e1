//! Reports a login that reuses the key of the same user's revoked login. It may be a late save that
//! no rule could distinguish from a real login.

use crate::State;
use crate::apply::Entry;
use curfew_model::codec::PLAIN_KEYS_LEVEL;
use curfew_model::command::{PutCondition, StoreSession};
use curfew_model::domain::{AuditRecord, Cause, LOGIN_RETURNED, Session, SessionWriter};
use std::sync::Arc;

/// A framework that changes its key at a login may store the visitor under the new key first. It stores
/// the user within this time, milliseconds.
const SAME_REQUEST_MAX_MS: u64 = 2_000;
/// A value that lives for less than this is a lock, and no login, milliseconds.
const LOGIN_LIFE_MIN_MS: u64 = 300_000;

impl State {
    /// Whether a value that Curfew cannot read may be a login. In an application that encrypts its sessions,
    /// Curfew sees no user at all.
    pub(super) fn may_be_encrypted_login(&self, application: &str, ttl_ms: Option<u64>) -> bool {
        ttl_ms.is_some_and(|ms| ms >= LOGIN_LIFE_MIN_MS)
            && self.has_level(PLAIN_KEYS_LEVEL)
            && self.stored_in(application).with_user == 0
    }

    /// The revoked login that this write brings back, if it starts a session.
    pub(super) fn revoked_login_of(&self, put: &StoreSession) -> Option<Arc<Session>> {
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

    /// Whether a write is a login under a key that the browser did not have before. Only an unknown
    /// framework needs that noted.
    pub(super) fn shows_new_key(&self, entry: Entry, put: &StoreSession) -> bool {
        let is_older = |it: Arc<Session>| {
            it.user_id.is_some() || entry.at.ms_since(it.started_at) > SAME_REQUEST_MAX_MS
        };
        put.user_id.is_some()
            && put.writer == SessionWriter::Unknown(())
            && put.condition != PutCondition::Import(())
            && self.has_level(PLAIN_KEYS_LEVEL)
            && !self
                .sessions_under(&put.token, &put.client_id)
                .any(is_older)
    }

    pub(super) fn audit_return(&mut self, entry: Entry, revoked: &Session, new: &Session) {
        self.append_audit(vec![AuditRecord {
            at: entry.at,
            key_name: new.client_id.clone(),
            key_id: None,
            client: "-".to_owned(),
            method: "REDIS".to_owned(),
            path: "SET".to_owned(),
            target: Some(format!("session_id {}", new.id)),
            reason: Some(format!(
                "a login under the key of the revoked {}",
                revoked.id
            )),
            request_id: "-".to_owned(),
            status: 200,
            code: Some(LOGIN_RETURNED.to_owned()),
            count: 1,
        }]);
    }
}
