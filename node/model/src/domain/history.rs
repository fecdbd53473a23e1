//! Types for detecting that a whole cluster was rolled back or replaced.

use super::{ClusterId, LogIndex, Timestamp};
use serde::{Deserialize, Serialize};

/// A pair of the clock recovery count and the cluster time. The pair never decreases, even when a
/// recovery sets the time back.
pub type HistoryTime = (u16, Timestamp);

/// Identifies a point in a cluster's history. A log index alone is ambiguous, because a cluster
/// reuses indexes after a rollback.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct HistoryPoint {
    pub index: LogIndex,
    /// The random ID of the process that led the cluster. `None` below format level 24.
    pub timeline: Option<u64>,
    /// The time of the last command. Releases before 0.4.0 did not record it.
    pub time: Option<HistoryTime>,
    /// The index of the last `ConfirmArchive` entry.
    pub confirmed_index: Option<LogIndex>,
}

/// The reason why a cluster must stop serving. The peer protocol depends on the variants' order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fence {
    /// A restore or recovery has replaced this cluster. Holds the new cluster's ID.
    Replaced(ClusterId),
    /// The cluster was rolled back. Holds a point that is in the backup archive but missing from
    /// the cluster's history.
    RolledBack(HistoryPoint),
    /// This node is a copy, and found its original running. Never sent to peers.
    Copied,
}
