//! Stored sessions: late saves, logins, anonymous sessions, renewals, and session data.

use crate::tests::*;
use curfew_model::command::SaveOutcome;
use curfew_model::command::{
    EndStoredSession, PutCondition, PutData, RemoveCondition, RenewStoredSession,
    RequestedLifetime, StoreSession, WriteMetadata,
};
use curfew_model::domain::{Blob, LimitMode, SessionLimit, SessionWriter};

pub(crate) const PHP: SessionWriter = SessionWriter::ReadsBeforeWrite;
pub(crate) const EXPRESS: SessionWriter = SessionWriter::NewKeyIfEmpty;
pub(crate) const GORILLA: SessionWriter = SessionWriter::Unknown;

/// The position of a connection's most recent read of a key.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct LastRead(LogIndex);

impl TestEnv {
    /// Simulates a node reading a key.
    pub(crate) fn read_key(&mut self, key: u8) -> LastRead {
        if self.state.must_record_read(&token(key), "shop", self.now) {
            self.run(Command::NoteSessionRead(token(key)));
        }
        let session = self.state.active_session_by_token(&token(key), self.now);
        LastRead(session.map_or(self.index + 1, |session| session.rev))
    }

    pub(crate) fn put(
        &mut self,
        writer: SessionWriter,
        read: LastRead,
        key: u8,
        user: &str,
        data: &str,
    ) -> u64 {
        let put = self.build_put(writer, read, key, user, data);
        self.apply_put(put)
    }

    pub(crate) fn build_put(
        &self,
        writer: SessionWriter,
        LastRead(last_read): LastRead,
        key: u8,
        user: &str,
        data: &str,
    ) -> StoreSession {
        let id = u128::from(self.index + 1) << 64 | u128::from(key);
        StoreSession {
            session_id: SessionId(id.to_be_bytes()),
            token: token(key),
            user_id: (!user.is_empty()).then(|| user.to_owned()),
            client_id: "shop".to_owned(),
            lifetime: RequestedLifetime::Ms(DAY),
            data: Blob(data.as_bytes().into()),
            encrypted_key: None,
            condition: PutCondition::Always,
            writer,
            last_read,
            metadata: WriteMetadata::default(),
        }
    }

    pub(crate) fn apply_put(&mut self, put: StoreSession) -> u64 {
        match self.run(Command::StoreSession(put)) {
            Outcome::Count(number) if SaveOutcome::decode(number) == SaveOutcome::Refused => 0,
            Outcome::Count(version) => version,
            other => panic!("expected a version, got {other:?}"),
        }
    }

    /// Returns the user and data of the key's active session.
    pub(crate) fn lookup(&self, key: u8) -> Option<(String, String)> {
        let session = self.state.active_session_by_token(&token(key), self.now)?;
        let data = self.state.session_data(session.rev)?.data;
        Some((
            session.user().to_owned(),
            String::from_utf8_lossy(&data.0).into_owned(),
        ))
    }

    pub(crate) fn revoke_key(&mut self, key: u8) {
        self.run(revoke(Selector::Token(token(key))));
    }
}

pub(crate) fn some_session(user: &str, data: &str) -> Option<(String, String)> {
    Some((user.to_owned(), data.to_owned()))
}

