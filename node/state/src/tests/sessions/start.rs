//! Starting sessions: rejections, evictions, and retries.

use crate::tests::*;
use curfew_model::command::PreviousLogin;
use curfew_model::domain::{
    CONSOLE_CLIENT_ID, EndCause, EvictionDetails, LimitMode, RevocationScope, SessionLimit,
    SessionScope,
};

fn with_session_limit(max: u64, mode: LimitMode) -> TestEnv {
    TestEnv::with_policy(|policy| policy.sessions_per_user = Some(SessionLimit { max, mode }))
}

#[test]
fn init_must_run_first_and_only_once() {
    let mut env = TestEnv::uninitialized();
    assert_eq!(
        expect_rejection(env.run(Command::Start(start("ann", 1)))),
        Rejection::WrongPhase
    );
    assert!(env.state.cluster().is_none());
    let result = env.apply(init(Policy::default()));
    assert_eq!(
        (result.outcome, result.events),
        (Outcome::Done, vec![Event::SigningKeys])
    );
    assert_eq!(
        expect_rejection(env.run(init(Policy::default()))),
        Rejection::WrongPhase
    );
    assert_eq!(env.state.root_key(), Some(&SecretHash([7; 32])));
}

#[test]
fn new_session_is_found_in_every_index() {
    let mut env = TestEnv::new();
    let session = env.start("ann", 1);
    assert_eq!(session.rev, env.index);
    assert_eq!(session.expires_at, env.now.plus_ms(HOUR));
    for found in [
        env.state.session(&id(1)),
        env.state.session_by_token(&token(1)),
        env.state.session_by_rev(session.rev),
    ] {
        assert_eq!(found.as_ref(), Some(&session));
    }
    assert!(env.is_active(1));
}

#[test]
fn sessions_with_same_key_prefix_do_not_collide() {
    let mut env = TestEnv::new();
    let mut other_id = id(1);
    let mut other_token = token(1);
    other_id.0[15] = 2;
    other_token.0[31] = 2;
    let first = env.start("ann", 1);
    assert!(
        env.state.session(&other_id).is_none()
            && env.state.session_by_token(&other_token).is_none()
    );
    env.run(Command::Start(Start {
        session_id: other_id,
        token: other_token,
        ..start("bob", 1)
    }));
    let second = env.state.session(&other_id).expect("session should exist");
    assert_eq!((env.session(1), second.user()), (first.clone(), "bob"));
    assert_eq!(env.state.session_by_token(&token(1)), Some(first));
    assert_eq!(env.state.session_by_token(&other_token), Some(second));
}

#[test]
fn retried_start_returns_current_session() {
    let mut env = TestEnv::new();
    let first = env.start("ann", 1);
    assert_eq!(
        env.run(Command::Start(start("ann", 1))),
        Outcome::Session(first.clone())
    );

    env.run(revoke(Selector::SessionId(id(1))));
    let Outcome::Session(retry) = env.run(Command::Start(start("ann", 1))) else {
        panic!("the retry was rejected")
    };
    assert_eq!(retry.rev, first.rev);
    assert!(
        retry.ended.is_some(),
        "a retry must not revive a revoked session"
    );
}

#[test]
fn duplicate_id_or_token_is_rejected() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    for duplicate in [
        start("bob", 1),
        Start {
            token: token(2),
            ..start("ann", 1)
        },
        Start {
            session_id: id(2),
            ..start("ann", 1)
        },
    ] {
        assert_eq!(
            expect_rejection(env.run(Command::Start(duplicate))),
            Rejection::AlreadyInUse
        );
    }
}

#[test]
fn lifetimes_above_cap_are_rejected() {
    let mut env = TestEnv::with_policy(|policy| {
        policy.session_ttl_max_ms = DAY;
        policy.idle_timeout_max_ms = Some(HOUR);
    });
    assert_eq!(
        expect_rejection(env.run(Command::Start(Start {
            ttl_ms: Some(DAY + 1),
            ..start("ann", 1)
        }))),
        Rejection::AboveCap(DAY)
    );
    assert_eq!(
        expect_rejection(env.run(Command::Start(Start {
            idle_timeout_ms: Some(HOUR + 1),
            ..start("ann", 1)
        }))),
        Rejection::AboveCap(HOUR)
    );
    let session = env.start("ann", 1);
    assert_eq!(
        session.idle_timeout_ms,
        Some(HOUR),
        "a missing idle timeout defaults to the cap"
    );
}

#[test]
fn oldest_session_is_evicted_at_the_limit() {
    let mut env = with_session_limit(2, LimitMode::EvictOldest);
    env.start("ann", 1);
    env.start("ann", 2);
    env.start("bob", 9);
    let result = env.apply(Command::Start(start("ann", 3)));

    let evicted = RevocationScope::Session(SessionScope {
        session_id: id(1),
        user_id: "ann".to_owned(),
    });
    assert_eq!(
        published_revocations(&result),
        vec![Revocation::new(evicted, None)]
    );
    assert_eq!(result.events[1], Event::Ended(env.session(1).rev));
    assert_eq!(
        env.session_end(1),
        SessionEnd {
            at: env.now,
            index: env.index,
            cause: EndCause::Evicted(EvictionDetails { replaced_by: id(3) })
        }
    );
    assert!(env.is_active(2) && env.is_active(3) && env.is_active(9));
}

