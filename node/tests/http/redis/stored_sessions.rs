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
pub(super) struct TestApp {
    pub(super) name: &'static str,
    pub(super) key: String,
    pub(super) redis: RedisClient,
}

impl TestApp {
    pub(super) fn new(name: &'static str) -> Self {
        let response = node().post("/admin/v1/applications", &json!({"name": name}));
        let key = response.expect(201, "").json_string("/key");
        let redis = node().redis_as(&key);
        Self { name, key, redis }
    }

    /// Stores an Express session with `fields` and returns its key.
    pub(super) fn store(&mut self, fields: &Value) -> String {
        let key = new_key();
        assert_eq!(
            self.redis
                .call(&["SET", &key, &express_session(fields), "EX", "3600"]),
            OK
        );
        key
    }

    pub(super) fn revoke(&self, user: &str) -> Value {
        let body = json!({"user_id": user});
        node()
            .request_as(&self.key, "POST", "/v1/sessions/revoke", Some(&body))
            .expect(200, "")
            .body
    }

    pub(super) fn fields_path(&self) -> String {
        format!("/admin/v1/applications/{}/fields", self.name)
    }

    pub(super) fn set_fields(&self, fields: &Value) {
        node().post(&self.fields_path(), fields).expect(200, "");
        wait_until("the reindex finishes", || {
            node().get(&self.fields_path()).body["stored"]["reading_again"] == false
        });
    }

    pub(super) fn report(&self) -> Value {
        let status = node().get("/admin/v1/cluster").expect(200, "").body;
        let reports = status["stored_sessions"].as_array().unwrap();
        reports
            .iter()
            .find(|report| report["application"] == self.name)
            .unwrap()
            .clone()
    }

    pub(super) fn has_warning(&self, text: &str) -> bool {
        self.report()["warnings"].to_string().contains(text)
    }

    /// Returns the application's findings called `name`.
    ///
    /// Retries during a reindex, which any test can trigger by changing its fields.
    pub(super) fn findings(&self, name: &str) -> Vec<String> {
        let mut checkup = Value::Null;
        wait_until("the findings are final", || {
            let response = node().request_as(&self.key, "GET", "/v1/findings", None);
            checkup = response.expect(200, "").body;
            !checkup.to_string().contains("is reindexing the sessions")
        });
        let findings = checkup["findings"].as_array().unwrap().iter();
        findings
            .filter(|finding| finding["name"] == name)
            .map(Value::to_string)
            .collect()
    }

    /// Runs each command and asserts that its reply starts with the expected prefix.
    #[track_caller]
    pub(super) fn assert_replies(&mut self, steps: &[(&str, &str)]) {
        for (command, prefix) in steps {
            let reply = self.redis.run(command);
            assert!(reply.starts_with(prefix), "{command}: {reply:?}");
        }
    }

    pub(super) fn explain(&self, key: &str) -> Value {
        node()
            .post("/v1/sessions/explain", &json!({"session_token": key}))
            .expect(200, "")
            .body
    }

