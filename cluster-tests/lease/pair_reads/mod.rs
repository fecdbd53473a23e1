//! Simulates read index requests confirmed by only the leader and one follower. It runs the
//! production [`curfew_consensus::raft::PairLeaderState`] against a Raft model. The proof is in
//! `verifier/docs/freshness.md`.
//!
//! A read index must cover every entry committed before the read began, and therefore every
//! acknowledged write.

mod raft;
mod simulation;

use simulation::{PairSimulation, ReadCounts};

const SCHEDULES: u64 = 10_000;
/// An omitted safety check must be detected within this many schedules.
const SEARCH_SCHEDULES_MAX: u64 = 5_000;

/// A safety check that a test can bypass by falsifying the production code's input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SafetyCheck {
    /// The follower reads its vote after the read begins.
    VoteIsFresh,
    /// The follower's vote matches the leader's.
    VotesAreEqual,
    /// The leader has not restarted since its election.
    IsStillLeader,
    /// The leader has committed an entry in its current term.
    HasCommittedInTerm,
    MembershipIsCommitted,
    /// The membership is not joint. If bypassed, only the new voters are counted.
    MembershipIsUniform,
    PairIsMajority,
    /// The leader uses its current state instead of lagging metrics.
    StateIsFresh,
    /// A follower with a rolled-back disk withholds its vote.
    NoRollbackInPair,
    /// A follower with a rolled-back disk doesn't confirm heartbeat rounds.
    NoRollbackInRound,
}

/// Asserts that no schedule has a stale read, and returns the activity counters.
fn assert_safe_without(omitted: &'static [SafetyCheck], schedules: u64) -> ReadCounts {
    let mut counts = ReadCounts::default();
    for seed in crate::seeds(schedules) {
        let violation = PairSimulation::new(seed, omitted, &mut counts).run();
        assert_eq!(violation, None, "seed {seed}");
    }
    println!("{schedules} schedules without {omitted:?}: {counts:?}");
    counts
}

fn assert_unsafe_without(omitted: &'static [SafetyCheck]) {
    let mut counts = ReadCounts::default();
    let failure = (0..SEARCH_SCHEDULES_MAX)
        .find_map(|seed| Some((seed, PairSimulation::new(seed, omitted, &mut counts).run()?)));
    let (seed, violation) = failure.expect("a schedule with a stale read");
    println!("without {omitted:?}: seed {seed}: {violation}");
}

#[test]
fn read_index_covers_all_committed_entries() {
    let counts = assert_safe_without(&[], SCHEDULES);
    // Guard against a vacuous pass.
    assert!(counts.pair_reads > 5 * SCHEDULES && counts.round_reads > 5 * SCHEDULES);
    assert!(counts.deposed_leader_reads > SCHEDULES / 500);
    assert!(counts.leaders > 2 * SCHEDULES && counts.memberships > SCHEDULES);
}

#[test]
fn either_membership_check_is_sufficient() {
    for omitted in [
        &[SafetyCheck::MembershipIsCommitted],
        &[SafetyCheck::MembershipIsUniform],
    ] {
        let counts = assert_safe_without(omitted, SEARCH_SCHEDULES_MAX);
        assert!(counts.reconfiguration_reads > SEARCH_SCHEDULES_MAX / 10);
    }
}

macro_rules! omissions {
    ($($name:ident: $($omitted:ident)&+,)*) => {
        $(#[test]
        fn $name() {
            assert_unsafe_without(&[$(SafetyCheck::$omitted),+]);
        })*
    };
}

omissions! {
    vote_from_before_the_read_is_unsafe: VoteIsFresh,
    ignoring_the_followers_vote_is_unsafe: VotesAreEqual,
    restarted_leader_is_unsafe: IsStillLeader,
    leader_without_commit_in_term_is_unsafe: HasCommittedInTerm,
    uncommitted_joint_membership_is_unsafe: MembershipIsCommitted & MembershipIsUniform,
    pair_without_majority_is_unsafe: PairIsMajority,
    lagging_leader_state_is_unsafe: StateIsFresh,
    rolled_back_disk_in_pair_read_is_unsafe: NoRollbackInPair,
    rolled_back_disk_in_heartbeat_round_is_unsafe: NoRollbackInRound,
}
