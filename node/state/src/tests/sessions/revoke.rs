//! Revocations of single sessions and of all sessions of a user.

use crate::tests::*;
use curfew_model::command::SessionVersion;
use curfew_model::domain::{Cause, RevocationScope, Revoked, SessionScope, UserScope};

fn by_root() -> Cause {
    Cause::Revoked(Revoked {
        by: "root".to_owned(),
        reason: Some("logout".to_owned()),
    })
}

#[test]
fn revocation_ends_the_session_and_informs_the_feed() {
    for selector in [Selector::SessionId(id(1)), Selector::Token(token(1))] {
        let mut world = World::new();
        world.start("ann", 1);
        world.wait(SECOND);
        let applied = world.apply(revoke(selector));
        assert_eq!(applied.outcome, Outcome::Count(1));
        let scope = RevocationScope::Session(SessionScope {
            session_id: id(1),
            user_id: "ann".to_owned(),
        });
        assert_eq!(
            reported(&applied),
            vec![Revocation::new(scope, Some("logout".to_owned()))]
        );
        assert_eq!(
            world.ending(1),
            Ending {
                at: world.now,
                index: world.index,
                cause: by_root()
            }
        );

        let retained = world.state.revocations_after(0, world.index, 10);
        assert_eq!(retained.len(), 1);
        assert_eq!(
            (retained[0].index, retained[0].at),
            (world.index, world.now)
        );
        assert_eq!(
            retained[0].until,
            world
                .now
                .plus_ms(world.state.revocation_retention_ms(world.now))
        );
    }
}

#[test]
fn listed_sessions_end_in_one_entry() {
    let mut world = World::new();
    let revs: Vec<LogIndex> = (1..=3)
        .map(|n| {
            world.start("ann", n);
            world.index
        })
        .collect();
    world.run(revoke(Selector::SessionId(id(1))));
    let applied = world.apply(revoke(Selector::Listed(vec![
        revs[0], revs[1], revs[1], 9_999,
    ])));
    assert_eq!(
        (applied.outcome.clone(), reported(&applied).len()),
        (Outcome::Count(1), 1)
    );
    assert_eq!((world.is_active(2), world.is_active(3)), (false, true));
    assert_eq!(
        world.ending(2),
        Ending {
            at: world.now,
            index: world.index,
            cause: by_root()
        }
    );
}

#[test]
fn revocation_of_another_version_is_refused() {
    let mut world = World::new();
    world.start("ann", 1);
    let version = |version| {
        revoke(Selector::Version(SessionVersion {
            session_id: id(1),
            version,
        }))
    };
    assert_eq!(
        world.run(version(2)),
        Outcome::Refused(Refusal::VersionConflict(1))
    );
    assert!(world.is_active(1));
    assert_eq!(world.run(version(1)), Outcome::Count(1));
    assert_eq!(world.run(version(1)), Outcome::Count(0), "it has ended");
}

#[test]
fn sessions_of_an_application_are_listed_in_pages() {
    let mut world = World::new();
    for n in 1..=5 {
        let client_id = if n == 3 { "mail" } else { "shop" }.to_owned();
        world.run(Command::Start(Start {
            client_id,
            ..start("ann", n)
        }));
    }
    world.run(revoke(Selector::SessionId(id(1))));
    let (mut found, mut from, end) = (Vec::new(), Some(0), world.index + 1);
    while let Some(start) = from {
        let (page, next) = world
            .state
            .sessions_of_application("shop", world.now, start..end, 2);
        assert!(page.len() <= 2);
        found.extend(
            page.iter()
                .map(|rev| world.state.session_by_rev(*rev).unwrap().id),
        );
        from = next;
    }
    assert_eq!(found, [id(2), id(4), id(5)]);
}

#[test]
fn revoking_unknown_or_ended_sessions_changes_nothing() {
    let mut world = World::new();
    world.start("ann", 1);
    world.run(Command::Start(Start {
        ttl_ms: Some(SECOND),
        ..start("bob", 2)
    }));
    world.start("eve", 3);
    world.run(revoke(Selector::SessionId(id(1))));
    world.revoke_user("eve", None);
    world.wait(SECOND);
    world.trim();
    for nothing in [id(1), id(2), id(3), id(9)] {
        let applied = world.apply(revoke(Selector::SessionId(nothing)));
        assert_eq!(
            (applied.outcome, applied.rows, applied.events),
            (Outcome::Count(0), Vec::new(), Vec::new())
        );
    }
    for user in ["ann", "bob", "eve", "nobody"] {
        let applied = world.revoke_user(user, None);
        assert_eq!(
            (applied.outcome, applied.events),
            (Outcome::Count(0), Vec::new())
        );
    }
}

#[test]
fn wide_revocation_writes_no_session_row() {
    let mut world = World::new();
    for n in 1..=200 {
        world.start("ann", n);
    }
    let applied = world.revoke_user("ann", None);
    assert_eq!(applied.outcome, Outcome::Count(200));
    assert!(
        applied.rows.len() <= 4,
        "the entry wrote {} rows",
        applied.rows.len()
    );
    assert!((1..=200).all(|n| !world.is_active(n)));
    assert_eq!(
        (
            world.state.active_sessions(),
            world.state.endings_to_finalize()
        ),
        (0, 200)
    );
}

