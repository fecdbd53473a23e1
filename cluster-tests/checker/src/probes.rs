//! Measurements from inside the nodes, which only the simulator can take. A rule that depends on
//! them checks nothing if they are missing, as they are in the history of a real cluster.

use crate::history::CallNumber;
use std::collections::{BTreeMap, BTreeSet};

/// All measurements of one run.
#[derive(Default)]
pub struct Probes {
    /// What each save read from the key that it writes.
    pub save_reads: BTreeMap<CallNumber, KeyRead>,
    /// What each transaction read from the key that it watches.
    pub watches: BTreeMap<CallNumber, KeyRead>,
    /// The cluster time at which each session read reached its verdict.
    pub verdict_times_ms: BTreeMap<CallNumber, u64>,
    /// For each read of a session whose lifetimes come from the policy, the cluster time at which
    /// the session must expire, if it is known. The TTL in the history is then only a lower bound.
    pub default_deadlines_ms: BTreeMap<CallNumber, Option<u64>>,
    /// The calls that tried to store a value with a TTL.
    pub ttl_writes: BTreeMap<CallNumber, TtlWrite>,
    /// The reads of the keys that hold such values.
    pub ttl_reads: Vec<TtlRead>,
    /// The stamps of log entries, by index. Only the last entry of each applied batch is included.
    pub stamps_ms: BTreeMap<u64, u64>,
    /// The terms of committed log entries, by index.
    pub terms: BTreeMap<u64, u64>,
    /// The node that led each term.
    pub leaders: BTreeMap<u64, u64>,
    /// The changes of free disk space, in chronological order.
    pub disk_changes: Vec<DiskChange>,
    /// The writes that were rejected because of a full disk.
    pub disk_rejections: BTreeSet<CallNumber>,
}

/// The read that a write is based on.
#[derive(Clone, Copy, Debug)]
pub struct KeyRead {
    /// A log index after which the key was as the caller read it. For a save that found a session,
    /// this is the index at which that session started.
    pub index: u64,
    /// Whether the key had a value.
    pub was_present: bool,
}

/// An attempt to store a value with a TTL.
#[derive(Clone, Copy, Debug)]
pub struct TtlWrite {
    /// The number of the key.
    pub key: u8,
    /// The requested TTL.
    pub ttl_ms: u64,
}

/// A read of a key whose values have a TTL.
#[derive(Clone, Copy, Debug)]
pub struct TtlRead {
    /// The node that performed the read.
    pub node: u64,
    /// The number of the key.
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
    /// The node that owns the disk.
    pub node: u64,
    /// The time of the change, on the clients' clock.
    pub at_ms: u64,
    /// Whether the disk is full after the change.
    pub is_full: bool,
}
