//! Queries about applications.

use crate::State;
use crate::table::Record;
use curfew_model::domain::{Application, LogIndex, UserGroup};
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
    #[must_use]
    pub fn application(&self, name: &str) -> Option<&Arc<Application>> {
        let index = self.indexes.applications.get(name)?;
        self.tables.applications.get(*index)
    }

    /// Returns all applications, oldest first.
    pub fn applications(&self) -> impl Iterator<Item = &Arc<Application>> {
        self.tables.applications.values()
    }

    #[must_use]
    pub fn has_applications(&self) -> bool {
        !self.indexes.applications.is_empty()
    }

    /// Returns the user ID namespace for sessions with this `client_id`.
    #[must_use]
    pub fn user_group(&self, client_id: &str) -> UserGroup {
        self.application(client_id)
            .map_or(UserGroup::COMMON, |application| application.users)
    }

    /// Returns the oldest application in a user group, or `None` for the common group.
    #[must_use]
    pub fn first_application(&self, users: UserGroup) -> Option<&Arc<Application>> {
        self.applications()
            .find(|application| application.users == users)
    }

    /// Whether two `client_id`s share a user ID namespace.
    #[must_use]
    pub fn in_same_user_group(&self, a: &str, b: &str) -> bool {
        a == b || self.user_group(a) == self.user_group(b)
    }
}
