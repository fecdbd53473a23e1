//! Wakes the revocation feed streams of one HTTP worker.
//!
//! The hub wakes one task per worker, and that task wakes the worker's streams. As a result, the
//! thread that applies the log does a constant amount of work regardless of the number of streams.
//! The streams also enter the worker's local queue together, whereas a task woken by another thread
//! would wait behind every request that arrives in the meantime.
//!
//! Heartbeats are sent to small groups of streams in sequence, with pauses in between, so that a
//! revocation never waits for a full round of heartbeats, either here or at the receivers. A stream
//! that has not sent its heartbeat yet sends both in one write.

use curfew_consensus::feed::{Hub, Urgency};
use curfew_platform::clock::wait;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

/// How many streams send a heartbeat together, unless the round would take too long then.
const GROUP_MIN: usize = 16;
/// The pause between groups, in milliseconds.
const PAUSE_MS: u64 = 4;
/// The pauses of a round take at most this part of the heartbeat interval. The lease of the last
/// verifier has that much less time left when its heartbeat arrives.
const ROUND_PART: u64 = 5;

thread_local! {
    /// A worker belongs to one listener, and so to one hub.
    static OF_WORKER: RefCell<Option<Rc<WaitingStreams>>> = const { RefCell::new(None) };
}

/// The place of one stream among the streams of its worker.
pub(crate) struct StreamWaker {
    streams: Rc<WaitingStreams>,
    slot: Slot,
}

/// Has a waker while its stream is in the queue.
type Slot = Rc<Cell<Option<Waker>>>;

/// The streams that have nothing to send, in the order in which they began to wait. So each stream
/// keeps its place in the rounds. A closed stream stays until the next heartbeat.
#[derive(Default)]
struct WaitingStreams(RefCell<VecDeque<Slot>>);

impl StreamWaker {
    /// Adds a stream to those of this worker. The first one starts the worker's task.
    pub(crate) fn new(hub: &Hub) -> Self {
        let streams =
            OF_WORKER.with_borrow_mut(|own| own.get_or_insert_with(|| start(hub)).clone());
        Self {
            streams,
            slot: Slot::default(),
        }
    }

    /// Wakes the task after the next signal of the hub. Call it in the poll that found nothing to
    /// send: the worker's task cannot run between the two, so no signal is missed.
    pub(crate) fn register(&self, task: &Waker) {
        if self.slot.replace(Some(task.clone())).is_none() {
            self.streams.0.borrow_mut().push_back(self.slot.clone());
        }
    }
}

fn start(hub: &Hub) -> Rc<WaitingStreams> {
    let streams = Rc::new(WaitingStreams::default());
    let (waiting, mut signals, heartbeat_ms) = (streams.clone(), hub.signals(), hub.heartbeat_ms());
    actix_web::rt::spawn(async move {
        let mut round = Round::default();
        loop {
            let signal = if round.left == 0 {
                Ok(signals.next().await)
            } else {
                wait::timeout(Duration::from_millis(PAUSE_MS), signals.next()).await
            };
            match signal {
                Ok(Some(urgency)) => round = Round::new(urgency, waiting.len(), heartbeat_ms),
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

/// The streams that are still to be woken for a signal.
#[derive(Default)]
struct Round {
    left: usize,
    group: usize,
}

impl Round {
    fn new(urgency: Urgency, streams: usize, heartbeat_ms: u64) -> Self {
        let pauses_max = usize::try_from(heartbeat_ms / ROUND_PART / PAUSE_MS).unwrap_or(0);
        let group = match urgency {
            Urgency::AtOnce => streams,
            Urgency::Heartbeat => streams.div_ceil(pauses_max + 1).max(GROUP_MIN),
        };
        Self {
            left: streams,
            group,
        }
    }

    fn next_group(&mut self) -> usize {
        let count = self.group.min(self.left);
        self.left -= count;
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    fn groups(urgency: Urgency, streams: usize, heartbeat_ms: u64) -> Vec<usize> {
        let mut round = Round::new(urgency, streams, heartbeat_ms);
        std::iter::from_fn(|| Some(round.next_group()).filter(|count| *count > 0)).collect()
    }

    #[test]
    fn revocation_wakes_all_streams_together() {
        assert_eq!(groups(Urgency::AtOnce, 5_000, 250), [5_000]);
    }

    #[test]
    fn heartbeat_reaches_all_streams_in_bounded_time() {
        assert_eq!(groups(Urgency::Heartbeat, 10, 250), [10]);
        assert_eq!(groups(Urgency::Heartbeat, 40, 250), [16, 16, 8]);
        for (streams, heartbeat_ms) in [(170, 250), (5_000, 250), (5_000, 50), (99_999, 10_000)] {
            let groups = groups(Urgency::Heartbeat, streams, heartbeat_ms);
            assert_eq!(groups.iter().sum::<usize>(), streams);
            let pauses = groups.len() as u64 - 1;
            assert!((1..=heartbeat_ms / ROUND_PART).contains(&(pauses * PAUSE_MS)));
        }
    }

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn streams_are_woken_once_and_in_order() {
        let streams = Rc::new(WaitingStreams::default());
        let tasks = [(); 2].map(|()| {
            let (streams, slot) = (streams.clone(), Slot::default());
            (StreamWaker { streams, slot }, Arc::new(Wakes::default()))
        });
        let register = |nth: usize| tasks[nth].0.register(&tasks[nth].1.clone().into());
        let wakes = || tasks.each_ref().map(|it| it.1.0.load(Ordering::Relaxed));
        [0, 1, 0].into_iter().for_each(register);
        assert_eq!(streams.len(), 2);
        streams.wake(1);
        assert_eq!(wakes(), [1, 0]);
        register(0);
        streams.wake(1);
        assert_eq!((wakes(), streams.len()), ([1, 1], 1));
    }
}
