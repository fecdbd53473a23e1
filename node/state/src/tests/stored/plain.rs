//! Expiration of non-session keys.

use crate::tests::*;
use curfew_model::command::{AskedLifetime, PlainChange, PlainWrite, SetPlain};
use curfew_model::domain::{Blob, EncryptedKind, SealedSecret, plain_slot};

impl World {
    pub(crate) fn set_plain(&mut self, key: u8, lifetime: AskedLifetime) {
        let set = SetPlain {
            value: Blob([key].into()),
            lifetime,
            must_exist: None,
        };
        let outcome = self.run(Command::WritePlain(PlainWrite {
            application: "shop".to_owned(),
            fields_version: self.state.fields_version("shop"),
            token: token(key),
            name: Some(SealedSecret {
                secret_id: [1; 8],
                nonce: [key; 12],
                ciphertext: vec![key],
            }),
            database: 0,
            change: PlainChange::Set(set),
        }));
        assert_eq!(outcome, Outcome::Count(1));
    }

    pub(crate) fn has_plain(&self, key: u8) -> bool {
        let slot = plain_slot("shop", &token(key));
        self.state.plain_value(&slot, self.now).is_some()
    }
}

#[test]
fn plain_value_expires_exactly() {
    let mut world = World::newest();
    world.set_plain(1, AskedLifetime::Ms(DAY));
    world.set_plain(2, AskedLifetime::Any(()));
    world.wait(DAY - 1);
    world.reload();
    assert!(world.has_plain(1));
    world.wait(1);
    assert!(!world.has_plain(1));
    assert_eq!(world.state.count_plain("shop", world.now), 1);
    assert!(world.state.has_expired_records(world.now));
    world.wait(1_000 * DAY);
    world.trim();
    assert_eq!(world.state.plain_in("shop").values, 1);
    assert!(world.has_plain(2));
    world.state.assert_consistent();
}

#[test]
fn ended_lifetimes_stay_ended() {
    let mut world = World::newest();
    world.set_plain(1, AskedLifetime::Ms(DAY));
    world.set_plain(2, AskedLifetime::Any(()));
    world.state.end_plain_lifetimes();
    world.reload();
    assert_eq!([1, 2].map(|it| world.has_plain(it)), [false, true]);
    world.set_plain(3, AskedLifetime::Ms(DAY));
    let encrypted = world
        .state
        .encrypted(EncryptedKind::PlainKey(()), 0, world.now);
    assert_eq!(encrypted.values.len(), 2);
    assert_eq!([1, 2, 3].map(|it| world.has_plain(it)), [false, true, true]);
    world.state.assert_consistent();
}
