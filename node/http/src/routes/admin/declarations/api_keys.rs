//! Plans the changes to applications and API keys.

use super::plan::{ADOPT_SECRET, Plan, require_unchanged};
use super::types::{DeclaredApiKey, DeclaredApplication};
use crate::routes::admin::api_keys::{NewKeyRequest, ValidatedApiKey, validate_overlap};
use crate::routes::admin::applications::{
    APPLICATION_SCOPES, ApplicationRequest, validate_application,
};
use crate::routes::admin::fields::{ChangeFields, FieldsRequest};
use curfew_crypto::tokens::{encode_api_key, hash_api_key};
use curfew_model::codec::KEY_ROLLBACK_LEVEL;
use curfew_model::command::{AddApplication, Command, CreateApiKey, Declare};
use curfew_model::domain::{ApiKey, ApiKeyId};
use curfew_service::auth::{API_KEY_MAX_BYTES, API_KEY_MIN_BYTES, is_api_key};
use curfew_service::error::{Kind, Problem};
use curfew_service::json::DateTime;
use curfew_service::scope::ApiScopes;
use curfew_state::API_KEY_OVERLAP_MAX_MS;

const DEFAULT_OVERLAP_SECONDS: u64 = 86_400;

pub(super) async fn add_application(
    plan: &mut Plan<'_>,
    name: &str,
    declared: &DeclaredApplication,
) -> Result<(), Problem> {
    let request = validate_application(ApplicationRequest {
        name: name.to_owned(),
        audience: declared.audience.clone(),
        ..ApplicationRequest::default()
    })?;
    let audience = request.audience.unwrap_or_default();
    let key = DeclaredApiKey {
        key: declared.key.clone(),
        overlap_seconds: declared.overlap_seconds,
        scopes: APPLICATION_SCOPES
            .map(|scope| scope.name().to_owned())
            .into(),
        new_key_at_login: declared.new_key_at_login,
        ..DeclaredApiKey::default()
    };
    let old = plan.draft.application(name).cloned();
    let has_key = old.is_none()
        || key.key.is_some()
        || key.new_key_at_login.is_some()
        || key.overlap_seconds.is_some();
    if has_key {
        plan.declared.insert(format!("api_keys.{name}"));
        let namesake = plan.draft.api_key_by_name(name);
        if namesake.is_some_and(|key| !key.is_application_scoped() || key.application != name) {
            let detail = "an API key with this name doesn't belong to the application; revoke it, or choose a different name";
            return Err(Problem::new(Kind::Conflict, detail));
        }
    }
    if let Some(old) = old {
        require_unchanged("audience", old.audience == audience)?;
        if let Some(other) = &declared.shares_users_with {
            let users = plan.draft.application(other).map(|other| other.users);
            require_unchanged("shares_users_with", users == Some(old.users))?;
        }
        if has_key {
            add_api_key(plan, name, &key)?;
        }
    } else {
        let add = AddApplication {
            api_key: build_key(plan, name, &key, None)?.0,
            audience,
            shares_users_with: declared.shares_users_with.clone(),
        };
        plan.push(Command::Declare(Declare::Application(add)), &["create"])?;
    }
    add_fields(plan, name, declared.fields.clone().unwrap_or_default()).await
}

async fn add_fields(
    plan: &mut Plan<'_>,
    name: &str,
    request: FieldsRequest,
) -> Result<(), Problem> {
    fn differs<T: PartialEq>(declared: Option<T>, current: Option<T>) -> bool {
        declared.is_some() && declared != current
    }
    if request.dry_run.is_some() {
        return Err(Problem::invalid_field("fields.dry_run is not a setting"));
    }
    let mut change = ChangeFields::new(name.to_owned(), request)?;
    let old = plan
        .draft
        .application_store(name)
        .cloned()
        .unwrap_or_default();
    let new = &change.command;
    if differs(new.user.as_ref(), Some(&old.fields.user))
        || differs(new.browser.as_ref(), Some(&old.fields.browser))
        || differs(new.address.as_ref(), Some(&old.fields.address))
        || differs(
            new.keys.non_session.as_ref(),
            Some(&old.non_session_patterns),
        )
        || differs(
            new.keys.plain_quota_bytes,
            Some(plan.draft.non_session_quota(name)),
        )
        || differs(new.keys.new_key_at_login, old.new_key_at_login)
        || differs(new.keys.quarantine_ms, Some(old.quarantine_ms))
    {
        change.check(plan.call).await?;
        plan.push(Command::SetFields(change.command), &["set the fields"])?;
    }
    Ok(())
}

