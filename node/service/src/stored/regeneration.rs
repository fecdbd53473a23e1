//! Follows a login through PHP's `session_regenerate_id()`.
//!
//! PHP deletes or saves the old key, reconnects, locks and reads the new key, and saves it when the
//! request ends. Only the user and the timing connect the two keys, so each node remembers which
//! logins its clients have just closed.

use super::handle::StoredSessions;
use super::recent_reads::Read;
use curfew_model::domain::{LogIndex, TokenHash};
use curfew_platform::clock::{BootTime, Clock};
use curfew_state::REQUEST_DURATION_MAX_MS;
use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The longest time between closing the old key and reading the new one.
const RECONNECT_MAX_MS: u64 = 500;
const CLOSED_MAX: usize = 1 << 17;

/// Sessions that a connection read and then saved or deleted, from oldest to newest.
#[derive(Default)]
pub struct ClosedSessions(Mutex<VecDeque<(BootTime, Read)>>);

impl ClosedSessions {
    fn lock(&self) -> MutexGuard<'_, VecDeque<(BootTime, Read)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, read: Read, retention_ms: u64, clock: &Clock) {
        let mut closed = self.lock();
        let now = clock.boot();
        while closed.len() == CLOSED_MAX
            || closed
                .front()
                .is_some_and(|(at, _)| now.ms_since(*at) > retention_ms)
        {
            closed.pop_front();
        }
        closed.push_back((now, read));
    }

    /// Returns the last login of a matching user that was closed just before `opened_at`.
    fn find_login(&self, opened_at: BootTime, matches: impl Fn(u64) -> bool) -> Option<LogIndex> {
        let closed = self.lock();
        let end = closed.partition_point(|(at, _)| *at <= opened_at);
        let mut earliest = BootTime::default();
        for (at, read) in closed.range(..end).rev() {
            match read.user {
                _ if *at < earliest || opened_at.ms_since(*at) > RECONNECT_MAX_MS => break,
                Some(user) if matches(user) => return Some(read.index),
                Some(_) => {}
                // A login page regenerates an anonymous key, and continues nothing from before that.
                None => earliest = earliest.max(read.at),
            }
        }
        None
    }
}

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
