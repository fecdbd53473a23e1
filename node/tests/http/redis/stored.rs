//! What Curfew extracts from stored sessions, what it reports when data is missing, and where it
//! differs from Redis.

use crate::node::{HttpNode, start_shared};
use crate::redis::{new_key, with_redis};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::sync::OnceLock;
use test_support::redis::{RedisClient, bulk};
use test_support::wait_until;

pub(super) const OK: &str = "+OK\r\n";
pub(super) const NIL: &str = "$-1\r\n";
const FIREFOX: &str = "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0";

pub(super) fn node() -> HttpNode {
    static NODE: OnceLock<HttpNode> = OnceLock::new();
    *NODE.get_or_init(|| start_shared("stored", with_redis))
}

/// An application with a connection to the `redis` listener.
pub(super) struct Shop {
    pub(super) name: &'static str,
    pub(super) key: String,
    pub(super) redis: RedisClient,
}

impl Shop {
    pub(super) fn new(name: &'static str) -> Self {
        let added = node().post("/admin/v1/applications", &json!({"name": name}));
        let key = added.expect(201, "").text_of("/key");
        let redis = node().redis_as(&key);
        Self { name, key, redis }
    }

    /// Stores an Express session with `fields` and returns its key.
    pub(super) fn store(&mut self, members: &Value) -> String {
        let key = new_key();
        assert_eq!(
            self.redis
                .call(&["SET", &key, &express(members), "EX", "3600"]),
            OK
        );
        key
    }

    pub(super) fn revoke(&self, user: &str) -> Value {
        let body = json!({"user_id": user});
        node()
            .ask_as(&self.key, "POST", "/v1/sessions/revoke", Some(&body))
            .expect(200, "")
            .body
    }

    pub(super) fn fields(&self) -> String {
        format!("/admin/v1/applications/{}/fields", self.name)
    }

    pub(super) fn set_fields(&self, fields: &Value) {
        node().post(&self.fields(), fields).expect(200, "");
        wait_until("the sessions are read again", || {
            node().get(&self.fields()).body["stored"]["reading_again"] == false
        });
    }

    pub(super) fn report(&self) -> Value {
        let status = node().get("/admin/v1/cluster").expect(200, "").body;
        let reports = status["stored_sessions"].as_array().unwrap();
        reports
            .iter()
            .find(|it| it["application"] == self.name)
            .unwrap()
            .clone()
    }

    pub(super) fn warns(&self, text: &str) -> bool {
        self.report()["warnings"].to_string().contains(text)
    }

    /// Returns the application's findings called `name`.
    ///
    /// Retries during a reindex, which any test can trigger by changing its fields.
    pub(super) fn findings(&self, name: &str) -> Vec<String> {
        let mut checkup = Value::Null;
        wait_until("the findings are final", || {
            let answer = node().ask_as(&self.key, "GET", "/v1/findings", None);
            checkup = answer.expect(200, "").body;
            !checkup.to_string().contains("is reindexing the sessions")
        });
        let all = checkup["findings"].as_array().unwrap().iter();
        all.filter(|it| it["name"] == name)
            .map(Value::to_string)
            .collect()
    }

    /// Runs each command and asserts that its reply starts with the expected prefix.
    #[track_caller]
    pub(super) fn expect(&mut self, steps: &[(&str, &str)]) {
        for (command, start) in steps {
            let answer = self.redis.say(command);
            assert!(answer.starts_with(start), "{command}: {answer:?}");
        }
    }

    pub(super) fn explain(&self, key: &str) -> Value {
        node()
            .post("/v1/sessions/explain", &json!({"session_token": key}))
            .expect(200, "")
            .body
    }

    pub(super) fn number(&mut self, words: &[&str]) -> i64 {
        self.redis
            .call(words)
            .trim_matches([':', '\r', '\n'])
            .parse()
            .unwrap()
    }

    pub(super) fn import(&self, mut body: Value) -> Value {
        body["application"] = json!(self.name);
        node()
            .post("/admin/v1/sessions/import", &body)
            .expect(200, "")
            .body
    }
}

fn express(members: &Value) -> String {
    format!(
        r#"{{"cookie":{{"originalMaxAge":1,"path":"/"}},{}"#,
        &members.to_string()[1..]
    )
}

fn login(user: &str) -> Value {
    json!({"passport": {"user": user}})
}

