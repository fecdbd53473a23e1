//! A stored session describes its login with the field `curfew`, and no old copy of that field undoes a
//! revocation or a change.

use super::stored_sessions::{NIL, OK, TestApp, node};
use crate::redis::new_key;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_model::domain::Timestamp;
use curfew_platform::clock::Clock;
use serde_json::{Value, json};
use test_support::http::HttpResponse;
use test_support::redis::bulk;

const REFUSED: &str = "-LATESAVE";

/// Returns the field of a new login of ada, who is an administrator of `org`.
fn new_field(org: &str) -> Value {
    let login = json!({"user_id": "ada", "login_id": new_key()});
    in_org(&login, org)
}

fn in_org(field: &Value, org: &str) -> Value {
    let changes = json!({"tags": [format!("org:{org}")], "claims": {"org": org, "role": "admin"}});
    with(field, &changes)
}

fn with(field: &Value, changes: &Value) -> Value {
    let mut field = field.clone();
    for (name, value) in changes.as_object().unwrap() {
        field[name] = value.clone();
    }
    field
}

fn passport(user: &Value, field: &Value) -> String {
    let cookie = json!({"originalMaxAge": null});
    format!(r#"{{"cookie":{cookie},"passport":{{"user":{user}}},"curfew":{field}}}"#)
}

fn now() -> String {
    Timestamp(Clock::system().wall_ms()).to_string()
}

impl TestApp {
    fn set(&mut self, key: &str, value: &str) -> String {
        self.redis.call(&["SET", key, value, "EX", "3600"])
    }

    fn save_field(&mut self, key: &str, field: &Value) -> String {
        self.set(key, &passport(&field["user_id"], field))
    }

    /// Saves the field under a new key, and returns that key.
    #[track_caller]
    fn add_key(&mut self, field: &Value) -> String {
        let key = new_key();
        assert_eq!(self.save_field(&key, field), OK);
        key
    }

    #[track_caller]
    fn assert_refused(&mut self, field: &Value) {
        let key = new_key();
        let reply = self.save_field(&key, field);
        assert!(reply.starts_with(REFUSED), "{reply}");
        assert!(!self.exists(&key));
    }

    fn exists(&mut self, key: &str) -> bool {
        self.call_integer(&["EXISTS", key]) == 1
    }

    fn delete(&mut self, key: &str) {
        assert_eq!(self.call_integer(&["DEL", key]), 1);
    }

    fn post(&self, path: &str, body: &Value) -> HttpResponse {
        node().request_as(
            &self.key,
            "POST",
            &format!("/v1/sessions/{path}"),
            Some(body),
        )
    }

    #[track_caller]
    fn check_key(&self, key: &str) -> Value {
        let response = self.post("authenticate", &json!({"session_token": key}));
        response.expect(200, "").body
    }

    #[track_caller]
    fn jwt(&self, key: &str) -> Value {
        let response = self.check_key(key);
        let payload = response["session_jwt"].as_str().unwrap().split('.').nth(1);
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload.unwrap()).unwrap()).unwrap()
    }

    fn session_id(&self, key: &str) -> Value {
        self.jwt(key)["sid"].clone()
    }

    fn demote(&self, selector: &Value) {
        let change = with(selector, &json!({"claims": {"role": "member"}}));
        self.post("change", &change).expect(200, "");
    }
}

