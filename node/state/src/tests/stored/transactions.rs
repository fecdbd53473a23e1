//! Optimistic transactions on stored sessions, and delayed or retried writes.

use super::sessions::LastRead;
use crate::PUT_AGE_MAX_MS;
use crate::tests::*;
use curfew_model::command::{
    EndStoredSession, PutData, RemoveCondition, RenewStoredSession, StoredVersion, StoredWrite,
    Transaction,
};
use curfew_model::domain::{Blob, LimitMode, SessionLimit, SessionWriter};

const APPLICATIONS_LEVEL: u32 = 21;

impl TestEnv {
    pub(crate) fn build_write(&self, key: u8, user: &str) -> StoredWrite {
        let writer = SessionWriter::Unknown;
        StoredWrite::Store(self.build_put(writer, LastRead::default(), key, user, "value"))
    }

    fn key_version(&self, key: u8) -> (TokenHash, Option<StoredVersion>) {
        let session = self.state.active_session_by_token(&token(key), self.now);
        let data_version =
            |session: &Session| self.state.session_data(session.rev).expect("data").version;
        (
            token(key),
            session.map(|session| StoredVersion::new(&session, data_version(&session))),
        )
    }

    fn transact(
        &mut self,
        read_set: &[(TokenHash, Option<StoredVersion>)],
        writes: Vec<StoredWrite>,
    ) -> Outcome {
        let read_set = read_set.to_vec();
        self.run(Command::Transaction(Transaction {
            read_set,
            writes,
            rebasable: None,
        }))
    }
}

pub(crate) fn end_session(key: u8) -> StoredWrite {
    StoredWrite::End(EndStoredSession {
        token: token(key),
        condition: RemoveCondition::Always,
        client_id: "shop".to_owned(),
        revoked_by: "shop".to_owned(),
    })
}

const CONFLICT: Outcome = Outcome::Rejected(Rejection::VersionConflict(0));

#[test]
fn creating_or_replacing_session_causes_version_conflict() {
    let mut env = TestEnv::new();
    let empty = env.key_version(1);
    assert_eq!(
        env.transact(&[empty], vec![env.build_write(1, "")]),
        Outcome::Count(1)
    );
    assert_eq!(
        env.transact(&[empty], vec![env.build_write(1, "")]),
        CONFLICT
    );
    let first = env.key_version(1);
    let writes = vec![end_session(1), env.build_write(1, "")];
    assert_eq!(env.transact(&[first], writes), Outcome::Count(2));
    assert_eq!(env.transact(&[first], vec![end_session(1)]), CONFLICT);
}

#[test]
fn transaction_starts_at_most_one_session() {
    let mut env = TestEnv::new();
    env.transact(
        &[],
        vec![env.build_write(1, "ada"), env.build_write(2, "bob")],
    );
    assert!(env.key_version(1).1.is_none() && env.key_version(2).1.is_some());
    env.reload();
}

#[test]
fn transaction_that_hits_limit_returns_applied_write_count() {
    let mode = LimitMode::Reject;
    let mut env = TestEnv::with_policy(|policy| {
        policy.sessions_per_user = Some(SessionLimit { max: 1, mode })
    });
    env.run(env.build_write(1, "ada").into());
    env.run(env.build_write(2, "").into());
    let outcome = env.transact(&[], vec![env.build_write(3, "ada")]);
    assert_eq!(outcome, Outcome::Rejected(Rejection::SessionLimit(1)));
    assert_eq!(
        env.transact(&[], vec![end_session(2), env.build_write(3, "ada")]),
        Outcome::Count(1)
    );
}

