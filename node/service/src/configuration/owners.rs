//! Tracks which fields each owner of a file sets, and what they return to when it stops.

use curfew_model::command::{Declare, OwnedFields, Step};
use curfew_state::State;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(super) type Fields = Map<String, Value>;

/// Is stored in place of a field's name if a file created the object.
const CREATED: &str = "(created)";

/// What an owner declares of one object.
#[derive(Clone, Default)]
pub(super) struct Claim {
    pub(super) fields: BTreeSet<String>,
    pub(super) is_created: bool,
    /// The values that the fields had before any file set them.
    pub(super) original: Fields,
    /// The fields that another owner has taken by force, with the values that they had then.
    pub(super) overridden: Fields,
}

impl Claim {
    /// Returns the fields that the file contained when it was last applied.
    pub(super) fn declared(&self) -> BTreeSet<String> {
        (self.fields.iter().chain(self.overridden.keys()).cloned()).collect()
    }

    /// The values are stored among the names, as one JSON array.
    fn encode(&self) -> BTreeSet<String> {
        let has_values = !(self.original.is_empty() && self.overridden.is_empty());
        let values = has_values.then(|| json!([self.original, self.overridden]).to_string());
        let created = self.is_created.then(|| CREATED.to_owned());
        (self.fields.iter().cloned().chain(created).chain(values)).collect()
    }

    fn decode(names: &BTreeSet<String>) -> Self {
        let mut claim = Self::default();
        for name in names {
            match serde_json::from_str(name) {
                Ok(values) => (claim.original, claim.overridden) = values,
                Err(_) if name == CREATED => claim.is_created = true,
                Err(_) => drop(claim.fields.insert(name.clone())),
            }
        }
        claim
    }
}

pub(super) struct Owners {
    /// The owner of the file that is being planned.
    pub(super) name: Option<String>,
    /// The claims by owner and object.
    all: BTreeMap<String, BTreeMap<String, Claim>>,
}

impl Owners {
    pub(super) fn new(state: &State, name: Option<String>) -> Self {
        let mut all = BTreeMap::new();
        for (owner, objects) in state.declaration_owners() {
            let claims = objects.iter();
            let claims = claims.map(|(object, names)| (object.clone(), Claim::decode(names)));
            let mut claims = BTreeMap::from_iter(claims);
            // Version 0.6.0 recorded this field of an application's key under the application.
            for application in state.applications().map(|application| &application.name) {
                let claim = claims.get_mut(&format!("applications.{application}"));
                if let Some(field) = claim.and_then(|claim| claim.fields.take("new_key_at_login")) {
                    let key = claims.entry(format!("api_keys.{application}"));
                    key.or_default().fields.insert(field);
                }
            }
            all.insert(owner.to_owned(), claims);
        }
        Self { name, all }
    }

    /// Returns `None` if this owner doesn't declare the object.
    pub(super) fn own(&self, object: &str) -> Option<&Claim> {
        self.all.get(self.name.as_ref()?)?.get(object)
    }

    /// Returns the other owners that declare the object.
    pub(super) fn others(&self, object: &str) -> impl Iterator<Item = (&String, &Claim)> {
        let others = (self.all.iter()).filter(|(name, _)| Some(*name) != self.name.as_ref());
        others.filter_map(move |(name, claims)| Some((name, claims.get(object)?)))
    }

    /// Returns another owner that sets this field, or without a field, that declares the object.
    pub(super) fn other(&self, object: &str, field: Option<&str>) -> Option<String> {
        let sets = |claim: &Claim| field.is_none_or(|field| claim.fields.contains(field));
        let found = self.others(object).find(|(_, claim)| sets(claim));
        found.map(|(name, _)| name.clone())
    }

    /// Replaces this owner's claim. `None` gives up the object.
    pub(super) fn set(&mut self, object: &str, claim: Option<Claim>) {
        if let Some(name) = &self.name {
            let claims = self.all.entry(name.clone()).or_default();
            claims.remove(object);
            claims.extend(claim.map(|claim| (object.to_owned(), claim)));
        }
    }

    /// Takes a field that has this value away from the other owners.
    pub(super) fn take_field(&mut self, object: &str, field: &str, value: &Value) {
        for claims in self.others_mut() {
            if let Some(claim) = claims.get_mut(object)
                && claim.fields.remove(field)
            {
                claim.overridden.insert(field.to_owned(), value.clone());
            }
        }
    }

    /// Keeps reverts from undoing a change by hand. Returns whether one would have.
    pub(super) fn set_by_hand(&mut self, object: &str, field: &str, value: &Value) -> bool {
        let claims = self.all.values_mut().filter_map(|all| all.get_mut(object));
        let earlier = claims.flat_map(|claim| [&mut claim.original, &mut claim.overridden]);
        let mut is_remembered = false;
        for old in earlier.filter_map(|values| values.get_mut(field)) {
            old.clone_from(value);
            is_remembered = true;
        }
        is_remembered
    }

    pub(super) fn take_object(&mut self, object: &str) {
        (self.others_mut()).for_each(|claims| drop(claims.remove(object)));
    }

    /// Returns the value that a field had before it was taken by force, or before any file set it.
    pub(super) fn earlier_value(&self, object: &str, field: &str) -> Option<Value> {
        let overridden = (self.others(object)).find_map(|(_, claim)| claim.overridden.get(field));
        (overridden.or_else(|| self.own(object)?.original.get(field))).cloned()
    }

    /// Returns a field to the owner that it was taken from, if there is one.
    pub(super) fn give_back(&mut self, object: &str, field: &str) -> Option<String> {
        self.others_mut().find_map(|claims| {
            let claim = claims.get_mut(object)?;
            claim.overridden.remove(field)?;
            Some(claim.fields.insert(field.to_owned()))
        })?;
        self.other(object, Some(field))
    }

    fn others_mut(&mut self) -> impl Iterator<Item = &mut BTreeMap<String, Claim>> {
        let others = (self.all.iter_mut()).filter(|(name, _)| Some(*name) != self.name.as_ref());
        others.map(|(_, claims)| claims)
    }

    /// Returns the steps that record the differences from `state`.
    pub(super) fn steps(&self, state: &State) -> Vec<Step> {
        let stored: BTreeMap<_, _> = state.declaration_owners().collect();
        let owners = self.all.iter().map(|(name, claims)| {
            let objects = (claims.iter()).map(|(object, claim)| (object.clone(), claim.encode()));
            (name.clone(), OwnedFields::from_iter(objects))
        });
        let changed = owners.filter(|(name, owned)| {
            (stored.get(name.as_str())).map_or(!owned.is_empty(), |old| *old != owned)
        });
        (changed.map(|owner| Step::Declare(Declare::Owner(owner)))).collect()
    }
}
