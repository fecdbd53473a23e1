//! Finds the PHP login whose maximum age and limits a new key inherits, and the revocation that it
//! may have missed.
//!
//! `session_regenerate_id()` deletes or saves the old key, reconnects, reads the new key, and saves
//! it when the request ends. Nothing but the user and the timing connects the two keys, and the second
//! connection may reach a different node. Every node therefore learns about closed keys from the log,
//! if their logins have such limits or a revocation has overlapped their requests.

use crate::requests::recent_reads::Read;
use curfew_model::command::{CloseKind, ClosedKey};
use curfew_model::domain::LogIndex;
use curfew_platform::clock::BootTime;
use curfew_platform::memory;
use curfew_state::REQUEST_DURATION_MAX_MS;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// The longest ordinary time between closing the old key and reading the new one.
pub(crate) const RECONNECT_MAX_MS: u64 = 1_000;
const CLOSED_MAX: usize = 1 << 18;

#[derive(Clone, Copy)]
struct Close {
    index: LogIndex,
    at: BootTime,
    /// A hash of the application and the user, if any.
    owner: u64,
    rev: LogIndex,
    is_deleted: bool,
    /// Whether a revocation began between the request's read of its empty key and the deletion.
    is_late: bool,
}

/// The keys that PHP requests have recently closed, in log order.
#[derive(Default)]
pub(crate) struct ClosedKeys(Mutex<VecDeque<Close>>);

/// The result of looking for the login that a new key continues.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Continuation {
    /// The start index of that login, or `None` if the key is a new login.
    pub(crate) login: Option<LogIndex>,
    pub(crate) is_uncertain: bool,
}

impl ClosedKeys {
    pub(crate) fn push(&self, index: LogIndex, key: &ClosedKey, now: BootTime) {
        let is_late = key.kind == CloseKind::Late && key.user_id.is_none();
        if key.kind != CloseKind::Ordinary && !is_late {
            return;
        }
        let mut closed = self.0.lock();
        let is_old = |close: &Close| now.ms_since(close.at) > REQUEST_DURATION_MAX_MS;
        while closed.len() >= memory::scale(CLOSED_MAX) || closed.front().is_some_and(is_old) {
            closed.pop_front();
        }
        let index = closed.back().map_or(index, |last| last.index.max(index));
        closed.push_back(Close {
            index,
            at: now,
            owner: hash_owner(&key.application, key.user_id.as_deref()),
            rev: key.rev,
            is_deleted: key.is_deleted,
            is_late,
        });
    }

    /// Returns the index at which the request that found its new key empty may have found an earlier
    /// key empty, if a revocation has begun since. Otherwise, returns the index of `opened`.
    pub(crate) fn first_read(&self, application: &str, opened: Read) -> LogIndex {
        let anonymous = hash_owner(application, None);
        let closed = self.0.lock();
        let end = closed.partition_point(|close| close.index < opened.index);
        (closed.range(..end).rev())
            .take_while(|close| opened.at.ms_since(close.at) <= RECONNECT_MAX_MS)
            .filter(|close| close.is_late && close.owner == anonymous)
            .fold(opened.index, |first, close| first.min(close.rev))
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
            let closed = self.0.lock();
            let end = closed.partition_point(|close| close.index < opened.index);
            let recent = (closed.range(..end).rev())
                .take_while(|close| opened.at.ms_since(close.at) <= RECONNECT_MAX_MS);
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

fn hash_owner(application: &str, user_id: Option<&str>) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((application, user_id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::recent_reads::Found;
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
                    kind: CloseKind::Ordinary,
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
