//! Reads and strictly validates request bodies.

use super::call::{BodyLimit, Call};
use crate::format::form::{FORM_CONTENT_TYPE, Form};
use crate::format::header::single_header;
use actix_web::dev::Payload;
use actix_web::http::header::{
    CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, TRANSFER_ENCODING, UPGRADE,
};
use bytes::{Bytes, BytesMut};
use curfew_connection::arrival_time::earliest_arrival;
use curfew_connection::connections::{charge, wait_for_client, wake_soon};
use curfew_platform::budget::{FREE_BYTES, REQUEST_COPIES};
use curfew_platform::clock::wait;
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::fairness::wait_for_bytes;
use curfew_service::json::{self, EmptyRequest, JsonObject};
use futures::StreamExt as _;
use serde::de::DeserializeOwned;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Maximum body size for a batch of calls or of sessions.
const BATCH_MAX_BYTES: usize = 4 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The API key is checked again if the body arrives more than this many milliseconds after the
/// headers.
const REVALIDATE_AFTER_MS: u64 = 100;

impl Call {
    /// Reads the body as a JSON object.
    pub(crate) async fn body(&mut self) -> Result<JsonObject, Problem> {
        self.body_with_content_type(&["application/json"]).await
    }

    /// Like [`Self::body`], but the session data in `field` doesn't count toward the regular size
    /// limit.
    pub(crate) async fn body_with_data(&mut self, field: &str) -> Result<JsonObject, Problem> {
        let body = self.body().await;
        let data_len = match &body {
            Ok(body) if body.has_field("data_changes") => self.body.len(),
            body => body.as_ref().map_or(0, |body| body.string_len(field)),
        };
        let max = self.shared.settings.body_max_bytes;
        if self.body.len().saturating_sub(data_len) > max {
            return Err(too_large(max));
        }
        body
    }

    /// Reads and deserializes the JSON body.
    pub(crate) async fn json<T: DeserializeOwned>(&mut self) -> Result<T, Problem> {
        json::parse_request(&self.json_text(&["application/json"]).await?)
    }

    /// Reads a JSON body, and charges the memory for parsing it.
    pub(crate) async fn json_text(&mut self, content_types: &[&str]) -> Result<Bytes, Problem> {
        check_content_type(self.headers(), content_types)?;
        let text = self.bytes().await?;
        self.charge_memory(text.len() * REQUEST_COPIES + json::structure_bytes(&text))
            .await?;
        Ok(text)
    }

    /// Raises the request's part of the memory budget to `bytes`.
    async fn charge_memory(&mut self, bytes: usize) -> Result<(), Problem> {
        if bytes <= FREE_BYTES {
            return Ok(());
        }
        if self.body_charge.bytes() == 0 {
            self.body_charge = charge();
        }
        if !self.body_charge.raise(bytes).await {
            return Err(problems::low_memory());
        }
        // The caller's key may have been revoked during the wait.
        self.service().revalidate_caller()
    }

    /// Charges the memory for `count` concurrent writes, in addition to that of the body.
    pub(crate) async fn charge_writes(&mut self, count: usize) -> Result<(), Problem> {
        self.charge_memory(self.body_charge.bytes() + count * FREE_BYTES)
            .await
    }

    /// Like [`Self::body`], but accepts any of `content_types`.
    pub(crate) async fn body_with_content_type(
        &mut self,
        content_types: &[&str],
    ) -> Result<JsonObject, Problem> {
        json::parse_object(&self.json_text(content_types).await?)
    }

    /// Reads the body as a URL-encoded form.
    pub(crate) async fn form(&mut self) -> Result<Form, Problem> {
        check_content_type(self.headers(), &[FORM_CONTENT_TYPE])?;
        Form::parse(&self.bytes().await?)
    }

    /// Like [`Self::body`], but treats a missing body as an empty object.
    pub(crate) async fn optional_body(&mut self) -> Result<JsonObject, Problem> {
        // A chunked body may be empty; read it to find out.
        if has_body(self.headers()) && !self.bytes().await?.is_empty() {
            self.body().await
        } else {
            Ok(JsonObject::empty())
        }
    }