#[test]
fn jwt_follows_the_field_of_its_key() {
    let mut app = TestApp::new("field-follows");
    let factors = json!([{"method": "pwd", "at": now()}]);
    let members =
        json!({"factors": factors, "attributes": {"plan": "pro"}, "idle_timeout_seconds": 900});
    let field = with(&new_field("a"), &members);
    let key = app.add_key(&field);
    let (session, jwt) = (app.check_key(&key)["session"].clone(), app.jwt(&key));
    assert_eq!(
        json!([jwt["sub"], jwt["org"], jwt["amr"]]),
        json!(["ada", "a", ["pwd"]])
    );
    assert_eq!(
        json!([session["tags"], session["attributes"]]),
        json!([["org:a"], {"plan": "pro"}])
    );
    assert!(session["idle_expires_at"].is_string());

    assert_eq!(app.save_field(&key, &in_org(&field, "b")), OK);
    let switched = app.jwt(&key);
    assert_eq!(
        json!([switched["org"], switched["sid"]]),
        json!(["b", jwt["sid"]])
    );
    let feed = node().get("/v1/revocations").body["revocations"].clone();
    let ends_old_jwts =
        |entry: &Value| entry["scope"] == "change" && entry["session_id"] == jwt["sid"];
    assert!(feed.as_array().unwrap().iter().any(ends_old_jwts), "{feed}");

    let path = format!("/v1/sessions/{}", jwt["sid"].as_str().unwrap());
    let update = json!({"tags": ["org:c"]});
    let response = node().request_as(&app.key, "PATCH", &path, Some(&update));
    response.expect(400, "invalid_field");
}

#[test]
fn field_counts_only_for_its_user_and_confirms_a_guess() {
    let mut app = TestApp::new("field-user");
    let key = app.add_key(&new_field("a"));
    let leftover = with(&new_field("a"), &json!({"unknown": 1}));
    assert_eq!(app.set(&key, &passport(&json!("bob"), &leftover)), OK);
    assert_eq!(
        json!([app.jwt(&key)["sub"], app.jwt(&key)["role"]]),
        json!(["bob", null])
    );

    let guessed = app.store(&json!({"userId": 7}));
    assert!(app.check_key(&guessed)["session_jwt"].is_null());
    let field = with(&new_field("a"), &json!({"user_id": 7}));
    let confirmed = app.store(&json!({"userId": 7, "curfew": field.to_string()}));
    assert_eq!(app.jwt(&confirmed)["sub"], "7");
}

#[test]
fn any_session_id_selects_the_whole_login() {
    let mut app = TestApp::new("field-session-id");
    let (field, other_device) = (new_field("a"), app.add_key(&new_field("a")));
    let old = app.add_key(&field);
    let old_id = app.session_id(&old);
    let keys = [app.add_key(&field), app.add_key(&in_org(&field, "b"))];
    app.delete(&old);
    assert_ne!(app.session_id(&keys[0]), old_id);
    let response = app.post("revoke", &json!({"session_id": old_id}));
    assert_eq!(response.expect(200, "").body["revoked"], 2);
    assert!(!app.exists(&keys[0]) && !app.exists(&keys[1]) && app.exists(&other_device));
    app.assert_refused(&in_org(&field, "c"));
}

#[test]
fn exception_keeps_the_whole_login() {
    let mut app = TestApp::new("field-except");
    let (field, other) = (new_field("a"), new_field("a"));
    let (old, other_key) = (app.add_key(&field), app.add_key(&other));
    // Django stores the new key before it deletes the old one.
    let new = app.add_key(&field);
    let selector = json!({"user_id": "ada", "except_session_id": app.session_id(&new)});
    assert_eq!(
        app.post("revoke", &selector).expect(200, "").body["revoked"],
        1
    );
    app.delete(&old);
    app.delete(&new);
    app.add_key(&field);
    assert!(!app.exists(&other_key));
    app.assert_refused(&other);
}

#[test]
fn logout_ends_the_jwts_of_a_key_that_was_left_behind() {
    let mut app = TestApp::new("field-left-behind");
    let field = new_field("a");
    let (left_behind, current) = (app.add_key(&field), app.add_key(&field));
    let jwt = json!({"session_jwt": app.check_key(&left_behind)["session_jwt"]});
    app.post("authenticate", &jwt).expect(200, "");
    assert_eq!(app.set(&current, &passport(&Value::Null, &field)), OK);
    assert_eq!(app.post("authenticate", &jwt).status, 401);
    let renewed = json!({"session_jwt": app.check_key(&left_behind)["session_jwt"]});
    app.post("authenticate", &renewed).expect(200, "");
}

