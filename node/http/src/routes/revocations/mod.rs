//! The HTTP routes of the revocation feed: list, stream, and acknowledge.
//!
//! The hub determines what is sent, in what order, and how fresh it is. This module is only the
//! transport.

mod fan_out;

use crate::format::cursor::{self, CursorKind};
use crate::format::pagination::parse_limit;
use crate::format::query::Query;
use crate::request::call::{Call, HandlerResult};
use crate::request::consistency::catch_up_if_strict;
use actix_web::HttpResponse;
use actix_web::http::header::{CACHE_CONTROL, HeaderName};
use bytes::Bytes;
use curfew_consensus::feed::{FreshnessFields, RevocationView, StaleMode, Stream, Subscription};
use curfew_consensus::raft::{CatchUpError, Cluster};
use curfew_model::domain::{LogIndex, Position};
use curfew_service::confirmation::{check_stale_acceptance_capacity, record_stale_acceptance};
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::json::JsonObject;
use curfew_state::STALE_ACCEPTANCE_MAX_SECONDS;
use fan_out::StreamWaker;
use futures::future::LocalBoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::task::{Context, Poll};
use std::time::Duration;

/// The header in which an SSE client sends the last position that it received.
static LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// The header in which a verifier lists the revocation scopes that it supports.
static SCOPES: HeaderName = HeaderName::from_static("curfew-scopes");
const NONCE_MAX_BYTES: usize = 128;
/// How long to spend checking whether the cluster's log has reached a client's position. If the
/// check is inconclusive and the client remains ahead, the stream sends `resync` anyway.
const POSITION_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const SUBSCRIBER_MAX_BYTES: usize = 128;

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Listed")]
pub struct RevocationList<Revocation = RevocationView<'static>> {
    pub revocations: Vec<Revocation>,
    pub position: String,
    /// The `nonce` from the request. Omitted if none was sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nonce: Option<String>,
    #[serde(flatten)]
    pub freshness_fields: FreshnessFields,
    /// The `cursor` for the next page, or `null` on the last page.
    pub next_cursor: Option<String>,
}

/// `GET /v1/revocations`. A stale node also responds, and reports that it is stale.
pub(crate) async fn list(call: Call) -> HandlerResult {
    let limit = parse_limit(&call.query)?;
    let decode = |text| cursor::decode(CursorKind::Revocations, text);
    let cursor = call.query.get("cursor").map(decode).transpose()?;
    let after = parse_position(call.query.get("after"), "after")?;
    let nonce = parse_nonce(call.query.get("nonce"))?;
    catch_up_if_strict(&call).await?;
    let cluster_id = call.shared.cluster.cluster_id();
    let after = cursor.or(after
        .filter(|after| Some(after.cluster) == cluster_id)
        .map(|after| after.index));
    check_scopes(&call, nonce.is_some())?;
    let users = call.service().visible_user_group()?;
    let page = (call.shared.hub.list(after, limit, users)).ok_or_else(problems::not_formed)?;
    let response = RevocationList {
        revocations: page.revocations().collect(),
        position: page.position.to_string(),
        nonce,
        freshness_fields: page.freshness_fields.clone(),
        next_cursor: (page.next_cursor).map(|index| cursor::encode(CursorKind::Revocations, index)),
    };
    Ok(HttpResponse::Ok()
        .insert_header((CACHE_CONTROL, "no-store"))
        .json(response))
}

/// `GET /v1/revocations/stream`. Streams Server-Sent Events, even if the cluster has no leader.
pub(crate) async fn stream(call: Call) -> HandlerResult {
    let last_event_id = call.header(&LAST_EVENT_ID)?;
    let (after, name) = if last_event_id.is_some() {
        (last_event_id, "Last-Event-ID")
    } else {
        (call.query.get("after"), "after")
    };
    let subscription = Subscription {
        after: parse_position(after, name)?,
        key_name: call.caller.name().to_owned(),
        key: call
            .caller
            .api_key_hash
            .ok_or_else(|| Problem::new(Kind::ApiKeyMissing, "send an API key to open a stream"))?,
        verifier: parse_stale_mode(&call.query)?,
        users: call.service().visible_user_group()?,
        nonce: parse_nonce(call.query.get("nonce"))?,
    };
    check_scopes(
        &call,
        subscription.verifier.is_some() || subscription.nonce.is_some(),
    )?;
    let mut builder = HttpResponse::Ok();
    builder
        .content_type("text/event-stream")
        .insert_header((CACHE_CONTROL, "no-store"))
        .insert_header(("X-Accel-Buffering", "no"));
    if call.is_head() {
        // Send the same headers as for `GET`, without a content length.
        let mut response = builder.streaming(stream::empty::<Result<Bytes, Infallible>>());
        call.adapt_stream_for_http10(&mut response);
        return Ok(response);
    }
    if let Some(StaleMode::Accept { .. }) = subscription.verifier {
        check_stale_acceptance_capacity(&call.shared.cluster, call.caller.name())?;
    }
    let future_position = subscription.after.filter(|after| {
        Some(after.cluster) == call.shared.cluster.cluster_id()
            && after.index > call.shared.hub.last_published()
    });
    let position_check = future_position
        .map(|after| detect_invalid_index(call.shared.cluster.clone(), after.index).boxed_local());
    let stale_acceptance = record_stale_acceptance(
        call.shared.cluster.clone(),
        subscription.key_name.clone(),
        subscription.verifier,
    );
    let events = call
        .shared
        .hub
        .subscribe(subscription)
        .map_err(Problem::from)?;
    let mut body = StreamBody {
        events,
        waker: StreamWaker::new(&call.shared.hub),
        position_check,
    };
    let body = stream::poll_fn(move |cx| body.poll_next(cx));
    let mut response =
        builder.streaming(body.map(Ok::<_, Infallible>).take_until(stale_acceptance));
    call.adapt_stream_for_http10(&mut response);
    Ok(response)
}

