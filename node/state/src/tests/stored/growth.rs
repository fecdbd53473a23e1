//! Which writes count as growth, and are therefore rejected while the disk is full.

use super::own_keys::{GORILLA, Read};
use super::transactions::end;
use crate::DiskUse::{Growth, Minimal, Rewrite};
use crate::tests::*;
use curfew_model::command::{
    AddToCounter, AskedLifetime, NoteApiKeys, PlainChange, PlainWrite, RenewStoredSession,
    SetPlain, StoredWrite, Touch, Transaction,
};
use curfew_model::domain::{AuditRecord, Blob};

fn plain(key: u8, change: PlainChange) -> StoredWrite {
    StoredWrite::Plain(PlainWrite {
        application: "shop".to_owned(),
        fields_version: 0,
        token: token(key),
        name: None,
        database: 0,
        change,
    })
}

fn set(value: &str) -> PlainChange {
    PlainChange::Set(SetPlain {
        value: Blob(value.as_bytes().into()),
        lifetime: AskedLifetime::Any(()),
        must_exist: None,
    })
}

#[test]
fn write_grows_the_state_unless_it_deletes_renews_or_shortens() {
    let mut world = World::newest();
    world.put(GORILLA, Read::default(), 1, "ada", "value");
    world.put(GORILLA, Read::default(), 2, "bob", "value");
    world.revoke_key(2);
    world.set_plain(3, AskedLifetime::Any(()));
    let store =
        |key, data| StoredWrite::Store(world.put_of(GORILLA, Read::default(), key, "ada", data));
    let without_user = |is_unreadable| {
        let mut put = world.put_of(GORILLA, Read::default(), 1, "ada", "you are logged out");
        put.user_id = None;
        put.facts.is_unreadable = is_unreadable;
        StoredWrite::Store(put)
    };
    let increment = PlainChange::Add(AddToCounter {
        amount: 1,
        first_ttl_ms: None,
        restarts: false,
    });
    let rev = world.state.session_by_token(&token(1)).unwrap().rev;
    let renew = |ttl_ms| {
        StoredWrite::Renew(RenewStoredSession {
            rev,
            ttl_ms: Some(ttl_ms),
        })
    };
    let disk_use = |command: &Command| world.state.disk_use(command, world.now);

    for (write, expected) in [
        (store(9, "new"), Growth),
        (store(1, "longer value"), Growth),
        (store(1, "other"), Growth),
        (store(2, "gone"), Growth),
        (plain(9, set("")), Growth),
        (plain(3, set("longer")), Growth),
        (plain(3, increment), Growth),
        (without_user(true), Growth),
        (without_user(false), Minimal),
        (store(1, "less"), Rewrite),
        (plain(3, set("")), Rewrite),
        (plain(3, PlainChange::Delete(())), Minimal),
        (plain(3, PlainChange::Expire(Some(1))), Minimal),
        (end(1), Minimal),
        (renew(HOUR), Minimal),
        (renew(DAY), Rewrite),
        (renew(2 * DAY), Rewrite),
        (plain(3, PlainChange::Expire(None)), Rewrite),
        (plain(9, PlainChange::Expire(Some(1))), Rewrite),
    ] {
        let combined_with = |first| {
            disk_use(&Command::Transaction(Transaction {
                read: Vec::new(),
                writes: vec![first, write.clone()],
            }))
        };
        let deletion = plain(3, PlainChange::Delete(()));
        assert_eq!(combined_with(deletion), expected, "{write:?}");
        let with_logout = if expected == Growth { Growth } else { Minimal };
        assert_eq!(combined_with(end(1)), with_logout, "{write:?}");
        assert_eq!(disk_use(&write.clone().into()), expected, "{write:?}");
    }
    assert_eq!(disk_use(&revoke(Selector::Token(token(1)))), Minimal);
}

#[test]
fn renewal_uses_the_reserve_only_if_it_moves_the_deadline_earlier() {
    let mut world = World::newest();
    world.put(GORILLA, Read::default(), 1, "ada", "value");
    let rev = world.state.session_by_token(&token(1)).unwrap().rev;
    for (age_ms, ttl_ms, expected) in [
        (HOUR, DAY, Rewrite),
        (HOUR, DAY - HOUR, Rewrite),
        (HOUR, DAY - HOUR - 999, Rewrite),
        (HOUR, DAY - HOUR - 2_000, Minimal),
        // Only the renewal margin remains.
        (DAY, 1_000, Minimal),
        (2 * DAY, 1_000, Rewrite),
    ] {
        let renew = Command::RenewStoredSession(RenewStoredSession {
            rev,
            ttl_ms: Some(ttl_ms),
        });
        let disk_use = world.state.disk_use(&renew, world.now.plus_ms(age_ms));
        assert_eq!(disk_use, expected, "{ttl_ms} ms after {age_ms} ms");
    }
}

#[test]
fn records_of_reads_and_rejections_do_not_use_the_reserve() {
    let world = World::newest();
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
            Command::NoteApiKeys(NoteApiKeys { used: Vec::new() }),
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
        let disk_use = world.state.disk_use(&command, world.now);
        assert_eq!(disk_use, expected, "{command:?}");
    }
}
