//! Saves that could undo a logout when Curfew cannot identify the user. The cases are unreadable
//! values, deleted keys, and new connections.

use super::sessions::{EXPRESS, GORILLA, LastRead, PHP, some_session};
use crate::tests::*;
use curfew_model::command::{
    Action, EndStoredSession, LISTED_SESSIONS_MAX, MovedLogin, Operation, PutCondition, Reach,
    RemoveCondition, RequestedLifetime, Selection,
};
use curfew_model::domain::{LimitMode, SessionLimit};

impl TestEnv {
    pub(crate) fn delete_key(&mut self, key: u8) {
        self.run(Command::EndStoredSession(EndStoredSession {
            token: token(key),
            condition: RemoveCondition::Always,
            client_id: "shop".to_owned(),
            revoked_by: "shop".to_owned(),
        }));
    }

    pub(crate) fn put_unreadable(&mut self, key: u8) -> u64 {
        let mut put = self.build_put(GORILLA, LastRead::default(), key, "", "garbage");
        put.metadata.is_unreadable = true;
        self.apply_put(put)
    }

    fn dropped_writes(&self, key: u8) -> u32 {
        self.state
            .session_by_token(&token(key))
            .unwrap()
            .stored_key
            .unwrap()
            .metadata
            .dropped_writes
    }
}

#[test]
fn unreadable_value_inherits_previous_user() {
    let mut env = TestEnv::at_newest_level();
    env.put(EXPRESS, LastRead::default(), 1, "ann", "login");
    assert_eq!(env.put_unreadable(1), 2);
    assert_eq!(env.lookup(1), some_session("ann", "garbage"));
    assert_eq!(env.state.application_stored_counts("shop").unreadable, 1);
    env.revoke_user("ann", None);
    env.read_key(1);
    assert_eq!((env.put_unreadable(1), env.lookup(1)), (0, None));
    env.put_unreadable(2);
    assert_eq!(env.lookup(2), some_session("", "garbage"));
    env.state.assert_consistent();
}

#[test]
fn configured_quarantine_protects_deleted_anonymous_session() {
    let mut env = TestEnv::at_newest_level();
    env.set_key_rules(Some(2 * SECOND), None);
    let save = |env: &mut TestEnv, writer, read, key, value| {
        let mut put = env.build_put(writer, read, key, "", value);
        put.metadata.fields_version = env.state.fields_version("shop");
        env.apply_put(put)
    };
    for (key, writer) in [(1, EXPRESS), (2, PHP)] {
        save(&mut env, writer, LastRead::default(), key, "hidden login");
        let stale_read = env.read_key(key);
        env.delete_key(key);
        env.read_key(key);
        assert_eq!(save(&mut env, writer, stale_read, key, "late"), 0);
        assert_eq!(env.dropped_writes(key), 1);
    }
    let next_page = env.read_key(2);
    assert_eq!(save(&mut env, PHP, next_page, 2, "form"), 1);
    assert_eq!(env.state.revocations_after(0, LogIndex::MAX, 9), []);
    env.state.assert_consistent();
}

#[test]
fn cache_can_reuse_deleted_key() {
    let mut env = TestEnv::at_newest_level();
    for (key, first, second) in [(1, GORILLA, GORILLA), (2, PHP, PHP), (3, EXPRESS, GORILLA)] {
        env.put(first, LastRead::default(), key, "", "one");
        env.delete_key(key);
        assert_eq!(
            env.put(second, LastRead::default(), key, "", "two"),
            1,
            "{key}"
        );
    }
}

#[test]
fn php_save_without_prior_read_requires_active_login() {
    let mut env = TestEnv::at_newest_level();
    env.put(PHP, LastRead::default(), 1, "ann", "first");
    env.revoke_key(1);
    assert_eq!(env.put(PHP, LastRead::default(), 1, "ann", "late"), 0);
    assert_eq!(env.dropped_writes(1), 1);
    env.advance(2 * SECOND);
    let login = env.read_key(1);
    env.put(PHP, login, 1, "ann", "second");
    assert_eq!(env.put(PHP, LastRead::default(), 1, "ann", "basket"), 2);
}

#[test]
fn login_evicts_anonymous_tombstone_when_full() {
    let mut env = TestEnv::with_policy(|policy| policy.sessions_max = 1);
    env.run(Command::RaiseLevel(curfew_model::codec::NEWEST_LEVEL));
    env.put(EXPRESS, LastRead::default(), 1, "", "crawler");
    env.delete_key(1);
    env.advance(2 * MINUTE);
    assert_eq!(env.put(EXPRESS, LastRead::default(), 2, "ann", "login"), 1);
}

