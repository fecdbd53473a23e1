//! Stored sessions at the capacity limits and under a maximum age.

use crate::node::{HttpNode, ROOT_KEY, start_node_with};
use crate::redis::atomic::transact;
use crate::redis::{new_key, with_redis};
use serde_json::{Value, json};
use test_support::redis::bulk;
use test_support::wait_until;

const OK: &str = "+OK\r\n";
const NIL: &str = "$-1\r\n";

fn set_policy(node: &HttpNode, change: &Value) -> Value {
    node.request("PATCH", "/admin/v1/policy", Some(change))
        .expect(200, "")
        .body["policy"]
        .clone()
}

fn passport(user: Option<&str>, bytes: usize) -> String {
    json!({"cookie": {}, "passport": {"user": user}, "cart": "x".repeat(bytes)}).to_string()
}

#[test]
fn data_limit_warns_before_logins_fail() {
    let (node, _stopper) = start_node_with("redis-data-warning", with_redis);
    set_policy(&node, &json!({"data_total_max_bytes": 1 << 20}));
    let mut redis = node.redis_as(ROOT_KEY);
    for number in 1..=17 {
        assert_eq!(
            node.get("/admin/v1/cluster")
                .json_string("/findings/0/name"),
            "healthy",
            "before login {number}"
        );
        assert_eq!(
            redis.call(&["SET", &new_key(), &passport(Some("ada"), 50_000)]),
            OK
        );
    }
    let status = node.get("/admin/v1/cluster").body;
    let finding = status["findings"][0].to_string();
    for part in ["capacity_low", "81%", "`root`", "data_total_max_bytes=N"] {
        assert!(finding.contains(part), "{finding}");
    }
    assert_eq!(status["capacity"][2]["largest_consumer"], "root");
    let gauge = r#"curfew_capacity_used_ratio{limit="data_total_max_bytes"} 0.81"#;
    wait_until("the gauge is updated", || {
        node.get("/metrics").text.contains(gauge)
    });
}

#[test]
fn full_cluster_ends_a_login_however_it_is_overwritten() {
    let (node, _stopper) = start_node_with("redis-full-logouts", with_redis);
    let mut redis = node.redis_as(ROOT_KEY);
    let cases = [
        (passport(None, 10), None, OK),
        (passport(None, 10), Some("XX"), OK),
        (passport(None, 10), Some("GET"), "$"),
        (passport(None, 70_000), None, OK),
        (
            passport(Some("eve"), 10),
            None,
            "-OOM the previous user was logged out",
        ),
    ];
    let keys = cases.each_ref().map(|_| new_key());
    for key in &keys {
        assert_eq!(redis.call(&["SET", key, &passport(Some("ada"), 10)]), OK);
    }
    set_policy(&node, &json!({"sessions_max": keys.len()}));
    assert!(redis.run("SET nobody_LOCK 1 NX EX 300").starts_with("-OOM"));
    for (key, (value, option, expected)) in keys.iter().zip(&cases) {
        assert_eq!(redis.run(&format!("SET {key}_LOCK 1 NX EX 300")), OK);
        let login = redis.call(&["SET", &new_key(), &passport(Some("bob"), 10)]);
        assert!(login.starts_with("-OOM"), "a login evicted the lock");
        assert_eq!(redis.run(&format!("GET {key}_LOCK")), bulk("1"));
        let reply = redis.call(&[&["SET", key, value], option.as_slice()].concat());
        assert!(reply.starts_with(expected), "{reply}");
        assert_eq!(redis.call(&["GET", key]), NIL);
    }
}

#[test]
fn full_cluster_lets_a_logout_lock_a_regenerated_key() {
    const LOGIN: &str = r#"__id|s:3:"ada";__authKey|N;"#;
    let (node, _stopper) = start_node_with("redis-full-regenerate", with_redis);
    let mut redis = node.redis_as(ROOT_KEY);
    assert_eq!(redis.call(&["SET", "old", LOGIN]), OK);
    set_policy(&node, &json!({"sessions_max": 1}));
    assert!(redis.run("SET new_LOCK 1 NX EX 300").starts_with("-OOM"));
    assert_eq!(redis.run("GET old"), bulk(LOGIN));
    assert_eq!(redis.call(&["SET", "old", LOGIN]), OK);
    assert_eq!(redis.run("SET new_LOCK 1 NX EX 300"), OK);
}

#[test]
fn new_key_does_not_restart_the_maximum_age() {
    const LOGIN: &str = r#"__id|s:3:"ada";__authKey|N;"#;
    let (node, _stopper) = start_node_with("redis-max-age", with_redis);
    set_policy(&node, &json!({"session_max_age_seconds": 600}));
    let mut redis = node.redis_as(ROOT_KEY);
    assert_eq!(redis.run(&format!("SETEX first 86400 {LOGIN}")), OK);
    // Only a new authentication gets the higher value.
    set_policy(&node, &json!({"session_max_age_seconds": 7_200}));
    let ttl = |key| -> u64 {
        let reply = node.redis_as(ROOT_KEY).call(&["TTL", key]);
        reply[1..].trim().parse().expect("the key exists")
    };
    // `session_regenerate_id()` reconnects between the two keys.
    let regenerate = |old: &str, close: &str, new: &str| {
        let (mut before, mut after) = (node.redis_as(ROOT_KEY), node.redis_as(ROOT_KEY));
        assert!(before.call(&["GET", old]).starts_with('$'));
        assert!(!before.run(close).starts_with('-'));
        assert_eq!(after.call(&["GET", new]), NIL);
        assert_eq!(after.call(&["SETEX", new, "86400", LOGIN]), OK);
    };
    regenerate("first", &format!("SETEX first 86400 {LOGIN}"), "copy");
    regenerate("copy", "DEL copy", "second");
    assert!(ttl("second") <= 600);
    assert_eq!(redis.run("RENAME second third"), OK);
    assert_eq!(redis.run("EXPIRE third 86400"), ":1\r\n");
    assert!(ttl("third") <= 600);
    regenerate("anonymous", "DEL anonymous", "other");
    assert!(ttl("other") > 600);
}

