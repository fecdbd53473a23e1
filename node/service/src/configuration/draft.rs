//! The rules that all kinds of objects share. Each step is applied to a copy of the configuration,
//! and the plan that the caller sees is the difference that it makes there.

use super::declaration::{DeclarationResult, Secret};
use super::owners::{CREATED, Owners};
use super::settings::Settings;
use crate::caller::Caller;
use crate::error::{Kind, Problem, problems};
use crate::json::{JsonObject, sanitize_name};
use crate::scope::ApiScope;
use curfew_crypto::secret::SecretRing;
use curfew_model::command::{Command, Configure, SecretEnd, Step};
use curfew_model::command_rules::Permission;
use curfew_model::domain::{NodeTiming, Timestamp};
use curfew_state::State;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(super) type Fields = Map<String, Value>;

/// Fields that only control how a change is made, so nobody owns them.
const OPTIONS: [&str; 3] = ["overlap_seconds", "all_applications", "fields.end_logins"];
/// Fields that have no default.
pub(super) const REQUIRED: [&str; 4] = ["scopes", "url", "issuer", "client_id"];

/// How a request treats the objects that it names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// Applies a file, which also gives up what its owner no longer declares.
    Apply,
    /// Creates or updates the objects, and may generate a secret.
    Put,
    /// Creates the objects with a generated secret. A provider that exists is replaced.
    Create,
    /// Changes an object that exists.
    Edit,
}

/// A copy of the cluster's configuration.
pub(super) struct Current {
    pub(super) state: State,
    pub(super) settings: Settings,
    /// The copy has no sessions, so it can't list the names that only sessions have.
    pub(super) known_applications: Vec<String>,
}

/// Everything else that a plan depends on.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) caller: &'a Caller,
    pub(super) now: Timestamp,
    pub(super) secrets: &'a SecretRing,
    pub(super) timing: &'a NodeTiming,
    pub(super) random: fn() -> [u8; 32],
    pub(super) is_dry_run: bool,
}

impl Context<'_> {
    /// Whether this is a dry run for a caller who can't make changes. Such a caller learns nothing
    /// about a webhook's secrets, and can't make the node contact anyone.
    pub(super) fn is_review(self) -> bool {
        self.is_dry_run && !self.caller.scopes.contains(ApiScope::AdminWrite)
    }

    pub(super) fn random_id(self) -> [u8; 12] {
        let bytes = (self.random)();
        std::array::from_fn(|index| bytes[index])
    }
}

/// A kind of object. Its type describes both what a caller declares and what the cluster has.
pub(super) trait Object: Serialize + DeserializeOwned + Default {
    /// The table in a file.
    const TABLE: &'static str;
    /// The nested table, such as `fields.`, if this is only a part of an object.
    const PREFIX: &'static str = "";
    /// Whether [`Self::change`] keeps the omitted fields itself.
    const IS_PATCH: bool = false;
    /// The command that removes such an object, if it gives access to anyone.
    const REMOVAL: Option<&'static str> = None;

    /// Lists the objects that are not disabled.
    fn names(_: &State) -> Vec<String> {
        Vec::new()
    }

    /// Returns every field except the secrets, or `None` if the object doesn't exist.
    fn read(current: &Current, name: &str) -> Option<Self>;

    fn defaults(current: &Current, name: &str) -> Self;

    /// Adds the steps that make the object match `wanted`, which is `declared` with its omitted
    /// fields filled in. Only `declared` contains the secrets.
    fn change(plan: &mut Plan, name: &str, declared: &Self, wanted: Self) -> Result<(), Problem>;

    /// Describes whose sessions the object reaches.
    fn access(_: &State, _name: &str) -> Option<String> {
        None
    }

    fn is_disabled(_: &State, _name: &str) -> bool {
        false
    }

    fn disable(_: &State, _name: &str) -> Option<Step> {
        None
    }

    /// Returns the fields that are set.
    fn fields(&self) -> Fields {
        let fields = json!(self).as_object().cloned().unwrap_or_default();
        let is_set = |(field, value): &(String, Value)| !value.is_null() || field == "expires_at";
        fields.into_iter().filter(is_set).collect()
    }

    /// Returns the fields that differ from their defaults.
    fn customized(current: &Current, name: &str) -> Fields {
        let defaults = Self::defaults(current, name).fields();
        let mut fields = Self::read(current, name).unwrap_or_default().fields();
        fields.retain(|field, value| value != get(&defaults, field));
        fields
    }

    /// Returns a name such as `applications.shop`.
    fn path(name: &str) -> String {
        match name {
            "" => Self::TABLE.to_owned(),
            name => format!("{}.{name}", Self::TABLE),
        }
    }
}

