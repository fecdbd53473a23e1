//! Anonymous sessions are evicted only for a write that succeeds.

use super::sessions::{EXPRESS, LastRead};
use crate::tests::*;
use curfew_model::command::SetPolicy;
use curfew_model::domain::{Blob, LimitMode, SessionLimit};

const SEQUENCE_IDS_LEVEL: u32 = 22;

fn cluster_at_level(level: u32, configure: impl FnOnce(&mut Policy)) -> TestEnv {
    let mut env = TestEnv::with_policy(configure);
    env.run(Command::RaiseLevel(level));
    env
}

impl TestEnv {
    /// Creates anonymous sessions with these keys, each with `bytes` bytes of data.
    fn add_anonymous(&mut self, keys: std::ops::RangeInclusive<u8>, bytes: usize) {
        for key in keys {
            assert_eq!(
                self.put(EXPRESS, LastRead::default(), key, "", &"x".repeat(bytes)),
                1
            );
        }
    }

    fn save_bytes(&mut self, key: u8, user: &str, bytes: usize) -> Outcome {
        let put = self.build_put(EXPRESS, LastRead::default(), key, user, &"x".repeat(bytes));
        self.run(Command::StoreSession(put))
    }

    fn update_policy(&mut self, change: impl FnOnce(&mut Policy)) {
        let mut policy = Policy::clone(self.state.policy());
        change(&mut policy);
        let set = SetPolicy {
            expected_version: self.state.active_policy().version,
            policy,
            next: None,
        };
        assert_eq!(self.run(Command::SetPolicy(set)), Outcome::Done);
    }
}

/// How many of two anonymous sessions survive a rejected write at each format level. Older levels
/// must keep their behavior for compatibility.
const SURVIVORS_BY_LEVEL: [(u32, u64); 2] = [(SEQUENCE_IDS_LEVEL - 1, 0), (SEQUENCE_IDS_LEVEL, 2)];

#[test]
fn oversized_write_does_not_evict_anonymous_sessions() {
    for (level, survivors) in SURVIVORS_BY_LEVEL {
        // Key 1 is empty, and key 2 has a session.
        for key in [1, 2] {
            let mut env = cluster_at_level(level, |policy| policy.data_total_max_bytes = 3_000);
            env.save_bytes(2, "ann", 2_000);
            env.add_anonymous(3..=4, 100);
            assert_eq!(
                expect_rejection(env.save_bytes(key, "ann", 4_000)),
                Rejection::Overloaded(StateLimit::DataBytes)
            );
            assert_eq!(
                env.state.anonymous_session_count(),
                survivors,
                "level {level}"
            );
        }
    }
}

#[test]
fn login_over_user_limit_does_not_evict_anonymous_sessions() {
    for (level, survivors) in SURVIVORS_BY_LEVEL {
        let mut env = cluster_at_level(level, |policy| {
            let mode = LimitMode::Reject;
            policy.sessions_per_user = Some(SessionLimit { max: 1, mode });
            policy.data_total_max_bytes = 3_000;
        });
        env.start("ann", 1);
        env.add_anonymous(2..=3, 1_000);
        let with_data = Start {
            data: Some(Blob(vec![0; 2_500].into())),
            ..start("ann", 4)
        };
        let outcomes = [
            env.run(Command::Start(with_data)),
            env.save_bytes(5, "ann", 2_500),
        ];
        assert_eq!(
            outcomes.map(expect_rejection),
            [1, 1].map(Rejection::SessionLimit)
        );
        assert_eq!(
            env.state.anonymous_session_count(),
            survivors,
            "level {level}"
        );
    }
}

