//! Routes for troubleshooting a receiver that rejects messages: set custom headers, inspect the
//! next message, and skip it.

use super::webhooks::{change, find};
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{Unwritten, WriteRequest};
use crate::request::position::WritePosition;
use actix_web::HttpResponse;
use actix_web::http::header::HeaderName;
use curfew_model::command::{NoteDelivery, WebhookChange};
use curfew_model::domain::{Owner, WebhookHeaders};
use curfew_platform::random;
use curfew_service::error::{Kind, Problem};
use curfew_service::scope::ApiScope;
use curfew_service::webhooks::message::{NextStep, OutgoingMessage};
use curfew_service::write::AppliedWrite;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const HEADERS_MAX: usize = 16;
/// Most HTTP servers reject requests with larger headers.
const HEADERS_MAX_BYTES: usize = 8 * 1024;
/// Headers that users cannot override. `webhook-*` and `content-*` are also reserved.
const OWN_HEADERS: [&str; 5] = [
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
pub(crate) struct HeadersChange(String, BTreeMap<String, String>);

impl WriteRequest for HeadersChange {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let WebhookHeadersRequest { headers } = call.body().await?.read()?;
        Ok(Self(call.part("webhook")?, checked(headers)?))
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let Self(name, headers) = self;
        find(call, name)?;
        let values: Vec<_> = headers.values().map(String::as_str).collect();
        let (owner, values) = (Owner::WebhookSecret(name.clone()), values.join("\n"));
        let encrypt = || (call.shared.secrets).encrypt(&owner, values.as_bytes(), random::bytes());
        let headers = WebhookHeaders {
            names: headers.keys().cloned().collect(),
            values: (!headers.is_empty()).then(encrypt),
        };
        Ok(change(call, name, WebhookChange::SetHeaders(headers), None).await?)
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        WritePosition::at(call, written.index)
    }
}

/// Validates the headers and lowercases their names. Errors don't echo the input, because it may
/// contain a secret.
fn checked(headers: BTreeMap<String, String>) -> Result<BTreeMap<String, String>, Problem> {
    let refuse = |why: &str| Problem::field(format!("headers: {why}"));
    let bytes: usize = headers.iter().map(|(name, it)| name.len() + it.len()).sum();
    if headers.len() > HEADERS_MAX || bytes > HEADERS_MAX_BYTES {
        return Err(refuse(
            "a webhook can have at most 16 headers, totaling 8 KiB",
        ));
    }
    let mut checked = BTreeMap::new();
    for (name, value) in headers {
        let name = HeaderName::try_from(name);
        let name =
            name.map_err(|_| refuse("a name contains a character that HTTP does not allow"))?;
        let (name, value) = (name.as_str(), value.trim());
        if OWN_HEADERS.contains(&name)
            || ["webhook-", "content-"]
                .iter()
                .any(|it| name.starts_with(it))
        {
            return Err(refuse(&format!("Curfew sets {name} itself")));
        }
        if value.is_empty() || !value.bytes().all(|it| it == b' ' || it.is_ascii_graphic()) {
            return Err(refuse("a value must be one line of visible ASCII"));
        }
        if checked.insert(name.to_owned(), value.to_owned()).is_some() {
            return Err(refuse("two names differ only in case"));
        }
    }
    Ok(checked)
}

/// The next delivery to the receiver: either the messages for one log entry or a message that
/// reports a gap.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct NextMessages {
    /// Empty if no messages are queued.
    pub messages: Vec<MessageShape>,
}

/// A webhook message.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct MessageShape {
    /// The value of the `webhook-id` header.
    pub id: String,
    /// The JSON body that is sent.
    pub body: String,
}

/// `GET /admin/v1/webhooks/{webhook}/next`
pub(crate) async fn next(call: Call) -> HandlerResult {
    call.caller.need(ApiScope::RevocationsRead)?;
    call.service().catch_up().await?;
    let next = next_of(&call, &call.part("webhook")?)?;
    let messages = next.into_iter().flat_map(|(_, messages)| messages);
    let messages = messages.map(|OutgoingMessage { id, body }| MessageShape { id, body });
    Ok(HttpResponse::Ok().json(NextMessages {
        messages: messages.collect(),
    }))
}

fn next_of(call: &Call, name: &str) -> Result<Option<(NextStep, Vec<OutgoingMessage>)>, Problem> {
    let (webhook, cluster) = (find(call, name)?, &call.shared.cluster);
    let sent = NoteDelivery {
        cursor: webhook.cursor,
        ..NoteDelivery::default()
    };
    let stamp = cluster.cluster_id().map(|id| (id, cluster.now()));
    Ok(stamp.and_then(|it| OutgoingMessage::next(it, &call.service().state(), &webhook, &sent)))
}

/// The message to skip.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SkipRequest {
    /// The `id` of one of the next messages. All messages in that delivery are skipped.
    pub id: String,
}

/// `POST /admin/v1/webhooks/{webhook}/skip`
pub(crate) struct MessageSkip(String, SkipRequest);

impl WriteRequest for MessageSkip {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let request = call.body().await?.read()?;
        Ok(Self(call.part("webhook")?, request))
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let Self(name, SkipRequest { id }) = self;
        call.service().catch_up().await?;
        let next = next_of(call, name)?;
        let wanted = match next.filter(|(_, all)| all.iter().any(|it| it.id == *id)) {
            Some((NextStep::Entry(index), _)) => WebhookChange::Skip(index),
            Some((NextStep::Gap(through), _)) => WebhookChange::SkipGap(through),
            None => {
                let detail =
                    "that is not the next message; run `curfew webhooks next` to see which one is";
                return Err(Problem::new(Kind::Conflict, detail).into());
            }
        };
        call.selects(Some(format!("webhook {name}, message {id}")), None);
        Ok(change(call, name, wanted, None).await?)
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        WritePosition::at(call, written.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_headers_are_refused_without_their_text() {
        let check = |name: &str, value: &str| {
            let headers = [("X-Team", "7"), (name, value)];
            checked(
                headers
                    .map(|(name, it)| (name.to_owned(), it.to_owned()))
                    .into(),
            )
        };
        let accepted = check("Authorization", " Bearer s3cret ").unwrap();
        assert_eq!(accepted["authorization"], "Bearer s3cret");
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
