//! `POST /v1/batch` carries the calls of many concurrent pages in one HTTP request. Each call then
//! takes the same path as a separate request, including admission, logging, and metrics.

use crate::request::call::{Call, HandlerResult};
use crate::request::dispatch::handle_request;
use crate::request::idempotency::IDEMPOTENCY_KEY;
use crate::request::route::{ListenerName, PathRoutes, Route};
use actix_web::HttpResponse;
use actix_web::body::MessageBody as _;
use actix_web::dev::{Payload, RequestHead};
use actix_web::http::Uri;
use actix_web::http::header::{
    CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue, TRANSFER_ENCODING,
    X_CONTENT_TYPE_OPTIONS,
};
use curfew_connection::connections::charge;
use curfew_platform::budget::{FREE_BYTES, Purpose};
use curfew_service::error::{Problem, problems};
use curfew_service::json;
use futures::future::join_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::OnceLock;

const CALLS_MAX: usize = 64;
/// The routes that pages call. They respond promptly, and with JSON or nothing.
const PATHS: [&str; 3] = [
    "/v1/sessions/authenticate",
    "/v1/sessions/data",
    "/v1/sessions/data/read",
];
/// The headers that can differ between calls. Those that identify the client can't.
const HEADERS: [&str; 7] = [
    "idempotency-key",
    "curfew-position",
    "curfew-request",
    "curfew-after",
    "curfew-started",
    "traceparent",
    "x-request-id",
];

/// Calls to run concurrently.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "BatchRequest")]
pub(crate) struct BatchRequest<Body = Map<String, Value>> {
    /// At most 64 calls.
    requests: Vec<BatchedRequest<Body>>,
}

/// A `POST` request in a batch.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "BatchedRequest")]
struct BatchedRequest<Body> {
    /// `/v1/sessions/authenticate`, `/v1/sessions/data`, or `/v1/sessions/data/read`.
    path: String,
    /// Headers to add to those of the batch: `Idempotency-Key`, `Curfew-Position`, `Curfew-Request`,
    /// `Curfew-After`, `Curfew-Started`, `traceparent`, and `X-Request-Id`. The batch's own
    /// `Idempotency-Key` is ignored.
    headers: Option<BTreeMap<String, String>>,
    /// The request body of that route.
    body: Body,
}

/// The outcome of each call in a batch.
#[derive(Serialize, JsonSchema)]
pub(crate) struct BatchResponse {
    /// One response for each call, in the same order.
    responses: Vec<BatchedResponse>,
}

/// The response that the call would have received on its own.
#[derive(Serialize, JsonSchema)]
struct BatchedResponse {
    /// The HTTP status.
    status: u16,
    /// The headers that concern this call, with lowercase names.
    headers: BTreeMap<String, String>,
    /// The result or the error, or `null` if the status is 204.
    #[schemars(with = "Option<Map<String, Value>>")]
    body: Option<Box<RawValue>>,
}

pub(crate) async fn handle(mut call: Call, table: &'static [Route]) -> HandlerResult {
    let bytes = call.json_text(&["application/json"]).await?;
    let batch = parse(&bytes)?;
    // A small call needs no budget only because it normally has a connection to itself.
    let mut reserved = charge();
    if !reserved.try_raise(batch.requests.len() * FREE_BYTES, Purpose::Request) {
        return Err(problems::low_memory());
    }
    let prepared = batch.requests.iter().map(|request| {
        let body = bytes.slice_ref(request.body.get().as_bytes());
        let path = find_path(table, &request.path)?;
        Ok((path, build_head(call.head(), path, request)?, body))
    });
    let prepared: Vec<_> = prepared.collect::<Result<_, Problem>>()?;
    let responses = join_all(prepared.into_iter().map(|(path, head, body)| {
        let request = call.batched(head);
        handle_request(&call.shared, path, request, Payload::from(body))
    }));
    let responses = responses.await.into_iter().map(to_batched).collect();
    Ok(HttpResponse::Ok().json(BatchResponse { responses }))
}

/// Leaves each body as it was sent, so that a retry outside a batch is the same write.
fn parse(bytes: &[u8]) -> Result<BatchRequest<&RawValue>, Problem> {
    let Ok(batch) = serde_json::from_slice::<BatchRequest<&RawValue>>(bytes) else {
        // This parser names the cause without quoting a credential.
        json::parse_request::<BatchRequest>(bytes)?;
        return Err(Problem::invalid_field("requests must be a list of calls"));
    };
    if batch.requests.len() > CALLS_MAX {
        let detail = format!("requests must have at most {CALLS_MAX} calls");
        return Err(Problem::invalid_field(detail));
    }
    Ok(batch)
}

fn find_path(table: &'static [Route], path: &str) -> Result<&'static PathRoutes, Problem> {
    static BATCHED: OnceLock<Vec<PathRoutes>> = OnceLock::new();
    let batched = BATCHED.get_or_init(|| {
        let mut paths = PathRoutes::for_listener(table, ListenerName::Api, false);
        paths.retain(|routes| PATHS.contains(&routes.pattern));
        paths
    });
    let found = batched.iter().find(|routes| routes.pattern == path);
    found.ok_or_else(|| Problem::invalid_field(format!("path must be {}", PATHS.join(" or "))))
}

fn build_head(
    batch: &RequestHead,
    path: &PathRoutes,
    request: &BatchedRequest<&RawValue>,
) -> Result<RequestHead, Problem> {
    let mut head = batch.clone();
    head.uri = Uri::from_static(path.pattern);
    head.headers.remove(TRANSFER_ENCODING);
    head.headers.remove(&IDEMPOTENCY_KEY);
    head.headers
        .insert(CONTENT_LENGTH, request.body.get().len().into());
    for (name, value) in request.headers.iter().flatten() {
        let known = HEADERS
            .iter()
            .find(|known| known.eq_ignore_ascii_case(name));
        let (Some(name), Ok(value)) = (known, HeaderValue::from_str(value)) else {
            return Err(Problem::invalid_field(format!(
                "headers may contain only {}, without control characters",
                HEADERS.join(", ")
            )));
        };
        head.headers.insert(HeaderName::from_static(name), value);
    }
    Ok(head)
}

fn to_batched(response: HttpResponse) -> BatchedResponse {
    let (head, body) = response.into_parts();
    let headers = head.headers().iter().filter_map(|(name, value)| {
        let is_common = [CACHE_CONTROL, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS].contains(name);
        let value = value.to_str().ok().filter(|_| !is_common)?;
        Some((name.to_string(), value.to_owned()))
    });
    let body = body.try_into_bytes().unwrap_or_default();
    BatchedResponse {
        status: head.status().as_u16(),
        headers: headers.collect(),
        body: serde_json::from_slice(&body).ok(),
    }
}
