//! Uses `curfew bench revocation` to measure how long an acknowledged revocation takes to reach all
//! verifiers. The peer is the same number of bare sockets.

use crate::cluster::BenchCluster;
use crate::peers::sockets;
use crate::progress::format_thousands;
use crate::report_line::{ReportLine, Unit};
use crate::rounds::{Bench, Side};
use crate::{BenchError, revocations};

const NODES: u64 = 3;
/// Lengthens each trial to compensate for the low revocation rate.
const DURATION_FACTOR: u64 = 2;

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let verifiers = bench.options.size(1_000, 100);
    let nodes = BenchCluster::launch(bench.options, NODES);
    let rounds = bench.alternate("Raw sockets", &nodes.pids(), |trial| {
        let seconds = trial.seconds * DURATION_FACTOR;
        match trial.side {
            Side::Curfew => revocations::run(bench.options, &nodes, verifiers, seconds),
            Side::Peer => {
                let messages = seconds * revocations::PER_SECOND;
                sockets::run(verifiers as usize, NODES as usize, messages)
            }
        }
    })?;
    let verifiers = format_thousands(verifiers);
    let label = format!(
        "Time from the acknowledgment until all {verifiers} verifiers reject the JWT (median)"
    );
    Ok(vec![
        rounds.line(&label, Unit::Milliseconds, |latency| latency.p50_ms),
        rounds.line(
            "The same time (slowest in a round)",
            Unit::Milliseconds,
            |latency| latency.max_ms,
        ),
    ])
}
