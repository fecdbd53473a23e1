//! Queries about applications.
//!
//! `model/src/domain/revocation.rs` defines the revocation of a whole application.

use crate::table::Record;
use crate::{EXACT_COUNT_MAX, State};
use curfew_model::domain::{
    Application, ApplicationScope, CONSOLE_CLIENT_ID, LogIndex, Timestamp, UserGroup,
};
use std::collections::BTreeSet;
use std::sync::Arc;

// Key space 25: applications, keyed by the log index of their creation. Rows are immutable.

impl Record for Application {
    const TAG: u8 = 25;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

impl State {
    pub fn application(&self, name: &str) -> Option<&Arc<Application>> {
        let index = self.indexes.applications.get(name)?;
        self.tables.applications.get(*index)
    }

    /// Returns all applications, oldest first.
    pub fn applications(&self) -> impl Iterator<Item = &Arc<Application>> {
        self.tables.applications.values()
    }

    pub fn has_applications(&self) -> bool {
        !self.indexes.applications.is_empty()
    }

    /// Returns the registered applications, and the application names that only an API key, a
    /// session, or a non-session key has.
    pub fn known_applications(&self) -> BTreeSet<&str> {
        let registered = self.applications().map(|application| &application.name);
        let mut names: BTreeSet<&str> = registered
            .chain(self.tables.api_keys.values().map(|key| &key.application))
            .chain(self.all_non_session_counts().keys())
            .map(String::as_str)
            .chain(self.indexes.records.application_names())
            .collect();
        names.remove(CONSOLE_CLIENT_ID);
        names
    }

    /// Returns whether any session record, active or ended, has this `client_id`.
    pub fn has_session_records(&self, client_id: &str) -> bool {
        self.indexes.records.contains(client_id)
    }

    /// Returns the user ID namespace for sessions with this `client_id`.
    pub fn user_group(&self, client_id: &str) -> UserGroup {
        self.application(client_id)
            .map_or(UserGroup::COMMON, |application| application.users)
    }

    /// Returns the oldest application in a user group, or `None` for the common group.
    pub fn first_application(&self, users: UserGroup) -> Option<&Arc<Application>> {
        self.applications()
            .find(|application| application.users == users)
    }

    /// Whether two `client_id`s share a user ID namespace.
    pub fn in_same_user_group(&self, a: &str, b: &str) -> bool {
        a == b || self.user_group(a) == self.user_group(b)
    }

    /// Counts an application's active sessions. Above [`EXACT_COUNT_MAX`], the count includes
    /// sessions not yet marked as expired.
    pub(crate) fn count_active_for_application(&self, name: &str, now: Timestamp) -> u64 {
        let indexes = &self.indexes;
        let revs = indexes.application_floor(name)..LogIndex::MAX;
        match indexes.count_without_revoked_users(indexes.by_application.get(name), revs) {
            count if count > EXACT_COUNT_MAX => count,
            _ => self.count_active(indexes.application_revs(name, LogIndex::MAX), now),
        }
    }

    /// Builds the scope with which the current entry revokes an application's `count` sessions.
    pub(crate) fn application_scope(&self, name: &str, count: u64) -> ApplicationScope {
        let rev_below = self.last_applied;
        let scope = ApplicationScope {
            name: name.to_owned(),
            rev_below,
            users: self.user_group(name),
            list_from: rev_below,
            revokes_all_earlier: false,
        };
        if self.has_one_feed_dialect() {
            return scope;
        }
        let oldest = |name| self.indexes.application_revs(name, rev_below).next();
        // Verifiers never see console sessions, which have no JWTs.
        let names = self.indexes.by_application.names();
        let others = names.filter(|other| ![name, CONSOLE_CLIENT_ID].contains(other));
        let oldest_other = others.filter_map(oldest).min().unwrap_or(rev_below);
        let oldest_own = oldest(name).unwrap_or(rev_below);
        let revokes_all_earlier = count > 10_000 && oldest_own < oldest_other;
        ApplicationScope {
            list_from: if revokes_all_earlier {
                oldest_other
            } else {
                oldest_own
            },
            revokes_all_earlier,
            ..scope
        }
    }

    /// Whether an application's revocation retains this tombstone. See [`ApplicationScope::list_from`].
    pub(crate) fn is_tombstone_listed(&self, rev: LogIndex) -> bool {
        let end = self
            .tables
            .sessions
            .get(rev)
            .and_then(|session| session.ended);
        end.and_then(|end| self.tables.revocations.get(end.index)?.application())
            .is_some_and(|scope| rev >= scope.list_from)
    }
}
