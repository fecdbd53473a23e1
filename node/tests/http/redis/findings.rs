//! Findings about rejected commands, restored logins, and fields that match nothing.

use super::stored_sessions::{NIL, OK, TestApp, node};
use crate::node::{ROOT_KEY, start_node_with};
use crate::redis::{new_key, with_redis};
use serde_json::json;
use test_support::wait_until;

#[test]
fn each_kind_of_rejection_produces_a_finding() {
    let mut app = TestApp::new("refused");
    let mut other_app = TestApp::new("unaffected");
    let foreign_key = other_app.store(&json!({}));
    let large_value = "x".repeat(70_000);
    app.assert_replies(&[
        ("JSON.GET secret-key", "-ERR unknown command"),
        ("SADD members secret-value", "-ERR SADD is not supported"),
        ("INCR hits:secret-user", "-ERR INCR is not supported"),
        ("EVAL return(1) 0", "-ERR this script"),
        (
            &format!("SET secret-key {large_value}"),
            "-ERR the value has",
        ),
        (&format!("GET {foreign_key}"), "-NOPERM"),
        ("DELEX lock", "-ERR unknown command"),
    ]);
    let findings = app.findings("application_refused");
    let remedies = [
        "--plain PATTERN",
        "disable that feature",
        "session_data_max_bytes=N",
        "a key prefix",
    ];
    assert_eq!(findings.len(), remedies.len(), "{findings:#?}");
    for (finding, remedy) in findings.iter().zip(remedies) {
        assert!(
            finding.contains(remedy) && !finding.contains("secret"),
            "{finding}"
        );
    }
    assert!(findings[0].contains("3 Redis commands") && findings[0].contains("`hits:`"));
    assert!(
        findings[0].contains("SADD") && findings[0].contains("JSON.GET"),
        "{}",
        findings[0]
    );
    assert!(findings[1].contains("Redisson"));
    assert_eq!(other_app.findings("application_refused"), [""; 0]);
    let status = node().get("/admin/v1/cluster").expect(200, "").body;
    assert!(
        status["findings"]
            .to_string()
            .contains("`refused`: Curfew rejected")
    );

    app.set_fields(&json!({"plain": {"patterns": ["hits:*"]}}));
    app.assert_replies(&[("INCR hits:secret-user", ":1")]);
    assert_eq!(app.findings("application_refused"), [""; 0]);
}

