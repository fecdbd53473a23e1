//! With default settings, a revocation finds ordinary logins, or it fails.

use super::stored_sessions::{NIL, OK, TestApp, node};
use crate::redis::new_key;
use serde_json::{Value, json};
use test_support::wait_until;

impl TestApp {
    fn authenticate(&self, key: &str) -> Value {
        let body = json!({"session_token": key});
        let path = "/v1/sessions/authenticate";
        (node().request_as(&self.key, "POST", path, Some(&body)))
            .expect(200, "")
            .body
    }

    /// Retries during a reindex, which any test can trigger by changing its fields.
    fn revoke_tag(&self, tag: &str, status: u16) -> Value {
        let body = json!({"tag": tag});
        let mut result = (0, Value::Null);
        wait_until("the reindex finishes", || {
            let response = node().request_as(&self.key, "POST", "/v1/sessions/revoke", Some(&body));
            result = (response.status, response.body);
            result.0 != 503
        });
        assert_eq!(result.0, status, "{}", result.1);
        result.1
    }

    /// Asserts that the revocation fails, and returns the reason.
    fn fail_to_revoke(&self, selector: &Value) -> String {
        (node().request_as(&self.key, "POST", "/v1/sessions/revoke", Some(selector)))
            .expect(409, "users_unknown")
            .json_string("/detail")
    }
}

#[test]
fn guessed_user_is_revocable_but_gets_a_jwt_only_once_configured() {
    let mut app = TestApp::new("guessed");
    let [first, second] = ["ada", "bob"].map(|id| app.store(&json!({"user": {"id": id}})));
    let response = app.authenticate(&first);
    assert_eq!(response["session_jwt"], Value::Null);
    assert_eq!(response["session"]["user_id"], Value::Null);
    assert_eq!(app.revoke("ada")["revoked"], 1);
    app.assert_replies(&[(&format!("GET {first}"), NIL)]);

    app.set_fields(&json!({"user": ["user.id"]}));
    assert!(app.authenticate(&second)["session_jwt"].is_string());
}

