//! Counts the logins and logouts of the last hour. Each log entry is counted in the interval that
//! contains its timestamp. All nodes therefore have the same counts, even if they replay the log.
//!
//! The counts are not stored as rows, so a state loaded from disk or from a snapshot starts without
//! them. Console sessions are never counted.

use super::State;
use super::rows::{Cutoff, CutoffScope};
use crate::index::live_sessions::UserHash;
use crate::index::session_totals::SessionTotals;
use crate::queries::late_saves::was_deleted;
use curfew_model::domain::{EndCause, LogIndex, Session, SessionEnd, Timestamp};
use std::collections::VecDeque;

/// The interval covered by one [`ActivityPoint`].
pub const ACTIVITY_INTERVAL_MS: u64 = 10_000;
/// The number of intervals in an hour.
pub const ACTIVITY_INTERVALS: usize = 360;
/// The maximum length of the lists of recent logins and logouts.
const RECENT_EVENTS_MAX: usize = 8;

/// Session activity during one interval.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ActivityPoint {
    /// The start of the interval.
    pub at: Timestamp,
    /// The active sessions at the end of the interval.
    pub active: SessionTotals,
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
    pub sessions: u64,
    /// The time and cause of the revocation.
    pub end: SessionEnd,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogoutScope {
    /// The session that was created at this log index.
    Session(LogIndex),
    User,
    Application,
    All,
}

#[derive(Clone, Default)]
pub(crate) struct Activity {
    /// When counting began. `None` before the first log entry.
    since: Option<Timestamp>,
    /// The intervals in which at least one entry was applied, oldest first.
    buckets: VecDeque<ActivityBucket>,
    /// The `rev` of each recently created user session, newest first.
    logins: VecDeque<LogIndex>,
    /// Newest first.
    logouts: VecDeque<Logout>,
}

#[derive(Clone, Copy)]
struct ActivityBucket {
    /// Cluster time divided by [`ACTIVITY_INTERVAL_MS`].
    number: u64,
    /// The active sessions at the start of the interval.
    active_before: SessionTotals,
    logins: u64,
    logouts: u64,
}

impl Activity {
    pub(crate) fn new(since: Option<Timestamp>) -> Self {
        Self {
            since,
            ..Self::default()
        }
    }

    pub(crate) fn record_start(&mut self, session: &Session) {
        if session.user_id.is_none() || session.is_console() {
            return;
        }
        if let Some(bucket) = self.buckets.back_mut() {
            bucket.logins += 1;
        }
        self.logins.truncate(RECENT_EVENTS_MAX - 1);
        self.logins.push_front(session.rev);
    }

    pub(crate) fn record_end(&mut self, session: &Session, end: &SessionEnd) {
        let is_logout = !matches!(end.cause, EndCause::Expired(_)) && !was_deleted(session);
        if is_logout && !session.is_console() {
            self.add_logout(Logout {
                scope: LogoutScope::Session(session.rev),
                user_id: session.user_id.clone(),
                sessions: 1,
                end: end.clone(),
            });
        }
    }

    fn add_logout(&mut self, logout: Logout) {
        if let Some(bucket) = self.buckets.back_mut() {
            bucket.logouts += logout.sessions;
        }
        self.logouts.truncate(RECENT_EVENTS_MAX - 1);
        self.logouts.push_front(logout);
    }
}

impl State {
    /// Starts a new bucket if `at` is past the current interval. Must be called before the entry
    /// modifies any session.
    pub(crate) fn advance_activity(&mut self, at: Timestamp) {
        let number = at.0 / ACTIVITY_INTERVAL_MS;
        if self
            .activity
            .buckets
            .back()
            .is_some_and(|last| last.number >= number)
        {
            return;
        }
        let active_before = self.active_application_sessions();
        let Activity { since, buckets, .. } = &mut self.activity;
        since.get_or_insert(at);
        if buckets.len() == ACTIVITY_INTERVALS {
            buckets.pop_front();
        }
        buckets.push_back(ActivityBucket {
            number,
            active_before,
            logins: 0,
            logouts: 0,
        });
    }

    /// Records a bulk revocation as a logout. Call this before adding `cutoff` to the indexes.
    pub(crate) fn record_bulk_logout(&mut self, cutoff: &Cutoff, sessions: u64) {
        let (scope, console_sessions) = match &cutoff.scope {
            CutoffScope::All(rev_below) => (
                LogoutScope::All,
                self.indexes.count_active_console_sessions(None, *rev_below),
            ),
            CutoffScope::Application(_) => (LogoutScope::Application, 0),
            CutoffScope::User(user_scope) => {
                let user = Some(UserHash::for_user(Some(&user_scope.user_id)));
                (
                    LogoutScope::User,
                    self.indexes
                        .count_active_console_sessions(user, cutoff.index),
                )
            }
        };
        if sessions > console_sessions {
            self.activity.add_logout(Logout {
                scope,
                user_id: cutoff.user().map(|user_scope| user_scope.user_id.clone()),
                sessions: sessions - console_sessions,
                end: cutoff.to_session_end(),
            });
        }
    }

    /// Like [`State::active_session_totals`], but excludes console sessions.
    fn active_application_sessions(&self) -> SessionTotals {
        let console_sessions = self
            .indexes
            .count_active_console_sessions(None, LogIndex::MAX);
        let mut totals = self.active_session_totals();
        totals.sessions = totals.sessions.saturating_sub(console_sessions);
        totals
    }

    /// Returns when counting began, or `None` before the first log entry.
    pub fn activity_since(&self) -> Option<Timestamp> {
        self.activity.since
    }

    /// Returns the activity for the hour up to `now`, oldest first. The last interval is
    /// incomplete.
    pub fn activity(&self, now: Timestamp) -> Vec<ActivityPoint> {
        let last = now.max(self.last_applied_at()).0 / ACTIVITY_INTERVAL_MS;
        let first = self
            .activity
            .since
            .map_or(last, |since| since.0 / ACTIVITY_INTERVAL_MS);
        let mut buckets = self.activity.buckets.iter().rev().peekable();
        let mut active = self.active_application_sessions();
        let build_point = |number: u64| {
            let bucket = buckets.next_if(|bucket| bucket.number == number);
            let point = ActivityPoint {
                at: Timestamp(number * ACTIVITY_INTERVAL_MS),
                active,
                logins: bucket.map_or(0, |bucket| bucket.logins),
                logouts: bucket.map_or(0, |bucket| bucket.logouts),
            };
            active = bucket.map_or(active, |bucket| bucket.active_before);
            point
        };
        let mut points: Vec<_> = (first..=last)
            .rev()
            .take(ACTIVITY_INTERVALS)
            .map(build_point)
            .collect();
        points.reverse();
        points
    }

    /// Returns the `rev` of each recently created user session, newest first.
    pub fn recent_logins(&self) -> impl Iterator<Item = LogIndex> {
        self.activity.logins.iter().copied()
    }

    /// Returns recent logouts, newest first.
    pub fn recent_logouts(&self) -> impl Iterator<Item = &Logout> {
        self.activity.logouts.iter()
    }
}
