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

/// The largest age of the newest anchor before the verifier asks for another one.
const ANCHOR_AGAIN: Duration = Duration::from_secs(30);
/// The verifier checks what changes with time after each heartbeat. Without a heartbeat, it repeats
/// that check after this time.
const CHECK_INTERVAL: Duration = Duration::from_millis(400);

/// A request that runs concurrently with the stream.
pub(super) type UnderWay<T = Result<HttpResponse, Loss>> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The progress of fetching the list.
#[derive(Default)]
pub(super) struct Pages {
    /// The cursor of the next page.
    pub(super) cursor: Option<String>,
    pub(super) count: usize,
    /// How many revocations the pages had.
    pub(super) received: usize,
}

/// An open stream. At most one acknowledgement and one page of the list are in progress.
pub(super) struct Open {
    pub(super) node: Arc<str>,
    response: Response,
    /// When the stream was opened: the boot clock, in microseconds.
    pub(super) opened_us: u64,
    /// Whether `hello` has arrived.
    pub(super) greeted: bool,
    /// The heartbeat interval that the node promises.
    pub(super) heartbeat: Duration,
    /// How long the stream may be silent, or renew nothing.
    pub(super) time_limit: Duration,
    /// Rings when the stream has been silent for too long.
    pub(super) silence: Alarm,
    /// Whether `silence` has rung since the last event.
    pub(super) is_silent: bool,
    /// The search for a better node, while the stream is silent or does not keep the verifier fresh.
    pub(super) search: Option<UnderWay<Arc<str>>>,
    look: Alarm,
    pub(super) anchor_life: Duration,
    pub(super) ack: Option<UnderWay>,
    /// When the next acknowledgement is due.
    pub(super) ack_at: Alarm,
    /// Whether the last acknowledgement failed. The next one then waits for `ack_at`, however
    /// urgent it is.
    pub(super) ack_failed: bool,
    pub(super) page: Option<UnderWay>,
    pub(super) pages: Pages,
    /// When to begin the list again.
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

    /// Call this after a check of what changes with time.
    pub(super) fn looked(&mut self) {
        self.look.set(CHECK_INTERVAL);
    }

    /// Waits for the next event. If several things happen at once, the next calls return the
    /// others, so nothing is lost. The stream comes before all that judges it: after a pause of this
    /// process, its bytes are there and all alarms are due.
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
