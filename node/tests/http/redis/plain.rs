//! Keys that an application has declared as non-session keys.

use super::stored::{NIL, OK, Shop, node};
use crate::node::KEY;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::thread;
use test_support::redis::bulk;
use test_support::wait_until;

fn plain(patterns: &[&str]) -> Value {
    json!({"plain": {"patterns": patterns}})
}

impl Shop {
    pub(super) fn with_plain(name: &'static str, patterns: &[&str]) -> Self {
        let shop = Self::new(name);
        shop.set_fields(&plain(patterns));
        shop
    }
}

#[test]
fn no_revocation_ends_a_plain_value() {
    let mut shop = Shop::new("accounts");
    let keys = json!({"patterns": ["acc:*"], "exceptions": ["acc:session:*"]});
    shop.set_fields(&json!({"user": ["userId"], "plain": keys}));
    let (account, value) = ("acc:link:0123456789abcdefghij", r#"{"userId":"u1"}"#);
    for key in [account, "acc:session:1", "other:acc:1"] {
        assert_eq!(shop.redis.call(&["SET", key, value]), OK);
    }
    let token = json!({"session_token": account});
    node()
        .ask_as(&shop.key, "POST", "/v1/sessions/authenticate", Some(&token))
        .expect(401, "session_not_found");
    assert_eq!(shop.revoke("u1")["revoked"], 2);
    shop.expect(&[
        ("EXISTS acc:session:1 other:acc:1", ":0"),
        ("FLUSHALL", OK),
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
    let mut other = Shop::with_plain("accounts-2", &["acc:*"]);
    other.expect(&[
        (&format!("GET {account}"), NIL),
        (&format!("SET {account} y NX"), OK),
    ]);
    shop.expect(&[(&format!("GET {account}"), &bulk(value))]);
}

#[test]
fn operator_flushes_plain_values_too() {
    let body = json!({"name": "flusher", "application": "flushed", "scopes": ["sessions:read", "sessions:write", "sessions:revoke", "admin:write"]});
    let key = node()
        .post("/admin/v1/api-keys", &body)
        .expect(201, "")
        .text_of("/key");
    node()
        .post("/admin/v1/applications/flushed/fields", &plain(&["p:*"]))
        .expect(200, "");
    let mut redis = node().redis_as(&key);
    let commands = ["SET p:0 x", "SELECT 1", "SET p:1 x", "FLUSHDB"];
    assert_eq!(commands.map(|it| redis.say(it)), [OK; 4]);
    assert_eq!(
        redis.say("MGET p:0 p:1"),
        format!("*2\r\n{}{NIL}", bulk("x"))
    );
    assert_eq!(node().redis_as(KEY).say("GET p:0"), NIL);
}

#[test]
fn quota_refuses_growth_only() {
    let mut shop = Shop::with_plain("quota", &["q:*"]);
    shop.set_fields(&json!({"plain_quota_bytes": 1000}));
    shop.expect(&[
        ("SET q:1 a", OK),
        ("SET q:2 b", OK),
        ("SET q:3 c", "-OOM the application's non-session keys"),
        ("INCR q:3", "-OOM"),
        ("SET q:1 z", OK),
        ("DEL q:2", ":1"),
        ("INCR q:3", ":1"),
        ("SET quota-session x EX 600", OK),
    ]);
    assert!(shop.findings("application_refused")[0].contains("--quota-mib"));
}

#[test]
fn counter_loses_no_count() {
    let mut shop = Shop::with_plain("counter", &["n"]);
    let count = || {
        let mut redis = node().redis_as(&shop.key);
        (0..25).map(|_| redis.say("INCR n")).collect::<Vec<_>>()
    };
    let mut answers: Vec<_> = thread::scope(|scope| {
        let clients: Vec<_> = (0..8).map(|_| scope.spawn(count)).collect();
        clients
            .into_iter()
            .flat_map(|it| it.join().unwrap())
            .collect()
    });
    answers.sort_unstable();
    answers.dedup();
    assert_eq!(answers.len(), 200);
    shop.expect(&[("GET n", &bulk("200"))]);
}

#[test]
fn watch_sees_a_plain_write() {
    let mut shop = Shop::with_plain("watcher", &["w"]);
    shop.expect(&[
        ("WATCH w", OK),
        ("MULTI", OK),
        ("INCR w", "+QUEUED"),
        ("INCR w", "+QUEUED"),
    ]);
    shop.expect(&[("EXEC", "*2\r\n:1\r\n:2\r\n"), ("WATCH w", OK)]);
    assert_eq!(node().redis_as(&shop.key).say("INCR w"), ":3\r\n");
    shop.expect(&[
        ("MULTI", OK),
        ("DEL w", "+QUEUED"),
        ("EXEC", "*-1"),
        ("GET w", &bulk("3")),
    ]);
}

#[test]
fn new_patterns_move_what_is_stored() {
    let mut shop = Shop::new("mover");
    shop.set_fields(&json!({"user": ["uid"]}));
    let (ann, bob) = (r#"{"uid":"ann"}"#, r#"{"uid":"bob"}"#);
    for (key, value) in [("m:ann", ann), ("m:bob", bob), ("m:none", "{}")] {
        assert_eq!(shop.redis.call(&["SET", key, value]), OK);
    }
    assert_eq!(shop.findings("values_will_end").len(), 1);
    shop.revoke("bob");
    let mut trial = plain(&["m:*"]);
    trial["dry_run"] = json!(true);
    let planned = node().post(&shop.fields(), &trial).expect(200, "").body;
    assert_eq!(
        planned["keys"]["moves"],
        json!({"to_plain": 2, "logins_to_plain": 1, "to_sessions": 0})
    );
    assert_eq!(shop.report()["plain_values"], 0);

    shop.set_fields(&plain(&["m:*"]));
    assert_eq!(
        [&shop.report()["sessions"], &shop.report()["plain_values"]],
        [0, 2]
    );
    assert_eq!(shop.findings("values_will_end"), [""; 0]);
    assert_eq!(shop.revoke("ann")["revoked"], 0);
    shop.expect(&[
        ("GET m:ann", &bulk(ann)),
        ("GET m:bob", NIL),
        ("TTL m:none", ":-1"),
    ]);

    // A late save to a non-session key must not be converted back into a login.
    assert_eq!(shop.redis.call(&["SET", "m:bob", bob]), OK);
    shop.set_fields(&plain(&[]));
    shop.expect(&[
        ("GET m:ann", &bulk(ann)),
        ("GET m:bob", NIL),
        ("GET m:none", &bulk("{}")),
    ]);
    assert_eq!(
        [&shop.report()["with_user"], &shop.report()["plain_values"]],
        [1, 0]
    );

    shop.set_fields(&json!({"plain": {"patterns": ["m:*"]}, "end_logins": true}));
    shop.expect(&[("GET m:ann", NIL), ("GET m:none", &bulk("{}"))]);
}

#[test]
fn wrong_patterns_are_refused() {
    let mut shop = Shop::new("patterns");
    for patterns in [
        &["*"][..],
        &[""],
        &["a:* "],
        &["a:*\r"],
        &["a"; 33],
        &[&"a".repeat(129)],
    ] {
        node()
            .post(&shop.fields(), &plain(patterns))
            .expect(400, "invalid_field");
    }
    shop.expect(&[("SET large:1 x", OK)]);
    let too_small = json!({"plain": {"patterns": ["large:*"]}, "plain_quota_bytes": 10});
    node()
        .post(&shop.fields(), &too_small)
        .expect(409, "conflict");
}

#[test]
fn import_brings_no_used_token_back() {
    let mut shop = Shop::with_plain("tokens", &["t:*"]);
    let item = |key: &str, value: &str| json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value)});
    let import = |value| json!({"source": "old", "sessions": [item("t:1", value), item("t:2", value), item("t:3", value)]});
    shop.import(json!({}));
    shop.import(import("old"));
    shop.expect(&[("GETDEL t:1", &bulk("old")), ("SET t:2 own", OK)]);
    shop.import(import("new"));
    shop.expect(&[(
        "MGET t:1 t:2 t:3",
        &format!("*3\r\n{NIL}{}{}", bulk("own"), bulk("new")),
    )]);
    let target = "/admin/v1/applications/tokens/imported?source=old";
    let cursor = node().get(target).expect(200, "").text_of("/next_cursor");
    let page = node()
        .get(&format!("{target}&cursor={cursor}"))
        .expect(200, "")
        .body;
    shop.import(json!({"source": "old", "sessions": [], "removed": page["keys"]}));
    shop.expect(&[("EXISTS t:3", ":0"), ("EXISTS t:2", ":1")]);
}

#[test]
fn concurrent_hash_increments_lose_no_count() {
    let mut shop = Shop::with_plain("hash-counter", &["plain-hash"]);
    for key in ["plain-hash", "session-hash"] {
        let count = || {
            let mut redis = node().redis_as(&shop.key);
            (0..10)
                .map(|_| redis.say(&format!("HINCRBY {key} n 1")))
                .collect::<Vec<_>>()
        };
        let replies: BTreeSet<_> = thread::scope(|scope| {
            let clients: Vec<_> = (0..16).map(|_| scope.spawn(count)).collect();
            clients
                .into_iter()
                .flat_map(|client| client.join().unwrap())
                .collect()
        });
        assert_eq!(
            replies,
            (1..=160).map(|sum| format!(":{sum}\r\n")).collect()
        );
        shop.expect(&[(&format!("HGET {key} n"), &bulk("160"))]);
    }
}

#[test]
fn non_session_hash_keeps_its_ttl_type_and_size_limit() {
    let half = "x".repeat(40_000);
    Shop::with_plain("plain-hashes", &["?"]).expect(&[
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
    let (mut owner, mut stuck) = (
        Shop::new("key-owner"),
        Shop::with_plain("stuck", &["contested"]),
    );
    owner.expect(&[("SET contested mine", OK)]);
    stuck.expect(&[("SET contested ours", OK)]);
    node().post(&stuck.fields(), &plain(&[])).expect(200, "");
    stuck.expect(&[
        ("GET contested", "-NOPERM the key belongs to another"),
        ("DEL contested", ":1"),
    ]);
    wait_until("the conversion finishes", || {
        node().get(&stuck.fields()).body["stored"]["reading_again"] == false
    });
    owner.expect(&[("GET contested", &bulk("mine"))]);
}
