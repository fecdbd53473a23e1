//! Key quarantine after a session ends, and the tracking of application behavior.

use super::own_keys::{EXPRESS, GORILLA, PHP, Read};
use crate::Behavior;
use crate::tests::*;
use curfew_model::command::{SetFields, SetKeyRules, WriteFacts};
use curfew_model::domain::SessionWriter;

const QUARANTINE: u64 = 2 * SECOND;

impl World {
    fn with_quarantine() -> Self {
        let mut world = Self::newest();
        world.protect(Some(QUARANTINE), None);
        world
    }

    fn protect(&mut self, quarantine_ms: Option<u64>, new_key_at_login: Option<bool>) {
        self.run(Command::SetFields(SetFields {
            application: "shop".to_owned(),
            user: None,
            browser: None,
            address: None,
            keys: SetKeyRules {
                quarantine_ms,
                new_key_at_login,
                ..SetKeyRules::default()
            },
        }));
    }

    /// Saves under key 1, and returns `stored` or the reason why the save was dropped.
    fn save_with(
        &mut self,
        writer: SessionWriter,
        read: Read,
        user: &str,
        facts: WriteFacts,
    ) -> &'static str {
        let mut put = self.put_of(writer, read, 1, user, "value");
        put.facts = WriteFacts {
            fields_version: self.state.fields_version("shop"),
            ..facts
        };
        let version = self.stored(put);
        self.state.assert_consistent();
        match version {
            0 => self.behavior().dropped.unwrap().reason.name(),
            _ => "stored",
        }
    }

    fn save_as(&mut self, writer: SessionWriter, read: Read, user: &str) -> &'static str {
        self.save_with(writer, read, user, WriteFacts::default())
    }

    fn read_and_save(&mut self, writer: SessionWriter, user: &str) -> &'static str {
        let read = self.read_key(1);
        self.save_as(writer, read, user)
    }

    fn behavior(&self) -> Behavior {
        self.state.store_of("shop").unwrap().behavior
    }
}

#[test]
fn only_a_read_after_the_quarantine_reopens_a_key() {
    for writer in [PHP, GORILLA] {
        let mut world = World::with_quarantine();
        world.read_and_save(writer, "ann");
        world.revoke_user("ann", None);
        world.wait(QUARANTINE - 1);
        let early = world.read_key(1);
        assert_eq!(world.save_as(writer, early, "ann"), "quarantine");
        world.reload();
        world.wait(MINUTE);
        assert_eq!(world.save_as(writer, early, "ann"), "quarantine");
        assert_eq!(world.read_and_save(writer, "ann"), "stored");
        assert_eq!(
            world.behavior().returned_after_ms,
            Some(MINUTE + QUARANTINE - 1)
        );
        assert_eq!(world.behavior().dropped.unwrap().count, 2);
    }
}

#[test]
fn tombstone_costs_at_most_two_read_entries() {
    let mut world = World::with_quarantine();
    world.read_and_save(PHP, "ann");
    world.revoke_key(1);
    let before = world.index;
    for _ in 0..50 {
        world.read_key(1);
        world.wait(100);
    }
    assert_eq!(world.index, before + 2);
}

#[test]
fn logout_that_keeps_its_key_needs_the_quarantine() {
    for (mut world, expected) in [
        (World::newest(), "stored"),
        (World::with_quarantine(), "quarantine"),
    ] {
        world.read_and_save(EXPRESS, "ann");
        world.read_and_save(EXPRESS, "");
        assert_eq!(world.behavior().logout_keeps_key, Some(true));
        assert_eq!(world.read_and_save(EXPRESS, "ann"), expected);
        world.wait(QUARANTINE);
        assert_eq!(world.read_and_save(EXPRESS, "ann"), "stored");
    }
}

#[test]
fn logout_that_saves_and_then_deletes_does_not_keep_its_key() {
    let mut world = World::newest();
    world.read_and_save(EXPRESS, "ann");
    world.read_and_save(EXPRESS, "");
    world.delete_key(1);
    assert_eq!(world.behavior().logout_keeps_key, Some(false));
}

#[test]
fn php_login_on_a_new_connection_needs_the_quarantine() {
    for (mut world, expected) in [
        (World::newest(), "not_read"),
        (World::with_quarantine(), "stored"),
    ] {
        world.read_and_save(PHP, "ann");
        world.read_and_save(PHP, "");
        world.wait(QUARANTINE);
        world.read_key(1);
        assert_eq!(world.save_as(PHP, Read::default(), "ann"), expected);
    }
}

