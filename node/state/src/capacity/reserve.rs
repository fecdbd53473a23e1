//! Decides which writes may use the capacity that is reserved for logouts.

use super::Resource;
use crate::limits::{CONSOLE_SESSIONS_RESERVED, LOCKS_RESERVED};
use crate::{DiskUse, State};
use curfew_model::command::{Command, NonSessionChange, Start, StoreSession, StoredWrite};
use curfew_model::domain::{CONSOLE_CLIENT_ID, StoredSessionKey, Timestamp};

impl State {
    /// Whether the command may be a logout, a step toward one, or an operator's remedy for a full
    /// cluster.
    pub fn may_use_reserve(&self, command: &Command, now: Timestamp) -> bool {
        let is_needed_for_logout = match command {
            Command::Start(start) => self.is_exempt_from_limits(start, None),
            Command::StoreSession(put) => put.metadata.is_login_lock || self.ends_login(put, now),
            Command::WritePlain(write) => {
                matches!(&write.change, NonSessionChange::Set(set) if set.is_login_lock)
            }
            Command::Transaction(transaction) => transaction
                .writes
                .iter()
                .any(|write| self.is_logout(write, now)),
            _ => false,
        };
        is_needed_for_logout || self.disk_use(command, now) <= DiskUse::PossibleLogout
    }

    /// Whether the application may exceed the limits to lock a key that has no session yet.
    pub fn has_lock_reserve(&self, application: &str) -> bool {
        self.indexes.usage.login_locks(application) < LOCKS_RESERVED
    }

    /// Whether the write ends a session, or may end a login whose user is unknown.
    pub fn is_logout(&self, write: &StoredWrite, now: Timestamp) -> bool {
        match write {
            StoredWrite::NonSession(_) => false,
            StoredWrite::Store(put) if self.ends_login(put, now) => true,
            _ => self.write_disk_use(write, now) <= DiskUse::PossibleLogout,
        }
    }

    /// Whether the save removes or changes the user of an active login.
    pub fn ends_login(&self, put: &StoreSession, now: Timestamp) -> bool {
        let session = self.active_session_by_token(&put.token, now);
        !put.metadata.is_unreadable
            && session.is_some_and(|old| old.user_id.is_some() && old.user_id != put.user_id)
    }

    /// Whether a logout may depend on this new session: an application's lock on the login, or the
    /// console session of the operator who revokes it.
    pub(crate) fn is_exempt_from_limits(
        &self,
        start: &Start,
        key: Option<StoredSessionKey>,
    ) -> bool {
        let console_sessions = || {
            self.indexes
                .usage
                .held_by(CONSOLE_CLIENT_ID, Resource::Sessions)
        };
        key.is_some_and(|key| key.metadata.is_login_lock)
            || start.client_id == CONSOLE_CLIENT_ID
                && console_sessions().all() < CONSOLE_SESSIONS_RESERVED
                && self.reserves_capacity()
    }
}
