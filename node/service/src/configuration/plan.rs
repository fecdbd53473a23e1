//! Turns a requested change into a plan, and the configuration into a file.

use super::api_keys::{self, reaches_all_applications, validate_name};
use super::applications::{self, APPLICATION_SCOPES, belongs_to};
use super::declaration::{
    Configuration, DeclaredApiKey, DeclaredApplication, DeclaredProvider, DeclaredWebhook,
    ExportedDeclaration, FieldsRequest, Secret,
};
use super::draft::{Context, Current, Fields, Method, Object, Plan, hide_query, require};
use super::owners::Owners;
use super::settings::DeclaredPolicy;
use super::{providers, webhooks};
use crate::error::{Problem, problems};
use crate::scope::{ApiScope, ApiScopes};
use crate::sessions::versions::ExpectedVersions;
use curfew_model::command::{Rejection, RevokeApiKey, SecretEnd, Step, WebhookChange};
use curfew_model::domain::{ApiKey, ApiKeyId};
use curfew_state::State;
use std::collections::BTreeMap;

/// What a caller asks for.
pub enum Change {
    Declare(Method, Box<Configuration>),
    Policy(Box<DeclaredPolicy>, ExpectedVersions),
    /// Changes the field settings of an application, which doesn't have to be registered.
    Fields(String, Box<FieldsRequest>),
    RemoveApplication(String),
    /// The number is how many seconds the replaced secret stays valid.
    RotateApiKey(ApiKeyId, u64),
    ResumeApiKey(ApiKeyId),
    RevokeApiKey(ApiKeyId),
    RemoveProvider(String),
    RotateWebhook(String),
    WebhookHeaders(String, BTreeMap<String, Secret>),
    /// Resumes or removes a webhook, or skips a message.
    Webhook(String, WebhookChange),
    /// Keeps files from restoring the webhook secrets that a compromise recovery is about to delete.
    RevokeWebhookSecrets,
}

/// Plans a change without any I/O.
pub(super) fn plan<'a>(
    current: Current,
    change: &Change,
    context: Context<'a>,
) -> Result<Plan<'a>, Problem> {
    let method = match change {
        Change::Declare(method, _) => *method,
        _ => Method::Edit,
    };
    let mut plan = Plan::new(current, context, method);
    match add_steps(&mut plan, change) {
        Ok(()) => Ok(plan),
        Err(problem) => Err(plan.locate_problem(problem)),
    }
}

fn add_steps(plan: &mut Plan, change: &Change) -> Result<(), Problem> {
    match change {
        Change::Declare(Method::Apply, file) => apply(plan, file),
        Change::Declare(_, objects) => declare(plan, objects),
        Change::Policy(policy, expected) => {
            let version = plan.draft.settings.version;
            if !expected.allows(version) {
                return Err(problems::from_rejection(Rejection::PolicyChanged(version)));
            }
            plan.begin::<DeclaredPolicy>("");
            plan.declare("", &**policy)
        }
        Change::Fields(name, fields) => {
            let known = &plan.draft.known_applications;
            if name != plan.context.caller.application() && !known.contains(name) {
                return Err(problems::unknown_application(known, "No changes were made"));
            }
            plan.begin::<FieldsRequest>(name);
            plan.declare(name, &**fields)
        }
        Change::RemoveApplication(name) => edit::<DeclaredApplication>(plan, name, |plan| {
            // A disabled key that is left over from a file goes with its application.
            for key in plan.draft.state.api_keys_after(None, usize::MAX) {
                if key.is_disabled && belongs_to(&key, name) {
                    plan.report(format!("key: revoke the disabled key {}", key.name));
                    plan.push(Step::RevokeApiKey(RevokeApiKey { id: key.id }))?;
                }
            }
            plan.push(Step::RemoveApplication(name.clone()))
        }),
        Change::RotateApiKey(id, seconds) => {
            edit_key(plan, *id, |plan, key| api_keys::rotate(plan, key, *seconds))
        }
        Change::ResumeApiKey(id) => edit_key(plan, *id, |plan, key| {
            plan.require_enabled::<DeclaredApiKey>(&key.name)?;
            plan.report("resume".to_owned());
            plan.push(Step::ResumeApiKey(*id))
        }),
        Change::RevokeApiKey(id) => edit_key(plan, *id, |plan, _| {
            plan.push(Step::RevokeApiKey(RevokeApiKey { id: *id }))
        }),
        Change::RemoveProvider(name) => {
            edit::<DeclaredProvider>(plan, name, |plan| providers::remove(plan, name))
        }
        Change::RotateWebhook(name) => {
            edit::<DeclaredWebhook>(plan, name, |plan| webhooks::rotate(plan, name))
        }
        Change::WebhookHeaders(name, headers) => edit::<DeclaredWebhook>(plan, name, |plan| {
            let old = webhooks::read_headers(plan, name);
            webhooks::set_headers(plan, name, headers, &old)
        }),
        Change::Webhook(name, change) => edit::<DeclaredWebhook>(plan, name, |plan| {
            match change {
                WebhookChange::Remove => webhooks::end_secrets(plan, name, SecretEnd::Revoked)?,
                WebhookChange::Resume => {
                    plan.require_enabled::<DeclaredWebhook>(name)?;
                    plan.report("resume".to_owned());
                }
                _ => plan.report("skip the next messages".to_owned()),
            }
            webhooks::push(plan, name, change.clone())
        }),
        Change::RevokeWebhookSecrets => webhooks::revoke_all_secrets(plan),
    }
}