#[test]
fn provably_late_saves_stay_blocked_after_the_quarantine() {
    for (writer, reason) in [(PHP, "stale_read"), (EXPRESS, "old_key")] {
        let mut world = World::with_quarantine();
        world.read_and_save(writer, "ann");
        let slow = world.read_key(1);
        world.revoke_key(1);
        world.wait(MINUTE);
        world.read_key(1);
        assert_eq!(world.save_as(writer, slow, "ann"), reason);
    }
}

#[test]
fn expiry_and_a_restored_php_user_have_no_quarantine() {
    let mut world = World::with_quarantine();
    world.read_and_save(GORILLA, "ann");
    world.now = world.state.session_by_token(&token(1)).unwrap().expires_at;
    assert_eq!(world.read_and_save(GORILLA, "ann"), "stored");

    let mut world = World::with_quarantine();
    for user in ["ann", "", "ann"] {
        assert_eq!(world.read_and_save(PHP, user), "stored");
    }
}

#[test]
fn anonymous_key_is_quarantined_only_against_its_old_value() {
    let digest = |value_digest| WriteFacts {
        value_digest,
        ..WriteFacts::default()
    };
    for (old, new, expected) in [
        (Some(1), Some(1), "quarantine"),
        (Some(1), Some(2), "stored"),
        (None, None, "stored"),
    ] {
        let mut world = World::with_quarantine();
        world.save_with(GORILLA, Read::default(), "", digest(old));
        world.revoke_key(1);
        let read = world.read_key(1);
        assert_eq!(world.save_with(GORILLA, read, "", digest(new)), expected);
    }
}

#[test]
fn turning_new_key_at_login_off_ends_a_lockout() {
    let (mut world, promised) = (World::newest(), SessionWriter::NewKeyAtLogin(()));
    world.read_and_save(promised, "ann");
    world.revoke_key(1);
    assert_eq!(world.read_and_save(promised, "ann"), "old_key");
    world.protect(None, Some(false));
    assert_eq!(world.behavior().dropped, None);
    assert_eq!(world.read_and_save(GORILLA, "ann"), "stored");
}

#[test]
fn remembered_login_returns_only_after_a_revocation() {
    for is_revoked in [false, true] {
        let mut world = World::newest();
        world.put(EXPRESS, Read::default(), 2, "ann", "login");
        if is_revoked {
            let selector = Selector::Token(token(2));
            world.run(Command::Revoke(Revoke {
                selector,
                reason: None,
                by: "root".to_owned(),
            }));
        } else {
            world.delete_key(2);
        }
        let remembered = WriteFacts {
            is_remembered: true,
            ..WriteFacts::default()
        };
        world.save_with(EXPRESS, Read::default(), "ann", remembered);
        let counts = world.state.stored_in("shop");
        assert_eq!((counts.remembered, counts.returned), (1, is_revoked.into()));
    }
}

#[test]
fn users_stay_visible_for_a_week_after_the_last_logout() {
    let mut world = World::newest();
    world.read_and_save(PHP, "ann");
    world.delete_key(1);
    for (days, is_visible) in [(6, true), (2, false)] {
        world.wait(days * DAY);
        world.trim();
        assert_eq!(world.state.has_visible_users("shop"), is_visible);
    }
}

#[test]
fn nothing_is_recorded_while_a_member_runs_an_earlier_release() {
    let mut world = World::new();
    world.run(Command::RaiseLevel(22));
    world.put(PHP, Read::default(), 1, "ann", "login");
    assert_eq!(world.state.stored_in("shop").with_new_key, 0);
    world.delete_key(1);
    assert_eq!(world.put(PHP, Read::default(), 1, "ann", "late"), 0);
    assert_eq!(world.state.store_of("shop"), None);
    assert!(world.state.rows().all(|(_, value)| value[0] <= 22));
}

#[test]
fn deleted_login_does_not_hide_a_logout_that_kept_its_key() {
    let mut world = World::newest();
    for user in ["ann", "", "bob"] {
        world.read_and_save(EXPRESS, user);
    }
    world.delete_key(1);
    assert_eq!(world.behavior().logout_keeps_key, Some(true));
}

#[test]
fn php_user_with_a_condition_cannot_be_restored_during_the_quarantine() {
    let mut world = World::with_quarantine();
    world.run(Command::SetFields(SetFields {
        application: "shop".to_owned(),
        user: Some(vec!["currentUser if loginOk".to_owned()]),
        browser: None,
        address: None,
        keys: SetKeyRules::default(),
    }));
    let results = ["ann", "", "ann"].map(|user| world.read_and_save(PHP, user));
    assert_eq!(results, ["stored", "stored", "quarantine"]);
}
