//! Isolation of sessions, users, and audiences between registered applications.

use crate::node::{HttpNode, start_node_with, start_shared};
use crate::redis::with_redis;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_model::domain::REDACTED_USER;
use serde_json::{Value, json};
use std::sync::OnceLock;
use test_support::http::HttpResponse;
use test_support::run_concurrently;

fn node() -> HttpNode {
    static NODE: OnceLock<HttpNode> = OnceLock::new();
    *NODE.get_or_init(|| start_shared("applications", with_redis))
}

/// A client that uses an application's API key.
struct App(HttpNode, String);

impl App {
    fn add(node: HttpNode, body: &Value) -> Self {
        let response = node.post("/admin/v1/applications", body).expect(201, "");
        Self(node, response.json_string("/key"))
    }

    fn with_name(name: &str) -> Self {
        Self::add(node(), &json!({"name": name}))
    }

    fn post(&self, path: &str, body: &Value) -> HttpResponse {
        self.0.request_as(&self.1, "POST", path, Some(body))
    }

    fn get(&self, path: &str) -> HttpResponse {
        self.0.request_as(&self.1, "GET", path, None)
    }

    fn create_session(&self, user: &str) -> Value {
        self.post("/v1/sessions", &json!({"user_id": user}))
            .expect(201, "")
            .body
    }

    fn status(&self, session: &Value) -> String {
        let id = session["session"]["session_id"].as_str().unwrap();
        self.get(&format!("/v1/sessions/{id}"))
            .expect(200, "")
            .json_string("/session/status")
    }

    /// Returns the scope, user, and reason of a session's revocation, as this application sees
    /// them.
    fn feed_entry(&self, session: &Value) -> Value {
        let list = self
            .get("/v1/revocations?limit=1000&consistency=strict")
            .expect(200, "")
            .body;
        let mut revocations = list["revocations"].as_array().unwrap().iter();
        let entry =
            revocations.find(|entry| entry["session_id"] == session["session"]["session_id"]);
        let entry = entry.expect("every application receives every revocation");
        json!([entry["scope"], entry["user_id"], entry["reason"]])
    }
}

fn login_value(user: &str) -> String {
    json!({"cookie": {"originalMaxAge": 1, "path": "/"}, "passport": {"user": user}}).to_string()
}

#[test]
fn user_revocation_is_scoped_to_the_application() {
    let shop = App::with_name("shop-1");
    let forum = App::with_name("forum-1");
    let shop_session = shop.create_session("u1");
    let forum_session = forum.create_session("u1");
    let body = json!({"user_id": "u1", "reason": "banned"});
    let revocation = forum
        .post("/v1/sessions/revoke", &body)
        .expect(200, "")
        .body;
    assert_eq!(revocation["applications"], json!({"forum-1": 1}));
    assert_eq!(
        [shop.status(&shop_session), forum.status(&forum_session)],
        ["active", "revoked"]
    );
    assert_eq!(
        forum.feed_entry(&forum_session),
        json!(["session", "u1", "banned"])
    );
    assert_eq!(
        shop.feed_entry(&forum_session),
        json!(["session", REDACTED_USER, null])
    );
    let token = json!({"session_token": forum_session["session_token"]});
    shop.post("/v1/sessions/authenticate", &token)
        .expect(401, "session_not_found");
    shop.get("/v1/revocations/export")
        .expect(403, "insufficient_scope");
}

#[test]
fn operator_can_revoke_a_user_in_all_applications() {
    let shop = App::with_name("shop-2");
    let forum = App::with_name("forum-2");
    let blog = App::with_name("blog-2");
    let sessions = [
        shop.create_session("u2"),
        shop.create_session("u2"),
        forum.create_session("u2"),
    ];
    let counts = json!({"forum-2": 1, "shop-2": 2});
    for dry_run in [true, false] {
        let body = json!({"user_id": "u2", "all_applications": true, "reason": "theft", "dry_run": dry_run});
        let revocation = node().post("/v1/sessions/revoke", &body).expect(200, "");
        assert_eq!(revocation.body["applications"], counts);
    }
    assert_eq!(
        shop.feed_entry(&sessions[1]),
        json!(["session", "u2", "theft"])
    );
    assert_eq!(
        shop.feed_entry(&sessions[2]),
        json!(["session", REDACTED_USER, null])
    );
    let blog_feed = blog
        .get("/v1/revocations?limit=1000")
        .expect(200, "")
        .body
        .to_string();
    assert!(
        !blog_feed.contains("\"u2\"") && !blog_feed.contains("theft"),
        "{blog_feed}"
    );
    let root_feed = node().get("/v1/revocations?limit=1000").body;
    let mut revocations = root_feed["revocations"].as_array().unwrap().iter();
    assert!(revocations.any(|entry| entry["scope"] == "user" && entry["user_id"] == "u2"));
}

