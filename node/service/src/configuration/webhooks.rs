//! Plans the changes to webhooks.

use super::api_keys::too_many_secrets;
use super::declaration::{DeclaredWebhook, Secret};
use super::draft::{Current, Method, Object, Plan, require, require_unchanged};
use super::providers::check_name;
use crate::error::Problem;
use crate::json::sanitize_name;
use crate::outbound::{normalize_header_name, normalize_url};
use crate::webhooks::message::encode_secret;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_crypto::tokens::hash_api_key;
use curfew_model::command::{ChangeWebhook, Declare, NewWebhook, SecretEnd, Step, WebhookChange};
use curfew_model::domain::{
    Owner, PREVIOUS_SECRETS_MAX, SealedSecret, SecretHash, Webhook, WebhookHeaders, WebhookSecret,
};
use curfew_state::State;
use std::collections::BTreeMap;

const HEADERS_MAX: usize = 16;
/// Most HTTP servers reject requests with larger headers.
const HEADERS_MAX_BYTES: usize = 8 * 1024;
/// Headers that users cannot override. `webhook-*` and `content-*` are also reserved.
const RESERVED_HEADERS: [&str; 5] = [
    "host",
    "connection",
    "transfer-encoding",
    "upgrade",
    "expect",
];

impl Object for DeclaredWebhook {
    const TABLE: &'static str = "webhooks";
    const REMOVAL: Option<&'static str> = Some("curfew webhooks remove");

    fn names(state: &State) -> Vec<String> {
        let enabled = state.webhooks().filter(|webhook| !webhook.is_disabled);
        enabled.map(|webhook| webhook.name.clone()).collect()
    }

    fn read(current: &Current, name: &str) -> Option<Self> {
        let webhook = current.state.webhook(name)?;
        let names = webhook.headers.names.iter();
        Some(Self {
            url: webhook.url.clone(),
            secret: None,
            application: webhook.application.clone().map(|(name, _)| name),
            headers: Some(
                names
                    .map(|name| (name.clone(), Secret::default()))
                    .collect(),
            ),
        })
    }

    fn defaults(_: &Current, _: &str) -> Self {
        Self {
            headers: Some(BTreeMap::new()),
            ..Self::default()
        }
    }

    fn change(plan: &mut Plan, name: &str, declared: &Self, wanted: Self) -> Result<(), Problem> {
        check_name(name)?;
        let url = normalize_url(&wanted.url);
        let secret = (declared.secret.as_ref()).and_then(|secret| plan.reveal("secret", secret));
        let secret = secret.map(decode_secret).transpose()?;
        let headers = (declared.headers.clone()).or(wanted.headers.filter(BTreeMap::is_empty));
        let old = plan.draft.state.webhook(name).cloned();
        let old = old.filter(|_| plan.is_declaration());
        let is_admitted = match &secret {
            Some(secret) => admits(plan, name, secret)?,
            None => true,
        };
        if !is_admitted && old.as_ref().is_none_or(|old| old.is_disabled) {
            return Ok(());
        }
        let secret = secret.filter(|_| is_admitted);
        if let Some(old) = &old {
            let application = old.application.as_ref().map(|(name, _)| name);
            require_unchanged("application", application == wanted.application.as_ref())?;
            if old.is_disabled {
                push(plan, name, WebhookChange::Enable)?;
            }
            if old.url != url {
                let detail = "url can change only if you also declare headers, because the current ones are meant for the previous receiver";
                require(headers.is_some(), detail)?;
                push(plan, name, WebhookChange::SetUrl(url))?;
            }
            if let Some(secret) = &secret {
                replace_secret(plan, old, secret)?;
            }
        } else {
            let plaintext = match &secret {
                Some(secret) => secret.clone(),
                None => plan.generate("secret", declared.secret.is_some())?.into(),
            };
            let webhook = NewWebhook {
                url,
                application: wanted.application,
                secret: encrypt(plan, name, &plaintext),
                created_by: plan.context.caller.name().to_owned(),
            };
            push(plan, name, WebhookChange::Add(webhook))?;
        }
        for hash in secret.iter().flat_map(|secret| hash_secret(name, secret)) {
            if plan.draft.state.secret_end(&hash).is_none() {
                plan.push(Step::Declare(Declare::WebhookSecret(hash)))?;
            }
        }
        headers.map_or(Ok(()), |headers| set_headers(plan, name, &headers))
    }

    fn access(state: &State, name: &str) -> Option<String> {
        let application = state.webhook(name)?.application.as_ref();
        let source = application.map_or("every application", |(name, _)| name);
        Some(format!("receives the logouts of {source}"))
    }

    fn is_disabled(state: &State, name: &str) -> bool {
        (state.webhook(name)).is_some_and(|webhook| webhook.is_disabled)
    }