#[test]
fn start_rejected_at_limit_changes_nothing() {
    let mut env = with_session_limit(1, LimitMode::Reject);
    env.start("ann", 1);
    let result = env.apply(Command::Start(start("ann", 2)));
    assert_eq!(expect_rejection(result.outcome), Rejection::SessionLimit(1));
    assert_eq!((result.rows, result.events), (Vec::new(), Vec::new()));
}

/// Builds a login from a browser that already has session `previous`.
fn login_after(previous: u8, user: &str, n: u8) -> Start {
    Start {
        previous_login: Some(PreviousLogin {
            token: token(previous),
            allow_any_application: false,
            inherit_data: false,
        }),
        ..start(user, n)
    }
}

#[test]
fn login_replaces_previous_session_in_same_browser() {
    for mode in [LimitMode::Reject, LimitMode::EvictOldest] {
        let mut env = with_session_limit(2, mode);
        env.start("ann", 1);
        env.start("ann", 2);
        let result = env.apply(Command::Start(login_after(2, "ann", 3)));
        assert_eq!([1, 2, 3].map(|n| env.is_active(n)), [true, false, true]);
        let scope = RevocationScope::Session(SessionScope {
            session_id: id(2),
            user_id: "ann".to_owned(),
        });
        let reason = Some("new login in the same browser".to_owned());
        assert_eq!(
            published_revocations(&result),
            [Revocation::new(scope, reason)]
        );
    }
}

#[test]
fn rejected_login_keeps_previous_session() {
    let mut env = with_session_limit(1, LimitMode::Reject);
    env.start("ann", 1);
    env.start("bob", 2);
    let outcome = env.run(Command::Start(login_after(2, "ann", 3)));
    assert_eq!(expect_rejection(outcome), Rejection::SessionLimit(1));
    assert!(env.is_active(2));
}

#[test]
fn login_revokes_other_applications_session_only_if_allowed() {
    let mut env = TestEnv::with_policy(|_| {});
    env.start("ann", 1);
    for (n, allow_any_application) in [(2, false), (3, true)] {
        env.run(Command::Start(Start {
            client_id: "blog".to_owned(),
            previous_login: Some(PreviousLogin {
                token: token(1),
                allow_any_application,
                inherit_data: false,
            }),
            ..start("ann", n)
        }));
        assert!(env.is_active(n));
        assert_eq!(env.is_active(1), !allow_any_application);
    }
}

#[test]
fn ended_sessions_do_not_count_toward_limit() {
    let mut env = with_session_limit(1, LimitMode::Reject);
    env.start("ann", 1);
    env.advance(HOUR);
    env.start("ann", 2);
    env.revoke_user("ann", None);
    env.start("ann", 3);
    assert!(env.is_active(3));
}

#[test]
fn limit_ignores_console_sessions() {
    for mode in [LimitMode::Reject, LimitMode::EvictOldest] {
        let mut env = with_session_limit(1, mode);
        for n in [1, 2] {
            env.run(Command::Start(Start {
                client_id: CONSOLE_CLIENT_ID.to_owned(),
                ..start("console:root", n)
            }));
        }
        env.start("console:root", 3);
        env.run(Command::Start(Start {
            client_id: CONSOLE_CLIENT_ID.to_owned(),
            ..start("console:root", 4)
        }));
        assert!(
            [1, 2, 3, 4].into_iter().all(|n| env.is_active(n)),
            "{mode:?}"
        );
        env.run(Command::Start(start("console:root", 5)));
        assert_eq!(env.is_active(3), mode == LimitMode::Reject, "{mode:?}");
        assert!([1, 2, 4].into_iter().all(|n| env.is_active(n)), "{mode:?}");
    }
}

#[test]
fn full_cluster_evicts_only_old_tombstones() {
    let mut env = TestEnv::with_policy(|policy| policy.sessions_max = 2);
    env.start("ann", 1);
    env.start("ann", 2);
    env.run(revoke(Selector::SessionId(id(1))));
    env.advance(MINUTE);
    assert_eq!(
        expect_rejection(env.run(Command::Start(start("ann", 3)))),
        Rejection::Overloaded(StateLimit::Sessions)
    );
    assert!(env.state.session(&id(1)).is_some());
    env.advance(1);
    env.start("ann", 3);
    assert!(env.state.session(&id(1)).is_none());
    assert!(env.state.session_by_token(&token(1)).is_none());
}

#[test]
fn default_lifetimes_come_from_the_policy() {
    let mut env = TestEnv::with_policy(|policy| {
        policy.session_ttl_ms = HOUR;
        policy.idle_timeout_ms = Some(20 * MINUTE);
    });
    env.run(Command::Start(Start {
        ttl_ms: None,
        idle_timeout_ms: None,
        ..start("ann", 1)
    }));
    let session = env.session(1);
    assert_eq!(
        (session.expires_at, session.idle_timeout_ms),
        (env.now.plus_ms(HOUR), Some(20 * MINUTE))
    );
}
