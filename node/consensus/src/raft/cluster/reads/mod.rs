//! Read barriers and freshness, both driven by a single loop of overlapping read-index rounds.
//!
//! In each round, this node asks the leader for its read index at time `t0` on its own clock. Once
//! this node has applied that index, every strict read that arrived before `t0` can proceed, and
//! the node is fresh as of `t0`. Freshness is measured from the request, never from the response
//! (G2, G3).

mod barriers;
pub(crate) mod pair_read;
pub(crate) mod read_index;

use super::batching::DeliveryTracker;
use crate::raft::engine::level_gate;
use crate::raft::engine::state_machine::AppliedIndex;
use crate::raft::peers::local_node::LocalNode;
use arc_swap::ArcSwapOption;
use barriers::{Barriers, WAITERS_MAX, Waiter};
use curfew_model::domain::{LogIndex, NodeId};
use curfew_platform::clock::wait::{Deadline, ticker, timeout, timeout_at};
use curfew_platform::clock::{BootTime, ClockReading, DRIFT_PPM};
use futures::StreamExt as _;
use futures::future::OptionFuture;
use futures::stream::FuturesUnordered;
use read_index::{ROUND_TIMEOUT_MS, ReadIndexRounds};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The maximum number of concurrent rounds.
const ROUNDS_MAX: usize = 64;
/// Reads start at most this many rounds per RTT, so a read waits up to that fraction of an RTT for
/// its round to start.
const ROUNDS_PER_RTT: u64 = 16;
/// The minimum interval between overlapping rounds. On a LAN, a round finishes sooner than this,
/// and the reads that arrived during it share the next round.
const ROUND_INTERVAL_MIN_MS: u64 = 2;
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
    local: Arc<LocalNode>,
    applied: AppliedIndex,
    pub(crate) rounds: ReadIndexRounds,
    lease: ArcSwapOption<Lease>,
    waiters: mpsc::Sender<Waiter>,
}

impl Reads {
    /// Creates the read path and spawns the task that runs the rounds.
    pub(crate) fn start(rounds: ReadIndexRounds) -> Arc<Self> {
        let (waiters, waiters_rx) = mpsc::channel(WAITERS_MAX);
        let local = rounds.local.clone();
        let applied = rounds.applied.clone();
        let reads = Arc::new(Self {
            local,
            applied,
            rounds,
            lease: ArcSwapOption::empty(),
            waiters,
        });
        tokio::spawn(run_rounds(reads.clone(), waiters_rx));
        // Failed rounds are retried sooner while a read is waiting, so this barrier lets the node
        // become ready as soon as there is a leader.
        let startup_reads = reads.clone();
        tokio::spawn(async move { startup_reads.barrier().await });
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
        let state = self.local.view.read();
        // A lease can predate `Init`, to which the previous release may give an old level.
        let lease = lease.filter(|_| !level_gate::is_closed(&state));
        Lease::evaluate(lease, reading, state.policy().max_staleness_ms)
    }

    /// Returns the leader if this node is fresh. With pre-vote, openraft keeps reporting a dead
    /// leader until a new one is elected, so only freshness proves that the leader is alive.
    pub(crate) fn live_leader(&self) -> Option<NodeId> {
        let fresh = self.freshness_at(self.local.clock.read()).fresh;
        self.local.leader().filter(|_| fresh)
    }

    fn max_staleness_ms(&self) -> u64 {
        self.local.view.read().policy().max_staleness_ms
    }

    /// Waits until this node has applied every write that was acknowledged before the call.
    pub(crate) async fn barrier(&self) -> Result<LogIndex, BarrierError> {
        if self.local.consistency.stop_reason().is_some() {
            return Err(BarrierError::Stopped);
        }
        if self.local.time.outage().is_some() {
            return Err(BarrierError::ClockUnconfirmed);
        }
        if self.is_single_node_leader() && self.freshness_at(self.local.clock.read()).fresh {
            return Ok(self.applied.get());
        }
        let (sender, receiver) = oneshot::channel();
        self.waiters
            .try_send(sender)
            .map_err(|_| BarrierError::Overloaded)?;
        match timeout(Duration::from_millis(ROUND_TIMEOUT_MS), receiver).await {
            Ok(Ok((index, _delivery_guard))) => Ok(index),
            Ok(Err(_)) | Err(_) => Err(BarrierError::Stale),
        }
    }

    /// Whether this node leads a single-node cluster, in which every write is applied locally
    /// before it is acknowledged.
    fn is_single_node_leader(&self) -> bool {
        let membership = self.local.effective_membership();
        membership.is_some_and(|membership| membership.nodes().take(2).count() == 1)
            && self.local.is_leader()
    }

    /// Waits until this node has applied `index`. Fails early if the leader has not committed it.
    pub(crate) async fn wait_for_applied(
        &self,
        index: LogIndex,
        time_limit: Duration,
    ) -> Result<(), CatchUpError> {
        if self.applied.get() >= index {
            return Ok(());
        }
        let wait_for_index = async {
            // If the barrier completes below the index, the index was not committed when this call
            // began.
            match self.barrier().await {
                Ok(_) if self.applied.get() >= index => Ok(()),
                Ok(_) => Err(CatchUpError::Ahead),
                Err(_) => {
                    self.applied.wait_for(index).await;
                    Ok(())
                }
            }
        };
        timeout(time_limit, wait_for_index)
            .await
            .unwrap_or(Err(CatchUpError::TimedOut))
    }
}

