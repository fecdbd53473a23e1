//! Keys that an application has declared as non-session keys.

use super::stored_sessions::{NIL, OK, TestApp, node};
use crate::node::ROOT_KEY;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::thread;
use test_support::redis::bulk;
use test_support::wait_until;

fn patterns_request(patterns: &[&str]) -> Value {
    json!({"plain": {"patterns": patterns}})
}

impl TestApp {
    pub(super) fn with_non_session_keys(name: &'static str, patterns: &[&str]) -> Self {
        let app = Self::new(name);
        app.set_fields(&patterns_request(patterns));
        app
    }
}

#[test]
fn revocation_does_not_affect_non_session_keys() {
    let mut app = TestApp::new("accounts");
    let keys = json!({"patterns": ["acc:*"], "exceptions": ["acc:session:*"]});
    app.set_fields(&json!({"user": ["userId"], "plain": keys}));
    let account = "acc:link:0123456789abcdefghij";
    let value = r#"{"userId":"u1"}"#;
    for key in [account, "acc:session:1", "other:acc:1"] {
        assert_eq!(app.redis.call(&["SET", key, value]), OK);
    }
    let token = json!({"session_token": account});
    node()
        .request_as(&app.key, "POST", "/v1/sessions/authenticate", Some(&token))
        .expect(401, "session_not_found");
    assert_eq!(app.revoke("u1")["revoked"], 2);
    app.assert_replies(&[
        ("EXISTS acc:session:1 other:acc:1", ":0"),
        (&format!("TTL {account}"), ":-1"),
        (&format!("GET {account}"), &bulk(value)),
        ("SET other:acc:2 x", OK),
        ("RENAME other:acc:2 acc:2", "-ERR one key is a session key"),
        (
            &format!("RENAME {account} other:acc:3"),
            "-ERR one key is a session key",
        ),
        ("KEYS *acc:*", "*2\r\n"),
        ("DBSIZE", ":2"),
    ]);
    // Each application has a separate namespace for non-session keys.
    let mut other_app = TestApp::with_non_session_keys("accounts-2", &["acc:*"]);
    other_app.assert_replies(&[
        (&format!("GET {account}"), NIL),
        (&format!("SET {account} y NX"), OK),
    ]);
    app.assert_replies(&[(&format!("GET {account}"), &bulk(value))]);
}

#[test]
fn flushdb_deletes_logins_and_non_session_keys() {
    let mut app = TestApp::with_non_session_keys("flushed", &["p:*"]);
    let mut redis = node().redis_as(&app.key);
    let login = app.store(&json!({"passport": {"user": "ada"}}));
    let commands = ["SET p:0 x", "SELECT 1", "SET p:1 x", "FLUSHDB"];
    assert_eq!(commands.map(|command| redis.run(command)), [OK; 4]);
    assert_eq!(redis.run("GET p:1"), NIL);
    assert_eq!(redis.run("SELECT 0"), OK);
    assert_eq!(
        redis.run("MGET p:0 p:1"),
        format!("*2\r\n{}{NIL}", bulk("x"))
    );
    assert_eq!(node().redis_as(ROOT_KEY).run("GET p:0"), NIL);
    let exists = format!("EXISTS {login} p:0");
    app.assert_replies(&[(&exists, ":2"), ("FLUSHDB", OK), (&exists, ":0")]);
}

#[test]
fn quota_rejects_only_writes_that_increase_usage() {
    let mut app = TestApp::with_non_session_keys("quota", &["q:*"]);
    app.set_fields(&json!({"plain_quota_bytes": 1000}));
    app.assert_replies(&[
        ("SET q:1 a", OK),
        ("SET q:2 b", OK),
        ("SET q:3 c", "-OOM the application's non-session keys"),
        ("INCR q:3", "-OOM"),
        ("SET q:1 z", OK),
        ("DEL q:2", ":1"),
        ("INCR q:3", ":1"),
        ("SET quota-session x EX 600", OK),
    ]);
    assert!(app.findings("application_refused")[0].contains("--quota-mib"));
}

#[test]
fn concurrent_increments_are_not_lost() {
    let mut app = TestApp::with_non_session_keys("counter", &["n"]);
    let increment = || {
        let mut redis = node().redis_as(&app.key);
        (0..25).map(|_| redis.run("INCR n")).collect::<Vec<_>>()
    };
    let mut replies: Vec<_> = thread::scope(|scope| {
        let clients: Vec<_> = (0..8).map(|_| scope.spawn(increment)).collect();
        clients
            .into_iter()
            .flat_map(|client| client.join().unwrap())
            .collect()
    });
    replies.sort_unstable();
    replies.dedup();
    assert_eq!(replies.len(), 200);
    app.assert_replies(&[("GET n", &bulk("200"))]);
}

