//! The maximum age, which only a new authentication restarts.

use crate::tests::stored::sessions::{EXPRESS, GORILLA, LastRead, PHP};
use crate::tests::*;
use curfew_model::command::{Extend, RenewStoredSession, SetPolicy};
use curfew_model::domain::{Factor, Preset};
use std::collections::BTreeSet;

const MAX_AGE_LEVEL: u32 = 25;

impl TestEnv {
    fn with_max_age(age_ms: u64) -> Self {
        let mut env = Self::at_newest_level();
        env.set_max_age(age_ms);
        env
    }

    fn set_max_age(&mut self, age_ms: u64) {
        self.run(Command::SetPolicy(SetPolicy {
            expected_version: self.state.active_policy().version,
            policy: Policy {
                session_max_age_ms: Some(age_ms),
                ..Policy::clone(self.state.policy())
            },
            next: None,
        }));
    }

    fn extend_by(&mut self, n: u8, ttl_ms: u64) -> Timestamp {
        self.run(Command::Extend(Extend {
            session_id: id(n),
            ttl_ms,
        }));
        self.session(n).expires_at
    }
}

fn password(at: Timestamp) -> Factor {
    Factor {
        method: "pwd".to_owned(),
        at,
    }
}

#[test]
fn saves_renewals_and_extensions_stop_at_the_maximum_age() {
    let mut env = TestEnv::with_max_age(2 * HOUR);
    env.start("ada", 1);
    env.put(PHP, LastRead::default(), 2, "ada", "first");
    let rev = env.index;
    env.put(PHP, LastRead::default(), 3, "", "cart");
    for _ in 0..4 {
        env.extend_by(1, HOUR);
        assert!(env.is_active(1) && env.put(PHP, LastRead::default(), 2, "ada", "next") > 1);
        env.run(Command::RenewStoredSession(RenewStoredSession {
            rev,
            ttl_ms: Some(DAY),
        }));
        env.advance(30 * MINUTE);
    }
    assert!(!env.is_active(1) && env.lookup(2).is_none());
    assert!(
        env.lookup(3).is_some(),
        "anonymous sessions have no maximum age"
    );
}

#[test]
fn age_counts_from_the_newest_factor() {
    let mut env = TestEnv::with_max_age(HOUR);
    let first = env.now;
    env.advance(10 * MINUTE);
    env.run(Command::Start(Start {
        factors: vec![password(first)],
        ..start("ada", 1)
    }));
    env.advance(10 * MINUTE);
    for (factor_at, expected) in [
        (None, first),
        (Some(first), first),
        (Some(env.now), env.now),
    ] {
        env.run(Command::Patch(Patch {
            add_factor: factor_at.map(password),
            ..patch(&env.session(1))
        }));
        assert_eq!(env.session(1).expires_at, expected.plus_ms(HOUR));
        assert_eq!(env.extend_by(1, DAY), expected.plus_ms(HOUR));
    }
}

#[test]
fn late_save_does_not_restart_the_age() {
    for writer in [PHP, EXPRESS, GORILLA] {
        let mut env = TestEnv::with_max_age(HOUR);
        env.put(writer, LastRead::default(), 1, "ada", "login");
        let slow_request = env.read_key(1);
        env.advance(HOUR);
        let other_request = env.read_key(1);
        assert_eq!(
            env.put(writer, slow_request, 1, "ada", "late"),
            0,
            "{writer:?}"
        );
        env.put(writer, other_request, 1, "", "login form");
        env.advance(2 * SECOND);
        let login = env.read_key(1);
        assert_eq!(
            env.put(writer, slow_request, 1, "ada", "late"),
            0,
            "{writer:?}"
        );
        assert_eq!(
            env.put(writer, login, 1, "ada", "new login"),
            1,
            "{writer:?}"
        );
    }
}

#[test]
fn quarantine_blocks_late_saves_on_a_shared_connection() {
    let mut env = TestEnv::with_max_age(HOUR);
    for (wait_ms, version) in [(0, 1), (HOUR, 0), (2 * SECOND, 1)] {
        env.advance(wait_ms);
        let read = env.read_key(1);
        let mut put = env.build_put(GORILLA, read, 1, "ada", "login");
        put.metadata.fields_version = env.state.fields_version("shop");
        assert_eq!(env.apply_put(put), version);
    }
}

#[test]
fn existing_sessions_expire_at_different_times() {
    let mut env = TestEnv::at_newest_level();
    for n in 1..=20 {
        env.start("ada", n);
        env.extend_by(n, 30 * DAY);
    }
    env.advance(DAY);
    env.set_max_age(HOUR);
    while env.state.has_expired_records(env.now) {
        env.run(Command::DeleteExpired(DeleteExpired { max: 3 }));
        env.reload();
    }
    let deadlines: BTreeSet<_> = (1..=20).map(|n| env.extend_by(n, DAY)).collect();
    let grace_period = env.now.plus_ms(HOUR / 2)..=env.now.plus_ms(HOUR);
    assert_eq!(deadlines.range(grace_period).count(), 20);

    env.advance(29 * MINUTE);
    env.set_max_age(HOUR - SECOND);
    env.delete_expired();
    assert!((1..=20).all(|n| Some(&env.extend_by(n, DAY)) <= deadlines.last()));
}

#[test]
fn shortened_session_outlasts_its_jwts() {
    let mut env = TestEnv::at_newest_level();
    env.start("ada", 1);
    env.set_max_age(MINUTE);
    env.delete_expired();
    let grace_ms = env.session(1).expires_at.ms_since(env.now);
    assert!(
        (5 * MINUTE..=5 * MINUTE + MINUTE / 2).contains(&grace_ms),
        "{grace_ms}"
    );
}

#[test]
fn upgrade_completes_the_presets() {
    for (preset, expected) in [
        (Preset::Aal1, None),
        (Preset::Aal2, Some(DAY)),
        (Preset::Aal3, Some(12 * HOUR)),
    ] {
        let mut env = TestEnv::with_policy(|policy| {
            *policy = Policy {
                session_max_age_ms: None,
                ..Policy::from_preset(preset)
            };
        });
        env.run(Command::RaiseLevel(MAX_AGE_LEVEL - 1));
        assert_eq!(env.state.policy().session_max_age_ms, None);
        env.run(Command::RaiseLevel(MAX_AGE_LEVEL));
        assert_eq!(env.state.policy().session_max_age_ms, expected);
    }
}
