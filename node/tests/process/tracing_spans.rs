//! Tests that tracing spans follow a write from its listener through the commit to the feed.

use crate::node::{ApiClient, curfew};
use serde_json::{Value, json};
use std::net::SocketAddr;
use test_support::redis::RedisClient;
use test_support::{ServeProcess, free_address};

const USER: &str = "ada-the-user";
const SESSION_KEY: &str = "sess:a-key-that-is-a-credential";
const STORED_VALUE: &str = "a-stored-value";

#[test]
fn spans_follow_writes_to_commit_and_feed() {
    let lines = capture_write_logs("info,curfew_writes=debug");
    for (listener, command, reaches_feed) in [
        ("request", "Start", false),
        ("request", "Patch", true),
        ("request", "Revoke", true),
        ("redis", "StoreSession", false),
        ("redis", "EndStoredSession", true),
    ] {
        let is_for_command = |line: &&Value| line["spans"][1]["command"] == command;
        let steps: Vec<_> = lines.iter().filter(is_for_command).collect();
        let mut expected = vec![
            format!("{listener}/write: proposed"),
            format!("{listener}/write/commit: committed"),
            format!("{listener}/write/commit/feed: published"),
            format!("{listener}/write: attempt ended"),
        ];
        expected.retain(|step| reaches_feed || !step.contains("feed"));
        assert_eq!(
            steps
                .iter()
                .map(|line| format_step(line))
                .collect::<Vec<_>>(),
            expected,
            "{command}"
        );
        let first = steps[0];
        let last = steps[steps.len() - 1];
        assert!(
            steps
                .iter()
                .all(|line| line["spans"][0] == first["spans"][0]),
            "{steps:#?}"
        );
        assert!(last["index"].is_u64() && last["result"] == "done", "{last}");
        assert_eq!(steps[1]["span"]["index"], last["index"]);
        if listener == "request" {
            let is_access_line =
                |line: &&Value| line["message"] == "request" && line["span"] == first["spans"][0];
            assert_eq!(lines.iter().filter(is_access_line).count(), 1, "{first}");
        }
    }
}

#[test]
fn default_level_has_only_the_request_span() {
    let lines = capture_write_logs("info");
    assert!(
        lines
            .iter()
            .any(|line| line["span"]["request_id"].is_string())
    );
    for line in lines {
        assert!(
            line["target"] != "curfew_writes" && line["spans"].is_null(),
            "{line}"
        );
    }
}

/// Formats a log line as `outer/inner: message`.
fn format_step(line: &Value) -> String {
    let spans = line["spans"].as_array().expect("a list of spans");
    let names: Vec<_> = spans.iter().map(|span| as_str(&span["name"])).collect();
    format!("{}: {}", names.join("/"), as_str(&line["message"]))
}

/// Performs writes and returns the node's log, after checking that it leaks no secrets or IDs.
fn capture_write_logs(level: &str) -> Vec<Value> {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = free_address();
    let data = dir.path().join("data");
    let mut command = curfew();
    command
        .env("CURFEW__LOG__FORMAT", "json")
        .env("CURFEW__LOG__LEVEL", level)
        .env("CURFEW__REDIS__LISTEN", redis.to_string());
    let node = ServeProcess::spawn(&mut command, &data);
    node.wait_for_stderr("the node is ready");
    let root = ApiClient::root(&node);

    // Write through both HTTP and Redis.
    let response = root
        .post("/v1/sessions", &json!({ "user_id": USER }))
        .expect(201, "")
        .body;
    let id = as_str(&response["session"]["session_id"]);
    root.patch(&format!("/v1/sessions/{id}"), &json!({"claims": {"a": 1}}));
    root.post("/v1/sessions/revoke", &json!({ "session_id": id }))
        .expect(200, "");
    store_and_delete(redis, &root.key);

    // Stop the node so that its log is complete.
    assert!(node.terminate().success());
    let log = node.stderr();
    let token = as_str(&response["session_token"]);
    let jwt = as_str(&response["session_jwt"]);
    for secret in [&root.key, token, jwt, id, USER, SESSION_KEY, STORED_VALUE] {
        assert!(!log.contains(secret), "the log shows {secret}");
    }
    log.lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect()
}

fn store_and_delete(redis: SocketAddr, api_key: &str) {
    let mut client = RedisClient::log_in(redis, api_key);
    // Deleting a session that has no user is not a revocation.
    let value = json!({"cookie": {}, "passport": {"user": USER}, "cart": STORED_VALUE}).to_string();
    assert_eq!(
        client.call(&["SET", SESSION_KEY, &value, "EX", "600"]),
        "+OK\r\n"
    );
    assert_eq!(client.call(&["DEL", SESSION_KEY]), ":1\r\n");
}

fn as_str(value: &Value) -> &str {
    value.as_str().expect("a string")
}
