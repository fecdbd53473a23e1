//! State shared by the soak test's threads: the clock, the state of the nodes, and the counters.

use super::options::SECOND_US;
use crate::progress::ProgressPrinter;
use cluster_tests::clock::{now_us, park};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The most failed checks that are kept in words.
const PROBLEMS_MAX: usize = 100;

/// The clock and the record of one run.
#[derive(Debug)]
pub(super) struct Journal {
    began_us: u64,
    progress: ProgressPrinter,
    nodes: Mutex<BTreeMap<u64, ReadyNode>>,
    counts: Mutex<Counts>,
}

/// A node that gets requests and is sampled.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadyNode {
    pub(super) pid: u32,
    /// Set shortly before a kill. The load still uses the node, as a load balancer would.
    pub(super) is_doomed: bool,
}

/// What has happened so far.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Counts {
    /// Acknowledged starts of the load.
    pub starts: u64,
    /// Touches of the load: accepted authentications, and `TOUCH`.
    pub authentications: u64,
    /// Acknowledged revocations of the load.
    pub revocations: u64,
    /// Reads that returned the right data.
    pub reads: u64,
    /// Acknowledged changes of data.
    pub changes: u64,
    /// Acknowledged renewals.
    pub renewals: u64,
    /// Sessions that were refused after their logout or their expiry.
    pub ended_checks: u64,
    /// The data of the sessions that the load uses now.
    pub stored_bytes: u64,
    /// Rotations of the signing key.
    pub rotations: u64,
    /// The kills, in their order.
    pub kills: Vec<Kill>,
    /// Failed requests, lost streams and stale verifiers, by kind.
    pub failures: BTreeMap<String, Failures>,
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

/// One kill of a node.
#[derive(Debug, Clone, Serialize)]
pub struct Kill {
    /// The second of the run.
    pub second: u64,
    /// The killed node.
    pub node: u64,
    /// Whether it was the leader.
    pub was_leader: bool,
    /// The time until the node was ready again.
    pub down_ms: u64,
}

/// How often one kind of failure happened.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Failures {
    /// While a node was down or starting.
    pub during_kills: u64,
    /// While all nodes were ready.
    pub otherwise: u64,
}

impl Journal {
    /// Begins the run now, with these nodes and their process ids.
    pub(super) fn begin(nodes: impl IntoIterator<Item = (u64, u32)>) -> Self {
        let journal = Self {
            began_us: now_us(),
            progress: ProgressPrinter::begin(),
            nodes: Mutex::default(),
            counts: Mutex::default(),
        };
        nodes
            .into_iter()
            .for_each(|(id, pid)| journal.set_ready(id, pid));
        journal
    }

    /// The time since the beginning.
    pub(super) fn elapsed_us(&self) -> u64 {
        now_us() - self.began_us
    }

    /// Whole seconds since the beginning.
    pub(super) fn second(&self) -> u64 {
        self.elapsed_us() / SECOND_US
    }

    /// Blocks until this second of the run.
    pub(super) fn wait_until(&self, second: u64) {
        park(Duration::from_micros(
            (second * SECOND_US).saturating_sub(self.elapsed_us()),
        ));
    }

    pub(super) fn say(&self, what: &str) {
        self.progress.say(what);
    }

    pub(super) fn nodes(&self) -> MutexGuard<'_, BTreeMap<u64, ReadyNode>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_ready(&self, id: u64, pid: u32) {
        let is_doomed = false;
        self.nodes().insert(id, ReadyNode { pid, is_doomed });
    }

    /// One of the ready nodes, another one for each `turn`. `None` if no node is ready.
    pub(super) fn ready_node(&self, turn: u64) -> Option<u64> {
        let nodes = self.nodes();
        let nth = turn.checked_rem(nodes.len() as u64)?;
        nodes.keys().nth(nth as usize).copied()
    }

    pub(super) fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a failure that a disturbed or busy cluster may cause.
    pub(super) fn count_failure(&self, kind: String) {
        let healthy = self.nodes().values().filter(|node| !node.is_doomed).count();
        let mut counts = self.counts();
        let failures = counts.failures.entry(kind).or_default();
        if (healthy as u64) < super::NODES {
            failures.during_kills += 1;
        } else {
            failures.otherwise += 1;
        }
    }

    /// Records and prints a failed check, once. The run then fails.
    pub(super) fn fail(&self, problem: String) {
        let mut counts = self.counts();
        if counts.problems.len() < PROBLEMS_MAX && !counts.problems.contains(&problem) {
            self.say(&format!("failed: {problem}"));
            counts.problems.push(problem);
        }
    }
}

/// Calls `attempt` with its number until it succeeds. Unlike the waits of [`cluster_tests::facts`], it does
/// not panic: a run of hours must reach its report.
///
/// # Errors
/// The last error, when the time is up.
pub(super) fn retry<T>(
    within: Duration,
    mut attempt: impl FnMut(u64) -> Result<T, String>,
) -> Result<T, String> {
    let until_us = now_us() + within.as_secs() * SECOND_US;
    let mut number = 0;
    loop {
        match attempt(number) {
            Err(_) if now_us() < until_us => park(Duration::from_millis(100)),
            result => return result,
        }
        number += 1;
    }
}
