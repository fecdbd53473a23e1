//! Routes for troubleshooting a receiver that rejects messages: set custom headers, inspect the
//! next message, and skip it.

use super::webhooks::find_webhook;
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{EarlyReturn, WriteRequest};
use crate::request::position::WritePosition;
use actix_web::HttpResponse;
use actix_web::http::header::HeaderName;
use curfew_model::command::{NoteDelivery, WebhookChange};
use curfew_model::domain::{Owner, WebhookHeaders};
use curfew_platform::random;
use curfew_service::error::{Kind, Problem};
use curfew_service::scope::ApiScope;
use curfew_service::webhooks::message::{NextDelivery, OutgoingMessage};
use curfew_service::write::AppliedWrite;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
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

/// The custom headers to send with each message. They replace all existing custom headers.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WebhookHeadersRequest {
    /// Up to 16 names and values, totaling at most 8 KiB. The values are encrypted and never
    /// returned.
    pub headers: BTreeMap<String, String>,
}

/// `POST /admin/v1/webhooks/{webhook}/headers`
pub(crate) struct SetWebhookHeaders(String, BTreeMap<String, String>);

impl WriteRequest for SetWebhookHeaders {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let WebhookHeadersRequest { headers } = call.body().await?.deserialize()?;
        Ok(Self(
            call.path_param("webhook")?,
            validate_headers(headers)?,
        ))
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let Self(name, headers) = self;
        find_webhook(call, name)?;
        let headers = encrypt_headers(call, name, headers);
        Ok(call
            .service()
            .change_webhook(name, WebhookChange::SetHeaders(headers), None)
            .await?)
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        WritePosition::response(call, written.index)
    }
}

pub(super) fn encrypt_headers(
    call: &Call,
    name: &str,
    headers: &BTreeMap<String, String>,
) -> WebhookHeaders {
    let values: Vec<_> = headers.values().map(String::as_str).collect();
    let owner = Owner::WebhookSecret(name.to_owned());
    let values = values.join("\n");
    let encrypt = || (call.shared.secrets).encrypt(&owner, values.as_bytes(), random::bytes());
    WebhookHeaders {
        names: headers.keys().cloned().collect(),
        values: (!headers.is_empty()).then(encrypt),
    }
}

/// Validates the headers and lowercases their names. Errors don't echo the input, because it may
/// contain a secret.
pub(super) fn validate_headers(
    headers: BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, Problem> {
    let invalid = |reason: &str| Problem::invalid_field(format!("headers: {reason}"));
    let total_bytes: usize = headers
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum();
    if headers.len() > HEADERS_MAX || total_bytes > HEADERS_MAX_BYTES {
        return Err(invalid(
            "a webhook can have at most 16 headers, totaling 8 KiB",
        ));
    }
    let mut normalized = BTreeMap::new();
    for (name, value) in headers {
        let name = HeaderName::try_from(name);
        let name =
            name.map_err(|_| invalid("a name contains a character that HTTP does not allow"))?;
        let name = name.as_str();
        let value = value.trim();
        if RESERVED_HEADERS.contains(&name)
            || ["webhook-", "content-"]
                .iter()
                .any(|prefix| name.starts_with(prefix))
        {
            return Err(invalid(&format!("Curfew sets {name} itself")));
        }
        if value.is_empty()
            || !value
                .bytes()
                .all(|byte| byte == b' ' || byte.is_ascii_graphic())
        {
            return Err(invalid("a value must be one line of visible ASCII"));
        }
        if normalized
            .insert(name.to_owned(), value.to_owned())
            .is_some()
        {
            return Err(invalid("two names differ only in case"));
        }
    }
    Ok(normalized)
}

/// The next delivery to the receiver: either the messages for one log entry or a message that
/// reports a gap.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct NextMessages {
    /// Empty if no messages are queued.
    pub messages: Vec<MessageView>,
}

/// A webhook message.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "MessageShape")]
pub struct MessageView {
    /// The value of the `webhook-id` header.
    pub id: String,
    /// The JSON body that is sent.
    pub body: String,
}

/// `GET /admin/v1/webhooks/{webhook}/next`
pub(crate) async fn next(call: Call) -> HandlerResult {
    call.caller.require_scope(ApiScope::RevocationsRead)?;
    call.service().catch_up().await?;
    let next = next_delivery(&call, &call.path_param("webhook")?)?;
    let messages = next.into_iter().flat_map(|(_, messages)| messages);
    let messages = messages.map(|OutgoingMessage { id, body }| MessageView { id, body });
    Ok(HttpResponse::Ok().json(NextMessages {
        messages: messages.collect(),
    }))
}

fn next_delivery(
    call: &Call,
    name: &str,
) -> Result<Option<(NextDelivery, Vec<OutgoingMessage>)>, Problem> {
    let webhook = find_webhook(call, name)?;
    let cluster = &call.shared.cluster;
    let progress = NoteDelivery {
        cursor: webhook.cursor,
        ..NoteDelivery::default()
    };
    let origin = cluster.cluster_id().map(|id| (id, cluster.now()));
    Ok(origin.and_then(|origin| {
        OutgoingMessage::next(origin, &call.service().state(), &webhook, &progress)
    }))
}

/// The message to skip.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SkipRequest {
    /// The `id` of one of the next messages. All messages in that delivery are skipped.
    pub id: String,
}

/// `POST /admin/v1/webhooks/{webhook}/skip`
pub(crate) struct SkipMessage(String, SkipRequest);

impl WriteRequest for SkipMessage {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let request = call.body().await?.deserialize()?;
        Ok(Self(call.path_param("webhook")?, request))
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let Self(name, SkipRequest { id }) = self;
        call.service().catch_up().await?;
        let next = next_delivery(call, name)?;
        let skip = match next
            .filter(|(_, messages)| messages.iter().any(|message| message.id == *id))
        {
            Some((NextDelivery::Entry(index), _)) => WebhookChange::Skip(index),
            Some((NextDelivery::Gap(through), _)) => WebhookChange::SkipGap(through),
            None => {
                let detail =
                    "that is not the next message; run `curfew webhooks next` to see which one is";
                return Err(Problem::new(Kind::Conflict, detail).into());
            }
        };
        call.set_audit_target(Some(format!("webhook {name}, message {id}")), None);
        Ok(call.service().change_webhook(name, skip, None).await?)
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        WritePosition::response(call, written.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_headers_are_rejected_without_leaking_secrets() {
        let check = |name: &str, value: &str| {
            let headers = [("X-Team", "7"), (name, value)];
            validate_headers(
                headers
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .into(),
            )
        };
        let headers = check("Authorization", " Bearer s3cret ").unwrap();
        assert_eq!(headers["authorization"], "Bearer s3cret");
        for (name, value) in [
            ("Bearer s3cret", "x"),
            ("Webhook-Id", "s3cret"),
            ("Content-Length", "s3cret"),
            ("Host", "s3cret"),
            ("x-team", "s3cret"),
            ("a", "s3cret\r\nb: c"),
            ("a", " "),
            ("a", &"s3cret".repeat(2_000)),
        ] {
            let problem = check(name, value).unwrap_err();
            assert!(!problem.detail().contains("s3cret"), "{name}");
        }
    }
}