#[test]
fn old_copy_does_not_undo_a_demotion() {
    let mut app = TestApp::new("field-demotion");
    let in_a = new_field("a");
    let key = app.add_key(&in_a);
    assert_eq!(app.save_field(&key, &in_org(&in_a, "b")), OK);
    app.demote(&json!({"tag": "org:a"}));
    assert_eq!(app.jwt(&key)["role"], "admin");
    // A slow page from the previous organization, and then a step-up under a new key.
    assert_eq!(app.save_field(&key, &in_a), OK);
    assert_eq!(app.jwt(&key)["role"], "member");
    app.delete(&key);
    let step_up = json!({"factors": [{"method": "otp", "at": now()}], "claims": {"role": "admin", "theme": 1}});
    let key = app.add_key(&with(&in_a, &step_up));
    assert_eq!(
        json!([app.jwt(&key)["role"], app.jwt(&key)["theme"]]),
        json!(["member", 1])
    );
    // A value that the login has never carried is the application's own change.
    assert_eq!(
        app.save_field(&key, &with(&in_a, &json!({"claims": {"role": "owner"}}))),
        OK
    );
    assert_eq!(app.jwt(&key)["role"], "owner");
    let next_login = app.add_key(&new_field("a"));
    assert_eq!(app.jwt(&next_login)["role"], "admin");
}

#[test]
fn update_of_one_session_changes_its_login() {
    let mut app = TestApp::new("field-update");
    let field = new_field("a");
    let keys = [app.add_key(&field), app.add_key(&field)];
    let path = format!(
        "/v1/sessions/{}",
        app.session_id(&keys[0]).as_str().unwrap()
    );
    let update = json!({"claims": {"role": null}, "idle_timeout_seconds": 900});
    (node().request_as(&app.key, "PATCH", &path, Some(&update))).expect(200, "");
    let later = app.add_key(&field);
    for key in keys.iter().chain([&later]) {
        assert_eq!(
            json!([app.jwt(key)["org"], app.jwt(key)["role"]]),
            json!(["a", null])
        );
        assert!(app.check_key(key)["session"]["idle_expires_at"].is_string());
    }
}

#[test]
fn revocation_refuses_a_known_login_under_any_key() {
    let mut app = TestApp::new("field-revocation");
    let selectors = [
        json!({"user_id": "ada"}),
        json!({"tag": "org:a"}),
        json!({"application": app.name}),
    ];
    for selector in selectors {
        let field = new_field("a");
        let deleted = app.add_key(&field);
        app.delete(&deleted);
        app.post("revoke", &selector).expect(200, "");
        app.assert_refused(&field);
    }
}

#[test]
fn tag_is_judged_at_each_save() {
    let mut app = TestApp::new("field-tag");
    let field = new_field("b");
    let key = app.add_key(&field);
    app.post("revoke", &json!({"tag": "org:a"})).expect(200, "");
    assert!(
        app.save_field(&key, &in_org(&field, "a"))
            .starts_with(REFUSED)
    );
    assert_eq!(app.jwt(&key)["org"], "b");
    app.add_key(&field);
    app.add_key(&new_field("a"));

    // Passport saves the user before the field.
    let bare = app.store(&json!({"passport": {"user": "ada"}}));
    assert!(
        app.save_field(&bare, &in_org(&field, "a"))
            .starts_with(REFUSED)
    );
    assert!(!app.exists(&bare));
}

#[test]
fn impersonation_is_part_of_the_staff_members_login() {
    let mut app = TestApp::new("field-actor");
    let factors = json!([{"method": "pwd", "at": now()}]);
    let staff = with(
        &new_field("a"),
        &json!({"user_id": "sam", "factors": factors}),
    );
    let actor = json!({"user_id": "sam", "reason": "ticket 7"});
    let acting = with(&staff, &json!({"user_id": "ada", "actor": actor}));
    let own = app.add_key(&staff);
    app.delete(&own);
    app.revoke("ada");
    let key = app.add_key(&acting);
    let jwt = app.jwt(&key);
    assert_eq!(
        json!([jwt["sub"], jwt["act"]["sub"]]),
        json!(["ada", "sam"])
    );
    assert!(!jwt["amr"].to_string().contains("pwd"));

    assert_eq!(app.revoke("ada")["revoked"], 1);
    app.assert_refused(&acting);
    app.add_key(&staff);

    let key = app.add_key(&with(&acting, &json!({"user_id": "bob"})));
    assert_eq!(app.revoke("sam")["revoked"], 2);
    assert!(!app.exists(&key));
    app.assert_refused(&staff);
    app.assert_refused(&with(&acting, &json!({"user_id": "eve"})));
}

