//! Findings about rejected commands, restored logins, and fields that match nothing.

use super::stored::{NIL, OK, Shop, node};
use crate::redis::new_key;
use serde_json::json;

#[test]
fn each_kind_of_refusal_is_a_finding() {
    let (mut shop, mut other) = (Shop::new("refused"), Shop::new("unaffected"));
    let (foreign, large) = (other.store(&json!({})), "x".repeat(70_000));
    shop.expect(&[
        ("JSON.GET secret-key", "-ERR unknown command"),
        ("SADD members secret-value", "-ERR SADD is not supported"),
        ("INCR hits:secret-user", "-ERR INCR is not supported"),
        ("EVAL return(1) 0", "-ERR this script"),
        (&format!("SET secret-key {large}"), "-ERR the value has"),
        (&format!("GET {foreign}"), "-NOPERM"),
        ("DELEX lock", "-ERR unknown command"),
    ]);
    let found = shop.findings("application_refused");
    let remedies = [
        "--plain PATTERN",
        "disable that feature",
        "session_data_max_bytes=N",
        "a key prefix",
    ];
    assert_eq!(found.len(), remedies.len(), "{found:#?}");
    for (finding, remedy) in found.iter().zip(remedies) {
        assert!(
            finding.contains(remedy) && !finding.contains("secret"),
            "{finding}"
        );
    }
    assert!(found[0].contains("3 Redis commands") && found[0].contains("`hits:`"));
    assert!(
        found[0].contains("SADD") && found[0].contains("JSON.GET"),
        "{}",
        found[0]
    );
    assert!(found[1].contains("Redisson"));
    assert_eq!(other.findings("application_refused"), [""; 0]);
    let status = node().get("/admin/v1/cluster").expect(200, "").body;
    assert!(
        status["findings"]
            .to_string()
            .contains("`refused`: Curfew rejected")
    );

    shop.set_fields(&json!({"plain": {"patterns": ["hits:*"]}}));
    shop.expect(&[("INCR hits:secret-user", ":1")]);
    assert_eq!(shop.findings("application_refused"), [""; 0]);
}