    pub(super) fn call_integer(&mut self, args: &[&str]) -> i64 {
        self.redis
            .call(args)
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

fn express_session(fields: &Value) -> String {
    format!(
        r#"{{"cookie":{{"originalMaxAge":1,"path":"/"}},{}"#,
        &fields.to_string()[1..]
    )
}

fn login(user: &str) -> Value {
    json!({"passport": {"user": user}})
}

#[test]
fn guessed_user_field_is_suggested_and_can_be_configured() {
    let mut app = TestApp::new("unseen");
    let fields = json!({"userId": "ann-4711", "userAgent": FIREFOX, "ip": "192.0.2.7"});
    let key = app.store(&fields);
    let _ = app.store(&json!({"cart": 1}));
    assert_eq!(app.report()["summary"], "unseen: 2 sessions, 1 with a user");
    let metrics = node().get("/metrics").text;
    assert!(
        metrics.contains("curfew_stored_sessions{application=\"unseen\"} 2"),
        "{metrics}"
    );

    let response = node().get(&app.fields_path()).expect(200, "");
    assert_eq!(
        response.body["proposed"],
        json!({"user": ["userId"], "browser": "userAgent", "address": "ip"})
    );
    assert_eq!(response.body["example_users"], json!(["ann-4711"]));
    assert!(!response.text.contains("192.0.2.7"));
    let rejection = node().post(&app.fields_path(), &json!({"user": ["a..b"]}));
    assert_eq!(rejection.status, 400, "{}", rejection.text);

    let mut bob_fields = fields.clone();
    bob_fields["userId"] = json!("bob");
    let bob_key = app.store(&bob_fields);
    let id = app.explain(&bob_key)["session_id"].clone();
    app.set_fields(&json!({"user": ["userId"], "browser": ["userAgent"], "address": ["ip"]}));
    assert_eq!(app.explain(&bob_key)["session_id"], id);
    let newer_key = app.store(&bob_fields);
    let devices = node()
        .get("/admin/v1/sessions?user_id=bob")
        .expect(200, "")
        .body;
    for index in 0..2 {
        let device = &devices["sessions"][index];
        assert_eq!(
            [&device["browser"], &device["ip_address"]],
            ["Firefox", "192.0.2.7"]
        );
    }
    assert_eq!(app.revoke("bob")["revoked"], 2);
    app.revoke("ann-4711");
    assert_eq!(app.call_integer(&["EXISTS", &key, &bob_key, &newer_key]), 0);
}

#[test]
fn session_remains_revocable_after_an_unreadable_save() {
    let mut app = TestApp::new("unreadable");
    let key = app.store(&login("ann"));
    assert_eq!(app.redis.call(&["SET", &key, "{\"cookie\":"]), OK);
    assert!(app.has_warning("cannot read the value or the user of 1 session"));
    assert_eq!(app.revoke("ann")["revoked"], 1);
    assert_eq!(app.redis.call(&["SET", &key, "{\"cookie\":"]), OK);
    assert_eq!(app.redis.call(&["GET", &key]), NIL);
    assert_eq!(app.explain(&key)["dropped_writes"], 1);
    let metrics = node().get("/metrics").text;
    assert!(metrics.contains("curfew_late_writes_dropped_total{application=\"unreadable\"} 1"));
}

#[test]
fn clearing_user_fields_restores_default_detection() {
    let mut app = TestApp::new("cleared");
    app.store(&json!({"passport": {"user": "ann"}, "cart": {"id": 7}}));
    app.set_fields(&json!({"user": ["cart.id"]}));
    assert_eq!(app.revoke("ann")["revoked"], 0);
    app.set_fields(&json!({"user": []}));
    assert_eq!(app.revoke("ann")["revoked"], 1);
}

#[test]
fn php_can_reuse_a_key_after_deleting_it() {
    let mut app = TestApp::new("php-cache");
    let key = new_key();
    for value in ["page|i:1;", "page|i:2;"] {
        app.redis.call(&["SET", &key, value]);
        assert_eq!(app.redis.call(&["GET", &key]), bulk(value));
        assert_eq!(app.call_integer(&["DEL", &key]), 1);
    }
}

#[test]
fn flushdb_affects_only_the_selected_database() {
    let mut app = TestApp::new("labels");
    let cache_key = app.store(&json!({"page": 1}));
    app.redis.run("SELECT 1");
    let session = app.store(&json!({"cart": 2}));
    app.assert_replies(&[
        ("SELECT 0", OK),
        ("FLUSHDB", OK),
        (&format!("EXISTS {cache_key}"), ":0"),
        ("SELECT 1", OK),
        (&format!("EXISTS {session}"), ":1"),
    ]);
    assert_eq!(app.redis.run("FLUSHALL"), OK);
    assert_eq!(app.call_integer(&["DBSIZE"]), 0);
}

#[test]
fn ttl_is_honored_or_reported_as_capped() {
    const DAY: i64 = 86_400;
    let mut app = TestApp::new("lifetimes");
    let user = app.store(&login("ann"));
    let guest = app.store(&json!({"cart": 1}));
    for (key, requested_days, granted_days) in [
        (&user, 30, 30),
        (&guest, 14, 14),
        (&user, 29, 29),
        (&guest, 30, 14),
    ] {
        assert_eq!(app.report()["cut"], 0);
        assert_eq!(
            app.call_integer(&["EXPIRE", key, &(requested_days * DAY).to_string()]),
            1
        );
        let ttl = app.call_integer(&["TTL", key]);
        assert!(
            (granted_days * DAY - 60..=granted_days * DAY).contains(&ttl),
            "{requested_days} days: {ttl}"
        );
    }
    assert!(
        app.has_warning("raise visitor_ttl_seconds") && !app.has_warning("session_ttl_max_seconds")
    );
}

#[test]
fn renamed_login_keeps_its_user() {
    let mut app = TestApp::new("rename");
    let value = express_session(&login("ann"));
    let old = app.store(&login("ann"));
    let new = new_key();
    for (from, to) in [(&old, &new), (&new, &old), (&old, &new)] {
        assert_eq!(app.redis.call(&["RENAME", from, to]), OK);
        assert_eq!(app.redis.call(&["GET", to]), bulk(&value));
    }
    assert_eq!(app.revoke("ann")["revoked"], 1);
    app.redis.call(&["SET", &old, &value]);
    assert_eq!(app.call_integer(&["EXISTS", &old, &new]), 0);
}

#[test]
fn expire_reply_is_accurate_when_racing_with_expiry() {
    let mut app = TestApp::new("last-moment");
    for round in 0..100 {
        let key = new_key();
        app.redis
            .call(&["SET", &key, "value", "PX", &(round % 8 + 1).to_string()]);
        let renewed = app.call_integer(&["EXPIRE", &key, "600"]);
        assert_eq!(
            app.call_integer(&["EXISTS", &key]),
            renewed,
            "round {round}"
        );
    }
}

#[test]
fn oversized_argument_is_rejected_before_it_is_read() {
    let mut app = TestApp::new("headers");
    for (client, error) in [
        // Use another node, because a missing password appears in every application's findings.
        (&mut super::node().anonymous_redis(), "-NOAUTH"),
        (&mut app.redis, "-ERR the value has 9000000 bytes"),
    ] {
        client.send_raw(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$9000000\r\n");
        assert!(client.read_raw().starts_with(error));
        client.send_raw(&vec![b'x'; 9_000_002]);
        assert_eq!(client.run("QUIT"), OK);
    }
}

#[test]
fn import_respects_earlier_logouts() {
    let mut app = TestApp::new("arriving");
    let keys = [new_key(), new_key(), new_key()];
    let sessions = keys.iter().zip(["ann", "bob", "cid"]).map(|(key, user)| {
        json!({"key": STANDARD.encode(key), "value": STANDARD.encode(express_session(&login(user))), "ttl_ms": 600_000})
    });
    let body = json!({"sessions": sessions.collect::<Vec<_>>(), "source": "old", "database": 3});
    app.import(json!({}));
    node()
        .post(
            "/v1/sessions/revoke",
            &json!({"user_id": "ann", "application": "arriving"}),
        )
        .expect(200, "");
    assert_eq!(app.call_integer(&["DEL", &keys[1]]), 0);
    assert_eq!(
        app.import(body)["sessions"],
        json!(["revoked", "ended_here", "stored"])
    );
    assert_eq!(app.report()["databases"], json!([3]));
    for (source, key_count, other_source_count) in [("old", 1, 0), ("other", 0, 1)] {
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
            (key_count, &json!(other_source_count))
        );
    }
}

#[test]
fn tag_field_lets_an_operation_end_stored_logins_for_good() {
    let mut app = TestApp::new("tagged");
    let login = |org: Value| json!({"passport": {"user": "ann"}, "org": org});
    let earlier = app.store(&login(json!(42)));
    app.set_fields(&json!({"tag": ["org=org"]}));
    let [later, switched] = [(); 2].map(|()| app.store(&login(json!("42"))));
    let mut save = |key: &str, org| {
        let value = express_session(&login(org));
        app.redis.call(&["SET", key, &value, "EX", "3600"])
    };
    assert_eq!(save(&switched, json!(43)), OK);

    let body = json!({"tag": "org:42"});
    let response = node().request_as(&app.key, "POST", "/v1/sessions/revoke", Some(&body));
    assert_eq!(response.expect(200, "").body["revoked"], 2);
    for key in [earlier, later] {
        save(&key, json!(42));
        assert_eq!(node().redis_as(&app.key).call(&["GET", &key]), NIL);
    }
    assert_ne!(app.redis.call(&["GET", &switched]), NIL);
    let id = app.explain(&switched)["session_id"].clone();
    let path = format!("/v1/sessions/{}/data", id.as_str().expect("an ID"));
    let value: Value = serde_json::from_str(&express_session(&login(json!(42)))).unwrap();
    let retagged = node().request_as(&app.key, "PUT", &path, Some(&value));
    retagged.expect(409, "conflict");
    let nameless = node().post(&app.fields_path(), &json!({"tag": ["org"]}));
    nameless.expect(400, "invalid_field");
}
