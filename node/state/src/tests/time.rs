//! Cluster time never moves backward, and expired sessions stay expired.

use super::*;
use curfew_model::domain::{EndCause, ExpiryDetails, SessionDeadline};

#[test]
fn earlier_timestamp_is_clamped_to_cluster_time() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    let before = env.state.last_applied_at();
    env.now = Timestamp(5);
    let session = env.start("ann", 2);
    assert_eq!(
        (session.started_at, env.state.last_applied_at()),
        (before, before)
    );
}

#[test]
fn maximum_timestamp_does_not_overflow() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    env.now = Timestamp(u64::MAX);
    assert_eq!(env.expire_overdue(), Outcome::Count(1));
    assert_eq!(env.state.last_applied_at(), Timestamp(u64::MAX).plus_ms(0));
    assert!(!env.is_active(1));
}

#[test]
fn delayed_expiry_records_deadline_as_end_time() {
    let mut env = TestEnv::new();
    env.run(Command::Start(Start {
        idle_timeout_ms: Some(MINUTE),
        ..start("ann", 1)
    }));
    env.start("bob", 2);
    let started_at = env.now;
    env.advance(2 * HOUR);
    assert_eq!(
        env.status(1),
        SessionStatus::Expired(SessionDeadline {
            at: started_at.plus_ms(MINUTE),
            idle: true
        })
    );
    let due = env.state.overdue_sessions(env.now, 10);
    assert_eq!(
        due,
        vec![
            (env.session(1).rev, started_at.plus_ms(MINUTE)),
            (env.session(2).rev, started_at.plus_ms(HOUR))
        ]
    );
    let result = env.apply(Command::Expire(Expire { due }));
    assert_eq!(result.outcome, Outcome::Count(2));
    assert_eq!(
        result.events,
        vec![
            Event::Ended(env.session(1).rev),
            Event::Ended(env.session(2).rev)
        ]
    );
    let expired = |idle, ms| {
        SessionStatus::Ended(SessionEnd {
            at: started_at.plus_ms(ms),
            index: env.index,
            cause: EndCause::Expired(ExpiryDetails { idle }),
        })
    };
    assert_eq!(
        (env.status(1), env.status(2)),
        (expired(true, MINUTE), expired(false, HOUR))
    );
    assert!(env.state.overdue_sessions(env.now, 10).is_empty());
}

#[test]
fn expiry_with_stale_deadline_is_ignored() {
    let mut env = TestEnv::new();
    env.run(Command::Start(Start {
        idle_timeout_ms: Some(MINUTE),
        ..start("ann", 1)
    }));
    let rev = env.session(1).rev;
    let stale_deadline = env.session(1).deadline().at;
    env.advance(30 * SECOND);
    env.touch(1, env.now);
    env.advance(30 * SECOND);
    assert_eq!(
        env.run(Command::Expire(Expire {
            due: vec![(rev, stale_deadline)]
        })),
        Outcome::Count(0)
    );
    assert!(env.is_active(1));
    let future_deadline = env.session(1).deadline().at;
    assert_eq!(
        env.run(Command::Expire(Expire {
            due: vec![(rev, future_deadline)]
        })),
        Outcome::Count(0),
        "the deadline has not passed yet"
    );
    env.advance(HOUR);
    assert_eq!(
        env.run(Command::Expire(Expire {
            due: vec![(rev, stale_deadline)]
        })),
        Outcome::Count(0),
        "the command's deadline does not match the session's"
    );
}

#[test]
fn late_touch_does_not_revive_a_session() {
    let mut env = TestEnv::new();
    env.run(Command::Start(Start {
        idle_timeout_ms: Some(MINUTE),
        ..start("ann", 1)
    }));
    env.advance(59 * SECOND);
    let seen_at = env.now;
    env.advance(SECOND);
    assert_eq!(env.touch(1, seen_at), Outcome::Count(0));
    assert!(!env.is_active(1));
}

#[test]
fn backward_clock_jump_does_not_revive_session() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    let started_at = env.now;
    env.advance(2 * HOUR);
    env.start("bob", 2);
    env.now = started_at;
    let rev = env.session(1).rev;
    assert_eq!(
        env.run(Command::Touch(Touch {
            seen: vec![(rev, env.state.last_applied_at())]
        })),
        Outcome::Count(0)
    );
    assert!(matches!(
        env.state
            .session_status(&env.session(1), env.state.last_applied_at()),
        SessionStatus::Expired(_)
    ));
}
