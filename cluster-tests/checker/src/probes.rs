//! Measurements of node internals, which only the simulator can take. Rules that depend on them are
//! skipped for real clusters.

use crate::history::CallNumber;
use std::collections::{BTreeMap, BTreeSet};

/// All measurements of one run.
#[derive(Default)]
pub struct Probes {
    /// The read that each save is based on.
    pub save_reads: BTreeMap<CallNumber, KeyRead>,
    /// Each transaction's read of its watched key.
    pub watches: BTreeMap<CallNumber, KeyRead>,
    /// The cluster time at which each session read reached its verdict.
    pub verdict_times_ms: BTreeMap<CallNumber, u64>,
    /// For each read of a session whose lifetimes come from the policy, the cluster time at which
    /// the session must expire, if it is known. The TTL in the history is then only a lower bound.
    pub default_deadlines_ms: BTreeMap<CallNumber, Option<u64>>,
    /// The calls that tried to store a value with a TTL.
    pub ttl_writes: BTreeMap<CallNumber, TtlWrite>,
    /// The reads of keys that were written with a TTL.
    pub ttl_reads: Vec<TtlRead>,
    /// Log entry timestamps, by index. Only the last entry of each applied batch is included.
    pub timestamps_ms: BTreeMap<u64, u64>,
    /// The terms of committed log entries, by index.
    pub terms: BTreeMap<u64, u64>,
    /// The node that led each term.
    pub leaders: BTreeMap<u64, u64>,
    /// Changes in free disk space, in chronological order.
    pub disk_changes: Vec<DiskChange>,
    /// The writes that were rejected because of a full disk.
    pub disk_rejections: BTreeSet<CallNumber>,
}

/// The read that a write is based on.
#[derive(Clone, Copy, Debug)]
pub struct KeyRead {
    /// A log index at which the key had the state that the caller read. If a save found an existing
    /// session, this is that session's start index.
    pub index: u64,
    /// Whether the key had a value.
    pub was_present: bool,
}

/// An attempt to store a value with a TTL.
#[derive(Clone, Copy, Debug)]
pub struct TtlWrite {
    pub key: u8,
    pub ttl_ms: u64,
}

/// A read of a key whose values have a TTL.
#[derive(Clone, Copy, Debug)]
pub struct TtlRead {
    pub node: u64,
    pub key: u8,
    /// The last log index that the node had applied.
    pub index: u64,
    /// The node's cluster time.
    pub cluster_ms: u64,
    /// The call that stored the returned value, or `None` if the key was empty.
    pub value: Option<CallNumber>,
}

/// A disk filled up or regained its free space.
#[derive(Clone, Copy, Debug)]
pub struct DiskChange {
    pub node: u64,
    /// The time of the change, on the clients' clock.
    pub at_ms: u64,
    /// Whether the disk is full after the change.
    pub is_full: bool,
}
