//! The Curfew cluster under test, with default settings.

use super::options::BenchOptions;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use std::net::SocketAddr;
use std::ops::Deref;

/// A running cluster. Dropping it removes its data, so that a run does not fill the disk.
#[derive(Debug)]
pub(crate) struct BenchCluster(TestCluster);

impl BenchCluster {
    pub(crate) fn launch(options: &BenchOptions, count: u64) -> Self {
        Self(TestCluster::launch_with(plan(options, count)))
    }

    pub(crate) fn launch_with_redis(options: &BenchOptions, count: u64) -> Self {
        Self(TestCluster::launch_with(plan(options, count).redis(&[])))
    }

    pub(crate) fn launch_with_backups(
        options: &BenchOptions,
        count: u64,
        destination: &str,
    ) -> Self {
        let cluster = TestCluster::prepare(plan(options, count).redis(&[]));
        (1..=count).for_each(|id| cluster.set_env(id, "CURFEW__BACKUP__DIRECTORY", destination));
        cluster.start_all();
        cluster.wait_all_fresh();
        Self(cluster)
    }

    pub(crate) fn launch_with_settings(options: &BenchOptions, count: u64, toml: &str) -> Self {
        Self(TestCluster::launch_with(
            plan(options, count).settings(toml),
        ))
    }

    /// Launches one node, and prepares a second one that can join it.
    pub(crate) fn launch_with_spare(options: &BenchOptions, settings: &[&str]) -> Self {
        let plan = plan(options, 1).spares(1);
        let plan = settings.iter().copied().fold(plan, ClusterPlan::settings);
        Self(TestCluster::launch_with(plan))
    }

    pub(crate) fn launch_behind_relays(options: &BenchOptions, count: u64) -> Self {
        Self(TestCluster::launch_with(
            plan(options, count).behind_relays(),
        ))
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.running().into_iter().map(|id| self.pid(id)).collect()
    }

    pub(crate) fn leader_api(&self) -> SocketAddr {
        api_address(self, self.wait_leader())
    }

    /// Returns the IDs of the running nodes, starting with the leader.
    pub(crate) fn leader_first(&self) -> Vec<u64> {
        let leader = self.wait_leader();
        let mut ids = self.running();
        ids.sort_by_key(|id| *id != leader);
        ids
    }

    pub(crate) fn url(&self, id: u64) -> String {
        format!("http://{}", self.api(id))
    }
}

impl Deref for BenchCluster {
    type Target = TestCluster;

    fn deref(&self) -> &TestCluster {
        &self.0
    }
}

impl Drop for BenchCluster {
    fn drop(&mut self) {
        for id in self.running() {
            self.kill(id);
            // The script cleans up any leftovers.
            let _ = std::fs::remove_dir_all(self.data_dir(id));
        }
    }
}

pub(crate) fn api_address(cluster: &TestCluster, id: u64) -> SocketAddr {
    let address = cluster.api(id).parse();
    address.expect("the harness uses IP addresses")
}

fn plan(options: &BenchOptions, count: u64) -> ClusterPlan {
    ClusterPlan::new("bench", count)
        .production_timers()
        .release_binary(&options.node)
        .parent_dir(&options.dir)
}
