//! What the class of a value changes, and the upgrade to classes.

use super::sessions::{GORILLA, LastRead};
use crate::tests::*;
use curfew_model::command::RequestedLifetime;
use curfew_model::domain::ValueKind;

impl TestEnv {
    fn put_kind(&mut self, kind: ValueKind) {
        let mut put = self.build_put(GORILLA, LastRead::default(), 1, "", "value");
        put.lifetime = RequestedLifetime::Ms(100 * DAY);
        put.metadata.class.kind = kind;
        self.apply_put(put);
    }
}

#[test]
fn idle_timeout_applies_only_while_a_value_is_a_session() {
    let mut env = TestEnv::with_policy(|policy| policy.idle_timeout_ms = Some(DAY));
    env.run(Command::RaiseLevel(28));
    for kinds in [
        &[ValueKind::Data][..],
        &[ValueKind::Session, ValueKind::Unrecognized],
    ] {
        for kind in kinds {
            env.put_kind(*kind);
        }
        env.advance(99 * DAY);
        assert!(env.lookup(1).is_some(), "{kinds:?}");
    }
    env.put_kind(ValueKind::Session);
    assert!(env.lookup(1).is_some());
    env.advance(2 * DAY);
    assert_eq!(env.lookup(1), None);
}

#[test]
fn old_guess_is_no_evidence_after_the_upgrade() {
    for is_guess in [true, false] {
        let mut env = TestEnv::new();
        env.run(Command::RaiseLevel(27));
        for key in 1..=2 {
            let mut put = env.build_put(GORILLA, LastRead::default(), key, "7", "value");
            put.metadata.is_provisional = is_guess;
            env.apply_put(put);
        }
        env.revoke_key(1);
        env.run(Command::RaiseLevel(28));
        assert!(env.state.reindex().is_some());
        env.revoke_key(2);
        assert_eq!(env.state.lacks_users("shop"), is_guess);
    }
}

#[test]
fn new_guess_is_evidence_during_an_unrelated_reindex() {
    let mut env = TestEnv::at_newest_level();
    let mut put = env.build_put(GORILLA, LastRead::default(), 1, "7", "value");
    put.metadata.is_provisional = true;
    env.apply_put(put);
    env.set_key_rules(None, None);
    assert!(env.state.reindex().is_some());
    env.revoke_key(1);
    assert!(!env.state.lacks_users("shop"));
}
