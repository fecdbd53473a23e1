//! Simulates read index requests confirmed by only the leader and one follower. It runs the
//! production [`curfew_consensus::raft::PairLeaderState`] against a Raft model. The proof is in
//! `verifier/docs/freshness.md`.
//!
//! A read index must cover every entry committed before the read began, and therefore every
//! acknowledged write.

mod raft;
mod world;

use world::{ReadCounts, World};

const SCHEDULES: u64 = 10_000;
/// An omitted safety check must be detected within this many schedules.
const FOUND_WITHIN: u64 = 5_000;

/// A safety check that a test can bypass by falsifying the production code's input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Omission {
    /// The follower reads its vote after the read begins.
    VoteIsFresh,
    /// The follower's vote matches the leader's.
    VotesAreEqual,
    /// The leader has not restarted since its election.
    StillLeads,
    /// The leader has committed an entry in its current term.
    OwnEntry,
    MembershipIsCommitted,
    /// The membership is not joint. If bypassed, only the new voters are counted.
    NotJoint,
    Majority,
    /// The leader uses its current state instead of lagging metrics.
    StateIsFresh,
    /// A follower with a rolled-back disk withholds its vote.
    SoundDisk,
    /// A follower with a rolled-back disk doesn't confirm heartbeat rounds.
    SoundDiskInRound,
}

/// Asserts that no schedule has a stale read, and returns the activity counters.
fn holds_without(omitted: &'static [Omission], schedules: u64) -> ReadCounts {
    let mut counts = ReadCounts::default();
    for seed in crate::seeds(schedules) {
        let violation = World::new(seed, omitted, &mut counts).run();
        assert_eq!(violation, None, "seed {seed}");
    }
    println!("{schedules} schedules without {omitted:?}: {counts:?}");
    counts
}

fn fails_without(omitted: &'static [Omission]) {
    let mut counts = ReadCounts::default();
    let found = (0..FOUND_WITHIN)
        .find_map(|seed| Some((seed, World::new(seed, omitted, &mut counts).run()?)));
    let (seed, violation) = found.expect("a schedule with a stale read");
    println!("without {omitted:?}: seed {seed}: {violation}");
}

#[test]
fn no_read_index_misses_a_committed_entry() {
    let counts = holds_without(&[], SCHEDULES);
    // Guard against a vacuous pass.
    assert!(counts.by_pair > 5 * SCHEDULES && counts.by_round > 5 * SCHEDULES);
    assert!(counts.by_replaced_leader > SCHEDULES / 500);
    assert!(counts.leaders > 2 * SCHEDULES && counts.memberships > SCHEDULES);
}

#[test]
fn one_membership_condition_is_enough() {
    for omitted in [&[Omission::MembershipIsCommitted], &[Omission::NotJoint]] {
        let counts = holds_without(omitted, FOUND_WITHIN);
        assert!(counts.by_pair_during_change > FOUND_WITHIN / 10);
    }
}

macro_rules! omissions {
    ($($name:ident: $($omitted:ident)&+,)*) => {
        $(#[test]
        fn $name() {
            fails_without(&[$(Omission::$omitted),+]);
        })*
    };
}

omissions! {
    vote_from_before_the_read_is_unsafe: VoteIsFresh,
    ignoring_the_followers_vote_is_unsafe: VotesAreEqual,
    restarted_leader_is_unsafe: StillLeads,
    leader_without_own_entry_is_unsafe: OwnEntry,
    uncommitted_joint_membership_is_unsafe: MembershipIsCommitted & NotJoint,
    pair_without_majority_is_unsafe: Majority,
    lagging_leader_state_is_unsafe: StateIsFresh,
    old_disk_in_a_pair_is_unsafe: SoundDisk,
    old_disk_in_a_round_is_unsafe: SoundDiskInRound,
}
