//! A fault simulation for node and verifier leases. It injects clock drift and jumps, stream delays
//! and disconnects, process and machine pauses, restarts, removals, elections, and changes to
//! `max_staleness`.
//!
//! It checks two guarantees. No node and no verifier accepts a revoked session in a request that
//! begins later than the bound allows (G3). After `confirm=everywhere` has returned, none accepts
//! it in any later request (G4).
//!
//! The production code makes all decisions. Nodes use [`curfew_consensus::raft::Lease`] and
//! [`curfew_consensus::feed::FreshnessSample`], plus [`curfew_consensus::feed::Leases`],
//! [`curfew_consensus::feed::StalenessBounds`], and [`curfew_consensus::raft::MemberHistory`] for
//! confirmed revocations. Verifiers use [`curfew_verifier::feed::Tracker`] and
//! [`curfew_verifier::core::Core`]. Everything else is simulated deterministically from a seed.
//! Some tests inject a bug to check that the simulation detects it.
//!
//! `scripts/test cluster` runs 20,000 schedules.
//! `CURFEW_LEASE_SCHEDULES=5000000` sets another number, `CURFEW_TEST_SEED=…` or
//! `CURFEW_LEASE_FROM=…` sets the first seed, and `CURFEW_LEASE_SEED=…` prints the events of one
//! schedule.

mod clocks;
mod confirmation;
mod disk_rollback;
mod event_queue;
mod history;
mod injected_bugs;
mod node;
mod pair_reads;
mod random;
#[path = "../../verifier/tests/support/signer.rs"]
mod signer;
mod simulation;
mod stream;
mod verifier;

use injected_bugs::InjectedBug;
use simulation::{LeaseSimulation, RunCounts, SimulationConfig};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

const SCHEDULES: u64 = 20_000;
/// An injected bug must be detected within this many schedules.
const SEARCH_SCHEDULES_MAX: u64 = 5_000;
const THREADS: u64 = 2;

fn env_number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| {
        text.parse()
            .unwrap_or_else(|_| panic!("{variable} must be a number"))
    })
}

/// Returns and prints `count` consecutive seeds for a safety check. Searches for injected bugs
/// always start at 0 instead, because another range might not contain a failing schedule.
fn seeds(count: u64) -> Range<u64> {
    let first = env_number("CURFEW_LEASE_FROM")
        .or_else(|| env_number("CURFEW_TEST_SEED"))
        // Clear the top bit so that the range cannot overflow.
        .map_or(0, |seed| seed & (u64::MAX >> 1));
    println!("{count} schedules, starting at CURFEW_TEST_SEED={first}");
    first..first + count
}

fn trace_schedule(seed: u64, config: SimulationConfig) -> String {
    let mut world = LeaseSimulation::new(seed, config, true);
    world.run();
    world.trace.unwrap_or_default().join("\n")
}

fn run(seed: u64, config: SimulationConfig) -> (RunCounts, Option<String>) {
    let mut world = LeaseSimulation::new(seed, config, false);
    world.run();
    (world.counts, world.violation)
}

/// In this schedule, a restarted node applies a higher and then a lower bound in one batch.
#[test]
fn confirmation_waits_for_a_bound_that_one_batch_raised_and_lowered() {
    let config = SimulationConfig {
        bug: None,
        inject_faults: true,
    };
    assert_eq!(run(317_332_481, config).1, None);
}

