//! The quarantine, which briefly blocks a user from logging in under an ended session's key. Also
//! tests what Curfew records about how an application reuses its session keys.

use super::sessions::{EXPRESS, GORILLA, LastRead, PHP};
use crate::ObservedBehavior;
use crate::tests::*;
use curfew_model::command::{SetFields, SetKeyRules, WriteMetadata};
use curfew_model::domain::SessionWriter;

const QUARANTINE_MS: u64 = 2 * SECOND;

impl TestEnv {
    /// Level 26 has no quarantine by default.
    fn at_level_26() -> Self {
        let mut env = Self::new();
        env.run(Command::RaiseLevel(26));
        env
    }

    fn at_level_27() -> Self {
        let mut env = Self::new();
        env.run(Command::RaiseLevel(27));
        env
    }

    fn with_quarantine(ms: u64) -> Self {
        let mut env = Self::at_newest_level();
        env.set_key_rules(Some(ms), None);
        env
    }

    pub(crate) fn set_key_rules(
        &mut self,
        quarantine_ms: Option<u64>,
        new_key_at_login: Option<bool>,
    ) {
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
    fn save_with_metadata(
        &mut self,
        writer: SessionWriter,
        read: LastRead,
        user: &str,
        metadata: WriteMetadata,
    ) -> &'static str {
        let mut put = self.build_put(writer, read, 1, user, "value");
        put.metadata = WriteMetadata {
            fields_version: self.state.fields_version("shop"),
            ..metadata
        };
        let version = self.apply_put(put);
        self.state.assert_consistent();
        match version {
            0 => self.behavior().dropped.unwrap().reason.name(),
            _ => "stored",
        }
    }

    fn save_as(&mut self, writer: SessionWriter, read: LastRead, user: &str) -> &'static str {
        self.save_with_metadata(writer, read, user, WriteMetadata::default())
    }

    fn read_and_save(&mut self, writer: SessionWriter, user: &str) -> &'static str {
        let read = self.read_key(1);
        self.save_as(writer, read, user)
    }

    fn behavior(&self) -> ObservedBehavior {
        self.state.application_store("shop").unwrap().behavior
    }
}

#[test]
fn only_a_read_after_the_quarantine_reopens_a_key() {
    for writer in [PHP, GORILLA] {
        let mut env = TestEnv::at_newest_level();
        env.read_and_save(writer, "ann");
        env.revoke_user("ann", None);
        env.advance(QUARANTINE_MS - 1);
        let early_read = env.read_key(1);
        assert_eq!(env.save_as(writer, early_read, "ann"), "quarantine");
        env.reload();
        env.advance(MINUTE);
        assert_eq!(env.save_as(writer, early_read, "ann"), "quarantine");
        assert_eq!(env.read_and_save(writer, "ann"), "stored");
        assert_eq!(
            env.behavior().relogin_delay_ms,
            Some(MINUTE + QUARANTINE_MS - 1)
        );
        assert_eq!(env.behavior().dropped.unwrap().count, 2);
    }
}

#[test]
fn reads_of_revoked_key_append_at_most_two_log_entries() {
    let mut env = TestEnv::at_newest_level();
    env.read_and_save(PHP, "ann");
    env.revoke_key(1);
    let before = env.index;
    for _ in 0..50 {
        env.read_key(1);
        env.advance(100);
    }
    assert_eq!(env.index, before + 2);
}

#[test]
fn quarantine_blocks_late_save_after_logout_that_keeps_key() {
    for (mut env, expected) in [
        (TestEnv::at_level_26(), "stored"),
        (TestEnv::at_level_27(), "quarantine"),
        (TestEnv::at_newest_level(), "stored"),
        (TestEnv::with_quarantine(0), "stored"),
        (TestEnv::with_quarantine(QUARANTINE_MS), "quarantine"),
    ] {
        env.read_and_save(EXPRESS, "ann");
        env.read_and_save(EXPRESS, "");
        assert_eq!(env.behavior().logout_keeps_key, Some(true));
        assert_eq!(env.read_and_save(EXPRESS, "ann"), expected);
        env.advance(QUARANTINE_MS);
        assert_eq!(env.read_and_save(EXPRESS, "ann"), "stored");
    }
}

#[test]
fn logout_that_saves_and_then_deletes_does_not_keep_its_key() {
    let mut env = TestEnv::at_newest_level();
    env.read_and_save(EXPRESS, "ann");
    env.read_and_save(EXPRESS, "");
    env.delete_key(1);
    assert_eq!(env.behavior().logout_keeps_key, Some(false));
}

#[test]
fn php_relogin_on_new_connection_succeeds_only_at_newest_level() {
    for (mut env, expected) in [
        (TestEnv::at_level_26(), "not_read"),
        (TestEnv::at_newest_level(), "stored"),
    ] {
        env.read_and_save(PHP, "ann");
        env.read_and_save(PHP, "");
        env.advance(QUARANTINE_MS);
        env.read_key(1);
        assert_eq!(env.save_as(PHP, LastRead::default(), "ann"), expected);
    }
}