#[test]
fn unseen_users_are_reported_proposed_and_found() {
    let mut shop = Shop::new("unseen");
    let members = json!({"userId": "ann-4711", "userAgent": FIREFOX, "ip": "192.0.2.7"});
    let (key, _) = (shop.store(&members), shop.store(&json!({"cart": 1})));
    let missed = shop.revoke("ann-4711");
    assert_eq!(missed["revoked"], 0);
    assert_eq!(
        missed["stored_sessions"][0]["summary"],
        "unseen: 2 sessions, 0 with a user"
    );
    let metrics = node().get("/metrics").text;
    assert!(
        metrics.contains("curfew_stored_sessions{application=\"unseen\"} 2"),
        "{metrics}"
    );

    let shown = node().get(&shop.fields()).expect(200, "");
    assert_eq!(
        shown.body["proposed"],
        json!({"user": ["userId"], "browser": "userAgent", "address": "ip"})
    );
    assert!(!shown.text.contains("ann-4711") && !shown.text.contains("192.0.2.7"));
    let refused = node().post(&shop.fields(), &json!({"user": ["a..b"]}));
    assert_eq!(refused.status, 400, "{}", refused.text);

    let mut other = members.clone();
    other["userId"] = json!("bob");
    let bobs = shop.store(&other);
    let id = shop.explain(&bobs)["session_id"].clone();
    shop.set_fields(&json!({"user": ["userId"], "browser": ["userAgent"], "address": ["ip"]}));
    assert_eq!(shop.explain(&bobs)["session_id"], id);
    let newer = shop.store(&other);
    let devices = node()
        .get("/admin/v1/sessions?user_id=bob")
        .expect(200, "")
        .body;
    for at in 0..2 {
        let device = &devices["sessions"][at];
        assert_eq!(
            [&device["browser"], &device["ip_address"]],
            ["Firefox", "192.0.2.7"]
        );
    }
    assert_eq!(shop.revoke("bob")["revoked"], 2);
    shop.revoke("ann-4711");
    assert_eq!(shop.number(&["EXISTS", &key, &bobs, &newer]), 0);
}

#[test]
fn unreadable_save_hides_no_login() {
    let mut shop = Shop::new("unreadable");
    let key = shop.store(&login("ann"));
    assert_eq!(shop.redis.call(&["SET", &key, "{\"cookie\":"]), OK);
    assert!(shop.warns("cannot read the value or the user of 1 session"));
    assert_eq!(shop.revoke("ann")["revoked"], 1);
    assert_eq!(shop.redis.call(&["SET", &key, "{\"cookie\":"]), OK);
    assert_eq!(shop.redis.call(&["GET", &key]), NIL);
    assert_eq!(shop.explain(&key)["dropped_writes"], 1);
    let metrics = node().get("/metrics").text;
    assert!(metrics.contains("curfew_late_writes_dropped_total{application=\"unreadable\"} 1"));
}

#[test]
fn cleared_field_gives_the_login_back() {
    let mut shop = Shop::new("cleared");
    shop.store(&json!({"passport": {"user": "ann"}, "cart": {"id": 7}}));
    shop.set_fields(&json!({"user": ["cart.id"]}));
    assert_eq!(shop.revoke("ann")["revoked"], 0);
    shop.set_fields(&json!({"user": []}));
    assert_eq!(shop.revoke("ann")["revoked"], 1);
}

#[test]
fn php_stores_again_after_its_own_delete() {
    let (mut shop, key) = (Shop::new("php-cache"), new_key());
    for value in ["page|i:1;", "page|i:2;"] {
        shop.redis.call(&["SET", &key, value]);
        assert_eq!(shop.redis.call(&["GET", &key]), bulk(value));
        assert_eq!(shop.number(&["DEL", &key]), 1);
    }
}

#[test]
fn flush_ends_only_its_own_database() {
    let mut shop = Shop::new("labels");
    let (cached, moved) = (
        shop.store(&json!({"page": 1})),
        shop.store(&json!({"cart": 1})),
    );
    shop.redis.say("SELECT 1");
    let session = shop.store(&json!({"cart": 2}));
    shop.redis
        .call(&["SET", &moved, &express(&json!({"cart": 1})), "EX", "3600"]);
    assert!(shop.warns("databases [0, 1]"));
    assert_eq!(shop.number(&["DBSIZE"]), 3);
    shop.redis.say("SELECT 0");
    assert_eq!(shop.redis.say("FLUSHDB"), OK);
    assert_eq!(
        [&cached, &moved, &session].map(|key| shop.number(&["EXISTS", key])),
        [0, 1, 1]
    );
    assert_eq!(shop.redis.say("FLUSHALL"), OK);
    assert_eq!(shop.number(&["DBSIZE"]), 0);
}

