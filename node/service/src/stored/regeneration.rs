//! Follows a login through PHP's `session_regenerate_id()`.
//!
//! PHP deletes or saves the old key, reconnects, locks and reads the new key, and saves it when the
//! request ends. Only the user and the timing connect the two keys, so each node remembers which
//! logins its clients have just closed.

use super::handle::StoredSessions;
use crate::service::closed_sessions::{RECONNECT_MAX_MS, Read};
use curfew_model::domain::{LogIndex, TokenHash};
use curfew_state::REQUEST_DURATION_MAX_MS;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

impl StoredSessions<'_> {
    pub(super) fn hash_user(self, user_id: &str) -> u64 {
        BuildHasherDefault::<DefaultHasher>::new().hash_one((self.application(), user_id))
    }

    pub(super) fn last_read(self, token: &TokenHash) -> Option<Read> {
        self.recent_reads?.borrow().get(token)
    }

    /// Records that the connection has saved or deleted the session that it read.
    pub(super) fn record_close(self, read: Read) {
        let retention_ms = match self.call.state().policy().session_max_age_ms {
            Some(_) => REQUEST_DURATION_MAX_MS,
            None => RECONNECT_MAX_MS,
        };
        let service = self.call.service;
        service
            .closed_sessions
            .push(read, retention_ms, &service.clock);
    }

    /// Whether a login may be between its old key and its new one.
    pub(super) fn may_be_regenerating(self) -> bool {
        self.call
            .service
            .closed_sessions
            .find_login(self.call.service.clock.boot(), |_| true)
            .is_some()
    }

    /// Returns the login that is moving to this key, if its maximum age must move with it.
    pub(super) fn regenerated_login(self, token: &TokenHash, user_id: &str) -> Option<LogIndex> {
        self.call.state().policy().session_max_age_ms?;
        if self
            .call
            .state()
            .has_session_history(token, self.application())
        {
            return None;
        }
        let user = self.hash_user(user_id);
        self.call
            .service
            .closed_sessions
            .find_login(self.last_read(token)?.at, |other| other == user)
    }
}
