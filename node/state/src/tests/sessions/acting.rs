//! Impersonation sessions. Session 1 always belongs to the actor.

use crate::bounds::ACTING_SESSIONS_MAX;
use crate::tests::*;
use curfew_model::command::{Extend, StartActor};
use curfew_model::domain::{
    ACTING_MS_MAX, Cause, LimitMode, RevocationScope, SessionLimit, SessionScope,
};

/// Starts session `n`, in which the user of `actor_session` impersonates ann.
pub(crate) fn acting(n: u8, own: u8) -> Command {
    Command::Start(Start {
        ttl_ms: Some(DAY),
        actor: Some(StartActor {
            session_id: id(own),
            reason: "ticket 4711".to_owned(),
        }),
        ..start("ann", n)
    })
}

/// Sam impersonates ann in session 2, and ann has session 3. The policy allows one session per
/// user.
fn sam_acts() -> World {
    let mut world = World::with(|policy| {
        policy.sessions_per_user = Some(SessionLimit {
            max: 1,
            mode: LimitMode::EvictOldest(()),
        });
    });
    world.run(Command::Start(Start {
        idle_timeout_ms: Some(10 * MINUTE),
        ..start("sam", 1)
    }));
    world.wait(MINUTE);
    world.start("ann", 3);
    world.run(acting(2, 1));
    assert!(world.is_active(3), "it does not count for ann's limit");
    world
}

#[test]
fn acting_session_ends_with_the_actors_own() {
    let begin = Timestamp(DAY);
    for selector in [
        Selector::SessionId(id(1)),
        Selector::Token(token(1)),
        Selector::Listed(vec![2]),
        Selector::User(UserSelector {
            user_id: "sam".to_owned(),
            except_session_id: None,
        }),
        Selector::IssuedBefore(begin.plus_ms(SECOND)),
    ] {
        let mut world = sam_acts();
        let applied = world.apply(revoke(selector.clone()));
        assert_eq!(applied.outcome, Outcome::Count(1), "{selector:?}");
        assert_ends(&world, &applied);
    }
    let mut world = sam_acts();
    let applied = world.apply(Command::Start(start("sam", 4)));
    assert!(!world.is_active(1), "it was evicted");
    assert_ends(&world, &applied);

    let mut world = sam_acts();
    world.wait(8 * MINUTE);
    for n in [2, 3] {
        world.touch(n, world.now);
    }
    world.wait(2 * MINUTE);
    let due = world.state.due(world.now, 10);
    let applied = world.apply(Command::Expire(Expire { due }));
    assert_eq!(applied.outcome, Outcome::Count(1), "sam's has expired");
    assert_ends(&world, &applied);
}

/// Asserts that session 2 has ended, the feed reported it once, and ann's own session is still
/// active.
#[track_caller]
fn assert_ends(world: &World, applied: &Applied) {
    let scope = RevocationScope::Session(SessionScope {
        session_id: id(2),
        user_id: "ann".to_owned(),
    });
    let reported = reported(applied);
    let of_acting = reported.iter().filter(|it| it.scope == scope);
    assert_eq!(of_acting.count(), 1, "{reported:?}");
    let events = applied.events.iter();
    let revoked = events.filter(|event| matches!(event, Event::Revoked(_)));
    assert_eq!(revoked.count(), 1, "an entry reports all at once");
    let ending = world.ending(2);
    assert_eq!((ending.at, ending.index), (world.now, world.index));
    assert!(matches!(ending.cause, Cause::Revoked(it) if it.by == id(1).to_string()));
    assert!(world.is_active(3));
}

#[test]
fn wide_revocation_spares_others_who_act() {
    let mut world = sam_acts();
    world.start("tom", 4);
    world.run(acting(5, 4));
    world.revoke_user("sam", None);
    assert!(!world.is_active(2) && world.is_active(5));
    world.reap(10);
    assert!(world.is_active(5));
    world.revoke_user("ann", None);
    assert!(!world.is_active(5), "it is a session of ann");
    assert!(world.is_active(4));
}

#[test]
fn acting_session_lives_for_an_hour_at_most() {
    let mut world = World::new();
    let extend = |n, ttl_ms| {
        Command::Extend(Extend {
            session_id: id(n),
            ttl_ms,
        })
    };
    world.start("sam", 1);
    world.wait(HOUR / 2);
    world.run(acting(2, 1));
    assert_eq!(world.session(2).expires_at, world.session(1).expires_at);
    world.run(extend(1, DAY));
    world.run(extend(2, DAY));
    let started_at = world.session(2).started_at;
    let last = started_at.plus_ms(ACTING_MS_MAX);
    assert_eq!(world.session(2).expires_at, last);
    world.wait(HOUR / 2);
    world.run(extend(2, DAY));
    assert_eq!(world.session(2).expires_at, last);
}

#[test]
fn only_a_user_who_has_logged_in_can_act() {
    let mut world = sam_acts();
    let unknown = Refusal::SessionNotFound(());
    assert_eq!(refused(world.run(acting(4, 9))), unknown);
    assert_eq!(refused(world.run(acting(4, 2))), unknown, "it is acting");
    world.run(Command::Start(Start {
        user_id: None,
        ..start("", 5)
    }));
    assert_eq!(refused(world.run(acting(4, 5))), unknown, "a visitor");
    world.run(revoke(Selector::SessionId(id(1))));
    assert!(matches!(
        refused(world.run(acting(4, 1))),
        Refusal::SessionEnded(_)
    ));
}

#[test]
fn number_of_acting_sessions_is_bounded() {
    let mut world = World::new();
    world.start("sam", 1);
    let most = u8::try_from(ACTING_SESSIONS_MAX).expect("few in tests");
    for n in 2..2 + most {
        assert!(matches!(world.run(acting(n, 1)), Outcome::Session(_)));
    }
    let full = Refusal::Overloaded(StateLimit::ActingSessions);
    assert_eq!(refused(world.run(acting(100, 1))), full);
    world.run(revoke(Selector::SessionId(id(2))));
    assert!(matches!(world.run(acting(100, 1)), Outcome::Session(_)));
}