    /// Checks that the body is missing or an empty object.
    pub(crate) async fn require_empty_body(&mut self) -> Result<(), Problem> {
        self.optional_body()
            .await?
            .deserialize::<EmptyRequest>()
            .map(|EmptyRequest {}| ())
    }

    /// Reads the raw body.
    pub(crate) async fn bytes(&mut self) -> Result<Bytes, Problem> {
        if let Some(payload) = self.payload.take() {
            let max = self.body_max_bytes();
            // A chunked body may reach the limit, and a longer one is rejected without being read.
            let length = content_length(self.headers()).unwrap_or(max);
            if length <= max {
                self.charge_memory(length * REQUEST_COPIES).await?;
            }
            let read_start = self.shared.clock.boot();
            let result = read_body(self.headers(), payload, max).await;
            self.body = result.map_err(|problem| self.add_setting_hint(problem))?;
            let now = self.shared.clock.boot();
            // Don't count a slow upload toward the write's age, unless the write was already late
            // before the body was read.
            if now.ms_since(read_start) > REVALIDATE_AFTER_MS && !self.arrival.is_late(read_start) {
                self.arrival
                    .advance_to(earliest_arrival(&self.shared.clock));
            }
            wait_for_bytes(&self.caller, self.body.len()).await;
            if self.shared.clock.boot().ms_since(self.started) > REVALIDATE_AFTER_MS {
                // A slow body must not allow a write with a key that was revoked in the meantime.
                self.service().revalidate_caller()?;
            }
        }
        Ok(self.body.clone())
    }

    /// Adds the name of the limiting setting to an error about oversized session data.
    fn add_setting_hint(&self, problem: Problem) -> Problem {
        let settings = match self.body_limit {
            BodyLimit::Data => "session_data_max_bytes",
            BodyLimit::StandardPlusData | BodyLimit::KeyChanges => {
                "api.body_max_bytes and session_data_max_bytes"
            }
            BodyLimit::Standard | BodyLimit::Batch => return problem,
        };
        if problem.kind() == Kind::BodyTooLarge {
            let detail = format!("{} (set by {settings})", problem.detail());
            Problem::new(Kind::BodyTooLarge, detail)
        } else {
            problem
        }
    }

    fn body_max_bytes(&self) -> usize {
        let body_limit = self.shared.settings.body_max_bytes;
        let data_limit = || {
            let state = self.shared.cluster.view().read();
            usize::try_from(state.policy().session_data_max_bytes).unwrap_or(usize::MAX)
        };
        match self.body_limit {
            BodyLimit::Standard => body_limit,
            BodyLimit::Data => data_limit(),
            BodyLimit::Batch => BATCH_MAX_BYTES,
            // Base64 encodes three bytes as four characters.
            BodyLimit::StandardPlusData => body_limit.saturating_add(data_limit().div_ceil(3) * 4),
            BodyLimit::KeyChanges => body_limit.saturating_add(data_limit().saturating_mul(2)),
        }
    }
}

/// Returns whether the headers declare a body.
pub(crate) fn has_body(headers: &HeaderMap) -> bool {
    headers.contains_key(TRANSFER_ENCODING)
        || headers
            .get(CONTENT_LENGTH)
            .is_some_and(|length| length.as_bytes() != b"0")
}

/// Checks that the body is uncompressed and has one of `content_types`. The only parameter allowed
/// is `charset=utf-8`.
pub(crate) fn check_content_type(
    headers: &HeaderMap,
    content_types: &[&str],
) -> Result<(), Problem> {
    let reject = |reason: &str| {
        Err(Problem::new(
            Kind::UnsupportedMediaType,
            format!("{reason}; send {}", content_types.join(" or ")),
        ))
    };
    let Some(content_type) = single_header(headers, &CONTENT_TYPE)? else {
        return reject("the Content-Type header is missing");
    };
    let (essence, parameters) = content_type.split_once(';').unwrap_or((content_type, ""));
    if !content_types
        .iter()
        .any(|allowed| essence.trim().eq_ignore_ascii_case(allowed))
    {
        return reject("the content type of the body is not supported");
    }
    let parameters = parameters.trim().to_ascii_lowercase();
    if !matches!(
        parameters.as_str(),
        "" | "charset=utf-8" | "charset=\"utf-8\""
    ) {
        return reject("charset=utf-8 is the only supported content type parameter");
    }
    require_uncompressed(headers)
}