#[test]
fn delayed_writes_are_rejected_from_format_level_21() {
    for level in [APPLICATIONS_LEVEL - 1, APPLICATIONS_LEVEL] {
        let mut env = TestEnv::new();
        env.run(Command::RaiseLevel(level));
        env.run(env.build_write(1, "ada").into());
        let renew = RenewStoredSession {
            rev: env.index,
            ttl_ms: Some(HOUR),
        };
        let put = Command::PutData(PutData {
            session_id: env.start("bob", 2).id,
            expected_version: None,
            data: Blob([1].into()),
        });
        for command in [
            Command::RenewStoredSession(renew),
            put,
            end_session(1).into(),
        ] {
            let request = env.request(command);
            env.advance(PUT_AGE_MAX_MS + 1);
            let expected = match level {
                APPLICATIONS_LEVEL => Outcome::Rejected(Rejection::CommandTooOld),
                _ => Outcome::Count(1),
            };
            assert_eq!(env.apply_request(request).outcome, expected);
        }
    }
}

#[test]
fn late_retry_returns_original_outcome() {
    let mut env = TestEnv::new();
    env.run(Command::RaiseLevel(APPLICATIONS_LEVEL));
    for write in [env.build_write(1, "ada"), end_session(1)] {
        let request = env.request(write.into());
        assert_eq!(
            env.apply_request(request.clone()).outcome,
            Outcome::Count(1)
        );
        env.advance(PUT_AGE_MAX_MS + 1);
        assert_eq!(env.apply_request(request).outcome, Outcome::Count(1));
    }
}

#[test]
fn retry_does_not_restore_deleted_anonymous_session() {
    let mut env = TestEnv::new();
    env.run(Command::RaiseLevel(APPLICATIONS_LEVEL));
    let request = env.request(env.build_write(1, "").into());
    env.apply_request(request.clone());
    assert_eq!(env.run(end_session(1).into()), Outcome::Count(1));
    env.reload();
    assert_eq!(env.apply_request(request).outcome, Outcome::Count(1));
    assert_eq!(env.key_version(1).1, None);
}

#[test]
fn deleting_many_logins_avoids_write_amplification() {
    const LOGINS: u8 = 250;
    let mut env = TestEnv::at_newest_level();
    env.run(crate::tests::webhooks::add_webhook("crm", None));
    for key in 0..LOGINS {
        env.run(env.build_write(key, &format!("user-{key}")).into());
    }
    let read_set = Vec::new();
    let writes = (0..LOGINS).map(end_session).collect();
    let result = env.apply(Command::Transaction(Transaction {
        read_set,
        writes,
        rebasable: None,
    }));

    let revocations = published_revocations(&result);
    let webhook = env.state.webhook("crm").expect("webhook should exist");
    let message = env.state.next_message(webhook, 0).expect("a message");
    let retained = env.state.last_revocation_up_to(env.index);
    assert_eq!(revocations.len(), usize::from(LOGINS));
    assert_eq!(message.revocations, revocations);
    assert_eq!(retained.expect("a row").revocations, revocations);
    env.state.assert_consistent();

    let values = result.rows.iter().filter_map(|row| row.value.as_ref());
    let bytes: usize = values.map(|value| value.len()).sum();
    assert!(bytes < 1_000 * usize::from(LOGINS), "{bytes} bytes");
}

#[test]
fn rebasable_key_may_change_but_not_be_replaced() {
    let mut env = TestEnv::at_newest_level();
    env.run(env.build_write(1, "").into());
    let read = env.key_version(1);
    let transaction = |env: &TestEnv, rebasable| {
        let (read_set, writes) = (vec![read], vec![env.build_write(1, "")]);
        Command::Transaction(Transaction {
            read_set,
            writes,
            rebasable: Some(rebasable),
        })
    };
    assert_eq!(
        env.run(transaction(&env, vec![token(1)])),
        Outcome::Count(1)
    );
    assert_eq!(env.run(transaction(&env, Vec::new())), CONFLICT);
    let Outcome::Rebased(rebased) = env.run(transaction(&env, vec![token(1)])) else {
        panic!("the transaction should be rebased");
    };
    assert!(
        rebased
            .values
            .iter()
            .map(|value| value.token)
            .eq([token(1)])
    );
    env.run(env.build_write(1, "ada").into());
    assert_eq!(env.run(transaction(&env, vec![token(1)])), CONFLICT);
}
