//! Session search queries.

use crate::tests::*;
use curfew_model::command::StartActor;

#[test]
fn stored_members_are_those_of_the_record() {
    let mut world = World::new();
    let attributes = format!(r#"{{"place":"{}"}}"#, "ü".repeat(300));
    let actor = StartActor {
        session_id: id(1),
        reason: "ticket".to_owned(),
    };
    for start in [
        Start {
            attributes: attributes.clone(),
            ..start("Änn", 1)
        },
        Start {
            user_id: None,
            idle_timeout_ms: Some(MINUTE),
            ..start("", 2)
        },
        Start {
            actor: Some(actor),
            attributes,
            ..start(&"b".repeat(255), 3)
        },
    ] {
        world.run(Command::Start(start));
    }
    let stored: Vec<_> = world.state.stored_sessions(LogIndex::MAX).collect();
    assert_eq!(stored.len(), 3);
    for (stored, session) in stored.into_iter().zip([3, 2, 1].map(|n| world.session(n))) {
        assert_eq!(
            (
                stored.rev,
                stored.user(),
                stored.client_id(),
                stored.attributes()
            ),
            (
                session.rev,
                session.user(),
                &*session.client_id,
                &*session.attributes
            )
        );
    }
}

#[test]
fn sessions_of_a_user_are_counted() {
    let mut world = World::new();
    let counts = |world: &World| {
        let counts = world.state.count_sessions_of_user("ann", world.now);
        (counts.active, counts.ended)
    };
    world.start("ann", 1);
    world.start("ann", 2);
    world.revoke_user("ann", Some(1));
    world.start("ann", 3);
    assert_eq!(counts(&world), (2, 1));

    // Exceed `DECODE_MAX`, so that the counts come from the indexes.
    (4..=20).for_each(|n| drop(world.start("ann", n)));
    (4..=10).for_each(|n| drop(world.run(revoke(Selector::SessionId(id(n))))));
    assert_eq!(counts(&world), (12, 8));
}