    fn disable(_: &State, name: &str) -> Option<Step> {
        let (name, change) = (name.to_owned(), WebhookChange::Disable);
        Some(Step::ChangeWebhook(ChangeWebhook { name, change }))
    }
}

pub(super) fn push(plan: &mut Plan, name: &str, change: WebhookChange) -> Result<(), Problem> {
    let name = name.to_owned();
    plan.push(Step::ChangeWebhook(ChangeWebhook { name, change }))
}

/// Gives a webhook a generated secret.
pub(super) fn rotate(plan: &mut Plan, name: &str) -> Result<(), Problem> {
    end_secrets(plan, name, SecretEnd::Rotated)?;
    let secret = plan.generate("secret", false)?;
    plan.note(
        "secret",
        "rotate by hand; the current one signs for one more day",
    );
    push(
        plan,
        name,
        WebhookChange::Rotate(encrypt(plan, name, &secret)),
    )
}

/// Records why a webhook's secrets end, because the state machine can't decrypt them.
pub(super) fn end_secrets(plan: &mut Plan, name: &str, end: SecretEnd) -> Result<(), Problem> {
    let hashes = known_secrets(plan, name)
        .into_iter()
        .flat_map(|(hashes, _)| hashes);
    (hashes.map(|hash| Step::Declare(Declare::EndSecret((hash, end)))))
        .try_for_each(|step| plan.push(step))
}

/// Returns the hashes by which the state remembers a secret: for this webhook, and for any webhook.
/// They differ because webhooks may share a secret while it is valid.
fn hash_secret(name: &str, secret: &[u8]) -> [SecretHash; 2] {
    [name, ""].map(|name| hash_api_key(&format!("{name} {}", encode_secret(secret))))
}

/// Returns each of a webhook's secrets that this node can decrypt, newest first.
fn known_secrets(plan: &Plan, name: &str) -> Vec<([SecretHash; 2], WebhookSecret)> {
    let webhook = plan.draft.state.webhook(name);
    let secrets = webhook.into_iter().flat_map(|webhook| &webhook.secrets);
    let hash = |secret: &WebhookSecret| {
        let plaintext = decrypt(plan, name, &secret.sealed)?;
        Some((hash_secret(name, &plaintext), secret.clone()))
    };
    secrets.filter_map(hash).collect()
}

fn admits(plan: &mut Plan, name: &str, secret: &[u8]) -> Result<bool, Problem> {
    let (state, now) = (&plan.draft.state, plan.context.now);
    let [own, any] = hash_secret(name, secret);
    let signs_for = |name: &str| {
        known_secrets(plan, name).iter().any(|(hashes, secret)| {
            hashes[1] == any && secret.until.is_none_or(|until| now < until)
        })
    };
    let known = known_secrets(plan, name);
    let current = known.first().filter(|(_, secret)| secret.until.is_none());
    let current = current.map(|(hashes, _)| hashes[0]);
    if current == Some(own) {
        return Ok(true);
    }
    // Below level 27, the only sign of a rotation by hand is that nobody declared the current secret.
    let is_rotated = known.iter().any(|(hashes, _)| hashes[0] == own)
        && current.is_some_and(|hash| state.secret_end(&hash).is_none());
    let ends = [own, any].map(|hash| state.secret_end(&hash));
    let end = (ends[0].max(ends[1])).max(is_rotated.then_some(SecretEnd::Rotated));
    let is_shared = ends[0].is_none() && state.webhooks().any(|other| signs_for(&other.name));
    let is_valid = is_shared || signs_for(name);
    plan.admits("secret", end, is_valid)
}

fn replace_secret(plan: &mut Plan, old: &Webhook, secret: &[u8]) -> Result<(), Problem> {
    let (name, hashes) = (&old.name, hash_secret(&old.name, secret));
    let active_count = old.active_secrets(plan.context.now).count();
    let known = known_secrets(plan, name);
    let (change, description) = match known.into_iter().find(|(known, _)| *known == hashes) {
        Some((_, current)) if current.until.is_none() => {
            if plan.draft.state.secret_end(&hashes[0]).is_none() && plan.method == Method::Apply {
                plan.report("secret: the file now has the secret that was generated".to_owned());
            }
            return Ok(());
        }
        Some((_, earlier)) => (
            WebhookChange::RestoreSecret(earlier.sealed),
            "return to an earlier secret",
        ),
        None if active_count > PREVIOUS_SECRETS_MAX => return Err(too_many_secrets("")),
        None => (
            WebhookChange::AddSecret(encrypt(plan, name, secret)),
            "rotate to a new secret",
        ),
    };
    match plan.method {
        Method::Apply => end_secrets(plan, name, SecretEnd::Expired)?,
        _ => end_secrets(plan, name, SecretEnd::Replaced)?,
    }
    match active_count {
        0 => plan.note("secret", description),
        _ => plan.note(
            "secret",
            format!("{description}; the current one signs for one more day"),
        ),
    }
    push(plan, name, change)
}