pub(crate) fn require_uncompressed(headers: &HeaderMap) -> Result<(), Problem> {
    let is_uncompressed = headers
        .get(CONTENT_ENCODING)
        .is_none_or(|coding| coding.as_bytes().eq_ignore_ascii_case(b"identity"));
    if is_uncompressed {
        return Ok(());
    }
    Err(Problem::new(
        Kind::UnsupportedMediaType,
        "the body must not be compressed; send it without Content-Encoding",
    ))
}

/// Reads a JSON object of at most `max` bytes.
pub async fn read_json_object(
    headers: &HeaderMap,
    payload: Payload,
    max: usize,
) -> Result<JsonObject, Problem> {
    check_content_type(headers, &["application/json"])?;
    json::parse_object(&read_body(headers, payload, max).await?)
}

fn content_length(headers: &HeaderMap) -> Option<usize> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Reads an entire body of at most `max` bytes.
pub(crate) async fn read_body(
    headers: &HeaderMap,
    mut payload: Payload,
    max: usize,
) -> Result<Bytes, Problem> {
    let content_length = content_length(headers);
    if content_length.is_some_and(|length| length > max) {
        return Err(too_large(max));
    }
    // With `Upgrade: websocket`, actix treats everything after the headers as the body.
    let exact_len = content_length.filter(|_| headers.contains_key(UPGRADE));
    let mut body_future = pin!(collect_chunks(&mut payload, max, exact_len));
    // Most bodies arrive with the headers. The server polls the request, decodes the body from the
    // same buffer, and immediately polls again. The first poll therefore needs no waker, and a
    // timer is needed only if the second poll is still pending.
    let mut is_first_poll = true;
    let fast_path = poll_fn(|cx| {
        if std::mem::take(&mut is_first_poll) {
            let poll = body_future
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()));
            if poll.is_pending() {
                wake_soon(cx);
            }
            return poll.map(Some);
        }
        Poll::Ready(match body_future.as_mut().poll(cx) {
            Poll::Ready(result) => Some(result),
            Poll::Pending => None,
        })
    });
    if let Some(result) = fast_path.await {
        return result;
    }
    let timeout_error = |_| {
        Problem::new(
            Kind::BodyTimeout,
            format!(
                "the body did not arrive within {} s",
                BODY_TIMEOUT.as_secs()
            ),
        )
    };
    Box::pin(wait::timeout(BODY_TIMEOUT, wait_for_client(body_future)))
        .await
        .map_err(timeout_error)?
}

/// Reads until the body ends or `exact_len` bytes have arrived.
async fn collect_chunks(
    payload: &mut Payload,
    max: usize,
    exact_len: Option<usize>,
) -> Result<Bytes, Problem> {
    let mut first = Bytes::new();
    let mut buffer = BytesMut::new();
    while exact_len != Some(first.len() + buffer.len())
        && let Some(chunk) = payload.next().await
    {
        let mut chunk = chunk.map_err(|_| {
            Problem::new(
                Kind::InvalidRequest,
                "the body ended before it was complete",
            )
        })?;
        if let Some(exact_len) = exact_len {
            chunk.truncate(exact_len - first.len() - buffer.len());
        }
        if first.len() + buffer.len() + chunk.len() > max {
            return Err(too_large(max));
        }
        if first.is_empty() && buffer.is_empty() {
            // Most bodies arrive in one chunk, which need not be copied.
            first = chunk;
        } else {
            buffer.extend_from_slice(&std::mem::take(&mut first));
            buffer.extend_from_slice(&chunk);
        }
    }
    Ok(if buffer.is_empty() {
        first
    } else {
        buffer.freeze()
    })
}

fn too_large(max: usize) -> Problem {
    Problem::new(
        Kind::BodyTooLarge,
        format!("the body must be at most {max} bytes"),
    )
}