#[test]
fn user_id_that_a_logout_leaves_behind_does_not_keep_the_login() {
    let mut app = TestApp::new("guess-leftover");
    let key = new_key();
    let save = |rest| format!(r#"SET {key} {{"_permanent":true,"user_id":"7"{rest}}} EX 600"#);
    app.assert_replies(&[(&save(""), OK), (&save(r#","_user_id":"7""#), OK)]);
    assert!(app.authenticate(&key)["session_jwt"].is_string());
    app.assert_replies(&[(&save(""), OK)]);
    assert_eq!(app.explain(&key)["user_id"], Value::Null);
}

#[test]
fn data_that_mentions_a_user_is_not_a_login() {
    let mut app = TestApp::new("drafts");
    let login = app.store(&json!({"userId": 7}));
    let draft = new_key();
    let save = format!(r#"SET {draft} {{"user_id":7}} EX 600"#);
    app.assert_replies(&[(&save, OK), (&format!("DEL {draft}"), ":1"), (&save, OK)]);
    assert_eq!(app.revoke("7")["revoked"], 1);
    app.assert_replies(&[
        (&format!("EXISTS {login}"), ":0"),
        (&format!("EXISTS {draft}"), ":1"),
    ]);
}

#[test]
fn only_a_recognized_session_gets_the_lifetime_of_the_policy() {
    const YEAR: i64 = 365 * 86_400;
    let mut app = TestApp::new("uncapped");
    let visitor = r#"{"cookie":{"originalMaxAge":1}}"#;
    for key in ["otp_secret:7", "user:7:reset_token", &new_key()] {
        let mut ttl_after = |command: String| {
            assert!(!app.redis.run(&command).starts_with('-'), "{command}");
            app.call_integer(&["TTL", key])
        };
        assert_eq!(ttl_after(format!("SET {key} a")), -1);
        assert!(ttl_after(format!("EXPIRE {key} {YEAR}")) > YEAR / 2);
        assert!(ttl_after(format!("EXPIRE {key} {}", 4 * YEAR)) > 3 * YEAR);
        assert!(ttl_after(format!("SET {key} {visitor} EX {YEAR}")) < YEAR / 2);
        assert!(ttl_after(format!("SET {key} {{}} EX {YEAR}")) > YEAR / 2);
        assert_eq!(ttl_after(format!("PERSIST {key}")), -1);
        assert!(ttl_after(format!("SET {key} {visitor}")) > 0);
    }
}

#[test]
fn field_that_is_not_the_user_is_not_guessed() {
    let mut app = TestApp::new("payroll");
    let key = app.store(&json!({"employeeId": 9, "accountId": 7}));
    app.fail_to_revoke(&json!({"user_id": "7"}));
    app.assert_replies(&[(&format!("EXISTS {key}"), ":1")]);
}

#[test]
fn guessed_username_fails_an_empty_revocation_until_it_is_confirmed() {
    let mut app = TestApp::new("school");
    for name in ["ada", "bob"] {
        app.store(&json!({"studentId": 7, "userName": name}));
    }
    let reason = app.fail_to_revoke(&json!({"user_id": "7"}));
    assert!(reason.contains("school --user userName`"), "{reason}");
    assert_eq!(app.revoke("ada")["revoked"], 1);
    app.set_fields(&json!({"user": ["userName"]}));
    assert_eq!(app.revoke("7")["revoked"], 0);
}

#[test]
fn suggested_field_spares_the_records_that_have_it() {
    let mut app = TestApp::new("profiles");
    app.store(&json!({"username": "ada"}));
    app.assert_replies(&[(r#"SET profile:7 {"username":"ada"}"#, OK)]);
    let reason = app.fail_to_revoke(&json!({"user_id": "7"}));
    assert!(reason.contains("--user 'PREFIX*=username'`"), "{reason}");
}

#[test]
fn record_with_cookie_preferences_is_permanent() {
    let mut app = TestApp::new("consent");
    app.store(&json!({"passport": {"user": "ada"}}));
    for record in [
        r#"{"user_id":7,"cookie":{"analytics":true}}"#,
        r#"{"user_id":7,"cookie":{}}"#,
        r#"{"user_id":7,"cookie":{"path":"/shop"}}"#,
    ] {
        app.assert_replies(&[(&format!("SET consent:7 {record}"), OK)]);
        assert_eq!(app.revoke("7")["revoked"], 0, "{record}");
        app.assert_replies(&[("TTL consent:7", ":-1")]);
    }
}

#[test]
fn unreadable_login_fails_a_revocation_even_if_others_are_readable() {
    let mut app = TestApp::new("mixed-logins");
    app.store(&json!({"passport": {"user": {"id": "ada"}}}));
    app.store(&json!({"passport": {"user": {"login": "bob"}}}));
    // The unreadable login could be anyone's.
    app.fail_to_revoke(&json!({"user_id": "cyd"}));
    app.set_fields(&json!({"user": ["passport.user.id", "passport.user.login"]}));
    assert_eq!(app.revoke("bob")["revoked"], 1);
}

#[test]
fn tag_revocation_finds_every_item_of_a_list_or_fails() {
    let mut app = TestApp::new("desk");
    let member = |org: Value| json!({"passport": {"user": {"id": 7, "org": org}}});
    app.store(&member(json!([1, 2, 3, 4, 5])));
    let reason = app.revoke_tag("org:5", 409)["detail"].to_string();
    assert!(reason.contains("desk --tag NAME=PATH"), "{reason}");

    app.set_fields(&json!({"tag": ["org=passport.user.org"]}));
    app.revoke_tag("team:5", 409);
    assert_eq!(app.revoke_tag("org:6", 200)["revoked"], 0);
    assert_eq!(app.revoke_tag("org:5", 200)["revoked"], 1);

    for org in [json!(Vec::from_iter(1..=17)), json!({"id": 9})] {
        let key = app.store(&member(org));
        app.revoke_tag("org:9", 409);
        app.redis.run(&format!("DEL {key}"));
        assert_eq!(app.revoke_tag("org:9", 200)["revoked"], 0);
    }
}

#[test]
fn values_that_cannot_be_logins_do_not_fail_a_revocation() {
    let mut app = TestApp::new("only-data");
    app.assert_replies(&[
        (r#"SET settings {"theme":"dark"}"#, OK),
        ("SET attempts:ada 3 EX 3600", OK),
        (&format!("SET {} worker-1 NX EX 30", new_key()), OK),
    ]);
    assert_eq!(app.revoke("7")["revoked"], 0);
    app.revoke_tag("org:42", 200);
    node()
        .post("/v1/sessions/revoke", &json!({"application": app.name}))
        .expect(200, "");
}

#[test]
fn revocation_does_what_it_can_and_fails_until_a_user_is_found() {
    let mut app = TestApp::new("hidden-users");
    let login = json!({"user_id": "ada"});
    let token = (node().request_as(&app.key, "POST", "/v1/sessions", Some(&login)))
        .expect(201, "")
        .json_string("/session_token");
    app.store(&json!({"who": "bob"}));
    let reason = app.fail_to_revoke(&json!({"user_id": "ada", "confirm": "everywhere"}));
    assert!(
        reason.contains("`curfew applications fields hidden-users --user FIELD`"),
        "{reason}"
    );
    assert_eq!(app.explain(&token)["status"], "revoked");

    app.set_fields(&json!({"user": ["who"]}));
    assert_eq!(app.revoke("bob")["revoked"], 1);
    app.store(&json!({}));
    assert_eq!(app.revoke("bob")["revoked"], 0);
}

#[test]
fn application_without_logins_can_say_so() {
    let mut app = TestApp::new("no-logins");
    app.store(&json!({"cart": 1}));
    assert!(
        app.fail_to_revoke(&json!({"user_id": "7"}))
            .contains("--no-logins")
    );
    app.set_fields(&json!({"no_logins": true}));
    app.store(&json!({"userId": 7}));
    assert_eq!(app.revoke("7")["revoked"], 0);
    assert_eq!(app.findings("users_not_seen"), [""; 0]);
}

#[test]
fn logins_that_were_taken_for_records_make_revocations_fail() {
    let mut app = TestApp::new("hidden-records");
    let everyone = json!({"application": app.name});
    app.assert_replies(&[
        (r#"SET hr:5d0c7e21a9b34f68 {"who":"ada"}"#, OK),
        ("SET hr:80c15d0c7e21a9b3 opaque", OK),
    ]);
    app.fail_to_revoke(&json!({"user_id": "ada"}));
    assert!(app.fail_to_revoke(&everyone).contains("--except"));

    app.set_fields(&json!({"user": ["who"]}));
    assert_eq!(app.revoke("ada")["revoked"], 1);
    app.set_fields(&json!({"plain": {"patterns": [], "exceptions": ["hr:*"]}}));
    let response = node()
        .post("/v1/sessions/revoke", &everyone)
        .expect(200, "");
    assert_eq!(response.body["revoked"], 1);
    app.assert_replies(&[("DBSIZE", ":0")]);
}

#[test]
fn user_in_a_cache_entry_does_not_vouch_for_encrypted_sessions() {
    let mut app = TestApp::new("half-hidden");
    app.assert_replies(&[
        (
            r#"SET wishlist:a5d0c7e21a9b34f6880c {"userId":7} EX 600"#,
            OK,
        ),
        (
            &format!("SET {} {} EX 600", new_key(), "Zm9v".repeat(30)),
            OK,
        ),
    ]);
    app.fail_to_revoke(&json!({"user_id": "eve"}));
    let everyone = json!({"application": app.name});
    node()
        .post("/v1/sessions/revoke", &everyone)
        .expect(200, "");
    assert_eq!(app.revoke("eve")["revoked"], 0);
}
