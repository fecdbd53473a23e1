//! Sessions stored as hashes, using the same commands as Spring Session with Jackson.

use super::stored_sessions::{NIL, OK, TestApp, node};
use crate::redis::new_key;
use curfew_platform::clock::Clock;
use test_support::redis::bulk;

const IDLE_MS: u64 = 1_800_000;
const USER_FIELD: &str = "sessionAttr:org.springframework.session.FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME";

impl TestApp {
    fn spring_login(&mut self, user: &str, at_ms: u64) -> String {
        let old_key = new_key();
        let key = new_key();
        let times =
            format!("creationTime {at_ms} lastAccessedTime {at_ms} maxInactiveInterval 1800");
        self.assert_replies(&[
            (&format!("HMSET {old_key} {times}"), OK),
            (&format!("PEXPIREAT {old_key} {}", at_ms + IDLE_MS), ":1"),
            (&format!("RENAME {old_key} {key}"), OK),
            (&format!("HMSET {key} {USER_FIELD} \"{user}\""), OK),
            (&format!("PEXPIREAT {key} {}", at_ms + IDLE_MS), ":1"),
        ]);
        key
    }
}

fn now_ms() -> u64 {
    Clock::system().wall_ms()
}

#[test]
fn hash_lists_its_fields() {
    let mut app = TestApp::new("lister");
    let key = new_key();
    let [a, one, b, two] = ["a", "1", "b", "2"].map(bulk);
    app.assert_replies(&[
        (&format!("HSET {key} b 2 a 1"), ":2"),
        (&format!("EXPIRE {key} 600"), ":1"),
        (
            &format!("HGETALL {key}"),
            &format!("*4\r\n{a}{one}{b}{two}"),
        ),
        (&format!("HKEYS {key}"), &format!("*2\r\n{a}{b}")),
        (&format!("HVALS {key}"), &format!("*2\r\n{one}{two}")),
        ("SCAN 0 COUNT 1000 TYPE string", "*2\r\n$1\r\n0\r\n*0"),
        ("SCAN 0 COUNT 1000 TYPE hash", "*2\r\n$1\r\n0\r\n*1"),
        ("HELLO 3", "%"),
        (
            &format!("HGETALL {key}"),
            &format!("%2\r\n{a}{one}{b}{two}"),
        ),
        ("HGETALL nothing", "%0"),
    ]);
}

#[test]
fn late_spring_save_is_dropped() {
    let mut app = TestApp::new("spring");
    let key = app.spring_login("ann", now_ms());
    assert_eq!(app.revoke("ann")["revoked"], 1);
    app.assert_replies(&[
        (
            &format!(
                "HMSET {key} lastAccessedTime {} sessionAttr:cart 1",
                now_ms()
            ),
            OK,
        ),
        (&format!("HMSET {key} {USER_FIELD} \"ann\""), OK),
        (&format!("PEXPIREAT {key} {}", now_ms() + IDLE_MS), ":0"),
        (&format!("HGET {key} sessionAttr:cart"), NIL),
        (&format!("EXISTS {key}"), ":0"),
    ]);
}

#[test]
fn spring_page_views_cause_no_writes() {
    let mut app = TestApp::new("views");
    let started_ms = now_ms() - 5_000;
    let key = app.spring_login("ann", started_ms);
    let id = app.explain(&key)["session_id"].as_str().unwrap().to_owned();
    let expiry_and_version = |app: &mut TestApp| {
        let data = node()
            .get(&format!("/v1/sessions/{id}/data"))
            .expect(200, "");
        (
            app.call_integer(&["PEXPIRETIME", &key]),
            data.header("etag").unwrap().to_owned(),
        )
    };
    let before = expiry_and_version(&mut app);
    for page in 0..50 {
        let at_ms = started_ms + 5_000 - page * 7;
        app.assert_replies(&[
            (&format!("HMSET {key} lastAccessedTime {at_ms}"), OK),
            (&format!("PEXPIREAT {key} {}", at_ms + IDLE_MS), ":1"),
        ]);
    }
    assert_eq!(expiry_and_version(&mut app), before);
    // A renewal that adds more is written, and still doesn't store the access time.
    let renewal = format!("PEXPIREAT {key} {}", now_ms() + IDLE_MS + IDLE_MS / 16);
    app.assert_replies(&[(&renewal, ":1")]);
    // The reply must contain a recent time, or Spring would expire the session early.
    let reply = app.redis.call(&["HGET", &key, "lastAccessedTime"]);
    let last_accessed_ms: u64 = reply.lines().nth(1).unwrap().parse().unwrap();
    assert!(
        started_ms + 1_000 < last_accessed_ms && last_accessed_ms < now_ms() + 4_000,
        "{last_accessed_ms} after a login at {started_ms}"
    );
}

#[test]
fn indexed_repository_commands_return_a_hint() {
    let mut app = TestApp::new("indexed");
    for command in [
        "CONFIG SET notify-keyspace-events Egx",
        "PSUBSCRIBE spring:session:event:0:created:*",
    ] {
        assert!(
            app.redis.run(command).contains("repository-type=indexed"),
            "{command}"
        );
    }
}
