//! An open stream and the requests that run concurrently with it.

use super::failover::SILENCE_TIMEOUT_MIN;
use super::http::HttpResponse;
use super::random;
use super::timers::Timer;
use crate::events::Loss;
use reqwest::Response;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// The verifier measures the node's clock against its own (an anchor) at least this often.
const ANCHOR_REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// The health check runs after every heartbeat, or at this interval if none arrives.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_millis(400);

/// A request that runs concurrently with the stream.
pub(super) type PendingRequest<T = Result<HttpResponse, Loss>> =
    Pin<Box<dyn Future<Output = T> + Send>>;

/// The progress of a revocation list fetch.
#[derive(Default)]
pub(super) struct ListProgress {
    /// The cursor of the next page.
    pub(super) cursor: Option<String>,
    pub(super) page_count: usize,
    pub(super) revocation_count: usize,
}

/// An open stream, with at most one acknowledgement and one page request in flight.
pub(super) struct Connection {
    pub(super) node: Arc<str>,
    response: Response,
    /// The boot clock time at which the stream was opened.
    pub(super) opened_us: u64,
    pub(super) hello_received: bool,
    /// The interval announced by the node.
    pub(super) heartbeat_interval: Duration,
    /// How long the stream may go without an event or a lease renewal.
    pub(super) silence_timeout: Duration,
    pub(super) silence_timer: Timer,
    /// Whether `silence_timer` has fired since the last event.
    pub(super) is_silent: bool,
    /// The search for a better node, which runs while the stream is unhealthy.
    pub(super) search: Option<PendingRequest<Arc<str>>>,
    health_timer: Timer,
    pub(super) anchor_age_max: Duration,
    pub(super) pending_ack: Option<PendingRequest>,
    pub(super) ack_timer: Timer,
    /// Whether the last acknowledgement failed. If so, even an urgent one waits for `ack_timer`.
    pub(super) ack_failed: bool,
    pub(super) pending_page: Option<PendingRequest>,
    pub(super) list_progress: ListProgress,
    pub(super) list_retry_timer: Timer,
    pub(super) list_failures: u32,
}

impl Connection {
    pub(super) fn new(node: Arc<str>, response: Response, opened_us: u64) -> Self {
        let mut silence_timer = Timer::default();
        silence_timer.set(SILENCE_TIMEOUT_MIN);
        Self {
            node,
            response,
            opened_us,
            hello_received: false,
            heartbeat_interval: Duration::ZERO,
            silence_timeout: SILENCE_TIMEOUT_MIN,
            silence_timer,
            is_silent: false,
            search: None,
            health_timer: Timer::default(),
            anchor_age_max: random::jitter(ANCHOR_REFRESH_INTERVAL),
            pending_ack: None,
            ack_timer: Timer::default(),
            ack_failed: false,
            pending_page: None,
            list_progress: ListProgress::default(),
            list_retry_timer: Timer::default(),
            list_failures: 0,
        }
    }

    pub(super) fn reset_health_timer(&mut self) {
        self.health_timer.set(HEALTH_CHECK_INTERVAL);
    }

    /// Waits for the next event. Simultaneous events are returned by later calls. The stream is
    /// polled before the health checks, because after a process pause every timer has expired even
    /// though data is waiting.
    pub(super) async fn next_event(&mut self) -> ConnectionEvent {
        if !self.health_timer.is_set() {
            self.health_timer.set(HEALTH_CHECK_INTERVAL);
        }
        tokio::select! {
            biased;
            response = await_pending(&mut self.pending_ack) => ConnectionEvent::AckResponse(response),
            response = await_pending(&mut self.pending_page) => ConnectionEvent::PageResponse(response),
            () = self.ack_timer.wait() => ConnectionEvent::AckDue,
            () = self.list_retry_timer.wait() => ConnectionEvent::ListDue,
            bytes = self.response.chunk() => ConnectionEvent::Chunk(bytes),
            () = self.silence_timer.wait() => ConnectionEvent::SilenceTimeout,
            node = await_pending(&mut self.search) => ConnectionEvent::BetterNode(node),
            () = self.health_timer.wait() => ConnectionEvent::HealthCheckDue,
        }
    }
}

async fn await_pending<T>(slot: &mut Option<PendingRequest<T>>) -> T {
    match slot {
        Some(request) => {
            let response = request.await;
            *slot = None;
            response
        }
        None => std::future::pending().await,
    }
}

/// An event from the stream, a concurrent request, or a timer.
pub(super) enum ConnectionEvent {
    SilenceTimeout,
    Chunk(reqwest::Result<Option<bytes::Bytes>>),
    AckResponse(Result<HttpResponse, Loss>),
    AckDue,
    PageResponse(Result<HttpResponse, Loss>),
    ListDue,
    BetterNode(Arc<str>),
    HealthCheckDue,
}
