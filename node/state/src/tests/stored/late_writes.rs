//! Late saves whose user Curfew cannot identify: unreadable values, deleted keys, new connections.

use super::own_keys::{EXPRESS, GORILLA, PHP, Read, found};
use crate::tests::*;
use curfew_model::command::{EndStoredSession, RemoveCondition};

impl World {
    pub(crate) fn delete_key(&mut self, key: u8) {
        self.run(Command::EndStoredSession(EndStoredSession {
            token: token(key),
            condition: RemoveCondition::Always(()),
            client_id: "shop".to_owned(),
            by: "shop".to_owned(),
        }));
    }

    pub(crate) fn put_unreadable(&mut self, key: u8) -> u64 {
        let mut put = self.put_of(GORILLA, Read::default(), key, "", "garbage");
        put.facts.is_unreadable = true;
        self.stored(put)
    }

    fn dropped_writes(&self, key: u8) -> u32 {
        self.state
            .session_by_token(&token(key))
            .unwrap()
            .own_key
            .unwrap()
            .notes
            .dropped_writes
    }
}

#[test]
fn unreadable_value_counts_as_the_last_user() {
    let mut world = World::newest();
    world.put(EXPRESS, Read::default(), 1, "ann", "login");
    assert_eq!(world.put_unreadable(1), 2);
    assert_eq!(world.under(1), found("ann", "garbage"));
    assert_eq!(world.state.stored_in("shop").unreadable, 1);
    world.revoke_user("ann", None);
    world.read_key(1);
    assert_eq!((world.put_unreadable(1), world.under(1)), (0, None));
    world.put_unreadable(2);
    assert_eq!(world.under(2), found("", "garbage"));
    world.state.assert_consistent();
}

#[test]
fn deleted_session_without_a_user_stays_deleted() {
    let mut world = World::newest();
    for (key, writer) in [(1, EXPRESS), (2, PHP)] {
        world.put(writer, Read::default(), key, "", "hidden login");
        let slow = world.read_key(key);
        world.delete_key(key);
        world.read_key(key);
        assert_eq!(world.put(writer, slow, key, "", "late"), 0);
        assert_eq!(world.dropped_writes(key), 1);
    }
    let next_page = world.read_key(2);
    assert_eq!(world.put(PHP, next_page, 2, "", "form"), 1);
    assert_eq!(world.state.revocations_after(0, LogIndex::MAX, 9), []);
    world.state.assert_consistent();
}

#[test]
fn cache_stores_again_under_a_deleted_key() {
    let mut world = World::newest();
    for (key, first, second) in [(1, GORILLA, GORILLA), (2, PHP, PHP), (3, EXPRESS, GORILLA)] {
        world.put(first, Read::default(), key, "", "one");
        world.delete_key(key);
        assert_eq!(
            world.put(second, Read::default(), key, "", "two"),
            1,
            "{key}"
        );
    }
}

#[test]
fn new_php_connection_saves_only_an_active_login() {
    let mut world = World::newest();
    world.put(PHP, Read::default(), 1, "ann", "first");
    world.revoke_key(1);
    assert_eq!(world.put(PHP, Read::default(), 1, "ann", "late"), 0);
    assert_eq!(world.dropped_writes(1), 1);
    let login = world.read_key(1);
    world.put(PHP, login, 1, "ann", "second");
    assert_eq!(world.put(PHP, Read::default(), 1, "ann", "basket"), 2);
}

#[test]
fn deleted_visitors_give_way_to_logins() {
    let mut world = World::with(|policy| policy.sessions_max = 1);
    world.run(Command::RaiseLevel(curfew_model::codec::NEWEST_LEVEL));
    world.put(EXPRESS, Read::default(), 1, "", "crawler");
    world.delete_key(1);
    world.wait(2 * MINUTE);
    assert_eq!(world.put(EXPRESS, Read::default(), 2, "ann", "login"), 1);
}

#[test]
fn new_key_at_login_closes_a_revoked_key() {
    let mut world = World::newest();
    world.put(PHP, Read::default(), 1, "", "hidden login");
    world.revoke_key(1);
    let read = world.read_key(1);
    let mut late = world.put_of(PHP, read, 1, "", "late");
    late.facts.has_new_key_at_login = true;
    assert_eq!(world.stored(late), 0);
}