#[test]
fn watch_detects_a_write_to_a_non_session_key() {
    let mut app = TestApp::with_non_session_keys("watcher", &["w"]);
    app.assert_replies(&[
        ("WATCH w", OK),
        ("MULTI", OK),
        ("INCR w", "+QUEUED"),
        ("INCR w", "+QUEUED"),
    ]);
    app.assert_replies(&[("EXEC", "*2\r\n:1\r\n:2\r\n"), ("WATCH w", OK)]);
    assert_eq!(node().redis_as(&app.key).run("INCR w"), ":3\r\n");
    app.assert_replies(&[
        ("MULTI", OK),
        ("DEL w", "+QUEUED"),
        ("EXEC", "*-1"),
        ("GET w", &bulk("3")),
    ]);
}

#[test]
fn changing_patterns_converts_existing_keys() {
    let mut app = TestApp::new("mover");
    app.set_fields(&json!({"user": ["uid"]}));
    let ann = r#"{"uid":"ann"}"#;
    let bob = r#"{"uid":"bob"}"#;
    for (key, value) in [("m:ann", ann), ("m:bob", bob), ("m:none", "{}")] {
        assert_eq!(app.redis.call(&["SET", key, value, "EX", "600"]), OK);
    }
    app.revoke("bob");
    let mut dry_run = patterns_request(&["m:*"]);
    dry_run["dry_run"] = json!(true);
    let plan = node()
        .post(&app.fields_path(), &dry_run)
        .expect(200, "")
        .body;
    assert_eq!(
        plan["keys"]["moves"],
        json!({"to_plain": 2, "logins_to_plain": 1, "to_sessions": 0})
    );
    assert_eq!(app.report()["plain_values"], 0);

    app.set_fields(&patterns_request(&["m:*"]));
    assert_eq!(
        [&app.report()["sessions"], &app.report()["plain_values"]],
        [0, 2]
    );
    assert_eq!(app.revoke("ann")["revoked"], 0);
    app.assert_replies(&[
        ("GET m:ann", &bulk(ann)),
        ("GET m:bob", NIL),
        ("INCR m:none", "-ERR value is not an integer"),
    ]);

    // A late save to a non-session key must not be converted back into a login.
    assert_eq!(app.redis.call(&["SET", "m:bob", bob]), OK);
    app.set_fields(&patterns_request(&[]));
    app.assert_replies(&[
        ("GET m:ann", &bulk(ann)),
        ("GET m:bob", NIL),
        ("GET m:none", &bulk("{}")),
    ]);
    assert_eq!(
        [&app.report()["with_user"], &app.report()["plain_values"]],
        [1, 0]
    );

    app.set_fields(&json!({"plain": {"patterns": ["m:*"]}, "end_logins": true}));
    app.assert_replies(&[("GET m:ann", NIL), ("GET m:none", &bulk("{}"))]);
}

#[test]
fn invalid_patterns_are_rejected() {
    let mut app = TestApp::new("patterns");
    for patterns in [
        &["*"][..],
        &[""],
        &["a:* "],
        &["a:*\r"],
        &["a"; 33],
        &[&"a".repeat(129)],
    ] {
        node()
            .post(&app.fields_path(), &patterns_request(patterns))
            .expect(400, "invalid_field");
    }
    app.assert_replies(&[("SET large:1 x EX 600", OK)]);
    let too_small = json!({"plain": {"patterns": ["large:*"]}, "plain_quota_bytes": 10});
    node()
        .post(&app.fields_path(), &too_small)
        .expect(409, "conflict");
}

#[test]
fn import_does_not_restore_a_consumed_token() {
    let mut app = TestApp::with_non_session_keys("tokens", &["t:*"]);
    let item = |key: &str, value: &str| json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value)});
    let import = |value| json!({"source": "old", "sessions": [item("t:1", value), item("t:2", value), item("t:3", value)]});
    app.import(json!({}));
    app.import(import("old"));
    app.assert_replies(&[("GETDEL t:1", &bulk("old")), ("SET t:2 own", OK)]);
    app.import(import("new"));
    app.assert_replies(&[(
        "MGET t:1 t:2 t:3",
        &format!("*3\r\n{NIL}{}{}", bulk("own"), bulk("new")),
    )]);
    let target = "/admin/v1/applications/tokens/imported?source=old";
    let cursor = node()
        .get(target)
        .expect(200, "")
        .json_string("/next_cursor");
    let page = node()
        .get(&format!("{target}&cursor={cursor}"))
        .expect(200, "")
        .body;
    app.import(json!({"source": "old", "sessions": [], "removed": page["keys"]}));
    app.assert_replies(&[("EXISTS t:3", ":0"), ("EXISTS t:2", ":1")]);
}

