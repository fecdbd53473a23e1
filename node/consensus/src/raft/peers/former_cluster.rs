//! The cluster that this machine previously belonged to, according to other nodes.
//!
//! A data directory may be empty because its volume was not mounted or its data was lost. After a
//! restore or a recovery, the old cluster may also be running alongside the new one. Both then
//! accept the same sessions, and neither receives the other's revocations.

use super::wire::Hello;
use curfew_model::domain::{ClusterId, NodeId};
use curfew_platform::clock::BootTime;
use std::fmt;
use std::sync::{Mutex, PoisonError};

/// How long another cluster is reported after it was last seen. A running cluster is seen more
/// often than this.
const REPORTED_MS: u64 = 15_000;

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
    pub own: ClusterId,
    /// The ID of the other cluster.
    pub other: ClusterId,
    /// Which of the two clusters was replaced.
    pub old: OldCluster,
}

/// The first sentence is the title of a finding, and the rest is the remedy.
impl fmt::Display for OtherCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { own, other, old } = self;
        match old {
            OldCluster::This => write!(
                f,
                "this cluster, {own}, is the old one, and {other} was restored from it"
            ),
            OldCluster::Other => write!(
                f,
                "cluster {other} is the old one, and this cluster, {own}, replaces it"
            ),
            OldCluster::Unknown => write!(
                f,
                "of this cluster, {own}, and {other}, the old one has the lower log index"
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
    caller: Mutex<Option<ForeignMember>>,
    answered: Mutex<Option<ClusterId>>,
    /// The other cluster that was seen most recently, and when.
    meeting: Mutex<Option<(BootTime, OtherCluster)>>,
}

impl FormerCluster {
    /// Records an inbound connection. Members only dial other members, so this node must have been
    /// one. The peer is not authenticated, because a node that lost its data also lost the cluster
    /// secret.
    pub(crate) fn note_caller(&self, hello: &Hello) {
        if let Some(cluster) = cluster_of(hello) {
            *lock(&self.caller) = Some(ForeignMember {
                cluster,
                node_id: hello.node_id,
            });
        }
    }

    /// Records an outbound connection to a node that proved it has the cluster secret.
    pub(crate) fn note_answer(&self, hello: &Hello) {
        if let Some(cluster) = cluster_of(hello) {
            *lock(&self.answered) = Some(cluster);
        }
    }

    pub(crate) fn note_meeting(&self, other: OtherCluster, now: BootTime) {
        *lock(&self.meeting) = Some((now, other));
    }

    pub(crate) fn recent_meeting(&self, now: BootTime) -> Option<OtherCluster> {
        let (at, other) = (*lock(&self.meeting))?;
        (now.ms_since(at) < REPORTED_MS).then_some(other)
    }

    pub(crate) fn caller(&self) -> Option<ForeignMember> {
        *lock(&self.caller)
    }

    pub(crate) fn answered(&self) -> Option<ClusterId> {
        *lock(&self.answered)
    }
}

/// Returns the peer's cluster ID, unless that cluster is still forming.
fn cluster_of(hello: &Hello) -> Option<ClusterId> {
    hello.cluster.filter(|_| !hello.members.is_empty())
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
