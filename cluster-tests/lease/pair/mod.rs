//! Obtains a read index from just one follower and the leader, in a model of Raft. The production
//! code makes the decisions: [`curfew_consensus::raft::PairLeader`]. The proof is in
//! `verifier/docs/freshness.md`.
//!
//! No read index may be below an entry that was committed before the read began. That includes
//! every write that was acknowledged by then.

mod raft;
mod world;

use world::{ReadCounts, World};

const SCHEDULES: u64 = 10_000;
/// The simulation must find a planted mistake within this many schedules.
const FOUND_WITHIN: u64 = 5_000;

/// A condition that is left out. The shipping function then gets a false input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Omission {
    /// The follower sends a vote that it read before the read began.
    VoteIsFresh,
    /// The leader takes its own vote for that of the follower.
    VotesAreEqual,
    /// A leader that has restarted counts as the leader of its term.
    StillLeads,
    /// The leader takes its last committed entry for one of its own.
    OwnEntry,
    /// The leader takes its last membership as committed.
    MembershipIsCommitted,
    /// Of a joint membership, the leader counts only the new voters.
    NotJoint,
    /// The leader takes the two nodes for a majority.
    Majority,
    /// The leader looks at its metrics, which lag.
    StateIsFresh,
    /// A follower whose disk went back sends its vote.
    SoundDisk,
    /// A follower whose disk went back confirms a round of heartbeats.
    SoundDiskInRound,
}

/// Checks that no schedule has a stale read, and counts what happened.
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
    // Check that enough has happened. Otherwise the test would prove nothing.
    assert!(counts.by_pair > 5 * SCHEDULES && counts.by_round > 5 * SCHEDULES);
    assert!(counts.by_replaced_leader > SCHEDULES / 500);
    assert!(counts.leaders > 2 * SCHEDULES && counts.memberships > SCHEDULES);
}

/// Each of the two conditions on the membership is enough without the other.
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
