//! The `FinalizeEndings` and `DeleteExpired` commands.

use crate::tests::*;

#[test]
fn reap_begins_with_the_oldest_session() {
    let mut world = World::new();
    for n in 1..=5 {
        world.start("ann", n);
    }
    world.revoke_user("ann", Some(2));
    let (index, at) = (world.index, world.now);
    world.wait(SECOND);
    world.start("ann", 6);
    assert_eq!(world.reap(3), Outcome::Count(3));
    assert_eq!(world.state.endings_to_finalize(), 1);
    for n in [1, 3, 4] {
        assert_eq!((world.ending(n).index, world.ending(n).at), (index, at));
    }
    assert!(world.session(5).ended.is_none() && !world.is_active(5));
    assert_eq!(world.reap(3), Outcome::Count(1));
    assert_eq!(world.state.tables.cutoffs.len(), 0);
    assert_eq!(world.reap(3), Outcome::Count(0));
    assert!(world.is_active(2) && world.is_active(6));
    assert_eq!(
        (world.state.active_sessions(), world.state.tombstones()),
        (2, 4)
    );
}

#[test]
fn logout_of_everybody_is_one_feed_event() {
    let mut world = World::new();
    for n in 1..=9 {
        world.start(&format!("user-{n}"), n);
    }
    world.wait(SECOND);
    let revoked = world.apply(revoke(Selector::IssuedBefore(world.now)));
    assert_eq!(reported(&revoked).len(), 1);
    let written = world.apply(Command::FinalizeEndings(FinalizeEndings { max: 9 }));
    assert_eq!(reported(&written), []);
    assert_eq!(written.outcome, Outcome::Count(9));
}

#[test]
fn one_reap_serves_many_cutoffs() {
    let mut world = World::new();
    for n in 1..=9 {
        world.start(&format!("user-{}", n % 3), n);
    }
    for user in 0..3 {
        world.revoke_user(&format!("user-{user}"), None);
    }
    assert_eq!(world.reap(7), Outcome::Count(7));
    assert_eq!(world.reap(u64::MAX), Outcome::Count(2));
    assert_eq!(world.state.tombstones(), 9);
}

#[test]
fn expiry_keeps_the_ending_of_a_cutoff() {
    let mut world = World::new();
    world.start("ann", 1);
    world.revoke_user("ann", None);
    let by_cutoff = world.status(1);
    world.wait(HOUR);
    assert_eq!(world.expire_due(), Outcome::Count(1));
    assert_eq!(SessionStatus::Ended(world.ending(1)), by_cutoff);
    assert_eq!(
        (
            world.state.endings_to_finalize(),
            world.state.tables.cutoffs.len()
        ),
        (0, 0)
    );
}

#[test]
fn tombstones_are_deleted_after_their_retention() {
    let mut world = World::with(|policy| policy.tombstone_retention_ms = HOUR);
    world.start("ann", 1);
    world.run(revoke(Selector::SessionId(id(1))));
    world.wait(HOUR);
    world.trim();
    assert!(world.state.session(&id(1)).is_some());
    world.wait(1);
    assert!(world.state.has_expired_records(world.now));
    world.trim();
    assert!(world.state.session(&id(1)).is_none());
    assert!(!world.state.has_expired_records(world.now));
}

#[test]
fn late_expiry_is_kept_for_a_whole_retention() {
    let mut world = World::with(|policy| policy.tombstone_retention_ms = HOUR);
    world.start("ann", 1);
    world.wait(60 * DAY);
    world.expire_due();
    world.wait(HOUR);
    world.trim();
    assert!(matches!(world.status(1), SessionStatus::Ended(_)));
    world.wait(1);
    world.trim();
    assert!(world.state.session(&id(1)).is_none());
}

#[test]
fn tombstones_are_kept_for_at_least_a_minute() {
    let mut world = World::with(|policy| policy.tombstone_retention_ms = 0);
    world.start("ann", 1);
    world.run(revoke(Selector::SessionId(id(1))));
    world.wait(MINUTE);
    world.trim();
    assert!(world.state.session(&id(1)).is_some());
}

#[test]
fn oldest_revocations_are_trimmed_first() {
    let mut world = World::new();
    let mut indexes = Vec::new();
    for n in 1..=3 {
        world.start("ann", n);
        world.run(revoke(Selector::SessionId(id(n))));
        indexes.push(world.index);
        world.wait(SECOND);
    }
    let kept_ms =
        world.state.revocation_retention_ms(world.now) + world.state.policy().max_staleness_ms;
    world.wait(kept_ms - 3 * SECOND);
    world.trim();
    assert_eq!(
        (
            world.state.revocations_floor(),
            world.state.revocations_after(0, LogIndex::MAX, 10).len()
        ),
        (0, 3)
    );
    world.wait(1);
    world.trim();
    assert_eq!(world.state.revocations_floor(), indexes[0]);
    let left: Vec<_> = world
        .state
        .revocations_after(0, LogIndex::MAX, 10)
        .iter()
        .map(|it| it.index)
        .collect();
    assert_eq!(left, indexes[1..]);
}

#[test]
fn page_of_revocations_is_bounded_on_both_sides() {
    let mut world = World::new();
    let mut indexes = Vec::new();
    for n in 1..=4 {
        world.start("ann", n);
        world.run(revoke(Selector::SessionId(id(n))));
        indexes.push(world.index);
    }
    let page = |after, upto, max| {
        world
            .state
            .revocations_after(after, upto, max)
            .iter()
            .map(|it| it.index)
            .collect::<Vec<_>>()
    };
    assert_eq!(page(indexes[0], indexes[2], 10), indexes[1..=2]);
    assert_eq!(page(0, LogIndex::MAX, 2), indexes[..2]);
    assert!(page(indexes[3], indexes[0], 10).is_empty());
    assert!(page(LogIndex::MAX, LogIndex::MAX, 10).is_empty());
}
