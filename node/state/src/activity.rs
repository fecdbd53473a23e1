//! Counts the logins and logouts of the last hour. Entries are counted as they are applied, by
//! their own timestamps, so all nodes have the same counts and a replayed entry falls in the
//! correct interval.
//!
//! The counts are not stored as rows, so a state loaded from disk or from a snapshot starts without
//! them. Console sessions are never counted.

use super::State;
use super::rows::{Cutoff, Reach};
use crate::index::census::Census;
use crate::index::live::UserHash;
use crate::queries::late_saves::was_deleted;
use curfew_model::domain::{Cause, Ending, LogIndex, Session, Timestamp};
use std::collections::VecDeque;

/// The interval covered by one [`ActivityPoint`].
pub const ACTIVITY_STEP_MS: u64 = 10_000;
/// The number of intervals in an hour.
pub const ACTIVITY_STEPS: usize = 360;
/// The maximum length of the lists of recent logins and logouts.
const NEWEST_MAX: usize = 8;

/// Session activity during one interval.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ActivityPoint {
    /// The start of the interval.
    pub at: Timestamp,
    /// The active sessions at the end of the interval.
    pub active: Census,
    /// The number of user sessions created.
    pub logins: u64,
    /// The number of sessions revoked.
    pub logouts: u64,
}

/// A revocation that affected at least one session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Logout {
    pub scope: LogoutScope,
    /// Set if all revoked sessions belong to one user.
    pub user_id: Option<String>,
    /// The number of sessions revoked.
    pub sessions: u64,
    /// The time and cause of the revocation.
    pub ending: Ending,
}

/// The sessions affected by a [`Logout`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogoutScope {
    /// The session with this start index.
    Session(LogIndex),
    User,
    All,
}

#[derive(Clone, Default)]
pub(crate) struct Activity {
    /// When counting began. `None` before the first log entry.
    since: Option<Timestamp>,
    /// The intervals in which at least one entry was applied, oldest first.
    steps: VecDeque<ActivityStep>,
    /// Start indexes, newest first.
    logins: VecDeque<LogIndex>,
    /// Newest first.
    logouts: VecDeque<Logout>,
}

#[derive(Clone, Copy)]
struct ActivityStep {
    /// Cluster time divided by [`ACTIVITY_INTERVAL_MS`].
    number: u64,
    /// The active sessions at the start of the interval.
    active_before: Census,
    logins: u64,
    logouts: u64,
}

impl Activity {
    pub(crate) fn since(since: Option<Timestamp>) -> Self {
        Self {
            since,
            ..Self::default()
        }
    }

    pub(crate) fn started(&mut self, session: &Session) {
        if session.user_id.is_none() || session.is_of_console() {
            return;
        }
        if let Some(step) = self.steps.back_mut() {
            step.logins += 1;
        }
        self.logins.truncate(NEWEST_MAX - 1);
        self.logins.push_front(session.rev);
    }

    pub(crate) fn ended(&mut self, session: &Session, ending: &Ending) {
        let is_logout = !matches!(ending.cause, Cause::Expired(_)) && !was_deleted(session);
        if is_logout && !session.is_of_console() {
            self.add_logout(Logout {
                scope: LogoutScope::Session(session.rev),
                user_id: session.user_id.clone(),
                sessions: 1,
                ending: ending.clone(),
            });
        }
    }

    fn add_logout(&mut self, logout: Logout) {
        if let Some(step) = self.steps.back_mut() {
            step.logouts += logout.sessions;
        }
        self.logouts.truncate(NEWEST_MAX - 1);
        self.logouts.push_front(logout);
    }
}

impl State {
    /// Starts a new bucket if `at` is past the current interval. Must be called before the entry
    /// modifies any session.
    pub(crate) fn step_activity(&mut self, at: Timestamp) {
        let number = at.0 / ACTIVITY_STEP_MS;
        if self
            .activity
            .steps
            .back()
            .is_some_and(|last| last.number >= number)
        {
            return;
        }
        let active_before = self.active_sessions_of_applications();
        let Activity { since, steps, .. } = &mut self.activity;
        since.get_or_insert(at);
        if steps.len() == ACTIVITY_STEPS {
            steps.pop_front();
        }
        steps.push_back(ActivityStep {
            number,
            active_before,
            logins: 0,
            logouts: 0,
        });
    }

    /// Records a bulk revocation as a logout. Must be called before the cutoff is indexed.
    pub(crate) fn count_cutoff(&mut self, cutoff: &Cutoff, sessions: u64) {
        let (scope, consoles) = match &cutoff.reach {
            Reach::All(rev_below) => (
                LogoutScope::All,
                self.indexes.active_consoles(None, *rev_below),
            ),
            Reach::User(reach) => {
                let user = Some(UserHash::for_user(Some(&reach.user_id)));
                (
                    LogoutScope::User,
                    self.indexes.active_consoles(user, cutoff.index),
                )
            }
        };
        if sessions > consoles {
            self.activity.add_logout(Logout {
                scope,
                user_id: cutoff.user().map(|reach| reach.user_id.clone()),
                sessions: sessions - consoles,
                ending: cutoff.ending(),
            });
        }
    }

    /// Like [`State::active_session_totals`], but excludes console sessions.
    fn active_sessions_of_applications(&self) -> Census {
        let consoles = self.indexes.active_consoles(None, LogIndex::MAX);
        let mut census = self.active_census();
        census.sessions = census.sessions.saturating_sub(consoles);
        census
    }

    /// Returns when counting began, or `None` before the first log entry.
    #[must_use]
    pub fn activity_since(&self) -> Option<Timestamp> {
        self.activity.since
    }

    /// Returns the activity for the hour up to `now`, oldest first. The last interval is
    /// incomplete.
    #[must_use]
    pub fn activity(&self, now: Timestamp) -> Vec<ActivityPoint> {
        let last = now.max(self.last_at()).0 / ACTIVITY_STEP_MS;
        let first = self
            .activity
            .since
            .map_or(last, |since| since.0 / ACTIVITY_STEP_MS);
        let mut steps = self.activity.steps.iter().rev().peekable();
        let mut active = self.active_sessions_of_applications();
        let point = |number: u64| {
            let step = steps.next_if(|step| step.number == number);
            let point = ActivityPoint {
                at: Timestamp(number * ACTIVITY_STEP_MS),
                active,
                logins: step.map_or(0, |step| step.logins),
                logouts: step.map_or(0, |step| step.logouts),
            };
            active = step.map_or(active, |step| step.active_before);
            point
        };
        let mut points: Vec<_> = (first..=last)
            .rev()
            .take(ACTIVITY_STEPS)
            .map(point)
            .collect();
        points.reverse();
        points
    }

    /// Returns the start indexes of recent logins, newest first.
    pub fn newest_logins(&self) -> impl Iterator<Item = LogIndex> {
        self.activity.logins.iter().copied()
    }

    /// Returns recent logouts, newest first.
    pub fn newest_logouts(&self) -> impl Iterator<Item = &Logout> {
        self.activity.logouts.iter()
    }
}
