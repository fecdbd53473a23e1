//! Tests encrypted data across cluster secret rotation, compromise recovery, and restore.

use crate::node::{ApiClient, CommandExt as _, TestDir, curfew, path_str};
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use test_support::redis::RedisClient;
use test_support::{ServeProcess, free_address};

const OLD_SECRET: &str = "the-old-cluster-secret-of-these-tests";
const NEW_SECRET: &str = "the-new-cluster-secret-of-these-tests";
const ROOT_KEY: &str = "the-root-api-key-of-these-tests-0123";
const SESSION_KEY: &str = "sess:GzQoI0jwT5yQ2bLkXv7nPd0000000001";
const SESSION_VALUE: &str = r#"{"cookie":{"path":"/"},"passport":{"user":"dora"}}"#;

fn curfew_with_secrets(secrets: &[&str]) -> Command {
    let mut command = curfew();
    command.env("CURFEW_CLUSTER_SECRET", secrets.join(" "));
    command.env("CURFEW_ROOT_KEY", ROOT_KEY);
    command
}

struct Node {
    process: ServeProcess,
    redis: SocketAddr,
    root_key: String,
}

impl Node {
    fn start(dir: &TestDir, name: &str, secrets: &[&str]) -> Self {
        let mut command = curfew_with_secrets(secrets);
        let redis = free_address();
        command.env("CURFEW__REDIS__LISTEN", redis.to_string());
        command.env("CURFEW__LOG__LEVEL", "error");
        let process = ServeProcess::start(&mut command, &dir.path(name));
        let root_key = ROOT_KEY.to_owned();
        Self {
            process,
            redis,
            root_key,
        }
    }

    /// Starts a node with the old secret and a stored session. Also returns the token of a session
    /// created with an `Idempotency-Key`.
    fn start_with_sessions(dir: &TestDir) -> (Self, Value) {
        let node = Self::start(dir, "data", &[OLD_SECRET]);
        assert_eq!(node.redis(&["SET", SESSION_KEY, SESSION_VALUE]), "+OK\r\n");
        let token = node.login("eve", Some("login-1"));
        (node, token)
    }

    fn restart(self, dir: &TestDir, secrets: &[&str]) -> Self {
        assert!(self.process.terminate().success());
        Self::start(dir, "data", secrets)
    }

    #[track_caller]
    fn run(&self, args: &[&str], succeeds: bool) -> String {
        let mut command = curfew();
        command.args(args).env("CURFEW_API_KEY", &self.root_key);
        command.target_node(&self.process).run_checked(succeeds)
    }

    /// Returns the reply to one Redis command.
    fn redis(&self, args: &[&str]) -> String {
        RedisClient::log_in(self.redis, &self.root_key).call(args)
    }

    fn lists_stored_session(&self) -> bool {
        self.redis(&["KEYS", "*"]) == format!("*1\r\n${}\r\n{SESSION_KEY}\r\n", SESSION_KEY.len())
    }

    fn has_stored_session(&self) -> bool {
        self.redis(&["GET", SESSION_KEY]).contains(SESSION_VALUE)
    }

    fn post(&self, path: &str, idempotency_key: Option<&str>, body: &Value) -> Value {
        let header = idempotency_key.map(|key| ("Idempotency-Key", key));
        ApiClient::new(self.process.api, &self.root_key)
            .send("POST", path, header.as_slice(), body)
            .body
    }

    fn login(&self, user: &str, idempotency_key: Option<&str>) -> Value {
        let response = self.post("/v1/sessions", idempotency_key, &json!({"user_id": user}));
        assert!(response["session_token"].is_string(), "{response}");
        response["session_token"].clone()
    }

    fn accepts(&self, token: &Value) -> bool {
        let body = json!({"session_token": token});
        self.post("/v1/sessions/authenticate", None, &body)["session_jwt"].is_string()
    }

    /// Creates a passphrase-protected backup, which can be opened without a cluster secret.
    fn back_up(&self, dir: &TestDir) {
        let backup = dir.path("backup");
        let passphrase = dir.path("passphrase");
        fs::write(&passphrase, "a passphrase of some length").expect("a file");
        let out = path_str(&backup);
        let passphrase = path_str(&passphrase);
        self.run(
            &["backup", "--out", out, "--passphrase-file", passphrase],
            true,
        );
    }

    /// Exports the revocations since the backup.
    fn export(&self, dir: &TestDir) {
        let export = dir.path("export");
        let backup = dir.path("backup");
        let files = ["--out", path_str(&export), "--backup", path_str(&backup)];
        self.run(
            &[&["revocations", "export", "--once"][..], &files].concat(),
            true,
        );
    }
}

/// Runs a command on the backup, with the data directory `name`.
fn run_on_backup(dir: &TestDir, args: &[&str], name: &str, secrets: &[&str]) -> String {
    let mut command = curfew_with_secrets(secrets);
    command.args(args).arg(dir.path("backup"));
    command.arg("--passphrase-file").arg(dir.path("passphrase"));
    command
        .arg("--data-dir")
        .arg(dir.path(name))
        .run_checked(true)
}

