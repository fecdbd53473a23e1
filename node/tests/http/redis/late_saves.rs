//! With default settings, a request in flight never undoes a revocation, and undoes a logout only if
//! it looks like ordinary use.

use super::stored_sessions::{NIL, OK, TestApp, node};
use crate::redis::new_key;
use serde_json::{Value, json};
use test_support::redis::{RedisClient, bulk};
use test_support::wait_until;

const REFUSED: &str = "-LATESAVE";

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

    fn revoke_selected(&self, selector: &Value) {
        (node().request_as(&self.key, "POST", "/v1/sessions/revoke", Some(selector)))
            .expect(200, "");
    }

    fn has(&mut self, key: &str) -> bool {
        self.call_integer(&["EXISTS", key]) == 1
    }
}

#[test]
fn dropped_hash_update_fails_if_it_may_be_a_login() {
    let mut app = TestApp::new("late-hash");
    app.set_fields(&json!({"user": ["userId"]}));
    let key = new_key();
    let login = format!("HSET {key} userId 7");
    app.assert_replies(&[(&login, ":1"), (&format!("EXPIRE {key} 600"), ":1")]);
    assert_eq!(app.revoke("7")["revoked"], 1);
    app.assert_replies(&[(&login, REFUSED), (&format!("HGET {key} userId"), NIL)]);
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
        (&format!("DEL {copied}"), REFUSED),
        (&format!("GET {copied}"), &bulk("{ }")),
        (&format!("DEL {copied}"), ":0"),
        (&format!("SET {copied} {{}} EX 600"), OK),
        (&late_save, OK),
        (&format!("GET {copied}"), &bulk("{}")),
        (&format!("GET {cached}"), NIL),
        (&format!("DEL {logged_out}"), ":1"),
        (&format!("GET {logged_out}"), NIL),
    ]);
}