#[test]
fn new_key_at_login_blocks_saves_to_revoked_key() {
    let mut env = TestEnv::at_newest_level();
    env.put(PHP, LastRead::default(), 1, "", "hidden login");
    env.revoke_key(1);
    let read = env.read_key(1);
    let mut late_save = env.build_put(PHP, read, 1, "", "late");
    late_save.metadata.has_new_key_at_login = true;
    assert_eq!(env.apply_put(late_save), 0);
}

#[test]
fn tombstone_outlasts_the_copy_in_the_applications_database() {
    let mut env = TestEnv::at_newest_level();
    let mut login = env.build_put(EXPRESS, LastRead::default(), 1, "ann", "login");
    let empty_value = *b"{ }";
    login.metadata.copy = Some(curfew_model::domain::DatabaseCopy {
        expires_at: env.now.plus_ms(14 * DAY),
        empty_value,
    });
    env.apply_put(login);
    env.revoke_key(1);
    for (days, expected) in [(0, Some(empty_value)), (14, Some(empty_value)), (2, None)] {
        env.advance(days * DAY);
        env.delete_expired();
        assert_eq!(
            env.state.empty_value(&token(1), "shop", env.now),
            expected,
            "{days}"
        );
    }
}

#[test]
fn login_that_expires_with_its_copy_leaves_no_empty_session() {
    for (copy_ms, has_copy) in [(0, false), (DAY, true)] {
        let mut env = TestEnv::at_newest_level();
        let mut login = env.build_put(EXPRESS, LastRead::default(), 1, "ann", "login");
        login.lifetime = RequestedLifetime::Ms(MINUTE);
        login.metadata.copy = Some(curfew_model::domain::DatabaseCopy {
            expires_at: env.now.plus_ms(MINUTE + copy_ms),
            empty_value: *b"{ }",
        });
        env.apply_put(login);
        env.advance(2 * MINUTE);
        let value = env.state.empty_value(&token(1), "shop", env.now);
        assert_eq!(value.is_some(), has_copy);
    }
}

#[test]
fn revocation_stops_a_move_that_was_proposed_before_it() {
    for is_revoked in [false, true] {
        let mut env = TestEnv::at_newest_level();
        env.put(PHP, LastRead::default(), 1, "ann", "login");
        let rev = env.state.last_applied();
        let mut put = env.build_put(PHP, LastRead::default(), 2, "ann", "login");
        put.metadata.moved_from = Some(MovedLogin {
            rev,
            since: rev,
            ..MovedLogin::default()
        });
        if is_revoked {
            env.revoke_user("ann", None);
        }
        env.run(Command::StoreSession(put));
        assert_eq!(env.lookup(2).is_none(), is_revoked);
    }
}

#[test]
fn rename_cannot_escape_an_unfinished_revocation() {
    let mut env = TestEnv::at_newest_level();
    let sessions = u8::try_from(LISTED_SESSIONS_MAX + 2).unwrap();
    for key in 1..=sessions {
        let mut put = env.build_put(
            EXPRESS,
            LastRead::default(),
            key,
            &format!("u{key}"),
            "login",
        );
        put.metadata.tags = Some(vec!["org:acme".to_owned()]);
        env.apply_put(put);
    }
    let rev = env.state.last_applied();
    env.run(Command::StartOperation(Box::new(Operation {
        selection: Selection {
            tag: Some("org:acme".to_owned()),
            ..Selection::all(Reach::All)
        },
        action: Action::Revoke(None),
        by: "root".to_owned(),
        request: None,
        replacement: None,
    })));
    assert!(env.lookup(sessions).is_some());
    env.delete_key(sessions);
    assert!(
        env.state
            .is_late_deletion((&token(sessions), "shop"), None, env.now)
    );
    let mut put = env.build_put(
        EXPRESS,
        LastRead::default(),
        0,
        &format!("u{sessions}"),
        "login",
    );
    put.condition = PutCondition::Moved;
    put.metadata.moved_from = Some(MovedLogin {
        rev,
        ..MovedLogin::default()
    });
    env.run(Command::StoreSession(put));
    assert_eq!(env.lookup(0), None);
}

#[test]
fn session_limit_closes_a_key_but_allows_its_deletion() {
    for writer in [EXPRESS, PHP] {
        let mode = LimitMode::EvictOldest;
        let mut env = TestEnv::with_policy(|policy| {
            policy.sessions_per_user = Some(SessionLimit { max: 1, mode })
        });
        env.run(Command::RaiseLevel(curfew_model::codec::NEWEST_LEVEL));
        env.put(writer, LastRead::default(), 1, "ann", "first");
        let stale_read = env.read_key(1);
        env.put(writer, LastRead::default(), 2, "ann", "second");
        assert_eq!(env.put(writer, stale_read, 1, "ann", "late"), 0);
        assert_eq!(
            (env.lookup(1), env.lookup(2)),
            (None, some_session("ann", "second"))
        );
        assert!(
            !env.state
                .is_late_deletion((&token(1), "shop"), None, env.now)
        );
    }
}
