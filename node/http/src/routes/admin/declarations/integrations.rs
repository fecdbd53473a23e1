//! Plans the changes to providers and webhooks.

use super::api_keys::too_many_secrets;
use super::describe::{Description, Fields, insert_field};
use super::plan::{Mode, Plan, parse, require_unchanged};
use super::types::DeclaredWebhook;
use crate::routes::admin::delivery_status::check_name;
use crate::routes::admin::providers::AddProvider;
use crate::routes::admin::webhook_messages::{encrypt_headers, validate_headers};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_model::command::{ChangeWebhook, Declare, NewWebhook, Rejection, WebhookChange};
use curfew_model::command_rules::Permission;
use curfew_model::domain::{
    Owner, PREVIOUS_SECRETS_MAX, Provider, SealedSecret, Webhook, WebhookHeaders,
};
use curfew_platform::random;
use curfew_service::admin::{SecretHashes, hash_webhook_secret};
use curfew_service::error::{Problem, problems};
use curfew_service::json::sanitize_name;
use curfew_service::outbound::normalize_url;
use std::collections::BTreeMap;

pub(super) async fn add_provider(
    plan: &mut Plan<'_>,
    name: &str,
    mut fields: Fields,
) -> Result<(), Problem> {
    if fields.insert("name".to_owned(), name.into()).is_some() {
        return Err(Problem::invalid_field(
            "name is already specified; remove it",
        ));
    }
    let old = plan.draft.provider(name).map(|old| old.provider.clone());
    let description = old.as_deref().map(Description::provider);
    for (field, value, _) in description.iter().flat_map(Description::customized) {
        insert_field(&mut fields, field, value.clone());
    }
    let mut request = AddProvider::new(parse(fields)?)?;
    let mut provider = request.build(plan.call)?;
    if let Some(old) = &old {
        keep_discovered_values(&mut provider, old);
        if provider == **old {
            return Ok(());
        }
    }
    plan.call.service().authorize(Permission::ADD_PROVIDER)?;
    if plan.mode == Mode::Review {
        plan.warn("the provider was not contacted, because that requires admin:write");
    } else {
        let keys = plan.draft.api_keys_after(None, usize::MAX);
        let is_planned = |name: &str| keys.iter().any(|key| key.application == name);
        provider = request.resolve(plan.call, is_planned).await?;
        (request.warnings.iter()).for_each(|warning| plan.warn(warning));
    }
    if let Some(old) = &old {
        provider.created_by.clone_from(&old.created_by);
    }
    plan.draft.add_provider(provider)
}

/// Copies what the provider's metadata decided earlier, such as whether an issuer ends with a slash.
fn keep_discovered_values(new: &mut Provider, old: &Provider) {
    let has_metadata = new.urls.keys.is_none() || new.urls.metadata.is_some();
    let keep_issuer = |new: &mut String, old: &String| {
        if has_metadata && new.trim_end_matches('/') == old.trim_end_matches('/') {
            new.clone_from(old);
        }
    };
    keep_issuer(&mut new.issuer, &old.issuer);
    if let Some((new, old)) = new.signals.as_mut().zip(old.signals.as_ref()) {
        keep_issuer(&mut new.issuer, &old.issuer);
        new.has_back_channel = old.has_back_channel;
    }
    new.created_by.clone_from(&old.created_by);
}

pub(super) async fn add_webhook(
    plan: &mut Plan<'_>,
    name: &str,
    declared: &DeclaredWebhook,
) -> Result<(), Problem> {
    let call = plan.call;
    check_name(name)?;
    let old = plan.draft.webhook(name).cloned();
    let url = normalize_url(&declared.url);
    if old.as_ref().is_none_or(|old| old.url != url) {
        call.service().authorize(Permission::RECEIVE_WEBHOOK)?;
        let checked = call.shared.outbound.check_url(&url).await;
        checked.map_err(|error| Problem::invalid_field(format!("url: {error}")))?;
    }
    let secret = declared.secret.as_deref();
    let is_lacking = secret.is_some_and(|secret| plan.lacks_secret("secret", secret));
    let secret = secret
        .filter(|_| !is_lacking)
        .map(decode_secret)
        .transpose()?;
    if let Some(old) = &old {
        let application = old.application.as_ref().map(|(name, _)| name);
        let is_same =
            declared.application.is_none() || application == declared.application.as_ref();
        require_unchanged("application", is_same)?;
        if old.url != url {
            if declared.headers.is_none() && !old.headers.names.is_empty() {
                let detail = "url can change only if you also declare headers, because the current ones are meant for the previous receiver";
                return Err(Problem::invalid_field(detail));
            }
            change_webhook(plan, name, WebhookChange::SetUrl(url))?;
        }
        if let Some(secret) = &secret {
            replace_secret(plan, old, secret)?;
        }
    } else {
        let secret = match &secret {
            Some(secret) => add_secret(plan, name, secret)?,
            None => {
                let generated = plan.generate_secret("secret", is_lacking)?;
                encrypt(plan, name, &generated)
            }
        };
        let webhook = NewWebhook {
            url,
            application: declared.application.clone(),
            secret,
            created_by: call.caller.name().to_owned(),
        };
        change_webhook(plan, name, WebhookChange::Add(webhook))?;
    }
    // This follows the change, so that an interrupted request can be repeated.
    if let Some(secret) = &secret {
        remember_secret(plan, hash_webhook_secret(name, secret))?;
    }
    match declared.headers.clone() {
        Some(headers) => set_headers(plan, name, headers, old.as_deref()),
        None => Ok(()),
    }
}