/// Returns every interleaving of two page requests, a revocation, and a login.
fn interleavings() -> Vec<Vec<&'static str>> {
    fn extend(
        rest: [&[&'static str]; 4],
        order: &mut Vec<&'static str>,
        orders: &mut Vec<Vec<&'static str>>,
    ) {
        if rest.iter().all(|steps| steps.is_empty()) {
            orders.push(order.clone());
        }
        for i in 0..rest.len() {
            if let Some((first, tail)) = rest[i].split_first() {
                let mut next = rest;
                next[i] = tail;
                order.push(first);
                extend(next, order, orders);
                order.pop();
            }
        }
    }
    let mut orders = Vec::new();
    extend(
        [
            &["page read", "page saved"],
            &["other page read"],
            &["revoked"],
            &["login read", "login saved"],
        ],
        &mut Vec::new(),
        &mut orders,
    );
    orders
}

#[test]
fn no_interleaving_revives_revoked_php_login() {
    let orders = interleavings();
    assert_eq!(orders.len(), 180);
    for order in orders {
        let mut env = TestEnv::new();
        let first = env.read_key(1);
        env.put(PHP, first, 1, "ann", "old");
        let mut page = LastRead::default();
        let mut login = LastRead::default();
        for step in &order {
            match *step {
                "page read" => page = env.read_key(1),
                "other page read" => drop(env.read_key(1)),
                "login read" => login = env.read_key(1),
                "revoked" => env.revoke_key(1),
                "page saved" => drop(env.put(PHP, page, 1, "ann", "page")),
                _ => drop(env.put(PHP, login, 1, "ann", "login")),
            }
        }
        let position = |step| order.iter().position(|name| *name == step).expect("a step");
        let revoked_at = position("revoked");
        // A request may save only if it read the key after the revocation.
        let login_allowed = position("login read") > revoked_at;
        let page_allowed = position("page read") > revoked_at;
        let final_data = env.lookup(1).map(|(_, data)| data);
        match final_data.as_deref() {
            None => assert!(
                !login_allowed && !page_allowed,
                "a login was lost: {order:?}"
            ),
            Some("login") => assert!(login_allowed, "late login was saved: {order:?}"),
            Some("page") => assert!(page_allowed, "late page was saved: {order:?}"),
            other => panic!("{other:?} after {order:?}"),
        }
    }
}

#[test]
fn express_key_stays_empty_after_a_revocation() {
    for data in ["page", "old"] {
        let mut env = TestEnv::new();
        env.put(EXPRESS, LastRead(0), 1, "ann", "old");
        let page = env.read_key(1);
        env.revoke_key(1);
        env.read_key(1);
        assert_eq!(env.put(EXPRESS, page, 1, "ann", data), 0);
        assert_eq!(env.lookup(1), None);
        env.put(EXPRESS, LastRead(0), 2, "ann", "new");
        assert_eq!(env.lookup(2), some_session("ann", "new"));
    }
}

#[test]
fn unknown_framework_can_reuse_revoked_key_after_read() {
    let mut env = TestEnv::new();
    env.put(GORILLA, LastRead(0), 1, "ann", "old");
    env.revoke_key(1);
    assert_eq!(env.put(GORILLA, LastRead(0), 1, "ann", "late"), 0);
    env.read_key(1);
    assert_ne!(env.put(GORILLA, LastRead(0), 1, "ann", "new"), 0);
    assert_eq!(env.lookup(1), some_session("ann", "new"));
}

#[test]
fn new_key_at_login_prevents_reuse_of_revoked_key() {
    let strict = SessionWriter::NewKeyAtLogin;
    let mut env = TestEnv::new();
    env.put(strict, LastRead(0), 1, "ann", "old");
    env.revoke_key(1);
    let read = env.read_key(1);
    assert_eq!(env.put(strict, read, 1, "ann", "late"), 0);
    env.put(strict, read, 1, "", "form");
    assert_eq!(env.put(strict, read, 1, "ann", "late"), 0);
    assert_eq!(env.lookup(1), some_session("", "form"));
}

#[test]
fn late_save_does_not_overwrite_login_form_csrf_token() {
    let mut env = TestEnv::new();
    let first = env.read_key(1);
    env.put(PHP, first, 1, "ann", "old");
    let page = env.read_key(1);
    env.revoke_key(1);
    let form = env.read_key(1);
    env.put(PHP, form, 1, "", "csrf");
    assert_eq!(env.put(PHP, page, 1, "ann", "page"), 0);
    assert_eq!(env.lookup(1), some_session("", "csrf"));
}

#[test]
fn login_under_an_expired_key_is_stored() {
    let mut env = TestEnv::new();
    let first = env.read_key(1);
    env.put(PHP, first, 1, "ann", "old");
    env.advance(2 * DAY);
    let login = env.read_key(1);
    env.expire_overdue();
    assert_ne!(env.put(PHP, login, 1, "ann", "new"), 0);
    assert_eq!(env.lookup(1), some_session("ann", "new"));
}

#[test]
fn login_from_old_anonymous_session_survives_earlier_revocation() {
    let mut env = TestEnv::new();
    env.put(PHP, LastRead(0), 1, "", "basket");
    env.start("ann", 9);
    env.revoke_user("ann", None);
    let login = env.read_key(1);
    env.put(PHP, login, 1, "ann", "basket");
    assert_eq!(env.lookup(1), some_session("ann", "basket"));
    env.finalize_revocations(SWEEP_ENTRY_MAX);
    assert_eq!(env.lookup(1), some_session("ann", "basket"));
}

#[test]
fn late_save_from_evicted_session_does_not_evict_new_login() {
    let mut env = TestEnv::with_policy(|policy| {
        policy.sessions_per_user = Some(SessionLimit {
            max: 1,
            mode: LimitMode::EvictOldest,
        })
    });
    env.put(EXPRESS, LastRead(0), 1, "ann", "old");
    let page = env.read_key(1);
    env.put(EXPRESS, LastRead(0), 2, "ann", "new");
    assert_eq!(env.lookup(1), None);
    assert_eq!(env.put(EXPRESS, page, 1, "ann", "late"), 0);
    assert_eq!(env.lookup(2), some_session("ann", "new"));
}

#[test]
fn delayed_write_does_not_overwrite_newer_write() {
    let mut env = TestEnv::new();
    let first = env.build_put(EXPRESS, LastRead(0), 1, "ann", "v1");
    let request = env.request(Command::StoreSession(first));
    env.advance(2 * SECOND);
    env.put(EXPRESS, LastRead(0), 1, "ann", "v2");
    assert_eq!(
        expect_rejection(env.apply_request(request).outcome),
        Rejection::CommandTooOld
    );
    assert_eq!(env.lookup(1), some_session("ann", "v2"));
}

#[test]
fn retried_write_is_applied_once() {
    let mut env = TestEnv::new();
    let first = env.build_put(EXPRESS, LastRead(0), 1, "ann", "v1");
    assert_eq!(env.apply_put(first.clone()), 1);
    env.revoke_key(1);
    env.read_key(1);
    assert_eq!(env.apply_put(first), 1);
    assert_eq!(env.lookup(1), None);
    env.put(EXPRESS, LastRead(0), 2, "bob", "v0");
    let second = env.build_put(EXPRESS, LastRead(0), 2, "bob", "v1");
    assert_eq!(env.apply_put(second.clone()), 2);
    assert_eq!(env.put(EXPRESS, LastRead(0), 2, "bob", "v2"), 3);
    assert_eq!(env.apply_put(second), 3);
    assert_eq!(env.lookup(2), some_session("bob", "v2"));
}

#[test]
fn removing_user_from_session_data_revokes_login() {
    let mut env = TestEnv::new();
    env.put(GORILLA, LastRead(0), 1, "ann", "in");
    let put = env.build_put(GORILLA, LastRead(0), 1, "", "out");
    let result = env.apply(Command::StoreSession(put));
    assert_eq!(
        published_revocations(&result).len(),
        1,
        "verifiers must reject the JWTs"
    );
    assert_eq!(env.lookup(1), some_session("", "out"));
    let put = env.build_put(GORILLA, LastRead(0), 1, "bob", "in");
    let result = env.apply(Command::StoreSession(put));
    assert_eq!(
        published_revocations(&result).len(),
        0,
        "anonymous sessions have no JWTs"
    );
    assert_eq!(env.lookup(1), some_session("bob", "in"));
}

#[test]
fn unmodified_anonymous_sessions_are_evicted_first() {
    let mut env = TestEnv::with_policy(|policy| policy.visitors_max = 3);
    env.start("ann", 9);
    for key in [1, 2, 3] {
        env.put(EXPRESS, LastRead(0), key, "", "visit");
    }
    env.put(EXPRESS, LastRead(0), 1, "", "basket");
    for key in [4, 5] {
        env.put(EXPRESS, LastRead(0), key, "", "visit");
    }
    let active: Vec<u8> = (1..=5).filter(|key| env.lookup(*key).is_some()).collect();
    assert_eq!(active, [1, 4, 5]);
    assert_eq!(
        (
            env.state.anonymous_session_count(),
            env.state.tombstone_count()
        ),
        (3, 0)
    );
    assert!(env.is_active(9));
}

#[test]
fn tombstones_use_capacity_until_they_can_be_evicted() {
    let mut env = TestEnv::with_policy(|policy| policy.sessions_max = 20);
    let capacity = |env: &TestEnv| env.state.login_capacity_if_low(env.now);
    for key in 1..=18 {
        env.put(EXPRESS, LastRead(0), key, "ann", "login");
        env.revoke_key(key);
    }
    env.put(EXPRESS, LastRead(0), 19, "", "visit");
    assert_eq!(capacity(&env), None, "anonymous sessions are evictable");
    env.start("ann", 20);
    assert_eq!(capacity(&env), Some(1));
    env.start("ann", 21);
    env.advance(HOUR);
    assert_eq!(capacity(&env), Some(0));
    assert_eq!(
        expect_rejection(env.run(Command::Start(start("ann", 22)))),
        Rejection::Overloaded(StateLimit::Sessions)
    );
    env.advance(1);
    assert_eq!(capacity(&env), None);
    env.start("ann", 22);
}

#[test]
fn login_evicts_anonymous_session_when_full() {
    let mut env = TestEnv::with_policy(|policy| policy.sessions_max = 2);
    env.put(EXPRESS, LastRead(0), 1, "", "visit");
    env.start("ann", 8);
    env.start("ann", 9);
    assert!(env.is_active(8) && env.is_active(9) && env.lookup(1).is_none());
}

#[test]
fn data_limit_evicts_anonymous_sessions_before_rejecting_writes() {
    let mut env = TestEnv::with_policy(|policy| policy.data_total_max_bytes = 3_000);
    let large = "x".repeat(900);
    env.put(EXPRESS, LastRead(0), 1, "", &large);
    env.put(EXPRESS, LastRead(0), 2, "ann", &large);
    env.put(EXPRESS, LastRead(0), 3, "ann", &large);
    env.put(EXPRESS, LastRead(0), 4, "ann", &large);
    assert_eq!(env.lookup(1), None);
    let put = env.build_put(EXPRESS, LastRead(0), 5, "ann", &large);
    assert_eq!(
        expect_rejection(env.run(Command::StoreSession(put))),
        Rejection::Overloaded(StateLimit::DataBytes)
    );
    env.revoke_user("ann", None);
    env.finalize_revocations(SWEEP_ENTRY_MAX);
    assert_eq!(env.state.data_bytes(), 0);
}

#[test]
fn renewal_within_the_margin_changes_nothing() {
    let mut env = TestEnv::new();
    env.put(EXPRESS, LastRead(0), 1, "ann", "v1");
    let rev = env
        .state
        .session_by_token(&token(1))
        .expect("a session")
        .rev;
    let renew = Command::RenewStoredSession(RenewStoredSession {
        rev,
        ttl_ms: Some(DAY),
    });
    env.advance(2 * HOUR);
    let result = env.apply(renew.clone());
    assert_eq!(result.outcome, Outcome::Count(1));
    assert!(result.rows.iter().all(|row| row.key[0] != 5));
    env.advance(HOUR);
    assert!(
        env.apply(renew.clone())
            .rows
            .iter()
            .any(|row| row.key[0] == 5)
    );
    env.advance(DAY);
    assert!(env.lookup(1).is_some(), "the requested TTL is honored");
    env.revoke_key(1);
    assert_eq!(env.run(renew), Outcome::Count(0));
}

#[test]
fn removed_anonymous_session_leaves_no_tombstone() {
    let mut env = TestEnv::new();
    let remove = |key, condition| {
        Command::EndStoredSession(EndStoredSession {
            token: token(key),
            condition,
            client_id: "shop".to_owned(),
            revoked_by: "shop-1".to_owned(),
        })
    };
    env.put(EXPRESS, LastRead(0), 1, "", "lock");
    let wrong_version = remove(1, RemoveCondition::Version(7));
    assert_eq!(env.run(wrong_version), Outcome::Count(0));
    let matching_version = remove(1, RemoveCondition::Version(1));
    assert_eq!(env.run(matching_version), Outcome::Count(1));
    assert!(env.state.session_by_token(&token(1)).is_none());
    env.put(EXPRESS, LastRead(0), 2, "ann", "in");
    let result = env.apply(remove(2, RemoveCondition::Always));
    assert_eq!(
        (result.outcome.clone(), published_revocations(&result).len()),
        (Outcome::Count(1), 1)
    );
    assert!(env.state.session_by_token(&token(2)).is_some());
}

#[test]
fn import_skips_revoked_and_locally_modified_sessions() {
    let mut env = TestEnv::new();
    let import = |env: &TestEnv, key, user: &str, data: &str| StoreSession {
        condition: PutCondition::Import,
        ..env.build_put(PHP, LastRead(0), key, user, data)
    };
    for (key, data) in [(1, "a"), (2, "b"), (3, "c")] {
        let put = import(&env, key, "ann", data);
        assert_eq!(env.apply_put(put), 1);
    }
    let reimport = import(&env, 1, "ann", "changed there");
    assert_eq!(env.apply_put(reimport), 2);
    env.revoke_key(2);
    let read = env.read_key(3);
    env.put(PHP, read, 3, "ann", "changed here");
    for key in [2, 3] {
        let put = import(&env, key, "ann", "old");
        assert_eq!(env.apply_put(put), 0);
    }
    assert_eq!(env.lookup(2), None);
    assert_eq!(env.lookup(3), some_session("ann", "changed here"));
    // Each blocked import extends the tombstone's retention.
    for _ in 0..4 {
        env.advance(20 * HOUR);
        env.delete_expired();
        let put = import(&env, 2, "", "old");
        assert_eq!(env.apply_put(put), 0);
    }
}

#[test]
fn stored_session_tombstone_is_retained_for_an_hour() {
    let mut env = TestEnv::with_policy(|policy| {
        policy.tombstone_retention_ms = MINUTE;
        policy.sessions_max = 1;
    });
    env.put(PHP, LastRead(0), 1, "ann", "old");
    env.revoke_key(1);
    env.advance(HOUR);
    env.delete_expired();
    assert!(env.state.session_by_token(&token(1)).is_some());
    assert!(matches!(
        expect_rejection(env.run(Command::Start(start("bob", 2)))),
        Rejection::Overloaded(_)
    ));
    env.advance(1);
    env.delete_expired();
    assert!(env.state.session_by_token(&token(1)).is_none());
}

#[test]
fn put_data_checks_expected_version() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    let put = |expected_version, data: &str| {
        Command::PutData(PutData {
            session_id: id(1),
            expected_version,
            data: Blob(data.as_bytes().into()),
        })
    };
    assert_eq!(env.run(put(Some(0), "a")), Outcome::Count(1));
    assert_eq!(
        expect_rejection(env.run(put(Some(0), "b"))),
        Rejection::VersionConflict(1)
    );
    assert_eq!(env.run(put(None, "c")), Outcome::Count(2));
    assert_eq!(env.lookup(1), some_session("ann", "c"));
    env.run(revoke(Selector::SessionId(id(1))));
    assert!(matches!(
        expect_rejection(env.run(put(None, "d"))),
        Rejection::SessionEnded(_)
    ));
}