#[test]
fn django_cannot_copy_a_revoked_login_to_a_new_key() {
    let mut app = TestApp::new("late-cycle-key");
    let key = || format!(":1:django.contrib.sessions.cached_db{}", new_key());
    let save = |key: &str, user| format!(r#"SET {key} {{"_auth_user_id":"{user}"}} EX 600"#);
    // A login page stores an empty session first, and `cycle_key` stores the login at once.
    for (user, is_login_page) in [("7", true), ("8", false)] {
        let (old, new) = (key(), key());
        app.assert_replies(&[(&save(&old, user), OK)]);
        app.revoke(user);
        app.assert_replies(&[(&format!("GET {old}"), &bulk("{ }"))]);
        if is_login_page {
            app.assert_replies(&[(&format!("SET {new} {{}} EX 600"), OK)]);
        }
        let reply = if is_login_page { ":0" } else { REFUSED };
        app.assert_replies(&[(&save(&new, user), OK), (&format!("DEL {old}"), reply)]);
    }
}

#[test]
fn revocation_reaches_a_php_request_that_changes_its_id_twice() {
    let mut app = TestApp::new("late-twice");
    let (login, bystander) = (php_login(1, ""), php_login(2, ""));
    let (first, second, third) = (app.log_in(&login), new_key(), new_key());
    assert_eq!(app.page(&first, &login), OK);
    let mut request = app.open(&second);
    app.revoke("1");
    assert_eq!(request.call(&["DEL", &second]), ":0\r\n");
    let reply = app.page(&third, &login);
    assert!(reply.starts_with(REFUSED), "{reply}");
    assert!(!app.has(&third));
    app.log_in(&bystander);
    wait_until("the user can log in", || app.page(&new_key(), &login) == OK);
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

/// Returns a cluster time that is later than the start of every existing session.
fn next_millisecond() -> String {
    let now = || node().get("/v1/revocations").json_string("/now");
    let first = now();
    wait_until("the clock advances", || now() > first);
    now()
}

/// The commands that save a login and a logout under `key`, and read it.
fn commands(key: &str, marker: &str, user: &str) -> [String; 3] {
    let save = |user: &str| format!("SET {key} {{{marker}{user}}} EX 600");
    [save(&format!(",{user}")), save(""), format!("GET {key}")]
}

fn express(key: &str, user: &str) -> [String; 3] {
    let user = format!(r#""passport":{{"user":"{user}"}}"#);
    commands(key, r#""cookie":{"originalMaxAge":1,"path":"/"}"#, &user)
}

#[test]
fn logout_that_keeps_its_key_blocks_a_save_until_a_read_explains_it() {
    let mut app = TestApp::new("late-keeps-key");
    let key = new_key();
    let [login, logout, read] = express(&key, "ada");
    app.assert_replies(&[(&login, OK), (&logout, OK), (&login, OK)]);
    assert_eq!(app.explain(&key)["last_dropped_reason"], "not_read");
    assert!(!app.redis.run(&read).contains("ada"));
    app.assert_replies(&[(&login, OK)]);
    assert!(app.redis.run(&read).contains("ada"));
}

#[test]
fn flask_logout_holds_unless_a_read_has_no_save() {
    let mut app = TestApp::new("late-flask");
    let [login, logout, read] = commands(&new_key(), r#""_permanent":true"#, r#""_user_id":"ada""#);
    app.assert_replies(&[(&login, OK), (&logout, OK)]);
    // Each page saves the unchanged session, and then a slow page saves the login.
    for _ in 0..3 {
        assert!(!app.redis.run(&read).contains("ada"));
        app.assert_replies(&[(&logout, OK), (&login, OK)]);
    }
    assert!(!app.redis.run(&read).contains("ada"));
    app.assert_replies(&[(&login, OK)]);
    assert!(app.redis.run(&read).contains("ada"));
}

#[test]
fn configured_quarantine_applies_to_logouts() {
    let mut app = TestApp::new("late-strict");
    app.set_fields(&json!({"quarantine_ms": 2_000}));
    let key = new_key();
    let [login, logout, read] = express(&key, "ada");
    app.assert_replies(&[(&login, OK), (&logout, OK), (&read, "$"), (&login, REFUSED)]);
    assert_eq!(app.explain(&key)["last_dropped_reason"], "quarantine");
    wait_until("a real login succeeds", || {
        app.redis.run(&read);
        app.redis.run(&login) == OK
    });
    assert!(app.redis.run(&read).contains("ada"));
}

#[test]
fn slow_page_keeps_its_login_only_if_the_user_has_a_newer_one() {
    let mut app = TestApp::new("late-rotation");
    for (user, changes_key, is_revoked) in
        [("a", false, false), ("b", true, false), ("c", true, true)]
    {
        let (other_device, old) = (new_key(), new_key());
        let [save, ..] = express(&old, user);
        let log_in = || express(&new_key(), user)[0].clone();
        let earlier_login = &express(&other_device, user)[0];
        app.assert_replies(&[
            (earlier_login, OK),
            (&save, OK),
            (&format!("DEL {old}"), ":1"),
        ]);
        if is_revoked {
            app.revoke(user);
        }
        if changes_key {
            wait_until("the user can log in", || app.redis.run(&log_in()) == OK);
        }
        app.assert_replies(&[(&save, OK)]);
        assert_eq!(app.has(&old), changes_key && !is_revoked, "{user}");
    }
}

#[test]
fn expiry_and_anonymous_deletions_block_nothing() {
    let mut app = TestApp::new("late-ordinary");
    let (login, key) = (php_login(1, ""), new_key());
    assert_eq!(app.open(&key).call(&["SETEX", &key, "1440", &login]), OK);
    let mut slow = app.open(&key);
    app.assert_replies(&[(&format!("PEXPIRE {key} 1"), ":1")]);
    wait_until("the session expires", || !app.has(&key));
    assert_eq!(slow.call(&["SET", &key, &login, "EX", "1440", "XX"]), NIL);
    assert_eq!(slow.call(&["SETEX", &key, "1440", &login]), OK);
    assert!(app.has(&key));

    let key = new_key();
    let [_, visitor, _] = express(&key, "");
    app.assert_replies(&[
        (&visitor, OK),
        (&format!("DEL {key}"), ":1"),
        (&visitor, OK),
    ]);
    assert!(app.has(&key));
}

#[test]
fn php_logout_blocks_only_the_requests_that_read_the_login() {
    let mut app = TestApp::new("late-php-logout");
    let login = php_login(1, "");
    let key = app.log_in(&login);
    let mut slow = app.open(&key);
    assert_eq!(app.open(&key).call(&["DEL", &key]), ":1\r\n");
    assert!(!app.has(&key));
    assert_eq!(slow.call(&["SETEX", &key, "1440", &login]), OK);
    assert!(!app.has(&key));
    assert_eq!(app.page(&key, &login), OK);
    assert!(app.has(&key));
}

#[test]
fn second_tab_does_not_disturb_a_page_that_regenerates_its_id() {
    let mut app = TestApp::new("late-second-tab");
    let login = php_login(1, "");
    let (old, new) = (app.log_in(&login), new_key());
    assert_eq!(app.open(&old).call(&["DEL", &old]), ":1\r\n");
    let mut request = app.open(&new);
    assert_eq!(app.page(&old, "page|i:1;"), OK);
    assert_eq!(app.open(&old).call(&["DEL", &old]), ":1\r\n");
    assert_eq!(request.call(&["SETEX", &new, "1440", &login]), OK);
    assert!(app.has(&new));
}

#[test]
fn revoked_php_request_fails_at_its_next_step() {
    let mut app = TestApp::new("late-regenerates");
    // phpredis closes the old key first. Laravel can save the new key without that.
    for (user, step) in (1..).zip(["DEL", "SETEX", "new key"]) {
        let login = php_login(user, "");
        let (old, new) = (app.log_in(&login), new_key());
        let mut request = app.open(&old);
        assert_eq!(app.revoke(&user.to_string())["revoked"], 1);
        let reply = match step {
            "DEL" => request.call(&["DEL", &old]),
            "SETEX" => request.call(&["SETEX", &old, "1440", &login]),
            _ => request.call(&["SETEX", &new, "1440", &login]),
        };
        assert!(reply.starts_with(REFUSED), "{step}: {reply}");
        assert!(!app.has(&old) && !app.has(&new));
        // The browser's next request finds no session, so it can log in.
        assert_eq!(app.open(&old).call(&["DEL", &old]), ":0\r\n");
        app.log_in(&login);
    }
}

#[test]
fn every_selector_reaches_a_php_login_between_two_keys() {
    let mut app = TestApp::new("late-between");
    app.set_fields(&json!({"user": ["user_id"], "tag": ["org=org"]}));
    let bystander = php_login(99, "org|i:99;");
    let mut user = 0;
    for close in ["DEL", "SETEX"] {
        for kind in ["user", "tag", "session", "time", "application"] {
            user += 1;
            let login = php_login(user, &format!("org|i:{user};"));
            let (old, new, other) = (app.log_in(&login), new_key(), new_key());
            match close {
                "DEL" if kind == "session" => continue,
                "DEL" => assert_eq!(app.open(&old).call(&["DEL", &old]), ":1\r\n"),
                _ => assert_eq!(app.page(&old, &login), OK),
            }
            let (mut request, mut other_request) = (app.open(&new), app.open(&other));
            app.revoke_selected(&match kind {
                "user" => json!({"user_id": user.to_string()}),
                "tag" => json!({"tag": format!("org:{user}")}),
                "session" => json!({"session_token": old}),
                "time" => json!({"user_id": user.to_string(), "issued_before": next_millisecond()}),
                _ => json!({"application": app.name}),
            });
            let reply = request.call(&["SETEX", &new, "1440", &login]);
            assert!(reply.starts_with(REFUSED), "{close} {kind}: {reply}");
            assert!(!app.has(&new));
            let reply = other_request.call(&["SETEX", &other, "1440", &bystander]);
            assert_eq!(
                reply == OK,
                kind != "application",
                "{close} {kind}: {reply}"
            );
        }
    }
}

#[test]
fn revoked_login_cannot_change_its_key_outside_of_php() {
    let mut app = TestApp::new("late-other-frameworks");
    let (old, new) = (new_key(), new_key());
    app.assert_replies(&[(&express(&old, "ada")[0], OK)]);
    app.revoke("ada");
    app.assert_replies(&[
        (&format!("GET {old}"), NIL),
        (&format!("DEL {old}"), REFUSED),
    ]);
    let steps = [
        "MULTI".to_owned(),
        format!("DEL {old}"),
        format!("EXISTS {new}"),
    ];
    for step in steps {
        app.redis.run(&step);
    }
    assert!(app.redis.run("EXEC").contains(REFUSED));
    app.assert_replies(&[(&format!("GETDEL {old}"), NIL)]);
    // A clean-up of several keys isn't a change of keys.
    app.assert_replies(&[(&format!("DEL {old} {new}"), ":0")]);

    // The revocation arrives between the deletion and the save.
    let old = new_key();
    app.assert_replies(&[
        (&express(&old, "bob")[0], OK),
        (&format!("DEL {old}"), ":1"),
    ]);
    assert_eq!(app.revoke("bob")["revoked"], 0);
    let [save, ..] = express(&new, "bob");
    app.assert_replies(&[(&save, REFUSED), (&express(&new_key(), "cyd")[0], OK)]);
    wait_until("a real login succeeds", || app.redis.run(&save) == OK);
}

/// Spring's reactive repository deletes every session that it doesn't find.
#[test]
fn spring_can_delete_the_key_of_a_revoked_login() {
    let mut app = TestApp::new("late-spring");
    let key = new_key();
    let principal = "sessionAttr:org.springframework.session.\
        FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME";
    let save = format!("HSET {key} creationTime 1 maxInactiveInterval 1800 {principal} \"ada\"");
    app.assert_replies(&[(&save, ":3")]);
    assert_eq!(app.revoke("ada")["revoked"], 1);
    app.assert_replies(&[(&format!("DEL {key}"), ":0")]);
}

#[test]
fn login_that_one_transaction_deletes_and_saves_is_kept() {
    let mut app = TestApp::new("late-replaced");
    let key = new_key();
    let [login, _, read] = express(&key, "ada");
    let changed = login.replace(r#""path""#, r#""secure":true,"path""#);
    let delete = format!("DEL {key}");
    app.assert_replies(&[(&login, OK), ("MULTI", OK), (&delete, "+"), (&changed, "+")]);
    app.assert_replies(&[("EXEC", "*2\r\n:1\r\n+OK\r\n")]);
    assert!(app.redis.run(&read).contains("secure"));
    assert_eq!(app.revoke("ada")["revoked"], 1);
}

#[test]
fn marker_can_take_the_key_of_a_logout() {
    let mut app = TestApp::new("late-marker");
    let key = "session:7";
    let [login, _, read] = express(key, "ada");
    app.assert_replies(&[
        (&login, OK),
        (&format!("DEL {key}"), ":1"),
        (&format!("SET {key} logged-out EX 60"), OK),
        (&read, &bulk("logged-out")),
    ]);
}

#[test]
fn lock_on_a_revoked_session_is_released_when_its_request_exits() {
    let mut app = TestApp::new("late-lock");
    for (user, saves) in [(1, true), (2, false)] {
        let login = php_login(user, "");
        let key = app.log_in(&login);
        let lock = format!("{key}:lock");
        let mut request = node().redis_as(&app.key);
        assert_eq!(request.call(&["SET", &lock, "1", "NX", "EX", "300"]), OK);
        request.call(&["GET", &key]);
        app.revoke(&user.to_string());
        if saves {
            assert!(
                request
                    .call(&["SETEX", &key, "1440", &login])
                    .starts_with(REFUSED)
            );
        } else {
            assert_eq!(request.call(&["EXPIRE", &key, "1440"]), ":0\r\n");
        }
        assert!(app.has(&lock));
        // The same commands on a key that never held a login.
        let (job, mut worker) = (new_key(), node().redis_as(&app.key));
        let job_lock = format!("{job}:lock");
        assert_eq!(worker.call(&["SET", &job_lock, "1", "NX", "EX", "300"]), OK);
        assert_eq!(worker.call(&["EXPIRE", &job, "1440"]), ":0\r\n");
        drop(worker);
        drop(request);
        wait_until("the lock is released", || !app.has(&lock));
        assert!(app.has(&job_lock));
    }
}

#[test]
fn revocation_holds_if_the_login_has_expired_during_the_request() {
    let mut app = TestApp::new("late-expired");
    let (login, php_key, express_key) = (php_login(1, ""), new_key(), new_key());
    let [save, ..] = express(&express_key, "1");
    assert_eq!(app.page(&php_key, &login), OK);
    app.assert_replies(&[(&save, OK)]);
    let mut slow = app.open(&php_key);
    for key in [&php_key, &express_key] {
        app.assert_replies(&[(&format!("PEXPIRE {key} 1"), ":1")]);
        wait_until("the session expires", || !app.has(key));
    }
    assert_eq!(app.revoke("1")["revoked"], 0);
    assert!(
        slow.call(&["SETEX", &php_key, "1440", &login])
            .starts_with(REFUSED)
    );
    app.assert_replies(&[(&save, OK)]);
    assert!(!app.has(&php_key) && !app.has(&express_key));
    assert_eq!(app.page(&php_key, &login), OK);
    assert!(app.has(&php_key));
}
