//! Databases, TTLs, and values without a TTL mean what they mean in Redis.

use super::stored_sessions::{NIL, OK, TestApp, node};
use crate::redis::new_key;
use serde_json::json;
use test_support::redis::bulk;

#[test]
fn databases_never_share_a_key() {
    let mut app = TestApp::with_non_session_keys("two-sites", &["hits"]);
    let key = app.store(&json!({"passport": {"user": "ada"}}));
    let login = format!(r#"SET {key} {{"cookie":{{}},"passport":{{"user":"bob"}}}} EX 600"#);
    let read = format!("GET {key}");
    app.assert_replies(&[
        ("SET sites:config zero", OK),
        ("INCR hits", ":1"),
        ("SELECT 1", OK),
        (&read, NIL),
        (&format!("DEL {key} sites:config hits"), ":0"),
        ("KEYS *", "*0"),
        (&login, OK),
        ("SET sites:config one NX", OK),
        ("INCR hits", ":1"),
        ("DBSIZE", ":3"),
        ("SELECT 0", OK),
        ("GET sites:config", &bulk("zero")),
    ]);
    assert!(app.redis.run(&read).contains("ada"));
    let info = app.redis.run("INFO keyspace");
    assert!(
        info.contains("db0:keys=3,") && info.contains("db1:keys=3,"),
        "{info}"
    );

    app.assert_replies(&[
        (&format!("DEL {key}"), ":1"),
        (&read, NIL),
        ("SELECT 1", OK),
    ]);
    assert!(app.redis.run(&read).contains("bob"));
    assert_eq!(app.revoke("bob")["revoked"], 1);
    app.assert_replies(&[(&login, OK), (&read, NIL)]);
}

#[test]
fn key_in_any_database_is_a_session_token() {
    let mut app = TestApp::new("third-database");
    app.assert_replies(&[("SELECT 3", OK)]);
    let key = app.store(&json!({"passport": {"user": "ada"}}));
    assert_eq!(app.explain(&key)["user_id"], "ada");
}

#[test]
fn record_without_a_ttl_is_permanent() {
    let mut app = TestApp::new("permanent");
    app.store(&json!({"passport": {"user": "7"}}));
    let account = r#"{"userId":"7"}"#;
    app.assert_replies(&[
        (&format!("SET p:user:account:1 {account}"), OK),
        ("HSET p:settings theme dark", ":1"),
        ("SET p:user:token:ada link", OK),
    ]);
    assert_eq!(app.revoke("7")["revoked"], 1);
    let everyone = json!({"application": app.name});
    node()
        .post("/v1/sessions/revoke", &everyone)
        .expect(200, "");
    app.assert_replies(&[
        ("GET p:user:account:1", &bulk(account)),
        ("TTL p:user:account:1", ":-1"),
        ("HGET p:settings theme", &bulk("dark")),
        ("TTL p:user:token:ada", ":-1"),
        ("FLUSHDB", OK),
        ("DBSIZE", ":0"),
    ]);
}

#[test]
fn key_stays_one_key_as_it_gains_and_loses_its_ttl() {
    let mut app = TestApp::new("moving-keys");
    app.assert_replies(&[
        ("SET mk a", OK),
        ("SET mk b NX EX 600", NIL),
        ("SET mk c XX EX 600", OK),
        ("TTL mk", ":600"),
        ("SET mk d NX", NIL),
        ("SET mk e KEEPTTL", OK),
        ("TTL mk", ":600"),
        ("SET mk f XX", OK),
        ("TTL mk", ":-1"),
        ("EXPIRE mk 900", ":1"),
        ("TTL mk", ":900"),
        ("PERSIST mk", ":1"),
        ("TTL mk", ":-1"),
        ("SET mk g GET EX 600", &bulk("f")),
        ("SET mk h GET", &bulk("g")),
        ("SET mk2 i EX 600", OK),
        ("RENAMENX mk2 mk", ":0"),
        ("RENAME mk mk2", OK),
        ("GETEX mk2 EX 600", &bulk("h")),
        ("DBSIZE", ":1"),
        ("DEL mk mk2", ":1"),
        ("DBSIZE", ":0"),
    ]);
}

#[test]
fn watch_notices_a_new_record() {
    let mut app = TestApp::new("watched-record");
    app.assert_replies(&[("WATCH wr", OK)]);
    assert_eq!(node().redis_as(&app.key).run("SET wr first"), OK);
    app.assert_replies(&[
        ("MULTI", OK),
        ("SET wr second EX 600", "+QUEUED"),
        ("EXEC", "*-1"),
        ("GET wr", &bulk("first")),
    ]);
}

#[test]
fn full_quota_refuses_only_records() {
    let mut app = TestApp::new("record-quota");
    app.set_fields(&json!({"plain_quota_bytes": 1}));
    app.assert_replies(&[
        ("SET rq a", "-OOM"),
        ("SET rq b EX 600", OK),
        ("PERSIST rq", "-OOM"),
        ("GET rq", &bulk("b")),
        (&format!("SET {} cart|i:1;", new_key()), OK),
    ]);
}

#[test]
fn transactions_stay_in_their_database() {
    let mut app = TestApp::new("watched-database");
    let mut other = node().redis_as(&app.key);
    assert_eq!(other.run("SELECT 3"), OK);
    app.assert_replies(&[("SELECT 3", OK), ("SET wd 1 EX 600", OK), ("WATCH wd", OK)]);
    assert_eq!(other.run("SET wd 2 EX 600"), OK);
    app.assert_replies(&[("MULTI", OK), ("SET wd 3", "+QUEUED"), ("EXEC", "*-1")]);

    app.assert_replies(&[("WATCH both", OK), ("MULTI", OK)]);
    for command in ["SET both three", "SELECT 0", "SET both zero"] {
        app.assert_replies(&[(command, "+QUEUED")]);
    }
    app.assert_replies(&[("EXEC", "*3"), ("GET both", &bulk("zero"))]);
    assert_eq!(other.run("GET both"), bulk("three"));
}

#[test]
fn cache_entries_can_be_deleted_and_refilled() {
    let mut app = TestApp::new("refilled");
    app.store(&json!({"passport": {"user": "7"}}));
    let id = "5d0c7e21a9b34f6880c1";
    for (key, value) in [("plain", "opaque"), ("wishlist", r#"{"userId":7}"#)] {
        let (save, delete) = (
            format!("SET {key}:{id} {value} EX 600"),
            format!("DEL {key}:{id}"),
        );
        app.assert_replies(&[(&save, OK), (&delete, ":1"), (&save, OK), (&delete, ":1")]);
    }
}

#[test]
fn scan_returns_keys_that_gain_or_lose_their_ttl() {
    let mut app = TestApp::new("scanned");
    let keys: Vec<_> = (0..12).map(|number| format!("scanned:{number}")).collect();
    for key in &keys {
        app.redis.call(&["SET", key, "v"]);
    }
    // Each page is followed by a conversion of every key that the scan hasn't returned yet.
    let (mut cursor, mut missing) = ("0".to_owned(), keys);
    for page in 0.. {
        let reply = app
            .redis
            .request_with_retry(&["SCAN", &cursor, "COUNT", "2"])
            .text();
        let words: Vec<_> = reply.split(' ').collect();
        missing.retain(|key| !words.contains(&key.as_str()));
        words[0].clone_into(&mut cursor);
        if cursor == "0" {
            break;
        }
        for key in &missing {
            let change: &[&str] = if page % 2 == 0 {
                &["EXPIRE", key, "600"]
            } else {
                &["PERSIST", key]
            };
            assert_eq!(app.call_integer(change), 1);
        }
    }
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn expire_conditions_see_the_lifetime_that_ttl_reports() {
    let mut app = TestApp::new("policy-ttl");
    let key = new_key();
    let login = r#"{"cookie":{},"passport":{"user":"ada"}}"#;
    for (condition, expected) in [("XX", 1), ("LT", 1), ("GT", 0), ("NX", 1)] {
        assert_eq!(app.redis.call(&["SET", &key, login]), OK);
        assert!(app.call_integer(&["TTL", &key]) > 600);
        assert_eq!(
            app.call_integer(&["EXPIRE", &key, "600", condition]),
            expected,
            "{condition}"
        );
    }
}