#[test]
fn invalid_field_is_refused_by_name() {
    let mut app = TestApp::new("field-invalid");
    let field = new_field("a");
    let key = app.add_key(&field);
    for (changes, member) in [
        (json!({"claim": {}}), "claim"),
        (json!({"claims": {"iss": "me"}}), "claims.iss"),
        (json!({"claims": "admin"}), "claims"),
        (json!({"login_id": null}), "login_id"),
        (json!({"login_id": "1"}), "login_id"),
        (json!({"tags": [""]}), "tags"),
        (json!({"factors": [{"method": "pwd"}]}), "factors[0].at"),
        (json!({"actor": {"user_id": "sam"}}), "actor.reason"),
        (json!({"max_age_seconds": 0}), "max_age_seconds"),
        (json!({"login_id": new_key(), "id_token": "x"}), "id_token"),
    ] {
        let reply = app.save_field(&key, &with(&field, &changes));
        assert!(
            reply.starts_with("-LATESAVE") && reply.contains(member),
            "{changes}: {reply}"
        );
        assert_eq!(app.jwt(&key)["role"], "admin");
    }
    let invalid = json!({"user_id": "bob", "login_id": new_key(), "tag": "org:a"});
    assert!(app.save_field(&key, &invalid).starts_with("-LATESAVE"));
    assert!(!app.exists(&key), "the previous user is still logged in");

    let bare = app.store(&json!({"passport": {"user": "bob"}}));
    assert!(app.save_field(&bare, &invalid).starts_with("-LATESAVE"));
    assert!(!app.exists(&bare));
}

#[test]
fn field_works_in_a_hash_and_across_a_rename() {
    let mut app = TestApp::new("field-hash");
    app.set_fields(&json!({"user": ["user"]}));
    let (old, new, field) = (new_key(), new_key(), new_field("a"));
    let command = ["HSET", &old, "user", "ada", "curfew", &field.to_string()];
    assert_eq!(app.call_integer(&command), 2);
    app.demote(&json!({"user_id": "ada"}));
    assert_eq!(app.redis.call(&["RENAME", &old, &new]), OK);
    assert_eq!(app.jwt(&new)["role"], "member");
    let command = ["HSET", &new, "curfew", &new_field("b").to_string()];
    assert_eq!(app.call_integer(&command), 0);
    assert_eq!(
        json!([app.jwt(&new)["org"], app.jwt(&new)["role"]]),
        json!(["b", "admin"])
    );
}

#[test]
fn revoking_staff_ends_the_impersonations_of_known_libraries() {
    let mut app = TestApp::new("field-libraries");
    let hijack = r#"{"_auth_user_id":"1","hijack_history":["2"]}"#;
    let better_auth = r#"{"session":{"userId":"1","impersonatedBy":"2"},"user":{"id":"1"}}"#;
    let own = r#"{"_auth_user_id":"1"}"#;
    let keys = [hijack, better_auth, own].map(|value| {
        let key = new_key();
        assert_eq!(app.set(&key, value), OK);
        key
    });
    assert_eq!(app.jwt(&keys[0])["act"]["sub"], "2");
    assert_eq!(app.revoke("2")["revoked"], 2);
    // Releasing the impersonation begins with this deletion.
    assert!(app.redis.call(&["DEL", &keys[0]]).starts_with(REFUSED));
    // Better Auth would read its database if the key were missing.
    let values = keys.map(|key| app.redis.call(&["GET", &key]));
    assert_eq!(values, [NIL.to_owned(), bulk("0  "), bulk(own)]);
}
