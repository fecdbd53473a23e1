//! A test fixture for a backup directory and the nodes that write to it.

use crate::node::{ApiClient, LocalNode, TestDir, path_str, run_curfew};
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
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

    /// Runs a Redis command and returns the trimmed reply.
    pub(super) fn call_redis(&self, key: &str, command: &str) -> String {
        RedisClient::log_in(self.redis, key)
            .run(command)
            .trim_end()
            .to_owned()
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
