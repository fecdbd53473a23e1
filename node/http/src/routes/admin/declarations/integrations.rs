//! Plans the changes to providers and webhooks.

use super::plan::{ADOPT_SECRET, Plan, require_unchanged};
use super::types::DeclaredWebhook;
use crate::routes::admin::delivery_status::check_name;
use crate::routes::admin::providers::AddProvider;
use crate::routes::admin::webhook_messages::{encrypt_headers, validate_headers};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_crypto::tokens::hash_api_key;
use curfew_model::command::{
    ChangeWebhook, Command, Declare, NewWebhook, Rejection, WebhookChange,
};
use curfew_model::domain::{Owner, Provider, SealedSecret};
use curfew_platform::random;
use curfew_service::error::{Problem, problems};
use curfew_service::json::JsonObject;
use curfew_service::scope::ApiScope;
use curfew_service::webhooks::message::encode_secret;
use serde_json::{Map, Value};

pub(super) async fn add_provider(
    plan: &mut Plan<'_>,
    name: &str,
    mut fields: Map<String, Value>,
) -> Result<(), Problem> {
    if fields.insert("name".to_owned(), name.into()).is_some() {
        return Err(Problem::invalid_field(
            "name is already specified; remove it",
        ));
    }
    let mut request = AddProvider::new(plan.call, JsonObject::from(fields).deserialize()?)?;
    let keys = plan.draft.api_keys_after(None, usize::MAX);
    let is_planned = |application: &str| keys.iter().any(|key| key.application == application);
    let mut provider = request.resolve(plan.call, is_planned).await?;
    let mut change = "create";
    if let Some(old) = plan.draft.provider(name) {
        let old: &Provider = &old.provider;
        provider.created_by.clone_from(&old.created_by);
        if provider == *old {
            return Ok(());
        }
        change = "replace the settings";
    }
    for warning in request.warnings {
        plan.result
            .warnings
            .push(format!("providers.{name}: {warning}"));
    }
    plan.push(Command::AddProvider(Box::new(provider)), &[change])
}

pub(super) async fn add_webhook(
    plan: &mut Plan<'_>,
    name: &str,
    declared: &DeclaredWebhook,
) -> Result<(), Problem> {
    let call = plan.call;
    check_name(name)?;
    call.caller.require_scope(ApiScope::RevocationsRead)?;
    let url = call.shared.outbound.check_url(&declared.url).await;
    let url = String::from(url.map_err(|error| Problem::invalid_field(format!("url: {error}")))?);
    let owner = Owner::WebhookSecret(name.to_owned());
    let encrypt = |secret: &[u8]| call.shared.secrets.encrypt(&owner, secret, random::bytes());
    let decrypt = |sealed: Option<&SealedSecret>| call.shared.secrets.decrypt(&owner, sealed?).ok();
    let command = |change| {
        Command::ChangeWebhook(ChangeWebhook {
            name: name.to_owned(),
            change,
        })
    };

    let old = plan.draft.webhook(name).cloned();
    let secret = declared.secret.as_deref().map(decode_secret).transpose()?;
    let is_current = secret
        == decrypt(
            old.as_ref()
                .and_then(|old| Some(&old.secrets.first()?.sealed)),
        );
    // The hash includes the name, because several webhooks may share a secret.
    let hash = secret
        .as_ref()
        .map(|secret| hash_api_key(&format!("{name} {}", encode_secret(secret))));
    let is_used = hash.is_some_and(|hash| plan.draft.is_secret_used(&hash));
    if is_used && !is_current {
        return Err(problems::from_rejection(Rejection::SecretReused));
    }
    if let Some(old) = old {
        let application = old.application.as_ref().map(|(name, _)| name);
        require_unchanged("application", application == declared.application.as_ref())?;
        if old.url != url {
            if declared.headers.is_none() && !old.headers.names.is_empty() {
                let detail = "url can change only if you also declare headers, because the current ones are meant for the previous receiver";
                return Err(Problem::invalid_field(detail));
            }
            plan.push(command(WebhookChange::SetUrl(url)), &["set the URL"])?;
        }
        if let Some(secret) = secret.filter(|_| !is_current) {
            plan.push(
                command(WebhookChange::Rotate(encrypt(&secret))),
                &["rotate the secret"],
            )?;
        }
    } else {
        let secret = secret.map_or_else(|| plan.generate_secret("secret").map(Vec::from), Ok)?;
        let webhook = NewWebhook {
            url,
            application: declared.application.clone(),
            secret: encrypt(&secret),
            created_by: call.caller.name().to_owned(),
        };
        plan.push(command(WebhookChange::Add(webhook)), &["create"])?;
    }
    if let Some(hash) = hash.filter(|_| !is_used) {
        plan.push(
            Command::Declare(Declare::WebhookSecret(hash)),
            is_current.then_some(ADOPT_SECRET).as_slice(),
        )?;
    }
    if let Some((headers, webhook)) = declared.headers.clone().zip(plan.draft.webhook(name)) {
        let new = encrypt_headers(call, name, &validate_headers(headers)?);
        let old = &webhook.headers;
        if new.names != old.names || decrypt(new.values.as_ref()) != decrypt(old.values.as_ref()) {
            plan.push(
                command(WebhookChange::SetHeaders(new)),
                &["set the headers"],
            )?;
        }
    }
    Ok(())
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