#[test]
fn lifetime_is_given_in_full_or_reported() {
    const DAY: i64 = 86_400;
    let mut shop = Shop::new("lifetimes");
    let (user, guest) = (shop.store(&login("ann")), shop.store(&json!({"cart": 1})));
    for (key, asked, given) in [
        (&user, 30, 30),
        (&guest, 14, 14),
        (&user, 29, 29),
        (&guest, 30, 14),
    ] {
        assert_eq!(shop.report()["cut"], 0);
        assert_eq!(shop.number(&["EXPIRE", key, &(asked * DAY).to_string()]), 1);
        let left = shop.number(&["TTL", key]);
        assert!(
            (given * DAY - 60..=given * DAY).contains(&left),
            "{asked} days: {left}"
        );
    }
    assert!(shop.warns("raise visitor_ttl_seconds") && !shop.warns("session_ttl_max_seconds"));
}

#[test]
fn renamed_login_keeps_its_user() {
    let mut shop = Shop::new("rename");
    let (value, old, new) = (express(&login("ann")), shop.store(&login("ann")), new_key());
    for (from, to) in [(&old, &new), (&new, &old), (&old, &new)] {
        assert_eq!(shop.redis.call(&["RENAME", from, to]), OK);
        assert_eq!(shop.redis.call(&["GET", to]), bulk(&value));
    }
    assert_eq!(shop.revoke("ann")["revoked"], 1);
    shop.redis.call(&["SET", &old, &value]);
    assert_eq!(shop.number(&["EXISTS", &old, &new]), 0);
}

#[test]
fn renewal_that_answers_one_keeps_the_session() {
    let mut shop = Shop::new("last-moment");
    for round in 0..100 {
        let key = new_key();
        shop.redis
            .call(&["SET", &key, "value", "PX", &(round % 8 + 1).to_string()]);
        let renewed = shop.number(&["EXPIRE", &key, "600"]);
        assert_eq!(shop.number(&["EXISTS", &key]), renewed, "round {round}");
    }
}

#[test]
fn long_word_is_refused_at_its_header() {
    let mut shop = Shop::new("headers");
    for (client, error) in [
        (&mut node().anonymous_redis(), "-NOAUTH"),
        (&mut shop.redis, "-ERR the value has 9000000 bytes"),
    ] {
        client.send_raw(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$9000000\r\n");
        assert!(client.read_raw().starts_with(error));
        client.send_raw(&vec![b'x'; 9_000_002]);
        assert_eq!(client.say("QUIT"), OK);
    }
}

#[test]
fn logout_before_the_import_arrives_counts() {
    let mut shop = Shop::new("arriving");
    let keys = [new_key(), new_key(), new_key()];
    let sessions = keys.iter().zip(["ann", "bob", "cid"]).map(|(key, user)| {
        json!({"key": STANDARD.encode(key), "value": STANDARD.encode(express(&login(user))), "ttl_ms": 600_000})
    });
    let body = json!({"sessions": sessions.collect::<Vec<_>>(), "source": "old", "database": 3});
    shop.import(json!({}));
    node()
        .post(
            "/v1/sessions/revoke",
            &json!({"user_id": "ann", "application": "arriving"}),
        )
        .expect(200, "");
    assert_eq!(shop.number(&["DEL", &keys[1]]), 0);
    assert_eq!(
        shop.import(body)["sessions"],
        json!(["revoked", "ended_here", "stored"])
    );
    assert_eq!(shop.report()["databases"], json!([3]));
    for (source, keys, others) in [("old", 1, 0), ("other", 0, 1)] {
        let page = node()
            .get(&format!(
                "/admin/v1/applications/arriving/imported?source={source}"
            ))
            .expect(200, "")
            .body;
        assert_eq!(
            (
                page["keys"].as_array().unwrap().len(),
                &page["of_other_sources"]
            ),
            (keys, &json!(others))
        );
    }
}