#[test]
fn presets_set_the_maximum_age() {
    let (node, _stopper) = start_node_with("redis-max-age-presets", with_redis);
    for (change, expected) in [
        (json!({"preset": "aal2"}), json!(86_400)),
        (json!({"preset": "aal1"}), json!(null)),
        (
            json!({"preset": "aal3", "session_ttl_seconds": 900, "session_ttl_max_seconds": 900}),
            json!(900),
        ),
        (json!({"preset": "aal3"}), json!(43_200)),
    ] {
        assert_eq!(
            set_policy(&node, &change)["session_max_age_seconds"],
            expected
        );
    }
    let unlimited = json!({"preset": "aal3", "session_max_age_seconds": null});
    node.request("PATCH", "/admin/v1/policy", Some(&unlimited))
        .expect(400, "invalid_field");
    let old =
        json!({"user_id": "ada", "factors": [{"method": "pwd", "at": "2026-01-01T00:00:00Z"}]});
    let response = node
        .post("/v1/sessions", &old)
        .expect(400, "authentication_too_old");
    assert!(
        response.text.contains("session_max_age_seconds"),
        "{response:?}"
    );
}

#[test]
fn rejected_key_does_not_block_a_logout_in_the_same_transaction() {
    let (node, _stopper) = start_node_with("redis-full-transaction", with_redis);
    let mut redis = node.redis_as(ROOT_KEY);
    let logins = [(); 4].map(|()| new_key());
    for key in &logins {
        assert_eq!(redis.call(&["SET", key, &passport(Some("ada"), 10)]), OK);
    }
    set_policy(&node, &json!({"sessions_max": 1}));
    let anonymous = passport(None, 10);
    for (position, login) in logins.iter().enumerate() {
        let created = [new_key(), new_key()];
        assert_eq!(redis.call(&["WATCH", &created[0], login]), OK);
        assert_eq!(redis.run("MULTI"), OK);
        for key in &created[..=position / 2] {
            redis.call(&["SET", key, &passport(Some("bob"), 10)]);
        }
        match position % 2 {
            0 => redis.call(&["SET", login, &anonymous]),
            _ => redis.call(&["DEL", login]),
        };
        // A closed connection tells the client that only some of the writes may have been applied.
        assert!(redis.request(&["EXEC"]).is_err(), "case {position}");
        redis = node.redis_as(ROOT_KEY);
        for key in [login, &created[0], &created[1]] {
            assert_eq!(redis.call(&["GET", key]), NIL, "case {position}");
        }
    }
}

#[test]
fn transaction_without_watch_fails_only_the_commands_that_exceed_a_limit() {
    let (node, _stopper) = start_node_with("redis-full-pipeline", with_redis);
    let mut redis = node.redis_as(ROOT_KEY);
    let logins = [(); 4].map(|()| new_key());
    let (ada, bob) = (passport(Some("ada"), 1), passport(Some("bob"), 1));
    for key in &logins {
        assert_eq!(redis.call(&["SET", key, &ada]), OK);
    }
    assert_eq!(redis.run("SET record kept"), OK);
    set_policy(&node, &json!({"sessions_max": 1}));
    for (login, created) in logins.iter().zip([
        vec![new_key()],
        vec![new_key(), new_key()],
        vec!["record".to_owned()],
    ]) {
        let mut commands: Vec<_> = created
            .iter()
            .map(|key| format!("SET {key} {bob} EX 600"))
            .collect();
        commands.extend([format!("DEL {login}"), "GET record".to_owned()]);
        let replies = transact(&mut redis, &commands);
        assert_eq!(replies.matches("OOM").count(), created.len(), "{replies}");
        assert!(replies.ends_with(" 1 kept"), "{replies}");
        assert_eq!(redis.call(&["GET", login]), NIL);
    }
    assert_eq!(redis.run("DBSIZE"), ":2\r\n");
}

#[test]
fn logout_by_a_save_in_a_transaction_is_audited() {
    let (node, _stopper) = start_node_with("redis-audited-transaction", with_redis);
    let mut redis = node.redis_as(ROOT_KEY);
    let key = new_key();
    assert_eq!(redis.call(&["SET", &key, &passport(Some("ada"), 10)]), OK);
    assert_eq!(redis.call(&["WATCH", &key]), OK);
    assert_eq!(redis.run("MULTI"), OK);
    redis.call(&["SET", &key, &passport(None, 10)]);
    assert!(redis.run("EXEC").contains("OK"));
    test_support::wait_until("the audit log has the logout", || {
        let log = node.request_as(ROOT_KEY, "GET", "/admin/v1/audit", None);
        log.body.to_string().contains(r#""reason":"logout""#)
    });
}
