//! Tracks which fields each owner of a file sets, and which objects a file has created.

use curfew_model::command::{Declare, OwnedFields, Step};
use curfew_state::State;
use std::collections::{BTreeMap, BTreeSet};

/// Marks an object that a file created, in place of a field's name.
pub(super) const CREATED: &str = "(created)";

pub(super) struct Owners {
    /// The owner of the file that is being planned.
    pub(super) name: Option<String>,
    all: BTreeMap<String, OwnedFields>,
}

impl Owners {
    pub(super) fn new(state: &State, name: Option<String>) -> Self {
        let all = state.declaration_owners();
        let mut all: BTreeMap<_, _> =
            (all.map(|(name, owned)| (name.to_owned(), owned.clone()))).collect();
        // Version 0.6.0 recorded this field of an application's key under the application.
        for owned in all.values_mut() {
            for application in state.applications().map(|application| &application.name) {
                let fields = owned.get_mut(&format!("applications.{application}"));
                if let Some(field) = fields.and_then(|fields| fields.take("new_key_at_login")) {
                    let key = owned.entry(format!("api_keys.{application}"));
                    key.or_default().insert(field);
                }
            }
        }
        Self { name, all }
    }

    /// Returns the fields that this owner sets, or `None` if it doesn't declare the object.
    pub(super) fn own(&self, object: &str) -> Option<&BTreeSet<String>> {
        self.all.get(self.name.as_ref()?)?.get(object)
    }

    /// Returns another owner that sets this field, or without a field, that declares the object.
    pub(super) fn other(&self, object: &str, field: Option<&str>) -> Option<String> {
        let matches = |fields: &BTreeSet<String>| field.is_none_or(|field| fields.contains(field));
        let mut others = (self.all.iter()).filter(|(name, _)| Some(*name) != self.name.as_ref());
        let found = others.find(|(_, owned)| owned.get(object).is_some_and(matches));
        found.map(|(name, _)| name.clone())
    }

    /// Replaces the fields that this owner sets. `None` gives up the object.
    pub(super) fn set(&mut self, object: &str, fields: Option<BTreeSet<String>>) {
        if let Some(name) = &self.name {
            let owned = self.all.entry(name.clone()).or_default();
            owned.remove(object);
            owned.extend(fields.map(|fields| (object.to_owned(), fields)));
        }
    }

    /// Takes a field, or without a field the whole object, away from the other owners.
    pub(super) fn take(&mut self, object: &str, field: Option<&str>) {
        let others = (self.all.iter_mut()).filter(|(name, _)| Some(*name) != self.name.as_ref());
        for (_, owned) in others {
            match field.zip(owned.get_mut(object)) {
                Some((field, fields)) => drop(fields.remove(field)),
                None => drop(owned.remove(object)),
            }
        }
    }

    /// Returns the steps that record the differences from `state`.
    pub(super) fn steps(&self, state: &State) -> Vec<Step> {
        let stored: BTreeMap<_, _> = state.declaration_owners().collect();
        let changed = self.all.clone().into_iter().filter(|(name, owned)| {
            (stored.get(name.as_str())).map_or(!owned.is_empty(), |old| *old != owned)
        });
        (changed.map(|owner| Step::Declare(Declare::Owner(owner)))).collect()
    }
}