/// Restores the backup and applies the exported revocations.
fn restore(dir: &TestDir, name: &str, secrets: &[&str]) -> String {
    let export = dir.path("export");
    let command = ["restore", "--yes", "--revocations", path_str(&export)];
    run_on_backup(dir, &command, name, secrets)
}

#[test]
fn old_secret_is_not_needed_after_a_rewrap() {
    let dir = TestDir::new();
    let (node, token) = Node::start_with_sessions(&dir);
    let node = node.restart(&dir, &[NEW_SECRET, OLD_SECRET]);
    let output = node.run(&["secret", "rewrap"], true);
    assert!(
        output.contains("remove every other cluster secret"),
        "{output}"
    );
    let report: Value =
        serde_json::from_str(&node.run(&["secret", "rewrap", "--json"], true)).expect("JSON");
    let count = |kind: &str, current: u64| json!({"kind": kind, "current": current, "left": 0, "unreadable": 0, "missing_secret_ids": []});
    let counts = [
        count("signing_keys", 2),
        count("session_keys", 1),
        count("shown_secrets", 1),
        count("ca_keys", 0),
        count("webhook_secrets", 0),
        count("plain_keys", 0),
    ];
    assert_eq!(
        (&report["complete"], &report["encrypted"]),
        (&json!(true), &json!(counts))
    );

    let node = node.restart(&dir, &[NEW_SECRET]);
    assert!(node.lists_stored_session() && node.has_stored_session());
    assert_eq!(node.login("eve", Some("login-1")), token);
}

#[test]
fn keep_sessions_still_revokes_exposed_sessions() {
    let dir = TestDir::new();
    let node = Node::start(&dir, "data", &[OLD_SECRET]);
    let earlier = node.login("ann", None);
    drop(node);
    let (node, exposed) = Node::start_with_sessions(&dir);
    let later = node.login("bob", None);
    node.back_up(&dir);
    // A rewrap does not affect the data that the attacker already has.
    let mut node = node.restart(&dir, &[NEW_SECRET, OLD_SECRET]);
    node.run(&["secret", "rewrap"], true);
    assert!(node.has_stored_session() && node.accepts(&exposed));

    let out = dir.path("root.key");
    let replace = [
        "secret",
        "replace",
        "--leaked",
        "--rewrapped",
        "--keep-sessions",
        "--yes",
    ];
    let output = node.run(&[&replace[..], &["--out", path_str(&out)]].concat(), true);
    let (_, result) = output
        .split_once("revoked at position")
        .expect("the result");
    for line in [
        " 2 sessions",
        "keys of stored sessions: 1\n",
        "for an Idempotency-Key: 1\n",
    ] {
        assert!(result.contains(line), "{output}");
    }
    node.root_key = fs::read_to_string(&out)
        .expect("the new key")
        .trim()
        .to_owned();
    let assert_only_exposed_revoked = |node: &Node| {
        assert!(!node.has_stored_session() && !node.accepts(&json!(SESSION_KEY)));
        assert!(!node.accepts(&exposed) && node.accepts(&earlier) && node.accepts(&later));
    };
    assert_only_exposed_revoked(&node);
    // A late save must not restore the login.
    node.redis(&["SET", SESSION_KEY, SESSION_VALUE]);
    assert_only_exposed_revoked(&node);

    node.export(&dir);
    restore(&dir, "restored", &[NEW_SECRET, OLD_SECRET]);
    assert_only_exposed_revoked(&Node::start(&dir, "restored", &[NEW_SECRET]));
}

#[test]
fn restore_rewraps_or_reports_missing_secret() {
    let dir = TestDir::new();
    let (node, token) = Node::start_with_sessions(&dir);
    node.back_up(&dir);
    node.export(&dir);
    drop(node);
    let missing = "session keys: 1 cannot be decrypted without cluster secret ";
    let check = |secrets| run_on_backup(&dir, &["backup", "check"], "none", secrets);
    assert!(check(&[NEW_SECRET]).contains(missing));
    assert!(check(&[NEW_SECRET, OLD_SECRET]).contains("intact and fully readable"));

    assert!(!restore(&dir, "exported", &[NEW_SECRET, OLD_SECRET]).contains("warning"));
    run_on_backup(
        &dir,
        &["restore", "--accept-resurrection"],
        "whole",
        &[NEW_SECRET, OLD_SECRET],
    );
    for name in ["exported", "whole"] {
        let node = Node::start(&dir, name, &[NEW_SECRET]);
        assert!(
            node.lists_stored_session() && node.accepts(&token),
            "{name}"
        );
        assert_eq!(node.login("eve", Some("login-1")), token, "{name}");
    }

    fs::remove_dir_all(dir.path("data")).expect("the old data");
    assert!(restore(&dir, "data", &[NEW_SECRET]).contains(missing));
    let node = Node::start(&dir, "data", &[NEW_SECRET]);
    assert!(node.has_stored_session());
    assert!(node.run(&["secret", "rewrap"], false).contains(missing));
    let node = node.restart(&dir, &[NEW_SECRET, OLD_SECRET]);
    node.run(&["secret", "rewrap"], true);
    assert!(node.restart(&dir, &[NEW_SECRET]).lists_stored_session());
}
