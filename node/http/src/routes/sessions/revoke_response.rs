//! The response to a revocation: either a JSON object or an event stream that reports the progress
//! of the confirmation.

use super::response::SessionResponse;
use super::revocation_receipt::{ReceiptDraft, ReceiptSubject};
use super::store_report::StoreReport;
use crate::request::call::{Call, HandlerResult, set_log_subject};
use crate::request::confirm::{
    ConfirmLevel, ConfirmResult, Confirmation, NodeProgress, PendingConfirmation, shutdown_error,
};
use crate::request::context::ApiContext;
use crate::request::position;
use actix_web::HttpResponse;
use actix_web::http::header::{ACCEPT, HeaderMap};
use bytes::Bytes;
use curfew_consensus::feed::encode_event;
use curfew_consensus::raft::ConfirmProgress;
use curfew_model::domain::{LogIndex, Position};
use curfew_platform::clock::BootTime;
use curfew_service::error::{Kind, Problem};
use curfew_service::write::AppliedWrite;
use futures::future::LocalBoxFuture;
use futures::{FutureExt as _, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::watch;

/// The result of a revocation.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SessionsEnded")]
pub struct RevokeResponse {
    /// The number of sessions that were revoked or, in a dry run, would be revoked.
    pub revoked: u64,
    /// The number of revoked sessions per application, included only with `user_id`, `tag`, or
    /// `provider`. The sum can be less than `revoked` if a user had more than 10,000 sessions, or if
    /// you repeat the request after five minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applications: Option<BTreeMap<String, u64>>,
    /// The applications whose stored sessions may include logins by this user that Curfew cannot
    /// identify.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stored_sessions: Vec<StoreReport>,
    /// With `replace_token`, the kept session's new token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_token: Option<String>,
    /// Takes the place of `session_token` in a session with rotation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refresh_token: Option<String>,
    /// The log index that `position` refers to.
    pub index: LogIndex,
    /// The log position. Send it as `Curfew-Position` to read data that is at least this recent.
    pub position: String,
    /// The nodes and verifiers that acknowledged the revocation. Included only with
    /// `confirm=everywhere`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmed: Option<Confirmation>,
    /// The last report from each node. Included only with `confirm=everywhere`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<NodeProgress>>,
    /// The position to use with `GET /admin/v1/receipts/{position}`. Included only if the cluster
    /// will store a receipt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receipt: Option<String>,
    /// The time since the node received the request, in milliseconds.
    pub elapsed_ms: u64,
    /// `true` for a dry run, which changes nothing. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// The data of a `progress` event, which describes an applied revocation and what the nodes have
/// reported so far.
#[derive(Serialize, JsonSchema)]
pub(crate) struct RevocationProgress {
    /// The number of sessions that were revoked.
    revoked: u64,
    /// The log index of the revocation.
    index: LogIndex,
    /// The log position. Send it as `Curfew-Position` to read data that is at least this recent.
    position: String,
    /// The time since the node received the request, in milliseconds.
    elapsed_ms: u64,
    nodes: Vec<NodeProgress>,
}

/// The payload of a `problem` event: the revocation was applied but could not be confirmed.
#[derive(Serialize)]
struct UnconfirmedEvent<'a> {
    status: u16,
    code: &'static str,
    detail: &'a str,
}

#[derive(Clone, Default)]
pub(super) struct RevocationSummary {
    pub(super) revoked: u64,
    pub(super) applications: Option<BTreeMap<String, u64>>,
    pub(super) stored_sessions: Vec<StoreReport>,
    pub(super) session_token: Option<String>,
    pub(super) refresh_token: Option<String>,
}

/// The result of a confirmation and the position of its receipt, if one will be stored.
type ConfirmOutcome = Result<(ConfirmResult, Option<Position>), Problem>;

impl RevokeResponse {
    fn new(summary: RevocationSummary, position: Position, elapsed_ms: u64) -> Self {
        Self {
            revoked: summary.revoked,
            applications: summary.applications,
            stored_sessions: summary.stored_sessions,
            session_token: summary.session_token,
            refresh_token: summary.refresh_token,
            index: position.index,
            position: position.to_string(),
            confirmed: None,
            nodes: None,
            receipt: None,
            elapsed_ms,
            dry_run: false,
        }
    }

    fn with_confirmation(self, (result, receipt): (ConfirmResult, Option<Position>)) -> Self {
        Self {
            confirmed: Some(result.summary),
            nodes: Some(result.nodes),
            receipt: receipt.map(|position| position.to_string()),
            ..self
        }
    }

    fn respond(&self, position: Position) -> HttpResponse {
        let mut response = HttpResponse::Ok().json(self);
        position::set_header(&mut response, position);
        response
    }
}

/// Builds the response to a revocation, confirming it and storing a receipt if requested. A
/// replayed response reports the original session count.
pub(super) async fn confirm_and_respond(
    call: &Call,
    mut written: AppliedWrite,
    mut summary: RevocationSummary,
    confirm: ConfirmLevel,
    log_subject: &[u8],
    subject: Option<ReceiptSubject>,
) -> HandlerResult {
    if let Some((kept, secret)) = written.session.as_ref().zip(written.secret) {
        let tokens = SessionResponse::new(&kept.session, &kept.status)?.with_secret(secret);
        (summary.session_token, summary.refresh_token) =
            (tokens.session_token, tokens.refresh_token);
    }
    let index = written.index;
    let mut response = match confirm.begin(call, &mut written).await? {
        Some(pending) => {
            let position = position::from_index(&call.shared, index)?;
            let draft = subject.and_then(|subject| ReceiptDraft::new(call, &written, subject));
            if accepts_only_event_stream(call.headers()) {
                let (progress_tx, progress_rx) = watch::channel(ConfirmProgress::default());
                stream_progress(
                    call,
                    summary,
                    position,
                    progress_rx,
                    run_confirmation(call, pending, draft, progress_tx),
                )
            } else {
                let outcome =
                    run_confirmation(call, pending, draft, watch::Sender::default()).await?;
                let elapsed_ms = call.shared.clock.boot().ms_since(call.started);
                RevokeResponse::new(summary, position, elapsed_ms)
                    .with_confirmation(outcome)
                    .respond(position)
            }
        }
        None => respond_without_confirmation(call, summary, index, false)?,
    };
    set_log_subject(&mut response, log_subject);
    Ok(response)
}

/// Confirms a revocation that is about to fail for another reason, and therefore gets no receipt.
pub(super) async fn confirm_silently(
    call: &Call,
    mut written: AppliedWrite,
    confirm: ConfirmLevel,
) -> Result<(), Problem> {
    if let Some(pending) = confirm.begin(call, &mut written).await? {
        run_confirmation(call, pending, None, watch::Sender::default()).await?;
    }
    Ok(())
}

/// Runs a confirmation and stores its receipt.
///
/// If an operator disconnects, the confirmation continues so that the receipt is still written. If
/// an application disconnects, the confirmation is canceled, which frees its slot.
fn run_confirmation(
    call: &Call,
    pending: PendingConfirmation,
    draft: Option<ReceiptDraft>,
    progress_tx: watch::Sender<ConfirmProgress>,
) -> LocalBoxFuture<'static, ConfirmOutcome> {
    let should_detach = call.is_admin_listener && draft.is_some();
    let confirmation = async move {
        let result = pending.finish(progress_tx).await?;
        let receipt = draft.and_then(|draft| draft.store(&result));
        Ok((result, receipt))
    };
    if should_detach {
        let task = actix_web::rt::spawn(confirmation);
        task.map(|result| result.unwrap_or_else(|_| Err(shutdown_error())))
            .boxed_local()
    } else {
        confirmation.boxed_local()
    }
}

