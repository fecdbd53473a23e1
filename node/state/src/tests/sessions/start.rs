//! Starting sessions: rejections, evictions, and retries.

use crate::tests::*;
use curfew_model::command::EarlierLogin;
use curfew_model::domain::{
    CONSOLE_CLIENT_ID, Cause, Evicted, LimitMode, RevocationScope, SessionLimit, SessionScope,
};

fn limited(max: u64, mode: LimitMode) -> World {
    World::with(|policy| policy.sessions_per_user = Some(SessionLimit { max, mode }))
}

#[test]
fn init_comes_first_and_only_once() {
    let mut world = World::unformed();
    assert_eq!(
        refused(world.run(Command::Start(start("ann", 1)))),
        Refusal::WrongPhase(())
    );
    assert!(world.state.cluster().is_none());
    let applied = world.apply(init(Policy::default()));
    assert_eq!(
        (applied.outcome, applied.events),
        (Outcome::Done(()), vec![Event::SigningKeys])
    );
    assert_eq!(
        refused(world.run(init(Policy::default()))),
        Refusal::WrongPhase(())
    );
    assert_eq!(world.state.root_key(), Some(&SecretHash([7; 32])));
}

#[test]
fn started_session_is_found_by_every_key() {
    let mut world = World::new();
    let session = world.start("ann", 1);
    assert_eq!(session.rev, world.index);
    assert_eq!(session.expires_at, world.now.plus_ms(HOUR));
    for found in [
        world.state.session(&id(1)),
        world.state.session_by_token(&token(1)),
        world.state.session_by_rev(session.rev),
    ] {
        assert_eq!(found.as_ref(), Some(&session));
    }
    assert!(world.is_active(1));
}

#[test]
fn sessions_with_similar_keys_stay_apart() {
    let mut world = World::new();
    let (mut other_id, mut other_token) = (id(1), token(1));
    (other_id.0[15], other_token.0[31]) = (2, 2);
    let first = world.start("ann", 1);
    assert!(
        world.state.session(&other_id).is_none()
            && world.state.session_by_token(&other_token).is_none()
    );
    world.run(Command::Start(Start {
        session_id: other_id,
        token: other_token,
        ..start("bob", 1)
    }));
    let second = world.state.session(&other_id).expect("it has started");
    assert_eq!((world.session(1), second.user()), (first.clone(), "bob"));
    assert_eq!(world.state.session_by_token(&token(1)), Some(first));
    assert_eq!(world.state.session_by_token(&other_token), Some(second));
}

#[test]
fn repeated_start_returns_the_current_session() {
    let mut world = World::new();
    let first = world.start("ann", 1);
    assert_eq!(
        world.run(Command::Start(start("ann", 1))),
        Outcome::Session(first.clone())
    );

    world.run(revoke(Selector::SessionId(id(1))));
    let Outcome::Session(again) = world.run(Command::Start(start("ann", 1))) else {
        panic!("the repetition was refused")
    };
    assert_eq!(again.rev, first.rev);
    assert!(
        again.ended.is_some(),
        "a repeated start brought a revoked session back"
    );
}

#[test]
fn used_id_or_token_is_refused() {
    let mut world = World::new();
    world.start("ann", 1);
    for other in [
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
            refused(world.run(Command::Start(other))),
            Refusal::Taken(())
        );
    }
}

#[test]
fn lifetimes_above_the_cap_are_refused() {
    let mut world = World::with(|policy| {
        policy.session_ttl_max_ms = DAY;
        policy.idle_timeout_max_ms = Some(HOUR);
    });
    assert_eq!(
        refused(world.run(Command::Start(Start {
            ttl_ms: Some(DAY + 1),
            ..start("ann", 1)
        }))),
        Refusal::AboveCap(DAY)
    );
    assert_eq!(
        refused(world.run(Command::Start(Start {
            idle_timeout_ms: Some(HOUR + 1),
            ..start("ann", 1)
        }))),
        Refusal::AboveCap(HOUR)
    );
    let unlimited = world.start("ann", 1);
    assert_eq!(
        unlimited.idle_timeout_ms,
        Some(HOUR),
        "no idle time-out would be above the cap"
    );
}

#[test]
fn oldest_session_is_evicted_at_the_limit() {
    let mut world = limited(2, LimitMode::EvictOldest(()));
    world.start("ann", 1);
    world.start("ann", 2);
    world.start("bob", 9);
    let applied = world.apply(Command::Start(start("ann", 3)));

    let evicted = RevocationScope::Session(SessionScope {
        session_id: id(1),
        user_id: "ann".to_owned(),
    });
    assert_eq!(reported(&applied), vec![Revocation::new(evicted, None)]);
    assert_eq!(applied.events[1], Event::Ended(world.session(1).rev));
    assert_eq!(
        world.ending(1),
        Ending {
            at: world.now,
            index: world.index,
            cause: Cause::Evicted(Evicted { by: id(3) })
        }
    );
    assert!(world.is_active(2) && world.is_active(3) && world.is_active(9));
}

