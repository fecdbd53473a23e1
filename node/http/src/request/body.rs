//! Reads and strictly validates request bodies.

use super::call::{BodyLimit, Call};
use crate::format::form::{FORM, Form};
use crate::format::header::one_header;
use actix_web::dev::Payload;
use actix_web::http::header::{
    CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, TRANSFER_ENCODING, UPGRADE,
};
use bytes::{Bytes, BytesMut};
use curfew_connection::awake::earliest_arrival;
use curfew_connection::connections::wake_soon;
use curfew_platform::clock::wait;
use curfew_service::error::{Kind, Problem};
use curfew_service::json::{self, JsonObject, Nothing};
use futures::StreamExt as _;
use serde::de::DeserializeOwned;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Maximum body size for a batch of sessions.
const MANY_SESSIONS_MAX_BYTES: usize = 4 << 20;
const BODY_WAIT_MAX: Duration = Duration::from_secs(10);

/// The API key is checked again if the body arrives more than this many milliseconds after the
/// headers.
const IDENTITY_GOOD_MS: u64 = 100;

impl Call {
    /// Reads the body as a JSON object.
    ///
    /// # Errors
    /// Fails if the content type is wrong, or if the body is too large, times out, or is not a JSON
    /// object.
    pub(crate) async fn body(&mut self) -> Result<JsonObject, Problem> {
        self.body_of_type(&["application/json"]).await
    }

    /// Like [`Self::body`], but the session data in `field` doesn't count toward the regular size
    /// limit.
    pub(crate) async fn body_with_data(&mut self, member: &str) -> Result<JsonObject, Problem> {
        let body = self.body().await;
        let of_data = body.as_ref().map_or(0, |body| body.text_bytes(member));
        let max = self.shared.settings.body_max_bytes;
        if self.body.len().saturating_sub(of_data) > max {
            return Err(too_large(max));
        }
        body
    }

    /// Reads and deserializes the JSON body.
    pub(crate) async fn request<T: DeserializeOwned>(&mut self) -> Result<T, Problem> {
        check_type(self.headers(), &["application/json"])?;
        json::read(&self.bytes().await?)
    }

    /// Like [`Self::body`], but accepts any of `content_types`.
    pub(crate) async fn body_of_type(&mut self, types: &[&str]) -> Result<JsonObject, Problem> {
        check_type(self.headers(), types)?;
        json::parse_object(&self.bytes().await?)
    }

    /// Reads the body as a URL-encoded form.
    pub(crate) async fn form(&mut self) -> Result<Form, Problem> {
        check_type(self.headers(), &[FORM])?;
        Form::parse(&self.bytes().await?)
    }

    /// Like [`Self::body`], but treats a missing body as an empty object.
    pub(crate) async fn optional_body(&mut self) -> Result<JsonObject, Problem> {
        // A chunked body may be empty; read it to find out.
        if has_body(self.headers()) && !self.bytes().await?.is_empty() {
            self.body().await
        } else {
            Ok(JsonObject::none())
        }
    }

    /// Checks that the body is missing or an empty object.
    pub(crate) async fn no_members(&mut self) -> Result<(), Problem> {
        self.optional_body()
            .await?
            .read::<Nothing>()
            .map(|Nothing {}| ())
    }

    /// Reads the raw body.
    ///
    /// # Errors
    /// Fails if the body is too large, times out, or is truncated.
    pub(crate) async fn bytes(&mut self) -> Result<Bytes, Problem> {
        if let Some(payload) = self.payload.take() {
            let began = self.shared.clock.boot();
            let collected = collected(self.headers(), payload, self.body_max_bytes()).await;
            self.body = collected.map_err(|problem| self.naming_the_setting(problem))?;
            let now = self.shared.clock.boot();
            // Don't count a slow upload toward the write's age, unless the write was already late
            // before the body was read.
            if now.ms_since(began) > IDENTITY_GOOD_MS && !self.arrival.is_late(began) {
                self.arrival
                    .not_before(earliest_arrival(&self.shared.clock));
            }
            if now.ms_since(self.started) > IDENTITY_GOOD_MS {
                // A slow body must not allow a write with a key that was revoked in the meantime.
                self.service().check_caller()?;
            }
        }
        Ok(self.body.clone())
    }

    /// Adds the name of the limiting setting to an error about oversized session data.
    fn naming_the_setting(&self, problem: Problem) -> Problem {
        if problem.kind() == Kind::BodyTooLarge && self.body_limit == BodyLimit::Data {
            let detail = format!("{} (set by session_data_max_bytes)", problem.detail());
            Problem::new(Kind::BodyTooLarge, detail)
        } else {
            problem
        }
    }