#[test]
fn login_over_application_limit_does_not_evict_anonymous_sessions() {
    for (level, survivors) in SURVIVORS_BY_LEVEL {
        let mut env = cluster_at_level(level, |policy| policy.sessions_max = 8);
        env.run(Command::BoundSessionBytes(1_024));
        env.add_anonymous(1..=2, 10);
        for n in 3..=8 {
            env.run(Command::Start(Start {
                client_id: "wiki".to_owned(),
                attributes: format!(r#"{{"a":"{}"}}"#, "x".repeat(5_000)),
                ..start("ann", n)
            }));
        }
        env.update_policy(|policy| policy.sessions_max = 7);
        let outcome = env.run(Command::Start(Start {
            client_id: "wiki".to_owned(),
            ..start("bob", 9)
        }));
        assert_eq!(
            expect_rejection(outcome),
            Rejection::Overloaded(StateLimit::ApplicationBytes)
        );
        assert_eq!(
            env.state.anonymous_session_count(),
            survivors,
            "level {level}"
        );
    }
}

#[test]
fn login_evicts_anonymous_sessions_after_limit_is_lowered() {
    let mut env = cluster_at_level(SEQUENCE_IDS_LEVEL, |_| ());
    env.add_anonymous(1..=10, 10);
    env.update_policy(|policy| policy.sessions_max = 5);
    env.start("ann", 11);
    assert_eq!(env.state.anonymous_session_count(), 8);
    env.state.assert_consistent();
}

#[test]
fn write_evicts_anonymous_sessions_after_data_limit_is_lowered() {
    let mut env = cluster_at_level(SEQUENCE_IDS_LEVEL, |_| ());
    env.add_anonymous(1..=200, 100);
    env.update_policy(|policy| policy.data_total_max_bytes = 3_000);
    let before = env.state.data_bytes();
    assert_eq!(env.save_bytes(201, "ann", 100), Outcome::Count(1));
    assert!(env.state.data_bytes() < before);
    env.state.assert_consistent();
}

#[test]
fn large_value_evicts_many_small_anonymous_sessions() {
    let mut env = cluster_at_level(SEQUENCE_IDS_LEVEL, |_| ());
    env.add_anonymous(1..=200, 10);
    let used_bytes = env.state.data_bytes();
    env.update_policy(|policy| policy.data_total_max_bytes = used_bytes);
    assert_eq!(
        env.save_bytes(201, "ann", used_bytes as usize / 2),
        Outcome::Count(1)
    );
    assert_eq!(env.state.anonymous_session_count(), 100);
    env.state.assert_consistent();
}

#[test]
fn many_small_anonymous_sessions_do_not_block_large_value() {
    let mut env = cluster_at_level(SEQUENCE_IDS_LEVEL, |_| ());
    for n in 0..1_100_u16 {
        let mut anonymous = Start {
            user_id: None,
            data: Some(Blob(vec![0; 1].into())),
            ..start("ann", 1)
        };
        // The first bytes select the hash bucket, and the last byte prevents collisions with
        // `id(n)`.
        anonymous.token.0[31] = 0;
        anonymous.session_id.0[15] = 0;
        anonymous.token.0[..2].copy_from_slice(&n.to_le_bytes());
        anonymous.session_id.0[..2].copy_from_slice(&n.to_le_bytes());
        env.run(Command::Start(anonymous));
    }
    let used_bytes = env.state.data_bytes();
    env.update_policy(|policy| policy.data_total_max_bytes = used_bytes);
    assert_eq!(
        env.save_bytes(2, "ann", used_bytes as usize),
        Outcome::Count(1)
    );
    assert_eq!(env.state.anonymous_session_count(), 100);
    env.state.assert_consistent();
}

#[test]
fn evicting_a_revoked_session_keeps_its_tombstone() {
    let mut env = cluster_at_level(24, |policy| policy.visitors_max = 1);
    env.add_anonymous(1..=1, 10);
    let read = env.read_key(1);
    env.run(revoke(Selector::Application("shop".to_owned())));
    env.add_anonymous(2..=2, 10);
    env.put(EXPRESS, read, 1, "", "late save");
    assert_eq!(env.lookup(1), None);
}
