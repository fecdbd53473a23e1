//! Sessions in which a staff member acts as a user. Session 1 is always the staff member's own.

use crate::limits::IMPERSONATION_SESSIONS_MAX;
use crate::tests::*;
use curfew_model::command::{Extend, ImpersonationRequest};
use curfew_model::domain::{
    EndCause, IMPERSONATION_TTL_MAX_MS, LimitMode, RevocationScope, SessionLimit, SessionScope,
};

/// Starts session `n`, in which the user of `actor_session` impersonates ann.
pub(crate) fn impersonate(n: u8, actor_session: u8) -> Command {
    Command::Start(Start {
        ttl_ms: Some(DAY),
        actor: Some(ImpersonationRequest {
            session_id: id(actor_session),
            reason: "ticket 4711".to_owned(),
        }),
        ..start("ann", n)
    })
}

/// Sam impersonates ann in session 2, and ann has session 3. The policy allows one session per
/// user.
fn setup() -> TestEnv {
    let mut env = TestEnv::with_policy(|policy| {
        policy.sessions_per_user = Some(SessionLimit {
            max: 1,
            mode: LimitMode::EvictOldest,
        });
    });
    env.run(Command::Start(Start {
        idle_timeout_ms: Some(10 * MINUTE),
        ..start("sam", 1)
    }));
    env.advance(MINUTE);
    env.start("ann", 3);
    env.run(impersonate(2, 1));
    assert!(env.is_active(3), "impersonation is exempt from ann's limit");
    env
}

#[test]
fn impersonation_ends_when_actor_session_ends() {
    let started_at = Timestamp(DAY);
    for selector in [
        Selector::SessionId(id(1)),
        Selector::Token(token(1)),
        Selector::Listed(vec![2]),
        Selector::User(UserSelector {
            user_id: "sam".to_owned(),
            except_session_id: None,
        }),
        Selector::IssuedBefore(started_at.plus_ms(SECOND)),
    ] {
        let mut env = setup();
        let result = env.apply(revoke(selector.clone()));
        assert_eq!(result.outcome, Outcome::Count(1), "{selector:?}");
        assert_impersonation_revoked(&env, &result);
    }
    let mut env = setup();
    let result = env.apply(Command::Start(start("sam", 4)));
    assert!(!env.is_active(1), "sam's session was evicted");
    assert_impersonation_revoked(&env, &result);

    let mut env = setup();
    env.advance(8 * MINUTE);
    for n in [2, 3] {
        env.touch(n, env.now);
    }
    env.advance(2 * MINUTE);
    let due = env.state.overdue_sessions(env.now, 10);
    let result = env.apply(Command::Expire(Expire { due }));
    assert_eq!(result.outcome, Outcome::Count(1), "sam's session expired");
    assert_impersonation_revoked(&env, &result);
}

/// Asserts that session 2 has ended, the feed reported it once, and ann's own session is still
/// active.
#[track_caller]
fn assert_impersonation_revoked(env: &TestEnv, result: &ApplyResult) {
    let scope = RevocationScope::Session(SessionScope {
        session_id: id(2),
        user_id: "ann".to_owned(),
    });
    let revocations = published_revocations(result);
    let matching = revocations
        .iter()
        .filter(|revocation| revocation.scope == scope);
    assert_eq!(matching.count(), 1, "{revocations:?}");
    let events = result.events.iter();
    let revoked_events = events.filter(|event| matches!(event, Event::Revoked(_)));
    assert_eq!(
        revoked_events.count(),
        1,
        "revocations are batched into one event"
    );
    let end = env.session_end(2);
    assert_eq!((end.at, end.index), (env.now, env.index));
    assert!(matches!(end.cause, EndCause::Revoked(details) if details.by == id(1).to_string()));
    assert!(env.is_active(3));
}

#[test]
fn revoking_actor_does_not_affect_other_impersonators() {
    let mut env = setup();
    env.start("tom", 4);
    env.run(impersonate(5, 4));
    env.revoke_user("sam", None);
    assert!(!env.is_active(2) && env.is_active(5));
    env.finalize_revocations(10);
    assert!(env.is_active(5));
    env.revoke_user("ann", None);
    assert!(!env.is_active(5), "the session belongs to ann");
    assert!(env.is_active(4));
}

#[test]
fn impersonation_lasts_at_most_one_hour() {
    let mut env = TestEnv::new();
    let extend = |n, ttl_ms| {
        Command::Extend(Extend {
            session_id: id(n),
            ttl_ms,
        })
    };
    env.start("sam", 1);
    env.advance(HOUR / 2);
    env.run(impersonate(2, 1));
    assert_eq!(env.session(2).expires_at, env.session(1).expires_at);
    env.run(extend(1, DAY));
    env.run(extend(2, DAY));
    let started_at = env.session(2).started_at;
    let max_expiry = started_at.plus_ms(IMPERSONATION_TTL_MAX_MS);
    assert_eq!(env.session(2).expires_at, max_expiry);
    env.advance(HOUR / 2);
    env.run(extend(2, DAY));
    assert_eq!(env.session(2).expires_at, max_expiry);
}

#[test]
fn only_logged_in_user_can_impersonate() {
    let mut env = setup();
    let not_found = Rejection::SessionNotFound;
    assert_eq!(expect_rejection(env.run(impersonate(4, 9))), not_found);
    assert_eq!(
        expect_rejection(env.run(impersonate(4, 2))),
        not_found,
        "nested impersonation"
    );
    env.run(Command::Start(Start {
        user_id: None,
        ..start("", 5)
    }));
    assert_eq!(
        expect_rejection(env.run(impersonate(4, 5))),
        not_found,
        "anonymous actor"
    );
    env.run(revoke(Selector::SessionId(id(1))));
    assert!(matches!(
        expect_rejection(env.run(impersonate(4, 1))),
        Rejection::SessionEnded(_)
    ));
}

#[test]
fn impersonation_session_count_is_limited() {
    let mut env = TestEnv::new();
    env.start("sam", 1);
    let limit = u8::try_from(IMPERSONATION_SESSIONS_MAX).expect("limit fits in u8");
    for n in 2..2 + limit {
        assert!(matches!(env.run(impersonate(n, 1)), Outcome::Session(_)));
    }
    let overloaded = Rejection::Overloaded(StateLimit::ImpersonationSessions);
    assert_eq!(expect_rejection(env.run(impersonate(100, 1))), overloaded);
    env.run(revoke(Selector::SessionId(id(2))));
    assert!(matches!(env.run(impersonate(100, 1)), Outcome::Session(_)));
}
