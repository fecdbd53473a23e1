//! The Curfew cluster under test, with default settings.

use super::options::BenchOptions;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use std::net::SocketAddr;
use std::ops::Deref;

/// A running cluster. Dropping it removes its data, so that a run does not fill the disk.
#[derive(Debug)]
pub(crate) struct Nodes(TestCluster);

impl Nodes {
    pub(crate) fn form(options: &BenchOptions, count: u64) -> Self {
        Self(TestCluster::formed_as(plan(options, count)))
    }

    pub(crate) fn form_with_redis_listener(options: &BenchOptions, count: u64) -> Self {
        Self(TestCluster::formed_as(plan(options, count).redis(&[])))
    }

    pub(crate) fn form_with_backups(options: &BenchOptions, count: u64, destination: &str) -> Self {
        let cluster = TestCluster::planned(plan(options, count).redis(&[]));
        (1..=count).for_each(|id| cluster.sets(id, "CURFEW__BACKUP__DIRECTORY", destination));
        cluster.start_all();
        cluster.all_fresh();
        Self(cluster)
    }

    pub(crate) fn form_with_settings(options: &BenchOptions, count: u64, toml: &str) -> Self {
        Self(TestCluster::formed_as(plan(options, count).settings(toml)))
    }

    pub(crate) fn form_behind_relays(options: &BenchOptions, count: u64) -> Self {
        Self(TestCluster::formed_as(plan(options, count).behind_relays()))
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.running().into_iter().map(|id| self.pid(id)).collect()
    }

    pub(crate) fn leader_api(&self) -> SocketAddr {
        api(self, self.wait_leader())
    }

    pub(crate) fn follower_api(&self) -> SocketAddr {
        api(self, self.a_follower())
    }

    pub(crate) fn url(&self, id: u64) -> String {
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
            // The script cleans up any leftovers.
            let _ = std::fs::remove_dir_all(self.data_dir(id));
        }
    }
}

pub(crate) fn api(cluster: &TestCluster, id: u64) -> SocketAddr {
    let address = cluster.api(id).parse();
    address.expect("the harness gives addresses in numbers")
}

fn plan(options: &BenchOptions, count: u64) -> ClusterPlan {
    ClusterPlan::new("bench", count)
        .production_timers()
        .released(&options.node)
        .under(&options.dir)
}
