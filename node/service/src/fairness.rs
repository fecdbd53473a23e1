//! Shares a node among applications under overload.
//!
//! A request waits behind others in two places: on its listener's thread, and in the pipeline that
//! commits writes. While several applications use the node, each may fill only a small part of
//! either, and the rest of its requests wait in a separate queue. Large requests always take turns,
//! so that they can't delay the same application's logouts.

use crate::caller::Caller;
use curfew_platform::budget::FREE_BYTES;
use curfew_platform::clock::{BootTime, Clock};
use parking_lot::{Mutex, MutexGuard};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::{Semaphore, oneshot};

/// How long the node counts as shared after it has served two applications.
const SHARED_FOR_US: u64 = 10_000_000;
/// How many of an application's requests a thread starts before it checks its sockets again.
const REQUESTS_PER_TURN: usize = 8;
/// How much of an application's large requests and replies a thread handles in one turn.
const BYTES_PER_TURN: usize = 256 << 10;
/// The size of a listing is unknown until it has been built, so it takes a whole turn.
pub const LISTING_BYTES: usize = BYTES_PER_TURN;
/// The number of writes in flight that an application can always have.
const WINDOW_MIN: usize = 4;
const WINDOW_MAX: usize = 8_192;
/// A window changes by one write for this many completed writes.
const STEPS_PER_WRITE: usize = 4;
/// Disks and timers vary by this much, even without a queue.
const JITTER_US: u64 = 1_000;

/// The hash of an application's name.
type ApplicationId = u64;

thread_local! {
    /// The queues, by application and by the size of a turn.
    static TURNS: RefCell<BTreeMap<(ApplicationId, usize), Arc<Semaphore>>> = RefCell::default();
}

/// Waits for `share` of a turn of size `total`. The thread checks its sockets between turns.
async fn take_turn(id: ApplicationId, share: usize, total: usize) {
    let new = || Arc::new(Semaphore::new(total));
    let turns = TURNS.with_borrow_mut(|turns| turns.entry((id, total)).or_insert_with(new).clone());
    let turn = turns.acquire_many_owned(share.min(total) as u32).await;
    // The caller can't yield itself, because the HTTP library may poll it again at once.
    tokio::spawn(async move {
        tokio::task::yield_now().await;
        drop(turn);
    });
}

/// Waits until this thread should handle `bytes` for the caller. A small amount never waits.
pub async fn wait_for_bytes(caller: &Caller, bytes: usize) {
    if bytes > FREE_BYTES {
        Box::pin(take_turn(application_id(caller), bytes, BYTES_PER_TURN)).await;
    }
}

fn application_id(caller: &Caller) -> ApplicationId {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(caller.application())
}

/// A node's queues for each application.
pub struct Fairness {
    clock: Clock,
    last_application: AtomicU64,
    shared_until_us: AtomicU64,
    writes: Mutex<Windows>,
}

impl Fairness {
    pub fn new(clock: Clock) -> Arc<Self> {
        Arc::new(Self {
            clock,
            last_application: AtomicU64::new(0),
            shared_until_us: AtomicU64::new(0),
            writes: Mutex::default(),
        })
    }

    /// Waits until this thread should start one more of the caller's requests.
    pub async fn wait_for_turn(&self, caller: &Caller, now: BootTime) {
        if caller.scopes == Caller::UNAUTHENTICATED.scopes {
            return;
        }
        let id = application_id(caller);
        if self.last_application.load(Relaxed) != id && self.last_application.swap(id, Relaxed) != 0
        {
            self.shared_until_us.store(now.0 + SHARED_FOR_US, Relaxed);
        }
        if self.is_shared(now) {
            Box::pin(take_turn(id, 1, REQUESTS_PER_TURN)).await;
        }
    }

    fn is_shared(&self, now: BootTime) -> bool {
        now.0 < self.shared_until_us.load(Relaxed)
    }

    /// Takes a place in the write pipeline, or returns a receiver for the next free one.
    pub(crate) fn begin_write(
        self: &Arc<Self>,
        caller: &Caller,
    ) -> Result<WritePlace, oneshot::Receiver<WritePlace>> {
        let (id, now) = (application_id(caller), self.clock.boot());
        let mut windows = self.windows();
        let window = windows.by_application.entry(id).or_default();
        if window.has_room() || !self.is_shared(now) {
            return Ok(self.place(&mut windows, id, now));
        }
        let (sender, receiver) = oneshot::channel();
        window.waiting.push_back(sender);
        Err(receiver)
    }

    fn place(self: &Arc<Self>, windows: &mut Windows, id: u64, now: BootTime) -> WritePlace {
        WritePlace {
            fairness: self.clone(),
            application: id,
            started: now,
            is_calm: windows.begin(id),
        }
    }

    fn windows(&self) -> MutexGuard<'_, Windows> {
        self.writes.lock()
    }
}

/// A write in flight. Dropping it lets the application's next writes in.
pub(crate) struct WritePlace {
    fairness: Arc<Fairness>,
    application: ApplicationId,
    started: BootTime,
    is_calm: bool,
}

