//! The memory budget for work in progress: connection buffers, requests, replies, and queued writes.
//!
//! The budget is what the process has left below its limit. Everything else that it holds, such as
//! the state and the old rows that a snapshot or a compaction keeps alive, therefore comes out of
//! the budget without being counted.
//!
//! Only writes make the rest grow, so a node's *pace*, in bytes of writes per second, falls with its
//! budget. The leader writes at the pace of the slowest voter (`consensus/src/raft/cluster/pings.rs`).
//! A follower that slowed down by itself would only become stale, and fail logouts.

use crate::clock::{Clock, wait};
use crate::memory;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Mutex;

/// How many times its own size a request needs, as it is parsed, encoded, and logged.
pub const REQUEST_COPIES: usize = 6;
/// Work up to this size, such as a logout or a session check, needs no budget.
pub const FREE_BYTES: usize = 16 << 10;
/// A larger charge is more than a typical session needs, so it counts as bulk work.
const SESSION_BYTES_MAX: usize = 1 << 20;
const CAPACITY_MAX_BYTES: usize = 1 << 30;
/// A listener can always use this much for its connections.
const CONNECTIONS_MIN_BYTES: usize = 10 << 20;
/// The limit rarely changes, and takes longer to read than the memory in use.
const MEASUREMENTS_PER_LIMIT: usize = 10;
/// How long a request waits for memory. A stored session's write must still be recent afterward.
const WAIT_MAX: Duration = Duration::from_millis(500);
const WARNING_INTERVAL_MS: u64 = 60_000;
const RETRY_INTERVAL: Duration = Duration::from_millis(2);
/// At this share of the limit, nothing is left for work in progress but the minimum.
const TIGHT_PERCENT: usize = 80;
/// From there, the pace would reach this share of the limit in [`PACE_HORIZON_SECONDS`].
const FULL_PERCENT: usize = 92;
const PACE_HORIZON_SECONDS: usize = 16;
const PACE_MIN_BYTES_PER_SECOND: usize = 256 << 10;
/// How often the leader learns each voter's pace.
pub const PACE_REPORT_INTERVAL_MS: usize = 500;
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// Writes that have waited this long were admitted at a higher pace. Pausing after them would only
/// hold up the logouts behind them.
const PAUSED_WRITE_AGE_MAX: Duration = Duration::from_millis(500);

static LIMIT: AtomicUsize = AtomicUsize::new(0);
static HELD: AtomicUsize = AtomicUsize::new(0);
static CAPACITY: AtomicUsize = AtomicUsize::new(CAPACITY_MAX_BYTES);
static WAS_SHORT: AtomicBool = AtomicBool::new(false);
static PACE: AtomicUsize = AtomicUsize::new(usize::MAX);
static VOTERS_PACE: AtomicUsize = AtomicUsize::new(usize::MAX);
/// Requests wait in order, and bulk work doesn't hold up the others.
static QUEUES: [Mutex<()>; 2] = [const { Mutex::const_new(()) }; 2];

/// What memory is needed for. The value is the number of quarters of the budget that may be in use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// Large requests and replies, and input from clients that haven't authenticated.
    Bulk = 2,
    Request = 3,
    /// A reply has the largest share, because an application reads a session before it logs out.
    Reply = 4,
}

impl Purpose {
    fn for_size(self, bytes: usize) -> Self {
        match bytes {
            ..=SESSION_BYTES_MAX => self,
            _ => Self::Bulk,
        }
    }
}

/// A part of the budget, which is returned when this is dropped.
#[derive(Default, Debug)]
pub struct Charge {
    bytes: usize,
    /// The total of one connection's charges.
    account: Option<Arc<AtomicUsize>>,
}

