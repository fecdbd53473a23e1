//! The limit on total session size. In tests, the limit is at least 40,000 bytes.

use crate::Loader;
use crate::tests::*;

/// Starts a session with 5,000 bytes of attributes.
fn start_large(application: &str, n: u8) -> Command {
    let attributes = format!(r#"{{"a":"{}"}}"#, "x".repeat(4_992));
    Command::Start(Start {
        client_id: application.to_owned(),
        attributes,
        ..start("ann", n)
    })
}

fn overloaded(limit: StateLimit) -> Rejection {
    Rejection::Overloaded(limit)
}

/// Creates a cluster in which one application has reached its byte limit.
fn cluster_at_application_limit() -> TestEnv {
    let mut env = TestEnv::with_policy(|policy| policy.sessions_max = 30);
    env.run(Command::BoundSessionBytes(1_024));
    for n in 1..=6 {
        assert!(matches!(
            env.run(start_large("shop", n)),
            Outcome::Session(_)
        ));
    }
    assert!(
        (30_000..31_500).contains(&env.state.session_bytes()),
        "{}",
        env.state.session_bytes()
    );
    env
}

fn sum_session_bytes(state: &State) -> u64 {
    state
        .rows()
        .filter(|(key, _)| key[0] == 5)
        .map(|(_, value)| value.len() as u64)
        .sum()
}

#[test]
fn one_application_cannot_use_all_capacity() {
    let mut env = cluster_at_application_limit();
    assert_eq!(
        expect_rejection(env.run(start_large("shop", 7))),
        overloaded(StateLimit::ApplicationBytes)
    );
    assert!(matches!(
        env.run(start_large("wiki", 7)),
        Outcome::Session(_)
    ));
    env.run(revoke(Selector::SessionId(id(1))));
    assert!(
        matches!(env.run(start_large("shop", 8)), Outcome::Session(_)),
        "ended sessions don't count toward the application's limit"
    );
}

#[test]
fn full_cluster_rejects_writes_that_add_bytes() {
    let mut env = cluster_at_application_limit();
    for n in 7..=8 {
        assert!(matches!(
            env.run(start_large("wiki", n)),
            Outcome::Session(_)
        ));
    }
    assert_eq!(
        expect_rejection(env.run(Command::Start(start("bob", 9)))),
        overloaded(StateLimit::SessionBytes)
    );
    let longer = format!(r#"{{"a":"{}"}}"#, "x".repeat(5_000));
    let shorter = "{}".to_owned();
    assert_eq!(
        expect_rejection(env.run(Command::Patch(Patch {
            attributes: Some(longer),
            ..patch(&env.session(1))
        }))),
        overloaded(StateLimit::SessionBytes)
    );
    assert!(matches!(
        env.run(Command::Patch(Patch {
            attributes: Some(shorter),
            ..patch(&env.session(1))
        })),
        Outcome::Session(_)
    ));
    assert!(matches!(
        env.run(Command::Start(start("bob", 9))),
        Outcome::Session(_)
    ));
    assert_eq!(env.state.session_bytes(), sum_session_bytes(&env.state));
}

#[test]
fn old_tombstones_are_evicted_at_byte_limit() {
    let mut env = cluster_at_application_limit();
    (7..=8).for_each(|n| drop(env.run(start_large("wiki", n))));
    env.run(revoke(Selector::SessionId(id(1))));
    env.advance(MINUTE);
    assert_eq!(
        expect_rejection(env.run(start_large("wiki", 9))),
        overloaded(StateLimit::SessionBytes),
        "a tombstone is retained for a minute"
    );
    env.advance(1);
    assert!(matches!(
        env.run(start_large("wiki", 9)),
        Outcome::Session(_)
    ));
    assert!(env.state.session(&id(1)).is_none());
}

#[test]
fn byte_limit_is_not_enforced_until_enabled() {
    let mut env = TestEnv::with_policy(|policy| policy.sessions_max = 30);
    assert!(!env.state.should_limit_session_bytes());
    for n in 1..=10 {
        assert!(matches!(
            env.run(start_large("shop", n)),
            Outcome::Session(_)
        ));
    }
    assert!(env.state.should_limit_session_bytes());
    env.run(Command::BoundSessionBytes(1_024));
    assert!(!env.state.should_limit_session_bytes());
    assert_eq!(
        expect_rejection(env.run(start_large("shop", 11))),
        overloaded(StateLimit::SessionBytes)
    );
}

#[test]
fn byte_counts_survive_reload() {
    let mut env = cluster_at_application_limit();
    env.run(revoke(Selector::SessionId(id(1))));
    let mut loader = Loader::new();
    env.state
        .rows()
        .try_for_each(|(key, value)| loader.add_row(&key, &value))
        .expect("valid rows");
    let mut loaded = TestEnv {
        state: loader.finish(env.index).expect("a state"),
        ..env
    };
    assert_eq!(
        loaded.state.session_bytes(),
        sum_session_bytes(&loaded.state)
    );
    assert!(matches!(
        loaded.run(start_large("shop", 7)),
        Outcome::Session(_)
    ));
    assert_eq!(
        expect_rejection(loaded.run(start_large("shop", 8))),
        overloaded(StateLimit::ApplicationBytes)
    );
}
