//! The rows about the cluster: its identity, its time, its settings and its signing keys.

use crate::table::Record;
use curfew_model::codec::{LevelNumber, Since};
use curfew_model::domain::{
    CaRing, ClusterId, JwtTyp, Keyring, LogIndex, NodeId, PolicyInForce, StoreUuid, Timestamp,
};
use serde::{Deserialize, Serialize};

// Key space 1: the identity of the cluster. It has one row, without a key. Written by the first
// command, and when the format level rises.

/// The facts that the first command of a cluster sets. Only the format level rises later.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterFacts {
    /// The id of the cluster.
    pub cluster_id: ClusterId,
    /// `iss` of every JWT, until the issuer is changed (`Issuers`).
    pub(crate) issuer: String,
    /// `aud` of a JWT whose session names none.
    pub default_audience: String,
    /// The highest format level that entries and rows may have. Clusters that have never raised it
    /// have 1.
    #[serde(with = "LevelNumber")]
    pub format_level: u32,
    /// The clusters that this one replaces; see [`Lineage`](crate::Lineage).
    #[serde(with = "Since::<23>")]
    pub(crate) ancestors: Vec<(ClusterId, LogIndex)>,
    /// Whether this cluster is a restore drill, which replaces nothing and writes no backups.
    #[serde(with = "Since::<23>")]
    pub(crate) is_drill: bool,
}

impl Record for ClusterFacts {
    const TAG: u8 = 1;
    type Key = ();

    fn key(&self) {}
}

// Key space 2: the policy. It has one row, without a key. Written by the first command, replaced by
// every change of the policy.

impl Record for PolicyInForce {
    const TAG: u8 = 2;
    type Key = ();

    fn key(&self) {}
}

// Key space 16: the issuer, if it was ever changed. It has one row, without a key. Before the first
// change, the issuer is in the row of the cluster.

/// The current issuer of JWTs and the earlier ones.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Issuers {
    /// `iss` of every new JWT.
    pub(crate) present: String,
    /// Earlier issuers, the latest last. Their JWTs expire, or end with the keys that signed them.
    pub(crate) earlier: Vec<String>,
}

impl Record for Issuers {
    const TAG: u8 = 16;
    type Key = ();

    fn key(&self) {}
}

// Key space 17: the type of the JWTs, if it was ever changed. It has one row, without a key. Before
// the first change, the type is `at+jwt`.

impl Record for JwtTyp {
    const TAG: u8 = 17;
    type Key = ();

    fn key(&self) {}
}

// Key space 21: the bound on the bytes of all sessions. It has one row, without a key. Without the
// row there is no bound. Earlier releases apply entries without a bound. They cannot read this row,
// so they refuse the state.

/// The bound on the bytes of all sessions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct BytesBound {
    /// How many bytes a session may have on average when there are `sessions_max`.
    pub(crate) average: u64,
}

impl Record for BytesBound {
    const TAG: u8 = 21;
    type Key = ();

    fn key(&self) {}
}

// Key space 3: the signing keys, with encrypted private keys. It has one row, without a key.
// Written by the first command, replaced by every change of the keys.

impl Record for Keyring {
    const TAG: u8 = 3;
    type Key = ();

    fn key(&self) {}
}

// Key space 29: the CAs, with encrypted private keys. It has one row, without a key, from the time
// when a node needs a CA.

impl Record for CaRing {
    const TAG: u8 = 29;
    type Key = ();

    fn key(&self) {}
}

// Key space 10: the cluster time of the last entry. It has one row, without a key. The time only
// rises, unless an operator sets it back.

/// The cluster time, and how often it was set back.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ClusterTime {
    pub(crate) last_at: Timestamp,
    /// How often cluster time was set back.
    pub(crate) recoveries: u16,
    /// The index of the entry that last set it back; 0 if none did.
    pub(crate) recovered_by: LogIndex,
}

impl Record for ClusterTime {
    const TAG: u8 = 10;
    type Key = ();

    fn key(&self) {}
}

// Key space 9: retired node ids. Key: the id of the node. Written when a node is removed, never
// deleted.

/// A node id that cannot be used again.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct RetiredNode {
    pub(crate) node_id: NodeId,
    /// The store that used the id.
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
    use crate::table::assert_order;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn retired_nodes_sort_by_their_id(one: u64, other: u64) {
            assert_order::<RetiredNode>(one, other);
        }
    }
}
