//! Follows a login to a new key, on its own connection or through `actors/closed_keys`.

use crate::closed_keys::{Continuation, Found, RECONNECT_MAX_MS, Read, SAME_LOGIN_MAX_MS};
use crate::handle::StoredSessions;
use crate::transaction_draft::ActiveSession;
use curfew_model::command::{CloseKind, ClosedKey, Command, MovedLogin, Selector};
use curfew_model::domain::{SessionStatus, SessionWriter, TokenHash};
use curfew_service::error::Problem;
use curfew_state::REQUEST_DURATION_MAX_MS;
use curfew_values::{Writer, is_copy, move_stamp};

impl StoredSessions<'_> {
    /// Records that the application's client picks a node for each connection.
    pub fn record_roaming(self) {
        self.store.closed_keys.add_roaming(self.application());
    }

    pub(crate) fn last_read(self, token: &TokenHash) -> Option<Read> {
        self.recent_reads?.borrow().get(token)
    }

    /// Records that the connection has saved, renewed, or deleted the key that it read.
    pub(crate) fn close_read(self, token: &TokenHash, found: Found) {
        if let Some(reads) = self.recent_reads {
            reads.borrow_mut().close(|key| key == token, found);
        }
    }

    /// Records that the connection's request has saved its session, whichever key it had read.
    pub(crate) fn close_all_reads(self) {
        if let Some(reads) = self.recent_reads {
            reads.borrow_mut().close(|_| true, Found::ClosedLogin);
        }
    }

    /// Records that the connection has saved or deleted the key that it read.
    pub(crate) fn record_close(self, read: Option<Read>) {
        if read.is_some_and(|read| read.found != Found::Nothing && read.found != Found::Anonymous) {
            let service = self.call.service;
            *self.store.login_closed_at.lock() = Some(service.clock.boot());
        }
    }

    /// Remembers if this key's login has ended, which shows that its browser didn't get a new key.
    /// Returns whether the other nodes need to know that.
    pub(crate) fn note_returning_browser(self, token: &TokenHash) -> bool {
        let (service, now) = (self.call.service, self.call.now());
        let state = self.call.state();
        let Some(login) = (state.last_login(token, self.application()))
            .filter(|login| state.session_status(login, now) != SessionStatus::Active)
        else {
            return false;
        };
        let is_php =
            (login.stored_key).is_some_and(|key| key.writer == SessionWriter::ReadsBeforeWrite);
        if let Some(reads) = (self.recent_reads).filter(|_| is_php) {
            reads.borrow_mut().ended_login = Some(login.clone());
        }
        self.store
            .closed_keys
            .awaits_read(login.rev, service.clock.boot())
    }

    /// Whether a login may be between its old key and its new one.
    pub(crate) fn may_be_regenerating(self) -> bool {
        let service = self.call.service;
        let closed_at = *self.store.login_closed_at.lock();
        closed_at.is_some_and(|at| service.clock.boot().ms_since(at) <= RECONNECT_MAX_MS)
    }

    /// Announces a save that needed no write. PHP normally just renews an unchanged session, so it
    /// may be regenerating the ID.
    pub(crate) async fn announce_unchanged_save(self, current: &ActiveSession, value: &[u8]) {
        if let Some(key) = ClosedKey::for_session(&current.session, value, false) {
            let service = self.call.service;
            let may_roam = key.user_id.is_some()
                && self.store.closed_keys.is_roaming(self.application())
                && service.cluster.has_other_members() != Some(false);
            self.announce_close(key, may_roam).await;
        }
    }

    /// Handles a save or a deletion by a request that found its browser's login ended. That is all that
    /// a logout does while a slow request of the same browser moves the login to a new key.
    pub(crate) async fn leave_ended_login(self, is_deleted: bool) -> Result<(), Problem> {
        let reads = self.recent_reads.filter(|_| self.draft.is_none());
        let Some(login) = reads.and_then(|reads| reads.borrow_mut().ended_login.take()) else {
            return Ok(());
        };
        let now = self.call.now();
        // Ordinary concurrent requests also save, so ignore a save that closely follows the deletion.
        let may_log_out = is_deleted
            || (login.ended.as_ref()).is_some_and(|end| now.ms_since(end.at) > SAME_LOGIN_MAX_MS)
                && (login.stored_key).is_some_and(|key| key.metadata.revoked_again_at == 0);
        if may_log_out && self.call.state().may_be_moving(&login, now) {
            Box::pin(self.call.revoke(Selector::Listed(vec![login.rev]), None)).await?;
        }
        if is_deleted {
            let key = ClosedKey {
                kind: CloseKind::Ended,
                ..ClosedKey::new(&login, true)
            };
            self.announce_close(key, true).await;
        }
        Ok(())
    }

    /// Handles the deletion of a key that this connection found empty. That is how a browser's first
    /// request logs in, and how a request regenerates its ID again.
    pub(crate) async fn deleted_empty_key(self, token: &TokenHash, read: Read) {
        let (service, application) = (self.call.service, self.application());
        let is_new = self.call.state().last_login(token, application).is_none();
        let may_carry = is_new && self.store.closed_keys.follows_login(application, read);
        let page = ClosedKey {
            application: application.to_owned(),
            user_id: None,
            rev: read.index,
            is_deleted: true,
            kind: if may_carry {
                CloseKind::Unused(service.clock.boot().us_since(read.at))
            } else {
                CloseKind::Ordinary
            },
        };
        self.announce_close(page, may_carry).await;
    }

    /// Announces a deletion by a request that doesn't know that the login which it read has ended.
    pub(crate) async fn deleted_ended_login(self, read: Read) {
        let now = self.call.now();
        let login = {
            let state = self.call.state();
            (state.session_by_rev(read.index))
                .filter(|login| state.session_status(login, now) != SessionStatus::Active)
        };
        if let Some(login) = login {
            let key = ClosedKey {
                kind: CloseKind::Late,
                ..ClosedKey::new(&login, true)
            };
            self.announce_close(key, true).await;
        }
    }

    /// Tells every node if another one may need to know, or if the policy has a maximum age. Otherwise,
    /// a log entry for each page would cost too much, so only this node is told.
    async fn announce_close(self, key: ClosedKey, is_needed_elsewhere: bool) {
        let has_max_age = self.call.state().policy().session_max_age_ms.is_some();
        let service = self.call.service;
        match self.draft {
            Some(_) => {}
            None if has_max_age || is_needed_elsewhere => Box::pin(self.announce(key)).await,
            None => self
                .store
                .closed_keys
                .push_local(&key, service.clock.boot()),
        }
    }

    /// The client's command has succeeded, so a failure is only logged.
    async fn announce(self, key: ClosedKey) {
        if let Err(problem) = self.write_before_read(Command::NoteClosedKey(key)).await {
            let error = problem.detail();
            tracing::debug!(error, "a closed key was not recorded");
        }
    }

    /// Returns when the request found its new key empty. Some don't look, and a proxy may have sent
    /// the read over a different connection.
    fn opened(self, token: &TokenHash) -> Read {
        self.last_read(token).unwrap_or(Read {
            index: self.call.service.cluster.last_applied() + 1,
            at: self.call.service.clock.boot(),
            found: Found::Nothing,
        })
    }

    /// Returns the login of this user that the request has read under another key, if there is one.
    pub(crate) fn moved_login(
        self,
        token: &TokenHash,
        (user_id, writer): (&str, Writer),
        value: &[u8],
    ) -> Option<MovedLogin> {
        let state = self.call.state();
        let is_first_login = || state.last_login(token, self.application()).is_none();
        // A request that moves a login finds its new key empty.
        let read = self.last_read(token);
        if read.is_some_and(|read| read.found != Found::Nothing) || !is_first_login() {
            return None;
        }
        let is_copy =
            |rev| (state.session_data(rev)).is_some_and(|old| is_copy(&old.data.0, value));
        let is_own_login = |read: &Read| {
            self.call.service.clock.boot().ms_since(read.at) < REQUEST_DURATION_MAX_MS
                && (state.session_by_rev(read.index)).is_some_and(|login| login.user() == user_id)
        };
        // Only a PHP connection serves one request at a time.
        let is_php = writer == Writer::ReadsBeforeWrite;
        let reads = self.recent_reads.filter(|_| is_php);
        if let Some(open) = reads.and_then(|reads| reads.borrow().open_logins().find(is_own_login))
        {
            return Some(MovedLogin {
                rev: open.index,
                since: match open.found {
                    Found::DeletedLogin(index) => index,
                    _ => 0,
                },
                is_same_login: read.is_none() || is_copy(open.index),
                is_guess: false,
                closed_at: 0,
            });
        }
        let closed = &self.store.closed_keys;
        let is_stamped = is_php && move_stamp(value).is_some();
        let (owner, opened) = ((self.application(), user_id), self.opened(token));
        (closed.take_move(owner, opened, is_stamped, is_copy))
            .filter(|moved| is_php || !moved.is_guess)
    }

    /// Returns the login that is moving to this key, if its maximum age must move with it.
    pub(crate) fn regenerated_login(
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
        drop(state);
        let opened = self.opened(token);
        let has_same_value = |rev| {
            let data = self.call.state().session_data(rev);
            data.is_some_and(|data| *data.data.0 == *value)
        };
        let closed = &self.store.closed_keys;
        closed.find_login(self.application(), user_id, opened, has_same_value)
    }
}
