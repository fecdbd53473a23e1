//! Collects the changes that a declaration needs in a draft. The plan that the caller sees is the
//! difference between each object's description before and after its changes.

use super::describe::{Description, Fields, POLICY, insert_field, is_unrestricted, list_objects};
use super::types::DeclarationResult;
use crate::request::call::Call;
use crate::routes::admin::policy::{self, PRESET_SETTINGS};
use curfew_model::command::{Declare, OwnedFields};
use curfew_platform::random;
use curfew_service::admin::draft::ConfigurationDraft;
use curfew_service::error::{Kind, Problem};
use curfew_service::json::{JsonObject, sanitize_name};
use curfew_service::write::AppliedWrite;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// What a request may do besides planning.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Mode {
    /// Applies one object, and may generate its secret.
    #[default]
    Put,
    Apply,
    DryRun,
    /// A dry run for a caller who can't make changes, and so can't make the node contact a provider.
    Review,
}

pub(super) struct Plan<'a> {
    pub(super) call: &'a Call,
    pub(super) mode: Mode,
    pub(super) draft: ConfigurationDraft<'a>,
    pub(super) result: DeclarationResult,
    /// The fields that the declaration sets.
    pub(super) declared: OwnedFields,
    owner: Option<&'a str>,
    /// The object being planned, such as `applications.shop`.
    object: String,
    /// The object's name in messages.
    label: String,
    /// The object's description before the plan, if it existed.
    before: Option<Description>,
    /// The object's fields that return to their defaults.
    released: BTreeSet<String>,
    generated: Option<[u8; 32]>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(call: &'a Call, mode: Mode, owner: Option<&'a str>) -> Self {
        Self {
            call,
            mode,
            draft: ConfigurationDraft::new(call.service()),
            result: DeclarationResult::default(),
            declared: OwnedFields::new(),
            owner,
            object: String::new(),
            label: String::new(),
            before: None,
            released: BTreeSet::new(),
            generated: None,
        }
    }

    pub(super) fn is_dry_run(&self) -> bool {
        matches!(self.mode, Mode::DryRun | Mode::Review)
    }

    /// Must come first.
    pub(super) async fn add_policy(&mut self, declared: Fields) -> Result<(), Problem> {
        (self.object, self.label) = (POLICY.to_owned(), POLICY.to_owned());
        self.before = Description::find(&self.call.service().state(), POLICY);
        let mut description = self.before.clone();
        let body = self.resolve_omissions(declared).into();
        let planned = policy::plan_change(self.call, body, self.is_dry_run()).await?;
        if let Some((planned, description)) = planned.zip(description.as_mut()) {
            description.values = planned.settings;
            self.result.sessions_shortened = planned.effects.sessions_shortened;
            (planned.effects.warnings.iter()).for_each(|warning| self.warn(warning));
            self.draft.set_settings(planned.change)?;
        }
        self.compare(description)
    }

    /// Attributes the following changes and errors to this object, and returns its declaration.
    pub(super) fn begin(
        &mut self,
        section: &str,
        name: &str,
        declared: &Value,
    ) -> Result<Fields, Problem> {
        self.object = format!("{section}.{name}");
        self.label = format!("{section}.{}", sanitize_name(name));
        if self.declared.contains_key(&self.object) {
            let detail = "the application with this name already declares this key";
            return Err(Problem::invalid_field(detail));
        }
        self.before = Description::find(&self.draft, &self.object);
        Ok(self.resolve_omissions(declared.as_object().cloned().unwrap_or_default()))
    }

    /// An omitted field keeps its value, unless this owner was the last one to set it. In that
    /// case, this adds its default to the declaration.
    fn resolve_omissions(&mut self, mut declared: Fields) -> Fields {
        let mut names: BTreeSet<String> = declared.keys().cloned().collect();
        if let Some(Value::Object(nested)) = declared.get("fields") {
            names.extend(nested.keys().map(|field| format!("fields.{field}")));
        }
        if names.remove("preset") {
            names.extend(PRESET_SETTINGS.map(str::to_owned));
        }
        self.released.clear();
        for (field, default) in self.before.iter().flat_map(|before| &before.defaults) {
            if self.owners(field).map(Some).eq([self.owner]) && !names.contains(field) {
                insert_field(&mut declared, field, default.clone());
                self.released.insert(field.clone());
            }
        }
        self.declared.insert(self.object.clone(), names);
        declared
    }

    /// Returns the owners that have set this field of the current object.
    fn owners(&self, field: &str) -> impl Iterator<Item = &str> {
        let owners = self.draft.declaration_owners().filter(move |(_, owned)| {
            (owned.get(&self.object)).is_some_and(|fields| fields.contains(field))
        });
        owners.map(|(owner, _)| owner)
    }

    pub(super) fn is_released(&self, field: &str) -> bool {
        self.released.contains(field)
    }

    /// Describes what the commands since [`Self::begin`] have changed.
    pub(super) fn finish(&mut self) -> Result<(), Problem> {
        self.compare(Description::find(&self.draft, &self.object))
    }

    fn compare(&mut self, after: Option<Description>) -> Result<(), Problem> {
        let after = after.unwrap_or_default();
        let mut declared = self.declared.remove(&self.object).unwrap_or_default();
        for (field, value, default) in after.customized() {
            require_unchanged(field, !self.released.contains(field))?;
            if !declared.contains(field) {
                let (value, default) = (show(value), show(default));
                let other = self.owners(field).find(|owner| Some(*owner) != self.owner);
                let owner = other.map_or(String::new(), |owner| {
                    format!("; the owner {owner} sets it")
                });
                let kept = self.result.kept.entry(self.label.clone()).or_default();
                kept.push(format!(
                    "{field}: {value} (the default is {default}{owner})"
                ));
            }
        }
        declared.retain(|field| after.values.contains_key(field));
        self.declared.insert(self.object.clone(), declared);
        let old = self.before.as_ref().map(|before| &before.values);
        let (mut lines, mut conflicts) = (Vec::new(), Vec::new());
        lines.extend((old.is_none() && !after.values.is_empty()).then(|| "create".to_owned()));
        for (field, value) in &after.values {
            match old.and_then(|old| old.get(field)) {
                Some(old) if old == value => {}
                Some(old) => {
                    lines.push(format!("{field}: {} -> {}", show(old), show(value)));
                    let others = self
                        .owners(field)
                        .filter(|owner| Some(*owner) != self.owner);
                    conflicts.extend(others.map(|owner| {
                        format!("the owner {owner} also sets {field}, and may change it back")
                    }));
                }
                None if after.defaults.get(field) == Some(value) => {}
                None => lines.push(format!("{field}: {}", show(value))),
            }
        }
        conflicts.iter().for_each(|conflict| self.warn(conflict));
        lines.extend(self.result.changes.remove(&self.label).unwrap_or_default());
        if !lines.is_empty() {
            self.result.changes.insert(self.label.clone(), lines);
        }
        Ok(())
    }

    /// Describes a change to a secret, which no description contains.
    pub(super) fn note(&mut self, change: String) {
        let changes = self.result.changes.entry(self.label.clone()).or_default();
        changes.push(change);
    }

    pub(super) fn warn(&mut self, warning: &str) {
        let warning = format!("{}: {warning}", self.label);
        self.result.warnings.push(warning);
    }

    /// Returns whether this is a dry run that lacks the secret, and if so, reports that.
    pub(super) fn lacks_secret(&mut self, field: &str, secret: &str) -> bool {
        let is_lacking = self.is_dry_run() && secret.is_empty();
        if is_lacking {
            let field = format!("{}.{field}", self.label);
            self.result.not_compared.push(field);
        }
        is_lacking
    }

    pub(super) fn locate(&self, problem: Problem) -> Problem {
        let detail = format!("{}: {}", self.label, problem.detail());
        problem.with_detail(detail)
    }

    /// Generates the secret of a new object, if the response can return it, or if the secret only
    /// stands in for one that a dry run lacks.
    pub(super) fn generate_secret(
        &mut self,
        field: &str,
        is_lacking: bool,
    ) -> Result<[u8; 32], Problem> {
        self.generated = (self.mode == Mode::Put || is_lacking).then(random::token_bytes);
        self.generated
            .ok_or_else(|| Problem::invalid_field(format!("{field} is required")))
    }

    /// Lists the undeclared objects, and records the fields that the owner now sets. An undeclared
    /// object keeps its fields and their owner, because their defaults could give it more access.
    pub(super) fn add_remainder(&mut self) -> Result<(), Problem> {
        for key in self.draft.api_keys_after(None, usize::MAX) {
            if is_unrestricted(&self.draft, &key) {
                self.label = format!("api_keys.{}", key.name);
                self.warn("the key predates its application, so it can access other applications too; declare it to restrict it");
            }
        }
        let mut undeclared = list_objects(&self.draft);
        undeclared.retain(|object| !self.declared.contains_key(object));
        let owner = (self.draft.declaration_owners()).find(|(name, _)| Some(*name) == self.owner);
        let old = owner.map(|(_, fields)| fields.clone()).unwrap_or_default();
        let mut new = self.declared.clone();
        new.retain(|_, fields| !fields.is_empty());
        let kept = undeclared
            .iter()
            .filter_map(|object| old.get_key_value(object));
        new.extend(kept.map(|(object, fields)| (object.clone(), fields.clone())));
        self.result.undeclared = undeclared;
        "owner".clone_into(&mut self.label);
        match self.owner.filter(|_| new != old) {
            Some(owner) => self.draft.declare(Declare::Owner((owner.to_owned(), new))),
            None => Ok(()),
        }
    }

    /// Returns the lines of the plan for the audit log, or `None` if there is nothing to write.
    pub(super) fn audit_lines(&self) -> Option<Vec<String>> {
        let lines = self.result.changes.iter().flat_map(|(object, changes)| {
            changes
                .iter()
                .map(move |change| format!("{object}: {change}"))
        });
        let mut lines: Vec<_> = lines.collect();
        if lines.is_empty() {
            lines.push("(no changes; recorded the declared fields and secrets)".to_owned());
        }
        lines.extend(self.owner.map(|owner| format!("owner: {}", json!(owner))));
        (!self.draft.is_empty()).then_some(lines)
    }

    pub(super) async fn commit(self) -> Result<AppliedWrite, Problem> {
        self.draft.commit(self.generated).await
    }
}

/// Rejects a change to a field that is fixed when its object is created.
pub(super) fn require_unchanged(field: &str, is_unchanged: bool) -> Result<(), Problem> {
    let detail = format!("{field} cannot change; declare the current value, or use a new name");
    is_unchanged
        .then_some(())
        .ok_or_else(|| Problem::new(Kind::Conflict, detail))
}

/// Formats a value for the plan. The query string of a URL is hidden, because it may be a secret.
fn show(value: &Value) -> String {
    let url = value.as_str().filter(|text| text.contains("://"));
    match url.and_then(|url| url.split_once('?')) {
        Some((base, _)) => json!(format!("{base}?...")).to_string(),
        None if value.is_null() => "none".to_owned(),
        None => value.to_string(),
    }
}

/// Converts a declaration to its type.
pub(super) fn parse<T: serde::de::DeserializeOwned>(declared: Fields) -> Result<T, Problem> {
    JsonObject::from(declared).deserialize()
}