impl Charge {
    pub fn to_account(account: Arc<AtomicUsize>) -> Self {
        Self {
            bytes: 0,
            account: Some(account),
        }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records memory that is already in use, even beyond the budget.
    pub fn set(&mut self, bytes: usize) {
        let bytes = if bytes <= FREE_BYTES { 0 } else { bytes };
        // Adding the wrapped difference also subtracts.
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        if change != 0 {
            for total in [&HELD].into_iter().chain(self.account.as_deref()) {
                total.fetch_add(change, Relaxed);
            }
        }
    }

    /// Raises the charge to `bytes` if the budget has room.
    pub fn try_raise(&mut self, bytes: usize, purpose: Purpose) -> bool {
        if bytes <= self.bytes.max(FREE_BYTES) {
            return true;
        }
        let others = held().saturating_sub(self.bytes);
        // On an otherwise quiet node, one request may use the whole budget.
        let is_alone = others <= capacity() / 8 && bytes <= capacity();
        let has_room = is_alone || others + bytes <= share(purpose.for_size(bytes));
        if has_room {
            self.set(bytes)
        } else {
            WAS_SHORT.store(true, Relaxed)
        }
        has_room
    }

    /// Raises the charge to `bytes` for a request, waiting briefly for room.
    pub async fn raise(&mut self, bytes: usize) -> bool {
        if bytes <= self.bytes.max(FREE_BYTES) {
            return true;
        }
        let attempts = async {
            let _turn = QUEUES[usize::from(bytes > SESSION_BYTES_MAX)].lock().await;
            while !self.try_raise(bytes, Purpose::Request) {
                wait::sleep(RETRY_INTERVAL).await;
            }
        };
        Box::pin(wait::timeout(WAIT_MAX, attempts)).await.is_ok()
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Returns the total of all charges.
pub fn held() -> usize {
    HELD.load(Relaxed)
}

/// Returns the current size of the budget.
pub fn capacity() -> usize {
    CAPACITY.load(Relaxed)
}

/// Whether the memory in use leaves less than the full budget.
pub fn is_reduced() -> bool {
    capacity() < (LIMIT.load(Relaxed) / 4).min(CAPACITY_MAX_BYTES)
}

fn share(purpose: Purpose) -> usize {
    capacity() / 4 * purpose as usize
}

/// Whether connections should give their buffers back, which leaves room for bulk work.
pub fn is_low() -> bool {
    held() > share(Purpose::Bulk) / 2
}

/// Returns this node's pace, if its memory limits writes.
pub fn pace() -> Option<usize> {
    Some(PACE.load(Relaxed)).filter(|pace| *pace != usize::MAX)
}

/// Records the lowest pace of the other voters.
pub fn set_voters_pace(pace: Option<usize>) {
    let pace = pace.unwrap_or(usize::MAX);
    VOTERS_PACE.store(pace.max(PACE_MIN_BYTES_PER_SECOND), Relaxed);
}

fn cluster_pace() -> usize {
    PACE.load(Relaxed).min(VOTERS_PACE.load(Relaxed))
}

/// Returns how many bytes of writes may wait. A logout queues behind them, so they must take at most
/// an eighth of a second at the current pace.
pub fn write_queue_bytes() -> usize {
    (capacity() / 4).min(cluster_pace() / 8)
}

/// A batch of log entries that this node has applied.
#[derive(Clone, Copy)]
pub struct AppliedBatch {
    /// The size of the rows that the entries wrote.
    pub bytes: usize,
    /// How long ago this node proposed the entries, or `None` if it follows another node.
    pub proposal_age: Option<Duration>,
}

/// Returns how long to pause after applying a batch.
pub fn pause_after(batch: impl FnOnce() -> AppliedBatch) -> Option<Duration> {
    let cluster_pace = Some(cluster_pace()).filter(|pace| *pace != usize::MAX)?;
    plan_pause(batch(), PACE.load(Relaxed), cluster_pace)
}

fn plan_pause(batch: AppliedBatch, own_pace: usize, cluster_pace: usize) -> Option<Duration> {
    let slows_writers = (batch.proposal_age).is_some_and(|age| age < PAUSED_WRITE_AGE_MAX);
    // Falling behind is better than being killed.
    let is_almost_full = own_pace == PACE_MIN_BYTES_PER_SECOND;
    if !slows_writers && !is_almost_full {
        return None;
    }
    let micros = (batch.bytes as u64).saturating_mul(1_000_000) / cluster_pace as u64;
    // A timer would round a shorter pause up, and slow down small writes such as logouts.
    (micros >= 1_000).then(|| Duration::from_micros(micros).min(PAUSE_MAX))
}

/// Returns the size of the budget, and the pace in bytes per second.
fn plan(limit: usize, resident: usize, held: usize) -> (usize, usize) {
    let [tight, full] = [TIGHT_PERCENT, FULL_PERCENT].map(|percent| limit / 100 * percent);
    // Charges are estimates, and some of their memory isn't resident yet.
    let capacity = (tight + held / 2).saturating_sub(resident);
    let capacity = capacity.clamp(limit / 64, limit / 4);
    let spare = tight.saturating_sub(resident);
    let pace = if spare >= limit / 4 {
        usize::MAX
    } else {
        // The spare memory must last until the leader learns the next pace.
        let reserve = full.saturating_sub(resident + spare);
        spare * (1_000 / PACE_REPORT_INTERVAL_MS) + reserve / PACE_HORIZON_SECONDS
    };
    (
        capacity.min(CAPACITY_MAX_BYTES),
        pace.max(PACE_MIN_BYTES_PER_SECOND),
    )
}

/// Returns how many connections of this size the budget has room for.
pub fn connections_max(bytes_each: usize) -> usize {
    match capacity() {
        CAPACITY_MAX_BYTES => usize::MAX,
        bytes => bytes.max(CONNECTIONS_MIN_BYTES) / bytes_each,
    }
}

/// Fits the budget to the memory in use, and returns how much is left below the limit. Does nothing
/// before [`start`].
pub fn measure() -> Option<usize> {
    let limit = Some(LIMIT.load(Relaxed)).filter(|limit| *limit > 0)?;
    let resident = memory::unreclaimable_bytes().map(|bytes| bytes as usize);
    let (capacity, pace) = plan(limit, resident.unwrap_or(0), held());
    CAPACITY.store(capacity, Relaxed);
    PACE.store(pace, Relaxed);
    Some(limit.saturating_sub(resident?))
}

/// Starts the thread that keeps measuring.
pub fn start() -> io::Result<()> {
    let watch = || {
        let (clock, mut warned_at) = (Clock::system(), None);
        while let Some(limit) = memory::limit() {
            LIMIT.store(limit as usize, Relaxed);
            let now = clock.boot();
            if WAS_SHORT.swap(false, Relaxed)
                && warned_at.is_none_or(|at| now.ms_since(at) >= WARNING_INTERVAL_MS)
            {
                warned_at = Some(now);
                tracing::warn!(
                    limit,
                    "the node is low on memory, and delays or refuses large requests"
                );
            }
            for _ in 0..MEASUREMENTS_PER_LIMIT {
                // Look again before the process could use up the rest at 2 MB per millisecond.
                let millis = measure().map_or(1_000, |left| (left >> 21).clamp(10, 1_000));
                wait::sleep_thread(Duration::from_millis(millis as u64));
            }
        }
    };
    let thread = std::thread::Builder::new().name("memory".to_owned());
    thread.spawn(watch).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn budget_is_what_the_process_has_left() {
        let plan = |resident| plan(200 * MIB, resident * MIB, 0);
        assert_eq!(plan(40), (50 * MIB, usize::MAX));
        assert_eq!(plan(150), (10 * MIB, 21 * MIB + MIB / 2));
        assert_eq!(plan(160), (200 * MIB / 64, MIB + MIB / 2));
        assert_eq!(plan(168), (200 * MIB / 64, MIB));
        assert_eq!(plan(900), (200 * MIB / 64, PACE_MIN_BYTES_PER_SECOND));
    }

    #[test]
    fn only_the_leader_pauses_unless_a_node_is_almost_full() {
        let pause_ms = |age_ms: Option<u64>, own_pace: usize| {
            let batch = AppliedBatch {
                bytes: 32 << 10,
                proposal_age: age_ms.map(Duration::from_millis),
            };
            plan_pause(batch, own_pace, own_pace.min(MIB)).map(|pause| pause.as_millis())
        };
        let (leader, backlogged_leader, follower) = (Some(10), Some(900), None);
        for own_pace in [usize::MAX, MIB] {
            assert_eq!(pause_ms(leader, own_pace), Some(31));
            assert_eq!(pause_ms(backlogged_leader, own_pace), None);
            assert_eq!(pause_ms(follower, own_pace), None);
        }
        for role in [leader, backlogged_leader, follower] {
            assert_eq!(pause_ms(role, PACE_MIN_BYTES_PER_SECOND), Some(125));
        }
    }

    #[tokio::test]
    async fn bulk_work_leaves_room_for_sessions_and_logouts() {
        let account = Arc::new(AtomicUsize::new(0));
        let mut bulk = Charge::to_account(account.clone());
        assert!(bulk.raise(capacity()).await);
        bulk.set(capacity() / 2);
        assert!(!Charge::default().raise(2 * MIB).await);
        assert!(Charge::default().raise(MIB).await);

        bulk.set(capacity() / 4 * 3);
        assert!(!Charge::default().try_raise(MIB, Purpose::Request));
        assert!(Charge::default().try_raise(MIB, Purpose::Reply));

        bulk.set(2 * capacity());
        assert!(Charge::default().raise(FREE_BYTES).await);
        assert_eq!(account.load(Relaxed), 2 * capacity());

        let mut waiting = Charge::default();
        let (is_admitted, ()) = tokio::join!(waiting.raise(MIB), async { drop(bulk) });
        assert!(is_admitted);
        assert_eq!((held(), account.load(Relaxed)), (MIB, 0));
    }
}
