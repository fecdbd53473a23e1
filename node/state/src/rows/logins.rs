//! Logins that describe themselves with the login field, and the corrections to their claims.
//!
//! A stored session belongs to one key, but a *login* is every key that has carried the same
//! `login_id`. The application keeps saving its own copy of the field, so a change through the API
//! can't edit it. Instead, the login remembers the values that it has carried, and the change becomes
//! a *correction* that replaces those values whenever they are saved.
//!
//! `queries/logins.rs` decides which saves a revocation refuses, and `apply/stored/login_field.rs`
//! applies a field to its key.

use crate::limits::RELEASED_FIELDS_MAX;
use crate::table::Record;
use curfew_model::codec::Since;
use curfew_model::command::Selection;
use curfew_model::domain::{
    LogIndex, LoginId, SessionLimits, Timestamp, merge_patch, to_canonical_string,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

// Key space 45: logins, keyed by the index of their first save. Removed with the last tombstone of
// their keys.

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Login {
    pub(crate) key: LogIndex,
    pub(crate) id: LoginId,
    /// The index of the entry that first saved the field. Earlier operations don't concern the login.
    pub(crate) known_since: LogIndex,
    pub(crate) started_at: Timestamp,
    /// The lowest limits that a field or the API has set.
    pub(crate) limits: SessionLimits,
    /// Whether a revocation of one session, or the session limit, has ended the login.
    pub(crate) is_revoked: bool,
    /// The fields that the login has carried, oldest first.
    #[serde(with = "Since::<28>")]
    pub(crate) fields: Vec<CarriedField>,
    pub(crate) corrections: BTreeMap<CarriedValue, Replacement>,
}

impl Record for Login {
    const TAG: u8 = 45;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.key
    }
}

/// The parts of a field that the API can select or change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct CarriedField {
    /// The index of the entry that first saved it.
    pub(crate) since: LogIndex,
    pub(crate) user_id: String,
    pub(crate) tags: Vec<String>,
    pub(crate) claims: String,
    /// When a save first found that no key has the field anymore.
    pub(crate) released_at: Option<Timestamp>,
}

