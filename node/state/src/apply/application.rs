//! Adds and removes applications.

use super::Entry;
use super::deduplication::CommandResult;
use crate::State;
use crate::limits::APPLICATIONS_MAX;
use crate::rows::StoredOutcome;
use curfew_model::command::{AddApplication, Rejection};
use curfew_model::domain::{Application, StateLimit, UserGroup};

impl State {
    /// Atomically adds an application and its first API key.
    pub(super) fn add_application(
        &mut self,
        entry: Entry,
        add: AddApplication,
    ) -> Result<CommandResult, Rejection> {
        let name = add.api_key.application.clone();
        if self.application(&name).is_some() {
            return Err(Rejection::ApplicationExists);
        }
        let default = self.cluster().map(|cluster| &cluster.default_audience);
        let audiences = self.applications().map(|existing| &existing.audience);
        if audiences.chain(default).any(|used| *used == add.audience) {
            return Err(Rejection::AudienceTaken);
        }
        if self.tables.applications.len() >= APPLICATIONS_MAX {
            return Err(Rejection::Overloaded(StateLimit::Applications));
        }
        let index = self.tables.applications.next_key(entry.index);
        let users = match &add.shares_users_with {
            None => UserGroup(index),
            Some(other) => {
                let other = self.application(other);
                other.ok_or(Rejection::UnknownApplication)?.users
            }
        };
        let created_by = add.api_key.created_by.clone();
        let result = self.create_api_key(entry, add.api_key.for_application())?;
        self.indexes.applications.insert(name.clone(), index);
        let application = Application {
            index,
            name,
            audience: add.audience,
            users,
            created_at: entry.at,
            created_by,
        };
        self.tables.applications.put(application, &mut self.ledger);
        Ok(result)
    }

    /// Removes an application. Fails if the application is still in use, for example by an API key.
    pub(super) fn remove_application(&mut self, name: &str) -> Result<CommandResult, Rejection> {
        let application = self.application(name);
        let index = application.ok_or(Rejection::UnknownApplication)?.index;
        let has_key = (self.tables.api_keys.values())
            .any(|key| key.is_application_scoped() && key.application == name);
        if has_key {
            return Err(Rejection::ApplicationHasApiKeys);
        }
        let has_webhook = (self.webhooks().flat_map(|webhook| &webhook.application))
            .any(|(owner, _)| owner == name);
        let has_values = self.non_session_counts(name).values > 0;
        if has_values || has_webhook || self.application_providers(name).is_some() {
            return Err(Rejection::ApplicationInUse);
        }
        if let Some(store) = self.indexes.stores.remove(name) {
            self.tables.stores.remove(store, &mut self.ledger);
        }
        self.disown("applications", name);
        self.indexes.applications.remove(name);
        self.tables.applications.remove(index, &mut self.ledger);
        Ok(CommandResult::applied(StoredOutcome::Done))
    }
}
