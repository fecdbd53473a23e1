//! Plans the changes to applications and API keys.

use super::plan::{Plan, require_unchanged};
use super::types::{DeclaredApiKey, DeclaredApplication};
use crate::routes::admin::api_keys::{NewKeyRequest, validate_key, validate_overlap};
use crate::routes::admin::applications::{ApplicationRequest, validate_application};
use crate::routes::admin::fields::{ChangeFields, FieldsRequest};
use curfew_crypto::tokens::{encode_api_key, hash_api_key};
use curfew_model::command::{AddApplication, Declare};
use curfew_model::domain::{ApiKey, ApiKeyId, PREVIOUS_SECRETS_MAX, SecretHash, Timestamp};
use curfew_service::admin::api_keys::NewApiKey;
use curfew_service::admin::applications::APPLICATION_SCOPES;
use curfew_service::auth::{API_KEY_MAX_BYTES, API_KEY_MIN_BYTES, is_api_key};
use curfew_service::error::{Kind, Problem};
use curfew_service::json::DateTime;
use curfew_state::API_KEY_OVERLAP_MAX_MS;
use std::collections::BTreeSet;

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
    let audience = request.audience;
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
        (plan.declared).insert(format!("api_keys.{name}"), BTreeSet::new());
        let namesake = plan.draft.api_key_by_name(name);
        if namesake.is_some_and(|key| !key.is_application_scoped() || key.application != name) {
            let detail = "an API key with this name doesn't belong to the application; revoke it, or choose a different name";
            return Err(Problem::new(Kind::Conflict, detail));
        }
    }
    if let Some(old) = old {
        let is_same_audience = declared.audience.is_none() || old.audience == audience;
        require_unchanged("audience", is_same_audience)?;
        if let Some(other) = &declared.shares_users_with {
            let users = plan.draft.application(other).map(|other| other.users);
            require_unchanged("shares_users_with", users == Some(old.users))?;
        }
        if has_key {
            add_api_key(plan, name, &key)?;
        }
    } else {
        let (key, hash) = validate_declared_key(plan, name, &key, None)?;
        let add = AddApplication {
            api_key: key.for_application(plan.call.caller.name(), hash),
            audience,
            shares_users_with: declared.shares_users_with.clone(),
        };
        plan.draft.declare(Declare::Application(add))?;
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
    change.command.keys.resets_new_key_at_login =
        plan.is_released("fields.new_key_at_login") && old.new_key_at_login.is_some();
    let new = &change.command;
    if new.keys.resets_new_key_at_login
        || differs(new.user.as_ref(), Some(&old.fields.user))
        || differs(new.browser.as_ref(), Some(&old.fields.browser))
        || differs(new.address.as_ref(), Some(&old.fields.address))
        || differs(new.keys.tag_fields.as_ref(), Some(&old.fields.tag))
        || differs(
            new.keys.non_session.as_ref(),
            Some(&old.non_session_patterns),
        )
        || differs(
            new.keys.plain_quota_bytes,
            Some(plan.draft.non_session_quota(name)),
        )
        || differs(new.keys.new_key_at_login, old.new_key_at_login)
        || differs(new.keys.quarantine_ms, Some(plan.draft.quarantine_ms(name)))
        || differs(new.keys.has_no_logins, Some(old.has_no_logins))
    {
        change.check(plan.call).await?;
        plan.draft.set_fields(change.command)?;
    }
    Ok(())
}