#[test]
fn provably_late_saves_stay_blocked_after_the_quarantine() {
    for (writer, reason) in [(PHP, "stale_read"), (EXPRESS, "old_key")] {
        let mut env = TestEnv::at_newest_level();
        env.read_and_save(writer, "ann");
        let stale_read = env.read_key(1);
        env.revoke_key(1);
        env.advance(MINUTE);
        env.read_key(1);
        assert_eq!(env.save_as(writer, stale_read, "ann"), reason);
    }
}

#[test]
fn expired_sessions_and_restored_php_users_skip_quarantine() {
    let mut env = TestEnv::at_newest_level();
    env.read_and_save(GORILLA, "ann");
    env.now = env.state.session_by_token(&token(1)).unwrap().expires_at;
    assert_eq!(env.read_and_save(GORILLA, "ann"), "stored");

    let mut env = TestEnv::at_newest_level();
    for user in ["ann", "", "ann"] {
        assert_eq!(env.read_and_save(PHP, user), "stored");
    }
}

#[test]
fn quarantine_blocks_anonymous_save_only_if_value_is_unchanged() {
    let digest = |value_digest| WriteMetadata {
        value_digest,
        ..WriteMetadata::default()
    };
    for (old, new, expected) in [
        (Some(1), Some(1), "quarantine"),
        (Some(1), Some(2), "stored"),
        (None, None, "stored"),
    ] {
        let mut env = TestEnv::at_newest_level();
        env.save_with_metadata(GORILLA, LastRead::default(), "", digest(old));
        env.revoke_key(1);
        let read = env.read_key(1);
        assert_eq!(
            env.save_with_metadata(GORILLA, read, "", digest(new)),
            expected
        );
    }
}

#[test]
fn turning_new_key_at_login_off_ends_a_lockout() {
    let mut env = TestEnv::at_newest_level();
    let writer = SessionWriter::NewKeyAtLogin;
    env.read_and_save(writer, "ann");
    env.revoke_key(1);
    assert_eq!(env.read_and_save(writer, "ann"), "old_key");
    env.set_key_rules(None, Some(false));
    assert_eq!(env.behavior().dropped, None);
    env.advance(QUARANTINE_MS);
    assert_eq!(env.read_and_save(GORILLA, "ann"), "stored");
}

#[test]
fn remember_me_login_is_flagged_only_after_revocation() {
    for is_revoked in [false, true] {
        let mut env = TestEnv::at_newest_level();
        env.put(EXPRESS, LastRead::default(), 2, "ann", "login");
        if is_revoked {
            let selector = Selector::Token(token(2));
            env.run(Command::Revoke(Revoke {
                selector,
                reason: None,
                revoked_by: "root".to_owned(),
                request_id: None,
            }));
        } else {
            env.delete_key(2);
        }
        let metadata = WriteMetadata {
            is_remembered: true,
            ..WriteMetadata::default()
        };
        env.save_with_metadata(EXPRESS, LastRead::default(), "ann", metadata);
        let counts = env.state.application_stored_counts("shop");
        assert_eq!(
            (counts.remembered, counts.with_revoked_key),
            (1, is_revoked.into())
        );
    }
}

#[test]
fn users_stay_visible_for_a_week_after_the_last_logout() {
    let mut env = TestEnv::at_newest_level();
    env.read_and_save(PHP, "ann");
    env.delete_key(1);
    for (days, is_visible) in [(6, true), (2, false)] {
        env.advance(days * DAY);
        env.delete_expired();
        assert_eq!(env.state.has_visible_users("shop"), is_visible);
    }
}

#[test]
fn nothing_is_recorded_while_a_member_runs_an_earlier_release() {
    let mut env = TestEnv::new();
    env.run(Command::RaiseLevel(22));
    env.put(PHP, LastRead::default(), 1, "ann", "login");
    let key = env.state.session_by_token(&token(1)).unwrap().stored_key;
    assert!(!key.unwrap().metadata.has_new_key);
    env.delete_key(1);
    assert_eq!(env.put(PHP, LastRead::default(), 1, "ann", "late"), 0);
    assert_eq!(env.state.application_store("shop"), None);
    assert!(env.state.rows().all(|(_, value)| value[0] <= 22));
}

#[test]
fn deleting_login_does_not_reset_logout_keeps_key() {
    let mut env = TestEnv::at_newest_level();
    for user in ["ann", "", "bob"] {
        env.read_and_save(EXPRESS, user);
    }
    env.delete_key(1);
    assert_eq!(env.behavior().logout_keeps_key, Some(true));
}

#[test]
fn quarantine_blocks_php_relogin_if_user_path_has_condition() {
    let mut env = TestEnv::with_quarantine(QUARANTINE_MS);
    env.run(Command::SetFields(SetFields {
        application: "shop".to_owned(),
        user: Some(vec!["currentUser if loginOk".to_owned()]),
        browser: None,
        address: None,
        keys: SetKeyRules::default(),
    }));
    let results = ["ann", "", "ann"].map(|user| env.read_and_save(PHP, user));
    assert_eq!(results, ["stored", "stored", "quarantine"]);
}
