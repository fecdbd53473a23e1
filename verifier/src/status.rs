//! Verifier status and counters.

use crate::feed::Position;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// Verdict counters are sharded across cache lines to avoid contention.
const SHARD_COUNT: usize = 16;

/// The status of a verifier.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Status {
    /// Whether the verifier can prove that it knows every revocation that was acknowledged more
    /// than `max_staleness_ms` ago.
    pub fresh: bool,
    /// The age of the verifier's state, in milliseconds. `None` until it first becomes fresh.
    pub staleness_ms: Option<u64>,
    /// The `max_staleness` that was in force when the verifier last became fresh, in milliseconds.
    pub max_staleness_ms: Option<u64>,
    /// Whether the verifier still has to fetch the revocation list. The lease cannot be renewed
    /// until it has.
    pub listing: bool,
    /// The node whose stream is open.
    pub node: Option<Arc<str>>,
    /// The verifier's subscriber ID on that stream, as sent in acknowledgements.
    pub subscriber: Option<Arc<str>>,
    /// Where the verifier would resume the feed.
    pub position: Option<Arc<str>>,
    /// How many revocations are stored.
    pub revocations: usize,
    /// How many keys the cluster has.
    pub keys: usize,
    /// How many verified JWTs are cached.
    pub seen: usize,
    /// How many watches are open.
    pub watches: usize,
    /// The verification results so far.
    pub verdicts: Verdicts,
    /// Revocations received on streams so far.
    pub revoked_total: u64,
    /// Acknowledgements that nodes have accepted so far.
    pub acknowledged_total: u64,
    /// Streams opened so far.
    pub streams_total: u64,
    /// How often the list had to be fetched because a stream had a gap.
    pub resyncs_total: u64,
}

/// The number of verifications with each result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Verdicts {
    /// Accepted by the verifier or by a node.
    pub accepted: u64,
    /// Rejected for any reason other than [`Refused::Stale`](crate::Refused::Stale).
    pub refused: u64,
    /// Rejected with [`Refused::Stale`](crate::Refused::Stale).
    pub stale: u64,
    /// The number of JWTs that were checked with a node. The other counters also include them.
    pub asked: u64,
}

/// The part of the status that the follower writes.
#[derive(Default)]
pub(crate) struct FeedStatus {
    snapshot: Mutex<StatusSnapshot>,
    pub(crate) revoked: AtomicU64,
    pub(crate) acknowledged: AtomicU64,
    pub(crate) streams: AtomicU64,
    pub(crate) resyncs: AtomicU64,
}

/// The status fields that are updated under one lock.
#[derive(Clone, Default)]
pub(crate) struct StatusSnapshot {
    pub(crate) listing: bool,
    pub(crate) node: Option<Arc<str>>,
    pub(crate) subscriber: Option<Arc<str>>,
    pub(crate) position: Option<Position>,
}

impl FeedStatus {
    pub(crate) fn snapshot(&self) -> StatusSnapshot {
        self.snapshot.lock().clone()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut StatusSnapshot)) {
        change(&mut self.snapshot.lock());
    }

    pub(crate) fn increment(counter: &AtomicU64, amount: usize) {
        counter.fetch_add(u64::try_from(amount).unwrap_or(u64::MAX), Ordering::Relaxed);
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum VerdictKind {
    Accepted,
    Rejected,
    Stale,
}

/// Counts verification results. It is fast enough for a million updates per second.
#[derive(Default)]
pub(crate) struct VerdictCounters([CounterShard; SHARD_COUNT]);

/// One shard of the counters, aligned to avoid false sharing.
#[derive(Default)]
#[repr(align(128))]
struct CounterShard {
    verdicts: [AtomicU64; 3],
    remote_checks: AtomicU64,
}

impl VerdictCounters {
    pub(crate) fn record(&self, verdict: VerdictKind) {
        self.local_shard().verdicts[verdict as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn record_remote_check(&self) {
        self.local_shard()
            .remote_checks
            .fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn verdicts(&self) -> Verdicts {
        let sum = |counter: fn(&CounterShard) -> &AtomicU64| {
            self.0
                .iter()
                .map(|shard| counter(shard).load(Ordering::Relaxed))
                .sum()
        };
        Verdicts {
            accepted: sum(|shard| &shard.verdicts[VerdictKind::Accepted as usize]),
            refused: sum(|shard| &shard.verdicts[VerdictKind::Rejected as usize]),
            stale: sum(|shard| &shard.verdicts[VerdictKind::Stale as usize]),
            asked: sum(|shard| &shard.remote_checks),
        }
    }

    fn local_shard(&self) -> &CounterShard {
        static THREAD_COUNT: AtomicUsize = AtomicUsize::new(0);
        thread_local! {
            static SHARD_INDEX: usize = THREAD_COUNT.fetch_add(1, Ordering::Relaxed) % SHARD_COUNT;
        }
        // The thread-local may already be destroyed if the thread is exiting.
        &self.0[SHARD_INDEX.try_with(|index| *index).unwrap_or(0)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_from_all_threads_are_counted() {
        let counters = VerdictCounters::default();
        std::thread::scope(|scope| {
            for _ in 0..SHARD_COUNT + 3 {
                scope.spawn(|| {
                    for _ in 0..1_000 {
                        counters.record(VerdictKind::Accepted);
                    }
                    counters.record(VerdictKind::Rejected);
                    counters.record(VerdictKind::Stale);
                    counters.record_remote_check();
                });
            }
        });
        let threads = SHARD_COUNT as u64 + 3;
        assert_eq!(
            counters.verdicts(),
            Verdicts {
                accepted: threads * 1_000,
                refused: threads,
                stale: threads,
                asked: threads
            }
        );
    }
}
