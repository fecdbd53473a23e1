//! Which writes count as growth, and are therefore rejected while the disk is full.

use super::own_keys::{GORILLA, Read};
use super::transactions::end;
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
    let increment = PlainChange::Add(AddToCounter {
        amount: 1,
        first_ttl_ms: None,
    });
    let renew = StoredWrite::Renew(RenewStoredSession {
        rev: 1,
        ttl_ms: Some(DAY),
    });
    let grows = |command: &Command| world.state.grows_with(command, world.now);

    for (write, expected) in [
        (store(9, "new"), true),
        (store(1, "longer value"), true),
        (store(1, "other"), true),
        (store(2, "gone"), true),
        (plain(9, set("")), true),
        (plain(3, set("longer")), true),
        (plain(3, increment), true),
        (store(1, "less"), false),
        (plain(3, set("")), false),
        (plain(3, PlainChange::Delete(())), false),
        (plain(3, PlainChange::Expire(Some(1))), false),
        (end(1), false),
        (renew, false),
    ] {
        let transaction = Command::Transaction(Transaction {
            read: Vec::new(),
            writes: vec![end(1), write.clone()],
        });
        assert_eq!(grows(&transaction), expected, "{transaction:?}");
        assert_eq!(grows(&write.clone().into()), expected, "{write:?}");
    }
    assert!(!grows(&revoke(Selector::Token(token(1)))));
}
