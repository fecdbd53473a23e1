//! An open stream and the requests that run concurrently with it.

use super::chance;
use super::http::HttpResponse;
use super::nodes::SILENCE_TIMEOUT_MIN;
use super::wait::Alarm;
use crate::fact::Loss;
use reqwest::Response;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// The verifier requests a new anchor before its newest one exceeds this age.
const ANCHOR_AGAIN: Duration = Duration::from_secs(30);
/// The health check runs after every heartbeat, or at this interval if none arrives.
const CHECK_INTERVAL: Duration = Duration::from_millis(400);

/// A request that runs concurrently with the stream.
pub(super) type UnderWay<T = Result<HttpResponse, Loss>> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The progress of a revocation list fetch.
#[derive(Default)]
pub(super) struct Pages {
    /// The cursor of the next page.
    pub(super) cursor: Option<String>,
    pub(super) count: usize,
    pub(super) received: usize,
}

/// An open stream, with at most one acknowledgement and one page request in flight.
pub(super) struct Open {
    pub(super) node: Arc<str>,
    response: Response,
    /// The boot clock time at which the stream was opened.
    pub(super) opened_us: u64,
    pub(super) greeted: bool,
    /// The interval announced by the node.
    pub(super) heartbeat: Duration,
    /// How long the stream may go without an event or a lease renewal.
    pub(super) time_limit: Duration,
    pub(super) silence: Alarm,
    /// Whether `silence_timer` has fired since the last event.
    pub(super) is_silent: bool,
    /// The search for a better node, which runs while the stream is unhealthy.
    pub(super) search: Option<UnderWay<Arc<str>>>,
    look: Alarm,
    pub(super) anchor_life: Duration,
    pub(super) ack: Option<UnderWay>,
    pub(super) ack_at: Alarm,
    /// Whether the last acknowledgement failed. If so, even an urgent one waits for `ack_timer`.
    pub(super) ack_failed: bool,
    pub(super) page: Option<UnderWay>,
    pub(super) pages: Pages,
    pub(super) list_at: Alarm,
    pub(super) lists_failed: u32,
}

impl Open {
    pub(super) fn new(node: Arc<str>, response: Response, opened_us: u64) -> Self {
        let mut silence = Alarm::default();
        silence.set(SILENCE_TIMEOUT_MIN);
        Self {
            node,
            response,
            opened_us,
            greeted: false,
            heartbeat: Duration::ZERO,
            time_limit: SILENCE_TIMEOUT_MIN,
            silence,
            is_silent: false,
            search: None,
            look: Alarm::default(),
            anchor_life: chance::about(ANCHOR_AGAIN),
            ack: None,
            ack_at: Alarm::default(),
            ack_failed: false,
            page: None,
            pages: Pages::default(),
            list_at: Alarm::default(),
            lists_failed: 0,
        }
    }

    pub(super) fn looked(&mut self) {
        self.look.set(CHECK_INTERVAL);
    }

    /// Waits for the next event. Simultaneous events are returned by later calls. The stream is
    /// polled before the health checks, because after a process pause every timer has expired even
    /// though data is waiting.
    pub(super) async fn next(&mut self) -> Happened {
        if !self.look.is_set() {
            self.look.set(CHECK_INTERVAL);
        }
        tokio::select! {
            biased;
            answer = done(&mut self.ack) => Happened::Acked(answer),
            answer = done(&mut self.page) => Happened::Page(answer),
            () = self.ack_at.rings() => Happened::AckDue,
            () = self.list_at.rings() => Happened::ListDue,
            bytes = self.response.chunk() => Happened::Bytes(bytes),
            () = self.silence.rings() => Happened::Silence,
            node = done(&mut self.search) => Happened::BetterNode(node),
            () = self.look.rings() => Happened::Look,
        }
    }
}

async fn done<T>(under_way: &mut Option<UnderWay<T>>) -> T {
    match under_way {
        Some(request) => {
            let answer = request.await;
            *under_way = None;
            answer
        }
        None => std::future::pending().await,
    }
}

/// An event from the stream, a concurrent request, or a timer.
pub(super) enum Happened {
    Silence,
    Bytes(reqwest::Result<Option<bytes::Bytes>>),
    Acked(Result<HttpResponse, Loss>),
    AckDue,
    Page(Result<HttpResponse, Loss>),
    ListDue,
    BetterNode(Arc<str>),
    Look,
}