    fn body_max_bytes(&self) -> usize {
        let of_setting = self.shared.settings.body_max_bytes;
        let of_data = || {
            let state = self.shared.cluster.view().read();
            usize::try_from(state.policy().session_data_max_bytes).unwrap_or(usize::MAX)
        };
        match self.body_limit {
            BodyLimit::Setting => of_setting,
            BodyLimit::Data => of_data(),
            BodyLimit::ManySessions => MANY_SESSIONS_MAX_BYTES,
            // Base64 encodes three bytes as four characters.
            BodyLimit::SettingAndData => of_setting.saturating_add(of_data().div_ceil(3) * 4),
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
pub(crate) fn check_type(headers: &HeaderMap, types: &[&str]) -> Result<(), Problem> {
    let refuse = |what: &str| {
        Err(Problem::new(
            Kind::UnsupportedMediaType,
            format!("{what}; send {}", types.join(" or ")),
        ))
    };
    let Some(sent) = one_header(headers, &CONTENT_TYPE)? else {
        return refuse("the Content-Type header is missing");
    };
    let (essence, parameters) = sent.split_once(';').unwrap_or((sent, ""));
    if !types
        .iter()
        .any(|known| essence.trim().eq_ignore_ascii_case(known))
    {
        return refuse("the content type of the body is not supported");
    }
    let parameters = parameters.trim().to_ascii_lowercase();
    if !matches!(
        parameters.as_str(),
        "" | "charset=utf-8" | "charset=\"utf-8\""
    ) {
        return refuse("charset=utf-8 is the only supported content type parameter");
    }
    must_be_plain(headers)
}

pub(crate) fn must_be_plain(headers: &HeaderMap) -> Result<(), Problem> {
    let is_plain = headers
        .get(CONTENT_ENCODING)
        .is_none_or(|coding| coding.as_bytes().eq_ignore_ascii_case(b"identity"));
    if is_plain {
        return Ok(());
    }
    Err(Problem::new(
        Kind::UnsupportedMediaType,
        "the body must not be compressed; send it without Content-Encoding",
    ))
}

/// Reads a JSON object of at most `max` bytes.
///
/// # Errors
/// Fails if the content type is wrong, or if the body is too large, times out, or is not a JSON
/// object.
pub async fn object_of(
    headers: &HeaderMap,
    payload: Payload,
    max: usize,
) -> Result<JsonObject, Problem> {
    check_type(headers, &["application/json"])?;
    json::parse_object(&collected(headers, payload, max).await?)
}

/// Reads an entire body of at most `max` bytes.
///
/// # Errors
/// Fails if the body is too large, times out, or is truncated.
pub(crate) async fn collected(
    headers: &HeaderMap,
    mut payload: Payload,
    max: usize,
) -> Result<Bytes, Problem> {
    let announced = headers
        .get(CONTENT_LENGTH)
        .and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    if announced.is_some_and(|length| length > max) {
        return Err(too_large(max));
    }
    // With `Upgrade: websocket`, actix treats everything after the headers as the body.
    let end = announced.filter(|_| headers.contains_key(UPGRADE));
    let mut collecting = pin!(collect(&mut payload, max, end));
    // Most bodies arrive with the headers. The server polls the request, decodes the body from the
    // same buffer, and immediately polls again. The first poll therefore needs no waker, and a
    // timer is needed only if the second poll is still pending.
    let mut is_first = true;
    let soon = poll_fn(|cx| {
        if std::mem::take(&mut is_first) {
            let polled = collecting
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()));
            if polled.is_pending() {
                wake_soon(cx);
            }
            return polled.map(Some);
        }
        Poll::Ready(match collecting.as_mut().poll(cx) {
            Poll::Ready(collected) => Some(collected),
            Poll::Pending => None,
        })
    });
    if let Some(collected) = soon.await {
        return collected;
    }
    let slow = |_| {
        Problem::new(
            Kind::BodyTimeout,
            format!(
                "the body did not arrive within {} s",
                BODY_WAIT_MAX.as_secs()
            ),
        )
    };
    wait::timeout(BODY_WAIT_MAX, collecting)
        .await
        .map_err(slow)?
}

/// Reads until the body ends or `exact_len` bytes have arrived.
async fn collect(payload: &mut Payload, max: usize, end: Option<usize>) -> Result<Bytes, Problem> {
    let (mut first, mut all) = (Bytes::new(), BytesMut::new());
    while end != Some(first.len() + all.len())
        && let Some(chunk) = payload.next().await
    {
        let mut chunk = chunk.map_err(|_| {
            Problem::new(
                Kind::InvalidRequest,
                "the body ended before it was complete",
            )
        })?;
        if let Some(end) = end {
            chunk.truncate(end - first.len() - all.len());
        }
        if first.len() + all.len() + chunk.len() > max {
            return Err(too_large(max));
        }
        if first.is_empty() && all.is_empty() {
            // Most bodies arrive in one chunk, which need not be copied.
            first = chunk;
        } else {
            all.extend_from_slice(&std::mem::take(&mut first));
            all.extend_from_slice(&chunk);
        }
    }
    Ok(if all.is_empty() { first } else { all.freeze() })
}

fn too_large(max: usize) -> Problem {
    Problem::new(
        Kind::BodyTooLarge,
        format!("the body must be at most {max} bytes"),
    )
}