#[test]
fn returning_login_is_reported_until_mended() {
    let (mut shop, key) = (Shop::new("returning"), new_key());
    shop.set_fields(&json!({"user": ["uid"]}));
    let (save, read) = (
        format!(r#"SET {key} {{"uid":"ann"}} EX 600"#),
        format!("GET {key}"),
    );
    shop.expect(&[(&save, OK)]);
    let proposes =
        |shop: &Shop| node().get(&shop.fields()).body["keys"]["proposes_new_key_at_login"].clone();
    assert_eq!(proposes(&shop), true);
    assert_eq!(shop.findings("login_returned"), [""; 0]);
    shop.revoke("ann");
    shop.expect(&[(&read, NIL), (&save, OK), (&read, "$13")]);
    assert_eq!(proposes(&shop), false);
    let explained = shop.explain(&key);
    assert_eq!(explained["returned"], true);
    assert!(shop.findings("login_returned")[0].contains("--new-key-at-login"));
    let audit = node()
        .get("/admin/v1/audit?limit=1000")
        .expect(200, "")
        .body
        .to_string();
    let id = explained["session_id"].as_str().unwrap();
    assert!(
        audit.contains("login_returned") && audit.contains(id),
        "{audit}"
    );

    shop.set_fields(&json!({"new_key_at_login": true}));
    shop.revoke("ann");
    shop.expect(&[(&read, NIL), (&save, OK), (&read, NIL)]);
    assert_eq!(shop.findings("login_returned"), [""; 0]);
    assert_eq!(proposes(&shop), false);
}

#[test]
fn field_without_a_match_is_a_finding() {
    let mut shop = Shop::new("unmatched");
    shop.store(&json!({"userId": 7}));
    shop.set_fields(&json!({"user": ["userId", "adminId"]}));
    let found = shop.findings("field_unmatched");
    assert!(found[0].contains("`adminId`") && !found[0].contains("userId"));
    shop.store(&json!({"adminId": 1}));
    assert_eq!(shop.findings("field_unmatched"), [""; 0]);
}

#[test]
fn findings_about_stored_sessions_end() {
    let mut shop = Shop::new("doubtful");
    shop.store(&json!({"member": 7}));
    assert_eq!(shop.findings("users_not_seen").len(), 1);
    shop.set_fields(&json!({"user": ["member"]}));
    assert_eq!(shop.findings("users_seen").len(), 1);

    let key = new_key();
    shop.expect(&[(&format!("SET {key} Zm9vYmFy EX 600"), OK)]);
    assert_eq!(shop.findings("stored_sessions_doubtful").len(), 1);
    shop.expect(&[(&format!("DEL {key}"), ":1")]);
    assert_eq!(shop.findings("users_seen").len(), 1);
}

#[test]
fn info_has_the_figures_of_a_monitor() {
    let mut shop = Shop::with_plain("monitored", &["p"]);
    let key = shop.store(&json!({}));
    shop.expect(&[
        ("SET p 1", OK),
        (&format!("GET {key}"), "$"),
        ("GET missing", NIL),
    ]);
    let info = shop.redis.say("INFO all");
    let names = [
        "connected_clients:",
        "total_commands_processed:",
        "total_net_input_bytes:",
        "keyspace_hits:",
        "keyspace_misses:",
        "cmdstat_get:calls=",
    ];
    for name in names {
        let figure = info.lines().find_map(|it| it.strip_prefix(name));
        assert!(
            figure.is_some_and(|it| !it.starts_with('0')),
            "{name} in {info}"
        );
    }
    assert!(
        info.contains("db0:keys=2,expires=1,") && info.contains("uptime_in_seconds:"),
        "{info}"
    );
}

#[test]
fn encrypted_login_returns_not_in_silence() {
    let (mut shop, key) = (Shop::new("encrypted"), new_key());
    let (save, delete) = (format!("SET {key} Zm9vYmFy EX 600"), format!("DEL {key}"));
    let lock = [("SET a.lock Zm9v NX EX 200", OK), ("DEL a.lock", ":1")];
    shop.expect(&[lock, lock].concat());
    shop.expect(&[(&save, OK)]);
    assert_eq!(shop.findings("login_returned"), [""; 0]);
    shop.expect(&[(&delete, ":1"), (&save, OK)]);
    assert_eq!(shop.findings("login_returned").len(), 1);

    shop.set_fields(&json!({"new_key_at_login": true}));
    shop.expect(&[
        (&format!("SET {key} YmFy EX 600"), OK),
        (&delete, ":1"),
        (&save, OK),
    ]);
    shop.expect(&[(&format!("GET {key}"), NIL)]);
    shop.expect(&[lock, lock].concat());
}

#[test]
fn long_lock_is_no_encrypted_login() {
    let mut shop = Shop::new("long-lock");
    shop.set_fields(&json!({"new_key_at_login": true}));
    let lock = [
        ("SET long-lock Zm9v NX EX 900", OK),
        ("DEL long-lock", ":1"),
    ];
    shop.expect(&[lock, lock].concat());
}

#[test]
fn wrong_promise_of_new_keys_is_reported() {
    let (mut shop, key) = (Shop::new("old-keys"), new_key());
    shop.set_fields(&json!({"user": ["uid"], "new_key_at_login": true}));
    let save = format!(r#"SET {key} {{"uid":"ann"}} EX 600"#);
    shop.expect(&[(&save, OK)]);
    shop.revoke("ann");
    shop.expect(&[(&save, OK), (&save, OK)]);
    assert_eq!(shop.findings("application_refused"), [""; 0]);
    shop.expect(&[(&save, OK)]);
    assert!(shop.findings("application_refused")[0].contains("--new-key-at-login=false"));
    shop.set_fields(&json!({"new_key_at_login": false}));
    assert_eq!(shop.findings("application_refused"), [""; 0]);
}

#[test]
fn pattern_that_covers_logins_is_a_finding() {
    let (mut shop, key) = (Shop::new("wide"), new_key());
    assert!(
        shop.redis
            .say("INCR rack::attack:7:ann")
            .contains("`rack::attack:`")
    );
    shop.set_fields(&json!({"user": ["uid"], "plain": {"patterns": ["rack:*"]}}));
    shop.expect(&[(r#"SET rack:account {"uid":"ann"}"#, OK)]);
    assert_eq!(shop.findings("logins_are_plain"), [""; 0]);
    let save = format!(r#"SET rack:session:{key} {{"_auth_user_id":"7"}} EX 600"#);
    shop.expect(&[(&save, OK)]);
    assert_eq!(shop.findings("logins_are_plain").len(), 1);
    shop.set_fields(&json!({"plain": {"patterns": ["rack::attack:*"]}}));
    assert_eq!(shop.findings("logins_are_plain"), [""; 0]);
}

#[test]
fn copy_in_a_database_is_a_finding() {
    let (mut shop, key) = (Shop::new("copies"), new_key());
    let save = |engine| {
        format!(r#"SET :1:django.contrib.sessions.{engine}{key} {{"_auth_user_id":"7"}} EX 600"#)
    };
    shop.expect(&[(&save("cache"), OK)]);
    assert_eq!(shop.findings("sessions_copied"), [""; 0]);
    shop.expect(&[(&save("cached_db"), OK)]);
    assert!(shop.findings("sessions_copied")[0].contains("keeps a copy"));
    shop.revoke("7");
    shop.expect(&[(&save("cache"), OK)]);
    assert_eq!(shop.findings("sessions_copied"), [""; 0]);
    shop.expect(&[(&save("cached_db"), OK)]);
    assert!(shop.findings("sessions_copied")[0].contains("restored an ended session"));
}

#[test]
fn logout_by_a_save_is_audited() {
    let (mut shop, key) = (Shop::new("saving-logout"), new_key());
    shop.set_fields(&json!({"user": ["uid"]}));
    shop.expect(&[(&format!(r#"SET {key} {{"uid":"ann"}} EX 600"#), OK)]);
    let target = format!(
        "session_id {}",
        shop.explain(&key)["session_id"].as_str().unwrap()
    );
    shop.expect(&[(&format!(r#"SET {key} {{"cart":1}} EX 600"#), OK)]);
    test_support::wait_until("the audit log has the logout", || {
        node()
            .get("/admin/v1/audit?limit=1000")
            .text
            .contains(&target)
    });
}
