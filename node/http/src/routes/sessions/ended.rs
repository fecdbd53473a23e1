//! The response to a revocation: either a JSON object or an event stream that reports the progress
//! of the confirmation.

use super::keep_receipt::{ReceiptDraft, ReceiptSubject};
use super::store_report::StoreReport;
use crate::request::call::{Call, HandlerResult, about};
use crate::request::confirm::{
    ConfirmLevel, ConfirmResult, Confirmation, Confirming, NodeProgress, shutting_down,
};
use crate::request::context::ApiContext;
use crate::request::position;
use actix_web::HttpResponse;
use actix_web::http::header::{ACCEPT, HeaderMap};
use bytes::Bytes;
use curfew_consensus::feed::event;
use curfew_consensus::raft::Reports;
use curfew_model::domain::{LogIndex, Position, SessionId};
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
pub struct SessionsEnded {
    /// The number of sessions that were revoked or, in a dry run, would be revoked.
    pub revoked: u64,
    /// The number of revoked sessions per application, included only when revoking a user's
    /// sessions. The sum is less than `revoked` if the node has not applied the revocation yet or
    /// if the user has more than 100,000 session records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applications: Option<BTreeMap<String, u64>>,
    /// The applications whose stored sessions may include logins by this user that Curfew cannot
    /// identify.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stored_sessions: Vec<StoreReport>,
    /// Likely mistakes in the request, such as a `session_id` that cannot be a session ID.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    pub index: LogIndex,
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
    pub elapsed_ms: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// The data of a `progress` event, which describes an applied revocation and what the nodes have
/// reported so far.
#[derive(Serialize, JsonSchema)]
pub(crate) struct RevocationProgress {
    revoked: u64,
    index: LogIndex,
    position: String,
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
pub(super) struct EndedSessions {
    pub(super) revoked: u64,
    pub(super) applications: Option<BTreeMap<String, u64>>,
    pub(super) stored_sessions: Vec<StoreReport>,
    pub(super) warning: Option<&'static str>,
}

/// Returns a warning if `id` cannot be a session ID. It omits the value, which may be a credential.
pub(super) fn session_id_warning(id: &str) -> Option<&'static str> {
    id.parse::<SessionId>().is_err().then_some(
        "nothing was revoked, because session_id is not a session ID (ses_ followed by 22 \
         characters); to revoke by user or credential, send user_id, session_token, or session_jwt \
         to POST /v1/sessions/revoke",
    )
}

/// The result of a confirmation and the position of its receipt, if one will be stored.
type Finished = Result<(ConfirmResult, Option<Position>), Problem>;

impl SessionsEnded {
    fn new(counted: EndedSessions, at: Position, elapsed_ms: u64) -> Self {
        Self {
            revoked: counted.revoked,
            applications: counted.applications,
            stored_sessions: counted.stored_sessions,
            warnings: counted.warning.into_iter().map(str::to_owned).collect(),
            index: at.index,
            position: at.to_string(),
            confirmed: None,
            nodes: None,
            receipt: None,
            elapsed_ms,
            dry_run: false,
        }
    }

    fn confirmed(self, (result, receipt): (ConfirmResult, Option<Position>)) -> Self {
        Self {
            confirmed: Some(result.confirmed),
            nodes: Some(result.nodes),
            receipt: receipt.map(|position| position.to_string()),
            ..self
        }
    }

    fn respond(&self, at: Position) -> HttpResponse {
        let mut response = HttpResponse::Ok().json(self);
        position::put(&mut response, at);
        response
    }
}

/// Builds the response to a revocation, confirming it and storing a receipt if requested. A
/// replayed response reports the original session count.
pub(super) async fn ended(
    call: &Call,
    mut written: AppliedWrite,
    revoked: EndedSessions,
    confirm: ConfirmLevel,
    tag: &[u8],
    subject: Option<ReceiptSubject>,
) -> HandlerResult {
    let index = written.index;
    let mut response = match confirm.begin(call, &mut written).await? {
        Some(confirming) => {
            let at = position::at(&call.shared, index)?;
            let draft = subject.and_then(|subject| ReceiptDraft::new(call, &written, subject));
            if asks_for_events(call.headers()) {
                let (sender, received) = watch::channel(Reports::default());
                stream_progress(
                    call,
                    revoked,
                    at,
                    received,
                    finish(call, confirming, draft, sender),
                )
            } else {
                let finished = finish(call, confirming, draft, watch::Sender::default()).await?;
                let elapsed_ms = call.shared.clock.boot().ms_since(call.started);
                SessionsEnded::new(revoked, at, elapsed_ms)
                    .confirmed(finished)
                    .respond(at)
            }
        }
        None => answer(call, revoked, index, false)?,
    };
    about(&mut response, tag);
    Ok(response)
}

/// Runs a confirmation and stores its receipt.
///
/// If an operator disconnects, the confirmation continues so that the receipt is still written. If
/// an application disconnects, the confirmation is canceled, which frees its slot.
fn finish(
    call: &Call,
    confirming: Confirming,
    draft: Option<ReceiptDraft>,
    received: watch::Sender<Reports>,
) -> LocalBoxFuture<'static, Finished> {
    let goes_on = call.is_on_admin && draft.is_some();
    let finished = async move {
        let result = confirming.finish(received).await?;
        let receipt = draft.and_then(|draft| draft.keep(&result));
        Ok((result, receipt))
    };
    if goes_on {
        let task = actix_web::rt::spawn(finished);
        task.map(|ended| ended.unwrap_or_else(|_| Err(shutting_down())))
            .boxed_local()
    } else {
        finished.boxed_local()
    }
}

