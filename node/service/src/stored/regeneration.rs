//! Follows a login through PHP's `session_regenerate_id()`. See `actors/closed_keys.rs` for the rule.

use super::handle::StoredSessions;
use super::transaction_draft::ActiveSession;
use crate::actors::closed_keys::{Continuation, Found, RECONNECT_MAX_MS, Read};
use curfew_model::command::{ClosedKey, Command};
use curfew_model::domain::TokenHash;
use std::sync::PoisonError;

impl StoredSessions<'_> {
    pub(super) fn last_read(self, token: &TokenHash) -> Option<Read> {
        self.recent_reads?.borrow().get(token)
    }

    /// Records that the connection has saved or deleted the key that it read.
    pub(super) fn record_close(self, read: Option<Read>) {
        if read.is_some_and(|read| read.found == Found::Login) {
            let service = self.call.service;
            let closed_at = service.login_closed_at.lock();
            *closed_at.unwrap_or_else(PoisonError::into_inner) = Some(service.clock.boot());
        }
    }

    /// Whether a login may be between its old key and its new one.
    pub(super) fn may_be_regenerating(self) -> bool {
        let service = self.call.service;
        let closed_at = *service
            .login_closed_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        closed_at.is_some_and(|at| service.clock.boot().ms_since(at) <= RECONNECT_MAX_MS)
    }

    /// Tells every node about a save that needed no write. PHP normally just renews an unchanged
    /// session, so it is probably regenerating the ID.
    pub(super) async fn announce_unchanged_save(self, current: &ActiveSession, value: &[u8]) {
        if self.tracks_closed_keys()
            && let Some(key) = ClosedKey::for_session(&current.session, value, false)
        {
            Box::pin(self.announce(key)).await;
        }
    }

    /// Tells every node about the deletion of a key that this connection found empty, which is how
    /// the first request of a browser logs in.
    pub(super) async fn announce_empty_deletion(self, read: Option<Read>) {
        if let Some(read) = read.filter(|read| read.found == Found::Nothing)
            && self.tracks_closed_keys()
        {
            let key = ClosedKey {
                application: self.application().to_owned(),
                user_id: None,
                rev: read.index,
                is_deleted: true,
            };
            Box::pin(self.announce(key)).await;
        }
    }

    fn tracks_closed_keys(self) -> bool {
        let state = self.call.state();
        state.policy().session_max_age_ms.is_some() && self.draft.is_none()
    }

    /// The client's command has succeeded, so a failure is only logged.
    async fn announce(self, key: ClosedKey) {
        if let Err(problem) = self.write_before_read(Command::NoteClosedKey(key)).await {
            let error = problem.detail();
            tracing::debug!(error, "a closed key was not recorded");
        }
    }

    /// Returns the login that is moving to this key, if its maximum age must move with it.
    pub(super) fn regenerated_login(
        self,
        token: &TokenHash,
        user_id: &str,
        value: &[u8],
    ) -> Continuation {
        let state = self.call.state();
        if state.policy().session_max_age_ms.is_none()
            || state.has_session_history(token, self.application())
        {
            return Continuation::default();
        }
        // A proxy may have sent the read over a different connection.
        let opened = self.last_read(token).unwrap_or(Read {
            index: state.last_applied() + 1,
            at: self.call.service.clock.boot(),
            found: Found::Nothing,
        });
        drop(state);
        let has_same_value = |rev| {
            let data = self.call.state().session_data(rev);
            data.is_some_and(|data| *data.data.0 == *value)
        };
        let closed = self.call.service.actors.closed_keys();
        closed.find_login(self.application(), user_id, opened, has_same_value)
    }
}
