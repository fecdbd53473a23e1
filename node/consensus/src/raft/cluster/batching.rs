//! Decides how long writes accumulate before they are sent as a batch. Reads are batched into
//! rounds in the same way.
//!
//! Even a small batch costs each member two messages, a sync, and several wakeups, so the next
//! batch waits until the callers of the previous one have picked up their results. On an idle node,
//! that is immediate. On a busy node, those callers are waiting to be scheduled, and the next
//! batch's callers would be too, so batching adds no latency and avoids the cost of many small
//! batches.

use curfew_platform::clock::wait::{Deadline, timeout_at};
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// How long after sending a batch the next one waits for its results. With a slow disk or network,
/// this timeout lets several batches be in flight at once.
const RESULTS_WAIT_MAX: Duration = Duration::from_millis(5);
/// How long after sending a batch the next one waits for callers to receive those results.
const DELIVERY_WAIT_MAX: Duration = Duration::from_millis(15);

/// A batch that was proposed or forwarded.
pub(super) struct InFlightBatch {
    results: oneshot::Receiver<Infallible>,
    results_deadline: Deadline,
    deliveries: DeliveryTracker,
    delivery_deadline: Deadline,
}

/// A guard that is held until all of a batch's results have been sent.
pub(super) struct BatchGuard {
    _sender: oneshot::Sender<Infallible>,
}

/// A guard that is sent with each result and dropped when the caller receives it.
#[derive(Clone)]
pub(super) struct DeliveryGuard {
    _sender: mpsc::Sender<Infallible>,
}

/// Detects when every clone of a [`DeliveryGuard`] has been dropped.
pub(super) struct DeliveryTracker(mpsc::Receiver<Infallible>);

impl DeliveryTracker {
    pub(super) fn new() -> (Self, DeliveryGuard) {
        let (sender, receiver) = mpsc::channel(1);
        (Self(receiver), DeliveryGuard { _sender: sender })
    }

    pub(super) fn is_complete(&self) -> bool {
        self.0.is_closed()
    }

    pub(super) async fn wait(&mut self) {
        self.0.recv().await;
    }
}

impl InFlightBatch {
    pub(super) fn new() -> (Self, DeliveryGuard, BatchGuard) {
        let (deliveries, delivery_guard) = DeliveryTracker::new();
        let (sender, results) = oneshot::channel();
        (
            Self {
                results,
                results_deadline: Deadline::after(RESULTS_WAIT_MAX),
                deliveries,
                delivery_deadline: Deadline::after(DELIVERY_WAIT_MAX),
            },
            delivery_guard,
            BatchGuard { _sender: sender },
        )
    }

    /// Waits until the next batch may be sent.
    pub(super) async fn wait_for_delivery(mut self) {
        if timeout_at(self.results_deadline, self.results)
            .await
            .is_ok()
        {
            let _ = timeout_at(self.delivery_deadline, self.deliveries.wait()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_platform::clock::wait::timeout;
    use futures::FutureExt as _;
    use std::pin::pin;

    #[tokio::test]
    async fn next_batch_waits_until_all_results_are_delivered() {
        let (batch, first, batch_guard) = InFlightBatch::new();
        let second = first.clone();
        let mut wait = pin!(batch.wait_for_delivery());
        drop((batch_guard, first));
        assert!(wait.as_mut().now_or_never().is_none());
        drop(second);
        assert!(wait.now_or_never().is_some());
    }

    #[tokio::test]
    async fn stalled_batch_does_not_block_next_batch() {
        for has_results in [false, true] {
            let (batch, _delivery_guard, batch_guard) = InFlightBatch::new();
            let _pending = (!has_results).then_some(batch_guard);
            let result = timeout(Duration::from_secs(60), batch.wait_for_delivery()).await;
            assert!(result.is_ok(), "with results: {has_results}");
        }
    }
}