/// The fields of a login that a change selects.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct FieldScope {
    pub(crate) user_id: Option<String>,
    pub(crate) tag: Option<String>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct CarriedValue {
    scope: FieldScope,
    /// The name of a claim, followed by any names inside it.
    path: Vec<String>,
    /// The value as JSON, or `None` if the field didn't have it.
    json: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Replacement {
    /// The index of the change.
    index: LogIndex,
    /// The new value, where `null` removes it.
    json: String,
}

type Object = Map<String, Value>;

impl From<&Selection> for FieldScope {
    fn from(selection: &Selection) -> Self {
        Self {
            user_id: selection.user_id.clone(),
            tag: selection.tag.clone(),
        }
    }
}

impl FieldScope {
    fn selects(&self, field: &CarriedField) -> bool {
        (self.user_id.as_ref()).is_none_or(|user| *user == field.user_id)
            && (self.tag.as_ref()).is_none_or(|tag| field.tags.contains(tag))
    }
}

impl CarriedValue {
    /// `claims` are the parsed claims of `field`.
    fn is_in(&self, field: &CarriedField, claims: &Object) -> bool {
        self.scope.selects(field) && json_at(claims, &self.path) == self.json
    }
}

impl Login {
    /// Remembers a field that a key is about to hold, and returns the copy that the login keeps.
    pub(crate) fn carry(&mut self, field: CarriedField) -> CarriedField {
        let is_same = |old: &CarriedField| {
            (&old.user_id, &old.tags, &old.claims) == (&field.user_id, &field.tags, &field.claims)
        };
        let known = self.fields.iter().position(is_same);
        let since = known.map_or(field.since, |position| self.fields.remove(position).since);
        self.fields
            .push_mut(CarriedField { since, ..field })
            .clone()
    }

    /// Forgets the fields that no key has held for `retention_ms`, along with their corrections.
    pub(crate) fn forget(&mut self, held: &[LogIndex], now: Timestamp, retention_ms: u64) {
        let count = self.fields.len();
        let mut excess = count.saturating_sub(held.len() + RELEASED_FIELDS_MAX);
        self.fields.retain_mut(|field| {
            if held.contains(&field.since) {
                return true;
            }
            let is_excess = excess > 0;
            excess -= usize::from(is_excess);
            !is_excess && now.ms_since(*field.released_at.get_or_insert(now)) <= retention_ms
        });
        if self.fields.len() < count {
            let fields = self.fields.iter();
            let fields: Vec<_> = fields.map(|field| (field, parse(&field.claims))).collect();
            (self.corrections).retain(|value, _| {
                fields
                    .iter()
                    .any(|(field, claims)| value.is_in(field, claims))
            });
        }
    }

    /// Records the change at `index` for the values that the login had carried by then. Recording it
    /// again has no effect.
    pub(crate) fn record_change(
        &mut self,
        (index, scope): (LogIndex, &FieldScope),
        patch: Option<&str>,
        limits: SessionLimits,
    ) {
        let changes = leaves(parse(patch.unwrap_or_default()));
        let selected =
            (self.fields.iter()).filter(|field| field.since < index && scope.selects(field));
        for field in selected {
            self.limits = self.limits.min(limits);
            let claims = parse(&field.claims);
            for (path, new) in &changes {
                let value = CarriedValue {
                    scope: scope.clone(),
                    path: path.clone(),
                    json: json_at(&claims, path),
                };
                if (self.corrections.get(&value)).is_none_or(|old| old.index < index) {
                    let json = new.to_string();
                    self.corrections.insert(value, Replacement { index, json });
                }
            }
        }
    }

    /// Returns the claims that a key with this field gets.
    pub(crate) fn corrected_claims(&self, field: &CarriedField) -> String {
        let mut claims = parse(&field.claims);
        let mut corrections: Vec<_> = (self.corrections.iter())
            .filter(|(value, _)| value.is_in(field, &claims))
            .collect();
        corrections.sort_by_key(|(_, replacement)| replacement.index);
        for (value, replacement) in corrections {
            let leaf = serde_json::from_str(&replacement.json).unwrap_or_default();
            let nest = |inner, name: &String| Object::from_iter([(name.clone(), inner)]).into();
            if let Value::Object(patch) = value.path.iter().rev().fold(leaf, nest) {
                merge_patch(&mut claims, patch);
            }
        }
        to_canonical_string(&claims)
    }
}

/// Returns the merge patch that turns one JSON object into another.
pub(crate) fn patch_between(old: &str, new: &str) -> String {
    fn compare(mut old: Object, new: Object) -> Object {
        let mut patch = Object::new();
        for (name, value) in new {
            let change = match (old.remove(&name), value) {
                (Some(old), new) if old == new => continue,
                (Some(Value::Object(old)), Value::Object(new)) => compare(old, new).into(),
                (_, new) => new,
            };
            patch.insert(name, change);
        }
        patch.extend(old.into_iter().map(|(name, _)| (name, Value::Null)));
        patch
    }
    to_canonical_string(&compare(parse(old), parse(new)))
}

/// Splits a merge patch into the values that it sets or removes.
fn leaves(patch: Object) -> Vec<(Vec<String>, Value)> {
    let mut found = Vec::new();
    for (name, value) in patch {
        let inner = match value {
            Value::Object(inner) if !inner.is_empty() => leaves(inner),
            value => vec![(Vec::new(), value)],
        };
        for (mut path, value) in inner {
            path.insert(0, name.clone());
            found.push((path, value));
        }
    }
    found
}

fn json_at(claims: &Object, path: &[String]) -> Option<String> {
    let (name, rest) = path.split_first()?;
    let value = (rest.iter()).try_fold(claims.get(name)?, |value, name| value.get(name));
    value.map(Value::to_string)
}

fn parse(json: &str) -> Object {
    serde_json::from_str(json).unwrap_or_default()
}