fn edit<T: Object>(
    plan: &mut Plan,
    name: &str,
    change: impl FnOnce(&mut Plan) -> Result<(), Problem>,
) -> Result<(), Problem> {
    plan.begin::<T>(name);
    plan.observe::<T>(name, |plan| change(plan)).map(drop)
}

fn edit_key(
    plan: &mut Plan,
    id: ApiKeyId,
    change: impl FnOnce(&mut Plan, &ApiKey) -> Result<(), Problem>,
) -> Result<(), Problem> {
    let key = plan.draft.state.api_key(id).cloned();
    let key = key.ok_or_else(|| problems::from_rejection(Rejection::UnknownApiKey))?;
    edit::<DeclaredApiKey>(plan, &key.name, |plan| change(plan, &key))
}

fn apply(plan: &mut Plan, file: &Configuration) -> Result<(), Problem> {
    let detail =
        "the file is empty; to give up everything that an owner declares, specify only the owner";
    require(!file.is_empty(), detail)?;
    (file.owner.iter()).try_for_each(|owner| validate_name("owner", owner))?;
    plan.owners = Owners::new(&plan.draft.state, file.owner.clone());
    plan.is_forced = file.force == Some(true);
    // This comes first, so that a file can give a provider a new name.
    let has_application = |_: &State, name: &str| contains(file.applications.as_ref(), name);
    withdraw::<DeclaredApplication>(plan, has_application)?;
    withdraw::<DeclaredApiKey>(plan, |state, name| {
        let key = state.api_key_by_name(name);
        contains(file.api_keys.as_ref(), name)
            || has_application(state, name) && key.is_some_and(|key| belongs_to(key, name))
    })?;
    withdraw::<DeclaredProvider>(plan, |_, name| contains(file.providers.as_ref(), name))?;
    withdraw::<DeclaredWebhook>(plan, |_, name| contains(file.webhooks.as_ref(), name))?;
    plan.begin::<DeclaredPolicy>("");
    plan.declare("", &file.policy.clone().unwrap_or_default())?;
    declare(plan, file)?;
    for key in plan.draft.state.api_keys_after(None, usize::MAX) {
        if is_unrestricted(&plan.draft.state, &key) && !key.is_disabled {
            plan.begin::<DeclaredApiKey>(&key.name);
            plan.warn("the key predates its application, so it can access other applications too; declare it to restrict it");
        }
    }
    "owner".clone_into(&mut plan.label);
    if plan.result.changes.is_empty() {
        plan.command.steps.clear();
        return Ok(());
    }
    plan.save_owners()
}

/// Plans each object after the ones that it refers to.
fn declare(plan: &mut Plan, objects: &Configuration) -> Result<(), Problem> {
    let mut pending = Vec::from_iter(objects.applications.iter().flatten());
    while !pending.is_empty() {
        let ready = pending.iter().position(|(_, application)| {
            let other = application.shares_users_with.as_ref();
            other.is_none_or(|other| plan.draft.state.application(other).is_some())
        });
        let (name, application) = pending.remove(ready.unwrap_or(0));
        plan.begin::<DeclaredApplication>(name);
        let has_key_entry = contains(objects.api_keys.as_ref(), name);
        applications::declare(plan, name, application, has_key_entry)?;
    }
    declare_each(plan, objects.api_keys.iter().flatten())?;
    declare_each(plan, objects.providers.iter().flatten())?;
    declare_each(plan, objects.webhooks.iter().flatten())
}