#[test]
fn staleness_bound_holds_under_faults() {
    let config = SimulationConfig {
        bug: None,
        inject_faults: true,
    };
    if let Some(seed) = env_number("CURFEW_LEASE_SEED") {
        println!("{}", trace_schedule(seed, config));
        assert_eq!(run(seed, config).1, None);
        return;
    }
    let schedules = env_number("CURFEW_LEASE_SCHEDULES").unwrap_or(SCHEDULES);
    let seeds = seeds(schedules);
    let next = AtomicU64::new(seeds.start);
    let work = || {
        let mut totals = RunCounts::default();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return totals;
            }
            let (counts, violation) = run(seed, config);
            if let Some(violation) = violation {
                panic!("seed {seed}: {violation}\n{}", trace_schedule(seed, config));
            }
            totals.add(&counts);
        }
    };
    let mut totals = RunCounts::default();
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..THREADS).map(|_| scope.spawn(work)).collect();
        for worker in workers {
            totals.add(
                &worker
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            );
        }
    });
    println!("{schedules} schedules: {totals:?}");
    // Guard against a vacuous pass.
    assert!(totals.revocations > 3 * schedules && totals.faults > 3 * schedules);
    assert!(
        totals.confirmed_early > schedules / 10 && totals.confirmed_late > schedules / 100,
        "both paths confirm: {totals:?}"
    );
    assert!(
        2 * totals.local_accepts > totals.local_reads,
        "nodes are fresh half of the time: {totals:?}"
    );
    assert!(
        2 * totals.verifier_accepts > totals.verifications,
        "verifiers are fresh half of the time: {totals:?}"
    );
}

#[test]
fn without_faults_nodes_and_verifiers_stay_fresh() {
    for seed in 0..500 {
        let (counts, violation) = run(
            seed,
            SimulationConfig {
                bug: None,
                inject_faults: false,
            },
        );
        assert_eq!(violation, None, "seed {seed}");
        // The simulation may end before the last request is decided.
        assert!(
            counts.local_accepts + 1 >= counts.local_reads && counts.local_reads > 5,
            "seed {seed}: {counts:?}"
        );
        assert!(
            counts.verifier_accepts + 1 >= counts.verifications && counts.verifications > 2,
            "seed {seed}: {counts:?}"
        );
    }
}

/// Asserts that the simulation detects `bug` and that the trace shows the violation.
fn assert_detected(bug: InjectedBug) {
    let config = SimulationConfig {
        bug: Some(bug),
        inject_faults: true,
    };
    let failing_seed = (0..SEARCH_SCHEDULES_MAX).find(|seed| run(*seed, config).1.is_some());
    let seed = failing_seed
        .unwrap_or_else(|| panic!("{bug:?} was not found within {SEARCH_SCHEDULES_MAX} schedules"));
    let trace = trace_schedule(seed, config);
    println!(
        "{bug:?}: seed {seed}: {}",
        trace.lines().last().unwrap_or_default()
    );
    assert!(
        trace.contains("accepted the session revoked by entry"),
        "seed {seed} produced a different scenario"
    );
}

macro_rules! bug_tests {
    ($($name:ident: $bug:ident),* $(,)?) => {
        $(#[test]
        fn $name() {
            assert_detected(InjectedBug::$bug);
        })*
    };
}

bug_tests! {
    detects_verifier_lease_starting_on_arrival: VerifierLeaseStartsOnArrival,
    detects_node_lease_starting_on_arrival: NodeLeaseStartsOnArrival,
    detects_verifier_reading_state_before_lease: VerifierChecksLeaseLast,
    detects_node_reading_state_before_lease: NodeChecksLeaseLast,
    detects_premature_verifier_renewal: VerifierRenewsBeforeVisible,
    detects_premature_node_renewal: NodeRenewsBeforeVisible,
    detects_entry_marked_applied_before_publishing: AppliesBeforePublishing,
    detects_late_heartbeat_clock_read: LateHeartbeatTimestamp,
    detects_anchor_from_cached_response: AnchorsOnCachedResponse,
    detects_anchor_used_for_earlier_heartbeat: AnchorsEarlierHeartbeat,
    detects_renewal_from_ack_response: RenewsOnAckResponse,
    detects_ignored_lease_of_disconnected_verifier: IgnoresDisconnectedVerifiers,
    detects_leases_ignored_after_restart: IgnoresLeasesAfterRestart,
    detects_ignored_lease_of_removed_node: IgnoresRemovedMembers,
    detects_read_index_served_to_removed_node: ServesRemovedNode,
    detects_ignored_previous_staleness_bound: IgnoresPreviousBound,
    detects_premature_ack: AcknowledgesBeforeVisible,
    detects_ignored_clock_jumps: IgnoresClockJumps,
    detects_excessive_clock_drift: ExcessiveDrift,
}