#[test]
fn operator_can_revoke_a_user_in_one_application() {
    let shop = App::with_name("shop-one");
    let forum = App::with_name("forum-one");
    shop.create_session("u-one");
    forum.create_session("u-one");
    node().post("/v1/sessions", &json!({"user_id": "u-one"}));
    let revoke = |application: Option<&str>| {
        let mut body = json!({"user_id": "u-one"});
        if let Some(name) = application {
            body["application"] = json!(name);
        }
        let revocation = node().post("/v1/sessions/revoke", &body).expect(200, "");
        revocation.body["applications"].clone()
    };
    let mistyped = json!({"user_id": "u-one", "application": "shop-on"});
    node()
        .post("/v1/sessions/revoke", &mistyped)
        .expect(400, "invalid_field");
    assert_eq!(revoke(Some("shop-one")), json!({"shop-one": 1}));
    assert_eq!(revoke(Some("root")), json!({"root": 1}));
    assert_eq!(revoke(None), json!({"forum-one": 1}));
}

#[test]
fn misleading_names_are_rejected() {
    for body in [
        json!({"name": " shop", "audience": "spaced"}),
        json!({"name": "shöp"}),
        json!({"name": "spaced", "audience": "shop "}),
    ] {
        node()
            .post("/admin/v1/applications", &body)
            .expect(400, "invalid_field");
    }
}

#[test]
fn user_with_many_sessions_is_hidden_from_other_applications() {
    let node = start_node_with("applications-many", |_| {}).0;
    let [shop, forum] = ["shop", "forum"].map(|name| App::add(node, &json!({"name": name})));
    let sessions = run_concurrently(260, |_| shop.create_session("bot"));
    let forum_session = forum.create_session("bot");
    let list = forum
        .get("/v1/users/bot/sessions?limit=1")
        .expect(200, "")
        .body;
    assert_eq!(
        list["sessions"][0]["session_id"],
        forum_session["session"]["session_id"]
    );
    assert_eq!(list["next_cursor"], Value::Null);
    let revocation = node
        .post(
            "/v1/sessions/revoke",
            &json!({"user_id": "bot", "all_applications": true}),
        )
        .expect(200, "");
    assert_eq!(
        revocation.body["applications"],
        json!({"forum": 1, "shop": 260})
    );
    assert_eq!(
        forum.feed_entry(&sessions[259]),
        json!(["session", REDACTED_USER, null])
    );
}

#[test]
fn applications_can_share_their_users() {
    let shop = App::with_name("shop-3");
    let app = App::add(
        node(),
        &json!({"name": "app-3", "shares_users_with": "shop-3"}),
    );
    let shop_session = shop.create_session("u3");
    let app_session = app.create_session("u3");
    let id = shop_session["session"]["session_id"].as_str().unwrap();
    app.get(&format!("/v1/sessions/{id}"))
        .expect(404, "session_not_found");
    let revocation = app
        .post("/v1/sessions/revoke", &json!({"user_id": "u3"}))
        .expect(200, "");
    assert_eq!(
        revocation.body["applications"],
        json!({"app-3": 1, "shop-3": 1})
    );
    assert_eq!(
        shop.feed_entry(&app_session),
        json!(["session", "u3", null])
    );
    let unknown = json!({"name": "late-3", "shares_users_with": "nobody"});
    node()
        .post("/admin/v1/applications", &unknown)
        .expect(404, "application_not_found");
}

#[test]
fn user_session_limit_applies_per_application() {
    let node = start_node_with("applications-limit", |_| {}).0;
    let limit = json!({"sessions_per_user_max": 1});
    node.request("PATCH", "/admin/v1/policy", Some(&limit))
        .expect(200, "");
    let [shop, forum] = ["shop", "forum"].map(|name| App::add(node, &json!({"name": name})));
    let root_session = node.create_session("7");
    let shop_session = shop.create_session("7");
    let forum_session = forum.create_session("7");
    forum.create_session("7");
    assert_eq!(
        [shop.status(&shop_session), forum.status(&forum_session)],
        ["active", "revoked"]
    );
    assert_eq!(
        node.get(&format!("/v1/sessions/{}", root_session.id))
            .json_string("/session/status"),
        "active"
    );
}

#[test]
fn application_can_use_only_its_own_audience() {
    let shop = App::add(
        node(),
        &json!({"name": "shop-4", "audience": "https://shop.example"}),
    );
    let forum = App::with_name("forum-4");
    assert_eq!(
        shop.create_session("u4")["session"]["audience"],
        json!(["https://shop.example"])
    );
    for audience in [
        json!(["https://shop.example"]),
        json!(["forum-4", "curfew"]),
    ] {
        let body = json!({"user_id": "admin", "audience": audience});
        forum
            .post("/v1/sessions", &body)
            .expect(400, "invalid_field");
    }
    forum
        .post(
            "/v1/sessions",
            &json!({"user_id": "u4", "audience": ["forum-4"]}),
        )
        .expect(201, "");
    for body in [
        json!({"name": "shop-4"}),
        json!({"name": "other-4", "audience": "forum-4"}),
        json!({"name": "curfew"}),
    ] {
        node()
            .post("/admin/v1/applications", &body)
            .expect(409, "conflict");
    }
    node()
        .post("/admin/v1/applications", &json!({"name": "root"}))
        .expect(400, "invalid_field");
}

