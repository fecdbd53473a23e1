//! Decides how long writes accumulate before they are sent as a batch. Reads are batched into
//! rounds in the same way.
//!
//! Even a small batch costs each member two messages, a sync, and several wakeups, so the next
//! batch waits until the callers of the previous one have picked up their results. On an idle node,
//! that is immediate. On a busy node, those callers are waiting to be scheduled, and the next
//! batch's callers would be too, so batching adds no latency and avoids the cost of many small
//! batches.

use curfew_platform::clock::wait::timeout;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// How long the next batch waits for the previous batch's results. With a slow disk or network,
/// this timeout lets several batches be in flight at once.
const RESULTS_WAIT_MAX: Duration = Duration::from_millis(5);
/// How long the next batch waits for callers to receive those results.
const PICKUP_WAIT_MAX: Duration = Duration::from_millis(10);

/// A batch that was proposed or forwarded.
pub(super) struct BatchUnderWay {
    results: oneshot::Receiver<Infallible>,
    pickups: Pickups,
}

/// A guard that is held until all of a batch's results have been sent.
pub(super) struct ResultsPending {
    _open: oneshot::Sender<Infallible>,
}

/// A guard that is sent with each result and dropped when the caller receives it.
#[derive(Clone)]
pub(super) struct Pickup {
    _open: mpsc::Sender<Infallible>,
}

/// Detects when every clone of a [`DeliveryGuard`] has been dropped.
pub(super) struct Pickups(mpsc::Receiver<Infallible>);

impl Pickups {
    pub(super) fn new() -> (Self, Pickup) {
        let (pickup, pickups) = mpsc::channel(1);
        (Self(pickups), Pickup { _open: pickup })
    }

    pub(super) fn are_done(&self) -> bool {
        self.0.is_closed()
    }

    pub(super) async fn done(&mut self) {
        self.0.recv().await;
    }
}

impl BatchUnderWay {
    pub(super) fn new() -> (Self, Pickup, ResultsPending) {
        let ((pickups, pickup), (pending, results)) = (Pickups::new(), oneshot::channel());
        (
            Self { results, pickups },
            pickup,
            ResultsPending { _open: pending },
        )
    }

    /// Waits until the next batch may be sent.
    pub(super) async fn gather(mut self) {
        if timeout(RESULTS_WAIT_MAX, self.results).await.is_ok() {
            let _ = timeout(PICKUP_WAIT_MAX, self.pickups.done()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use std::pin::pin;

    #[tokio::test]
    async fn next_batch_follows_the_last_pickup() {
        let (under_way, first, results) = BatchUnderWay::new();
        let (second, mut gather) = (first.clone(), pin!(under_way.gather()));
        drop((results, first));
        assert!(gather.as_mut().now_or_never().is_none());
        drop(second);
        assert!(gather.now_or_never().is_some());
    }

    #[tokio::test]
    async fn stuck_batch_does_not_stop_the_next() {
        for has_results in [false, true] {
            let (under_way, _pickup, results) = BatchUnderWay::new();
            let _pending = (!has_results).then_some(results);
            let gathered = timeout(Duration::from_secs(60), under_way.gather()).await;
            assert!(gathered.is_ok(), "with results: {has_results}");
        }
    }
}
