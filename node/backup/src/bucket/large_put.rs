//! Sends a large request body with a timeout on progress instead of on the total duration.
//!
//! `object_store` doesn't show how much of a body has been sent, so this uses `reqwest` directly.

use bytes::Bytes;
use curfew_platform::clock::wait::{self, Deadline};
use futures::stream;
use http_body_util::BodyExt as _;
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

const CHUNK_BYTES: usize = 16 << 10;
const STALL_MS: u64 = 3_000;
/// The assumed size of the socket's send buffer. The timeout includes time to drain it, because no
/// progress is visible meanwhile. On Linux, `reqwest` also closes a connection whose data goes
/// unacknowledged for 30 seconds.
const BUFFERED_BYTES_MAX: usize = 4 << 20;
const DRAINED_BYTES_PER_MS: u64 = 25;
const DOUBLINGS_MAX: u32 = 6;

/// How many times the timeout has doubled to suit a slow link. This is a static because a node
/// replaces its client after each failure.
static DOUBLINGS: AtomicU32 = AtomicU32::new(0);

pub(super) async fn send(
    client: &reqwest::Client,
    request: HttpRequest,
) -> Result<HttpResponse, HttpError> {
    let (mut parts, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    parts
        .headers
        .insert(reqwest::header::CONTENT_LENGTH, body.len().into());
    let drain_ms = body.len().min(BUFFERED_BYTES_MAX) as u64 / DRAINED_BYTES_PER_MS;
    let doublings = DOUBLINGS.load(Ordering::Relaxed);
    let stall_timeout = Duration::from_millis((STALL_MS + drain_ms) << doublings);

    let progress = Arc::new(Notify::new());
    let request = client.put(parts.uri.to_string()).headers(parts.headers);
    let request = request.body(observe_body(body, progress.clone()));
    let fast_deadline = Deadline::after(stall_timeout / 4);
    let stalled = async {
        while wait::timeout(stall_timeout, progress.notified())
            .await
            .is_ok()
        {}
    };
    tokio::select! {
        response = execute(request) => {
            if response.is_ok() && !fast_deadline.has_passed() {
                DOUBLINGS.store(doublings.saturating_sub(1), Ordering::Relaxed);
            }
            response.map_err(|error| HttpError::new(HttpErrorKind::Request, error.without_url()))
        }
        () = stalled => {
            DOUBLINGS.store(DOUBLINGS_MAX.min(doublings + 1), Ordering::Relaxed);
            Err(HttpError::new(HttpErrorKind::Timeout, io::Error::from(io::ErrorKind::TimedOut)))
        }
    }
}

/// Notifies `progress` whenever the connection takes another chunk.
fn observe_body(mut body: Bytes, progress: Arc<Notify>) -> reqwest::Body {
    let chunks = std::iter::from_fn(move || {
        progress.notify_one();
        let chunk = body.split_to(body.len().min(CHUNK_BYTES));
        (!chunk.is_empty()).then_some(io::Result::Ok(chunk))
    });
    reqwest::Body::wrap_stream(stream::iter(chunks))
}

async fn execute(request: reqwest::RequestBuilder) -> reqwest::Result<HttpResponse> {
    let received = request.send().await?;
    let status = received.status();
    let headers = received.headers().clone();
    let mut response = HttpResponse::new(received.bytes().await?.into());
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    Ok(response)
}
