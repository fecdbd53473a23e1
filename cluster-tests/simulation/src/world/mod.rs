//! A single simulation run: forms a cluster, runs a workload under faults, repairs the faults, and
//! checks that the cluster recovers.

mod api;
mod faults;
mod hosts;
mod invariants;
mod login_fields;
mod machine;
mod maintenance;
mod node;
mod non_session_keys;
mod plan;
mod policy;
mod reads;
mod recorder;
mod refreshes;
mod shims;
mod summary;
mod verifier;
mod workload;
mod writes;

pub(crate) use summary::Summary;

use crate::history::{Call, Request, Response, RevokeScope};
use faults::{FaultInjector, corruption};
use history_checker::Violation;
use hosts::Hosts;
use plan::Plan;
use simulated_machine::network::{self, now_ms};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Time allowed for all nodes and verifiers of a new cluster to become fresh.
const STARTUP_MAX_MS: u64 = 60_000;
/// Time allowed after the last fault for every member to complete a write.
const RECOVERY_MAX_MS: u64 = 30_000;
/// How long a write may take in a fault-free cluster, in addition to its round trips.
const WRITE_OVERHEAD_MAX_MS: u64 = 60;

/// Runs the simulation for `seed`. Must be called at most once per process.
pub(crate) fn run(seed: u64) -> Result<Summary, Violation> {
    shims::seed(seed);
    let plan = Plan::generate();
    tracing::info!(?plan);
    recorder::init(&plan);
    if plan.has_small_pages {
        simulated_machine::process::randomize_page_sizes();
    }
    let mut hosts = Hosts::start(&plan);
    let result = simulate(&plan, &mut hosts);
    drop(hosts);
    let (history, coverage) = recorder::take();
    // Report safety violations first, because they may be the cause of a later stall.
    if let Some(violation) = history_checker::check(&history).into_iter().next() {
        return Err(violation);
    }
    result?;
    Ok(Summary::new(&history, coverage))
}

/// Whether a seed's plan includes every feature in a space-separated list.
pub(crate) fn has_features(seed: u64, names: &str) -> bool {
    shims::seed(seed);
    let plan = Plan::generate();
    names.split_whitespace().all(|name| plan.has_feature(name))
}

/// Enables logging to stderr, prefixing each line with the simulated time and host.
pub(crate) fn init_logging(filter: Targets) {
    let timer: fn(&mut Writer<'_>) -> std::fmt::Result = |out| {
        let host = network::with(|network| network.current_host);
        write!(out, "{:>6} ms, host {host:>2}", now_ms())
    };
    let layer = tracing_subscriber::fmt::layer().with_timer(timer);
    let layer = layer.with_ansi(false).with_writer(std::io::stderr);
    tracing_subscriber::registry()
        .with(layer)
        .with(filter)
        .init();
}

fn simulate(plan: &Plan, hosts: &mut Hosts) -> Result<(), Violation> {
    hosts.run_until("the cluster forms", STARTUP_MAX_MS, Hosts::are_ready)?;
    let mut faults = FaultInjector::new(plan);
    let start_ms = now_ms();
    while now_ms() < start_ms + plan.duration_ms {
        faults.tick(hosts);
        workload::tick(plan, hosts);
        if plan.has_refreshes {
            refreshes::tick(plan, hosts);
        }
        hosts.tick()?;
    }
    faults.repair_all(hosts);
    if plan.checks_liveness() {
        faults::liveness::check(plan, hosts)?;
    }
    if let Some(scenario) = plan.scenario {
        scenario.run(plan, hosts)?;
    }
    if corruption::wait_for_resolution(hosts)?.is_break() {
        return Ok(());
    }
    workload::write_on_all_nodes(hosts);
    hosts.run_until(
        "each member completes a write after the last fault",
        RECOVERY_MAX_MS,
        workload::all_members_have_written,
    )?;
    workload::read_all_sessions(plan, hosts);
    hosts.run_until("all calls complete", RECOVERY_MAX_MS, Hosts::are_idle)?;
    hosts.check_final_states()?;
    if plan.faults.is_empty() && plan.scenario.is_none() {
        check_fault_free_writes(plan, start_ms)?;
    }
    Ok(())
}

/// Checks that every write succeeds within two round trips: one to the leader and one from the
/// leader to a quorum.
fn check_fault_free_writes(plan: &Plan, start_ms: u64) -> Result<(), Violation> {
    let round_trip_ms = 2 * plan.one_way_ms.end() + 2;
    let bound_ms = 2 * round_trip_ms + WRITE_OVERHEAD_MAX_MS;
    // Skip the final calls, because maintenance writes may still be in flight when the run ends.
    let window_ms = start_ms..now_ms() - bound_ms;
    let is_violation = |call: &&Call| {
        let has_failed = matches!(call.response, Response::Unknown | Response::Unavailable);
        // These calls wait for one write per batch.
        let has_batches = plan.has_small_pages
            && matches!(
                call.request,
                Request::Revoke(RevokeScope::Tag(_) | RevokeScope::Linked(..))
                    | Request::ChangeTag(_)
            );
        let is_slow = call.ended_at.ms() - call.started_at.ms() > bound_ms && !has_batches;
        window_ms.contains(&call.started_at.ms())
            && call.request.is_write()
            && (has_failed || is_slow)
    };
    match recorder::with(|recorder| recorder.history.calls.iter().find(is_violation).copied()) {
        None => Ok(()),
        Some(call) => Err(Violation {
            rule: "a write is rejected or slow in a cluster without faults",
            evidence: vec![call.to_string(), format!("the limit is {bound_ms} ms")],
        }),
    }
}
