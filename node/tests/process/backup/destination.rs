//! A test fixture for a backup directory and the nodes that write to it.

use crate::node::{ApiClient, LocalNode, TestDir, path_str, run_curfew};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use test_support::redis::RedisClient;
use test_support::{free_address, wait_until};

pub(super) struct Destination {
    pub(super) dir: TestDir,
    pub(super) backups: PathBuf,
    redis: SocketAddr,
}

impl Destination {
    pub(super) fn new() -> Self {
        let dir = TestDir::new();
        let backups = dir.path("backups");
        fs::create_dir(&backups).expect("create directory");
        Self {
            dir,
            backups,
            redis: free_address(),
        }
    }

    pub(super) fn start_node(&self, name: &str, keep: &str) -> LocalNode {
        let settings = [
            ("CURFEW__BACKUP__DIRECTORY", path_str(&self.backups)),
            ("CURFEW__BACKUP__KEEP", keep),
            ("CURFEW__REDIS__LISTEN", &self.redis.to_string()),
        ];
        let node = LocalNode::start(&self.dir, name, &settings);
        wait_until("the cluster has a backup and an archive", || {
            node.finding("backup_made").is_some()
                && self.archive_dir(&cluster_id(&node)).join("head").exists()
        });
        node
    }

    /// Starts a node without waiting for it. It has no Redis listener, so that it can run alongside
    /// another cluster.
    pub(super) fn spawn_node(&self, name: &str) -> LocalNode {
        LocalNode::spawn(
            &self.dir,
            name,
            &[("CURFEW__BACKUP__DIRECTORY", path_str(&self.backups))],
        )
    }

    pub(super) fn back_up(&self, node: &LocalNode) -> PathBuf {
        let file = self.backups.join("by-hand");
        node.run(&["backup", "--force", "--out", path_str(&file)], 0);
        file
    }

    /// Waits until all writes are archived, then asserts how many sessions a restore would keep.
    pub(super) fn wait_until_archived(&self, node: &LocalNode, expected_sessions: u64) {
        let id = cluster_id(node);
        let last_index = status(node)["node"]["digest"]["index"].as_u64();
        assert!(last_index.is_some());
        wait_until("the writes are archived", || {
            let head = fs::File::open(self.archive_dir(&id).join("head")).expect("a head");
            Some(
                curfew_backup::format::BackupHeader::read_from(head)
                    .expect("a header")
                    .index,
            ) >= last_index
        });
        let output = node.run(
            &[
                "backup",
                "check",
                path_str(&self.backups),
                "--cluster",
                &id,
                "--json",
            ],
            0,
        );
        assert_eq!(
            parse_first_line(&output)["sessions_that_stay"],
            expected_sessions,
            "{output}"
        );
    }

    /// Runs a `curfew backup` subcommand on the destination with the first cluster's secret.
    #[track_caller]
    pub(super) fn run_backup_command(
        &self,
        subcommand: &str,
        extra_args: &[&str],
        succeeds: bool,
    ) -> String {
        let secret = self.dir.path("old/cluster.secret");
        let args = [
            "backup",
            subcommand,
            path_str(&self.backups),
            "--secret-file",
            path_str(&secret),
        ];
        run_curfew(&[&args, extra_args].concat(), succeeds)
    }

    /// Restores a single backup file and applies the later revocations.
    #[track_caller]
    pub(super) fn restore_file(&self, name: &str, file: &Path) -> String {
        let data_dir = self
            .dir
            .data_dir_with_secret(name, &self.dir.path("old/cluster.secret"));
        let args = [
            "restore",
            path_str(file),
            "--revocations",
            path_str(&self.backups),
            "--yes",
        ];
        run_curfew(
            &[&args[..], &["--data-dir", path_str(&data_dir)]].concat(),
            true,
        )
    }

    #[track_caller]
    pub(super) fn restore(&self, name: &str, extra_args: &[&str], succeeds: bool) -> String {
        let data_dir = self.dir.path(name);
        let secret = self.dir.path("old/cluster.secret");
        let args = [
            "restore",
            path_str(&self.backups),
            "--data-dir",
            path_str(&data_dir),
            "--secret-file",
            path_str(&secret),
        ];
        let output = run_curfew(&[&args, extra_args].concat(), succeeds);
        assert_eq!(data_dir.exists(), succeeds, "{output}");
        output
    }

