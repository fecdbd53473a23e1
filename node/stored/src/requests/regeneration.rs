//! Connects a PHP login's new key to what its request has read.

use crate::handle::StoredSessions;
use crate::requests::closed_keys::{Continuation, RECONNECT_MAX_MS};
use crate::requests::recent_reads::{Found, Read};
use crate::transaction_draft::ActiveSession;
use curfew_model::command::{CloseKind, ClosedKey, Command, MovedLogin};
use curfew_model::domain::TokenHash;
use curfew_state::REQUEST_DURATION_MAX_MS;

impl StoredSessions<'_> {
    pub(crate) fn last_read(self, token: &TokenHash) -> Option<Read> {
        self.recent_reads?.borrow().get(token)
    }

    /// Records that the connection's request is done with the logins under the matching keys.
    pub(crate) fn close_reads(self, matches: impl Fn(&TokenHash) -> bool) {
        if let Some(reads) = self.recent_reads {
            reads.borrow_mut().close(matches);
        }
    }

    /// Records that the connection has saved or deleted the key that it read.
    pub(crate) fn record_close(self, read: Option<Read>) {
        if read.is_some_and(|read| matches!(read.found, Found::Login | Found::ClosedLogin)) {
            *self.store.login_closed_at.lock() = Some(self.call.service.clock.boot());
        }
    }

    /// Whether a login may be between its old key and its new one.
    pub(crate) fn may_be_regenerating(self) -> bool {
        let closed_at = *self.store.login_closed_at.lock();
        closed_at.is_some_and(|at| self.call.service.clock.boot().ms_since(at) <= RECONNECT_MAX_MS)
    }

    /// Announces a save that needed no write. PHP normally just renews an unchanged session, so it
    /// may be regenerating the ID.
    pub(crate) async fn announce_unchanged_save(self, current: &ActiveSession, value: &[u8]) {
        let has_limits = self.call.state().has_limits_to_carry(&current.session);
        if has_limits && let Some(key) = ClosedKey::for_session(&current.session, value, false) {
            Box::pin(self.announce(key)).await;
        }
    }

    /// Announces the deletion of a key that this connection found empty. That is how a browser's first
    /// request logs in, and how a request changes its ID for the second time.
    pub(crate) async fn announce_empty_key(self, read: Read) {
        let kind = match self.call.state() {
            state if state.drops_only_on_evidence() && state.has_revoked_since(read.index) => {
                CloseKind::Late
            }
            state if state.policy().session_max_age_ms.is_some() => CloseKind::Ordinary,
            _ => return,
        };
        let page = ClosedKey {
            application: self.application().to_owned(),
            user_id: None,
            rev: read.index,
            is_deleted: true,
            kind,
        };
        Box::pin(self.announce(page)).await;
    }

    /// The client's command has succeeded, so a failure is only logged.
    async fn announce(self, key: ClosedKey) {
        if self.draft.is_none()
            && let Err(problem) = self.write_before_read(Command::NoteClosedKey(key)).await
        {
            let error = problem.detail();
            tracing::debug!(error, "a closed key was not recorded");
        }
    }

    /// Returns what a PHP request has read, if it saves this user under a key where it found no session.
    /// Only a PHP connection serves one request at a time.
    pub(crate) fn moved_login(self, token: &TokenHash, user_id: &str) -> Option<MovedLogin> {
        let read = self.last_read(token);
        if read.is_some_and(|read| read.found != Found::Nothing) {
            return None;
        }
        let state = self.call.state();
        let is_own_login = |read: &Read| {
            self.call.service.clock.boot().ms_since(read.at) < REQUEST_DURATION_MAX_MS
                && (state.session_by_rev(read.index)).is_some_and(|login| login.user() == user_id)
        };
        let (rev, since) = match self.recent_reads?.borrow().open_logins().find(is_own_login) {
            Some(login)
                if state.drops_only_on_evidence()
                    || state.is_revoked(login.index, self.call.now()) =>
            {
                (login.index, login.index)
            }
            Some(_) => return None,
            None => (
                0,
                (self.store.closed_keys).first_read(self.application(), read?),
            ),
        };
        Some(MovedLogin {
            rev,
            since,
            ..MovedLogin::default()
        })
    }

    /// Returns the login that is moving to this key, if its limits must move with it.
    pub(crate) fn regenerated_login(
        self,
        token: &TokenHash,
        user_id: &str,
        value: &[u8],
    ) -> Continuation {
        let state = self.call.state();
        if state.has_session_history(token, self.application()) {
            return Continuation::default();
        }
        let has_max_age = state.policy().session_max_age_ms.is_some();
        drop(state);
        // Some requests don't read their new key, and a proxy may send the read over another connection.
        let opened = self.last_read(token).unwrap_or(Read {
            index: self.call.service.cluster.last_applied() + 1,
            at: self.call.service.clock.boot(),
            found: Found::Nothing,
        });
        let has_same_value = |rev| {
            let data = self.call.state().session_data(rev);
            data.is_some_and(|data| *data.data.0 == *value)
        };
        let found = (self.store.closed_keys).find_login(
            self.application(),
            user_id,
            opened,
            has_same_value,
        );
        // Only a policy's maximum age announces the login pages, which an uncertain result depends on.
        if found.is_uncertain && !has_max_age {
            return Continuation::default();
        }
        found
    }
}
