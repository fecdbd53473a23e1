//! The benchmarks, each of which produces one or more report lines.

mod actix;
mod authenticate;
mod backup;
mod capacity;
mod etcd_comparison;
mod express;
mod failover;
mod forward_auth;
mod pages;
mod provider;
mod refresh;
mod regions;
mod scale;
mod store;
mod tag;
mod verifier_failover;
mod verifiers;
mod web_application;

use super::options::{BenchOptions, Benchmark};
use super::populated_node::PopulatedNode;
use super::progress::ProgressPrinter;
use super::report::{BenchReport, BenchmarkResult};
use super::report_line::ReportLine;
use super::rounds::Bench;
use super::{BenchError, machine};
use crate::machine::procfs::CpuTicks;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Client count for the read and session store benchmarks.
const CLIENTS: u64 = 64;

/// Runs the selected benchmarks, continuing after failures. Prints progress to standard error.
pub fn measure(options: &BenchOptions) -> BenchReport {
    let progress = ProgressPrinter::start();
    let bench = Bench { options, progress };
    let mut populated_node = None;
    let mut rows = Vec::new();
    for row in options.benchmarks() {
        progress.print(&row.to_string());
        let before = CpuTicks::now();
        let (lines, no_figure) =
            match catch_panic(|| run_benchmark(&bench, row, &mut populated_node)) {
                Ok(lines) => (lines, None),
                Err(error) => (Vec::new(), Some(error)),
            };
        lines
            .iter()
            .for_each(|line| progress.print(&line.to_markdown()));
        no_figure
            .iter()
            .for_each(|error| progress.print(&error.to_string()));
        let is_skipped = matches!(no_figure, Some(BenchError::Skipped(_)));
        let ticks = CpuTicks::now().zip(before).filter(|_| !is_skipped);
        rows.push(BenchmarkResult {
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

fn run_benchmark(
    bench: &Bench<'_>,
    benchmark: Benchmark,
    populated_node: &mut Option<PopulatedNode>,
) -> Result<Vec<ReportLine>, BenchError> {
    if !matches!(
        benchmark,
        Benchmark::Authenticate | Benchmark::Restart | Benchmark::Memory
    ) {
        *populated_node = None;
    }
    // Flush earlier logs so that writeback doesn't distort sync latency.
    rustix::fs::sync();
    match benchmark {
        Benchmark::Steady => etcd_comparison::measure_steady_load(bench),
        Benchmark::Authenticate => {
            authenticate::measure(bench, get_or_start_node(bench, populated_node)?)
        }
        Benchmark::Restart => {
            capacity::measure_restart(bench, get_or_start_node(bench, populated_node)?)
        }
        Benchmark::Memory => {
            capacity::measure_memory(bench, get_or_start_node(bench, populated_node)?)
        }
        Benchmark::Refresh => refresh::measure(bench),
        Benchmark::Strict => etcd_comparison::measure_strict_reads(bench),
        Benchmark::Login => etcd_comparison::measure_login(bench),
        Benchmark::Revocation => etcd_comparison::measure_revocation(bench),
        Benchmark::Watch => etcd_comparison::measure_watch(bench),
        Benchmark::Verifiers => verifiers::measure(bench),
        Benchmark::Provider => provider::measure(bench),
        Benchmark::Tag => tag::measure(bench),
        Benchmark::Store => store::measure(bench),
        Benchmark::Archive => backup::measure_archive(bench),
        Benchmark::Restore => backup::measure_restore(bench),
        Benchmark::Express => express::measure(bench),
        Benchmark::Pages => pages::measure(bench),
        Benchmark::Actix => actix::measure(bench),
        Benchmark::ForwardAuth => forward_auth::measure(bench),
        Benchmark::Failover => Ok(failover::measure(bench)),
        Benchmark::Regions => regions::measure(bench),
        Benchmark::VerifierFailover => verifier_failover::measure(bench),
        Benchmark::Scale => scale::measure(bench),
    }
}

fn get_or_start_node<'a>(
    bench: &Bench<'_>,
    node: &'a mut Option<PopulatedNode>,
) -> Result<&'a PopulatedNode, BenchError> {
    match node {
        Some(node) => Ok(node),
        None => Ok(node.insert(PopulatedNode::start(bench)?)),
    }
}

/// Converts a harness panic into an error. The harness has already printed the details.
fn catch_panic<T>(work: impl FnOnce() -> Result<T, BenchError>) -> Result<T, BenchError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let message = panic.downcast_ref::<String>();
        let first_line = message.and_then(|message| message.lines().next());
        Err(BenchError::failed(
            first_line.unwrap_or("the harness gave up"),
        ))
    })
}