    /// Runs Redis commands, which are separated by `; `, and returns the last reply, trimmed.
    pub(super) fn call_redis(&self, key: &str, commands: &str) -> String {
        let mut client = RedisClient::log_in(self.redis, key);
        let mut reply = String::new();
        for command in commands.split("; ") {
            reply = client.run(command);
        }
        reply.trim_end().to_owned()
    }

    pub(super) fn archive_dir(&self, cluster: &str) -> PathBuf {
        self.backups.join("changes").join(cluster)
    }
}

pub(super) fn parse_first_line(output: &str) -> Value {
    serde_json::from_str(output.lines().next().expect("a line")).expect("JSON")
}

fn status(node: &LocalNode) -> Value {
    ApiClient::admin(&node.node).get("/admin/v1/cluster").body
}

pub(super) fn cluster_id(node: &LocalNode) -> String {
    status(node)["cluster_id"]
        .as_str()
        .expect("a cluster ID")
        .to_owned()
}

pub(super) fn files_with_extension(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir)
        .expect("read directory")
        .map(|entry| entry.expect("an entry").path());
    let mut files: Vec<_> = paths
        .filter(|path| path.extension().is_some_and(|ext| ext == extension))
        .collect();
    files.sort();
    files
}

pub(super) fn revoke(client: &ApiClient, user: &str) {
    assert_eq!(
        client
            .post("/v1/sessions/revoke", &json!({"user_id": user}))
            .body["revoked"],
        1
    );
}

pub(super) fn create_api_key(node: &LocalNode, name: &str) -> String {
    let output = node.run(
        &[
            "api-keys",
            "create",
            name,
            "--all-applications",
            "--scope",
            "sessions:read,sessions:write,sessions:revoke",
        ],
        0,
    );
    output
        .split_whitespace()
        .find(|word| word.starts_with("cfk_"))
        .expect("the key")
        .to_owned()
}

/// Returns whether each token is accepted, and asserts that all routes agree.
#[track_caller]
pub(super) fn accepted<const N: usize>(node: &LocalNode, tokens: [&str; N]) -> [bool; N] {
    tokens.map(|token| {
        let results = node.root().accepts(token);
        assert_eq!(results, [results[0]; 3]);
        results[0]
    })
}

/// Asserts that a node serves nothing from the moment it listens, and that `doctor` gives `reason`.
#[track_caller]
pub(super) fn assert_fenced(node: &LocalNode, token: &str, reason: &str) -> String {
    wait_until("the node listens", || {
        TcpStream::connect(node.node.api).and(TcpStream::connect(node.node.admin))
    });
    let body = json!({"session_token": token}).to_string();
    let key = format!("Bearer {}", node.node.root_key());
    let headers = [
        ("Authorization", &key[..]),
        ("Content-Type", "application/json"),
    ];
    wait_until("the node has started and saved the fence", || {
        let is_saved = node.node.data_dir.join("fenced").exists();
        let response = test_support::http::send_once(
            node.node.api,
            "POST",
            "/v1/sessions/authenticate",
            &headers,
            body.as_bytes(),
        );
        assert_eq!(response.status, 503, "{response:?}");
        is_saved && !response.text.contains("this node is starting")
    });
    let report = node.run(&["doctor"], 1);
    let unwrapped = report.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(unwrapped.contains(reason), "{report}");
    report
}

/// Copies the contents of a directory, and makes the copy private.
pub(super) fn copy_dir(from: &Path, to: &Path) {
    let copy = Command::new("cp")
        .arg("-R")
        .arg(from.join("."))
        .arg(to)
        .status();
    assert!(copy.expect("cp runs").success());
    let chmod = Command::new("chmod").args(["-R", "go="]).arg(to).status();
    assert!(chmod.expect("chmod runs").success());
}

pub(super) fn read_tree(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flat_map(|entry| read_tree(&entry.expect("an entry").path()))
            .collect(),
        Err(_) => [(path.to_owned(), fs::read(path).expect("a file"))].into(),
    }
}
