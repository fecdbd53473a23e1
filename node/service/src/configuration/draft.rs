//! The rules that all kinds of objects share. Each step is applied to a copy of the configuration,
//! and the plan that the caller sees is the difference that it makes there.

use super::declaration::{DeclarationResult, Secret};
pub(super) use super::owners::Fields;
use super::owners::{Claim, Owners};
use super::settings::Settings;
use crate::caller::Caller;
use crate::error::{Kind, Problem, problems};
use crate::json::{JsonObject, sanitize_name};
use crate::scope::ApiScope;
use curfew_crypto::secret::SecretRing;
use curfew_model::command::{Command, Configure, Declare, SecretEnd, Step};
use curfew_model::command_rules::Permission;
use curfew_model::domain::{NodeTiming, SecretHash, Timestamp};
use curfew_state::State;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Fields that only control how a change is made, so nobody owns them.
const OPTIONS: [&str; 3] = ["overlap_seconds", "all_applications", "fields.end_logins"];
/// Fields that have no default.
const REQUIRED: [&str; 4] = ["scopes", "url", "issuer", "client_id"];
/// Why an entry changes nothing.
pub(super) const DISABLED: &str =
    "it is disabled, and stays so until it is declared with a valid secret";
pub(super) const MISSING: &str =
    "it was removed or never existed, and can't be created without its secret";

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
    /// Whether the steps undo a declaration that the file no longer contains.
    pub(super) is_undoing: bool,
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
            is_undoing: false,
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
        if is_replaced {
            self.require_enabled::<T>(name)?;
        }
        let before = T::read(&self.draft, name).unwrap_or_default().fields();
        let given = declared.fields();
        let mut wanted = if is_new || T::IS_PATCH {
            Fields::new()
        } else {
            before.clone()
        };
        let released = if is_new {
            Vec::new()
        } else {
            self.release::<T>(name, &given, &mut wanted, true)
        };
        if !T::IS_PATCH {
            for (field, default) in T::defaults(&self.draft, name).fields() {
                wanted.entry(field).or_insert(default);
            }
        }
        match json!(declared) {
            Value::Object(patch) if T::IS_PATCH => wanted.extend(patch),
            _ => wanted.extend(given.clone()),
        }
        let wanted = JsonObject::from(wanted).deserialize()?;
        let changed = self.observe::<T>(name, |plan| change(plan, wanted))?;
        self.give_back(&object, &released);
        if is_present(&self.draft) {
            let mut fields: BTreeSet<_> = given.keys().map(qualify).collect();
            fields.retain(|field| !OPTIONS.contains(&field.as_str()));
            self.list_kept::<T>(name, &fields);
            self.claim::<T>(&object, fields, (!is_new).then_some((&before, &changed)));
        }
        Ok(())
    }

    /// Undoes this owner's changes to an object that it no longer declares, but that remains.
    pub(super) fn undo<T: Object>(&mut self, name: &str, is_shared: bool) -> Result<(), Problem> {
        let before = T::read(&self.draft, name).unwrap_or_default().fields();
        let mut wanted = before.clone();
        let released = self.release::<T>(name, &Fields::new(), &mut wanted, is_shared);
        if wanted != before {
            let wanted = JsonObject::from(wanted).deserialize()?;
            self.is_undoing = true;
            self.observe::<T>(name, |plan| T::change(plan, name, &T::default(), wanted))?;
            self.is_undoing = false;
        }
        self.give_back(&T::path(name), &released);
        Ok(())
    }

    /// Returns the fields that only this owner sets, other than those in `given`. Each one gets its
    /// earlier value in `wanted`, or if that is unknown and `uses_defaults`, its default.
    fn release<T: Object>(
        &self,
        name: &str,
        given: &Fields,
        wanted: &mut Fields,
        uses_defaults: bool,
    ) -> Vec<String> {
        let (object, defaults) = (T::path(name), T::defaults(&self.draft, name).fields());
        let mut released = Vec::new();
        for owned in self.owners.own(&object).iter().flat_map(|own| &own.fields) {
            if let Some(field) = owned.strip_prefix(T::PREFIX)
                && !(field.contains('.') || given.contains_key(field))
                && self.owners.other(&object, Some(owned)).is_none()
            {
                let has_default = uses_defaults && !REQUIRED.contains(&field);
                let default = has_default.then(|| get(&defaults, field).clone());
                let value = self.owners.earlier_value(&object, owned).or(default);
                // A secret has no value to return to.
                let is_known = wanted.contains_key(field) || defaults.contains_key(field);
                let value = value.filter(|value| is_known || !value.is_null());
                wanted.extend(value.map(|value| (field.to_owned(), value)));
                released.push(owned.clone());
            }
        }
        released
    }

    fn give_back(&mut self, object: &str, fields: &[String]) {
        for field in fields {
            let Some(owner) = self.owners.give_back(object, field) else {
                continue;
            };
            self.report(format!("{field}: returned to the owner {owner}"));
            if ["key", "secret", "headers"].contains(&field.as_str()) {
                self.drift(format!(
                    "{field}: is not restored until the owner {owner} applies its file"
                ));
            }
        }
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
        let subject = if is_key { "key: " } else { "" };
        let mut lines = Vec::from_iter(verb.map(|verb| format!("{subject}{verb}")));
        let mut changed = BTreeSet::new();
        for field in BTreeSet::from_iter(old.keys().chain(new.keys())) {
            let (from, to) = (get(old, field), get(new, field));
            if from != to {
                changed.insert(format!("{}{field}", T::PREFIX));
                let (from, to) = (show(from), show(to));
                lines.push(match (&before, &after) {
                    (None, _) => format!("{prefix}{field}: {to}"),
                    (_, None) => format!("{prefix}{field}: was {from}"),
                    _ if from == to => format!("{prefix}{field}: {to} gets a different query"),
                    _ => format!("{prefix}{field}: {from} -> {to}"),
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
            None => self.check_conflicts::<T>(name, &changed, old)?,
        }
        let mut is_remembered = false;
        for field in changed.iter().filter(|_| self.method != Method::Apply) {
            let value = get(new, field.trim_start_matches(T::PREFIX));
            is_remembered |= self.owners.set_by_hand(&T::path(name), field, value);
        }
        if is_remembered {
            self.save_owners()?;
        }
        Ok(changed)
    }

    /// Other owners don't declare an object that has just appeared, but one that was removed.
    fn check_lifecycle<T: Object>(&mut self, name: &str) {
        let object = T::path(name);
        if T::read(&self.draft, name).is_some() {
            self.owners.take_object(&object);
        } else if let Some(owner) = self.owners.other(&object, None) {
            self.warn(&format!(
                "the owner {owner} declares it, so update that file"
            ));
        }
    }

    /// Only a file can conflict, because a change by hand may be an emergency.
    fn check_conflicts<T: Object>(
        &mut self,
        name: &str,
        fields: &BTreeSet<String>,
        before: &Fields,
    ) -> Result<(), Problem> {
        let object = &T::path(name);
        for field in fields {
            let Some(owner) = self.owners.other(object, Some(field)) else {
                continue;
            };
            if self.method != Method::Apply {
                self.warn(&format!(
                    "the owner {owner} sets {field}, so update that file too"
                ));
            } else if self.is_undoing {
                // Returning a webhook's URL removes its headers.
                self.drift(format!(
                    "{field}: is not restored until the owner {owner} applies its file"
                ));
            } else if self.is_forced {
                let value = get(before, field.trim_start_matches(T::PREFIX));
                self.owners.take_field(object, field, value);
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

    /// Records the fields that the owner now sets. For an object that is not new, `update` has its
    /// values before the plan, and the fields that the plan already shows as changed.
    fn claim<T: Object>(
        &mut self,
        object: &str,
        fields: BTreeSet<String>,
        update: Option<(&Fields, &BTreeSet<String>)>,
    ) {
        let old = self.owners.own(object).cloned();
        let others = Vec::from_iter(self.owners.others(object).map(|(_, claim)| claim));
        let is_created = match &old {
            Some(old) => old.is_created,
            None => others.iter().any(|other| other.is_created),
        };
        let mut new = old.clone().unwrap_or_default();
        let is_other_part = |field: &String| field.contains('.') == T::PREFIX.is_empty();
        new.fields.retain(is_other_part);
        new.overridden.retain(|field, _| is_other_part(field));
        new.original.clear();
        if T::REMOVAL.is_some() {
            new.is_created = is_created || update.is_none();
            new.original.extend(fields.iter().filter_map(|field| {
                let (before, _) = update?;
                let mut claims = old.iter().chain(others.iter().copied());
                let value = match claims.find(|claim| claim.declared().contains(field)) {
                    Some(claim) => claim.original.get(field)?,
                    None => get(before, field),
                };
                Some((field.clone(), value.clone()))
            }));
        }
        new.fields.extend(fields);
        if let Some((_, changed)) = update.filter(|_| self.owners.name.is_some()) {
            let old = old.unwrap_or_default();
            self.report_ownership("now", &(&new.fields - &old.fields) - changed);
            self.report_ownership("no longer", &(&old.declared() - &new.declared()) - changed);
        }
        (self.owners).set(object, Some(new).filter(|new| !new.declared().is_empty()));
    }

    /// Keeps only the record that this owner has declared an object.
    pub(super) fn abandon(&mut self, object: &str) {
        let fields = self.owners.own(object).map(Claim::declared);
        self.report_ownership("no longer", fields.unwrap_or_default());
        self.owners.set(object, Some(Claim::default()));
    }

    fn report_ownership(&mut self, adverb: &str, fields: BTreeSet<String>) {
        if !fields.is_empty() {
            let names = Vec::from_iter(fields).join(", ");
            self.report(format!("{adverb} set by this owner: {names}"));
        }
    }

    /// Adds a step. Fails if the caller may not take it, or if the cluster would reject it.
    pub(super) fn push(&mut self, step: Step) -> Result<(), Problem> {
        self.authorize(Command::from(step.clone()).rules().permission)?;
        let outcome = self.draft.state.try_step(self.context.now, step.clone());
        outcome.map_err(problems::from_rejection)?;
        self.command.steps.push(step);
        Ok(())
    }

    /// Adds the steps that record the changes to the owners.
    pub(super) fn save_owners(&mut self) -> Result<(), Problem> {
        let steps = self.owners.steps(&self.draft.state);
        steps.into_iter().try_for_each(|step| self.push(step))
    }

    /// Adds a step that records why a secret is no longer current.
    pub(super) fn end_secret(&mut self, hash: SecretHash, end: SecretEnd) -> Result<(), Problem> {
        self.push(Step::Declare(Declare::EndSecret((hash, end))))
    }

    /// A review lists the steps that its caller can't take, and never takes them.
    pub(super) fn authorize(&self, permission: Permission<'_>) -> Result<(), Problem> {
        if self.context.is_review() {
            Ok(())
        } else {
            (self.context.caller).authorize(permission, || &self.draft.state)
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

    /// Leaves an entry, or a part of it, as it is. That is drift for a file, so that the rest of it
    /// still applies, and an error for any other request.
    pub(super) fn skip(&mut self, cause: &str) -> Result<(), Problem> {
        if self.method != Method::Apply {
            return Err(Problem::new(Kind::Conflict, cause));
        }
        self.drift(cause.to_owned());
        Ok(())
    }

    pub(super) fn require_enabled<T: Object>(&self, name: &str) -> Result<(), Problem> {
        if T::is_disabled(&self.draft.state, name) {
            Err(disabled_error(&T::path(name)))
        } else {
            Ok(())
        }
    }

    pub(super) fn warn(&mut self, warning: &str) {
        self.result.warnings.push(self.locate(warning));
    }

    pub(super) fn locate(&self, message: &str) -> String {
        if self.is_declaration() && !self.label.is_empty() {
            format!("{}: {message}", self.label)
        } else {
            message.to_owned()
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
    /// was used before. Only a late rollback of an object that `is_working` fails a file.
    pub(super) fn admits(
        &mut self,
        field: &str,
        end: Option<SecretEnd>,
        is_in_overlap: bool,
        is_working: bool,
    ) -> Result<bool, Problem> {
        let is_file = self.method == Method::Apply;
        let cause = match end {
            None => return Ok(true),
            Some(SecretEnd::Unknown | SecretEnd::Expired) if is_in_overlap => return Ok(true),
            Some(SecretEnd::Replaced) if is_in_overlap && !is_file => return Ok(true),
            Some(SecretEnd::Expired) => "has expired",
            Some(SecretEnd::Replaced | SecretEnd::Rotated) => "was rotated by hand",
            Some(SecretEnd::Revoked) if field == "secret" => {
                "was revoked by hand, with its webhook"
            }
            Some(SecretEnd::Revoked) => "was revoked by hand",
            Some(SecretEnd::Unknown) => "was retired before the upgrade to 0.7.0",
        };
        let detail = format!("{field}: this secret {cause}; declare a different one");
        if is_working && end == Some(SecretEnd::Expired) {
            return Err(Problem::new(Kind::Conflict, detail));
        }
        self.skip(&detail).map(|()| false)
    }
}

/// Rejects a command for a disabled object, such as `webhooks.crm`.
pub fn disabled_error(object: &str) -> Problem {
    let detail = format!(
        "{object} is disabled, because its file no longer declares it; declare it with its secret, or remove it"
    );
    Problem::new(Kind::Conflict, detail)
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

/// Replaces the query of a URL with `...`, because it may contain a secret.
pub fn hide_query(url: &str) -> String {
    (url.split_once('?')).map_or_else(|| url.to_owned(), |(base, _)| format!("{base}?..."))
}

/// Formats a value for the plan.
fn show(value: &Value) -> String {
    match value {
        Value::String(url) if url.contains("://") => json!(hide_query(url)).to_string(),
        Value::Null => "none".to_owned(),
        _ => value.to_string(),
    }
}
