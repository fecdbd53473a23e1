//! The keys that PHP requests have recently closed, and the rule that finds the login which a new
//! key continues.
//!
//! `session_regenerate_id()` deletes or saves the old key, reconnects, reads the new key, and saves
//! it when the request ends. Nothing but the user and the timing connects the two keys, and the second
//! connection may reach a different node. Every node therefore learns about closed keys from the log.

use crate::provider_keys::lock;
use curfew_model::command::{ClosedKey, MovedLogin};
use curfew_model::domain::LogIndex;
use curfew_platform::clock::BootTime;
use curfew_platform::memory;
use curfew_state::REQUEST_DURATION_MAX_MS;
use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Mutex;

/// The longest time between closing the old key and reading the new one.
pub(crate) const RECONNECT_MAX_MS: u64 = 500;
/// The same limit if the login had already ended, or if the session's value shows that it has moved.
const STAMPED_MAX_MS: u64 = 2_000;
/// Without such a mark, an equal value can be another device's login, unless it follows at once.
pub(crate) const SAME_LOGIN_MAX_MS: u64 = 100;
/// Limits the log entries for one request. Its own key is among the last few that were closed.
const CARRIED_MAX: usize = 16;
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

/// The result of looking for the login that a new key continues.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Continuation {
    /// The start index of that login, or `None` if the key is a new login.
    pub(crate) login: Option<LogIndex>,
    pub(crate) is_uncertain: bool,
}

#[derive(Clone, Copy)]
struct Close {
    index: LogIndex,
    at: BootTime,
    /// A hash of the application and the user, if any.
    owner: u64,
    /// The `owner` of the application's anonymous sessions.
    application: u64,
    rev: LogIndex,
    is_deleted: bool,
    /// A revocation from this log index on makes a move late, if that is known already.
    since: Option<LogIndex>,
    /// Whether the save created its session, so that the next key may be another device's.
    is_first_save: bool,
    /// Whether a new key has taken over the login, or none can because the save was itself a login.
    is_taken: bool,
    /// The entry that recorded the first read of the key since the login ended.
    read_at: Option<LogIndex>,
    /// Whether only this node knows about it, so that `index` doesn't show when it happened.
    is_local: bool,
}

impl Close {
    /// Whether the browser came back with its old key, as it does before a real login.
    fn was_read_before(&self, opened: Read) -> bool {
        self.read_at.is_some_and(|index| index < opened.index)
    }

    /// Returns the log index from which a revocation makes a move to `opened` late.
    fn late_since(&self, opened: Read) -> LogIndex {
        // A revocation can arrive while the request reconnects.
        let is_reconnect =
            opened.at.ms_since(self.at) <= SAME_LOGIN_MAX_MS && !self.was_read_before(opened);
        (self.since).unwrap_or(if is_reconnect {
            self.index + 1
        } else {
            opened.index
        })
    }
}

