//! Routes for troubleshooting a receiver that rejects messages: set custom headers, inspect the
//! next message, and skip it.

use super::configuration::Translation;
use super::webhooks::find_webhook;
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{EarlyReturn, WriteRequest};
use crate::request::position::WritePosition;
use actix_web::HttpResponse;
use curfew_model::command::{NoteDelivery, WebhookChange};
use curfew_service::configuration::{Change, Secret};
use curfew_service::error::{Kind, Problem};
use curfew_service::scope::ApiScope;
use curfew_service::webhooks::message::{NextDelivery, OutgoingMessage};
use curfew_service::write::AppliedWrite;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The custom headers to send with each message. They replace all existing custom headers.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WebhookHeadersRequest {
    /// Up to 16 names and values, totaling at most 8 KiB. The values are encrypted and never
    /// returned.
    pub headers: BTreeMap<String, String>,
}

/// `POST /admin/v1/webhooks/{webhook}/headers`
pub(crate) struct SetWebhookHeaders;

impl Translation for SetWebhookHeaders {
    async fn parse(call: &mut Call) -> Result<(Self, Change), Problem> {
        let WebhookHeadersRequest { headers } = call.body().await?.deserialize()?;
        let headers = headers
            .into_iter()
            .map(|(name, value)| (name, Secret(value)));
        let name = call.path_param("webhook")?;
        Ok((Self, Change::WebhookHeaders(name, headers.collect())))
    }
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
        let change = Change::Webhook(name.clone(), skip);
        let (write, _) = call.service().configure(&change, false).await?;
        call.set_audit_target(Some(format!("webhook {name}, message {id}")), None);
        Ok(write)
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        WritePosition::response(call, written.index)
    }
}