/// The steps that make a change, and their description.
pub(super) struct Plan<'a> {
    pub(super) context: Context<'a>,
    pub(super) method: Method,
    /// Whether the file may change the fields of other owners.
    pub(super) is_forced: bool,
    /// The configuration with the steps so far applied.
    pub(super) draft: Current,
    pub(super) owners: Owners,
    pub(super) command: Configure,
    pub(super) result: DeclarationResult,
    /// The secret that the plan has generated.
    pub(super) secret: Option<[u8; 32]>,
    /// The entry that messages refer to, such as `applications.shop`.
    pub(super) label: String,
    /// The changes to secrets that are not in `result` yet, by field.
    notes: Vec<(&'static str, String)>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(current: Current, context: Context<'a>, method: Method) -> Self {
        Self {
            context,
            method,
            is_forced: false,
            owners: Owners::new(&current.state, None),
            draft: current,
            command: Configure::default(),
            result: DeclarationResult::default(),
            secret: None,
            label: String::new(),
            notes: Vec::new(),
        }
    }

    /// Attributes the following messages to this object.
    pub(super) fn begin<T: Object>(&mut self, name: &str) {
        self.label = T::path(&sanitize_name(name));
    }

    /// Whether an object that already matches is skipped, and messages name their object.
    pub(super) fn is_declaration(&self) -> bool {
        matches!(self.method, Method::Apply | Method::Put)
    }

    /// Makes an object match its declaration.
    pub(super) fn declare<T: Object>(&mut self, name: &str, declared: &T) -> Result<(), Problem> {
        self.declare_with(name, declared, |plan, wanted| {
            T::change(plan, name, declared, wanted)
        })
    }

    /// An omitted field keeps its value, unless this owner was the last one to set it.
    pub(super) fn declare_with<T: Object>(
        &mut self,
        name: &str,
        declared: &T,
        change: impl FnOnce(&mut Self, T) -> Result<(), Problem>,
    ) -> Result<(), Problem> {
        let object = T::path(name);
        let qualify = |field: &String| format!("{}{field}", T::PREFIX);
        let is_present =
            |draft: &Current| T::read(draft, name).is_some() && !T::is_disabled(&draft.state, name);
        // An application can have field settings before it is registered.
        let is_replaced = self.method == Method::Create && T::PREFIX.is_empty();
        let is_new = is_replaced || !is_present(&self.draft);
        let is_released = |field: &String| {
            let field = qualify(field);
            (self.owners.own(&object)).is_some_and(|own| own.contains(&field))
                && self.owners.other(&object, Some(&field)).is_none()
        };
        let mut wanted = T::defaults(&self.draft, name).fields();
        if T::IS_PATCH {
            wanted.retain(|field, _| is_released(field) && !declared.fields().contains_key(field));
        } else if !is_new {
            let kept = T::read(&self.draft, name).unwrap_or_default().fields();
            wanted.extend(kept.into_iter().filter(|(field, _)| !is_released(field)));
        }
        match json!(declared) {
            Value::Object(given) if T::IS_PATCH => wanted.extend(given),
            _ => wanted.extend(declared.fields()),
        }
        let wanted = JsonObject::from(wanted).deserialize()?;
        let changed = self.observe::<T>(name, |plan| change(plan, wanted))?;
        if is_present(&self.draft) {
            let mut fields: BTreeSet<_> = declared.fields().keys().map(qualify).collect();
            fields.retain(|field| !OPTIONS.contains(&field.as_str()));
            self.list_kept::<T>(name, &fields);
            self.claim::<T>(&object, fields, (!is_new).then_some(&changed));
        }
        Ok(())
    }

    /// Describes what `change` does to an object, and returns the fields that it changes.
    pub(super) fn observe<T: Object>(
        &mut self,
        name: &str,
        change: impl FnOnce(&mut Self) -> Result<(), Problem>,
    ) -> Result<BTreeSet<String>, Problem> {
        let describe = |draft: &Current| {
            let mut fields = T::read(draft, name)?.fields();
            fields.extend(T::access(&draft.state, name).map(|text| ("access".into(), text.into())));
            Some((fields, T::is_disabled(&draft.state, name)))
        };
        let (before, was_disabled) = describe(&self.draft).unzip();
        let position = self.result.changes.get(&self.label).map_or(0, Vec::len);
        change(self)?;
        let (after, is_disabled) = describe(&self.draft).unzip();
        let verb = match (was_disabled, is_disabled) {
            (None, Some(_)) => Some("create"),
            (Some(_), None) => Some("remove"),
            (Some(false), Some(true)) => Some("disable"),
            (Some(true), Some(false)) => Some("restore"),
            _ => None,
        };
        let defaults = T::defaults(&self.draft, name).fields();
        let [old, new] = [&before, &after].map(|fields| fields.as_ref().unwrap_or(&defaults));
        // An application's entry also describes its key.
        let is_key = T::TABLE == "api_keys" && !self.label.starts_with(T::TABLE);
        let prefix = if is_key { "key." } else { T::PREFIX };
        let mut lines =
            Vec::from_iter(verb.filter(|_| !is_key || before.is_some()).map(Into::into));
        let mut changed = BTreeSet::new();
        for field in BTreeSet::from_iter(old.keys().chain(new.keys())) {
            let (from, to) = (get(old, field), get(new, field));
            if from != to {
                changed.insert(format!("{}{field}", T::PREFIX));
                lines.push(match before {
                    Some(_) => format!("{prefix}{field}: {} -> {}", show(from), show(to)),
                    None => format!("{prefix}{field}: {}", show(to)),
                });
            }
        }
        for (field, note) in std::mem::take(&mut self.notes) {
            changed.insert(field.to_owned());
            lines.push(format!("{field}: {note}"));
        }
        if !lines.is_empty() {
            let all = self.result.changes.entry(self.label.clone()).or_default();
            all.splice(position..position, lines);
        }
        match verb {
            Some(_) => self.check_lifecycle::<T>(name),
            None => self.check_conflicts(&T::path(name), &changed)?,
        }
        Ok(changed)
    }

    /// Other owners don't declare an object that has just appeared, but one that was removed.
    fn check_lifecycle<T: Object>(&mut self, name: &str) {
        let object = T::path(name);
        if T::read(&self.draft, name).is_some() {
            self.owners.take(&object, None);
        } else if let Some(owner) = self.owners.other(&object, None) {
            self.warn(&format!(
                "the owner {owner} declares it, so update that file"
            ));
        }
    }

    /// Only a file can conflict, because a change by hand may be an emergency.
    fn check_conflicts(&mut self, object: &str, fields: &BTreeSet<String>) -> Result<(), Problem> {
        for field in fields {
            let Some(owner) = self.owners.other(object, Some(field)) else {
                continue;
            };
            if self.method != Method::Apply {
                self.warn(&format!(
                    "the owner {owner} sets {field}, so update that file too"
                ));
            } else if self.is_forced {
                self.owners.take(object, Some(field));
                self.report(format!("{field}: taken over from the owner {owner}"));
            } else {
                let detail = format!(
                    "{field} is set by the owner {owner}; change it in that file, or take it over with --force"
                );
                return Err(Problem::new(Kind::Conflict, detail));
            }
        }
        Ok(())
    }

    fn list_kept<T: Object>(&mut self, name: &str, declared: &BTreeSet<String>) {
        let defaults = T::defaults(&self.draft, name).fields();
        for (field, value) in T::customized(&self.draft, name) {
            let (value, default) = (show(&value), show(get(&defaults, &field)));
            let field = format!("{}{field}", T::PREFIX);
            if !declared.contains(&field) {
                let owner = self.owners.other(&T::path(name), Some(&field));
                let owner =
                    owner.map_or(String::new(), |name| format!("; the owner {name} sets it"));
                let kept = self.result.kept.entry(self.label.clone()).or_default();
                kept.push(format!(
                    "{field}: {value} (the default is {default}{owner})"
                ));
            }
        }
    }

    /// Records the fields that the owner now sets, and reports those that the plan doesn't already
    /// show as `changed`. That is `None` for a new object.
    fn claim<T: Object>(
        &mut self,
        object: &str,
        mut fields: BTreeSet<String>,
        changed: Option<&BTreeSet<String>>,
    ) {
        let old = self.owners.own(object).cloned();
        let is_adopted = old.is_none() && T::REMOVAL.is_some();
        let old = old.unwrap_or_default();
        let is_other_part = |field: &&String| field.contains('.') == T::PREFIX.is_empty();
        fields.extend(old.iter().filter(is_other_part).cloned());
        if let Some(changed) = changed.filter(|_| self.owners.name.is_some()) {
            for (these, those, verb) in [(&fields, &old, "now"), (&old, &fields, "no longer")] {
                let names = these.difference(those).map(String::as_str);
                let names = names.filter(|field| *field != CREATED && !changed.contains(*field));
                let names = Vec::from_iter(names).join(", ");
                if !names.is_empty() {
                    self.report(format!("{verb} set by this owner: {names}"));
                }
            }
        }
        let is_created = changed.is_none()
            || old.contains(CREATED)
            || is_adopted && self.owners.other(object, Some(CREATED)).is_some();
        fields.extend((is_created && T::REMOVAL.is_some()).then(|| CREATED.to_owned()));
        (self.owners).set(object, Some(fields).filter(|fields| !fields.is_empty()));
    }

    /// Adds a step. Fails if the caller may not take it, or if the cluster would reject it.
    pub(super) fn push(&mut self, step: Step) -> Result<(), Problem> {
        self.authorize(Command::from(step.clone()).rules().permission)?;
        let outcome = self.draft.state.try_step(self.context.now, step.clone());
        outcome.map_err(problems::from_rejection)?;
        self.command.steps.push(step);
        Ok(())
    }

    /// A review lists the steps that its caller can't take, and never takes them.
    pub(super) fn authorize(&self, permission: Permission<'_>) -> Result<(), Problem> {
        match self.context.is_review() {
            true => Ok(()),
            false => (self.context.caller).authorize(permission, || &self.draft.state),
        }
    }

    pub(super) fn report(&mut self, change: String) {
        append(&mut self.result.changes, &self.label, change);
    }

    /// Describes a change that no field shows, such as a new secret.
    pub(super) fn note(&mut self, field: &'static str, change: impl Into<String>) {
        self.notes.push((field, change.into()));
    }

    /// Reports a difference between the file and the cluster that the plan leaves in place.
    pub(super) fn drift(&mut self, cause: String) {
        append(&mut self.result.drift, &self.label, cause);
    }

    pub(super) fn warn(&mut self, warning: &str) {
        self.result.warnings.push(self.locate(warning));
    }

    pub(super) fn locate(&self, message: &str) -> String {
        match self.is_declaration() && !self.label.is_empty() {
            true => format!("{}: {message}", self.label),
            false => message.to_owned(),
        }
    }

    pub(super) fn locate_problem(&self, problem: Problem) -> Problem {
        let detail = self.locate(problem.detail());
        problem.with_detail(detail)
    }

    /// Returns a declared secret, unless a dry run lacks it or must not compare it.
    pub(super) fn reveal<'s>(&mut self, field: &str, secret: &'s Secret) -> Option<&'s str> {
        let is_hidden = self.context.is_review() && field != "key";
        if self.context.is_dry_run && secret.0.is_empty() || is_hidden {
            (self.result.not_compared).push(format!("{}.{field}", self.label));
            return None;
        }
        Some(&secret.0)
    }

    /// Generates a secret that the response returns, or that stands in for a declared one.
    pub(super) fn generate(&mut self, field: &str, is_declared: bool) -> Result<[u8; 32], Problem> {
        self.secret = (self.method != Method::Apply || is_declared).then(self.context.random);
        (self.secret).ok_or_else(|| Problem::invalid_field(format!("{field} is required")))
    }

    /// Decides whether a declared secret may become the current one. `end` is how it ended, if it
    /// was used before. A file can't undo a change by hand, so that is drift and not an error.
    pub(super) fn admits(
        &mut self,
        field: &str,
        end: Option<SecretEnd>,
        is_in_overlap: bool,
    ) -> Result<bool, Problem> {
        let is_file = self.method == Method::Apply;
        let cause = match end {
            None => return Ok(true),
            Some(SecretEnd::Unknown | SecretEnd::Expired) if is_in_overlap => return Ok(true),
            Some(SecretEnd::Replaced) if is_in_overlap && !is_file => return Ok(true),
            Some(SecretEnd::Expired) => "has expired",
            Some(SecretEnd::Replaced | SecretEnd::Rotated) => "was rotated by hand",
            Some(SecretEnd::Revoked) => "was revoked by hand",
            Some(SecretEnd::Unknown) => "was retired before the upgrade to 0.7.0",
        };
        let detail = format!("{field}: this secret {cause}; declare a different one");
        if !is_file || end == Some(SecretEnd::Expired) {
            return Err(Problem::new(Kind::Conflict, detail));
        }
        self.drift(detail);
        Ok(false)
    }
}

/// Rejects a change to a field that is fixed when its object is created.
pub(super) fn require_unchanged(field: &str, is_unchanged: bool) -> Result<(), Problem> {
    let detail = format!("{field} cannot change; declare the current value, or use a new name");
    (is_unchanged.then_some(())).ok_or_else(|| Problem::new(Kind::Conflict, detail))
}

/// Rejects a value unless it `is_valid`.
pub(super) fn require(is_valid: bool, detail: &str) -> Result<(), Problem> {
    (is_valid.then_some(())).ok_or_else(|| Problem::invalid_field(detail))
}

fn append(lines: &mut BTreeMap<String, Vec<String>>, label: &str, line: String) {
    lines.entry(label.to_owned()).or_default().push(line);
}

fn get<'a>(fields: &'a Fields, field: &str) -> &'a Value {
    fields.get(field).unwrap_or(&Value::Null)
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