pub(super) fn respond_without_confirmation(
    call: &Call,
    summary: RevocationSummary,
    index: LogIndex,
    dry_run: bool,
) -> HandlerResult {
    let position = position::from_index(&call.shared, index)?;
    let elapsed_ms = call.shared.clock.boot().ms_since(call.started);
    Ok(RevokeResponse {
        dry_run,
        ..RevokeResponse::new(summary, position, elapsed_ms)
    }
    .respond(position))
}

/// Returns whether the caller accepts only an event stream. A caller that also accepts JSON gets
/// JSON.
fn accepts_only_event_stream(headers: &HeaderMap) -> bool {
    let accepted = headers
        .get_all(ACCEPT)
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','));
    let types = accepted.map(|part| {
        part.split(';')
            .next()
            .unwrap_or_default()
            .trim()
            .to_ascii_lowercase()
    });
    let types: Vec<String> = types.filter(|media_type| !media_type.is_empty()).collect();
    !types.is_empty()
        && types
            .iter()
            .all(|media_type| media_type == "text/event-stream")
}

struct ProgressStream {
    shared: Arc<ApiContext>,
    started: BootTime,
    summary: RevocationSummary,
    position: Position,
    progress_rx: watch::Receiver<ConfirmProgress>,
    confirmation: LocalBoxFuture<'static, ConfirmOutcome>,
}