fn declare_each<'a, T: Object + 'a>(
    plan: &mut Plan,
    mut objects: impl Iterator<Item = (&'a String, &'a T)>,
) -> Result<(), Problem> {
    objects.try_for_each(|(name, declared)| {
        plan.begin::<T>(name);
        plan.declare(name, declared)
    })
}

/// Handles the objects that the file doesn't declare. One that its owner used to declare is disabled
/// if a file created it and no other file declares it.
fn withdraw<T: Object>(
    plan: &mut Plan,
    is_declared: impl Fn(&State, &str) -> bool,
) -> Result<(), Problem> {
    let mut names = T::names(&plan.draft.state);
    names.retain(|name| !is_declared(&plan.draft.state, name));
    for name in &names {
        let object = T::path(name);
        plan.begin::<T>(name);
        let is_created = plan.owners.own(&object).map(|own| own.is_created);
        let disable = T::disable(&plan.draft.state, name);
        match (is_created, plan.owners.other(&object, None), disable) {
            (Some(_), Some(other), _) => {
                plan.undo::<T>(name, true)?;
                if T::TABLE == FieldsRequest::TABLE {
                    plan.undo::<FieldsRequest>(name, true)?;
                }
                plan.report(format!(
                    "no longer declared by this owner; the owner {other} still declares it"
                ));
                plan.owners.set(&object, None);
            }
            (Some(true), None, Some(step)) => {
                edit::<T>(plan, name, |plan| plan.push(step))?;
                plan.owners.set(&object, None);
            }
            (Some(false), None, Some(_)) => {
                plan.undo::<T>(name, false)?;
                plan.abandon(&object);
                plan.drift(format!(
                    "no longer declared, but still in effect, because it was created by hand or before version 0.7.0; declare it again, or run `{} {name}`",
                    T::REMOVAL.unwrap_or_default()
                ));
            }
            _ if T::TABLE == DeclaredApiKey::TABLE
                && is_application_key(&plan.draft.state, name) => {}
            _ => plan.result.undeclared.push(object),
        }
    }
    Ok(())
}

fn contains<T>(table: Option<&BTreeMap<String, T>>, name: &str) -> bool {
    table.is_some_and(|table| table.contains_key(name))
}

/// Returns whether the application with the key's name describes the key completely.
fn is_application_key(state: &State, name: &str) -> bool {
    state.api_key_by_name(name).is_some_and(|key| {
        belongs_to(key, name)
            && key.expires_at.is_none()
            && ApiScopes::from_bits(key.scopes).names() == APPLICATION_SCOPES.map(ApiScope::name)
    })
}

/// Returns whether the key was created before its application, and has not been restricted to it.
fn is_unrestricted(state: &State, key: &ApiKey) -> bool {
    !key.is_application_scoped() && state.application(&key.application).is_some()
}

/// Builds the shortest file that matches the state. It contains no secrets, and has no owner, so
/// that applying it takes nothing from the files that have one.
pub fn export(state: &State) -> ExportedDeclaration {
    fn table<T: Object>(current: &Current) -> BTreeMap<String, Fields> {
        let names = T::names(&current.state).into_iter();
        names
            .map(|name| (name.clone(), T::customized(current, &name)))
            .collect()
    }
    let current = &Current {
        state: state.configuration_draft(),
        settings: state.into(),
        known_applications: Vec::new(),
    };
    let mut applications = table::<DeclaredApplication>(current);
    let mut api_keys = table::<DeclaredApiKey>(current);
    let mut webhooks = table::<DeclaredWebhook>(current);
    for (name, application) in &mut applications {
        if is_application_key(state, name)
            && let Some(mut key) = api_keys.remove(name)
        {
            application.extend(key.remove_entry("new_key_at_login"));
        }
        let fields = FieldsRequest::customized(current, name);
        application.extend((!fields.is_empty()).then(|| ("fields".to_owned(), fields.into())));
    }
    for key in state.api_keys_after(None, usize::MAX) {
        if is_unrestricted(state, &key) {
            // Declaring such a key would restrict it.
            api_keys.remove(&key.name);
        } else if reaches_all_applications(key.scopes)
            && let Some(fields) = api_keys.get_mut(&key.name)
        {
            fields.insert("all_applications".to_owned(), true.into());
        }
    }
    for webhook in state.webhooks() {
        if let Some(fields) = webhooks.get_mut(&webhook.name) {
            fields.remove("headers");
            fields.insert("url".to_owned(), hide_query(&webhook.url).into());
        }
    }
    ExportedDeclaration {
        policy: DeclaredPolicy::customized(current, ""),
        applications,
        api_keys,
        providers: table::<DeclaredProvider>(current),
        webhooks,
    }
}
