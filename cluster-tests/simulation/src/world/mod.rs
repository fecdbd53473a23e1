//! A single simulation run: forms a cluster, runs a workload under faults, repairs the faults, and
//! checks that the cluster recovers.

mod api;
mod callers;
mod duties;
mod faults;
mod hosts;
mod invariants;
mod machine;
mod node;
mod notes;
mod own_build;
mod plain;
mod plan;
mod policy;
mod reads;
mod refreshes;
mod summary;
mod verifier;
mod writes;

pub(crate) use summary::Summary;

use crate::history::{Call, Response};
use faults::{Faults, wrong_row};
use history_checker::Violation;
use hosts::Hosts;
use plan::Plan;
use simulated_machine::network::{self, now_ms};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Time allowed for all nodes and verifiers of a new cluster to become fresh.
const FORMING_MAX_MS: u64 = 60_000;
/// Time allowed after the last fault for every member to complete a write.
const RECOVERY_MAX_MS: u64 = 30_000;
/// How long a write may take in a fault-free cluster, in addition to its round trips.
const CALM_WORK_MAX_MS: u64 = 60;

/// Runs the simulation for `seed`. Must be called at most once per process.
pub(crate) fn run(seed: u64) -> Result<Summary, Violation> {
    own_build::seed(seed);
    let plan = Plan::draw();
    tracing::info!(?plan);
    notes::begin(&plan);
    if plan.has_small_pages {
        simulated_machine::process::randomize_page_sizes();
    }
    let mut hosts = Hosts::start(&plan);
    let lived = live(&plan, &mut hosts);
    drop(hosts);
    let (history, reached) = notes::take();
    // Report safety violations first, because they may be the cause of a later stall.
    if let Some(violation) = history_checker::check(&history).into_iter().next() {
        return Err(violation);
    }
    lived?;
    Ok(Summary::new(&history, reached))
}

/// Whether a seed's plan includes every feature in a space-separated list.
pub(crate) fn has_features(seed: u64, names: &str) -> bool {
    own_build::seed(seed);
    let plan = Plan::draw();
    names.split_whitespace().all(|name| plan.has_feature(name))
}

/// Enables logging to stderr, prefixing each line with the simulated time and host.
pub(crate) fn print_logs(filter: Targets) {
    let time: fn(&mut Writer<'_>) -> std::fmt::Result = |out| {
        let host = network::with(|network| network.current);
        write!(out, "{:>6} ms, host {host:>2}", now_ms())
    };
    let lines = tracing_subscriber::fmt::layer().with_timer(time);
    let lines = lines.with_ansi(false).with_writer(std::io::stderr);
    tracing_subscriber::registry()
        .with(lines)
        .with(filter)
        .init();
}

fn live(plan: &Plan, hosts: &mut Hosts) -> Result<(), Violation> {
    hosts.run_until("the cluster forms", FORMING_MAX_MS, Hosts::are_ready)?;
    let mut faults = Faults::new(plan);
    let began_ms = now_ms();
    while now_ms() < began_ms + plan.duration_ms {
        faults.tick(hosts);
        callers::tick(plan, hosts);
        if plan.has_refreshes {
            refreshes::tick(plan, hosts);
        }
        hosts.tick()?;
    }
    faults.end(hosts);
    if let Some(scenario) = plan.scenario {
        scenario.run(plan, hosts)?;
    }
    if wrong_row::resolve(hosts)?.is_break() {
        return Ok(());
    }
    callers::write_everywhere(hosts);
    hosts.run_until(
        "each member does a write after the last fault",
        RECOVERY_MAX_MS,
        callers::have_written_everywhere,
    )?;
    callers::read_everything(plan, hosts);
    hosts.run_until("all calls end", RECOVERY_MAX_MS, Hosts::are_idle)?;
    hosts.assert_consistent();
    if plan.faults.is_empty() && plan.scenario.is_none() {
        check_calm(plan, began_ms)?;
    }
    Ok(())
}

/// Checks that every write succeeds within two round trips: one to the leader and one from the
/// leader to a quorum.
fn check_calm(plan: &Plan, began_ms: u64) -> Result<(), Violation> {
    let round_trip_ms = 2 * plan.one_way_ms.end() + 2;
    let bound_ms = 2 * round_trip_ms + CALM_WORK_MAX_MS;
    // Skip the final calls, because maintenance writes may still be in flight when the run ends.
    let checked_ms = began_ms..now_ms() - bound_ms;
    let is_late = |call: &&Call| {
        let has_failed = matches!(call.response, Response::Unknown | Response::Unavailable);
        let is_slow = call.ended.ms() - call.began.ms() > bound_ms;
        checked_ms.contains(&call.began.ms()) && call.request.is_write() && (has_failed || is_slow)
    };
    match notes::with(|notes| notes.history.calls.iter().find(is_late).copied()) {
        None => Ok(()),
        Some(call) => Err(Violation {
            rule: "a write is refused or slow in a cluster without faults",
            evidence: vec![call.to_string(), format!("it may take {bound_ms} ms")],
        }),
    }
}