pub(super) fn answer(
    call: &Call,
    revoked: EndedSessions,
    index: LogIndex,
    dry_run: bool,
) -> HandlerResult {
    let at = position::at(&call.shared, index)?;
    let elapsed_ms = call.shared.clock.boot().ms_since(call.started);
    Ok(SessionsEnded {
        dry_run,
        ..SessionsEnded::new(revoked, at, elapsed_ms)
    }
    .respond(at))
}

/// Returns whether the caller accepts only an event stream. A caller that also accepts JSON gets
/// JSON.
fn asks_for_events(headers: &HeaderMap) -> bool {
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

struct WatchedConfirmation {
    shared: Arc<ApiContext>,
    started: BootTime,
    revoked: EndedSessions,
    at: Position,
    received: watch::Receiver<Reports>,
    confirmation: LocalBoxFuture<'static, Finished>,
}

/// Streams `progress` events during the confirmation, followed by a final `ended` or `problem`
/// event.
fn stream_progress(
    call: &Call,
    revoked: EndedSessions,
    at: Position,
    received: watch::Receiver<Reports>,
    confirmation: LocalBoxFuture<'static, Finished>,
) -> HttpResponse {
    let watched = WatchedConfirmation {
        shared: call.shared.clone(),
        started: call.started,
        revoked,
        at,
        received,
        confirmation,
    };
    let mut head = HttpResponse::Ok();
    head.content_type("text/event-stream")
        .insert_header(("X-Accel-Buffering", "no"));
    let mut response = head.streaming(stream::unfold(Some(watched), next));
    position::put(&mut response, at);
    call.end_by_closing(&mut response);
    response
}

async fn next(
    watched: Option<WatchedConfirmation>,
) -> Option<(Result<Bytes, Infallible>, Option<WatchedConfirmation>)> {
    let mut watched = watched?;
    tokio::select! {
        biased;
        confirmed = &mut watched.confirmation => {
            let last = [watched.progress(), watched.last_event(confirmed)].concat();
            Some((Ok(last.into()), None))
        }
        Ok(()) = watched.received.changed() => Some((Ok(watched.progress()), Some(watched))),
    }
}

impl WatchedConfirmation {
    fn elapsed_ms(&self) -> u64 {
        self.shared.clock.boot().ms_since(self.started)
    }

    fn progress(&mut self) -> Bytes {
        let nodes = self
            .received
            .borrow_and_update()
            .values()
            .map(|node| NodeProgress::new(node, self.started))
            .collect();
        let (revoked, index, position) = (self.revoked.revoked, self.at.index, self.at.to_string());
        event(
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

    fn last_event(&self, confirmed: Finished) -> Bytes {
        match confirmed {
            Ok(finished) => {
                let ended = SessionsEnded::new(self.revoked.clone(), self.at, self.elapsed_ms());
                event("ended", &ended.confirmed(finished))
            }
            Err(problem) => {
                let kind: Kind = problem.kind();
                event(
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
    fn caller_that_accepts_json_gets_json() {
        for (accept, asks) in [
            ("Text/Event-Stream;q=0.9", true),
            ("text/event-stream, ", true),
            ("", false),
            ("*/*", false),
            ("application/json", false),
            ("application/json, text/event-stream", false),
            ("text/event-stream, */*;q=0.1", false),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(accept))]);
            assert_eq!(asks_for_events(&headers), asks, "{accept}");
        }
        assert!(!asks_for_events(&HeaderMap::new()));
    }
}
