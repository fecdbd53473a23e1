//! Measures the time from killing the leader until another node acknowledges a write.

use crate::cluster::BenchCluster;
use crate::report_line::{ReportLine, Unit};
use crate::rounds::{Bench, ms_since};
use cluster_tests::clock::now_us;

const NODES: u64 = 3;

pub(super) fn measure(bench: &Bench<'_>) -> Vec<ReportLine> {
    let nodes = BenchCluster::launch(bench.options, NODES);
    let kills = bench.options.rounds() * bench.options.size(4, 2);
    let times_ms = (0..kills).map(|_| measure_failover_ms(&nodes)).collect();
    let label =
        format!("Time from killing the leader until the next successful write: {kills} kills");
    vec![ReportLine::new(label, Unit::Milliseconds, times_ms)]
}

fn measure_failover_ms(nodes: &BenchCluster) -> f64 {
    let client = nodes.client("failover");
    let leader = nodes.wait_all_fresh();
    // Write first to reset the followers' election timers, as steady load would.
    client.start_with_retry(leader, "before");
    let killed_us = now_us();
    nodes.kill(leader);
    client.start_with_retry(leader % NODES + 1, "after");
    let time_ms = ms_since(killed_us);
    nodes.start(leader);
    time_ms
}
