//! Types for detecting that a whole cluster was rolled back or replaced.

use super::{ClusterId, LogIndex, Timestamp};
use serde::{Deserialize, Serialize};

/// The number of clock recoveries, and the cluster time. Unlike the time alone, it never decreases.
pub type HistoryTime = (u16, Timestamp);

/// Identifies a state. An index is not enough, because a rolled-back cluster reuses indexes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct HistoryPoint {
    pub index: LogIndex,
    /// The random ID of the process that led the cluster. `None` below format level 24.
    pub timeline: Option<u64>,
    /// The time of the last command. Releases before 0.4.0 did not record it.
    pub time: Option<HistoryTime>,
}

/// The reason why a cluster must stop serving. The peer protocol depends on the variants' order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fence {
    /// A restore or a recovery has created this successor.
    Replaced(ClusterId),
    /// The archive contains this state, but the cluster's history doesn't.
    RolledBack(HistoryPoint),
}