impl Drop for WritePlace {
    fn drop(&mut self) {
        let (fairness, id) = (&self.fairness, self.application);
        let now = fairness.clock.boot();
        let mut windows = fairness.windows();
        windows.end(id, now.us_since(self.started), self.is_calm);
        let mut admitted = Vec::new();
        while let Some(window) = windows.by_application.get_mut(&id)
            && (window.has_room() || !fairness.is_shared(now))
            && let Some(sender) = window.waiting.pop_front()
        {
            if !sender.is_closed() {
                admitted.push((sender, fairness.place(&mut windows, id, now)));
            }
        }
        // A place that isn't received takes the lock when it is dropped.
        drop(windows);
        for (sender, place) in admitted {
            let _ = sender.send(place);
        }
    }
}

/// Sizes each application's window so that writes take about twice as long as they do without a
/// queue. A fixed size would be either too large for a local cluster or too small for a distant one.
#[derive(Default)]
struct Windows {
    by_application: BTreeMap<ApplicationId, Window>,
    in_flight: usize,
    writing_applications: usize,
    /// The average duration of the writes that began while few others were in flight.
    calm_us: Option<u64>,
}

struct Window {
    in_flight: usize,
    steps: usize,
    waiting: VecDeque<oneshot::Sender<WritePlace>>,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            in_flight: 0,
            steps: WINDOW_MAX * STEPS_PER_WRITE,
            waiting: VecDeque::new(),
        }
    }
}

impl Window {
    fn has_room(&self) -> bool {
        self.in_flight < self.steps / STEPS_PER_WRITE
    }
}

impl Windows {
    /// Counts a write, and returns whether few others are in flight.
    fn begin(&mut self, id: ApplicationId) -> bool {
        let window = self.by_application.entry(id).or_default();
        self.writing_applications += usize::from(window.in_flight == 0);
        window.in_flight += 1;
        self.in_flight += 1;
        self.in_flight <= WINDOW_MIN * self.writing_applications
    }

    fn end(&mut self, id: ApplicationId, elapsed_us: u64, is_calm: bool) {
        let window = self.by_application.entry(id).or_default();
        let calm_us = self.calm_us.get_or_insert(elapsed_us);
        if is_calm {
            // One slow write, such as during an election, has little effect.
            *calm_us = (7 * *calm_us + elapsed_us.min(2 * *calm_us + JITTER_US)) / 8;
        }
        let target_us = 2 * *calm_us + JITTER_US;
        let steps = if is_calm || elapsed_us <= target_us {
            window.steps + 1
        } else if elapsed_us <= 2 * target_us {
            window.steps.min(2 * window.in_flight * STEPS_PER_WRITE) - 1
        } else {
            window.steps.min((window.in_flight - 1) * STEPS_PER_WRITE)
        };
        window.steps = steps.clamp(WINDOW_MIN * STEPS_PER_WRITE, WINDOW_MAX * STEPS_PER_WRITE);
        window.in_flight -= 1;
        self.in_flight -= 1;
        self.writing_applications -= usize::from(window.in_flight == 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Floods a pipeline in which a write takes `round_trip_us`, or longer if the writes ahead of it
    /// need more time at 100 µs each. Returns the smallest and largest window once it has settled.
    fn settled_window(round_trip_us: u64) -> (usize, usize) {
        let mut windows = Windows::default();
        let mut in_flight = VecDeque::new();
        let mut sizes = Vec::new();
        for _ in 0..50_000 {
            while windows.by_application.get(&1).is_none_or(Window::has_room) {
                let is_calm = windows.begin(1);
                in_flight.push_back((round_trip_us.max(100 * windows.in_flight as u64), is_calm));
            }
            sizes.push(in_flight.len());
            let (elapsed_us, is_calm) = in_flight.pop_front().unwrap();
            windows.end(1, elapsed_us, is_calm);
        }
        let settled = sizes[40_000..].iter().copied();
        (settled.clone().min().unwrap(), settled.max().unwrap())
    }

    #[tokio::test]
    async fn small_request_overtakes_a_queue_of_large_ones() {
        let order = Arc::new(Mutex::new(Vec::new()));
        let request = |bytes, steps| {
            let order = order.clone();
            tokio::spawn(async move {
                for _ in 0..steps {
                    tokio::task::yield_now().await;
                }
                wait_for_bytes(&Caller::UNAUTHENTICATED, bytes).await;
                order.lock().push(bytes);
            })
        };
        let mut tasks: Vec<_> = (0..50).map(|_| request(LISTING_BYTES, 0)).collect();
        tasks.push(request(100, 5));
        futures::future::join_all(tasks).await;
        let order = order.lock();
        assert_eq!(order.len(), 51);
        assert!(order[..10].contains(&100), "{order:?}");
    }

    #[test]
    fn window_keeps_the_pipeline_busy_without_a_long_queue() {
        for round_trip_us in [1_000, 10_000, 80_000] {
            let busy = round_trip_us as usize / 100;
            let (smallest, largest) = settled_window(round_trip_us);
            assert!(smallest >= busy, "{smallest} at {round_trip_us} µs");
            assert!(largest <= 5 * busy, "{largest} at {round_trip_us} µs");
        }
    }
}