#[test]
fn existing_keys_keep_access_and_are_reported() {
    let node = start_node_with("applications-earlier", |_| {}).0;
    let unrestricted_key = node.create_api_key("shop", &["sessions:read", "sessions:write"]);
    node.create_api_key("verifier", &["revocations:read"]);
    let restricted_key =
        json!({"name": "bound", "scopes": ["sessions:write"], "own_sessions": true});
    node.post("/admin/v1/api-keys", &restricted_key)
        .expect(201, "");
    let response = node
        .post("/admin/v1/applications", &json!({"name": "shop"}))
        .expect(201, "");
    let application = &response.body["application"];
    assert_eq!(application["api_keys"], json!(["shop-2"]));
    assert_eq!(application["reached_by"], json!(["shop"]));
    assert_eq!(application["audience_named_by"], json!(["shop"]));
    let forum = App::add(node, &json!({"name": "forum"}));
    let session = forum.create_session("7");
    assert_eq!(App(node, unrestricted_key.key).status(&session), "active");

    let key_request = |scope| json!({"name": "worker", "application": "shop", "scopes": [scope]});
    node.post("/admin/v1/api-keys", &key_request("admin:read"))
        .expect(400, "invalid_field");
    let worker = node
        .post("/admin/v1/api-keys", &key_request("sessions:read"))
        .expect(201, "");
    let list = App(node, worker.json_string("/key")).get("/v1/users/7/sessions");
    assert_eq!(list.expect(200, "").body["sessions"], json!([]));
}

#[test]
fn application_is_removed_only_when_unused() {
    let response = node()
        .post("/admin/v1/applications", &json!({"name": "old-5"}))
        .expect(201, "");
    App(node(), response.json_string("/key")).create_session("u5");
    let remove = || node().request("DELETE", "/admin/v1/applications/old-5", None);
    assert!(
        remove()
            .expect(409, "conflict")
            .detail()
            .contains("active sessions (1)")
    );
    node()
        .post("/v1/sessions/revoke", &json!({"application": "old-5"}))
        .expect(200, "");
    assert!(
        remove()
            .expect(409, "conflict")
            .detail()
            .contains("API keys")
    );
    let key = format!("/admin/v1/api-keys/{}", response.json_string("/api_key/id"));
    node().request("DELETE", &key, None).expect(200, "");
    remove().expect(200, "");
    node()
        .get("/admin/v1/applications/old-5")
        .expect(404, "application_not_found");
}

#[test]
fn logout_affects_only_its_own_application() {
    let [mut shop, mut forum] =
        ["shop-6", "forum-6"].map(|name| node().redis_as(&App::with_name(name).1));
    // This value has no recognizable framework, so reading the key would allow the user to log in
    // again.
    let value = json!({"_user_id": "u6"}).to_string();
    for (key, value) in [("sess:known-6", &login_value("u6")), ("unknown-6", &value)] {
        shop.call(&["SET", key, value]);
        assert!(forum.call(&["GET", key]).starts_with("-NOPERM"));
        assert_eq!(shop.call(&["DEL", key]), ":1\r\n");
        assert_eq!(forum.call(&["GET", key]), "$-1\r\n");
        forum.call(&["SET", key, value]);
        assert_eq!(forum.call(&["DEL", key]), ":1\r\n");
        assert_eq!(forum.call(&["GET", key]), "$-1\r\n");
        shop.call(&["SET", key, value]);
        assert_eq!(
            shop.call(&["DEL", key]),
            ":0\r\n",
            "the late save of {key} was dropped"
        );
    }
}

#[test]
fn stored_login_cannot_change_its_user_over_http() {
    let shop = App::with_name("shop-7");
    node()
        .redis_as(&shop.1)
        .call(&["SET", "sess:seven", &login_value("u7")]);
    let list = shop.get("/v1/users/u7/sessions").expect(200, "");
    assert_eq!(list.body["sessions"][0]["audience"], json!(["shop-7"]));
    let path = format!(
        "/v1/sessions/{}/data",
        list.json_string("/sessions/0/session_id")
    );
    let put = |user| {
        let key = format!("Bearer {}", shop.1);
        crate::client::send(
            node().api,
            "PUT",
            &path,
            &[("Authorization", &key)],
            login_value(user).as_bytes(),
        )
    };
    put("admin").expect(409, "conflict");
    put("u7").expect(204, "");
}

#[test]
fn import_skips_users_revoked_in_the_same_application() {
    let shop = App::with_name("shop-8");
    let forum = App::with_name("forum-8");
    let import = |sessions: &[Value]| {
        let body = json!({"application": "shop-8", "source": "old", "sessions": sessions});
        let response = node().post("/admin/v1/sessions/import", &body);
        response.expect(200, "").body["sessions"].take()
    };
    import(&[]);
    for (app, user) in [(&shop, "u8"), (&forum, "v8")] {
        app.post("/v1/sessions/revoke", &json!({"user_id": user}))
            .expect(200, "");
    }
    let sessions = ["u8", "v8"].map(|user| {
        json!({"key": STANDARD.encode(format!("sess:{user}")), "value": STANDARD.encode(login_value(user))})
    });
    assert_eq!(import(&sessions), json!(["revoked", "stored"]));
}
