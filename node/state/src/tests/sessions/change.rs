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
fn patch_changes_the_record_and_reports_it() {
    let mut world = World::new();
    let old = world.start("ann", 1);
    let wanted = Patch {
        claims: Some(r#"{"role":"admin"}"#.to_owned()),
        add_factor: Some(factor("otp")),
        ..patch(&old)
    };
    let applied = world.apply(Command::Patch(wanted));
    let new = world.session(1);
    assert_eq!(
        (applied.outcome, applied.events),
        (Outcome::Session(new.clone()), vec![Event::Changed(old.rev)])
    );
    assert_eq!(
        (new.version, new.claims.as_str(), new.attributes.as_str()),
        (2, r#"{"role":"admin"}"#, "{}")
    );
    assert_eq!(new.factors, vec![factor("otp")]);
}

#[test]
fn change_at_once_is_told_as_a_revocation_of_older_jwts() {
    let mut world = World::new();
    let old = world.start("ann", 1);
    let wanted = Patch {
        claims: Some(r#"{"role":"guest"}"#.to_owned()),
        at_once: true,
        ..patch(&old)
    };
    let applied = world.apply(Command::Patch(wanted));
    let new = world.session(1);
    assert_eq!(new.changed_at, world.index);
    let scope = RevocationScope::Change(ChangeScope {
        session_id: new.id,
        user_id: "ann".to_owned(),
    });
    assert_eq!(reported(&applied), [Revocation::new(scope, None)]);
    assert_eq!(
        world.state.session_status(&new, world.now),
        SessionStatus::Active
    );
    let later = Patch {
        attributes: Some(r#"{"theme":"dark"}"#.to_owned()),
        ..patch(&new)
    };
    world.run(Command::Patch(later));
    assert_eq!(world.session(1).changed_at, new.changed_at, "it stays");
}

/// Two rows whose `rev` differs by 65,536 share a change counter.
#[test]
fn only_a_changed_row_is_reported_as_changed() {
    let mut world = World::new();
    let one = world.start("ann", 1);
    world.index += 65_535;
    let other = world.start("bob", 2);
    assert_eq!(other.rev, one.rev + 65_536);
    let [row, others] =
        [&one, &other].map(|session| world.state.row_of(session).expect("it has this record"));
    let copy = world.state.clone();
    world.run(Command::Patch(patch(&other)));
    assert!(world.state.is_unchanged(&row) && !world.state.is_unchanged(&others));
    assert!(
        copy.is_unchanged(&others) && !world.state.is_unchanged(&others),
        "only the copy still has the row"
    );
    world.revoke_user("ann", None);
    assert!(!world.state.is_unchanged(&row));
}

#[test]
fn patch_of_another_version_is_refused() {
    let mut world = World::new();
    let old = world.start("ann", 1);
    world.run(Command::Patch(patch(&old)));
    assert_eq!(
        refused(world.run(Command::Patch(patch(&old)))),
        Refusal::VersionConflict(2)
    );
}

#[test]
fn new_token_replaces_the_old_one() {
    let mut world = World::new();
    let old = world.start("ann", 1);
    world.start("bob", 2);
    assert_eq!(
        refused(world.run(Command::Patch(Patch {
            token: Some(token(2)),
            ..patch(&old)
        }))),
        Refusal::Taken(())
    );
    world.run(Command::Patch(Patch {
        token: Some(token(8)),
        ..patch(&old)
    }));
    assert!(world.state.session_by_token(&token(1)).is_none());
    assert_eq!(
        world.state.session_by_token(&token(8)).map(|it| it.id),
        Some(id(1))
    );
}

#[test]
fn factors_of_a_session_are_limited() {
    let mut world = World::new();
    world.start("ann", 1);
    for _ in 0..FACTORS_MAX {
        let wanted = Patch {
            add_factor: Some(factor("otp")),
            ..patch(&world.session(1))
        };
        assert!(matches!(
            world.run(Command::Patch(wanted)),
            Outcome::Session(_)
        ));
    }
    let one_more = |world: &World, method| Patch {
        add_factor: Some(factor(method)),
        ..patch(&world.session(1))
    };
    let wanted = one_more(&world, "hwk");
    assert_eq!(
        refused(world.run(Command::Patch(wanted))),
        Refusal::AboveCap(FACTORS_MAX as u64)
    );
    // Repeating an existing method is allowed, so that reauthenticating never locks a user out.
    let wanted = one_more(&world, "otp");
    assert!(
        matches!(world.run(Command::Patch(wanted)), Outcome::Session(session) if session.factors.len() == FACTORS_MAX)
    );
}

#[test]
fn extension_keeps_a_later_expiry() {
    let mut world = World::with(|policy| policy.session_ttl_max_ms = DAY);
    let old = world.start("ann", 1);
    let extend = |ttl_ms| {
        Command::Extend(Extend {
            session_id: id(1),
            ttl_ms,
        })
    };
    world.wait(MINUTE);
    let applied = world.apply(extend(1));
    assert_eq!(applied.events, vec![Event::Changed(old.rev)]);
    assert_eq!(
        (world.session(1).expires_at, world.session(1).last_seen_at),
        (old.expires_at, world.now)
    );
    world.run(extend(DAY));
    assert_eq!(world.session(1).expires_at, world.now.plus_ms(DAY));
    assert_eq!(refused(world.run(extend(DAY + 1))), Refusal::AboveCap(DAY));
}

#[test]
fn ended_session_cannot_be_changed() {
    let mut world = World::new();
    for n in 1..=3 {
        world.start(&format!("user-{n}"), n);
    }
    world.run(Command::Start(Start {
        ttl_ms: Some(SECOND),
        ..start("user-4", 4)
    }));
    world.run(revoke(Selector::SessionId(id(1))));
    world.revoke_user("user-2", None);
    world.wait(SECOND);
    world.trim();
    for n in [1, 2, 4] {
        let digest = world.state.digest();
        let changes = [
            Command::Patch(patch(&world.session(n))),
            Command::Extend(Extend {
                session_id: id(n),
                ttl_ms: HOUR,
            }),
        ];
        for change in changes {
            let Refusal::SessionEnded(reported) = refused(world.run(change)) else {
                panic!("session {n} was refused for another reason")
            };
            assert!(
                reported.ended.is_some(),
                "the refusal does not say how session {n} ended"
            );
        }
        world.touch(n, world.now);
        assert_eq!(world.state.digest(), digest, "session {n} was changed");
    }
    assert_eq!(
        refused(world.run(Command::Extend(Extend {
            session_id: id(9),
            ttl_ms: 1
        }))),
        Refusal::SessionNotFound(())
    );
}

#[test]
fn latest_touch_counts_in_any_order() {
    let mut world = World::new();
    world.run(Command::Start(Start {
        idle_timeout_ms: Some(MINUTE),
        ..start("ann", 1)
    }));
    world.wait(10 * SECOND);
    let seen = world.now;
    world.wait(1);
    for (at, counts) in [(seen, 1), (world.now, 1), (seen, 0), (world.now, 0)] {
        assert_eq!(world.touch(1, at), Outcome::Count(counts));
    }
    assert_eq!(
        world.session(1).last_seen_at,
        world.now,
        "whoever was answered by either has the whole idle time-out"
    );
}

#[test]
fn a_touch_from_the_future_counts_as_now() {
    let mut world = World::new();
    world.run(Command::Start(Start {
        idle_timeout_ms: Some(MINUTE),
        ..start("ann", 1)
    }));
    world.wait(30 * SECOND);
    assert_eq!(world.touch(1, world.now.plus_ms(DAY)), Outcome::Count(1));
    assert_eq!(world.session(1).last_seen_at, world.now);
}