/// Completes if `index` turns out to be beyond the end of the cluster's log, and otherwise stays
/// pending. Such an index is either bogus or from before the nodes were restored from a copy.
async fn detect_invalid_index(cluster: Cluster, index: LogIndex) {
    if cluster
        .wait_for_applied(index, POSITION_CHECK_TIMEOUT)
        .await
        != Err(CatchUpError::Ahead)
    {
        std::future::pending().await
    }
}

/// The response body of an open event stream.
struct StreamBody {
    events: Stream,
    waker: StreamWaker,
    position_check: Option<LocalBoxFuture<'static, ()>>,
}

impl StreamBody {
    /// Polls for the next chunk. The body ends when the hub closes the stream, and dropping the
    /// body unsubscribes from the hub.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let is_finished = |check: &mut LocalBoxFuture<'_, ()>| check.poll_unpin(cx).is_ready();
        if self.position_check.take_if(is_finished).is_some() {
            self.events.force_resync();
        }
        let next = self.events.try_next();
        if next.is_pending() {
            self.waker.register(cx.waker());
        }
        next
    }
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Acknowledged")]
pub(crate) struct AckResponse {
    #[serde(flatten)]
    freshness_fields: FreshnessFields,
    /// The `nonce` from the request. Omitted if none was sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    nonce: Option<String>,
}

/// `POST /v1/revocations/ack`. A verifier reports how far it has applied the feed, and the response
/// can renew its lease.
pub(crate) async fn ack(mut call: Call) -> HandlerResult {
    let ack = AckRequest::parse(call.body().await?)?;
    let result = call
        .shared
        .cluster
        .ack(
            ack.subscriber,
            call.caller.name().to_owned(),
            ack.index,
            ack.held_ms.unwrap_or(0),
        )
        .await;
    Ok(HttpResponse::Ok().json(AckResponse {
        freshness_fields: result.map_err(Problem::from)?,
        nonce: ack.nonce,
    }))
}

/// A verifier's progress through the revocation feed.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct AckRequest {
    /// The subscriber ID from the stream's `hello` event.
    #[schemars(length(min = 1, max = SUBSCRIBER_MAX_BYTES))]
    subscriber: String,
    /// The verifier has applied all revocations up to this index.
    index: LogIndex,
    /// A value that the response echoes.
    #[schemars(length(min = 1, max = NONCE_MAX_BYTES))]
    nonce: Option<String>,
    /// The time since the verifier reached this index, in milliseconds.
    held_ms: Option<u64>,
}

impl AckRequest {
    fn parse(body: JsonObject) -> Result<Self, Problem> {
        let ack: Self = body.deserialize()?;
        if ack.subscriber.len() > SUBSCRIBER_MAX_BYTES {
            return Err(Problem::invalid_field(format!(
                "subscriber must be at most {SUBSCRIBER_MAX_BYTES} bytes"
            )));
        }
        parse_nonce(ack.nonce.as_deref())?;
        Ok(ack)
    }
}

/// Refuses a subscriber that would skip some revocations. One that asks for no lease, such as a log
/// of logouts, need not declare its scopes.
fn check_scopes(call: &Call, is_verifier: bool) -> Result<(), Problem> {
    let declared = call.header(&SCOPES)?;
    let has = |name| declared.is_some_and(|list| list.split(',').any(|scope| scope.trim() == name));
    if has("change") && has("application") || declared.is_none() && !is_verifier {
        return Ok(());
    }
    Err(Problem::new(
        Kind::InvalidRequest,
        "this subscriber would miss revocations; upgrade it to 0.4.0 or later, or handle every scope and send Curfew-Scopes: session, user, all, key, change, application",
    ))
}

pub(crate) fn parse_position(text: Option<&str>, name: &str) -> Result<Option<Position>, Problem> {
    text.map(str::parse)
        .transpose()
        .map_err(|error| Problem::invalid_field(format!("{name}: {error}")))
}

fn parse_nonce(text: Option<&str>) -> Result<Option<String>, Problem> {
    let Some(text) = text else { return Ok(None) };
    let well_formed =
        (1..=NONCE_MAX_BYTES).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_graphic());
    if well_formed {
        Ok(Some(text.to_owned()))
    } else {
        Err(Problem::invalid_field(format!(
            "nonce must be 1 to {NONCE_MAX_BYTES} visible ASCII characters"
        )))
    }
}

