//! Read barriers and freshness, both driven by a single loop of overlapping read-index rounds.
//!
//! In each round, this node asks the leader for its read index at time `t0` on its own clock. Once
//! this node has applied that index, every strict read that arrived before `t0` can proceed, and
//! the node is fresh as of `t0`. Freshness is measured from the request, never from the response
//! (G2, G3).

mod barriers;
pub(crate) mod pair_read;
pub(crate) mod read_index;

use super::gather::Pickups;
use crate::raft::engine::state_machine::AppliedIndex;
use crate::raft::peers::local::Local;
use arc_swap::ArcSwapOption;
use barriers::{Barriers, WAITERS_MAX, Waiter};
use curfew_model::domain::{LogIndex, NodeId};
use curfew_platform::clock::wait::{Deadline, ticks, timeout, timeout_at};
use curfew_platform::clock::{BootTime, ClockReading, DRIFT_PPM};
use futures::StreamExt as _;
use futures::future::OptionFuture;
use futures::stream::FuturesUnordered;
use read_index::ReadIndexRounds;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

const BARRIER_WAIT_MS: u64 = 2_000;
/// The maximum number of concurrent rounds.
const ROUNDS_MAX: usize = 64;
/// Reads start at most this many rounds per RTT, so a read waits up to that fraction of an RTT for
/// its round to start.
const ROUNDS_PER_TRIP: u64 = 16;
/// The minimum interval between overlapping rounds. On a LAN, a round finishes sooner than this,
/// and the reads that arrived during it share the next round.
const OVERLAP_MIN_MS: u64 = 2;
/// The delay before retrying a failed round while reads are waiting.
const ROUND_RETRY_MS: u64 = 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BarrierError {
    /// There is no leader, or a quorum did not respond in time.
    #[error("no majority responded in time")]
    Stale,
    #[error("too many reads wait for a barrier")]
    Overloaded,
    /// Cluster time has not been confirmed since an outage.
    #[error("the clocks are not confirmed after an outage")]
    ClockUnconfirmed,
    /// This node's data is inconsistent with the cluster.
    #[error("this node has stopped serving")]
    Stopped,
}

/// An error while waiting for this node to apply a log index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CatchUpError {
    /// The leader has not committed the index.
    #[error("the position is beyond the end of the log")]
    Ahead,
    #[error("this node did not reach the position in time")]
    TimedOut,
}

/// Coordinates reads of the replicated state.
pub(crate) struct Reads {
    local: Arc<Local>,
    applied: AppliedIndex,
    pub(crate) rounds: ReadIndexRounds,
    lease: ArcSwapOption<Lease>,
    waiters: mpsc::Sender<Waiter>,
}

impl Reads {
    /// Creates the read path and spawns the task that runs the rounds.
    pub(crate) fn start(rounds: ReadIndexRounds) -> Arc<Self> {
        let (waiters, waiting) = mpsc::channel(WAITERS_MAX);
        let (local, applied) = (rounds.local.clone(), rounds.applied.clone());
        let reads = Arc::new(Self {
            local,
            applied,
            rounds,
            lease: ArcSwapOption::empty(),
            waiters,
        });
        tokio::spawn(refresh(reads.clone(), waiting));
        // Failed rounds are retried sooner while a read is waiting, so this barrier lets the node
        // become ready as soon as there is a leader.
        let starting = reads.clone();
        tokio::spawn(async move { starting.barrier().await });
        reads
    }

    /// Returns the last applied log index.
    pub(crate) fn applied(&self) -> LogIndex {
        self.applied.get()
    }

    /// Returns this node's freshness. The caller must read the clock before reading the state.
    pub(crate) fn freshness_at(&self, reading: ClockReading) -> Freshness {
        let lease = self.lease.load();
        let lease = lease.as_deref().filter(|_| !self.local.is_data_suspect());
        Lease::evaluate(lease, reading, self.max_staleness_ms())
    }

    /// Returns the leader if this node is fresh. With pre-vote, openraft keeps reporting a dead
    /// leader until a new one is elected, so only freshness proves that the leader is alive.
    pub(crate) fn leader_heard(&self) -> Option<NodeId> {
        let fresh = self.freshness_at(self.local.clock.reading()).fresh;
        self.local.leader().filter(|_| fresh)
    }

    fn max_staleness_ms(&self) -> u64 {
        self.local.view.read().policy().max_staleness_ms
    }

