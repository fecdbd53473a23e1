//! The ways in which an application's node can fail.

use crate::faults::Silence;
use cluster_tests::clock;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::wait_until;
use serde_json::json;
use std::time::Duration;

/// Pausing the node first ensures that each browser has a command in flight.
const LAST_TIMESTAMP: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// SIGTERM.
    Restart,
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Pause,
    /// The node is partitioned from the other nodes, but clients can still reach it.
    Cut,
    /// SIGKILL, after which connection attempts time out.
    Gone,
}

impl Fault {
    /// Drop the result before calling [`Self::recover`].
    pub(super) fn begin(self, cluster: &TestCluster, node: u64) -> Option<[Silence; 2]> {
        match self {
            Self::Restart => assert!(cluster.terminate(node).success()),
            Self::Kill | Self::Gone => {
                cluster.pause(node);
                clock::park(LAST_TIMESTAMP);
                cluster.kill(node);
            }
            Self::Pause => cluster.pause(node),
            Self::Cut => cluster.cut_off(node),
        }
        (self == Self::Gone).then(|| [cluster.sentinel(node), cluster.redis(node)].map(Silence::at))
    }

    pub(super) fn end(self, cluster: &TestCluster, node: u64) {
        match self {
            Self::Restart | Self::Kill | Self::Gone => cluster.start(node),
            Self::Pause => cluster.resume(node),
            Self::Cut => cluster.heal(),
        }
        cluster.all_fresh();
    }
}

/// The node's Raft role when it fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Leader,
    Follower,
}

impl Role {
    pub(super) fn give_to(self, cluster: &TestCluster, node: u64) {
        let leader = match self {
            Self::Leader => node,
            Self::Follower => node % 3 + 1,
        };
        let (path, body) = (
            "/admin/v1/cluster/leader/transfer",
            json!({"node_id": leader}),
        );
        wait_until(&format!("node {leader} leads"), || {
            if cluster.all_fresh() == leader {
                return Ok(());
            }
            let client = cluster.client("interop");
            let answer = client.ask_admin(node, "POST", path, Some(&body));
            Err(format!("{answer:?}"))
        });
    }
}
