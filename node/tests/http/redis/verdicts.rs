//! The verdict that `curfew doctor` gives for an application, and whether its fixes converge.

use super::stored::{NIL, OK, Shop, node};
use crate::redis::new_key;
use serde_json::json;
use test_support::wait_until;

impl Shop {
    /// Asserts that exactly these findings describe the application, and returns their text.
    #[track_caller]
    fn expect_verdict(&self, expected: &[&str]) -> String {
        let all = [
            "logins_missing",
            "users_seen",
            "users_not_seen",
            "field_unmatched",
            "logout_safe",
            "logout_unsafe",
            "login_returned",
            "application_refused",
        ];
        let found = all.into_iter().flat_map(|name| {
            self.findings(name)
                .into_iter()
                .map(move |text| (name, text))
        });
        let (names, text): (Vec<_>, String) = found.unzip();
        assert_eq!(names, expected, "{text}");
        text
    }
}

fn save_express(key: &str, fields: &str) -> String {
    format!(r#"SET {key} {{"cookie":{{"originalMaxAge":1,"path":"/"}}{fields}}} EX 3600"#)
}

#[test]
fn fixes_converge_for_a_logout_that_keeps_its_key() {
    let (mut shop, key) = (Shop::new("keeps-key"), new_key());
    let (login, logout) = (save_express(&key, r#","userId":7"#), save_express(&key, ""));
    shop.expect_verdict(&["logins_missing"]);
    shop.expect(&[(&login, OK)]);
    assert!(
        shop.expect_verdict(&["users_not_seen"])
            .contains("`curfew applications fields keeps-key --user userId`")
    );
    shop.set_fields(&json!({"user": ["userId"]}));
    assert!(
        shop.expect_verdict(&["users_seen", "logout_safe"])
            .contains("log out once")
    );
    shop.expect(&[(&logout, OK)]);
    assert!(
        shop.expect_verdict(&["users_seen", "logout_unsafe"])
            .contains("`curfew applications fields keeps-key --quarantine 2s`")
    );

    shop.set_fields(&json!({"quarantine_ms": 600_000}));
    let read = format!("GET {key}");
    shop.expect(&[(&read, "$"), (&login, OK)]);
    assert!(!shop.redis.say(&read).contains("userId"));
    assert_eq!(shop.explain(&key)["last_dropped_reason"], "quarantine");
    assert!(
        shop.expect_verdict(&["users_seen", "logout_safe"])
            .contains("Saves dropped as late: 1.")
    );

    shop.set_fields(&json!({"quarantine_ms": 1}));
    wait_until("the quarantine has passed", || {
        shop.expect(&[(&login, OK)]);
        shop.redis.say(&read).contains("userId")
    });
    let returned = shop.expect_verdict(&["users_seen", "login_returned"]);
    assert!(!returned.contains("--new-key-at-login"), "{returned}");
}

#[test]
fn safe_application_stays_safe_when_everyone_has_logged_out() {
    let mut shop = Shop::new("destroys");
    let key = shop.store(&json!({"passport": {"user": 7}}));
    shop.expect(&[(&format!("DEL {key}"), ":1")]);
    assert!(
        shop.expect_verdict(&["users_seen", "logout_safe"])
            .contains("logouts and revocations hold")
    );
    // An unreadable cache entry is refilled.
    let refill = ("SET destroys:cache Zm9vYmFy EX 600", OK);
    shop.expect(&[refill, ("DEL destroys:cache", ":1"), refill]);
    assert_eq!(shop.findings("login_returned"), [""; 0]);
}

#[test]
fn php_application_is_warned_before_any_harm() {
    let (mut shop, key) = (Shop::new("rereads"), new_key());
    shop.set_fields(&json!({"user": ["uid"]}));
    let login = format!(r#"SETEX {key} 1440 uid|s:3:"ada";"#);
    shop.expect(&[(&login, OK)]);
    shop.expect_verdict(&["users_seen", "logout_unsafe"]);
    let keys = &node().get(&shop.fields()).body["keys"];
    assert_eq!(keys["proposed_quarantine_ms"], 2_000);
    assert_eq!(keys["proposes_new_key_at_login"], true);
    shop.revoke("ada");
    shop.expect(&[(&login, OK)]);
    assert!(
        shop.expect_verdict(&["users_seen", "logout_unsafe"])
            .contains("may have been a real login")
    );
    node()
        .post(&shop.fields(), &json!({"quarantine_ms": 600_001}))
        .expect(400, "invalid_field");
}

#[test]
fn lockout_is_reported_even_if_no_user_is_visible() {
    let (mut shop, key) = (Shop::new("locked-out"), new_key());
    shop.set_fields(&json!({"new_key_at_login": true}));
    let (save, read) = (
        format!(r#"SET {key} {{"nonce":1}} EX 600"#),
        format!("GET {key}"),
    );
    shop.expect(&[(&save, OK)]);
    node()
        .post("/v1/sessions/revoke", &json!({"application": shop.name}))
        .expect(200, "");
    for _ in 0..3 {
        shop.expect(&[(&save, OK), (&read, NIL)]);
    }
    assert!(
        shop.expect_verdict(&["users_not_seen", "application_refused"])
            .contains("--new-key-at-login=false --quarantine 2s")
    );
    shop.set_fields(&json!({"new_key_at_login": false, "quarantine_ms": 2_000}));
    shop.expect(&[(&read, NIL), (&save, OK), (&read, "$11")]);
    shop.expect_verdict(&["users_not_seen"]);
}

#[test]
fn application_that_uses_http_has_no_warning() {
    let shop = Shop::new("uses-http");
    node()
        .ask_as(
            &shop.key,
            "POST",
            "/v1/sessions",
            Some(&json!({"user_id": "ada"})),
        )
        .expect(201, "");
    shop.expect_verdict(&["users_seen"]);
}
