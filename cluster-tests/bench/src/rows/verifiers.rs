//! Uses `curfew bench revocation` to measure how long an acknowledged revocation takes to reach all
//! verifiers. The peer is the same number of bare sockets.

use crate::line::{Line, Unit};
use crate::nodes::Nodes;
use crate::peers::sockets;
use crate::progress::grouped;
use crate::rounds::{Bench, Side};
use crate::{NoFigure, revocations};

const NODES: u64 = 3;
/// Lengthens each trial to compensate for the low revocation rate.
const TURN_FACTOR: u64 = 2;

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<Line>, NoFigure> {
    let verifiers = bench.options.size(1_000, 100);
    let nodes = Nodes::form(bench.options, NODES);
    let rounds = bench.alternate("bare sockets", &nodes.pids(), |turn| {
        let seconds = turn.seconds * TURN_FACTOR;
        match turn.side {
            Side::Curfew => revocations::run(bench.options, &nodes, verifiers, seconds),
            Side::Peer => {
                let messages = seconds * revocations::PER_SECOND;
                sockets::run(verifiers as usize, NODES as usize, messages)
            }
        }
    })?;
    let verifiers = grouped(verifiers);
    let what = format!(
        "From an acknowledged revocation until the last of {verifiers} verifiers refuses, p50"
    );
    Ok(vec![
        rounds.line(&what, Unit::Milliseconds, |it| it.p50_ms),
        rounds.line(
            "The same, the slowest of a round",
            Unit::Milliseconds,
            |it| it.max_ms,
        ),
    ])
}
