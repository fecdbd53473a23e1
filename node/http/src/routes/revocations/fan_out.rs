//! Wakes the revocation feed streams of one HTTP worker.
//!
//! The hub wakes one task per worker, and that task wakes the worker's streams. As a result, the
//! thread that applies the log does a constant amount of work regardless of the number of streams.
//! The streams also enter the worker's local queue together, whereas a task woken by another thread
//! would wait behind every request that arrives in the meantime.
//!
//! Heartbeats go out to small groups of streams with pauses in between, so that a revocation never
//! queues behind a full round of heartbeats, either here or at the receivers. If a stream's
//! heartbeat is still pending, it is sent in the same write as the revocation.

use curfew_consensus::feed::{Hub, Urgency};
use curfew_platform::clock::wait;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

/// Minimum number of streams woken together for a heartbeat. Groups grow to keep the round short.
const GROUP_SIZE_MIN: usize = 16;
const GROUP_PAUSE_MS: u64 = 4;
/// A round's pauses total at most the heartbeat interval divided by this value, because the delay
/// eats into the last verifier's lease.
const ROUND_DIVISOR: u64 = 5;

thread_local! {
    /// One queue per thread is enough, because each worker serves a single hub.
    static WORKER_STREAMS: RefCell<Option<Rc<WaitingStreams>>> = const { RefCell::new(None) };
}

/// A stream's handle to its worker's wait queue.
pub(crate) struct StreamWaker {
    streams: Rc<WaitingStreams>,
    slot: Slot,
}

/// Holds a stream's waker while the stream is queued.
type Slot = Rc<Cell<Option<Waker>>>;

/// A FIFO queue of idle streams, so that each stream keeps its position from round to round. Closed
/// streams are removed at the next heartbeat.
#[derive(Default)]
struct WaitingStreams(RefCell<VecDeque<Slot>>);

impl StreamWaker {
    /// Creates a handle, spawning the worker's fan-out task on first use.
    pub(crate) fn new(hub: &Hub) -> Self {
        let streams = WORKER_STREAMS.with_borrow_mut(|streams| {
            streams
                .get_or_insert_with(|| spawn_fan_out_task(hub))
                .clone()
        });
        Self {
            streams,
            slot: Slot::default(),
        }
    }

    /// Registers `waker` for the hub's next signal. Call this in the same poll that found nothing
    /// to send, so that the fan-out task cannot run in between and no signal is missed.
    pub(crate) fn register(&self, waker: &Waker) {
        if self.slot.replace(Some(waker.clone())).is_none() {
            self.streams.0.borrow_mut().push_back(self.slot.clone());
        }
    }
}

fn spawn_fan_out_task(hub: &Hub) -> Rc<WaitingStreams> {
    let streams = Rc::new(WaitingStreams::default());
    let waiting = streams.clone();
    let mut signals = hub.signals();
    let heartbeat_ms = hub.heartbeat_ms();
    actix_web::rt::spawn(async move {
        let mut round = WakeRound::default();
        loop {
            let signal = if round.remaining == 0 {
                Ok(signals.next().await)
            } else {
                wait::timeout(Duration::from_millis(GROUP_PAUSE_MS), signals.next()).await
            };
            match signal {
                Ok(Some(urgency)) => round = WakeRound::new(urgency, waiting.len(), heartbeat_ms),
                Ok(None) => return,
                Err(wait::TimedOut) => {}
            }
            waiting.wake(round.next_group());
        }
    });
    streams
}

impl WaitingStreams {
    fn len(&self) -> usize {
        self.0.borrow().len()
    }

    /// Wakes the streams that have waited longest.
    fn wake(&self, count: usize) {
        let mut queue = self.0.borrow_mut();
        let wakers = queue.drain(..count).filter_map(|slot| slot.take());
        wakers.for_each(Waker::wake);
    }
}

/// Tracks progress through the streams to wake for one signal.
#[derive(Default)]
struct WakeRound {
    remaining: usize,
    group_size: usize,
}

impl WakeRound {
    fn new(urgency: Urgency, streams: usize, heartbeat_ms: u64) -> Self {
        let pauses_max =
            usize::try_from(heartbeat_ms / ROUND_DIVISOR / GROUP_PAUSE_MS).unwrap_or(0);
        let group_size = match urgency {
            Urgency::Immediate => streams,
            Urgency::Heartbeat => streams.div_ceil(pauses_max + 1).max(GROUP_SIZE_MIN),
        };
        Self {
            remaining: streams,
            group_size,
        }
    }

    fn next_group(&mut self) -> usize {
        let count = self.group_size.min(self.remaining);
        self.remaining -= count;
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    fn group_sizes(urgency: Urgency, streams: usize, heartbeat_ms: u64) -> Vec<usize> {
        let mut round = WakeRound::new(urgency, streams, heartbeat_ms);
        std::iter::from_fn(|| Some(round.next_group()).filter(|count| *count > 0)).collect()
    }

    #[test]
    fn revocation_wakes_all_streams_together() {
        assert_eq!(group_sizes(Urgency::Immediate, 5_000, 250), [5_000]);
    }

    #[test]
    fn heartbeat_reaches_all_streams_in_bounded_time() {
        assert_eq!(group_sizes(Urgency::Heartbeat, 10, 250), [10]);
        assert_eq!(group_sizes(Urgency::Heartbeat, 40, 250), [16, 16, 8]);
        for (streams, heartbeat_ms) in [(170, 250), (5_000, 250), (5_000, 50), (99_999, 10_000)] {
            let groups = group_sizes(Urgency::Heartbeat, streams, heartbeat_ms);
            assert_eq!(groups.iter().sum::<usize>(), streams);
            let pauses = groups.len() as u64 - 1;
            assert!((1..=heartbeat_ms / ROUND_DIVISOR).contains(&(pauses * GROUP_PAUSE_MS)));
        }
    }

    #[derive(Default)]
    struct WakeCounter(AtomicUsize);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn streams_are_woken_once_and_in_order() {
        let streams = Rc::new(WaitingStreams::default());
        let tasks = [(); 2].map(|()| {
            let streams = streams.clone();
            let slot = Slot::default();
            (
                StreamWaker { streams, slot },
                Arc::new(WakeCounter::default()),
            )
        });
        let register = |index: usize| tasks[index].0.register(&tasks[index].1.clone().into());
        let wake_counts = || {
            tasks
                .each_ref()
                .map(|task| task.1.0.load(Ordering::Relaxed))
        };
        [0, 1, 0].into_iter().for_each(register);
        assert_eq!(streams.len(), 2);
        streams.wake(1);
        assert_eq!(wake_counts(), [1, 0]);
        register(0);
        streams.wake(1);
        assert_eq!((wake_counts(), streams.len()), ([1, 1], 1));
    }
}
