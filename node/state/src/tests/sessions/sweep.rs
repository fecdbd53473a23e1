//! The `FinalizeEndings` and `DeleteExpired` commands.

use crate::tests::*;

#[test]
fn oldest_sessions_are_finalized_first() {
    let mut env = TestEnv::new();
    for n in 1..=5 {
        env.start("ann", n);
    }
    env.revoke_user("ann", Some(2));
    let index = env.index;
    let at = env.now;
    env.advance(SECOND);
    env.start("ann", 6);
    assert_eq!(env.finalize_revocations(3), Outcome::Count(3));
    assert_eq!(env.state.unfinalized_session_count(), 1);
    for n in [1, 3, 4] {
        assert_eq!(
            (env.session_end(n).index, env.session_end(n).at),
            (index, at)
        );
    }
    assert!(env.session(5).ended.is_none() && !env.is_active(5));
    assert_eq!(env.finalize_revocations(3), Outcome::Count(1));
    assert_eq!(env.state.tables.cutoffs.len(), 0);
    assert_eq!(env.finalize_revocations(3), Outcome::Count(0));
    assert!(env.is_active(2) && env.is_active(6));
    assert_eq!(
        (
            env.state.active_session_count(),
            env.state.tombstone_count()
        ),
        (2, 4)
    );
}

#[test]
fn global_revocation_emits_one_feed_event() {
    let mut env = TestEnv::new();
    for n in 1..=9 {
        env.start(&format!("user-{n}"), n);
    }
    env.advance(SECOND);
    let revoke_result = env.apply(revoke(Selector::IssuedBefore(env.now)));
    assert_eq!(published_revocations(&revoke_result).len(), 1);
    let finalize_result = env.apply(Command::FinalizeEndings(FinalizeEndings { max: 9 }));
    assert_eq!(published_revocations(&finalize_result), []);
    assert_eq!(finalize_result.outcome, Outcome::Count(9));
}

#[test]
fn one_command_finalizes_multiple_cutoffs() {
    let mut env = TestEnv::new();
    for n in 1..=9 {
        env.start(&format!("user-{}", n % 3), n);
    }
    for user in 0..3 {
        env.revoke_user(&format!("user-{user}"), None);
    }
    assert_eq!(env.finalize_revocations(7), Outcome::Count(7));
    assert_eq!(env.finalize_revocations(u64::MAX), Outcome::Count(2));
    assert_eq!(env.state.tombstone_count(), 9);
}

#[test]
fn expiry_does_not_override_earlier_bulk_revocation() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    env.revoke_user("ann", None);
    let revoked_status = env.status(1);
    env.advance(HOUR);
    assert_eq!(env.expire_overdue(), Outcome::Count(1));
    assert_eq!(SessionStatus::Ended(env.session_end(1)), revoked_status);
    assert_eq!(
        (
            env.state.unfinalized_session_count(),
            env.state.tables.cutoffs.len()
        ),
        (0, 0)
    );
}

#[test]
fn tombstones_are_deleted_after_their_retention() {
    let mut env = TestEnv::with_policy(|policy| policy.tombstone_retention_ms = HOUR);
    env.start("ann", 1);
    env.run(revoke(Selector::SessionId(id(1))));
    env.advance(HOUR);
    env.delete_expired();
    assert!(env.state.session(&id(1)).is_some());
    env.advance(1);
    assert!(env.state.has_expired_records(env.now));
    env.delete_expired();
    assert!(env.state.session(&id(1)).is_none());
    assert!(!env.state.has_expired_records(env.now));
}

#[test]
fn tombstone_retention_starts_when_expiry_is_recorded() {
    let mut env = TestEnv::with_policy(|policy| policy.tombstone_retention_ms = HOUR);
    env.start("ann", 1);
    env.advance(60 * DAY);
    env.expire_overdue();
    env.advance(HOUR);
    env.delete_expired();
    assert!(matches!(env.status(1), SessionStatus::Ended(_)));
    env.advance(1);
    env.delete_expired();
    assert!(env.state.session(&id(1)).is_none());
}

#[test]
fn tombstones_are_kept_for_at_least_a_minute() {
    let mut env = TestEnv::with_policy(|policy| policy.tombstone_retention_ms = 0);
    env.start("ann", 1);
    env.run(revoke(Selector::SessionId(id(1))));
    env.advance(MINUTE);
    env.delete_expired();
    assert!(env.state.session(&id(1)).is_some());
}

#[test]
fn oldest_revocations_are_pruned_first() {
    let mut env = TestEnv::new();
    let mut indexes = Vec::new();
    for n in 1..=3 {
        env.start("ann", n);
        env.run(revoke(Selector::SessionId(id(n))));
        indexes.push(env.index);
        env.advance(SECOND);
    }
    let retention_ms =
        env.state.revocation_retention_ms(env.now) + env.state.policy().max_staleness_ms;
    env.advance(retention_ms - 3 * SECOND);
    env.delete_expired();
    assert_eq!(
        (
            env.state.revocations_floor(),
            env.state.revocations_after(0, LogIndex::MAX, 10).len()
        ),
        (0, 3)
    );
    env.advance(1);
    env.delete_expired();
    assert_eq!(env.state.revocations_floor(), indexes[0]);
    let remaining: Vec<_> = env
        .state
        .revocations_after(0, LogIndex::MAX, 10)
        .iter()
        .map(|entry| entry.index)
        .collect();
    assert_eq!(remaining, indexes[1..]);
}

#[test]
fn revocation_query_respects_range_and_limit() {
    let mut env = TestEnv::new();
    let mut indexes = Vec::new();
    for n in 1..=4 {
        env.start("ann", n);
        env.run(revoke(Selector::SessionId(id(n))));
        indexes.push(env.index);
    }
    let page = |after, up_to, max| {
        env.state
            .revocations_after(after, up_to, max)
            .iter()
            .map(|entry| entry.index)
            .collect::<Vec<_>>()
    };
    assert_eq!(page(indexes[0], indexes[2], 10), indexes[1..=2]);
    assert_eq!(page(0, LogIndex::MAX, 2), indexes[..2]);
    assert!(page(indexes[3], indexes[0], 10).is_empty());
    assert!(page(LogIndex::MAX, LogIndex::MAX, 10).is_empty());
}