pub(super) fn add_api_key(
    plan: &mut Plan<'_>,
    name: &str,
    declared: &DeclaredApiKey,
) -> Result<(), Problem> {
    let old = plan.draft.api_key_by_name(name).cloned();
    let (mut new, overlap_ms) = build_key(plan, name, declared, old.as_deref())?;
    let Some(old) = old else {
        return plan.push(Command::Declare(Declare::ApiKey(new)), &["create"]);
    };
    plan.call
        .caller
        .require_scopes(ApiScopes::from_bits(old.scopes))?;
    require_unchanged("application", old.application == new.application)?;
    new.id = old.id;
    let is_rotated = new.hash != old.hash;
    let now = plan.call.service().now();
    let overlap_end = old.previous_secret_expiry(now);
    // Only the file can cut a running overlap short, not the default.
    let overlap_ms = match declared.overlap_seconds {
        None if !is_rotated => API_KEY_OVERLAP_MAX_MS,
        _ => overlap_ms,
    };
    let is_shortened = !is_rotated
        && plan.draft.has_level(KEY_ROLLBACK_LEVEL)
        && overlap_ms > 0
        && overlap_end.is_some_and(|end| now.plus_ms(overlap_ms) < end);
    let shortening = format!("shorten the overlap to {} s", overlap_ms / 1000);
    let is_rollback = (old.previous.as_ref()).is_some_and(|previous| previous.hash == new.hash);
    let ends_overlap = overlap_end.is_some() && !is_rollback && (overlap_ms == 0 || is_rotated);
    let is_restricted =
        !old.is_application_scoped() && plan.draft.application(&new.application).is_some();
    let restriction = format!("restrict the key to the application {}", new.application);
    let [from, to] = [old.scopes, new.scopes].map(|bits| ApiScopes::from_bits(bits).names());
    let scopes = format!("scopes: {from:?} -> {to:?}");
    let rotation = format!("rotate the key, with an overlap of {} s", overlap_ms / 1000);
    let changes = [
        (is_rotated, rotation.as_str()),
        (
            !is_rotated && declared.key.is_some() && !plan.draft.is_secret_used(&new.hash),
            ADOPT_SECRET,
        ),
        (ends_overlap, "end the overlap"),
        (is_shortened, shortening.as_str()),
        (is_restricted, restriction.as_str()),
        (from != to, scopes.as_str()),
        (
            from == to && new.scopes != old.scopes && !is_restricted,
            "set the options",
        ),
        (new.expires_at != old.expires_at, "set the expiry"),
    ];
    let changes: Vec<_> = changes
        .into_iter()
        .filter_map(|(applies, change)| applies.then_some(change))
        .collect();
    if changes.is_empty() {
        return Ok(());
    }
    plan.push(
        Command::Declare(Declare::ApiKeyUpdate((new, overlap_ms))),
        &changes,
    )
}

/// Validates a key, and returns it with its overlap in milliseconds.
fn build_key(
    plan: &mut Plan<'_>,
    name: &str,
    declared: &DeclaredApiKey,
    old: Option<&ApiKey>,
) -> Result<(CreateApiKey, u64), Problem> {
    if name.parse::<ApiKeyId>().is_ok() {
        return Err(Problem::invalid_field("use the key's name, not its ID"));
    }
    // An omitted option keeps its value, because the default may be less safe. An expired key can
    // only start over.
    let now = plan.call.service().now();
    let expires_at = old.and_then(|old| old.expires_at).filter(|at| now < *at);
    let request = NewKeyRequest {
        name: name.to_owned(),
        application: declared.application.clone(),
        scopes: declared.scopes.clone(),
        own_sessions: declared
            .own_sessions
            .or(old.map(ApiKey::is_limited_to_own_sessions)),
        new_key_at_login: declared
            .new_key_at_login
            .or(old.map(ApiKey::uses_new_key_at_login)),
        expires_in_seconds: None,
        expires_at: declared.expires_at.unwrap_or(expires_at.map(DateTime)),
    };
    let key = ValidatedApiKey::validate(request, now)?;
    let overlap_ms = validate_overlap(declared.overlap_seconds.or(Some(DEFAULT_OVERLAP_SECONDS)))?;
    let hash = match (&declared.key, old) {
        (Some(secret), _) if is_api_key(secret) && secret.len() >= API_KEY_MIN_BYTES => {
            hash_api_key(secret)
        }
        (Some(_), _) => {
            return Err(Problem::invalid_field(format!(
                "key must be {API_KEY_MIN_BYTES} to {API_KEY_MAX_BYTES} visible ASCII characters without commas; generate one with `openssl rand -hex 32`"
            )));
        }
        (None, Some(old)) => old.hash,
        (None, None) => hash_api_key(&encode_api_key(plan.generate_secret("key")?)),
    };
    let application = plan
        .draft
        .application(declared.application.as_deref().unwrap_or(name));
    // A key that was declared before its application gets the same access as on a new cluster.
    let is_scoped = application.is_some() || old.is_some_and(ApiKey::is_application_scoped);
    let key = key.into_command(&plan.call.caller, hash, is_scoped)?;
    Ok((
        if is_scoped {
            key.for_application()
        } else {
            key
        },
        overlap_ms,
    ))
}
