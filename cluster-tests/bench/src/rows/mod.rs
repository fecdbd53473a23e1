//! The benchmarks, each of which produces one or more report lines.

mod authenticate;
mod backup;
mod beside_etcd;
mod express;
mod failover;
mod provider;
mod refresh;
mod regions;
mod size;
mod store;
mod verifier_failover;
mod verifiers;

use super::full_node::FullNode;
use super::line::Line;
use super::options::{BenchOptions, Row};
use super::progress::ProgressPrinter;
use super::report::{BenchReport, RowResult};
use super::rounds::Bench;
use super::wrk::Wrk;
use super::{NoFigure, machine};
use crate::machine::usage::MachineTicks;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Client count for the read and session store benchmarks.
const CLIENTS: u64 = 64;

/// Runs the selected benchmarks, continuing after failures. Prints progress to standard error.
#[must_use]
pub fn measure(options: &BenchOptions) -> BenchReport {
    let progress = ProgressPrinter::begin();
    let bench = Bench { options, progress };
    let mut full_node = None;
    let mut rows = Vec::new();
    for row in options.rows() {
        progress.say(&row.to_string());
        let before = MachineTicks::now();
        let (lines, no_figure) = match catch_panic(|| measure_row(&bench, row, &mut full_node)) {
            Ok(lines) => (lines, None),
            Err(why) => (Vec::new(), Some(why)),
        };
        lines.iter().for_each(|it| progress.say(&it.markdown()));
        no_figure
            .iter()
            .for_each(|it| progress.say(&it.to_string()));
        let is_skipped = matches!(no_figure, Some(NoFigure::Skipped(_)));
        let ticks = MachineTicks::now().zip(before).filter(|_| !is_skipped);
        rows.push(RowResult {
            row,
            lines,
            no_figure,
            steal_percent: ticks.map(|(now, before)| now.steal_percent_since(before)),
        });
    }
    BenchReport {
        machine: machine::describe(&options.dir),
        programs: machine::versions(options),
        driver_commit: options.commit.clone(),
        rounds: options.rounds(),
        is_quick: options.quick,
        rows,
    }
}

fn measure_row(
    bench: &Bench<'_>,
    row: Row,
    full_node: &mut Option<FullNode>,
) -> Result<Vec<Line>, NoFigure> {
    if !matches!(row, Row::Authenticate | Row::Restart | Row::Memory) {
        *full_node = None;
    }
    // Flush earlier logs so that writeback doesn't distort sync latency.
    rustix::fs::sync();
    match row {
        Row::Authenticate => {
            let wrk = Wrk::new(&bench.options.dir, CLIENTS)?;
            authenticate::measure(bench, &wrk, started(bench, full_node)?)
        }
        Row::Restart => size::restart(bench, started(bench, full_node)?),
        Row::Memory => size::memory(bench, started(bench, full_node)?),
        Row::Refresh => refresh::measure(bench),
        Row::Strict => beside_etcd::strict(bench),
        Row::Login => beside_etcd::login(bench),
        Row::Revocation => beside_etcd::revocation(bench),
        Row::Verifiers => verifiers::measure(bench),
        Row::Provider => provider::measure(bench),
        Row::Store => store::measure(bench),
        Row::Archive => backup::archive(bench),
        Row::Restore => backup::restore(bench),
        Row::Express => express::measure(bench),
        Row::Failover => Ok(failover::measure(bench)),
        Row::Regions => regions::measure(bench),
        Row::VerifierFailover => verifier_failover::measure(bench),
    }
}

fn started<'a>(
    bench: &Bench<'_>,
    node: &'a mut Option<FullNode>,
) -> Result<&'a FullNode, NoFigure> {
    match node {
        Some(node) => Ok(node),
        None => Ok(node.insert(FullNode::start(bench)?)),
    }
}

/// Converts a harness panic into an error. The harness has already printed the details.
fn catch_panic<T>(work: impl FnOnce() -> Result<T, NoFigure>) -> Result<T, NoFigure> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let message = panic.downcast_ref::<String>();
        let first_line = message.and_then(|it| it.lines().next());
        Err(NoFigure::because(
            first_line.unwrap_or("the harness gave up"),
        ))
    })
}
