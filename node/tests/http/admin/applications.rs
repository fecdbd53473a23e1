//! Isolation of sessions, users, and audiences between registered applications.

use crate::node::{HttpNode, start_shared, start_with};
use crate::redis::with_redis;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_model::domain::OTHER_USER;
use serde_json::{Value, json};
use std::sync::OnceLock;
use test_support::concurrently;
use test_support::http::HttpResponse;

fn node() -> HttpNode {
    static NODE: OnceLock<HttpNode> = OnceLock::new();
    *NODE.get_or_init(|| start_shared("applications", with_redis))
}

/// A client that uses an application's API key.
struct App(HttpNode, String);

impl App {
    fn add(node: HttpNode, body: &Value) -> Self {
        let added = node.post("/admin/v1/applications", body).expect(201, "");
        Self(node, added.text_of("/key"))
    }

    fn named(name: &str) -> Self {
        Self::add(node(), &json!({"name": name}))
    }

    fn post(&self, path: &str, body: &Value) -> HttpResponse {
        self.0.ask_as(&self.1, "POST", path, Some(body))
    }

    fn get(&self, path: &str) -> HttpResponse {
        self.0.ask_as(&self.1, "GET", path, None)
    }

    fn start(&self, user: &str) -> Value {
        self.post("/v1/sessions", &json!({"user_id": user}))
            .expect(201, "")
            .body
    }

    fn status(&self, session: &Value) -> String {
        let id = session["session"]["session_id"].as_str().unwrap();
        self.get(&format!("/v1/sessions/{id}"))
            .expect(200, "")
            .text_of("/session/status")
    }

    /// Returns the scope, user, and reason of a session's revocation, as this application sees
    /// them.
    fn heard(&self, session: &Value) -> Value {
        let list = self
            .get("/v1/revocations?limit=1000&consistency=strict")
            .expect(200, "")
            .body;
        let mut all = list["revocations"].as_array().unwrap().iter();
        let heard = all.find(|it| it["session_id"] == session["session"]["session_id"]);
        let heard = heard.expect("every application hears every revocation");
        json!([heard["scope"], heard["user_id"], heard["reason"]])
    }
}

fn login(user: &str) -> String {
    json!({"cookie": {"originalMaxAge": 1, "path": "/"}, "passport": {"user": user}}).to_string()
}

#[test]
fn revocation_of_a_user_stays_in_its_application() {
    let (shop, forum) = (App::named("shop-1"), App::named("forum-1"));
    let (in_shop, in_forum) = (shop.start("u1"), forum.start("u1"));
    let body = json!({"user_id": "u1", "reason": "banned"});
    let ended = forum
        .post("/v1/sessions/revoke", &body)
        .expect(200, "")
        .body;
    assert_eq!(ended["applications"], json!({"forum-1": 1}));
    assert_eq!(
        [shop.status(&in_shop), forum.status(&in_forum)],
        ["active", "revoked"]
    );
    assert_eq!(forum.heard(&in_forum), json!(["session", "u1", "banned"]));
    assert_eq!(shop.heard(&in_forum), json!(["session", OTHER_USER, null]));
    let token = json!({"session_token": in_forum["session_token"]});
    shop.post("/v1/sessions/authenticate", &token)
        .expect(401, "session_not_found");
    shop.get("/v1/revocations/export")
        .expect(403, "insufficient_scope");
}

#[test]
fn operator_ends_a_user_in_all_applications() {
    let (shop, forum, blog) = (
        App::named("shop-2"),
        App::named("forum-2"),
        App::named("blog-2"),
    );
    let sessions = [shop.start("u2"), shop.start("u2"), forum.start("u2")];
    let counts = json!({"forum-2": 1, "shop-2": 2});
    for dry_run in [true, false] {
        let body = json!({"user_id": "u2", "reason": "theft", "dry_run": dry_run});
        let ended = node().post("/v1/sessions/revoke", &body).expect(200, "");
        assert_eq!(ended.body["applications"], counts);
    }
    assert_eq!(shop.heard(&sessions[1]), json!(["session", "u2", "theft"]));
    assert_eq!(
        shop.heard(&sessions[2]),
        json!(["session", OTHER_USER, null])
    );
    let of_blog = blog
        .get("/v1/revocations?limit=1000")
        .expect(200, "")
        .body
        .to_string();
    assert!(
        !of_blog.contains("\"u2\"") && !of_blog.contains("theft"),
        "{of_blog}"
    );
    let of_root = node().get("/v1/revocations?limit=1000").body;
    let mut all = of_root["revocations"].as_array().unwrap().iter();
    assert!(all.any(|it| it["scope"] == "user" && it["user_id"] == "u2"));
}

