//! Which writes count as growth, and are therefore rejected while the disk is full.

use super::sessions::{GORILLA, LastRead};
use super::transactions::end_session;
use crate::DiskUse::{Growth, Minimal, Rewrite};
use crate::tests::*;
use curfew_model::command::{
    CounterIncrement, NonSessionChange, NonSessionWrite, NoteApiKeys, RenewStoredSession,
    RequestedLifetime, SetValue, StoredWrite, Touch, Transaction,
};
use curfew_model::domain::{AuditRecord, Blob};

fn non_session(key: u8, change: NonSessionChange) -> StoredWrite {
    StoredWrite::NonSession(NonSessionWrite {
        application: "shop".to_owned(),
        fields_version: 0,
        token: token(key),
        encrypted_key: None,
        database: 0,
        change,
    })
}

fn set(value: &str) -> NonSessionChange {
    NonSessionChange::Set(SetValue {
        is_login_lock: false,
        value: Blob(value.as_bytes().into()),
        lifetime: RequestedLifetime::Unspecified,
        must_exist: None,
    })
}

#[test]
fn writes_are_classified_by_disk_use() {
    let mut env = TestEnv::at_newest_level();
    env.put(GORILLA, LastRead::default(), 1, "ada", "value");
    env.put(GORILLA, LastRead::default(), 2, "bob", "value");
    env.revoke_key(2);
    env.set_value(3, RequestedLifetime::Unspecified);
    let store = |key, data| {
        StoredWrite::Store(env.build_put(GORILLA, LastRead::default(), key, "ada", data))
    };
    let without_user = |is_unreadable| {
        let mut put = env.build_put(GORILLA, LastRead::default(), 1, "ada", "you are logged out");
        put.user_id = None;
        put.metadata.is_unreadable = is_unreadable;
        StoredWrite::Store(put)
    };
    let increment = NonSessionChange::Add(CounterIncrement {
        amount: 1,
        initial_ttl_ms: None,
        reset_if_no_ttl: false,
    });
    let rev = env.state.session_by_token(&token(1)).unwrap().rev;
    let renew = |ttl_ms| {
        StoredWrite::Renew(RenewStoredSession {
            rev,
            ttl_ms: Some(ttl_ms),
        })
    };
    let disk_use = |command: &Command| env.state.disk_use(command, env.now);

    for (write, expected) in [
        (store(9, "new"), Growth),
        (store(1, "longer value"), Growth),
        (store(1, "other"), Growth),
        (store(2, "gone"), Growth),
        (non_session(9, set("")), Growth),
        (non_session(3, set("longer")), Growth),
        (non_session(3, increment), Growth),
        (without_user(true), Growth),
        (without_user(false), Minimal),
        (store(1, "less"), Rewrite),
        (non_session(3, set("")), Rewrite),
        (non_session(3, NonSessionChange::Delete), Minimal),
        (non_session(3, NonSessionChange::Expire(Some(1))), Minimal),
        (end_session(1), Minimal),
        (renew(HOUR), Minimal),
        (renew(DAY), Rewrite),
        (renew(2 * DAY), Rewrite),
        (non_session(3, NonSessionChange::Expire(None)), Rewrite),
        (non_session(9, NonSessionChange::Expire(Some(1))), Rewrite),
    ] {
        let combined_with = |first| {
            disk_use(&Command::Transaction(Transaction {
                read_set: Vec::new(),
                writes: vec![first, write.clone()],
                rebasable: None,
            }))
        };
        let deletion = non_session(3, NonSessionChange::Delete);
        assert_eq!(combined_with(deletion), expected, "{write:?}");
        let with_logout = if expected == Growth { Growth } else { Minimal };
        assert_eq!(combined_with(end_session(1)), with_logout, "{write:?}");
        assert_eq!(disk_use(&write.clone().into()), expected, "{write:?}");
    }
    assert_eq!(disk_use(&revoke(Selector::Token(token(1)))), Minimal);
}

#[test]
fn renewal_uses_the_reserve_only_if_it_moves_the_deadline_earlier() {
    let mut env = TestEnv::at_newest_level();
    env.put(GORILLA, LastRead::default(), 1, "ada", "value");
    let rev = env.state.session_by_token(&token(1)).unwrap().rev;
    for (age_ms, ttl_ms, expected) in [
        (HOUR, DAY, Rewrite),
        (HOUR, DAY - HOUR, Rewrite),
        (HOUR, DAY - HOUR - 999, Rewrite),
        (HOUR, DAY - HOUR - 2_000, Minimal),
        (DAY - 10 * SECOND, 1_000, Minimal),
        (2 * DAY, 1_000, Rewrite),
    ] {
        let renew = Command::RenewStoredSession(RenewStoredSession {
            rev,
            ttl_ms: Some(ttl_ms),
        });
        let disk_use = env.state.disk_use(&renew, env.now.plus_ms(age_ms));
        assert_eq!(disk_use, expected, "{ttl_ms} ms after {age_ms} ms");
    }
}

#[test]
fn recording_reads_and_rejections_does_not_use_disk_reserve() {
    let env = TestEnv::at_newest_level();
    let audit = |method: &str, path: &str, code: Option<&str>| {
        Command::Audit(vec![AuditRecord {
            method: method.to_owned(),
            path: path.to_owned(),
            code: code.map(str::to_owned),
            ..AuditRecord::default()
        }])
    };
    for (command, expected) in [
        (Command::Touch(Touch { seen: Vec::new() }), Rewrite),
        (
            Command::NoteApiKeys(NoteApiKeys {
                last_used: Vec::new(),
            }),
            Rewrite,
        ),
        (audit("GET", "/admin/v1/policy", None), Rewrite),
        (
            audit("POST", "/v1/sessions", Some("api_key_invalid")),
            Rewrite,
        ),
        (audit("POST", "/v1/sessions", Some("disk_full")), Rewrite),
        (audit("POST", "/v1/sessions/revoke", None), Minimal),
        (audit("PATCH", "/admin/v1/policy", None), Minimal),
    ] {
        let disk_use = env.state.disk_use(&command, env.now);
        assert_eq!(disk_use, expected, "{command:?}");
    }
}
