//! The cluster that this machine previously belonged to, according to other nodes.
//!
//! A data directory may be empty because its volume was not mounted or its data was lost. After a
//! restore or a recovery, the old cluster may also be running alongside the new one. Both then
//! accept the same sessions, and neither receives the other's revocations.

use super::wire::Hello;
use curfew_model::domain::{ClusterId, NodeId};
use curfew_platform::clock::BootTime;
use parking_lot::Mutex;
use std::fmt;

/// How long another cluster is reported after it was last seen. A running cluster is seen more
/// often than this.
const REPORT_DURATION_MS: u64 = 15_000;

/// Which of two clusters was replaced by the other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OldCluster {
    /// This node's cluster.
    This,
    /// The other cluster.
    Other,
    /// Neither cluster is known to descend from the other.
    Unknown,
}

/// A second cluster that is running with the same cluster secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OtherCluster {
    /// The ID of this node's cluster.
    pub local: ClusterId,
    /// The ID of the other cluster.
    pub other: ClusterId,
    /// Which of the two clusters was replaced.
    pub old: OldCluster,
}

/// The first sentence is the title of a finding, and the rest is the remedy.
impl fmt::Display for OtherCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { local, other, old } = self;
        match old {
            OldCluster::This => write!(
                f,
                "this cluster, {local}, is the old one, and {other} was restored from it"
            ),
            OldCluster::Other => write!(
                f,
                "cluster {other} is the old one, and this cluster, {local}, replaces it"
            ),
            OldCluster::Unknown => write!(
                f,
                "this cluster, {local}, and {other} have the same cluster secret, and neither is known to replace the other"
            ),
        }?;
        f.write_str(
            ". Stop the nodes of the cluster that you no longer use. If both have served \
             applications, each lacks the other's revocations, so read \"Two clusters are running\" \
             in docs/run/disaster-recovery.md before you erase a disk",
        )
    }
}

/// A member of another cluster that has connected to this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ForeignMember {
    pub(crate) cluster: ClusterId,
    pub(crate) node_id: NodeId,
}

/// Evidence of an existing cluster, collected from handshakes.
#[derive(Default)]
pub(crate) struct FormerCluster {
    inbound_member: Mutex<Option<ForeignMember>>,
    existing_cluster: Mutex<Option<ClusterId>>,
    /// The other cluster that was seen most recently, and when.
    other_cluster: Mutex<Option<(BootTime, OtherCluster)>>,
}

impl FormerCluster {
    /// Records an inbound connection. Members only dial other members, so this node must have been
    /// one. The peer is not authenticated, because a node that lost its data also lost the cluster
    /// secret.
    pub(crate) fn record_inbound(&self, hello: &Hello) {
        if let Some(cluster) = formed_cluster_id(hello) {
            *self.inbound_member.lock() = Some(ForeignMember {
                cluster,
                node_id: hello.node_id,
            });
        }
    }

    /// Records a connection with a node that proved it has the cluster secret.
    pub(crate) fn record_authenticated(&self, hello: &Hello) {
        if let Some(cluster) = formed_cluster_id(hello) {
            *self.existing_cluster.lock() = Some(cluster);
        }
    }

    pub(crate) fn record_other_cluster(&self, other: OtherCluster, now: BootTime) {
        *self.other_cluster.lock() = Some((now, other));
    }

    pub(crate) fn recent_other_cluster(&self, now: BootTime) -> Option<OtherCluster> {
        let (seen_at, other) = (*self.other_cluster.lock())?;
        (now.ms_since(seen_at) < REPORT_DURATION_MS).then_some(other)
    }

    pub(crate) fn inbound_member(&self) -> Option<ForeignMember> {
        *self.inbound_member.lock()
    }

    pub(crate) fn existing_cluster(&self) -> Option<ClusterId> {
        *self.existing_cluster.lock()
    }
}

/// Returns the peer's cluster ID, unless that cluster is still forming.
fn formed_cluster_id(hello: &Hello) -> Option<ClusterId> {
    hello.cluster.filter(|_| !hello.members.is_empty())
}