    /// Waits until this node has applied every write that was acknowledged before the call.
    pub(crate) async fn barrier(&self) -> Result<LogIndex, BarrierError> {
        if self.local.contradiction.why().is_some() {
            return Err(BarrierError::Stopped);
        }
        if self.local.time.outage().is_some() {
            return Err(BarrierError::ClockUnconfirmed);
        }
        if self.is_alone() && self.freshness_at(self.local.clock.reading()).fresh {
            return Ok(self.applied.get());
        }
        let (reply, answer) = oneshot::channel();
        self.waiters
            .try_send(reply)
            .map_err(|_| BarrierError::Overloaded)?;
        match timeout(Duration::from_millis(BARRIER_WAIT_MS), answer).await {
            Ok(Ok((index, _pickup))) => Ok(index),
            Ok(Err(_)) | Err(_) => Err(BarrierError::Stale),
        }
    }

    /// Whether this node leads a single-node cluster, in which every write is applied locally
    /// before it is acknowledged.
    fn is_alone(&self) -> bool {
        let membership = self.local.effective_membership();
        membership.is_some_and(|stored| stored.nodes().take(2).count() == 1)
            && self.local.is_leader()
    }

    /// Waits until this node has applied `index`. Fails early if the leader has not committed it.
    pub(crate) async fn caught_up(
        &self,
        index: LogIndex,
        within: Duration,
    ) -> Result<(), CatchUpError> {
        if self.applied.get() >= index {
            return Ok(());
        }
        let reach = async {
            // If the barrier completes below the index, the index was not committed when this call
            // began.
            match self.barrier().await {
                Ok(_) if self.applied.get() >= index => Ok(()),
                Ok(_) => Err(CatchUpError::Ahead),
                Err(_) => {
                    self.applied.at_least(index).await;
                    Ok(())
                }
            }
        };
        timeout(within, reach)
            .await
            .unwrap_or(Err(CatchUpError::TimedOut))
    }
}

/// Runs one round per refresh interval, and additional rounds while reads are waiting.
async fn refresh(reads: Arc<Reads>, mut waiters: mpsc::Receiver<Waiter>) {
    let after_ms = |ms| Deadline::after(Duration::from_millis(ms));
    let mut tick = ticks(Duration::from_millis(
        reads.local.settings.refresh_interval_ms,
    ));
    let (mut barriers, mut rounds) = (Barriers::default(), FuturesUnordered::new());
    // The earliest start of the next round, and the round that granted the current lease.
    let (mut next_due, mut leased) = (after_ms(0), None);
    // The readers of the last round, if no other round is running. The next round can begin as soon
    // as they have all resumed.
    let mut readers: Option<Pickups> = None;
    let run = async |round: u64| {
        let question = Question::new(reads.local.clock.reading(), reads.max_staleness_ms());
        (round, question, reads.rounds.run().await)
    };
    loop {
        let has_room = rounds.len() < ROUNDS_MAX;
        let mut is_due = false;
        tokio::select! {
            Some((round, question, index)) = rounds.next() => {
                if let Some(index) = index {
                    assert!(reads.applied.get() >= index, "a round ends before its index is applied (G2)");
                    if leased < Some(round) {
                        let lease = Question::answered(question, index, reads.applied.get());
                        reads.lease.store(lease.map(Arc::new));
                        leased = Some(round);
                    }
                    readers = Some(barriers.round_succeeded(round, index)).filter(|_| rounds.is_empty());
                } else if leased < Some(round) {
                    // No later round has succeeded, so this round's reads are still waiting.
                    barriers.round_failed();
                    next_due = after_ms(ROUND_RETRY_MS);
                }
            }
            // If a round is already needed, additional reads don't have to wake this task.
            waiter = waiters.recv(), if !barriers.needs_round() && barriers.has_room() => match waiter {
                Some(waiter) => barriers.add(waiter),
                None => return,
            },
            Some(()) = OptionFuture::from(readers.as_mut().map(Pickups::done)), if barriers.needs_round() => {}
            () = tick.next(), if has_room => is_due = true,
            _ = timeout_at(next_due, std::future::pending::<()>()), if has_room && barriers.needs_round() => {}
        }
        while barriers.has_room()
            && let Ok(waiter) = waiters.try_recv()
        {
            barriers.add(waiter);
        }
        let may_begin = readers.as_ref().is_some_and(Pickups::are_done) || next_due.has_passed();
        if is_due || barriers.needs_round() && may_begin && rounds.len() < ROUNDS_MAX {
            readers = None;
            rounds.push(run(barriers.begin_round()));
            let share_ms = reads.local.farthest_voter_ms() / ROUNDS_PER_TRIP;
            next_due = after_ms(share_ms.max(OVERLAP_MIN_MS));
        }
    }
}

