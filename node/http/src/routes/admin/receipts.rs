//! The route that returns the stored receipt of a confirmed revocation.

use crate::format::display::display;
use crate::request::call::{Call, HandlerResult};
use crate::request::confirm::{Confirmation, NodeProgress};
use actix_web::HttpResponse;
use curfew_model::domain::{
    LogIndex, NodeId, Position, Receipt, ReceiptDevice, ReceiptScope, SessionId, Timestamp,
};
use curfew_platform::clock::wait::{self, Deadline};
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::{Kind, Problem};
use curfew_service::scope::ApiScope;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;
use std::time::Duration;

/// How long to wait for the receipt of a recent revocation. Receipts are stored after the
/// revocation's response is sent, so a client can request one before it exists.
const RECEIPT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A revocation is considered recent for `max_staleness` plus this many milliseconds.
const RECENT_MARGIN_MS: u64 = 10_000;

/// `GET /admin/v1/receipts/{position}`
pub(crate) async fn show(call: Call) -> HandlerResult {
    let position: Position = call.path_param("position")?.parse().map_err(|error| {
        Problem::new(
            Kind::UnknownReceipt,
            format!("there is no such receipt: {error}"),
        )
    })?;
    let consistency =
        ReadConsistency::parse(call.query.get("consistency"), ReadConsistency::Local)?;
    let find = || {
        consistency.run_query(call.service(), |state, _| {
            state
                .receipt(position)
                .cloned()
                .ok_or_else(|| receipt_not_found(position))
        })
    };
    let receipt = match find().await {
        Err(problem)
            if problem.kind() == Kind::UnknownReceipt
                && wait_for_receipt(&call, position).await =>
        {
            find().await?
        }
        result => result?,
    };
    if receipt.user_id.is_some() || receipt.device.is_some() {
        call.caller.require_scope(ApiScope::SessionsRead)?;
    }
    Ok(HttpResponse::Ok().json(ReceiptView::from_receipt(&receipt)?))
}

/// Waits for the receipt of a recent revocation. Returns whether it has arrived.
async fn wait_for_receipt(call: &Call, position: Position) -> bool {
    let cluster = &call.shared.cluster;
    let now = cluster.now();
    let deadline = Deadline::after(RECEIPT_TIMEOUT);
    let is_recent = cluster.cluster_id() == Some(position.cluster) && {
        let state = cluster.view().read();
        let recent_ms = state
            .policy()
            .max_staleness_ms
            .saturating_add(RECENT_MARGIN_MS);
        let entry = state.last_revocation_up_to(position.index);
        entry.is_some_and(|entry| {
            entry.index == position.index && now.ms_since(entry.at) < recent_ms
        })
    };
    while is_recent && !deadline.has_passed() {
        wait::sleep(POLL_INTERVAL).await;
        if cluster.view().read().receipt(position).is_some() {
            return true;
        }
    }
    false
}

fn receipt_not_found(position: Position) -> Problem {
    Problem::new(
        Kind::UnknownReceipt,
        format!(
            "there is no receipt {position}; the cluster keeps only the newest receipts of \
             revocations with confirm=everywhere"
        ),
    )
}

/// The receipt of a confirmed revocation. `confirmed` and `nodes` are copied from the revocation's
/// response. Their lists are truncated if the receipt would exceed 16 KiB.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Receipt")]
pub(crate) struct ReceiptView<'a> {
    position: String,
    /// The log index of the revocation.
    index: LogIndex,
    #[serde(serialize_with = "display")]
    #[schemars(with = "String")]
    at: Timestamp,
    /// The node that waited for the confirmation.
    node_id: NodeId,
    /// The name of the API key that made the revocation.
    by: &'a str,
    reason: Option<&'a str>,
    /// The number of sessions that were revoked.
    revoked: u64,
    /// `session`, `user`, `tag`, `provider`, `all` or `application`.
    scope: &'static str,
    user_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tag: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    provider: Option<&'a str>,
    application: Option<&'a str>,
    device: Option<EndedDevice<'a>>,
    elapsed_ms: u64,
    #[schemars(with = "Confirmation")]
    confirmed: &'a RawValue,
    #[schemars(with = "Vec<NodeProgress>")]
    nodes: &'a RawValue,
}

/// The session's device at the time of the revocation.
#[derive(Serialize, JsonSchema)]
struct EndedDevice<'a> {
    #[serde(serialize_with = "display")]
    #[schemars(with = "String")]
    session_id: SessionId,
    name: Option<&'a str>,
    browser: Option<&'a str>,
    system: Option<&'a str>,
    ip_address: Option<&'a str>,
    place: Option<&'a str>,
}

impl<'a> ReceiptView<'a> {
    fn from_receipt(receipt: &'a Receipt) -> Result<Self, Problem> {
        let parse_raw = |json: &'a str| {
            serde_json::from_str(json)
                .map_err(|_| Problem::new(Kind::Internal, "the stored receipt cannot be read"))
        };
        Ok(Self {
            position: receipt.position().to_string(),
            index: receipt.index,
            at: receipt.at,
            node_id: receipt.node_id,
            by: &receipt.details.by,
            reason: receipt.details.reason.as_deref(),
            revoked: receipt.sessions,
            scope: match receipt.scope {
                ReceiptScope::Session => "session",
                ReceiptScope::User => "user",
                ReceiptScope::Tag => "tag",
                ReceiptScope::Provider => "provider",
                ReceiptScope::All => "all",
                ReceiptScope::Application => "application",
            },
            user_id: receipt.user_id.as_deref(),
            tag: receipt.tag.as_deref(),
            provider: receipt.provider.as_deref(),
            application: receipt.application.as_deref(),
            device: receipt.device.as_ref().map(EndedDevice::from_receipt),
            elapsed_ms: receipt.elapsed_ms,
            confirmed: parse_raw(&receipt.confirmed)?,
            nodes: parse_raw(&receipt.nodes)?,
        })
    }
}

impl<'a> EndedDevice<'a> {
    fn from_receipt(device: &'a ReceiptDevice) -> Self {
        Self {
            session_id: device.session_id,
            name: device.name.as_deref(),
            browser: device.browser.as_deref(),
            system: device.system.as_deref(),
            ip_address: device.ip_address.as_deref(),
            place: device.location.as_deref(),
        }
    }
}