#[test]
fn refused_start_at_the_limit_changes_nothing() {
    let mut world = limited(1, LimitMode::Refuse(()));
    world.start("ann", 1);
    let applied = world.apply(Command::Start(start("ann", 2)));
    assert_eq!(refused(applied.outcome), Refusal::SessionLimit(1));
    assert_eq!((applied.rows, applied.events), (Vec::new(), Vec::new()));
}

/// Builds a login from a browser that already has session `previous`.
fn login_after(earlier: u8, user: &str, n: u8) -> Start {
    Start {
        earlier: Some(EarlierLogin {
            token: token(earlier),
            is_of_any_application: false,
        }),
        ..start(user, n)
    }
}

#[test]
fn login_takes_the_place_of_the_earlier_one() {
    for mode in [LimitMode::Refuse(()), LimitMode::EvictOldest(())] {
        let mut world = limited(2, mode);
        world.start("ann", 1);
        world.start("ann", 2);
        let applied = world.apply(Command::Start(login_after(2, "ann", 3)));
        assert_eq!([1, 2, 3].map(|n| world.is_active(n)), [true, false, true]);
        let scope = RevocationScope::Session(SessionScope {
            session_id: id(2),
            user_id: "ann".to_owned(),
        });
        let reason = Some("new login in the same browser".to_owned());
        assert_eq!(reported(&applied), [Revocation::new(scope, reason)]);
    }
}

#[test]
fn refused_login_keeps_the_earlier_one() {
    let mut world = limited(1, LimitMode::Refuse(()));
    world.start("ann", 1);
    world.start("bob", 2);
    let outcome = world.run(Command::Start(login_after(2, "ann", 3)));
    assert_eq!(refused(outcome), Refusal::SessionLimit(1));
    assert!(world.is_active(2));
}

#[test]
fn login_ends_only_what_its_caller_may_end() {
    let mut world = World::with(|_| {});
    world.start("ann", 1);
    for (n, is_of_any_application) in [(2, false), (3, true)] {
        world.run(Command::Start(Start {
            client_id: "blog".to_owned(),
            earlier: Some(EarlierLogin {
                token: token(1),
                is_of_any_application,
            }),
            ..start("ann", n)
        }));
        assert!(world.is_active(n));
        assert_eq!(world.is_active(1), !is_of_any_application);
    }
}

#[test]
fn ended_sessions_do_not_count_towards_the_limit() {
    let mut world = limited(1, LimitMode::Refuse(()));
    world.start("ann", 1);
    world.wait(HOUR);
    world.start("ann", 2);
    world.revoke_user("ann", None);
    world.start("ann", 3);
    assert!(world.is_active(3));
}

#[test]
fn limit_ignores_consoles() {
    for mode in [LimitMode::Refuse(()), LimitMode::EvictOldest(())] {
        let mut world = limited(1, mode);
        for n in [1, 2] {
            world.run(Command::Start(Start {
                client_id: CONSOLE_CLIENT_ID.to_owned(),
                ..start("console:root", n)
            }));
        }
        world.start("console:root", 3);
        world.run(Command::Start(Start {
            client_id: CONSOLE_CLIENT_ID.to_owned(),
            ..start("console:root", 4)
        }));
        assert!(
            [1, 2, 3, 4].into_iter().all(|n| world.is_active(n)),
            "{mode:?}"
        );
        world.run(Command::Start(start("console:root", 5)));
        assert_eq!(
            world.is_active(3),
            mode == LimitMode::Refuse(()),
            "{mode:?}"
        );
        assert!(
            [1, 2, 4].into_iter().all(|n| world.is_active(n)),
            "{mode:?}"
        );
    }
}

#[test]
fn full_state_drops_only_old_tombstones() {
    let mut world = World::with(|policy| policy.sessions_max = 2);
    world.start("ann", 1);
    world.start("ann", 2);
    world.run(revoke(Selector::SessionId(id(1))));
    world.wait(MINUTE);
    assert_eq!(
        refused(world.run(Command::Start(start("ann", 3)))),
        Refusal::Overloaded(StateLimit::Sessions)
    );
    assert!(world.state.session(&id(1)).is_some());
    world.wait(1);
    world.start("ann", 3);
    assert!(world.state.session(&id(1)).is_none());
    assert!(world.state.session_by_token(&token(1)).is_none());
}

#[test]
fn default_lifetimes_come_from_the_policy() {
    let mut world = World::with(|policy| {
        (policy.session_ttl_ms, policy.idle_timeout_ms) = (HOUR, Some(20 * MINUTE))
    });
    world.run(Command::Start(Start {
        ttl_ms: None,
        idle_timeout_ms: None,
        ..start("ann", 1)
    }));
    let session = world.session(1);
    assert_eq!(
        (session.expires_at, session.idle_timeout_ms),
        (world.now.plus_ms(HOUR), Some(20 * MINUTE))
    );
}
