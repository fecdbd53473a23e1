//! Measures the memory usage and restart time of one node with many sessions.

use crate::BenchError;
use crate::cluster::BenchCluster;
use crate::populated_node::{PopulatedNode, idle_memory_bytes};
use crate::progress::format_thousands;
use crate::report_line::{ReportLine, Unit};
use crate::requests::NodeApi;
use crate::rounds::Bench;
use crate::session_store::{DATA_BYTES, SessionStore};

/// The default `visitors_max`, which applies because the stored sessions are anonymous.
const ANONYMOUS_SESSIONS_MAX: u64 = 1_000_000;

pub(super) fn measure_restart(
    bench: &Bench<'_>,
    node: &PopulatedNode,
) -> Result<Vec<ReportLine>, BenchError> {
    let rounds = 0..bench.options.rounds();
    let times_ms = rounds.map(|_| node.restart_ms()).collect();
    let api = NodeApi {
        address: node.nodes.leader_api(),
        key: node.nodes.root_key(),
    };
    // Verify that the sessions survived the restarts.
    api.fetch_jwts(&node.sample)?;
    let sessions = format_thousands(bench.options.sessions());
    let label = format!("Time to restart a node that holds {sessions} sessions");
    Ok(vec![ReportLine::new(label, Unit::Milliseconds, times_ms)])
}

pub(super) fn measure_memory(
    bench: &Bench<'_>,
    node: &PopulatedNode,
) -> Result<Vec<ReportLine>, BenchError> {
    let sessions = bench.options.sessions();
    let with_data = sessions.min(ANONYMOUS_SESSIONS_MAX);
    Ok(vec![
        ReportLine::new(
            format!(
                "Memory per login, including its idempotency record: {} logins",
                format_thousands(sessions)
            ),
            Unit::Bytes,
            vec![node.bytes_per_session],
        ),
        ReportLine::new(
            format!(
                "Memory per stored session with {DATA_BYTES} bytes of data: {} sessions",
                format_thousands(with_data)
            ),
            Unit::Bytes,
            vec![bytes_per_session_with_data(bench, with_data)?],
        ),
    ])
}

fn bytes_per_session_with_data(bench: &Bench<'_>, sessions: u64) -> Result<f64, BenchError> {
    let nodes = BenchCluster::launch_with_redis(bench.options, 1);
    let empty_bytes = idle_memory_bytes(&nodes)?;
    let store = SessionStore {
        address: nodes.redis(1),
        password: nodes.root_key(),
        sessions,
        data_bytes: DATA_BYTES,
    };
    store.fill()?;
    Ok((idle_memory_bytes(&nodes)? - empty_bytes) / sessions as f64)
}
