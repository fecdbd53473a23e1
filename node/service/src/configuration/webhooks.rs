//! Plans the changes to webhooks.

use super::api_keys::too_many_secrets;
use super::declaration::{DeclaredWebhook, Secret};
use super::draft::{
    Current, DISABLED, MISSING, Method, Object, Plan, hide_query, require, require_unchanged,
};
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
        let headers = names.map(|name| (name.clone(), Secret::default()));
        Some(Self {
            url: webhook.url.clone(),
            secret: None,
            application: webhook.application.clone().map(|(name, _)| name),
            headers: Some(headers.collect()),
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
        let secret = (declared.secret.as_ref()).and_then(|secret| plan.reveal("secret", secret));
        let secret = secret.map(decode_secret).transpose()?;
        let headers = (declared.headers.clone()).or(wanted.headers.filter(BTreeMap::is_empty));
        let old = plan.draft.state.webhook(name).cloned();
        let old = old.filter(|_| plan.is_declaration());
        let is_admitted = match &secret {
            Some(secret) => admits(plan, name, secret)?,
            None => true,
        };
        let has_secret = is_admitted && declared.secret.is_some();
        match &old {
            Some(old) if old.is_disabled && !has_secret => return plan.skip(DISABLED),
            None if !is_admitted => return Ok(()),
            None if !has_secret && plan.method == Method::Apply => return plan.skip(MISSING),
            _ => {}
        }
        let url = resolve_url(plan, &wanted.url, old.as_deref())?;
        let old_headers = read_headers(plan, name);
        let secret = secret.filter(|_| is_admitted);
        if let Some(old) = &old {
            let application = old.application.as_ref().map(|(name, _)| name);
            require_unchanged("application", application == wanted.application.as_ref())?;
            if old.is_disabled {
                push(plan, name, WebhookChange::Enable)?;
            }
            if old.url != url {
                let detail = "url can change only if you also declare headers, because the current ones are meant for the previous receiver";
                require(headers.is_some() || plan.is_undoing, detail)?;
                push(plan, name, WebhookChange::SetUrl(url))?;
            }
            if let Some(secret) = &secret {
                replace_secret(plan, old, secret)?;
            } else if has_secret && is_rotated_by_hand(plan, name) {
                plan.drift(
                    "secret: the secret was rotated by hand, and no file has declared the new one"
                        .into(),
                );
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
        headers.map_or(Ok(()), |headers| {
            set_headers(plan, name, &headers, &old_headers)
        })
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

/// A query that is hidden, or that the caller must not compare, stands for the current one.
fn resolve_url(plan: &mut Plan, declared: &str, old: Option<&Webhook>) -> Result<String, Problem> {
    let url = normalize_url(declared);
    let is_hidden = url.ends_with("?...");
    match old.filter(|old| url.contains('?') && hide_query(&old.url) == hide_query(&url)) {
        Some(old) if is_hidden => Ok(old.url.clone()),
        Some(old) if plan.context.is_review() => {
            (plan.result.not_compared).push(format!("{}.url", plan.label));
            Ok(old.url.clone())
        }
        _ => require(!is_hidden, "url: replace the ... with the query").map(|()| url),
    }
}

pub(super) fn push(plan: &mut Plan, name: &str, change: WebhookChange) -> Result<(), Problem> {
    let name = name.to_owned();
    plan.push(Step::ChangeWebhook(ChangeWebhook { name, change }))
}

/// Gives a webhook a generated secret.
pub(super) fn rotate(plan: &mut Plan, name: &str) -> Result<(), Problem> {
    plan.require_enabled::<DeclaredWebhook>(name)?;
    end_secrets(plan, name, SecretEnd::Rotated)?;
    let secret = plan.generate("secret", false)?;
    let description = "rotate by hand; the current one signs for one more day";
    plan.note("secret", description);
    let sealed = encrypt(plan, name, &secret);
    push(plan, name, WebhookChange::Rotate(sealed))
}

/// Records why a webhook's secrets end, because the state machine can't decrypt them.
pub(super) fn end_secrets(plan: &mut Plan, name: &str, end: SecretEnd) -> Result<(), Problem> {
    let secrets = known_secrets(plan, name).into_iter();
    let mut hashes = secrets.flat_map(|(hashes, _)| hashes);
    hashes.try_for_each(|hash| plan.end_secret(hash, end))
}

/// Keeps files from restoring the secrets and headers of any webhook.
pub(super) fn revoke_all_secrets(plan: &mut Plan) -> Result<(), Problem> {
    for webhook in Vec::from_iter(plan.draft.state.webhooks().cloned()) {
        end_headers(plan, &webhook.name, &read_headers(plan, &webhook.name))?;
        end_secrets(plan, &webhook.name, SecretEnd::Revoked)?;
    }
    Ok(())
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

/// Returns whether the webhook has replaced a secret with one that nobody has declared.
fn is_rotated_by_hand(plan: &Plan, name: &str) -> bool {
    matches!(&known_secrets(plan, name)[..], [(current, _), _, ..]
        if plan.draft.state.secret_end(&current[0]).is_none())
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
    let is_rotated =
        known.iter().any(|(hashes, _)| hashes[0] == own) && is_rotated_by_hand(plan, name);
    let ends = [own, any].map(|hash| state.secret_end(&hash));
    let end = (ends[0].max(ends[1])).max(is_rotated.then_some(SecretEnd::Rotated));
    let is_shared = ends[0].is_none() && state.webhooks().any(|other| signs_for(&other.name));
    let is_valid = is_shared || signs_for(name);
    plan.admits("secret", end, is_valid, current.is_some())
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
    let overlap = match active_count {
        0 => "",
        _ => "; the current one signs for one more day",
    };
    plan.note("secret", format!("{description}{overlap}"));
    push(plan, name, change)
}

/// The values of custom headers, by name.
type Headers = BTreeMap<String, String>;

/// Returns the headers that this node can decrypt.
pub(super) fn read_headers(plan: &Plan, name: &str) -> Headers {
    let read = || {
        let headers = &plan.draft.state.webhook(name)?.headers;
        let values = String::from_utf8(decrypt(plan, name, headers.values.as_ref()?)?).ok()?;
        let values = values.lines().map(str::to_owned);
        Some(headers.names.iter().cloned().zip(values).collect())
    };
    read().unwrap_or_default()
}

fn hash_header(name: &str, (header, value): (&String, &String)) -> SecretHash {
    hash_api_key(&format!("{name} {header}: {value}"))
}

/// Identifies a value that a file replaced, or with no header, the change by hand that ended `era`.
fn hash_in_era(name: &str, era: usize, header: Option<(&String, &String)>) -> SecretHash {
    hash_api_key(&format!("{name} {era} {header:?}"))
}

/// Keeps files from restoring these headers.
fn end_headers(plan: &mut Plan, name: &str, headers: &Headers) -> Result<(), Problem> {
    let mut hashes = headers.iter().map(|header| hash_header(name, header));
    hashes.try_for_each(|hash| plan.end_secret(hash, SecretEnd::Rotated))
}

/// `old` has the headers from before the plan, because changing the URL removes them from the draft.
pub(super) fn set_headers(
    plan: &mut Plan,
    name: &str,
    declared: &BTreeMap<String, Secret>,
    old: &Headers,
) -> Result<(), Problem> {
    let mut is_compared = true;
    let headers = declared.iter().map(|(header, value)| {
        let value = plan.reveal(&format!("headers.{}", sanitize_name(header)), value);
        is_compared &= value.is_some();
        (header.as_str(), value.unwrap_or("unknown"))
    });
    let headers = validate_headers(&Vec::from_iter(headers))?;
    let mut replaced = old.clone();
    replaced.retain(|header, value| is_compared && headers.get(header) != Some(&*value));
    // Each change by hand begins an era, and a file can't return to the values of an earlier one.
    let has_ended = |hash| plan.draft.state.secret_end(&hash).is_some();
    let era = (0..)
        .take_while(|era| has_ended(hash_in_era(name, *era, None)))
        .count();
    if plan.method == Method::Apply {
        let withdrawn = headers.iter().find(|&header| {
            let earlier = (0..era).map(|era| hash_in_era(name, era, Some(header)));
            let mut hashes = earlier.chain([hash_header(name, header)]);
            is_compared && old.get(header.0) != Some(header.1) && hashes.any(has_ended)
        });
        if let Some((header, _)) = withdrawn {
            return plan.skip(&format!(
                "headers.{header}: this value was replaced by hand; declare a different one"
            ));
        }
        for header in &replaced {
            plan.end_secret(hash_in_era(name, era, Some(header)), SecretEnd::Expired)?;
        }
    } else if !replaced.is_empty() {
        end_headers(plan, name, &replaced)?;
        plan.end_secret(hash_in_era(name, era, None), SecretEnd::Rotated)?;
    }
    let names = Vec::from_iter(headers.keys().cloned());
    let current = plan.draft.state.webhook(name);
    let has_names = current.is_some_and(|webhook| webhook.headers.names == names);
    if is_compared && *old != headers && (has_names || old.keys().eq(&names)) {
        plan.note("headers", "replace the values");
    } else if has_names && plan.method != Method::Edit {
        return Ok(());
    }
    let values = Vec::from_iter(headers.into_values()).join("\n");
    let values = (!names.is_empty()).then(|| encrypt(plan, name, values.as_bytes()));
    let headers = WebhookHeaders { names, values };
    push(plan, name, WebhookChange::SetHeaders(headers))
}

/// Validates the headers and lowercases their names. Errors don't echo the input, because it may
/// contain a secret.
fn validate_headers(headers: &[(&str, &str)]) -> Result<Headers, Problem> {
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
            normalized.insert(name, value.to_owned()).is_none(),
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
