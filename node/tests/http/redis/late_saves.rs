//! With default settings, no request in flight undoes a logout, under the old key or a new one.

use super::stored_sessions::{NIL, OK, TestApp, node};
use crate::redis::new_key;
use curfew_platform::clock::Clock;
use serde_json::json;
use test_support::redis::{RedisClient, bulk};
use test_support::wait_until;

const REFUSED: &str = "-LATESAVE";
const SLOW_REQUEST_MS: u64 = 150;
const STALL_MS: u64 = 600;

fn php_login(user: u8, rest: &str) -> String {
    format!("user_id|i:{user};{rest}")
}

impl TestApp {
    /// Opens a connection that reads `key`, as a PHP request does when it starts.
    fn open(&self, key: &str) -> RedisClient {
        let mut request = node().redis_as(&self.key);
        request.call(&["GET", key]);
        request
    }

    /// Runs a whole PHP request, and returns the reply to its save.
    fn page(&self, key: &str, value: &str) -> String {
        self.open(key).call(&["SETEX", key, "1440", value])
    }

    fn log_in(&self, value: &str) -> String {
        let key = new_key();
        assert_eq!(self.page(&key, value), OK);
        key
    }

    fn has(&mut self, key: &str) -> bool {
        self.call_integer(&["EXISTS", key]) == 1
    }
}