#[test]
fn login_replaces_anonymous_session_and_inherits_its_data() {
    let mut env = TestEnv::new();
    let anonymous = Start {
        user_id: None,
        has_custom_token: true,
        data: Some(Blob(b"basket".as_slice().into())),
        ..start("", 1)
    };
    env.run(Command::Start(anonymous.clone()));
    let login = Start {
        anonymous_token: Some(token(1)),
        ..start("ann", 2)
    };
    let result = env.apply(Command::Start(login));
    assert!(published_revocations(&result).is_empty());
    assert_eq!(env.lookup(2), some_session("ann", "basket"));
    assert!(env.state.session_by_token(&token(1)).is_none());
    // A login with a custom token can reuse the anonymous session's token.
    env.run(Command::Start(Start {
        session_id: id(3),
        ..anonymous
    }));
    env.run(Command::Start(Start {
        has_custom_token: true,
        token: token(1),
        ..start("bob", 4)
    }));
    assert_eq!(env.lookup(1), some_session("bob", "basket"));
    let duplicate = Start {
        token: token(1),
        ..start("cid", 5)
    };
    assert_eq!(
        expect_rejection(env.run(Command::Start(duplicate))),
        Rejection::AlreadyInUse
    );
}

#[test]
fn stored_sessions_and_tombstones_survive_reload() {
    let mut env = TestEnv::new();
    env.put(PHP, LastRead(0), 1, "ann", "old");
    env.revoke_key(1);
    let read = env.read_key(1);
    env.put(PHP, read, 1, "ann", "new");
    env.put(EXPRESS, LastRead(0), 2, "", "basket");
    let mut loader = crate::Loader::new();
    for (key, value) in env.state.rows() {
        loader.add_row(&key, &value).expect("a row");
    }
    let loaded = loader.finish(env.index).expect("a state");
    assert_eq!(loaded.digest(), env.state.digest());
    assert_eq!(loaded.data_bytes(), env.state.data_bytes());
    assert_eq!(loaded.anonymous_session_count(), 1);
    env.state = loaded;
    assert_eq!(env.lookup(1), some_session("ann", "new"));
    assert_eq!(env.put(PHP, LastRead(0), 1, "ann", "late"), 0);
}
