//! Expiration of non-session keys, and their writes in transactions.

use crate::tests::*;
use curfew_model::command::{
    CounterIncrement, NonSessionChange, NonSessionWrite, RequestedLifetime, SetValue, StoredWrite,
    Transaction,
};
use curfew_model::domain::{Blob, EncryptedKind, SealedSecret, non_session_slot};

impl TestEnv {
    pub(crate) fn set_value(&mut self, key: u8, lifetime: RequestedLifetime) {
        let set = SetValue {
            is_login_lock: false,
            value: Blob([key].into()),
            lifetime,
            must_exist: None,
        };
        let outcome = self.run(Command::WritePlain(NonSessionWrite {
            application: "shop".to_owned(),
            fields_version: self.state.fields_version("shop"),
            token: token(key),
            encrypted_key: Some(SealedSecret {
                secret_id: [1; 8],
                nonce: [key; 12],
                ciphertext: vec![key],
            }),
            database: 0,
            change: NonSessionChange::Set(set),
        }));
        assert_eq!(outcome, Outcome::Count(1));
    }

    pub(crate) fn has_value(&self, key: u8) -> bool {
        let slot = non_session_slot("shop", &token(key));
        self.state.non_session_value(&slot, self.now).is_some()
    }
}

#[test]
fn value_expires_exactly_at_its_deadline() {
    let mut env = TestEnv::at_newest_level();
    env.set_value(1, RequestedLifetime::Ms(DAY));
    env.set_value(2, RequestedLifetime::Unspecified);
    env.advance(DAY - 1);
    env.reload();
    assert!(env.has_value(1));
    env.advance(1);
    assert!(!env.has_value(1));
    assert_eq!(
        env.state.count_non_session_values("shop", env.now)[&0].values,
        1
    );
    assert!(env.state.has_expired_records(env.now));
    env.advance(1_000 * DAY);
    env.delete_expired();
    assert_eq!(env.state.non_session_counts("shop").values, 1);
    assert!(env.has_value(2));
    env.state.assert_consistent();
}

#[test]
fn bulk_expired_values_stay_expired_after_reload() {
    let mut env = TestEnv::at_newest_level();
    env.set_value(1, RequestedLifetime::Ms(DAY));
    env.set_value(2, RequestedLifetime::Unspecified);
    env.state.expire_values_with_ttl();
    env.reload();
    assert_eq!([1, 2].map(|key| env.has_value(key)), [false, true]);
    env.set_value(3, RequestedLifetime::Ms(DAY));
    let encrypted = env
        .state
        .encrypted_values(EncryptedKind::PlainKey, 0, env.now);
    assert_eq!(encrypted.values.len(), 2);
    assert_eq!([1, 2, 3].map(|key| env.has_value(key)), [false, true, true]);
    env.state.assert_consistent();
}

#[test]
fn failed_increment_does_not_stop_the_later_writes_to_its_key() {
    let mut env = TestEnv::at_newest_level();
    env.set_value(1, RequestedLifetime::Unspecified);
    let increment = NonSessionChange::Add(CounterIncrement {
        amount: 1,
        initial_ttl_ms: None,
        reset_if_no_ttl: false,
    });
    let writes = [increment, NonSessionChange::Delete].map(|change| {
        StoredWrite::NonSession(NonSessionWrite {
            application: "shop".to_owned(),
            fields_version: env.state.fields_version("shop"),
            token: token(1),
            encrypted_key: None,
            database: 0,
            change,
        })
    });
    let outcome = env.run(Command::Transaction(Transaction {
        read_set: Vec::new(),
        writes: writes.into(),
        rebasable: Some(Vec::new()),
    }));
    assert!(matches!(outcome, Outcome::Rebased(rebased) if rebased.failures.len() == 1));
    assert!(!env.has_value(1));
}