pub(super) fn set_headers(
    plan: &mut Plan,
    name: &str,
    declared: &BTreeMap<String, Secret>,
) -> Result<(), Problem> {
    let mut is_compared = true;
    let headers = declared.iter().map(|(header, value)| {
        let value = plan.reveal(&format!("headers.{}", sanitize_name(header)), value);
        is_compared &= value.is_some();
        (header.as_str(), value.unwrap_or("unknown"))
    });
    let headers = validate_headers(&Vec::from_iter(headers))?;
    let names = Vec::from_iter(headers.keys().cloned());
    let values = Vec::from_iter(headers.into_values())
        .join("\n")
        .into_bytes();
    // Changing the URL has removed the headers from the draft.
    let old = plan
        .draft
        .state
        .webhook(name)
        .map(|old| old.headers.clone());
    if let Some(old) = old.filter(|old| old.names == names) {
        let old_values = old.values.and_then(|values| decrypt(plan, name, &values));
        if is_compared && old_values.unwrap_or_default() != values {
            plan.note("headers", "replace the values");
        } else if plan.method != Method::Edit {
            return Ok(());
        }
    }
    let values = (!names.is_empty()).then(|| encrypt(plan, name, &values));
    push(
        plan,
        name,
        WebhookChange::SetHeaders(WebhookHeaders { names, values }),
    )
}

/// Validates the headers and lowercases their names. Errors don't echo the input, because it may
/// contain a secret.
fn validate_headers<'a>(headers: &[(&str, &'a str)]) -> Result<BTreeMap<String, &'a str>, Problem> {
    let bytes: usize = (headers.iter().map(|(name, value)| name.len() + value.len())).sum();
    require(
        headers.len() <= HEADERS_MAX && bytes <= HEADERS_MAX_BYTES,
        "headers: a webhook can have at most 16 headers, totaling 8 KiB",
    )?;
    let mut normalized = BTreeMap::new();
    for (name, value) in headers {
        let name = normalize_header_name(name).ok_or_else(|| {
            Problem::invalid_field("headers: a name contains a character that HTTP does not allow")
        })?;
        let is_reserved = RESERVED_HEADERS.contains(&name.as_str())
            || name.starts_with("webhook-")
            || name.starts_with("content-");
        require(!is_reserved, &format!("headers: Curfew sets {name} itself"))?;
        let value = value.trim();
        let is_visible = value
            .bytes()
            .all(|byte| byte == b' ' || byte.is_ascii_graphic());
        require(
            is_visible && !value.is_empty(),
            "headers: a value must be one line of visible ASCII",
        )?;
        require(
            normalized.insert(name, value).is_none(),
            "headers: two names differ only in case",
        )?;
    }
    Ok(normalized)
}

fn encrypt(plan: &Plan, name: &str, secret: &[u8]) -> SealedSecret {
    let owner = Owner::WebhookSecret(name.to_owned());
    (plan.context.secrets).encrypt(&owner, secret, plan.context.random_id())
}

fn decrypt(plan: &Plan, name: &str, sealed: &SealedSecret) -> Option<Vec<u8>> {
    let owner = Owner::WebhookSecret(name.to_owned());
    plan.context.secrets.decrypt(&owner, sealed).ok()
}

/// Decodes a secret in the Standard Webhooks format.
fn decode_secret(text: &str) -> Result<Vec<u8>, Problem> {
    let bytes = STANDARD.decode(text.strip_prefix("whsec_").unwrap_or(text));
    let detail =
        "secret must be 24 to 64 bytes in Base64; generate one with `openssl rand -base64 32`";
    let bytes = bytes.ok().filter(|bytes| (24..=64).contains(&bytes.len()));
    bytes.ok_or_else(|| Problem::invalid_field(detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_headers_are_rejected_without_leaking_secrets() {
        let check = |name, value| validate_headers(&[("X-Team", "7"), (name, value)]);
        let headers = check("Authorization", " Bearer s3cret ").unwrap();
        assert_eq!(headers["authorization"], "Bearer s3cret");
        let long = "s3cret".repeat(2_000);
        for (name, value) in [
            ("Bearer s3cret", "x"),
            ("Webhook-Id", "s3cret"),
            ("Content-Length", "s3cret"),
            ("Host", "s3cret"),
            ("x-team", "s3cret"),
            ("a", "s3cret\r\nb: c"),
            ("a", " "),
            ("a", &long),
        ] {
            let problem = validate_headers(&[("X-Team", "7"), (name, value)]).unwrap_err();
            assert!(!problem.detail().contains("s3cret"), "{name}");
        }
    }
}
