//! Patching, extending, and touching sessions.

use crate::FACTORS_MAX;
use crate::tests::*;
use curfew_model::command::Extend;
use curfew_model::domain::{ChangeScope, Factor, RevocationScope};

fn factor(method: &str) -> Factor {
    Factor {
        method: method.to_owned(),
        at: Timestamp(1),
    }
}

#[test]
fn patch_updates_record_and_emits_event() {
    let mut env = TestEnv::new();
    let old = env.start("ann", 1);
    let update = Patch {
        claims: Some(r#"{"role":"admin"}"#.to_owned()),
        add_factor: Some(factor("otp")),
        ..patch(&old)
    };
    let result = env.apply(Command::Patch(update));
    let new = env.session(1);
    assert_eq!(
        (result.outcome, result.events),
        (Outcome::Session(new.clone()), vec![Event::Changed(old.rev)])
    );
    assert_eq!(
        (new.version, new.claims.as_str(), new.attributes.as_str()),
        (2, r#"{"role":"admin"}"#, "{}")
    );
    assert_eq!(new.factors, vec![factor("otp")]);
}

#[test]
fn patch_with_revoke_old_jwts_publishes_revocation() {
    let mut env = TestEnv::new();
    let old = env.start("ann", 1);
    let update = Patch {
        claims: Some(r#"{"role":"guest"}"#.to_owned()),
        revoke_old_jwts: true,
        ..patch(&old)
    };
    let result = env.apply(Command::Patch(update));
    let new = env.session(1);
    assert_eq!(new.changed_at, env.index);
    let scope = RevocationScope::Change(ChangeScope {
        session_id: new.id,
        user_id: "ann".to_owned(),
    });
    assert_eq!(
        published_revocations(&result),
        [Revocation::new(scope, None)]
    );
    assert_eq!(
        env.state.session_status(&new, env.now),
        SessionStatus::Active
    );
    let second_update = Patch {
        attributes: Some(r#"{"theme":"dark"}"#.to_owned()),
        ..patch(&new)
    };
    env.run(Command::Patch(second_update));
    assert_eq!(
        env.session(1).changed_at,
        new.changed_at,
        "an ordinary patch preserves changed_at"
    );
}

/// Two rows whose `rev` differs by 65,536 share a change counter.
#[test]
fn only_a_changed_row_is_reported_as_changed() {
    let mut env = TestEnv::new();
    let ann = env.start("ann", 1);
    env.index += 65_535;
    let bob = env.start("bob", 2);
    assert_eq!(bob.rev, ann.rev + 65_536);
    let [ann_row, bob_row] =
        [&ann, &bob].map(|session| env.state.session_row(session).expect("row should exist"));
    let copy = env.state.clone();
    env.run(Command::Patch(patch(&bob)));
    assert!(env.state.is_unchanged(&ann_row) && !env.state.is_unchanged(&bob_row));
    assert!(
        copy.is_unchanged(&bob_row) && !env.state.is_unchanged(&bob_row),
        "only the copy still has the row"
    );
    env.revoke_user("ann", None);
    assert!(!env.state.is_unchanged(&ann_row));
}

#[test]
fn patch_with_stale_version_is_rejected() {
    let mut env = TestEnv::new();
    let old = env.start("ann", 1);
    env.run(Command::Patch(patch(&old)));
    assert_eq!(
        expect_rejection(env.run(Command::Patch(patch(&old)))),
        Rejection::VersionConflict(2)
    );
}

#[test]
fn new_token_replaces_the_old_one() {
    let mut env = TestEnv::new();
    let old = env.start("ann", 1);
    env.start("bob", 2);
    assert_eq!(
        expect_rejection(env.run(Command::Patch(Patch {
            token: Some(token(2)),
            ..patch(&old)
        }))),
        Rejection::AlreadyInUse
    );
    env.run(Command::Patch(Patch {
        token: Some(token(8)),
        ..patch(&old)
    }));
    assert!(env.state.session_by_token(&token(1)).is_none());
    assert_eq!(
        env.state
            .session_by_token(&token(8))
            .map(|session| session.id),
        Some(id(1))
    );
}

#[test]
fn factor_count_is_limited() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    for _ in 0..FACTORS_MAX {
        let update = Patch {
            add_factor: Some(factor("otp")),
            ..patch(&env.session(1))
        };
        assert!(matches!(
            env.run(Command::Patch(update)),
            Outcome::Session(_)
        ));
    }
    let factor_patch = |env: &TestEnv, method| Patch {
        add_factor: Some(factor(method)),
        ..patch(&env.session(1))
    };
    let update = factor_patch(&env, "hwk");
    assert_eq!(
        expect_rejection(env.run(Command::Patch(update))),
        Rejection::AboveCap(FACTORS_MAX as u64)
    );
    // Repeating an existing method is allowed, so that reauthenticating never locks a user out.
    let update = factor_patch(&env, "otp");
    assert!(
        matches!(env.run(Command::Patch(update)), Outcome::Session(session) if session.factors.len() == FACTORS_MAX)
    );
}

#[test]
fn extension_does_not_shorten_session() {
    let mut env = TestEnv::with_policy(|policy| policy.session_ttl_max_ms = DAY);
    let old = env.start("ann", 1);
    let extend = |ttl_ms| {
        Command::Extend(Extend {
            session_id: id(1),
            ttl_ms,
        })
    };
    env.advance(MINUTE);
    let result = env.apply(extend(1));
    assert_eq!(result.events, vec![Event::Changed(old.rev)]);
    assert_eq!(
        (env.session(1).expires_at, env.session(1).last_seen_at),
        (old.expires_at, env.now)
    );
    env.run(extend(DAY));
    assert_eq!(env.session(1).expires_at, env.now.plus_ms(DAY));
    assert_eq!(
        expect_rejection(env.run(extend(DAY + 1))),
        Rejection::AboveCap(DAY)
    );
}

#[test]
fn ended_session_cannot_be_changed() {
    let mut env = TestEnv::new();
    for n in 1..=3 {
        env.start(&format!("user-{n}"), n);
    }
    env.run(Command::Start(Start {
        ttl_ms: Some(SECOND),
        ..start("user-4", 4)
    }));
    env.run(revoke(Selector::SessionId(id(1))));
    env.revoke_user("user-2", None);
    env.advance(SECOND);
    env.delete_expired();
    for n in [1, 2, 4] {
        let digest = env.state.digest();
        let changes = [
            Command::Patch(patch(&env.session(n))),
            Command::Extend(Extend {
                session_id: id(n),
                ttl_ms: HOUR,
            }),
        ];
        for change in changes {
            let Rejection::SessionEnded(session) = expect_rejection(env.run(change)) else {
                panic!("session {n} was rejected for another reason")
            };
            assert!(
                session.ended.is_some(),
                "the rejection does not say how session {n} ended"
            );
        }
        env.touch(n, env.now);
        assert_eq!(env.state.digest(), digest, "session {n} was changed");
    }
    assert_eq!(
        expect_rejection(env.run(Command::Extend(Extend {
            session_id: id(9),
            ttl_ms: 1
        }))),
        Rejection::SessionNotFound
    );
}

#[test]
fn latest_touch_wins_regardless_of_order() {
    let mut env = TestEnv::new();
    env.run(Command::Start(Start {
        idle_timeout_ms: Some(MINUTE),
        ..start("ann", 1)
    }));
    env.advance(10 * SECOND);
    let seen_at = env.now;
    env.advance(1);
    for (at, expected) in [(seen_at, 1), (env.now, 1), (seen_at, 0), (env.now, 0)] {
        assert_eq!(env.touch(1, at), Outcome::Count(expected));
    }
    assert_eq!(
        env.session(1).last_seen_at,
        env.now,
        "the idle timeout runs from the latest touch"
    );
}

#[test]
fn future_touch_is_clamped_to_now() {
    let mut env = TestEnv::new();
    env.run(Command::Start(Start {
        idle_timeout_ms: Some(MINUTE),
        ..start("ann", 1)
    }));
    env.advance(30 * SECOND);
    assert_eq!(env.touch(1, env.now.plus_ms(DAY)), Outcome::Count(1));
    assert_eq!(env.session(1).last_seen_at, env.now);
}
