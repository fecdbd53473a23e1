//! A node preloaded with sessions. Benchmarks share it because loading takes a minute.

use super::BenchError;
use super::cluster::BenchCluster;
use super::progress::format_thousands;
use super::requests::{Credentials, NodeApi};
use super::rounds::{Bench, ms_since};
use crate::machine::procfs::{resident_bytes, wait_until_idle};
use cluster_tests::clock::now_us;
use cluster_tests::conditions::wait_for;
use cluster_tests::rng::Rng;

const SAMPLE_SIZE: u64 = 20_000;

#[derive(Debug)]
pub(crate) struct PopulatedNode {
    pub(crate) nodes: BenchCluster,
    /// A shuffled, evenly distributed sample of the sessions.
    pub(crate) sample: Vec<Credentials>,
    /// Measured before any session was used.
    pub(crate) bytes_per_session: f64,
}

impl PopulatedNode {
    pub(crate) fn start(bench: &Bench<'_>) -> Result<Self, BenchError> {
        let nodes = BenchCluster::launch(bench.options, 1);
        let sessions = bench.options.sessions();
        let message = format!("  starting {} sessions", format_thousands(sessions));
        bench.progress.print(&message);
        let api = NodeApi {
            address: nodes.leader_api(),
            key: nodes.root_key(),
        };
        let empty_bytes = idle_memory_bytes(&nodes)?;
        let mut sample = api.start_sessions("user", sessions, SAMPLE_SIZE)?;
        let bytes_per_session = (idle_memory_bytes(&nodes)? - empty_bytes) / sessions as f64;
        Rng::from_seed(1).shuffle(&mut sample);
        Ok(Self {
            nodes,
            sample,
            bytes_per_session,
        })
    }

    /// Restarts the node, and returns the time from its start until it is ready.
    pub(crate) fn restart_ms(&self) -> f64 {
        self.nodes.terminate(1);
        let start_us = now_us();
        self.nodes.start(1);
        wait_for("a ready node", || {
            self.nodes
                .readyz(1)
                .filter(|response| response.status == 200)
        });
        ms_since(start_us)
    }
}

/// Waits for the node to become idle, and returns its resident memory.
pub(crate) fn idle_memory_bytes(nodes: &BenchCluster) -> Result<f64, BenchError> {
    wait_until_idle(&nodes.pids());
    let bytes = resident_bytes(nodes.pid(1));
    Ok(bytes.ok_or(BenchError::failed("the system reports no resident memory"))? as f64)
}
