//! With default settings, a revocation finds ordinary logins, or it fails.

use super::stored_sessions::{NIL, OK, TestApp, node};
use crate::redis::new_key;
use serde_json::{Value, json};

impl TestApp {
    fn authenticate(&self, key: &str) -> Value {
        let body = json!({"session_token": key});
        let path = "/v1/sessions/authenticate";
        (node().request_as(&self.key, "POST", path, Some(&body)))
            .expect(200, "")
            .body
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
fn ttl_from_a_second_command_counts_for_a_guess() {
    let mut app = TestApp::new("guess-expire");
    let key = "guess-expire:5d0c7e21a9b34f6880c1";
    let save = format!(r#"SET {key} {{"uid":"ada"}}"#);
    let expire = format!("EXPIRE {key} 600");
    app.assert_replies(&[(&save, OK), (&expire, ":1"), (&save, OK), (&expire, ":1")]);
    assert_eq!(app.revoke("ada")["revoked"], 1);
    app.assert_replies(&[(&format!("GET {key}"), NIL)]);
}

#[test]
fn revocation_does_what_it_can_and_fails_until_a_user_is_found() {
    let mut app = TestApp::new("hidden-users");
    let login = json!({"user_id": "ada"});
    let token = (node().request_as(&app.key, "POST", "/v1/sessions", Some(&login)))
        .expect(201, "")
        .json_string("/session_token");
    app.store(&json!({"who": "ada"}));
    let reason = app.fail_to_revoke(&json!({"user_id": "ada", "confirm": "everywhere"}));
    assert!(
        reason.contains("`curfew applications fields hidden-users --user FIELD`"),
        "{reason}"
    );
    assert_eq!(app.explain(&token)["status"], "revoked");

    app.set_fields(&json!({"user": ["who"]}));
    assert_eq!(app.revoke("ada")["revoked"], 1);
    app.store(&json!({}));
    assert_eq!(app.revoke("ada")["revoked"], 0);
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
    app.assert_replies(&[(r#"SET hr:1 {"who":"ada"}"#, OK), ("SET hr:2 opaque", OK)]);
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
fn guess_in_a_cache_entry_does_not_vouch_for_encrypted_sessions() {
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