pub(super) fn add_api_key(
    plan: &mut Plan<'_>,
    name: &str,
    declared: &DeclaredApiKey,
) -> Result<(), Problem> {
    let now = plan.call.service().now();
    let old = plan.draft.api_key_by_name(name).cloned();
    let (key, hash) = validate_declared_key(plan, name, declared, old.as_deref())?;
    let new = plan.draft.resolve_api_key(key, hash, old.as_deref())?;
    let has_expired = |expires_at: Option<Timestamp>| expires_at.is_some_and(|at| at <= now);
    if has_expired(new.expires_at) && old.as_ref().is_none_or(|old| has_expired(old.expires_at)) {
        plan.warn("the key has expired; remove it, or declare a new secret and a later expires_at");
        return Ok(());
    }
    let Some(old) = old else {
        return plan.draft.declare(Declare::ApiKey(new));
    };
    require_unchanged("application", old.application == new.application)?;
    if old.is_suspended {
        plan.warn("a restore has suspended the key; unless it had been revoked, run `curfew api-keys resume`");
    }
    let update = |plan: &mut Plan<'_>, overlap_ms: u64| {
        (plan.draft).declare(Declare::ApiKeyUpdate((new.clone(), overlap_ms)))
    };

    let seconds = declared.overlap_seconds.unwrap_or(DEFAULT_OVERLAP_SECONDS);
    let overlap_ms = seconds * 1000;
    let expires_at = old.expires_at.into_iter().chain(new.expires_at).min();
    let overlap_end = match expires_at.filter(|at| *at < now.plus_ms(overlap_ms)) {
        _ if seconds == 0 => "stops working now".to_owned(),
        Some(at) => format!("stops working at {at}"),
        None => format!("stops working in {seconds} s"),
    };
    if seconds == 0 && declared.key.as_deref() == Some("") {
        plan.warn("if the secret has changed, the current one stops working at once");
    }
    let valid = old.previous_secrets().filter(|secret| now < secret.until);
    let others: Vec<_> = valid.filter(|secret| secret.hash != new.hash).collect();
    if new.hash != old.hash {
        if others.len() >= PREVIOUS_SECRETS_MAX && seconds > 0 {
            return Err(too_many_secrets(", or set overlap_seconds to 0"));
        }
        update(plan, overlap_ms)?;
        let change = match old.hashes().any(|hash| hash == new.hash) {
            true => "return to an earlier secret",
            false => "rotate to a new secret",
        };
        plan.note(match has_expired(old.expires_at) {
            true => format!("key: {change}"),
            false => format!("key: {change}; the current one {overlap_end}"),
        });
    }
    // Only the file can cut a running overlap short, not the default.
    let is_shortened = declared.overlap_seconds.is_some()
        && (others.iter()).any(|secret| now.plus_ms(overlap_ms) < secret.until);
    if is_shortened {
        plan.note(format!(
            "key: every secret that was replaced earlier {overlap_end}"
        ));
        return update(plan, overlap_ms);
    }
    let is_changed = (new.scopes, new.expires_at) != (old.scopes, old.expires_at);
    if new.hash == old.hash && is_changed {
        update(plan, API_KEY_OVERLAP_MAX_MS)?;
    }
    Ok(())
}

pub(super) fn too_many_secrets(alternative: &str) -> Problem {
    let detail = format!(
        "{PREVIOUS_SECRETS_MAX} replaced secrets are still valid, which is the limit; wait for one to expire{alternative}"
    );
    Problem::new(Kind::Conflict, detail)
}

/// Validates a key, and returns it with the hash of its secret. Whatever the declaration omits comes from `old`.
fn validate_declared_key(
    plan: &mut Plan<'_>,
    name: &str,
    declared: &DeclaredApiKey,
    old: Option<&ApiKey>,
) -> Result<(NewApiKey, SecretHash), Problem> {
    if name.parse::<ApiKeyId>().is_ok() {
        return Err(Problem::invalid_field("use the key's name, not its ID"));
    }
    validate_overlap(declared.overlap_seconds)?;
    let now = plan.call.service().now();
    let is_lacking = (declared.key.as_ref()).is_some_and(|key| plan.lacks_secret("key", key));
    let hash = match (declared.key.as_ref().filter(|_| !is_lacking), old) {
        (Some(secret), _) if is_api_key(secret) && secret.len() >= API_KEY_MIN_BYTES => {
            Some(hash_api_key(secret))
        }
        (Some(_), _) => {
            return Err(Problem::invalid_field(format!(
                "key must be {API_KEY_MIN_BYTES} to {API_KEY_MAX_BYTES} visible ASCII characters without commas; generate one with `openssl rand -hex 32`"
            )));
        }
        (None, old) => old.map(|old| old.hash),
    };
    // With a new secret, an expired key starts over.
    let old_expiry = old.and_then(|old| {
        old.expires_at
            .filter(|at| now < *at || hash == Some(old.hash))
    });
    let application = (declared.application.clone()).or(old.map(|old| old.application.clone()));
    let request = NewKeyRequest {
        name: name.to_owned(),
        application,
        all_applications: declared.all_applications,
        scopes: declared.scopes.clone(),
        own_sessions: declared
            .own_sessions
            .or(old.map(ApiKey::is_limited_to_own_sessions)),
        new_key_at_login: declared
            .new_key_at_login
            .or(old.map(ApiKey::uses_new_key_at_login)),
        expires_in_seconds: None,
        expires_at: declared.expires_at.unwrap_or(old_expiry.map(DateTime)),
    };
    // A file outlives the keys in it, so only a request that generates the secret needs an expiry
    // in the future.
    let is_generated = old.is_none() && declared.key.is_none();
    let key = validate_key(request, if is_generated { now } else { Timestamp(0) })?;
    let hash = match hash {
        Some(hash) => hash,
        None => hash_api_key(&encode_api_key(plan.generate_secret("key", is_lacking)?)),
    };
    Ok((key, hash))
}
