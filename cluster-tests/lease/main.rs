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

mod confirm;
mod disks;
mod history;
mod machine;
mod mistakes;
mod node;
mod pair;
mod queue;
mod random;
#[path = "../../verifier/tests/support/signer.rs"]
mod signer;
mod stream;
mod verifier;
mod world;

use mistakes::Mistake;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use world::{LeaseSimulation, Nature, RunCounts};

const SCHEDULES: u64 = 20_000;
/// An injected bug must be detected within this many schedules.
const FOUND_WITHIN: u64 = 5_000;
const THREADS: u64 = 2;

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| {
        text.parse()
            .unwrap_or_else(|_| panic!("{variable} must be a number"))
    })
}

/// Returns and prints `count` consecutive seeds for a safety check. Searches for injected bugs
/// always start at 0 instead, because another range might not contain a failing schedule.
fn seeds(count: u64) -> Range<u64> {
    let first = number("CURFEW_LEASE_FROM")
        .or_else(|| number("CURFEW_TEST_SEED"))
        // Clear the top bit so that the range cannot overflow.
        .map_or(0, |seed| seed & (u64::MAX >> 1));
    println!("{count} schedules, starting at CURFEW_TEST_SEED={first}");
    first..first + count
}

fn scenario(seed: u64, nature: Nature) -> String {
    let mut world = LeaseSimulation::new(seed, nature, true);
    world.run();
    world.reported.unwrap_or_default().join("\n")
}

fn run(seed: u64, nature: Nature) -> (RunCounts, Option<String>) {
    let mut world = LeaseSimulation::new(seed, nature, false);
    world.run();
    (world.counts, world.violation)
}

#[test]
fn no_schedule_breaks_the_bound() {
    let nature = Nature {
        mistake: None,
        faults: true,
    };
    if let Some(seed) = number("CURFEW_LEASE_SEED") {
        println!("{}", scenario(seed, nature));
        assert_eq!(run(seed, nature).1, None);
        return;
    }
    let schedules = number("CURFEW_LEASE_SCHEDULES").unwrap_or(SCHEDULES);
    let seeds = seeds(schedules);
    let next = AtomicU64::new(seeds.start);
    let work = || {
        let mut sum = RunCounts::default();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return sum;
            }
            let (counts, violation) = run(seed, nature);
            if let Some(violation) = violation {
                panic!("seed {seed}: {violation}\n{}", scenario(seed, nature));
            }
            sum.add(&counts);
        }
    };
    let mut sum = RunCounts::default();
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..THREADS).map(|_| scope.spawn(work)).collect();
        for worker in workers {
            sum.add(
                &worker
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            );
        }
    });
    println!("{schedules} schedules: {sum:?}");
    // Guard against a vacuous pass.
    assert!(sum.revocations > 3 * schedules && sum.faults > 3 * schedules);
    assert!(
        sum.confirmed_early > schedules / 10 && sum.confirmed_late > schedules / 100,
        "both paths confirm: {sum:?}"
    );
    assert!(
        2 * sum.local_accepts > sum.local_reads,
        "nodes are fresh half of the time: {sum:?}"
    );
    assert!(
        2 * sum.verifier_accepts > sum.verifications,
        "verifiers are fresh half of the time: {sum:?}"
    );
}

#[test]
fn without_faults_nodes_and_verifiers_stay_fresh() {
    for seed in 0..500 {
        let (counts, violation) = run(
            seed,
            Nature {
                mistake: None,
                faults: false,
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
fn is_found(mistake: Mistake) {
    let nature = Nature {
        mistake: Some(mistake),
        faults: true,
    };
    let found = (0..FOUND_WITHIN).find(|seed| run(*seed, nature).1.is_some());
    let seed = found
        .unwrap_or_else(|| panic!("{mistake:?} was not found within {FOUND_WITHIN} schedules"));
    let scenario = scenario(seed, nature);
    println!(
        "{mistake:?}: seed {seed}: {}",
        scenario.lines().last().unwrap_or_default()
    );
    assert!(
        scenario.contains("accepts what entry"),
        "seed {seed} produced a different scenario"
    );
}

macro_rules! mistakes {
    ($($name:ident: $mistake:ident),* $(,)?) => {
        $(#[test]
        fn $name() {
            is_found(Mistake::$mistake);
        })*
    };
}

mistakes! {
    a_verifier_that_counts_from_arrival: VerifierCountsFromArrival,
    a_node_that_counts_from_arrival: NodeCountsFromArrival,
    verifier_reads_state_before_lease: VerifierLooksFirst,
    node_reads_state_before_lease: NodeLooksFirst,
    a_verifier_that_renews_before_revocations_are_visible: VerifierRenewsBeforeVisible,
    a_node_that_renews_before_revocations_are_visible: NodeRenewsBeforeVisible,
    node_counts_unpublished_entries: CountsBeforeTold,
    a_heartbeat_whose_clock_is_read_last: HeartbeatReadsLate,
    an_anchor_on_a_cached_answer: AnchorsOnCachedAnswer,
    anchor_is_used_for_earlier_heartbeat: AnchorsAfterTheBeat,
    an_acknowledgement_that_renews: RenewsByAcknowledgement,
    a_vanished_subscriber_that_is_forgotten: ForgetsVanished,
    a_young_process_that_vouches: YoungVouches,
    a_removed_node_that_is_forgotten: ForgetsRemoved,
    a_removed_node_that_is_answered: RemovedIsAnswered,
    a_lowered_bound_that_is_forgotten: ForgetsLoweredBound,
    an_acknowledgement_before_the_revocation_is_visible: AcknowledgesBeforeVisible,
    jumps_of_the_wall_that_nobody_looks_for: IgnoresJumps,
    clocks_that_run_wilder_than_assumed: ClocksRunWild,
}
