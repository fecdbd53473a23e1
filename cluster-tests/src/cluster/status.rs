//! The response of `GET /admin/v1/cluster`.

use serde::Deserialize;

#[derive(Debug, Clone, Deserialize)]
pub struct StatusResponse {
    /// `None` until the cluster is formed.
    pub cluster_id: Option<String>,
    /// The position that the node has reached.
    pub position: Option<String>,
    /// The responding node.
    pub node_id: u64,
    /// The leader, as far as the node knows.
    pub leader: Option<Leader>,
    pub term: u64,
    /// All members, including learners.
    pub members: Vec<MemberStatus>,
    /// The reason that the node has not joined a cluster yet.
    pub waiting_for: Option<String>,
    pub node: NodeReport,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Leader {
    pub node_id: u64,
}

/// A cluster member, as seen by the responding node.
#[derive(Debug, Clone, Deserialize)]
pub struct MemberStatus {
    pub node_id: u64,
    /// `leader`, `follower` or `learner`.
    pub role: String,
    pub voter: bool,
    /// Identifies the member's data directory.
    pub store_uuid: Option<String>,
    /// The cluster secret IDs that the member last announced.
    pub secret_ids: Option<Vec<String>>,
    /// The highest log index replicated to the member. Only the leader reports this.
    pub matched_index: Option<u64>,
}

/// The responding node's own status.
#[derive(Debug, Clone, Deserialize)]
pub struct NodeReport {
    /// `leader`, `follower`, `learner` or `candidate`.
    pub role: String,
    pub last_log_index: Option<u64>,
    pub committed_index: Option<u64>,
    pub applied_index: Option<u64>,
    /// The last log index included in the latest snapshot.
    pub snapshot_index: Option<u64>,
    /// Whether the node's state is known to be within the staleness bound.
    pub fresh: bool,
    /// An upper bound on how stale the node's state is.
    pub staleness_ms: Option<u64>,
    pub digest: StateDigest,
}

/// A digest of the state. Two nodes with the same index must have the same digest (G9).
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct StateDigest {
    /// The applied index.
    pub index: u64,
    /// The SHA-256 of the state at that index.
    pub sha256: String,
}