#[test]
fn restored_login_is_reported_until_fixed() {
    let mut app = TestApp::new("returning");
    let key = new_key();
    app.set_fields(&json!({"user": ["uid"], "quarantine_ms": 0}));
    let save = format!(r#"SET {key} {{"uid":"ann"}} EX 600"#);
    let read = format!("GET {key}");
    app.assert_replies(&[(&save, OK)]);
    assert_eq!(app.findings("login_returned"), [""; 0]);
    app.revoke("ann");
    app.assert_replies(&[(&read, NIL), (&save, OK), (&read, "$13")]);
    let explanation = app.explain(&key);
    assert_eq!(explanation["returned"], true);
    assert!(app.findings("login_returned")[0].contains("a new session ID at each login"));
    let audit = node()
        .get("/admin/v1/audit?limit=1000")
        .expect(200, "")
        .body
        .to_string();
    let id = explanation["session_id"].as_str().unwrap();
    assert!(
        audit.contains("login_returned") && audit.contains(id),
        "{audit}"
    );

    app.set_fields(&json!({"new_key_at_login": true}));
    app.revoke("ann");
    app.assert_replies(&[(&read, NIL), (&save, OK), (&read, NIL)]);
    assert_eq!(app.findings("login_returned"), [""; 0]);
}

#[test]
fn unmatched_field_is_reported() {
    let mut app = TestApp::new("unmatched");
    app.store(&json!({"userId": 7}));
    app.set_fields(&json!({"user": ["userId", "adminId"]}));
    let findings = app.findings("field_unmatched");
    assert!(findings[0].contains("`adminId`") && !findings[0].contains("userId"));
    app.store(&json!({"adminId": 1}));
    assert_eq!(app.findings("field_unmatched"), [""; 0]);
}

#[test]
fn stored_session_findings_clear_when_resolved() {
    let mut app = TestApp::new("doubtful");
    app.store(&json!({"who": 7}));
    assert_eq!(app.findings("users_not_seen").len(), 1);
    app.set_fields(&json!({"user": ["who"]}));
    assert_eq!(app.findings("users_seen").len(), 1);

    let key = new_key();
    app.assert_replies(&[(&format!("SET {key} Zm9vYmFy EX 600"), OK)]);
    assert_eq!(app.findings("stored_sessions_doubtful").len(), 1);
    app.assert_replies(&[(&format!("DEL {key}"), ":1")]);
    assert_eq!(app.findings("users_seen").len(), 1);
}

#[test]
fn info_includes_monitoring_statistics() {
    let mut app = TestApp::with_non_session_keys("monitored", &["p"]);
    let key = app.store(&json!({}));
    app.assert_replies(&[
        ("SET p 1", OK),
        (&format!("GET {key}"), "$"),
        ("GET missing", NIL),
    ]);
    let info = app.redis.run("INFO all");
    let names = [
        "connected_clients:",
        "total_commands_processed:",
        "total_net_input_bytes:",
        "keyspace_hits:",
        "keyspace_misses:",
        "cmdstat_get:calls=",
    ];
    for name in names {
        let value = info.lines().find_map(|line| line.strip_prefix(name));
        assert!(
            value.is_some_and(|value| !value.starts_with('0')),
            "{name} in {info}"
        );
    }
    assert!(
        info.contains("db0:keys=2,expires=1,") && info.contains("uptime_in_seconds:"),
        "{info}"
    );
}

#[test]
fn encrypted_login_stays_deleted_until_a_configured_quarantine_passes() {
    let mut app = TestApp::new("encrypted");
    app.set_fields(&json!({"quarantine_ms": 2_000}));
    let key = new_key();
    let save = format!("SET {key} {} EX 600", "Zm9v".repeat(30));
    let delete = format!("DEL {key}");
    let lock = [("SET a.lock Zm9v NX EX 200", OK), ("DEL a.lock", ":1")];
    app.assert_replies(&[lock, lock].concat());
    app.assert_replies(&[(&save, OK)]);
    assert_eq!(app.findings("login_returned"), [""; 0]);
    let (read, late_save) = (format!("GET {key}"), save.replace("Zm9v", "YmF6"));
    app.assert_replies(&[(&delete, ":1"), (&read, NIL), (&late_save, "-LATESAVE")]);
    wait_until("the quarantine has passed", || {
        app.redis.run(&read);
        app.redis.run(&save) == OK
    });
    assert_eq!(app.findings("login_returned").len(), 1);

    app.set_fields(&json!({"new_key_at_login": true}));
    app.assert_replies(&[
        (&save.replace("Zm9v", "YmFy"), OK),
        (&delete, ":1"),
        (&save, OK),
    ]);
    app.assert_replies(&[(&format!("GET {key}"), NIL)]);
    app.assert_replies(&[lock, lock].concat());
}

#[test]
fn long_lived_lock_is_not_mistaken_for_a_login() {
    let mut app = TestApp::new("long-lock");
    app.set_fields(&json!({"new_key_at_login": true}));
    let lock = [
        ("SET long-lock Zm9v NX EX 900", OK),
        ("DEL long-lock", ":1"),
    ];
    app.assert_replies(&[lock, lock].concat());
}

#[test]
fn incorrect_new_key_at_login_setting_is_reported() {
    let mut app = TestApp::new("old-keys");
    let key = new_key();
    app.set_fields(&json!({"user": ["uid"], "new_key_at_login": true}));
    let save = format!(r#"SET {key} {{"uid":"ann"}} EX 600"#);
    app.assert_replies(&[(&save, OK)]);
    app.revoke("ann");
    app.assert_replies(&[(&save, OK), (&save, OK)]);
    assert_eq!(app.findings("application_refused"), [""; 0]);
    app.assert_replies(&[(&save, OK)]);
    assert!(app.findings("application_refused")[0].contains("--new-key-at-login=false"));
    app.set_fields(&json!({"new_key_at_login": false}));
    assert_eq!(app.findings("application_refused"), [""; 0]);
}

#[test]
fn non_session_pattern_matching_logins_is_reported() {
    let mut app = TestApp::new("wide");
    let key = new_key();
    assert!(
        app.redis
            .run("INCR rack::attack:7:ann")
            .contains("`rack::attack:`")
    );
    app.set_fields(&json!({"user": ["uid"], "plain": {"patterns": ["rack:*"]}}));
    app.assert_replies(&[(r#"SET rack:account {"uid":"ann"}"#, OK)]);
    assert_eq!(app.findings("logins_are_plain"), [""; 0]);
    let save = format!(r#"SET rack:session:{key} {{"_auth_user_id":"7"}} EX 600"#);
    app.assert_replies(&[(&save, OK)]);
    assert_eq!(app.findings("logins_are_plain").len(), 1);
    app.set_fields(&json!({"plain": {"patterns": ["rack::attack:*"]}}));
    assert_eq!(app.findings("logins_are_plain"), [""; 0]);
}

#[test]
fn save_that_removes_the_user_is_audited_as_logout() {
    let mut app = TestApp::new("saving-logout");
    let key = new_key();
    app.set_fields(&json!({"user": ["uid"]}));
    app.assert_replies(&[(&format!(r#"SET {key} {{"uid":"ann"}} EX 600"#), OK)]);
    let target = format!(
        "session_id {} user_id ann",
        app.explain(&key)["session_id"].as_str().unwrap()
    );
    app.assert_replies(&[(&format!(r#"SET {key} {{"cart":1}} EX 600"#), OK)]);
    test_support::wait_until("the audit log has the logout", || {
        node()
            .get("/admin/v1/audit?limit=1000")
            .text
            .contains(&target)
    });
}

#[test]
fn session_keeps_its_user_when_a_nested_field_becomes_unreadable() {
    let mut app = TestApp::new("opaque-field");
    let key = new_key();
    app.set_fields(&json!({"user": ["data.uid"]}));
    for data in ["uid|i:7;", ":sn:an-unknown-compression"] {
        app.assert_replies(&[(&format!("HMSET {key} data {data}"), OK)]);
    }
    assert_eq!(app.findings("stored_sessions_doubtful").len(), 1);
    assert_eq!(app.revoke("7")["revoked"], 1);
    app.assert_replies(&[(&format!("HGET {key} data"), NIL)]);
}

#[test]
fn session_lock_is_reported_only_if_nobody_can_release_it() {
    let apps = [("releases-lock", "DEL"), ("abandons-lock", "EXISTS")].map(|(name, command)| {
        let mut app = TestApp::with_non_session_keys(name, &["*:lock"]);
        let key = app.store(&json!({"passport": {"user": 7}}));
        if command != "DEL" {
            let scopes = ["sessions:read", "sessions:write"];
            let body = json!({"name": "cannot-delete", "application": name, "scopes": scopes});
            let created = node().post("/admin/v1/api-keys", &body).expect(201, "");
            app.redis = node().redis_as(&created.json_string("/key"));
        }
        app.assert_replies(&[
            (&format!("SET {key}:lock 1 NX EX 300"), OK),
            (&format!("GET {key}"), "$"),
        ]);
        app.revoke("7");
        app.assert_replies(&[
            (&format!("EXPIRE {key} 7200"), ":0"),
            (&format!("{command} {key}:lock"), ":1"),
            ("QUIT", OK),
        ]);
        app
    });
    wait_until("the lock is reported", || {
        apps[1]
            .findings("application_refused")
            .concat()
            .contains("left a session locked")
    });
    assert_eq!(apps[0].findings("application_refused"), [""; 0]);
}

#[test]
fn client_without_a_password_is_reported_but_leaves_the_cluster_healthy() {
    let (node, _stopper) = start_node_with("redis-no-password", with_redis);
    let findings = |key| node.request_as(key, "GET", "/v1/findings", None).text;
    let mut client = node.anonymous_redis();
    for command in ["PING", "AUTH wrong", "GET key"] {
        assert!(client.run(command).starts_with('-'));
    }
    assert!(!findings(ROOT_KEY).contains("without a password"));

    assert!(
        node.anonymous_redis()
            .run("GET private-key")
            .starts_with("-NOAUTH")
    );
    let report = findings(ROOT_KEY);
    assert!(report.contains("without a password sent GET from 127.0.0.1"));
    assert!(!report.contains("private-key"));
    let reader = node.create_api_key("reader", &["sessions:read"]);
    assert!(findings(&reader.key).contains("without a password sent a command at"));
    assert!(
        !node
            .get("/admin/v1/cluster")
            .text
            .contains("application_refused")
    );
}
