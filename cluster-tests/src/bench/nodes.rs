//! Curfew's side of a comparison: a cluster of the measured program, with its default settings.

use super::options::BenchOptions;
use crate::cluster::{ClusterPlan, TestCluster};
use crate::mock::ALLOW_LOOPBACK;
use std::net::SocketAddr;
use std::ops::Deref;

/// A running cluster. Dropping it removes its data, so that a run does not fill the disk.
#[derive(Debug)]
pub(super) struct Nodes(TestCluster);

impl Nodes {
    pub(super) fn form(options: &BenchOptions, count: u64) -> Self {
        Self(TestCluster::formed_as(plan(options, count)))
    }

    pub(super) fn form_with_redis_listener(options: &BenchOptions, count: u64) -> Self {
        Self(TestCluster::formed_as(plan(options, count).redis(&[])))
    }

    pub(super) fn form_calling_loopback(options: &BenchOptions, count: u64) -> Self {
        Self(TestCluster::formed_as(
            plan(options, count).settings(ALLOW_LOOPBACK),
        ))
    }

    pub(super) fn form_behind_relays(options: &BenchOptions, count: u64) -> Self {
        Self(TestCluster::formed_as(plan(options, count).behind_relays()))
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.running().into_iter().map(|id| self.pid(id)).collect()
    }

    pub(super) fn leader_api(&self) -> SocketAddr {
        api(self, self.wait_leader())
    }

    pub(super) fn follower_api(&self) -> SocketAddr {
        api(self, self.a_follower())
    }

    pub(super) fn url(&self, id: u64) -> String {
        format!("http://{}", self.api(id))
    }
}

impl Deref for Nodes {
    type Target = TestCluster;

    fn deref(&self) -> &TestCluster {
        &self.0
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for id in self.running() {
            self.kill(id);
            // The script removes what remains.
            let _ = std::fs::remove_dir_all(self.data_dir(id));
        }
    }
}

/// The address of a node's `api` listener.
pub(crate) fn api(cluster: &TestCluster, id: u64) -> SocketAddr {
    let address = cluster.api(id).parse();
    address.expect("the harness gives addresses in numbers")
}

fn plan(options: &BenchOptions, count: u64) -> ClusterPlan {
    ClusterPlan::new("bench", count)
        .released(&options.node)
        .under(&options.dir)
}
