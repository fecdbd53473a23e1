//! Measures the memory usage and restart time of one node with many sessions.

use crate::NoFigure;
use crate::full_node::{FullNode, idle_memory_bytes};
use crate::line::{Line, Unit};
use crate::nodes::Nodes;
use crate::progress::grouped;
use crate::requests::NodeApi;
use crate::rounds::{Bench, ms_since};
use crate::session_store::{DATA_BYTES, SessionStore};
use cluster_tests::clock::now_us;
use cluster_tests::facts::wait_for;

/// The default `visitors_max`, which applies because the stored sessions are anonymous.
const VISITORS_MAX: u64 = 1_000_000;

pub(super) fn restart(bench: &Bench<'_>, node: &FullNode) -> Result<Vec<Line>, NoFigure> {
    let rounds = 0..bench.options.rounds();
    let times_ms = rounds.map(|_| restart_ms(&node.nodes)).collect();
    let api = NodeApi {
        at: node.nodes.leader_api(),
        key: node.nodes.root_key(),
    };
    // Verify that the sessions survived the restarts.
    api.current_jwts(&node.sample)?;
    let sessions = grouped(bench.options.sessions());
    let what = format!("Restart of a node with {sessions} sessions, until it is ready");
    Ok(vec![Line::new(what, Unit::Milliseconds, times_ms)])
}

pub(super) fn memory(bench: &Bench<'_>, node: &FullNode) -> Result<Vec<Line>, NoFigure> {
    let sessions = bench.options.sessions();
    let with_data = sessions.min(VISITORS_MAX);
    Ok(vec![
        Line::new(
            format!("Memory of one of {} sessions", grouped(sessions)),
            Unit::Bytes,
            vec![node.bytes_per_session],
        ),
        Line::new(
            format!(
                "Memory of one of {} sessions with {DATA_BYTES} bytes of data",
                grouped(with_data)
            ),
            Unit::Bytes,
            vec![bytes_per_session_with_data(bench, with_data)?],
        ),
    ])
}

fn restart_ms(nodes: &Nodes) -> f64 {
    nodes.terminate(1);
    let began_us = now_us();
    nodes.start(1);
    wait_for("a ready node", || {
        nodes.readyz(1).filter(|it| it.status == 200)
    });
    ms_since(began_us)
}

fn bytes_per_session_with_data(bench: &Bench<'_>, sessions: u64) -> Result<f64, NoFigure> {
    let nodes = Nodes::form_with_redis_listener(bench.options, 1);
    let empty_bytes = idle_memory_bytes(&nodes)?;
    let store = SessionStore {
        at: nodes.redis(1),
        password: nodes.root_key(),
        sessions,
        data_bytes: DATA_BYTES,
    };
    store.fill()?;
    Ok((idle_memory_bytes(&nodes)? - empty_bytes) / sessions as f64)
}
