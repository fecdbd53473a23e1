//! State shared by the soak test's threads: the clock, the state of the nodes, and the counters.

use super::options::SECOND_US;
use crate::progress::ProgressPrinter;
use cluster_tests::clock::{now_us, sleep};
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum number of failure messages to retain.
const PROBLEMS_MAX: usize = 100;

#[derive(Debug)]
pub(super) struct SoakState {
    start_us: u64,
    progress: ProgressPrinter,
    nodes: Mutex<BTreeMap<u64, ReadyNode>>,
    counts: Mutex<Counts>,
}

/// A node that receives requests and is sampled.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadyNode {
    pub(super) pid: u32,
    /// Set shortly before a kill. The load still uses the node, as a load balancer would.
    pub(super) is_kill_pending: bool,
}

/// Running totals for the soak test.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Counts {
    /// Acknowledged logins.
    pub starts: u64,
    /// Successful authentications and `TOUCH` commands.
    pub authentications: u64,
    /// Acknowledged logouts.
    pub revocations: u64,
    /// Reads that returned the expected data.
    pub reads: u64,
    /// Acknowledged data updates.
    pub changes: u64,
    /// Acknowledged renewals.
    pub renewals: u64,
    /// Sessions that were correctly rejected after logout or expiry.
    pub ended_checks: u64,
    /// Total data size of the sessions in use.
    pub stored_bytes: u64,
    /// Signing key rotations.
    pub rotations: u64,
    pub kills: Vec<KillEvent>,
    /// Failed requests, lost streams and stale verifiers, by kind.
    pub failures: BTreeMap<String, FailureCounts>,
    /// The checks that failed.
    pub problems: Vec<String>,
}

impl Counts {
    pub(super) fn writes(&self) -> u64 {
        self.starts + self.changes + self.renewals + self.revocations
    }

    pub(super) fn requests(&self) -> u64 {
        self.writes() + self.reads + self.authentications + self.ended_checks
    }
}

#[derive(Debug, Clone, Serialize)]
pub struct KillEvent {
    /// Seconds since the run started.
    pub second: u64,
    pub node: u64,
    pub was_leader: bool,
    /// The time until the node was ready again.
    pub down_ms: u64,
}

#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct FailureCounts {
    /// While a node was down or starting.
    pub during_kills: u64,
    /// While all nodes were ready.
    pub otherwise: u64,
}

impl SoakState {
    /// Starts the clock. `nodes` contains `(node ID, PID)` pairs.
    pub(super) fn start(nodes: impl IntoIterator<Item = (u64, u32)>) -> Self {
        let state = Self {
            start_us: now_us(),
            progress: ProgressPrinter::start(),
            nodes: Mutex::default(),
            counts: Mutex::default(),
        };
        nodes
            .into_iter()
            .for_each(|(id, pid)| state.set_ready(id, pid));
        state
    }

    pub(super) fn elapsed_us(&self) -> u64 {
        now_us() - self.start_us
    }

    pub(super) fn elapsed_seconds(&self) -> u64 {
        self.elapsed_us() / SECOND_US
    }

    /// Sleeps until `second` seconds into the run.
    pub(super) fn wait_until(&self, second: u64) {
        sleep(Duration::from_micros(
            (second * SECOND_US).saturating_sub(self.elapsed_us()),
        ));
    }

    pub(super) fn log(&self, message: &str) {
        self.progress.print(message);
    }

    pub(super) fn nodes(&self) -> MutexGuard<'_, BTreeMap<u64, ReadyNode>> {
        self.nodes.lock()
    }

    pub(super) fn set_ready(&self, id: u64, pid: u32) {
        let is_kill_pending = false;
        self.nodes().insert(
            id,
            ReadyNode {
                pid,
                is_kill_pending,
            },
        );
    }

    /// Selects a ready node in round-robin order, or `None` if none is ready.
    pub(super) fn ready_node(&self, counter: u64) -> Option<u64> {
        let nodes = self.nodes();
        let index = counter.checked_rem(nodes.len() as u64)?;
        nodes.keys().nth(index as usize).copied()
    }

    pub(super) fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock()
    }

    /// Counts a transient failure, which doesn't fail the run.
    pub(super) fn count_failure(&self, kind: String) {
        let healthy = self
            .nodes()
            .values()
            .filter(|node| !node.is_kill_pending)
            .count();
        let mut counts = self.counts();
        let failures = counts.failures.entry(kind).or_default();
        if (healthy as u64) < super::NODES {
            failures.during_kills += 1;
        } else {
            failures.otherwise += 1;
        }
    }

    /// Fails the run, logging each distinct problem once.
    pub(super) fn fail(&self, problem: String) {
        let mut counts = self.counts();
        if counts.problems.len() < PROBLEMS_MAX && !counts.problems.contains(&problem) {
            self.log(&format!("failed: {problem}"));
            counts.problems.push(problem);
        }
    }
}

/// Retries `attempt` until it succeeds. Unlike the harness's wait helpers, this never panics, so
/// that a long run still produces its report.
pub(super) fn retry<T>(
    timeout: Duration,
    mut attempt: impl FnMut(u64) -> Result<T, String>,
) -> Result<T, String> {
    let deadline_us = now_us() + timeout.as_secs() * SECOND_US;
    let mut attempts = 0;
    loop {
        match attempt(attempts) {
            Err(_) if now_us() < deadline_us => sleep(Duration::from_millis(100)),
            result => return result,
        }
        attempts += 1;
    }
}
