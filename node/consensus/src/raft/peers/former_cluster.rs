//! The cluster that this machine previously belonged to, according to other nodes.
//!
//! A data directory may be empty because its volume was not mounted or its data was lost. After a
//! restore or a recovery, the old cluster may also be running alongside the new one. Both then
//! accept the same sessions, and neither receives the other's revocations.

use super::wire::Hello;
use curfew_model::domain::{ClusterId, NodeId};
use curfew_platform::clock::BootTime;
use std::sync::{Mutex, PoisonError};

/// How long a meeting of two clusters is reported, milliseconds. The old members connect more often.
const REPORTED_MS: u64 = 15_000;

/// A member of another cluster that has connected to this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ForeignMember {
    pub(crate) cluster: ClusterId,
    pub(crate) node_id: NodeId,
}

/// What this node has heard of the cluster.
#[derive(Default)]
pub(crate) struct FormerCluster {
    caller: Mutex<Option<ForeignMember>>,
    answered: Mutex<Option<ClusterId>>,
    /// The last meeting with another cluster: when it was, and the text for the operator.
    meeting: Mutex<Option<(BootTime, String)>>,
}

impl FormerCluster {
    /// Notes a node that has connected to this one. Members connect only to members, so this node
    /// was one. The caller has not proven itself: a node that has lost its data has also lost the
    /// cluster secret.
    pub(crate) fn note_caller(&self, hello: &Hello) {
        if let Some(cluster) = cluster_of(hello) {
            *lock(&self.caller) = Some(ForeignMember {
                cluster,
                node_id: hello.node_id,
            });
        }
    }

    /// Notes a node to which this one has connected, and which has proven that it has the cluster
    /// secret.
    pub(crate) fn note_answer(&self, hello: &Hello) {
        if let Some(cluster) = cluster_of(hello) {
            *lock(&self.answered) = Some(cluster);
        }
    }

    /// Notes a peer that has proven that it has the cluster secret, if it is of another cluster.
    pub(crate) fn note_meeting(&self, mine: &Hello, theirs: &Hello, now: BootTime) {
        if let (Some(own), Some(other)) = (mine.cluster, theirs.cluster)
            && own != other
        {
            let why = format!(
                "node {} is running in cluster {other}, but this node is in cluster {own}; stop \
                 the nodes of the old cluster. After a restore or a recovery, the old cluster is \
                 the one with the lower log index. If the old cluster was healthy, the new one \
                 may lack its revocations: read \"Undo a recovery\" in docs/run/failed-entry.md \
                 before you erase a disk",
                theirs.node_id
            );
            *lock(&self.meeting) = Some((now, why));
        }
    }

    /// What is wrong and what to do, if this node has met another cluster recently.
    pub(crate) fn recent_meeting(&self, now: BootTime) -> Option<String> {
        let (at, why) = lock(&self.meeting).clone()?;
        (now.ms_since(at) < REPORTED_MS).then_some(why)
    }

    pub(crate) fn caller(&self) -> Option<ForeignMember> {
        *lock(&self.caller)
    }

    pub(crate) fn answered(&self) -> Option<ClusterId> {
        *lock(&self.answered)
    }
}

/// The cluster of a member. A node that is forming a cluster knows no members yet.
fn cluster_of(hello: &Hello) -> Option<ClusterId> {
    hello.cluster.filter(|_| !hello.members.is_empty())
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