/// Runs one round per refresh interval, and additional rounds while reads are waiting.
async fn run_rounds(reads: Arc<Reads>, mut waiters: mpsc::Receiver<Waiter>) {
    let after_ms = |ms| Deadline::after(Duration::from_millis(ms));
    let mut tick = ticker(Duration::from_millis(
        reads.local.settings.refresh_interval_ms,
    ));
    let mut barriers = Barriers::default();
    let mut rounds = FuturesUnordered::new();
    // The earliest start of the next round, and the round that granted the current lease.
    let mut next_due = after_ms(0);
    let mut lease_round = None;
    // The readers of the last round, if no other round is running. The next round can begin as soon
    // as they have all resumed.
    let mut readers: Option<DeliveryTracker> = None;
    let run_round = async |round: u64| {
        let request = LeaseRequest::new(reads.local.clock.read(), reads.max_staleness_ms());
        let index = reads.rounds.run().await;
        let is_gated = level_gate::is_closed(&reads.local.view.read());
        (round, request, index.filter(|_| !is_gated))
    };
    loop {
        let has_capacity = rounds.len() < ROUNDS_MAX;
        let mut is_due = false;
        tokio::select! {
            Some((round, request, index)) = rounds.next() => {
                if let Some(index) = index {
                    assert!(reads.applied.get() >= index, "a round ends before its index is applied (G2)");
                    if lease_round < Some(round) {
                        let lease = LeaseRequest::into_lease(request, index, reads.applied.get());
                        reads.lease.store(lease.map(Arc::new));
                        lease_round = Some(round);
                    }
                    let woken = barriers.complete_round(round, index);
                    readers = rounds.is_empty().then_some(woken);
                } else if lease_round < Some(round) {
                    // No later round has succeeded, so this round's reads are still waiting.
                    barriers.fail_round();
                    next_due = after_ms(ROUND_RETRY_MS);
                }
            }
            // If a round is already needed, additional reads don't have to wake this task.
            waiter = waiters.recv(), if !barriers.needs_round() && barriers.has_capacity() => match waiter {
                Some(waiter) => barriers.add(waiter),
                None => return,
            },
            Some(()) = OptionFuture::from(readers.as_mut().map(DeliveryTracker::wait)), if barriers.needs_round() => {}
            () = tick.next(), if has_capacity => is_due = true,
            _ = timeout_at(next_due, std::future::pending::<()>()), if has_capacity && barriers.needs_round() => {}
        }
        while barriers.has_capacity()
            && let Ok(waiter) = waiters.try_recv()
        {
            barriers.add(waiter);
        }
        let can_start =
            readers.as_ref().is_some_and(DeliveryTracker::is_complete) || next_due.has_passed();
        if is_due || barriers.needs_round() && can_start && rounds.len() < ROUNDS_MAX {
            readers = None;
            rounds.push(run_round(barriers.begin_round()));
            let interval_ms = reads.local.max_voter_rtt_ms() / ROUNDS_PER_RTT;
            next_due = after_ms(interval_ms.max(ROUND_INTERVAL_MIN_MS));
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
pub struct LeaseRequest {
    sent_at: ClockReading,
    max_staleness_ms: u64,
}

impl LeaseRequest {
    /// Both arguments must be read before the request is sent, so that the lease never relies on a
    /// later time or staleness bound.
    pub fn new(sent_at: ClockReading, max_staleness_ms: u64) -> Self {
        Self {
            sent_at,
            max_staleness_ms,
        }
    }

    /// Returns the lease granted by a response, or `None` if `applied` is still below `read_index`.
    /// `applied` is the last index that is visible locally and published to the feed.
    pub fn into_lease(self, read_index: LogIndex, applied: LogIndex) -> Option<Lease> {
        let Self {
            sent_at,
            max_staleness_ms,
        } = self;
        (applied >= read_index).then_some(Lease {
            as_of: sent_at.boot,
            jumps: sent_at.jumps,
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

    fn reading(boot_ms: u64, jumps: u64) -> ClockReading {
        ClockReading {
            boot: BootTime(boot_ms * 1000),
            wall_ms: 0,
            jumps,
        }
    }

    #[test]
    fn lease_expires_within_max_staleness() {
        let request = LeaseRequest::new(reading(10_000, 0), 2_000);
        assert!(
            request.into_lease(7, 6).is_none(),
            "no lease until the read index is applied"
        );
        let lease = request.into_lease(7, 7).expect("a lease");
        assert!(Lease::evaluate(Some(&lease), reading(11_990, 0), 2_000).fresh);
        assert!(
            !Lease::evaluate(Some(&lease), reading(11_999, 0), 2_000).fresh,
            "clock drift shortens the lease"
        );
        assert!(
            !Lease::evaluate(Some(&lease), reading(12_000, 0), 10_000).fresh,
            "raising the bound does not extend the lease"
        );
        assert!(
            !Lease::evaluate(Some(&lease), reading(11_600, 0), 1_500).fresh,
            "lowering the bound takes effect immediately"
        );
        assert!(
            !Lease::evaluate(Some(&lease), reading(10_001, 1), 2_000).fresh,
            "a wall clock jump invalidates the lease"
        );
        assert!(
            !Lease::evaluate(None, reading(10_001, 0), 2_000).fresh,
            "a node without a lease is stale"
        );
    }
}
