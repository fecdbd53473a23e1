//! The rows for the cluster's identity, time, settings, and signing keys.

use crate::table::Record;
use crate::timeline::Timeline;
use curfew_model::codec::{LevelNumber, Since};
use curfew_model::domain::{
    ActivePolicy, CaRing, ClusterId, JwtTyp, Keyring, LogIndex, NodeId, StoreUuid, Timestamp,
};
use serde::{Deserialize, Serialize};

// Key space 1: the cluster's identity (a single row). Written at initialization and whenever the
// format level is raised or a timeline begins.

/// Cluster properties that are set at initialization. Only the format level and timelines change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterMetadata {
    pub cluster_id: ClusterId,
    /// The initial `iss` claim, which [`Issuers`] overrides.
    pub(crate) issuer: String,
    /// The `aud` claim for sessions that don't specify an audience.
    pub default_audience: String,
    /// The highest format level that entries and rows may use. It is 1 until first raised.
    #[serde(with = "LevelNumber")]
    pub format_level: u32,
    /// The clusters that this one replaces; see [`Lineage`](crate::Lineage).
    #[serde(with = "Since::<23>")]
    pub(crate) ancestors: Vec<(ClusterId, LogIndex)>,
    /// Whether this cluster is a restore drill, which replaces nothing and writes no backups.
    #[serde(with = "Since::<23>")]
    pub(crate) is_drill: bool,
    /// The most recent runs of log entries, oldest first. Their random IDs reveal disk rollbacks.
    #[serde(with = "Since::<24>")]
    pub(crate) timelines: Vec<Timeline>,
    /// Restores ignore revocations that related clusters made up to this time, because an operator
    /// chose to discard that history.
    #[serde(with = "Since::<24>")]
    pub discarded_until: Option<Timestamp>,
}

impl Record for ClusterMetadata {
    const TAG: u8 = 1;
    type Key = ();

    fn key(&self) {}
}

// Key space 2: the policy (a single row). Written at initialization and on every policy change.

impl Record for ActivePolicy {
    const TAG: u8 = 2;
    type Key = ();

    fn key(&self) {}
}

// Key space 16: JWT issuers (a single row). Absent until the initial issuer is changed.

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Issuers {
    /// The `iss` claim for new JWTs.
    pub(crate) current: String,
    /// Previous issuers, oldest first. Their JWTs remain valid until they expire or their signing
    /// key is retired or withdrawn.
    pub(crate) previous: Vec<String>,
}

impl Record for Issuers {
    const TAG: u8 = 16;
    type Key = ();

    fn key(&self) {}
}

// Key space 17: the JWT `typ` header (a single row). If the row is absent, the type is `at+jwt`.

impl Record for JwtTyp {
    const TAG: u8 = 17;
    type Key = ();

    fn key(&self) {}
}

// Key space 21: the limit on total session size (a single row). Without this row there is no limit,
// as in older releases. Those releases reject a state that contains it.

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct SessionByteLimit {
    /// The maximum average session size in bytes when the cluster holds `sessions_max` sessions.
    pub(crate) average: u64,
}

impl Record for SessionByteLimit {
    const TAG: u8 = 21;
    type Key = ();

    fn key(&self) {}
}

// Key space 39: the memory of the smallest voter (a single row). Without this row, memory is not
// limited.

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct VoterMemory {
    #[serde(with = "Since::<26>")]
    pub(crate) bytes: u64,
}

impl Record for VoterMemory {
    const TAG: u8 = 39;
    type Key = ();

    fn key(&self) {}
}

// Key space 3: the signing keys, with their private keys encrypted (a single row). Written at
// initialization and on every key change.

impl Record for Keyring {
    const TAG: u8 = 3;
    type Key = ();

    fn key(&self) {}
}

// Key space 29: the CAs, with their private keys encrypted (a single row). Absent until a node
// needs a CA.

impl Record for CaRing {
    const TAG: u8 = 29;
    type Key = ();

    fn key(&self) {}
}

// Key space 10: the cluster time of the last entry (a single row). The time decreases only during a
// clock recovery, in which an operator resets a cluster time that is too far ahead.

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ClusterTime {
    pub(crate) last_at: Timestamp,
    /// The number of clock recoveries so far.
    pub(crate) recoveries: u16,
    /// The log index of the last clock recovery, or 0.
    pub(crate) recovery_index: LogIndex,
    /// The index of the last `ConfirmArchive` entry.
    #[serde(with = "Since::<24>")]
    pub(crate) confirmed_index: Option<LogIndex>,
}

impl Record for ClusterTime {
    const TAG: u8 = 10;
    type Key = ();

    fn key(&self) {}
}

// Key space 9: retired nodes, keyed by node ID. Written when a node is removed, and never deleted.

/// A removed node, whose ID cannot be reused.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct RetiredNode {
    pub(crate) node_id: NodeId,
    pub(crate) store_uuid: StoreUuid,
}

impl Record for RetiredNode {
    const TAG: u8 = 9;
    type Key = NodeId;

    fn key(&self) -> NodeId {
        self.node_id
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::assert_key_order;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn retired_nodes_sort_by_id(a: u64, b: u64) {
            assert_key_order::<RetiredNode>(a, b);
        }
    }
}