#[test]
fn concurrent_hash_increments_are_not_lost() {
    let mut app = TestApp::with_non_session_keys("hash-counter", &["plain-hash", "floats"]);
    for (command, key) in [
        ("HINCRBY", "plain-hash"),
        ("HINCRBY", "session-hash"),
        ("HINCRBYFLOAT", "floats"),
    ] {
        let reply = |sum: u32| match command {
            "HINCRBY" => format!(":{sum}\r\n"),
            _ => bulk(&sum.to_string()),
        };
        let increment = || {
            let mut redis = node().redis_as(&app.key);
            (0..10)
                .map(|_| redis.run(&format!("{command} {key} n 1")))
                .collect::<Vec<_>>()
        };
        let replies: BTreeSet<_> = thread::scope(|scope| {
            let clients: Vec<_> = (0..16).map(|_| scope.spawn(increment)).collect();
            clients
                .into_iter()
                .flat_map(|client| client.join().unwrap())
                .collect()
        });
        assert_eq!(replies, (1..=160).map(reply).collect());
        app.assert_replies(&[(&format!("HGET {key} n"), &bulk("160"))]);
    }
}

#[test]
fn non_session_hash_keeps_its_ttl_type_and_size_limit() {
    let half = "x".repeat(40_000);
    TestApp::with_non_session_keys("plain-hashes", &["?"]).assert_replies(&[
        ("HSET h a 1 b x a 2", ":2"),
        ("EXPIRE h 5999", ":1"),
        ("HSETNX h a 9", ":0"),
        ("HINCRBY h a -5", ":-3"),
        ("HINCRBY h b 1", "-ERR hash value is not an integer"),
        (&format!("HSET h c {half}"), ":1"),
        (&format!("HSET h d {half}"), "-ERR the value has"),
        ("TTL h", ":5"),
        ("HDEL h a a b c d", ":3"),
        ("SET h text NX", OK),
        ("HINCRBY h a 1", "-WRONGTYPE"),
    ]);
}

#[test]
fn value_that_cannot_become_a_session_can_be_deleted() {
    let mut owner = TestApp::new("key-owner");
    let mut other_app = TestApp::with_non_session_keys("stuck", &["contested"]);
    owner.assert_replies(&[("SET contested mine EX 600", OK)]);
    other_app.assert_replies(&[("SET contested ours EX 600", OK)]);
    node()
        .post(&other_app.fields_path(), &patterns_request(&[]))
        .expect(200, "");
    other_app.assert_replies(&[
        ("GET contested", "-NOPERM the key belongs to another"),
        ("DEL contested", ":1"),
    ]);
    wait_until("the conversion finishes", || {
        node().get(&other_app.fields_path()).body["stored"]["reading_again"] == false
    });
    owner.assert_replies(&[("GET contested", &bulk("mine"))]);
}

#[test]
fn float_counters_work_only_on_non_session_keys() {
    let mut app = TestApp::with_non_session_keys("float-counter", &["n", "h"]);
    app.assert_replies(&[
        ("INCRBYFLOAT n 0.1", &bulk("0.1")),
        ("EXPIRE n 3600", ":1"),
        ("INCRBYFLOAT n 0.2", &bulk("0.3")),
        ("PERSIST n", ":1"),
        ("INCRBYFLOAT n -5.3e0", &bulk("-5")),
        ("INCR n", ":-4"),
        ("INCRBYFLOAT n nan", "-ERR value is not a valid float"),
        ("INCRBYFLOAT n 1e308", "$309"),
        ("INCRBYFLOAT n 1e308", "-ERR increment would produce NaN"),
        ("HINCRBYFLOAT h logins 1.0", &bulk("1")),
        ("HSET h name x", ":1"),
        ("HINCRBYFLOAT h name 1", "-ERR hash value is not a float"),
        ("INCRBYFLOAT h 1", "-WRONGTYPE"),
        ("HINCRBYFLOAT n logins 1", "-WRONGTYPE"),
        ("WATCH h", OK),
        ("MULTI", OK),
        ("HINCRBYFLOAT h logins .5", "+QUEUED"),
        ("EXEC", "*1\r\n$3\r\n1.5"),
        ("HGET h logins", &bulk("1.5")),
        (
            "INCRBYFLOAT other 1",
            "-ERR INCRBYFLOAT is not supported on session keys",
        ),
        (
            "HINCRBYFLOAT other f 1",
            "-ERR HINCRBYFLOAT is not supported on session keys",
        ),
    ]);
}