fn change_webhook(plan: &mut Plan<'_>, name: &str, change: WebhookChange) -> Result<(), Problem> {
    let name = name.to_owned();
    plan.draft.change_webhook(ChangeWebhook { name, change })
}

fn remember_secret(plan: &mut Plan<'_>, hashes: SecretHashes) -> Result<(), Problem> {
    for hash in hashes {
        if !plan.draft.is_secret_used(&hash) {
            plan.draft.declare(Declare::WebhookSecret(hash))?;
        }
    }
    Ok(())
}

fn encrypt(plan: &Plan<'_>, name: &str, secret: &[u8]) -> SealedSecret {
    let owner = Owner::WebhookSecret(name.to_owned());
    (plan.call.shared.secrets).encrypt(&owner, secret, random::bytes())
}

/// Encrypts a secret, which must be new, or still valid for a different webhook.
fn add_secret(plan: &Plan<'_>, name: &str, secret: &[u8]) -> Result<SealedSecret, Problem> {
    let [own, any] = hash_webhook_secret(name, secret);
    let now = plan.call.service().now();
    let is_shared = || {
        let mut secrets = (plan.draft.webhooks())
            .flat_map(|other| plan.call.service().hashed_webhook_secrets(other));
        secrets.any(|(hashes, secret)| {
            hashes[1] == any && secret.until.is_none_or(|until| now < until)
        })
    };
    match plan.draft.is_secret_used(&own) || plan.draft.is_secret_used(&any) && !is_shared() {
        true => Err(problems::from_rejection(Rejection::SecretReused)),
        false => Ok(encrypt(plan, name, secret)),
    }
}

fn replace_secret(plan: &mut Plan<'_>, old: &Webhook, secret: &[u8]) -> Result<(), Problem> {
    let (name, hash) = (&old.name, hash_webhook_secret(&old.name, secret));
    let known = plan.call.service().hashed_webhook_secrets(old);
    let active_count = old.active_secrets(plan.call.service().now()).count();
    let (change, description) = match known.iter().find(|(known, _)| *known == hash) {
        Some((_, current)) if current.until.is_none() => return Ok(()),
        Some((_, earlier)) => (
            WebhookChange::RestoreSecret(earlier.sealed.clone()),
            "return to an earlier secret",
        ),
        None if active_count > PREVIOUS_SECRETS_MAX => return Err(too_many_secrets("")),
        None => (
            WebhookChange::AddSecret(add_secret(plan, name, secret)?),
            "rotate to a new secret",
        ),
    };
    for (hash, _) in known {
        remember_secret(plan, hash)?;
    }
    let overlap = match active_count {
        0 => "",
        _ => "; the current one signs for one more day",
    };
    plan.note(format!("secret: {description}{overlap}"));
    change_webhook(plan, name, change)
}

fn set_headers(
    plan: &mut Plan<'_>,
    name: &str,
    mut headers: BTreeMap<String, String>,
    old: Option<&Webhook>,
) -> Result<(), Problem> {
    let mut is_lacking = false;
    for (header, value) in &mut headers {
        if plan.lacks_secret(&format!("headers.{}", sanitize_name(header)), value) {
            is_lacking = true;
            "unknown".clone_into(value);
        }
    }
    let call = plan.call;
    let owner = Owner::WebhookSecret(name.to_owned());
    let new = encrypt_headers(call, name, &validate_headers(headers)?);
    let decrypt = |headers: &WebhookHeaders| {
        (call
            .shared
            .secrets
            .decrypt(&owner, headers.values.as_ref()?))
        .ok()
    };
    let is_same = |headers: &WebhookHeaders| {
        headers.names == new.names && (is_lacking || decrypt(headers) == decrypt(&new))
    };
    if old.is_some_and(|old| old.headers.names == new.names && !is_same(&old.headers)) {
        plan.note("headers: replace the values".to_owned());
    }
    // Changing the URL has removed the headers from the draft.
    match plan
        .draft
        .webhook(name)
        .is_some_and(|webhook| is_same(&webhook.headers))
    {
        true => Ok(()),
        false => change_webhook(plan, name, WebhookChange::SetHeaders(new)),
    }
}

/// Decodes a secret in the Standard Webhooks format.
fn decode_secret(text: &str) -> Result<Vec<u8>, Problem> {
    let bytes = STANDARD.decode(text.strip_prefix("whsec_").unwrap_or(text));
    let detail =
        "secret must be 24 to 64 bytes in Base64; generate one with `openssl rand -base64 32`";
    bytes
        .ok()
        .filter(|bytes| (24..=64).contains(&bytes.len()))
        .ok_or_else(|| Problem::invalid_field(detail))
}
