//! Records closed keys in log order.

use curfew_model::command::{CloseKind, ClosedKey, MovedLogin};
use curfew_model::domain::LogIndex;
use curfew_platform::clock::BootTime;
use curfew_platform::memory;
use curfew_state::REQUEST_DURATION_MAX_MS;
use parking_lot::Mutex;
use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// The longest ordinary time between closing the old key and reading the new one.
pub(crate) const RECONNECT_MAX_MS: u64 = 500;
/// The same limit if the reconnect may have stalled. PHP's documented timeouts are no longer than this.
pub(super) const STALL_MAX_MS: u64 = 2_000;
/// Unless the framework has marked it, an equal value is the same login only if it follows at once.
pub(crate) const SAME_LOGIN_MAX_MS: u64 = 100;
const CLOSED_MAX: usize = 1 << 18;

/// A connection's read of a key.
#[derive(Clone, Copy)]
pub(crate) struct Read {
    /// The session's start index, or the next log index if the key had no session.
    pub(crate) index: LogIndex,
    pub(crate) at: BootTime,
    pub(crate) found: Found,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Found {
    Nothing,
    Anonymous,
    Login,
    /// A login that the connection has deleted since, before this log index.
    DeletedLogin(LogIndex),
    /// A login that the connection has saved or renewed since, which ends a request.
    ClosedLogin,
}

impl Found {
    /// Whether the request that read this login may still save it under a new key.
    pub(crate) fn is_open(self) -> bool {
        matches!(self, Self::Login | Self::DeletedLogin(_))
    }
}

#[derive(Clone, Copy)]
pub(super) struct Close {
    pub(super) index: LogIndex,
    pub(super) at: BootTime,
    /// A hash of the application and the user, if any.
    pub(super) owner: u64,
    /// The `owner` of the application's anonymous sessions.
    pub(super) application: u64,
    pub(super) rev: LogIndex,
    pub(super) is_deleted: bool,
    pub(super) kind: CloseKind,
    /// Whether the save created its session, so that the next key may be another device's.
    pub(super) is_first_save: bool,
    /// Whether a new key has taken over the login, or none can because the save was itself a login.
    pub(super) is_taken: bool,
    /// The entry that recorded the first read of the key since the login ended.
    pub(super) read_at: Option<LogIndex>,
    /// Whether only this node knows about it, so that `index` doesn't show when it happened.
    pub(super) is_local: bool,
}

#[derive(Default)]
pub(crate) struct ClosedKeys {
    /// In log order.
    pub(super) closed: Mutex<VecDeque<Close>>,
    /// The applications whose clients pick a node for each connection.
    roaming: Mutex<HashSet<u64>>,
}

impl ClosedKeys {
    pub(crate) fn push(&self, index: LogIndex, key: &ClosedKey, now: BootTime) {
        self.insert(index, key, now, false);
    }

    /// Records a key that was closed on this node without a log entry.
    pub(crate) fn push_local(&self, key: &ClosedKey, now: BootTime) {
        self.insert(0, key, now, true);
    }

    fn insert(&self, index: LogIndex, key: &ClosedKey, now: BootTime, is_local: bool) {
        let mut closed = self.closed.lock();
        let index = closed.back().map_or(index, |last| last.index.max(index));
        let is_old = |close: &Close| now.ms_since(close.at) > REQUEST_DURATION_MAX_MS;
        while closed.len() >= memory::scale(CLOSED_MAX) || closed.front().is_some_and(is_old) {
            closed.pop_front();
        }
        let is_first_save = !is_local && key.rev == index;
        closed.push_back(Close {
            index,
            at: now,
            owner: hash_owner(&key.application, key.user_id.as_deref()),
            rev: key.rev,
            is_deleted: key.is_deleted,
            application: hash_owner(&key.application, None),
            kind: key.kind,
            is_first_save,
            is_taken: is_first_save && key.kind != CloseKind::Moved,
            read_at: None,
            is_local,
        });
    }

    /// Records a read of the key of a login that has ended.
    pub(crate) fn record_read(&self, index: LogIndex, rev: LogIndex, now: BootTime) {
        (self.closed.lock().iter_mut().rev())
            .take_while(|close| now.ms_since(close.at) <= STALL_MAX_MS)
            .filter(|close| close.rev == rev)
            .for_each(|close| close.read_at = close.read_at.or(Some(index)));
    }

    /// Whether [`Self::record_read`] would change anything.
    pub(crate) fn awaits_read(&self, rev: LogIndex, now: BootTime) -> bool {
        (self.closed.lock().iter().rev())
            .take_while(|close| now.ms_since(close.at) <= STALL_MAX_MS)
            .any(|close| close.rev == rev && close.read_at.is_none())
    }

    /// Repeats what [`Self::take_move`] did on the node that received the save.
    pub(crate) fn record_move(&self, moved: MovedLogin) {
        let mut closed = self.closed.lock();
        let start = closed.partition_point(|close| close.index < moved.closed_at);
        (closed.range_mut(start..))
            .take_while(|close| close.index == moved.closed_at)
            .filter(|close| close.rev == moved.rev && !close.is_local)
            .for_each(|close| close.is_taken = true);
    }

    pub(crate) fn add_roaming(&self, application: &str) {
        self.roaming.lock().insert(hash_owner(application, None));
    }

    pub(crate) fn is_roaming(&self, application: &str) -> bool {
        self.roaming.lock().contains(&hash_owner(application, None))
    }
}

/// Returns the keys that were closed just before `opened`, newest first.
pub(super) fn closed_before(
    closed: &VecDeque<Close>,
    opened: Read,
    max_ms: u64,
) -> impl Iterator<Item = (usize, &Close)> + Clone {
    let end = closed.partition_point(|close| close.index < opened.index);
    (closed.range(..end).enumerate().rev())
        .take_while(move |(_, close)| opened.at.ms_since(close.at) <= max_ms)
        .filter(move |(_, close)| !close.is_local || close.at <= opened.at)
}

pub(super) fn hash_owner(application: &str, user_id: Option<&str>) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((application, user_id))
}
