//! Tests encrypted data across cluster secret rotation, compromise recovery, and restore.

use crate::node::{ApiClient, CommandExt as _, TestFolders, curfew, text};
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use test_support::redis::RedisClient;
use test_support::{ServeProcess, free_address};

const OLD: &str = "the-old-cluster-secret-of-these-tests";
const NEW: &str = "the-new-cluster-secret-of-these-tests";
const ROOT: &str = "the-root-api-key-of-these-tests-0123";
const STORED: &str = "sess:GzQoI0jwT5yQ2bLkXv7nPd0000000001";
const VALUE: &str = r#"{"cookie":{"path":"/"},"passport":{"user":"dora"}}"#;

fn program(secrets: &[&str]) -> Command {
    let mut command = curfew();
    command.env("CURFEW_CLUSTER_SECRET", secrets.join(" "));
    command.env("CURFEW_ROOT_KEY", ROOT);
    command
}

struct Node {
    process: ServeProcess,
    redis: SocketAddr,
    root: String,
}

impl Node {
    fn start(home: &TestFolders, name: &str, secrets: &[&str]) -> Self {
        let (mut command, redis) = (program(secrets), free_address());
        command.env("CURFEW__REDIS__LISTEN", redis.to_string());
        command.env("CURFEW__LOG__LEVEL", "error");
        let process = ServeProcess::start(&mut command, &home.path(name));
        let root = ROOT.to_owned();
        Self {
            process,
            redis,
            root,
        }
    }

    /// Starts a node with the old secret and a stored session. Also returns the token of a session
    /// created with an `Idempotency-Key`.
    fn filled(home: &TestFolders) -> (Self, Value) {
        let node = Self::start(home, "data", &[OLD]);
        assert_eq!(node.redis(&["SET", STORED, VALUE]), "+OK\r\n");
        let token = node.login("eve", Some("login-1"));
        (node, token)
    }

    fn restart(self, home: &TestFolders, secrets: &[&str]) -> Self {
        assert!(self.process.terminate().success());
        Self::start(home, "data", secrets)
    }

    #[track_caller]
    fn run(&self, args: &[&str], succeeds: bool) -> String {
        let mut command = curfew();
        command.args(args).env("CURFEW_API_KEY", &self.root);
        command.at(&self.process).printed(succeeds)
    }

    /// Returns the reply to one Redis command.
    fn redis(&self, words: &[&str]) -> String {
        RedisClient::log_in(self.redis, &self.root).call(words)
    }

    fn lists_the_stored_session(&self) -> bool {
        self.redis(&["KEYS", "*"]) == format!("*1\r\n${}\r\n{STORED}\r\n", STORED.len())
    }

    fn has_the_stored_session(&self) -> bool {
        self.redis(&["GET", STORED]).contains(VALUE)
    }

    fn post(&self, path: &str, idempotency_key: Option<&str>, body: &Value) -> Value {
        let header = idempotency_key.map(|key| ("Idempotency-Key", key));
        ApiClient::new(self.process.api, &self.root)
            .send("POST", path, header.as_slice(), body)
            .body
    }

    fn login(&self, user: &str, idempotency_key: Option<&str>) -> Value {
        let started = self.post("/v1/sessions", idempotency_key, &json!({"user_id": user}));
        assert!(started["session_token"].is_string(), "{started}");
        started["session_token"].clone()
    }

    fn accepts(&self, token: &Value) -> bool {
        let body = json!({"session_token": token});
        self.post("/v1/sessions/authenticate", None, &body)["session_jwt"].is_string()
    }

    /// Creates a passphrase-protected backup, which can be opened without a cluster secret.
    fn back_up(&self, home: &TestFolders) {
        let (backup, passphrase) = (home.path("backup"), home.path("passphrase"));
        fs::write(&passphrase, "a passphrase of some length").expect("a file");
        let (out, passphrase) = (text(&backup), text(&passphrase));
        self.run(
            &["backup", "--out", out, "--passphrase-file", passphrase],
            true,
        );
    }

    /// Exports the revocations since the backup.
    fn export(&self, home: &TestFolders) {
        let (export, backup) = (home.path("export"), home.path("backup"));
        let files = ["--out", text(&export), "--backup", text(&backup)];
        self.run(
            &[&["revocations", "export", "--once"][..], &files].concat(),
            true,
        );
    }
}