#[derive(Default)]
pub(crate) struct ClosedKeys {
    /// In log order.
    closed: Mutex<VecDeque<Close>>,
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
        let mut closed = lock(&self.closed);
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
            since: key.since,
            is_first_save,
            is_taken: is_first_save && !key.has_moved,
            read_at: None,
            is_local,
        });
    }

    /// Records a read of the key of a login that has ended.
    pub(crate) fn record_read(&self, index: LogIndex, rev: LogIndex, now: BootTime) {
        (lock(&self.closed).iter_mut().rev())
            .take_while(|close| now.ms_since(close.at) <= STAMPED_MAX_MS)
            .filter(|close| close.rev == rev)
            .for_each(|close| close.read_at = close.read_at.or(Some(index)));
    }

    /// Whether [`Self::record_read`] would change anything.
    pub(crate) fn awaits_read(&self, rev: LogIndex, now: BootTime) -> bool {
        (lock(&self.closed).iter().rev())
            .take_while(|close| now.ms_since(close.at) <= STAMPED_MAX_MS)
            .any(|close| close.rev == rev && close.read_at.is_none())
    }

    /// Repeats what [`Self::take_move`] did on the node that received the save.
    pub(crate) fn record_move(&self, moved: MovedLogin) {
        let mut closed = lock(&self.closed);
        let start = closed.partition_point(|close| close.index < moved.closed_at);
        (closed.range_mut(start..))
            .take_while(|close| close.index == moved.closed_at)
            .filter(|close| close.rev == moved.rev && !close.is_local)
            .for_each(|close| close.is_taken = true);
    }

    /// Whether the key that was just `opened` follows a late save whose browser has returned since.
    pub(crate) fn follows_late_save(&self, application: &str, opened: Read) -> bool {
        let anonymous = hash_owner(application, None);
        closed_before(&lock(&self.closed), opened, STAMPED_MAX_MS).any(|(_, close)| {
            close.application == anonymous
                && close.since.is_some()
                && close.was_read_before(opened)
                && !close.is_taken
        })
    }

    /// Returns the logins that a request may be carrying if it deletes the new key that it has just
    /// `opened`, as it does when it regenerates its ID twice. Each comes with its
    /// [`MovedLogin::since`]. The key names no user, so other users' logins can be among them.
    pub(crate) fn carried_logins(
        &self,
        application: &str,
        opened: Read,
    ) -> Vec<(LogIndex, LogIndex)> {
        let anonymous = hash_owner(application, None);
        let closed = lock(&self.closed);
        let last = last_move(&closed, anonymous, None, opened, RECONNECT_MAX_MS);
        closed_before(&closed, opened, RECONNECT_MAX_MS)
            .filter(|(_, close)| close.application == anonymous && close.owner != anonymous)
            .filter(|(position, close)| {
                // A late save is often followed by a real login, which looks just like this.
                let is_last_save = last == Some(*position) && !close.was_read_before(opened);
                (close.is_deleted || is_last_save) && !close.is_taken
            })
            .map(|(_, close)| (close.rev, close.late_since(opened)))
            .take(CARRIED_MAX)
            .collect()
    }

    pub(crate) fn add_roaming(&self, application: &str) {
        lock(&self.roaming).insert(hash_owner(application, None));
    }

    /// Returns the login that this user closed last, even if a login page followed. That page may
    /// have been another user's.
    pub(crate) fn last_login(
        &self,
        (application, user_id): (&str, &str),
        opened: Read,
    ) -> Option<LogIndex> {
        let user = hash_owner(application, Some(user_id));
        closed_before(&lock(&self.closed), opened, RECONNECT_MAX_MS)
            .find(|(_, close)| close.owner == user && !close.is_taken)
            .map(|(_, close)| close.rev)
    }

    /// Whether a login's old key may have been closed on another node just before `opened`.
    pub(crate) fn may_have_roamed(&self, application: &str, opened: Read) -> bool {
        let anonymous = hash_owner(application, None);
        let is_roaming = lock(&self.roaming).contains(&anonymous);
        is_roaming
            && !closed_before(&lock(&self.closed), opened, SAME_LOGIN_MAX_MS)
                .any(|(_, close)| close.owner == anonymous && close.is_deleted)
    }

    /// Takes the login that this user's request may have left just before `opened` found the new
    /// key empty. `is_copy` compares an active session with the value of the new key.
    pub(crate) fn take_move(
        &self,
        (application, user_id): (&str, &str),
        opened: Read,
        is_stamped: bool,
        is_copy: impl Fn(LogIndex) -> bool,
    ) -> Option<MovedLogin> {
        let user = hash_owner(application, Some(user_id));
        let anonymous = hash_owner(application, None);
        let age_ms = |close: &Close| opened.at.ms_since(close.at);
        let is_unread_and_late =
            |close: &Close| close.since.is_some() && !close.was_read_before(opened);
        let close = {
            let mut closed = lock(&self.closed);
            // A login page this soon after a late request is more likely part of that request.
            let position = closed_before(&closed, opened, RECONNECT_MAX_MS)
                .find(|(_, close)| close.owner == user && !close.is_taken)
                .filter(|(_, close)| is_unread_and_late(close))
                .map(|(position, _)| position)
                .or_else(|| last_move(&closed, anonymous, Some(user), opened, STAMPED_MAX_MS))?;
            let max_ms = |close: &Close| match close.since {
                _ if is_stamped || is_unread_and_late(close) => STAMPED_MAX_MS,
                // The browser came back with its old key, so a real login is likely to follow.
                Some(_) => SAME_LOGIN_MAX_MS,
                None => RECONNECT_MAX_MS,
            };
            let close = (closed.get_mut(position))
                .filter(|close| close.owner == user && age_ms(close) <= max_ms(close))?;
            close.is_taken = true;
            *close
        };
        let is_near = is_stamped || age_ms(&close) <= SAME_LOGIN_MAX_MS;
        Some(MovedLogin {
            rev: close.rev,
            since: close.late_since(opened),
            is_same_login: is_near
                && close.since.is_none()
                && !close.is_first_save
                && is_copy(close.rev),
            closed_at: if close.is_local { 0 } else { close.index },
        })
    }

    /// Finds the login that this user closed just before `opened` found the new key empty.
    /// `has_same_value` compares an active session with the value of the new key.
    pub(crate) fn find_login(
        &self,
        application: &str,
        user_id: &str,
        opened: Read,
        has_same_value: impl Fn(LogIndex) -> bool,
    ) -> Continuation {
        let user = hash_owner(application, Some(user_id));
        let anonymous = hash_owner(application, None);
        let (mut logins, login_page) = {
            let closed = lock(&self.closed);
            let end = closed.partition_point(|close| close.index < opened.index);
            let recent = closed_before(&closed, opened, RECONNECT_MAX_MS)
                .map(|(_, close)| close)
                .filter(|close| close.since.is_none());
            // A login page regenerates an anonymous key, and continues nothing from before that key.
            let pages = recent.clone().filter(|close| close.owner == anonymous);
            let login_page = pages.map(|close| close.rev).max();
            let is_candidate =
                |close: &&Close| close.owner == user && Some(close.index) >= login_page;
            let logins = recent.filter(is_candidate).map(|login| {
                let is_still_used = closed
                    .range(end..)
                    .any(|later| later.rev == login.rev && later.owner == user);
                (*login, is_still_used)
            });
            (logins.collect::<Vec<_>>().into_iter(), login_page)
        };
        let is_certain = |(login, _): &(Close, bool)| login.is_deleted || has_same_value(login.rev);
        if let Some((login, _)) = logins.clone().find(is_certain) {
            return Continuation {
                login: Some(login.rev),
                is_uncertain: false,
            };
        }
        // A save with a different value may be an ordinary request from the user's other device.
        let saved = logins.find(|(_, is_still_used)| !is_still_used);
        Continuation {
            login: saved
                .filter(|_| login_page.is_none())
                .map(|(login, _)| login.rev),
            is_uncertain: saved.is_some(),
        }
    }
}