#[test]
fn logout_that_keeps_its_key_holds_until_a_read_after_the_quarantine() {
    let mut app = TestApp::new("late-keeps-key");
    let key = new_key();
    let save = |user| format!(r#"SET {key} {{"_permanent":true{user}}} EX 600"#);
    let (login, logout) = (save(r#","_user_id":"ada""#), save(""));
    let read = format!("GET {key}");
    app.assert_replies(&[(&login, OK), (&logout, OK), (&read, "$"), (&login, REFUSED)]);
    assert!(!app.redis.run(&read).contains("ada"));
    assert_eq!(app.explain(&key)["last_dropped_reason"], "quarantine");
    wait_until("a real login succeeds", || {
        app.redis.run(&read);
        app.redis.run(&login) == OK
    });
    assert!(app.redis.run(&read).contains("ada"));
}

#[test]
fn dropped_hash_update_fails_if_it_may_be_a_login() {
    let mut app = TestApp::new("late-hash");
    let key = new_key();
    let login = format!("HSET {key} userId 7");
    app.assert_replies(&[(&login, ":1"), (&format!("EXPIRE {key} 600"), ":1")]);
    assert_eq!(app.revoke("7")["revoked"], 1);
    app.assert_replies(&[(&login, REFUSED), (&format!("HGET {key} userId"), NIL)]);
}

#[test]
fn revoked_request_cannot_regenerate_its_id() {
    let mut app = TestApp::new("late-regenerates");
    // phpredis reconnects after it has closed the old key. Laravel neither reconnects nor closes it.
    let cases = [
        ("DEL", true),
        ("SETEX", true),
        ("DEL", false),
        ("SETEX", false),
        ("", false),
    ];
    for (user, (close, reconnects)) in (1..).zip(cases) {
        let login = php_login(user, "");
        let (old, new) = (app.log_in(&login), new_key());
        let mut request = app.open(&old);
        assert_eq!(app.revoke(&user.to_string())["revoked"], 1);
        match close {
            "DEL" => assert_eq!(request.call(&["DEL", &old]), ":0\r\n"),
            "SETEX" => assert_eq!(request.call(&["SETEX", &old, "1440", &login]), OK),
            _ => {}
        }
        if reconnects {
            request = app.open(&new);
        }
        let reply = request.call(&["SETEX", &new, "1440", &login]);
        assert!(reply.starts_with(REFUSED), "{close} {reconnects}: {reply}");
        assert!(!app.has(&old) && !app.has(&new));
        assert_eq!(app.explain(&old)["last_dropped_reason"], "new_key");
    }
}

#[test]
fn late_request_cannot_hide_behind_a_second_regeneration() {
    let mut app = TestApp::new("late-regenerates-twice");
    // The last steps are the same for a browser's first login, which follows a look at the old key.
    for (user, is_same_request) in [(1, true), (2, false)] {
        let login = php_login(user, "");
        let (old, second, new) = (app.log_in(&login), new_key(), new_key());
        let mut request = app.open(&old);
        app.revoke(&user.to_string());
        assert_eq!(request.call(&["SETEX", &old, "1440", &login]), OK);
        if !is_same_request {
            assert!(!app.has(&old));
        }
        assert_eq!(app.open(&second).call(&["DEL", &second]), ":0\r\n");
        let reply = app.page(&new, &login);
        assert_eq!(reply.starts_with(REFUSED), is_same_request, "{reply}");
        assert_eq!(app.has(&new), !is_same_request);
    }
}

#[test]
fn revocation_reaches_a_request_at_every_step_of_two_regenerations() {
    let mut app = TestApp::new("late-every-step");
    let mut user = 0;
    for closes in [
        ["DEL", "DEL"],
        ["DEL", "SETEX"],
        ["SETEX", "DEL"],
        ["SETEX", "SETEX"],
    ] {
        for revoked_after in 0..3 {
            user += 1;
            let login = php_login(user, "");
            let keys = [app.log_in(&login), new_key(), new_key()];
            for (step, (key, close)) in keys.iter().zip([closes[0], closes[1], "SETEX"]).enumerate()
            {
                let mut request = app.open(key);
                if step == revoked_after {
                    app.revoke(&user.to_string());
                }
                let reply = match close {
                    "DEL" => request.call(&["DEL", key]),
                    _ => request.call(&["SETEX", key, "1440", &login]),
                };
                // phpredis throws an exception.
                if reply.starts_with(REFUSED) {
                    break;
                }
            }
            assert!(
                !keys.iter().any(|key| app.has(key)),
                "{closes:?} {revoked_after}"
            );
        }
    }
}

#[test]
fn login_keeps_its_own_maximum_age_under_new_keys() {
    let mut app = TestApp::new("late-keeps-age");
    let login = php_login(1, "");
    let mut key = app.log_in(&login);
    let change = json!({"user_id": "1", "max_age_seconds": 100});
    let response = node().request_as(&app.key, "POST", "/v1/sessions/change", Some(&change));
    assert_eq!(response.expect(200, "").body["changed"], 1);
    for _ in 0..2 {
        assert_eq!(app.open(&key).call(&["DEL", &key]), ":1\r\n");
        key = new_key();
        assert_eq!(app.page(&key, &login), OK);
        let ttl = app.redis.call(&["TTL", &key]);
        assert!(
            (1..=100).contains(&ttl[1..].trim().parse::<i64>().unwrap()),
            "{ttl}"
        );
    }
}

#[test]
fn revocation_reaches_a_login_between_two_keys() {
    let mut app = TestApp::new("late-between");
    let everyone = json!({"application": app.name});
    let cases = [
        ("DEL", json!({"user_id": "1"})),
        ("SETEX", json!({"user_id": "2"})),
        ("DEL", everyone),
    ];
    for (user, (close, selector)) in (1..).zip(cases) {
        let login = php_login(user, "");
        let (old, new) = (app.log_in(&login), new_key());
        match close {
            "DEL" => assert_eq!(app.open(&old).call(&["DEL", &old]), ":1\r\n"),
            _ => assert_eq!(app.page(&old, &login), OK),
        }
        let mut request = app.open(&new);
        (node().request_as(&app.key, "POST", "/v1/sessions/revoke", Some(&selector)))
            .expect(200, "");
        let reply = request.call(&["SETEX", &new, "1440", &login]);
        assert!(reply.starts_with(REFUSED), "{close} {selector}: {reply}");
        assert!(!app.has(&new));
    }
}

#[test]
fn real_login_under_a_new_key_follows_a_revocation_at_once() {
    let mut app = TestApp::new("late-real-login");
    let login = php_login(1, "");
    let old = app.log_in(&login);
    assert_eq!(app.page(&old, &login), OK);
    app.revoke("1");
    assert!(!app.has(&old));
    let new = app.log_in(&login);
    assert!(app.has(&new));

    // The user logs out, and another browser's first request logs in.
    assert_eq!(app.page(&new, &login), OK);
    assert_eq!(app.page(&new, ""), OK);
    let unused = new_key();
    assert_eq!(app.open(&unused).call(&["DEL", &unused]), ":0\r\n");
    app.log_in(&login);

    // Node.js shares one connection between all requests.
    let passport = json!({"passport": {"user": "ada"}});
    let old = app.store(&passport);
    assert!(app.has(&old));
    app.revoke("ada");
    let new = app.store(&passport);
    assert!(app.has(&new));
}

#[test]
fn logout_ends_the_earlier_keys_of_its_own_device() {
    let mut app = TestApp::new("late-earlier-keys");
    let stamped =
        |time, page| php_login(7, &format!("__ci_last_regenerate|i:{time};page|i:{page};"));
    let mut keys = vec![app.log_in(&stamped(0, 0))];
    let other_device = app.log_in(&stamped(0, 0));
    for time in 1..=2 {
        assert_eq!(app.page(&keys[time - 1], &stamped(time, 0)), OK);
        keys.push(app.log_in(&stamped(time, 1)));
    }
    assert_eq!(app.page(&keys[2], &stamped(2, 2)), OK);
    let newest_device = app.log_in(&stamped(3, 0));
    assert!(keys.iter().all(|key| app.has(key)));

    app.assert_replies(&[(&format!("DEL {newest_device}"), ":1")]);
    assert!(keys.iter().all(|key| app.has(key)));
    app.assert_replies(&[(&format!("DEL {}", keys[2]), ":1")]);
    assert!(!keys.iter().any(|key| app.has(key)));
    assert!(app.has(&other_device));
}

#[test]
fn django_finds_an_empty_session_instead_of_its_database_copy() {
    let mut app = TestApp::new("late-cached-db");
    let mut log_in = |engine, user| {
        let key = format!(":1:django.contrib.sessions.{engine}{}", new_key());
        let save = format!(r#"SET {key} {{"_auth_user_id":"{user}"}} EX 600"#);
        app.assert_replies(&[(&save, OK)]);
        (key, save)
    };
    let (copied, late_save) = log_in("cached_db", 7);
    let (cached, _) = log_in("cache", 7);
    let (logged_out, _) = log_in("cached_db", 8);
    app.revoke("7");
    app.assert_replies(&[
        (&late_save, OK),
        (&format!("GET {copied}"), &bulk("{ }")),
        (&format!("SET {copied} {{}} EX 600"), OK),
        (&late_save, OK),
        (&format!("GET {copied}"), &bulk("{}")),
        (&format!("GET {cached}"), NIL),
        (&format!("DEL {logged_out}"), ":1"),
        (&format!("GET {logged_out}"), NIL),
    ]);
}

#[test]
fn logout_holds_while_another_request_regenerates_the_id() {
    let mut app = TestApp::new("late-logout-moves");
    let finish = |app: &mut TestApp, mut request: RedisClient, new: &str, user| {
        let reply = request.call(&["SETEX", new, "1440", &php_login(user, "")]);
        assert!(
            reply.starts_with(REFUSED) && !app.has(new),
            "{user}: {reply}"
        );
    };

    // The logout empties the session, which the slow request then deletes.
    let (old, new) = (app.log_in(&php_login(1, "")), new_key());
    let mut request = app.open(&old);
    assert_eq!(app.page(&old, "page|i:1;"), OK);
    assert_eq!(request.call(&["DEL", &old]), ":1\r\n");
    let request = app.open(&new);
    finish(&mut app, request, &new, 1);

    // The browser logs out with its old cookie.
    let (old, new) = (app.log_in(&php_login(2, "")), new_key());
    assert_eq!(app.open(&old).call(&["DEL", &old]), ":1\r\n");
    let request = app.open(&new);
    assert_eq!(app.open(&old).call(&["DEL", &old]), ":0\r\n");
    finish(&mut app, request, &new, 2);

    // The request regenerates its ID twice.
    let (old, second, new) = (app.log_in(&php_login(3, "")), new_key(), new_key());
    assert_eq!(app.open(&old).call(&["DEL", &old]), ":1\r\n");
    let mut request = app.open(&second);
    app.revoke("3");
    assert_eq!(request.call(&["DEL", &second]), ":0\r\n");
    let request = app.open(&new);
    finish(&mut app, request, &new, 3);
}

#[test]
fn logout_holds_if_another_tab_has_saved_the_old_key_of_a_moving_login() {
    let mut app = TestApp::new("late-logout-tab");
    let login = php_login(1, "");
    let (old, new) = (app.log_in(&login), new_key());
    assert_eq!(app.open(&old).call(&["DEL", &old]), ":1\r\n");
    let mut request = app.open(&new);
    assert_eq!(app.page(&old, "page|i:1;"), OK);
    assert_eq!(app.open(&old).call(&["DEL", &old]), ":1\r\n");
    let reply = request.call(&["SETEX", &new, "1440", &login]);
    assert!(reply.starts_with(REFUSED) && !app.has(&new), "{reply}");

    // A real login deletes that key in the same way.
    assert_eq!(app.page(&old, "page|i:2;"), OK);
    assert_eq!(app.open(&old).call(&["DEL", &old]), ":1\r\n");
    app.log_in(&login);
}

#[test]
fn logout_in_any_style_holds_after_a_slow_request_has_deleted_the_old_key() {
    let mut app = TestApp::new("late-logout-styles");
    // With `session.use_strict_mode`, PHP replaces an ID that doesn't exist.
    for (user, is_strict, deletes) in [(1, false, false), (2, true, false), (3, true, true)] {
        let login = php_login(user, "");
        let (old, new) = (app.log_in(&login), new_key());
        assert_eq!(app.open(&old).call(&["DEL", &old]), ":1\r\n");
        let deleted_ms = Clock::system().wall_ms();
        let mut request = app.open(&new);
        wait_until("the request is slow", || {
            Clock::system().wall_ms() > deleted_ms + SLOW_REQUEST_MS
        });
        let mut logout = node().redis_as(&app.key);
        assert_eq!(logout.call(&["EXISTS", &old]), ":0\r\n");
        let key = if is_strict { new_key() } else { old };
        assert_eq!(logout.call(&["GET", &key]), NIL);
        if deletes {
            assert_eq!(logout.call(&["DEL", &key]), ":0\r\n")
        } else {
            assert_eq!(logout.call(&["SETEX", &key, "1440", ""]), OK)
        }
        let reply = request.call(&["SETEX", &new, "1440", &login]);
        assert!(reply.starts_with(REFUSED) && !app.has(&new), "{reply}");
    }
}

#[test]
fn revocation_holds_if_a_reconnect_stalls() {
    let mut app = TestApp::new("late-stall");
    let pass = |ms: u64| {
        let end_ms = Clock::system().wall_ms() + ms;
        wait_until("the time has passed", || Clock::system().wall_ms() > end_ms);
    };
    for (user, stalled_step) in [(1, 0), (2, 1)] {
        let login = php_login(user, "");
        let (old, unused, new) = (app.log_in(&login), new_key(), new_key());
        let reconnect = |step| pass(if step == stalled_step { STALL_MS } else { 0 });
        assert_eq!(app.open(&old).call(&["DEL", &old]), ":1\r\n");
        reconnect(0);
        let mut request = app.open(&unused);
        pass(SLOW_REQUEST_MS);
        app.revoke(&user.to_string());
        assert_eq!(request.call(&["DEL", &unused]), ":0\r\n");
        reconnect(1);
        let reply = app.page(&new, &login);
        assert!(reply.starts_with(REFUSED) && !app.has(&new), "{reply}");
    }
}

#[test]
fn other_users_do_not_hide_a_request_that_regenerates_its_id() {
    let mut app = TestApp::new("late-other-users");
    let bystander = app.log_in(&php_login(9, ""));
    for (user, regenerates_twice) in [(1, false), (2, true)] {
        let login = php_login(user, "");
        let (old, visitor, mut new) = (app.log_in(&login), new_key(), new_key());
        assert_eq!(app.page(&visitor, "page|i:1;"), OK);
        assert_eq!(app.open(&old).call(&["DEL", &old]), ":1\r\n");
        assert_eq!(
            app.page(&bystander, &php_login(9, &format!("page|i:{user};"))),
            OK
        );
        assert_eq!(app.open(&visitor).call(&["DEL", &visitor]), ":1\r\n");
        let mut request = app.open(&new);
        app.revoke(&user.to_string());
        if regenerates_twice {
            assert_eq!(request.call(&["DEL", &new]), ":0\r\n");
            new = new_key();
            request = app.open(&new);
        }
        let reply = request.call(&["SETEX", &new, "1440", &login]);
        assert!(reply.starts_with(REFUSED) && !app.has(&new), "{reply}");
    }
    assert!(app.has(&bystander));
}

#[test]
fn logout_spares_another_device_that_regenerates_its_id() {
    let mut app = TestApp::new("late-spares-device");
    let login = php_login(1, "");
    let (phone, laptop) = (app.log_in(&login), app.log_in(&login));
    let (visitor, new) = (new_key(), new_key());
    assert_eq!(app.page(&visitor, "page|i:1;"), OK);
    assert_eq!(app.open(&phone).call(&["DEL", &phone]), ":1\r\n");
    assert_eq!(app.open(&laptop).call(&["DEL", &laptop]), ":1\r\n");
    assert_eq!(app.open(&visitor).call(&["DEL", &visitor]), ":1\r\n");
    let mut request = app.open(&new);
    // The user clicks "Log out" again.
    assert_eq!(app.open(&phone).call(&["DEL", &phone]), ":0\r\n");
    assert_eq!(request.call(&["SETEX", &new, "1440", &login]), OK);
    assert!(app.has(&new));
}

#[test]
fn login_that_follows_a_move_belongs_to_another_device() {
    let mut app = TestApp::new("late-two-devices");
    let login = php_login(7, "__ci_last_regenerate|i:1;");
    let old = app.log_in(&login);
    assert_eq!(app.page(&old, &login), OK);
    let [moved, other_device] = [(); 2].map(|()| app.log_in(&login));
    app.assert_replies(&[(&format!("DEL {other_device}"), ":1")]);
    assert!(app.has(&old) && app.has(&moved));
}
