//! The limit on total session size. In tests, the limit is at least 40,000 bytes.

use crate::Loader;
use crate::tests::*;

/// Starts a session with 5,000 bytes of attributes.
fn large(application: &str, n: u8) -> Command {
    let attributes = format!(r#"{{"a":"{}"}}"#, "x".repeat(4_992));
    Command::Start(Start {
        client_id: application.to_owned(),
        attributes,
        ..start("ann", n)
    })
}

fn full(bound: StateLimit) -> Refusal {
    Refusal::Overloaded(bound)
}

/// Creates a cluster in which one application has reached its byte limit.
fn with_full_share() -> World {
    let mut world = World::with(|policy| policy.sessions_max = 30);
    world.run(Command::BoundSessionBytes(1_024));
    for n in 1..=6 {
        assert!(matches!(world.run(large("shop", n)), Outcome::Session(_)));
    }
    assert!(
        (30_000..31_500).contains(&world.state.session_bytes()),
        "{}",
        world.state.session_bytes()
    );
    world
}

fn counted(state: &State) -> u64 {
    state
        .rows()
        .filter(|(key, _)| key[0] == 5)
        .map(|(_, value)| value.len() as u64)
        .sum()
}

#[test]
fn one_application_cannot_take_all_bytes() {
    let mut world = with_full_share();
    assert_eq!(
        refused(world.run(large("shop", 7))),
        full(StateLimit::ApplicationBytes)
    );
    assert!(matches!(world.run(large("wiki", 7)), Outcome::Session(_)));
    world.run(revoke(Selector::SessionId(id(1))));
    assert!(
        matches!(world.run(large("shop", 8)), Outcome::Session(_)),
        "an ended session frees the share of its application"
    );
}

#[test]
fn full_cluster_refuses_more_bytes() {
    let mut world = with_full_share();
    for n in 7..=8 {
        assert!(matches!(world.run(large("wiki", n)), Outcome::Session(_)));
    }
    assert_eq!(
        refused(world.run(Command::Start(start("bob", 9)))),
        full(StateLimit::SessionBytes)
    );
    let (longer, shorter) = (
        format!(r#"{{"a":"{}"}}"#, "x".repeat(5_000)),
        "{}".to_owned(),
    );
    assert_eq!(
        refused(world.run(Command::Patch(Patch {
            attributes: Some(longer),
            ..patch(&world.session(1))
        }))),
        full(StateLimit::SessionBytes)
    );
    assert!(matches!(
        world.run(Command::Patch(Patch {
            attributes: Some(shorter),
            ..patch(&world.session(1))
        })),
        Outcome::Session(_)
    ));
    assert!(matches!(
        world.run(Command::Start(start("bob", 9))),
        Outcome::Session(_)
    ));
    assert_eq!(world.state.session_bytes(), counted(&world.state));
}

#[test]
fn ended_sessions_make_room_for_bytes() {
    let mut world = with_full_share();
    (7..=8).for_each(|n| drop(world.run(large("wiki", n))));
    world.run(revoke(Selector::SessionId(id(1))));
    world.wait(MINUTE);
    assert_eq!(
        refused(world.run(large("wiki", 9))),
        full(StateLimit::SessionBytes),
        "an ended session is kept for a minute"
    );
    world.wait(1);
    assert!(matches!(world.run(large("wiki", 9)), Outcome::Session(_)));
    assert!(world.state.session(&id(1)).is_none());
}

#[test]
fn byte_limit_waits_for_all_members() {
    let mut world = World::with(|policy| policy.sessions_max = 30);
    assert!(!world.state.should_bound_session_bytes());
    for n in 1..=10 {
        assert!(matches!(world.run(large("shop", n)), Outcome::Session(_)));
    }
    assert!(world.state.should_bound_session_bytes());
    world.run(Command::BoundSessionBytes(1_024));
    assert!(!world.state.should_bound_session_bytes());
    assert_eq!(
        refused(world.run(large("shop", 11))),
        full(StateLimit::SessionBytes)
    );
}

#[test]
fn loaded_state_counts_the_same_bytes() {
    let mut world = with_full_share();
    world.run(revoke(Selector::SessionId(id(1))));
    let mut loader = Loader::new();
    world
        .state
        .rows()
        .try_for_each(|(key, value)| loader.row(&key, &value))
        .expect("sound rows");
    let mut loaded = World {
        state: loader.finish(world.index).expect("a state"),
        ..world
    };
    assert_eq!(loaded.state.session_bytes(), counted(&loaded.state));
    assert!(matches!(loaded.run(large("shop", 7)), Outcome::Session(_)));
    assert_eq!(
        refused(loaded.run(large("shop", 8))),
        full(StateLimit::ApplicationBytes)
    );
}