#[test]
fn cutoff_covers_only_earlier_sessions() {
    let mut world = World::new();
    world.start("ann", 1);
    world.start("bob", 2);
    let applied = world.revoke_user("ann", None);
    let scope = RevocationScope::User(UserScope {
        user_id: "ann".to_owned(),
        rev_below: world.index,
        except_session_id: None,
    });
    assert_eq!(
        reported(&applied),
        vec![Revocation::new(scope, Some("logout".to_owned()))]
    );
    world.start("ann", 3);
    assert_eq!(
        world.status(1),
        SessionStatus::Ended(Ending {
            at: world.now,
            index: world.index - 1,
            cause: by_root()
        })
    );
    assert!(world.is_active(2) && world.is_active(3));
}

#[test]
fn excepted_session_goes_on_until_the_next_revocation() {
    let mut world = World::new();
    world.start("ann", 1);
    world.start("ann", 2);
    let first = world.revoke_user("ann", Some(1));
    assert_eq!(first.outcome, Outcome::Count(1));
    assert!(world.is_active(1) && !world.is_active(2));

    world.start("ann", 3);
    assert_eq!(world.revoke_user("ann", Some(3)).outcome, Outcome::Count(1));
    assert!(!world.is_active(1) && world.is_active(3));

    // Exempting an already revoked session does not revive it, and the feed omits the exemption.
    world.start("ann", 4);
    let applied = world.revoke_user("ann", Some(1));
    assert_eq!(applied.outcome, Outcome::Count(2));
    assert!(
        matches!(&reported(&applied)[0].scope, RevocationScope::User(scope) if scope.except_session_id.is_none())
    );
    assert!((1..=4).all(|n| !world.is_active(n)));
}

#[test]
fn second_revocation_keeps_the_first_ending() {
    let mut world = World::new();
    world.start("ann", 1);
    world.revoke_user("ann", None);
    let first = world.status(1);
    world.wait(SECOND);
    world.start("ann", 2);
    assert_eq!(world.revoke_user("ann", None).outcome, Outcome::Count(1));
    assert_eq!(world.status(1), first);
    assert_eq!(world.reap(10), Outcome::Count(2));
    assert_eq!(SessionStatus::Ended(world.ending(1)), first);
}

#[test]
fn excepting_another_users_session_excepts_nothing() {
    let mut world = World::new();
    world.start("ann", 1);
    world.start("bob", 2);
    assert_eq!(world.revoke_user("ann", Some(2)).outcome, Outcome::Count(1));
    assert!(!world.is_active(1) && world.is_active(2));
}

#[test]
fn expired_session_does_not_count_as_revoked() {
    let mut world = World::new();
    world.run(Command::Start(Start {
        ttl_ms: Some(SECOND),
        ..start("ann", 1)
    }));
    world.start("ann", 2);
    world.wait(SECOND);
    let expired = world.status(1);
    assert!(matches!(expired, SessionStatus::Expired(_)));
    assert_eq!(world.revoke_user("ann", None).outcome, Outcome::Count(1));
    assert_eq!(world.status(1), expired);
    assert_eq!(world.reap(10), Outcome::Count(2));
    assert!(matches!(world.ending(1).cause, Cause::Expired(_)));
    assert!(matches!(world.ending(2).cause, Cause::Revoked(_)));
}

#[test]
fn dry_run_counts_what_the_revocation_ends() {
    let mut world = World::new();
    for n in 1..=4 {
        world.start("ann", n);
    }
    world.run(revoke(Selector::SessionId(id(4))));
    let selector = Selector::User(UserSelector {
        user_id: "ann".to_owned(),
        except_session_id: Some(id(1)),
    });
    assert_eq!(world.state.count_revocable(&selector, world.now), 2);
    assert_eq!(world.revoke_user("ann", Some(1)).outcome, Outcome::Count(2));
    assert_eq!(world.state.count_revocable(&selector, world.now), 0);
    assert_eq!(
        world
            .state
            .count_revocable(&Selector::Token(token(1)), world.now),
        1
    );
}

#[test]
fn sessions_of_a_user_are_listed_oldest_first() {
    let mut world = World::new();
    for n in 1..=5 {
        world.start("ann", n);
    }
    world.run(revoke(Selector::SessionId(id(2))));
    let page = |active_only, after, limit| {
        let found = world
            .state
            .sessions_of_user("ann", active_only, world.now, after, limit);
        found.iter().map(|it| it.id.0[0]).collect::<Vec<_>>()
    };
    assert_eq!(page(false, None, 10), [1, 2, 3, 4, 5]);
    assert_eq!(page(true, None, 3), [1, 3, 4]);
    assert_eq!(page(true, Some(world.session(4).rev), 3), [5]);
    assert_eq!(page(false, Some(world.session(1).rev), 2), [2, 3]);
    assert!(page(false, Some(LogIndex::MAX), 2).is_empty());
}

#[test]
fn list_of_active_sessions_omits_revoked_ones() {
    let mut world = World::new();
    for n in 1..=3 {
        world.start("ann", n);
    }
    world.revoke_user("ann", Some(2));
    world.start("ann", 4);
    let ids = |active_only| {
        world
            .state
            .sessions_of_user("ann", active_only, world.now, None, 10)
            .iter()
            .map(|it| it.id.0[0])
            .collect::<Vec<_>>()
    };
    assert_eq!(ids(true), [2, 4]);
    assert_eq!(ids(false), [1, 2, 3, 4]);
}
