//! The stored sessions that this node's clients have just closed (see `stored/regeneration.rs`).

use curfew_model::domain::LogIndex;
use curfew_platform::clock::{BootTime, Clock};
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The longest time between closing the old key and reading the new one.
pub(crate) const RECONNECT_MAX_MS: u64 = 500;
const CLOSED_MAX: usize = 1 << 17;

/// A connection's read of a key.
#[derive(Clone, Copy)]
pub(crate) struct Read {
    /// The session's start index, or the next log index if the key had no session.
    pub(crate) index: LogIndex,
    pub(crate) at: BootTime,
    /// A hash of the application and the user, if the session was a login.
    pub(crate) user: Option<u64>,
}

/// Sessions that a connection read and then saved or deleted, from oldest to newest.
#[derive(Default)]
pub struct ClosedSessions(Mutex<VecDeque<(BootTime, Read)>>);

impl ClosedSessions {
    fn lock(&self) -> MutexGuard<'_, VecDeque<(BootTime, Read)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn push(&self, read: Read, retention_ms: u64, clock: &Clock) {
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
    pub(crate) fn find_login(
        &self,
        opened_at: BootTime,
        matches: impl Fn(u64) -> bool,
    ) -> Option<LogIndex> {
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
