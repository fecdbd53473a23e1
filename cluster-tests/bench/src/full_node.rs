//! A node preloaded with sessions. Benchmarks share it because loading takes a minute.

use super::NoFigure;
use super::nodes::Nodes;
use super::progress::grouped;
use super::requests::{Credentials, NodeApi};
use super::rounds::Bench;
use crate::machine::usage::{resident_bytes, wait_until_idle};
use cluster_tests::rng::Rng;

const SAMPLE: u64 = 20_000;

#[derive(Debug)]
pub(crate) struct FullNode {
    pub(crate) nodes: Nodes,
    /// A shuffled, evenly distributed sample of the sessions.
    pub(crate) sample: Vec<Credentials>,
    /// Measured before any session was used.
    pub(crate) bytes_per_session: f64,
}

impl FullNode {
    pub(crate) fn start(bench: &Bench<'_>) -> Result<Self, NoFigure> {
        let (nodes, sessions) = (Nodes::form(bench.options, 1), bench.options.sessions());
        let message = format!("  starting {} sessions", grouped(sessions));
        bench.progress.say(&message);
        let api = NodeApi {
            at: nodes.leader_api(),
            key: nodes.root_key(),
        };
        let empty_bytes = idle_memory_bytes(&nodes)?;
        let mut sample = api.start_sessions("user", sessions, SAMPLE)?;
        let bytes_per_session = (idle_memory_bytes(&nodes)? - empty_bytes) / sessions as f64;
        Rng::from_seed(1).shuffle(&mut sample);
        Ok(Self {
            nodes,
            sample,
            bytes_per_session,
        })
    }
}

/// Waits for the node to become idle, and returns its resident memory.
pub(crate) fn idle_memory_bytes(nodes: &Nodes) -> Result<f64, NoFigure> {
    wait_until_idle(&nodes.pids());
    let bytes = resident_bytes(nodes.pid(1));
    Ok(bytes.ok_or(NoFigure::because("the system reports no resident memory"))? as f64)
}