/// Returns the position of the last login that was closed before `opened`, or of a later login page.
fn last_move(
    closed: &VecDeque<Close>,
    anonymous: u64,
    user: Option<u64>,
    opened: Read,
    max_ms: u64,
) -> Option<usize> {
    let found =
        closed_before(closed, opened, max_ms).find(|(_, close)| match close.owner == anonymous {
            true => close.is_deleted,
            false => {
                close.application == anonymous
                    && user.is_none_or(|user| user == close.owner)
                    && !close.is_taken
            }
        });
    found.map(|(position, _)| position)
}

/// Returns the keys that were closed just before `opened`, newest first.
fn closed_before(
    closed: &VecDeque<Close>,
    opened: Read,
    max_ms: u64,
) -> impl Iterator<Item = (usize, &Close)> + Clone {
    let end = closed.partition_point(|close| close.index < opened.index);
    (closed.range(..end).enumerate().rev())
        .take_while(move |(_, close)| opened.at.ms_since(close.at) <= max_ms)
        .filter(move |(_, close)| !close.is_local || close.at <= opened.at)
}

fn hash_owner(application: &str, user_id: Option<&str>) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((application, user_id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_platform::clock::Clock;

    /// The application, the user, the session's start index, and whether it was deleted.
    type Step = (&'static str, Option<&'static str>, LogIndex, bool);

    const DELETED: Step = ("shop", Some("ada"), 1, true);
    const SAVED: Step = ("shop", Some("ada"), 1, false);
    const SAVED_WITH_SAME_VALUE: Step = ("shop", Some("ada"), 2, false);
    const OLD_LOGIN_PAGE: Step = ("shop", None, 3, true);
    /// This key was created after the first step.
    const NEW_LOGIN_PAGE: Step = ("shop", None, 11, true);

    /// Closes keys in the entries 10, 12, and so on, and opens a new key `delay_ms` after `before`.
    fn find(before: &[Step], delay_ms: u64, after: &[Step]) -> (Option<LogIndex>, bool) {
        let (clock, control) = Clock::manual();
        let closed = ClosedKeys::default();
        let push = |first: LogIndex, steps: &[Step]| {
            for (&(application, user, rev, is_deleted), index) in
                steps.iter().zip((first..).step_by(2))
            {
                let key = ClosedKey {
                    application: application.to_owned(),
                    user_id: user.map(str::to_owned),
                    rev,
                    is_deleted,
                    since: None,
                    has_moved: false,
                };
                closed.push(index, &key, clock.boot());
            }
        };
        push(10, before);
        control.advance_ms(delay_ms);
        let opened = Read {
            index: 100,
            at: clock.boot(),
            found: Found::Nothing,
        };
        control.advance_ms(60_000);
        push(100, after);
        let found = closed.find_login("shop", "ada", opened, |rev| rev == 2);
        (found.login, found.is_uncertain)
    }

    #[test]
    fn late_request_may_reconnect_slowly_unless_its_browser_returns() {
        for (was_read, max_ms) in [(false, STAMPED_MAX_MS), (true, SAME_LOGIN_MAX_MS)] {
            for delay_ms in [max_ms, max_ms + 1] {
                let (clock, control) = Clock::manual();
                let closed = ClosedKeys::default();
                let key = ClosedKey {
                    application: "shop".to_owned(),
                    user_id: Some("ada".to_owned()),
                    rev: 1,
                    is_deleted: false,
                    since: Some(0),
                    has_moved: false,
                };
                closed.push(10, &key, clock.boot());
                closed.record_read(if was_read { 11 } else { 12 }, 1, clock.boot());
                control.advance_ms(delay_ms);
                let opened = Read {
                    index: 12,
                    at: clock.boot(),
                    found: Found::Nothing,
                };
                let moved = closed.take_move(("shop", "ada"), opened, false, |_| false);
                assert_eq!(moved.is_some(), delay_ms == max_ms, "{was_read} {delay_ms}");
            }
        }
    }

    #[test]
    fn deleted_or_copied_login_continues() {
        assert_eq!(find(&[DELETED], RECONNECT_MAX_MS, &[]), (Some(1), false));
        assert_eq!(
            find(&[SAVED_WITH_SAME_VALUE, SAVED], 0, &[]),
            (Some(2), false)
        );
        assert_eq!(find(&[DELETED, OLD_LOGIN_PAGE], 0, &[]), (Some(1), false));
    }

    #[test]
    fn new_login_starts_its_own_age() {
        assert_eq!(find(&[DELETED], RECONNECT_MAX_MS + 1, &[]), (None, false));
        assert_eq!(find(&[], 0, &[DELETED]), (None, false));
        assert_eq!(find(&[DELETED, NEW_LOGIN_PAGE], 0, &[]), (None, false));
        assert_eq!(find(&[SAVED], 0, &[SAVED]), (None, false));
        let others = [
            ("blog", Some("ada"), 1, true),
            ("shop", Some("bob"), 1, true),
        ];
        assert_eq!(find(&others, 0, &[]), (None, false));
    }

    #[test]
    fn login_with_a_different_value_is_a_guess() {
        assert_eq!(find(&[SAVED], 0, &[]), (Some(1), true));
        assert_eq!(find(&[OLD_LOGIN_PAGE, SAVED], 0, &[]), (None, true));
    }
}