/// Runs a command on the backup, with the data directory `name`.
fn with_backup(home: &TestFolders, command: &[&str], name: &str, secrets: &[&str]) -> String {
    let mut run = program(secrets);
    run.args(command).arg(home.path("backup"));
    run.arg("--passphrase-file").arg(home.path("passphrase"));
    run.arg("--data-dir").arg(home.path(name)).printed(true)
}

/// Restores the backup and applies the exported revocations.
fn restore(home: &TestFolders, name: &str, secrets: &[&str]) -> String {
    let export = home.path("export");
    let command = ["restore", "--yes", "--revocations", text(&export)];
    with_backup(home, &command, name, secrets)
}

#[test]
fn old_secret_is_not_needed_after_a_rewrap() {
    let home = TestFolders::new();
    let (node, token) = Node::filled(&home);
    let node = node.restart(&home, &[NEW, OLD]);
    let first = node.run(&["secret", "rewrap"], true);
    assert!(
        first.contains("remove every other cluster secret"),
        "{first}"
    );
    let again: Value =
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
        (&again["complete"], &again["encrypted"]),
        (&json!(true), &json!(counts))
    );

    let node = node.restart(&home, &[NEW]);
    assert!(node.lists_the_stored_session() && node.has_the_stored_session());
    assert_eq!(node.login("eve", Some("login-1")), token);
}

#[test]
fn kept_sessions_are_those_not_given_away() {
    let home = TestFolders::new();
    let node = Node::start(&home, "data", &[OLD]);
    let earlier = node.login("ann", None);
    drop(node);
    let (node, shown) = Node::filled(&home);
    let later = node.login("bob", None);
    node.back_up(&home);
    // A rewrap does not affect the data that the attacker already has.
    let mut node = node.restart(&home, &[NEW, OLD]);
    node.run(&["secret", "rewrap"], true);
    assert!(node.has_the_stored_session() && node.accepts(&shown));

    let out = home.path("root.key");
    let replace = [
        "secret",
        "replace",
        "--leaked",
        "--rewrapped",
        "--keep-sessions",
        "--yes",
    ];
    let done = node.run(&[&replace[..], &["--out", text(&out)]].concat(), true);
    let (_, result) = done.split_once("revoked at position").expect("the result");
    for line in [
        " 2 sessions",
        "keys of stored sessions: 1\n",
        "for an Idempotency-Key: 1\n",
    ] {
        assert!(result.contains(line), "{done}");
    }
    node.root = fs::read_to_string(&out)
        .expect("the new key")
        .trim()
        .to_owned();
    let assert_kept = |node: &Node| {
        assert!(!node.has_the_stored_session() && !node.accepts(&json!(STORED)));
        assert!(!node.accepts(&shown) && node.accepts(&earlier) && node.accepts(&later));
    };
    assert_kept(&node);
    // A late save must not restore the login.
    node.redis(&["SET", STORED, VALUE]);
    assert_kept(&node);

    node.export(&home);
    restore(&home, "restored", &[NEW, OLD]);
    assert_kept(&Node::start(&home, "restored", &[NEW]));
}

#[test]
fn restore_rewraps_or_names_the_missing_secret() {
    let home = TestFolders::new();
    let (node, token) = Node::filled(&home);
    node.back_up(&home);
    node.export(&home);
    drop(node);
    let missing = "session keys: 1 cannot be decrypted without cluster secret ";
    let check = |secrets| with_backup(&home, &["backup", "check"], "none", secrets);
    assert!(check(&[NEW]).contains(missing));
    assert!(check(&[NEW, OLD]).contains("intact and fully readable"));

    assert!(!restore(&home, "exported", &[NEW, OLD]).contains("warning"));
    with_backup(
        &home,
        &["restore", "--accept-resurrection"],
        "whole",
        &[NEW, OLD],
    );
    for name in ["exported", "whole"] {
        let node = Node::start(&home, name, &[NEW]);
        assert!(
            node.lists_the_stored_session() && node.accepts(&token),
            "{name}"
        );
        assert_eq!(node.login("eve", Some("login-1")), token, "{name}");
    }

    fs::remove_dir_all(home.path("data")).expect("the old data");
    assert!(restore(&home, "data", &[NEW]).contains(missing));
    let node = Node::start(&home, "data", &[NEW]);
    assert!(node.has_the_stored_session());
    assert!(node.run(&["secret", "rewrap"], false).contains(missing));
    let node = node.restart(&home, &[NEW, OLD]);
    node.run(&["secret", "rewrap"], true);
    assert!(node.restart(&home, &[NEW]).lists_the_stored_session());
}
