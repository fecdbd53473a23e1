//! Queries about applications.

use crate::State;
use crate::table::Record;
use curfew_model::domain::{Application, LogIndex, UserGroup};
use std::sync::Arc;

// Key space 25: applications. Key: the index of the entry that added one. Written once.

impl Record for Application {
    const TAG: u8 = 25;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

impl State {
    /// The application with this name.
    #[must_use]
    pub fn application(&self, name: &str) -> Option<&Arc<Application>> {
        let index = self.indexes.applications.get(name)?;
        self.tables.applications.get(*index)
    }

    /// All applications, oldest first.
    pub fn applications(&self) -> impl Iterator<Item = &Arc<Application>> {
        self.tables.applications.values()
    }

    /// Whether an application was added.
    #[must_use]
    pub fn has_applications(&self) -> bool {
        !self.indexes.applications.is_empty()
    }

    /// Whose user ids the sessions with this `client_id` have.
    #[must_use]
    pub fn user_group(&self, client_id: &str) -> UserGroup {
        self.application(client_id)
            .map_or(UserGroup::COMMON, |application| application.users)
    }

    /// The oldest of the applications with these users; `None` for the common users.
    #[must_use]
    pub fn first_application(&self, users: UserGroup) -> Option<&Arc<Application>> {
        self.applications().find(|it| it.users == users)
    }

    /// Whether a user id means the same person in sessions with these two `client_id`s.
    #[must_use]
    pub fn share_users(&self, one: &str, other: &str) -> bool {
        one == other || self.user_group(one) == self.user_group(other)
    }
}
