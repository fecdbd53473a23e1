//! The verdict that `curfew doctor` gives for an application, and whether its fixes converge.

use super::stored_sessions::{NIL, OK, TestApp, node};
use crate::redis::new_key;
use serde_json::json;
use test_support::wait_until;

impl TestApp {
    /// Asserts that exactly these findings describe the application, and returns their text.
    #[track_caller]
    fn expect_verdict(&self, expected: &[&str]) -> String {
        let verdict_names = [
            "logins_missing",
            "users_seen",
            "users_not_seen",
            "field_unmatched",
            "logout_safe",
            "logout_unsafe",
            "login_returned",
            "application_refused",
        ];
        let findings = verdict_names.into_iter().flat_map(|name| {
            self.findings(name)
                .into_iter()
                .map(move |text| (name, text))
        });
        let (names, text): (Vec<_>, String) = findings.unzip();
        assert_eq!(names, expected, "{text}");
        text
    }
}

fn save_express(key: &str, fields: &str) -> String {
    format!(r#"SET {key} {{"cookie":{{"originalMaxAge":1,"path":"/"}}{fields}}} EX 3600"#)
}

#[test]
fn logout_is_approved_only_after_it_has_ended_a_session() {
    let mut app = TestApp::new("keeps-key");
    let key = new_key();
    let login = save_express(&key, r#","userId":7"#);
    let logout = save_express(&key, "");
    app.expect_verdict(&["logins_missing"]);
    app.assert_replies(&[(&login, OK)]);
    assert!(
        app.expect_verdict(&["users_seen"])
            .contains("logout is unverified")
    );
    app.assert_replies(&[(&logout, OK)]);
    assert!(
        !app.expect_verdict(&["users_seen", "logout_safe"])
            .contains("unverified")
    );

    app.set_fields(&json!({"quarantine_ms": 0}));
    assert!(
        app.expect_verdict(&["users_seen", "logout_unsafe"])
            .contains("`curfew applications fields keeps-key --quarantine 2s`")
    );
    node()
        .post(&app.fields_path(), &json!({"quarantine_ms": 600_001}))
        .expect(400, "invalid_field");
    app.set_fields(&json!({"quarantine_ms": 600_000}));
    let read = format!("GET {key}");
    app.assert_replies(&[(&read, "$"), (&login, "-LATESAVE")]);
    assert!(!app.redis.run(&read).contains("userId"));
    assert_eq!(app.explain(&key)["last_dropped_reason"], "quarantine");
    assert!(
        app.expect_verdict(&["users_seen", "logout_safe"])
            .contains("Saves dropped as late: 1.")
    );

    app.set_fields(&json!({"quarantine_ms": 1}));
    wait_until("the quarantine has passed", || {
        app.redis.run(&login);
        app.redis.run(&read).contains("userId")
    });
    let verdict = app.expect_verdict(&["users_seen", "login_returned"]);
    assert!(!verdict.contains("--new-key-at-login"), "{verdict}");
}

#[test]
fn safe_application_stays_safe_when_everyone_has_logged_out() {
    let mut app = TestApp::new("destroys");
    let key = app.store(&json!({"passport": {"user": 7}}));
    app.assert_replies(&[(&format!("DEL {key}"), ":1")]);
    app.expect_verdict(&["users_seen", "logout_safe"]);
    // An unreadable cache entry is refilled.
    let refill = ("SET destroys:cache Zm9vYmFy EX 600", OK);
    app.assert_replies(&[refill, ("DEL destroys:cache", ":1"), refill]);
    assert_eq!(app.findings("login_returned"), [""; 0]);
}

#[test]
fn lockout_is_reported_even_if_no_user_is_visible() {
    let mut app = TestApp::new("locked-out");
    let key = new_key();
    app.set_fields(&json!({"new_key_at_login": true}));
    let save = format!(r#"SET {key} {{"nonce":1}} EX 600"#);
    let read = format!("GET {key}");
    app.assert_replies(&[(&save, OK)]);
    node()
        .post("/v1/sessions/revoke", &json!({"application": app.name}))
        .expect(200, "");
    for _ in 0..3 {
        app.assert_replies(&[(&save, OK), (&read, NIL)]);
    }
    assert!(
        app.expect_verdict(&["users_not_seen", "application_refused"])
            .contains("--new-key-at-login=false")
    );
    app.set_fields(&json!({"new_key_at_login": false, "quarantine_ms": 2_000}));
    let login_form = save.replace(":1}", ":2}");
    app.assert_replies(&[(&read, NIL), (&login_form, OK), (&read, "$11")]);
    app.expect_verdict(&["users_not_seen"]);
}

#[test]
fn application_that_uses_http_has_no_warning() {
    let app = TestApp::new("uses-http");
    node()
        .request_as(
            &app.key,
            "POST",
            "/v1/sessions",
            Some(&json!({"user_id": "ada"})),
        )
        .expect(201, "");
    app.expect_verdict(&["users_seen"]);
}

#[test]
fn returned_login_is_reported_after_it_ends_until_the_settings_change() {
    let mut app = TestApp::new("second-cookie");
    let key = new_key();
    app.set_fields(&json!({"user": ["uid"], "quarantine_ms": 0}));
    let login = format!("SETEX {key} 1440 uid|i:7;");
    for _ in 0..2 {
        app.assert_replies(&[(&format!("GET {key}"), NIL), (&login, OK)]);
        assert_eq!(app.revoke("7")["revoked"], 1);
    }
    assert!(
        app.expect_verdict(&["users_seen", "login_returned"])
            .contains("a day after")
    );
    app.set_fields(&json!({"quarantine_ms": 2_000}));
    let other_key = app.store(&json!({"uid": 8}));
    app.assert_replies(&[(&format!("DEL {other_key}"), ":1")]);
    let verdict = app.expect_verdict(&["users_seen", "logout_safe"]);
    for limit in ["other cookies", "WebSockets"] {
        assert!(verdict.contains(limit), "{verdict}");
    }
}

/// If a late `SET XX` returned nil, actix-session would save the login under a new key.
#[test]
fn actix_identity_needs_no_settings() {
    let mut app = TestApp::new("actix");
    let endings = [Some("DEL KEY"), None, Some("SET KEY {} XX EX 600")];
    for (user, ending) in ["ada", "bob", "cyd"].into_iter().zip(endings) {
        let key = new_key();
        let save = |condition| {
            format!(r#"SET {key} {{"actix_identity.user_id":"\"{user}\""}} {condition} EX 600"#)
        };
        app.assert_replies(&[(&save("NX"), OK)]);
        match ending {
            None => assert_eq!(app.revoke(user)["revoked"], 1),
            Some(logout) => drop(app.redis.run(&logout.replace("KEY", &key))),
        }
        let read = format!("GET {key}");
        app.assert_replies(&[(&read, "$"), (&save("XX"), OK)]);
        assert!(!app.redis.run(&read).contains("actix_identity"));
        app.expect_verdict(&["users_seen", "logout_safe"]);
    }
}