#[test]
fn operator_ends_a_user_in_one_application() {
    let (shop, forum) = (App::named("shop-one"), App::named("forum-one"));
    shop.start("u-one");
    forum.start("u-one");
    node().post("/v1/sessions", &json!({"user_id": "u-one"}));
    let revoke = |application: Option<&str>| {
        let body = json!({"user_id": "u-one", "application": application});
        let ended = node().post("/v1/sessions/revoke", &body).expect(200, "");
        ended.body["applications"].clone()
    };
    let mistyped = json!({"user_id": "u-one", "application": "shop-on"});
    node()
        .post("/v1/sessions/revoke", &mistyped)
        .expect(400, "invalid_field");
    assert_eq!(revoke(Some("shop-one")), json!({"shop-one": 1}));
    assert_eq!(revoke(None), json!({"forum-one": 1, "root": 1}));
}

#[test]
fn names_that_mislead_are_refused() {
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
fn user_with_many_sessions_stays_hidden_too() {
    let node = start_with("applications-many", |_| {}).0;
    let [shop, forum] = ["shop", "forum"].map(|name| App::add(node, &json!({"name": name})));
    let sessions = concurrently(260, |_| shop.start("bot"));
    let own = forum.start("bot");
    let listed = forum
        .get("/v1/users/bot/sessions?limit=1")
        .expect(200, "")
        .body;
    assert_eq!(
        listed["sessions"][0]["session_id"],
        own["session"]["session_id"]
    );
    assert_eq!(listed["next_cursor"], Value::Null);
    let ended = node
        .post("/v1/sessions/revoke", &json!({"user_id": "bot"}))
        .expect(200, "");
    assert_eq!(ended.body["applications"], json!({"forum": 1, "shop": 260}));
    assert_eq!(
        forum.heard(&sessions[259]),
        json!(["session", OTHER_USER, null])
    );
}

#[test]
fn applications_can_share_their_users() {
    let shop = App::named("shop-3");
    let app = App::add(
        node(),
        &json!({"name": "app-3", "shares_users_with": "shop-3"}),
    );
    let (in_shop, in_app) = (shop.start("u3"), app.start("u3"));
    let id = in_shop["session"]["session_id"].as_str().unwrap();
    app.get(&format!("/v1/sessions/{id}"))
        .expect(404, "session_not_found");
    let ended = app
        .post("/v1/sessions/revoke", &json!({"user_id": "u3"}))
        .expect(200, "");
    assert_eq!(ended.body["applications"], json!({"app-3": 1, "shop-3": 1}));
    assert_eq!(shop.heard(&in_app), json!(["session", "u3", null]));
    let unknown = json!({"name": "late-3", "shares_users_with": "nobody"});
    node()
        .post("/admin/v1/applications", &unknown)
        .expect(404, "application_not_found");
}

#[test]
fn limit_per_user_counts_by_application() {
    let node = start_with("applications-limit", |_| {}).0;
    let limit = json!({"sessions_per_user_max": 1});
    node.ask("PATCH", "/admin/v1/policy", Some(&limit))
        .expect(200, "");
    let [shop, forum] = ["shop", "forum"].map(|name| App::add(node, &json!({"name": name})));
    let (common, in_shop, first) = (node.start("7"), shop.start("7"), forum.start("7"));
    forum.start("7");
    assert_eq!(
        [shop.status(&in_shop), forum.status(&first)],
        ["active", "revoked"]
    );
    assert_eq!(
        node.get(&format!("/v1/sessions/{}", common.id))
            .text_of("/session/status"),
        "active"
    );
}

#[test]
fn application_names_only_its_own_audience() {
    let shop = App::add(
        node(),
        &json!({"name": "shop-4", "audience": "https://shop.example"}),
    );
    let forum = App::named("forum-4");
    assert_eq!(
        shop.start("u4")["session"]["audience"],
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
fn earlier_keys_keep_their_rights_and_are_named() {
    let node = start_with("applications-earlier", |_| {}).0;
    let free = node.api_key("shop", &["sessions:read", "sessions:write"]);
    node.api_key("verifier", &["revocations:read"]);
    let bound = json!({"name": "bound", "scopes": ["sessions:write"], "own_sessions": true});
    node.post("/admin/v1/api-keys", &bound).expect(201, "");
    let added = node
        .post("/admin/v1/applications", &json!({"name": "shop"}))
        .expect(201, "");
    let shown = &added.body["application"];
    assert_eq!(shown["api_keys"], json!(["shop-2"]));
    assert_eq!(shown["reached_by"], json!(["shop"]));
    assert_eq!(shown["audience_named_by"], json!(["shop", "bound"]));
    let forum = App::add(node, &json!({"name": "forum"}));
    let session = forum.start("7");
    assert_eq!(App(node, free.key).status(&session), "active");

    let later = |scope| json!({"name": "worker", "application": "shop", "scopes": [scope]});
    node.post("/admin/v1/api-keys", &later("admin:read"))
        .expect(400, "invalid_field");
    let worker = node
        .post("/admin/v1/api-keys", &later("sessions:read"))
        .expect(201, "");
    let listed = App(node, worker.text_of("/key")).get("/v1/users/7/sessions");
    assert_eq!(listed.expect(200, "").body["sessions"], json!([]));
}

#[test]
fn application_is_removed_only_when_unused() {
    let added = node()
        .post("/admin/v1/applications", &json!({"name": "old-5"}))
        .expect(201, "");
    App(node(), added.text_of("/key")).start("u5");
    let remove = || node().ask("DELETE", "/admin/v1/applications/old-5", None);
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
    let key = format!("/admin/v1/api-keys/{}", added.text_of("/api_key/id"));
    node().ask("DELETE", &key, None).expect(200, "");
    remove().expect(200, "");
    node()
        .get("/admin/v1/applications/old-5")
        .expect(404, "application_not_found");
}

#[test]
fn ended_login_counts_only_in_its_application() {
    let [mut shop, mut forum] =
        ["shop-6", "forum-6"].map(|name| node().redis_as(&App::named(name).1));
    // This value has no recognizable framework, so reading the key would allow the user to log in
    // again.
    let value = json!({"_user_id": "u6"}).to_string();
    for (key, value) in [("sess:known-6", &login("u6")), ("unknown-6", &value)] {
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
    let shop = App::named("shop-7");
    node()
        .redis_as(&shop.1)
        .call(&["SET", "sess:seven", &login("u7")]);
    let listed = shop.get("/v1/users/u7/sessions").expect(200, "");
    assert_eq!(listed.body["sessions"][0]["audience"], json!(["shop-7"]));
    let path = format!(
        "/v1/sessions/{}/data",
        listed.text_of("/sessions/0/session_id")
    );
    let put = |user| {
        let key = format!("Bearer {}", shop.1);
        crate::client::send(
            node().api,
            "PUT",
            &path,
            &[("Authorization", &key)],
            login(user).as_bytes(),
        )
    };
    put("admin").expect(409, "conflict");
    put("u7").expect(204, "");
}

#[test]
fn import_leaves_out_the_applications_revoked_user() {
    let (shop, forum) = (App::named("shop-8"), App::named("forum-8"));
    let import = |sessions: &[Value]| {
        let body = json!({"application": "shop-8", "source": "old", "sessions": sessions});
        let imported = node().post("/admin/v1/sessions/import", &body);
        imported.expect(200, "").body["sessions"].take()
    };
    import(&[]);
    for (app, user) in [(&shop, "u8"), (&forum, "v8")] {
        app.post("/v1/sessions/revoke", &json!({"user_id": user}))
            .expect(200, "");
    }
    let sessions = ["u8", "v8"].map(|user| {
        json!({"key": STANDARD.encode(format!("sess:{user}")), "value": STANDARD.encode(login(user))})
    });
    assert_eq!(import(&sessions), json!(["revoked", "stored"]));
}