// A lease limits how long a node may serve reads from its own state (G2, G3). The types below
// perform no I/O and take clock readings as arguments.
//
// A lease starts when the node sends its read-index request, not when the response arrives. The
// types enforce this: a [`Lease`] can only be created from a [`LeaseRequest`] made at that time,
// and only after the node has applied the index in the response. The `cluster-tests/lease`
// simulation runs the same code in its own loop.

/// How up to date this node's state is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Freshness {
    /// Whether this node may serve `local` reads.
    pub fresh: bool,
    /// The time since this node was last proven to have every acknowledged write, or `u64::MAX` if
    /// it never was.
    pub staleness_ms: u64,
    /// The effective `max_staleness`.
    pub max_staleness_ms: u64,
}

/// A read-index request that is about to be sent.
#[derive(Clone, Copy, Debug)]
pub struct Question {
    asked: ClockReading,
    max_staleness_ms: u64,
}

impl Question {
    /// Both arguments must be read before the request is sent, so that the lease never relies on a
    /// later time or staleness bound.
    #[must_use]
    pub fn new(asked: ClockReading, max_staleness_ms: u64) -> Self {
        Self {
            asked,
            max_staleness_ms,
        }
    }

    /// Returns the lease granted by a response, or `None` if `applied` is still below `read_index`.
    /// `applied` is the last index that is visible locally and published to the feed.
    #[must_use]
    pub fn answered(self, read_index: LogIndex, applied: LogIndex) -> Option<Lease> {
        let Self {
            asked,
            max_staleness_ms,
        } = self;
        (applied >= read_index).then_some(Lease {
            as_of: asked.boot,
            jumps: asked.jumps,
            max_staleness_ms,
        })
    }
}

/// Proof that this node was up to date at a given time, with the staleness bound in effect then.
#[derive(Clone, Copy, Debug)]
pub struct Lease {
    as_of: BootTime,
    jumps: u64,
    max_staleness_ms: u64,
}

impl Lease {
    /// Computes a node's freshness from its lease and the current staleness bound. The caller must
    /// read the clock before reading the state.
    #[must_use]
    pub fn evaluate(lease: Option<&Self>, now: ClockReading, max_staleness_ms: u64) -> Freshness {
        let Some(lease) = lease else {
            return Freshness {
                fresh: false,
                staleness_ms: u64::MAX,
                max_staleness_ms,
            };
        };
        let bound = lease.max_staleness_ms.min(max_staleness_ms);
        let age_us = now.boot.us_since(lease.as_of);
        // This node's clock may run slower than another node's by up to twice the drift bound.
        let age_us = age_us.saturating_add(age_us / (1_000_000 / (2 * DRIFT_PPM)));
        let fresh = lease.jumps == now.jumps && age_us < bound.saturating_mul(1000);
        Freshness {
            fresh,
            staleness_ms: age_us.div_ceil(1000),
            max_staleness_ms: bound,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(boot_ms: u64, jumps: u64) -> ClockReading {
        ClockReading {
            boot: BootTime(boot_ms * 1000),
            wall_ms: 0,
            jumps,
        }
    }

    #[test]
    fn g3_freshness_ends_before_its_bound() {
        let question = Question::new(at(10_000, 0), 2_000);
        assert!(
            question.answered(7, 6).is_none(),
            "what was not applied proves nothing"
        );
        let lease = question.answered(7, 7).expect("a lease");
        assert!(Lease::evaluate(Some(&lease), at(11_990, 0), 2_000).fresh);
        assert!(
            !Lease::evaluate(Some(&lease), at(11_999, 0), 2_000).fresh,
            "the drift of the clocks is counted against us"
        );
        assert!(
            !Lease::evaluate(Some(&lease), at(12_000, 0), 10_000).fresh,
            "a lease keeps the bound it was gained under"
        );
        assert!(
            !Lease::evaluate(Some(&lease), at(11_600, 0), 1_500).fresh,
            "a lower bound binds at once"
        );
        assert!(
            !Lease::evaluate(Some(&lease), at(10_001, 1), 2_000).fresh,
            "after a jump of the wall nothing is known"
        );
        assert!(
            !Lease::evaluate(None, at(10_001, 0), 2_000).fresh,
            "a restarted node has proven nothing"
        );
    }
}
