//! The ways in which an application's node can fail.

use crate::faults::BlackHole;
use cluster_tests::clock;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::wait_until;
use serde_json::json;
use std::time::Duration;

/// Pausing the node first ensures that each browser has a command in flight.
const PAUSE_BEFORE_KILL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// SIGTERM.
    Restart,
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Pause,
    /// The node is partitioned from the other nodes, but clients can still reach it.
    Partition,
    /// SIGKILL, after which connection attempts time out.
    Unreachable,
}

impl Fault {
    /// Drop the result before calling [`Self::recover`].
    pub(super) fn inject(self, cluster: &TestCluster, node: u64) -> Option<[BlackHole; 2]> {
        match self {
            Self::Restart => assert!(cluster.terminate(node).success()),
            Self::Kill | Self::Unreachable => {
                cluster.pause(node);
                clock::sleep(PAUSE_BEFORE_KILL);
                cluster.kill(node);
            }
            Self::Pause => cluster.pause(node),
            Self::Partition => cluster.isolate(node),
        }
        (self == Self::Unreachable)
            .then(|| [cluster.sentinel(node), cluster.redis(node)].map(BlackHole::bind))
    }

    pub(super) fn recover(self, cluster: &TestCluster, node: u64) {
        match self {
            Self::Restart | Self::Kill | Self::Unreachable => cluster.start(node),
            Self::Pause => cluster.resume(node),
            Self::Partition => cluster.heal(),
        }
        cluster.wait_all_fresh();
    }
}

/// The node's Raft role when it fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Leader,
    Follower,
}

impl Role {
    pub(super) fn assign(self, cluster: &TestCluster, node: u64) {
        let leader = match self {
            Self::Leader => node,
            Self::Follower => node % 3 + 1,
        };
        let path = "/admin/v1/cluster/leader/transfer";
        let body = json!({"node_id": leader});
        wait_until(&format!("node {leader} leads"), || {
            if cluster.wait_all_fresh() == leader {
                return Ok(());
            }
            let client = cluster.client("interop");
            let response = client.admin_request(node, "POST", path, Some(&body));
            Err(format!("{response:?}"))
        });
    }
}
