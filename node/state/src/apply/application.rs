//! Adds and removes applications.

use super::Entry;
use super::remember::CommandResult;
use crate::State;
use crate::bounds::APPLICATIONS_MAX;
use crate::rows::StoredOutcome;
use curfew_model::command::{AddApplication, Refusal};
use curfew_model::domain::{Application, StateLimit, UserGroup, Webhook};

impl State {
    /// Atomically adds an application and its first API key.
    pub(super) fn add_application(
        &mut self,
        entry: Entry,
        add: AddApplication,
    ) -> Result<CommandResult, Refusal> {
        let name = add.api_key.application.clone();
        if self.application(&name).is_some() {
            return Err(Refusal::ApplicationExists(()));
        }
        let is_default = |audience| {
            self.cluster()
                .is_some_and(|facts| facts.default_audience == audience)
        };
        if is_default(&*add.audience) || self.applications().any(|it| it.audience == add.audience) {
            return Err(Refusal::AudienceTaken(()));
        }
        if self.tables.applications.len() >= APPLICATIONS_MAX {
            return Err(Refusal::Overloaded(StateLimit::Applications));
        }
        let users = match &add.shares_users_with {
            None => UserGroup(entry.index),
            Some(other) => {
                let other = self.application(other);
                other.ok_or(Refusal::UnknownApplication(()))?.users
            }
        };
        let created_by = add.api_key.by.clone();
        let done = self.create_api_key(entry, add.api_key.for_application())?;
        self.indexes.applications.insert(name.clone(), entry.index);
        let application = Application {
            index: entry.index,
            name,
            audience: add.audience,
            users,
            created_at: entry.at,
            created_by,
        };
        self.tables.applications.put(application, &mut self.ledger);
        Ok(done)
    }

    /// Fails if the application still has API keys, which depend on its audience and user group.
    pub(super) fn remove_application(&mut self, name: &str) -> Result<CommandResult, Refusal> {
        let application = self.application(name);
        let index = application.ok_or(Refusal::UnknownApplication(()))?.index;
        let has_key = (self.tables.api_keys.values())
            .any(|key| key.is_of_application() && key.application == name);
        if has_key {
            return Err(Refusal::ApplicationHasApiKeys(()));
        }
        let is_own = |webhook: &Webhook| {
            webhook
                .application
                .as_ref()
                .is_some_and(|(it, _)| it == name)
        };
        let has_values = self.plain_in(name).values > 0;
        if has_values || self.providers_of(name).is_some() || self.webhooks().any(|it| is_own(it)) {
            return Err(Refusal::ApplicationInUse(()));
        }
        if let Some(store) = self.indexes.stores.remove(name) {
            self.tables.stores.remove(store, &mut self.ledger);
        }
        self.indexes.applications.remove(name);
        self.tables.applications.remove(index, &mut self.ledger);
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }
}
