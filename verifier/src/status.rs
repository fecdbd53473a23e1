//! Verifier status and counters.

use crate::feed::Position;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Verdict counters are sharded across cache lines to avoid contention.
const TALLIES: usize = 16;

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
pub(crate) struct StatusBoard {
    shown: Mutex<StatusSnapshot>,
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

impl StatusBoard {
    pub(crate) fn shown(&self) -> StatusSnapshot {
        self.lock().clone()
    }

    pub(crate) fn show(&self, change: impl FnOnce(&mut StatusSnapshot)) {
        change(&mut self.lock());
    }

    pub(crate) fn count(counter: &AtomicU64, more: usize) {
        counter.fetch_add(u64::try_from(more).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, StatusSnapshot> {
        self.shown.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CountedVerdict {
    Accepted,
    Refused,
    Stale,
}

/// Counts verification results. It is fast enough for a million updates per second.
#[derive(Default)]
pub(crate) struct Tally([CounterLine; TALLIES]);

/// One shard of the counters, aligned to avoid false sharing.
#[derive(Default)]
#[repr(align(128))]
struct CounterLine {
    verdicts: [AtomicU64; 3],
    asked: AtomicU64,
}

impl Tally {
    pub(crate) fn count(&self, verdict: CountedVerdict) {
        self.line().verdicts[verdict as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_asked(&self) {
        self.line().asked.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn verdicts(&self) -> Verdicts {
        let sum = |of: fn(&CounterLine) -> &AtomicU64| {
            self.0
                .iter()
                .map(|line| of(line).load(Ordering::Relaxed))
                .sum()
        };
        Verdicts {
            accepted: sum(|line| &line.verdicts[CountedVerdict::Accepted as usize]),
            refused: sum(|line| &line.verdicts[CountedVerdict::Refused as usize]),
            stale: sum(|line| &line.verdicts[CountedVerdict::Stale as usize]),
            asked: sum(|line| &line.asked),
        }
    }

    fn line(&self) -> &CounterLine {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local! {
            static MINE: usize = THREADS.fetch_add(1, Ordering::Relaxed) % TALLIES;
        }
        // The thread-local may already be destroyed if the thread is exiting.
        &self.0[MINE.try_with(|mine| *mine).unwrap_or(0)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_verdict_of_every_thread_is_counted() {
        let tally = Tally::default();
        std::thread::scope(|scope| {
            for _ in 0..TALLIES + 3 {
                scope.spawn(|| {
                    for _ in 0..1_000 {
                        tally.count(CountedVerdict::Accepted);
                    }
                    tally.count(CountedVerdict::Refused);
                    tally.count(CountedVerdict::Stale);
                    tally.count_asked();
                });
            }
        });
        let threads = TALLIES as u64 + 3;
        assert_eq!(
            tally.verdicts(),
            Verdicts {
                accepted: threads * 1_000,
                refused: threads,
                stale: threads,
                asked: threads
            }
        );
    }
}
