//! Anonymous sessions are evicted only for a write that succeeds.

use super::own_keys::{EXPRESS, Read};
use crate::tests::*;
use curfew_model::codec::SEQUENCE_IDS_LEVEL;
use curfew_model::command::SetPolicy;
use curfew_model::domain::{Blob, LimitMode, SessionLimit};

fn world_at(level: u32, change: impl FnOnce(&mut Policy)) -> World {
    let mut world = World::with(change);
    world.run(Command::RaiseLevel(level));
    world
}

impl World {
    /// Creates anonymous sessions with these keys, each with `bytes` bytes of data.
    fn visit(&mut self, keys: std::ops::RangeInclusive<u8>, bytes: usize) {
        for key in keys {
            assert_eq!(
                self.put(EXPRESS, Read::default(), key, "", &"x".repeat(bytes)),
                1
            );
        }
    }

    fn save_bytes(&mut self, key: u8, user: &str, bytes: usize) -> Outcome {
        let put = self.put_of(EXPRESS, Read::default(), key, user, &"x".repeat(bytes));
        self.run(Command::StoreSession(put))
    }

    fn lower(&mut self, change: impl FnOnce(&mut Policy)) {
        let mut policy = Policy::clone(self.state.policy());
        change(&mut policy);
        let set = SetPolicy {
            expected_version: self.state.policy_in_force().version,
            policy,
            next: None,
        };
        assert_eq!(self.run(Command::SetPolicy(set)), Outcome::Done(()));
    }
}

/// How many of two anonymous sessions survive a rejected write at each format level. Older levels
/// must keep their behavior for compatibility.
const LEFT: [(u32, u64); 2] = [(SEQUENCE_IDS_LEVEL - 1, 0), (SEQUENCE_IDS_LEVEL, 2)];

#[test]
fn data_that_cannot_fit_ends_no_visitor() {
    for (level, left) in LEFT {
        // Key 1 is empty, and key 2 has a session.
        for key in [1, 2] {
            let mut world = world_at(level, |policy| policy.data_total_max_bytes = 3_000);
            world.save_bytes(2, "ann", 2_000);
            world.visit(3..=4, 100);
            assert_eq!(
                refused(world.save_bytes(key, "ann", 4_000)),
                Refusal::Overloaded(StateLimit::DataBytes)
            );
            assert_eq!(world.state.visitors(), left, "level {level}");
        }
    }
}

#[test]
fn login_above_the_users_limit_ends_no_visitor() {
    for (level, left) in LEFT {
        let mut world = world_at(level, |policy| {
            let mode = LimitMode::Refuse(());
            policy.sessions_per_user = Some(SessionLimit { max: 1, mode });
            policy.data_total_max_bytes = 3_000;
        });
        world.start("ann", 1);
        world.visit(2..=3, 1_000);
        let with_data = Start {
            data: Some(Blob(vec![0; 2_500].into())),
            ..start("ann", 4)
        };
        let outcomes = [
            world.run(Command::Start(with_data)),
            world.save_bytes(5, "ann", 2_500),
        ];
        assert_eq!(outcomes.map(refused), [1, 1].map(Refusal::SessionLimit));
        assert_eq!(world.state.visitors(), left, "level {level}");
    }
}

#[test]
fn application_without_room_ends_no_visitor() {
    for (level, left) in LEFT {
        let mut world = world_at(level, |policy| policy.sessions_max = 8);
        world.run(Command::BoundSessionBytes(1_024));
        world.visit(1..=2, 10);
        for n in 3..=8 {
            world.run(Command::Start(Start {
                client_id: "wiki".to_owned(),
                attributes: format!(r#"{{"a":"{}"}}"#, "x".repeat(5_000)),
                ..start("ann", n)
            }));
        }
        world.lower(|policy| policy.sessions_max = 7);
        let outcome = world.run(Command::Start(Start {
            client_id: "wiki".to_owned(),
            ..start("bob", 9)
        }));
        assert_eq!(
            refused(outcome),
            Refusal::Overloaded(StateLimit::ApplicationBytes)
        );
        assert_eq!(world.state.visitors(), left, "level {level}");
    }
}

#[test]
fn logins_replace_visitors_above_a_lowered_limit() {
    let mut world = world_at(SEQUENCE_IDS_LEVEL, |_| ());
    world.visit(1..=10, 10);
    world.lower(|policy| policy.sessions_max = 5);
    world.start("ann", 11);
    assert_eq!(world.state.visitors(), 8);
    world.state.assert_consistent();
}

#[test]
fn data_replaces_visitors_above_a_lowered_limit() {
    let mut world = world_at(SEQUENCE_IDS_LEVEL, |_| ());
    world.visit(1..=200, 100);
    world.lower(|policy| policy.data_total_max_bytes = 3_000);
    let before = world.state.data_bytes();
    assert_eq!(world.save_bytes(201, "ann", 100), Outcome::Count(1));
    assert!(world.state.data_bytes() < before);
    world.state.assert_consistent();
}

#[test]
fn large_value_replaces_many_small_visitors() {
    let mut world = world_at(SEQUENCE_IDS_LEVEL, |_| ());
    world.visit(1..=200, 10);
    let full = world.state.data_bytes();
    world.lower(|policy| policy.data_total_max_bytes = full);
    assert_eq!(
        world.save_bytes(201, "ann", full as usize / 2),
        Outcome::Count(1)
    );
    assert_eq!(world.state.visitors(), 100);
    world.state.assert_consistent();
}

#[test]
fn many_small_visitors_do_not_block_a_large_value() {
    let mut world = world_at(SEQUENCE_IDS_LEVEL, |_| ());
    for n in 0..1_100_u16 {
        let mut visitor = Start {
            user_id: None,
            data: Some(Blob(vec![0; 1].into())),
            ..start("ann", 1)
        };
        // The first bytes select the hash bucket, and the last byte prevents collisions with
        // `id(n)`.
        (visitor.token.0[31], visitor.session_id.0[15]) = (0, 0);
        visitor.token.0[..2].copy_from_slice(&n.to_le_bytes());
        visitor.session_id.0[..2].copy_from_slice(&n.to_le_bytes());
        world.run(Command::Start(visitor));
    }
    let full = world.state.data_bytes();
    world.lower(|policy| policy.data_total_max_bytes = full);
    assert_eq!(world.save_bytes(2, "ann", full as usize), Outcome::Count(1));
    assert_eq!(world.state.visitors(), 100);
    world.state.assert_consistent();
}
