//! Which writes count as growth, and are therefore rejected while the disk is full.

use super::own_keys::{GORILLA, Read};
use super::transactions::end;
use crate::DiskUse::{Growth, Minimal, Rewrite};
use crate::tests::*;
use curfew_model::command::{
    AddToCounter, AskedLifetime, PlainChange, PlainWrite, RenewStoredSession, SetPlain,
    StoredWrite, Transaction,
};
use curfew_model::domain::Blob;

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
    let renew = StoredWrite::Renew(RenewStoredSession {
        rev: 1,
        ttl_ms: Some(DAY),
    });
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
        (without_user(false), Rewrite),
        (store(1, "less"), Rewrite),
        (plain(3, set("")), Rewrite),
        (plain(3, PlainChange::Delete(())), Minimal),
        (plain(3, PlainChange::Expire(Some(1))), Minimal),
        (end(1), Minimal),
        (renew, Minimal),
    ] {
        let transaction = Command::Transaction(Transaction {
            read: Vec::new(),
            writes: vec![end(1), write.clone()],
        });
        assert_eq!(disk_use(&transaction), expected, "{transaction:?}");
        assert_eq!(disk_use(&write.clone().into()), expected, "{write:?}");
    }
    assert_eq!(disk_use(&revoke(Selector::Token(token(1)))), Minimal);
}