/// Streams `progress` events during the confirmation, followed by a final `ended` or `problem`
/// event.
fn stream_progress(
    call: &Call,
    summary: RevocationSummary,
    position: Position,
    progress_rx: watch::Receiver<ConfirmProgress>,
    confirmation: LocalBoxFuture<'static, ConfirmOutcome>,
) -> HttpResponse {
    let state = ProgressStream {
        shared: call.shared.clone(),
        started: call.started,
        summary,
        position,
        progress_rx,
        confirmation,
    };
    let mut builder = HttpResponse::Ok();
    builder
        .content_type("text/event-stream")
        .insert_header(("X-Accel-Buffering", "no"));
    let mut response = builder.streaming(stream::unfold(Some(state), next_event));
    position::set_header(&mut response, position);
    call.adapt_stream_for_http10(&mut response);
    response
}

async fn next_event(
    state: Option<ProgressStream>,
) -> Option<(Result<Bytes, Infallible>, Option<ProgressStream>)> {
    let mut state = state?;
    tokio::select! {
        biased;
        outcome = &mut state.confirmation => {
            let events = [state.progress_event(), state.final_event(outcome)].concat();
            Some((Ok(events.into()), None))
        }
        Ok(()) = state.progress_rx.changed() => Some((Ok(state.progress_event()), Some(state))),
    }
}

impl ProgressStream {
    fn elapsed_ms(&self) -> u64 {
        self.shared.clock.boot().ms_since(self.started)
    }

    fn progress_event(&mut self) -> Bytes {
        let nodes = self
            .progress_rx
            .borrow_and_update()
            .values()
            .map(|node| NodeProgress::new(node, self.started))
            .collect();
        let revoked = self.summary.revoked;
        let index = self.position.index;
        let position = self.position.to_string();
        encode_event(
            "progress",
            &RevocationProgress {
                revoked,
                index,
                position,
                elapsed_ms: self.elapsed_ms(),
                nodes,
            },
        )
    }

    fn final_event(&self, outcome: ConfirmOutcome) -> Bytes {
        match outcome {
            Ok(outcome) => {
                let body =
                    RevokeResponse::new(self.summary.clone(), self.position, self.elapsed_ms());
                encode_event("ended", &body.with_confirmation(outcome))
            }
            Err(problem) => {
                let kind: Kind = problem.kind();
                encode_event(
                    "problem",
                    &UnconfirmedEvent {
                        status: kind.status(),
                        code: kind.code(),
                        detail: problem.detail(),
                    },
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::http::header::HeaderValue;

    #[test]
    fn json_is_preferred_over_event_stream() {
        for (accept, expected) in [
            ("Text/Event-Stream;q=0.9", true),
            ("text/event-stream, ", true),
            ("", false),
            ("*/*", false),
            ("application/json", false),
            ("application/json, text/event-stream", false),
            ("text/event-stream, */*;q=0.1", false),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(accept))]);
            assert_eq!(accepts_only_event_stream(&headers), expected, "{accept}");
        }
        assert!(!accepts_only_event_stream(&HeaderMap::new()));
    }
}