/// Parses how the verifier behaves while it is stale. Returns `None` for a subscriber that does not
/// send acknowledgments.
fn parse_stale_mode(query: &Query) -> Result<Option<StaleMode>, Problem> {
    let accept_seconds = query.number("accept_seconds", 1..=STALE_ACCEPTANCE_MAX_SECONDS)?;
    let mode = match (query.get("stale"), accept_seconds) {
        (Some("accept"), Some(seconds)) => Some(StaleMode::Accept { seconds }),
        (Some("accept"), None) => {
            return Err(Problem::invalid_field(
                "stale=accept requires accept_seconds, which is how long the verifier accepts JWTs while it is stale",
            ));
        }
        (_, Some(_)) => {
            return Err(Problem::invalid_field(
                "accept_seconds is allowed only with stale=accept",
            ));
        }
        (Some("fail_closed"), None) => Some(StaleMode::FailClosed),
        (Some("ask"), None) => Some(StaleMode::Ask),
        (Some(_), None) => {
            return Err(Problem::invalid_field(
                "stale must be fail_closed, ask or accept",
            ));
        }
        (None, None) => None,
    };
    match (query.get("ack"), mode) {
        (Some("1"), mode) => Ok(Some(mode.unwrap_or(StaleMode::FailClosed))),
        (None | Some("0"), None) => Ok(None),
        (None | Some("0"), Some(_)) => {
            Err(Problem::invalid_field("stale is allowed only with ack=1"))
        }
        (Some(_), _) => Err(Problem::invalid_field("ack must be 0 or 1")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_service::json;

    fn parse_query(text: &str) -> Result<Option<StaleMode>, Problem> {
        parse_stale_mode(&Query::parse(text, &["ack", "stale", "accept_seconds"])?)
    }

    #[test]
    fn parses_stale_mode_from_query() {
        for (text, mode) in [
            ("", None),
            ("ack=0", None),
            ("ack=1", Some(StaleMode::FailClosed)),
            ("ack=1&stale=fail_closed", Some(StaleMode::FailClosed)),
            ("ack=1&stale=ask", Some(StaleMode::Ask)),
            (
                "ack=1&stale=accept&accept_seconds=30",
                Some(StaleMode::Accept { seconds: 30 }),
            ),
        ] {
            assert_eq!(parse_query(text).expect("valid query"), mode, "{text}");
        }
    }

    #[test]
    fn invalid_query_error_mentions_parameter() {
        for (text, expected_detail) in [
            ("ack=2", "ack"),
            ("stale=ask", "stale"),
            ("ack=0&stale=ask", "stale"),
            ("ack=1&stale=open", "stale"),
            ("ack=1&stale=accept", "accept_seconds"),
            ("ack=1&stale=accept&accept_seconds=0", "accept_seconds"),
            ("ack=1&stale=accept&accept_seconds=86401", "86400"),
            ("ack=1&stale=ask&accept_seconds=30", "accept_seconds"),
            ("ack=1&accept_seconds=30", "accept_seconds"),
        ] {
            assert!(
                parse_query(text)
                    .expect_err(text)
                    .detail()
                    .contains(expected_detail),
                "{text}"
            );
        }
    }

    #[test]
    fn malformed_positions_and_nonces_are_rejected() {
        assert_eq!(
            parse_position(None, "after").expect("position is optional"),
            None
        );
        assert!(
            parse_position(Some("7f3ac210.4711"), "after")
                .expect("valid position")
                .is_some()
        );
        assert!(
            parse_position(Some("4711"), "Last-Event-ID")
                .expect_err("malformed position")
                .detail()
                .starts_with("Last-Event-ID")
        );
        assert_eq!(
            parse_nonce(Some("abc")).expect("valid nonce").as_deref(),
            Some("abc")
        );
        for invalid in ["", "a b", "a\nb", "é", &"x".repeat(NONCE_MAX_BYTES + 1)] {
            assert!(parse_nonce(Some(invalid)).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn ack_requires_subscriber_and_index() {
        let parse =
            |body: &str| AckRequest::parse(json::parse_object(body.as_bytes()).expect("an object"));
        let ack = parse(r#"{"subscriber":"s","index":4711,"nonce":"n","held_ms":12}"#)
            .expect("valid request");
        assert_eq!(
            (
                ack.subscriber.as_str(),
                ack.index,
                ack.nonce.as_deref(),
                ack.held_ms
            ),
            ("s", 4711, Some("n"), Some(12))
        );
        assert_eq!(
            parse(r#"{"subscriber":"s","index":1}"#)
                .expect("minimal request")
                .held_ms,
            None
        );
        for (body, expected_detail) in [
            (r#"{"index":1}"#, "subscriber"),
            (r#"{"subscriber":"s"}"#, "index"),
            (r#"{"subscriber":"s","index":1,"x":1}"#, "x"),
            (r#"{"subscriber":"s","index":1,"held_ms":-1}"#, "held_ms"),
        ] {
            assert!(
                parse(body)
                    .err()
                    .is_some_and(|problem| problem.detail().contains(expected_detail)),
                "{body}"
            );
        }
    }
}
