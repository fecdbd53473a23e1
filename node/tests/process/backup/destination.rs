//! A test fixture for a backup directory and the nodes that write to it.

use crate::node::{ApiClient, OperatedNode, TestFolders, run_curfew, text};
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use test_support::redis::RedisClient;
use test_support::{free_address, wait_until};

pub(super) struct Destination {
    pub(super) home: TestFolders,
    pub(super) backups: PathBuf,
    redis: SocketAddr,
}

impl Destination {
    pub(super) fn new() -> Self {
        let home = TestFolders::new();
        let backups = home.path("backups");
        fs::create_dir(&backups).expect("a folder");
        Self {
            home,
            backups,
            redis: free_address(),
        }
    }

    pub(super) fn start(&self, name: &str, keep: &str) -> OperatedNode {
        let settings = [
            ("CURFEW__BACKUP__DIRECTORY", text(&self.backups)),
            ("CURFEW__BACKUP__KEEP", keep),
            ("CURFEW__REDIS__LISTEN", &self.redis.to_string()),
        ];
        let started = OperatedNode::start(&self.home, name, &settings);
        wait_until("the cluster has a backup and an archive", || {
            started.finding("backup_made").is_some()
                && self.archive(&cluster_id(&started)).join("head").exists()
        });
        started
    }

    pub(super) fn back_up(&self, node: &OperatedNode) -> PathBuf {
        let file = self.backups.join("by-hand");
        node.run(&["backup", "--force", "--out", text(&file)], 0);
        file
    }

    /// Waits until all writes are archived, then asserts how many sessions a restore would keep.
    pub(super) fn wait_for(&self, node: &OperatedNode, sessions: u64) {
        let (id, written) = (
            cluster_id(node),
            status(node)["node"]["digest"]["index"].as_u64(),
        );
        assert!(written.is_some());
        wait_until("the writes are archived", || {
            let head = fs::File::open(self.archive(&id).join("head")).expect("a head");
            Some(
                curfew_backup::BackupHeader::read_from(head)
                    .expect("a header")
                    .index,
            ) >= written
        });
        let output = node.run(
            &[
                "backup",
                "check",
                text(&self.backups),
                "--cluster",
                &id,
                "--json",
            ],
            0,
        );
        assert_eq!(
            first_line(&output)["sessions_that_stay"],
            sessions,
            "{output}"
        );
    }

    /// Runs a `curfew backup` subcommand on the destination with the first cluster's secret.
    #[track_caller]
    pub(super) fn manage(&self, verb: &str, more: &[&str], succeeds: bool) -> String {
        let secret = self.home.path("old/cluster.secret");
        let args = [
            "backup",
            verb,
            text(&self.backups),
            "--secret-file",
            text(&secret),
        ];
        run_curfew(&[&args, more].concat(), succeeds)
    }

    /// Restores a single backup file and applies the later revocations.
    #[track_caller]
    pub(super) fn restore_file(&self, name: &str, file: &Path) -> String {
        let data_dir = self
            .home
            .with_secret(name, &self.home.path("old/cluster.secret"));
        let args = [
            "restore",
            text(file),
            "--revocations",
            text(&self.backups),
            "--yes",
        ];
        run_curfew(
            &[&args[..], &["--data-dir", text(&data_dir)]].concat(),
            true,
        )
    }

    #[track_caller]
    pub(super) fn restore(&self, name: &str, more: &[&str], succeeds: bool) -> String {
        let (data_dir, secret) = (self.home.path(name), self.home.path("old/cluster.secret"));
        let args = [
            "restore",
            text(&self.backups),
            "--data-dir",
            text(&data_dir),
            "--secret-file",
            text(&secret),
        ];
        let output = run_curfew(&[&args, more].concat(), succeeds);
        assert_eq!(data_dir.exists(), succeeds, "{output}");
        output
    }

    /// Runs a Redis command and returns the trimmed reply.
    pub(super) fn ask_redis(&self, key: &str, command: &str) -> String {
        RedisClient::log_in(self.redis, key)
            .say(command)
            .trim_end()
            .to_owned()
    }

    pub(super) fn archive(&self, cluster: &str) -> PathBuf {
        self.backups.join("changes").join(cluster)
    }
}

pub(super) fn first_line(output: &str) -> Value {
    serde_json::from_str(output.lines().next().expect("a line")).expect("JSON")
}

fn status(node: &OperatedNode) -> Value {
    ApiClient::admin(&node.node).get("/admin/v1/cluster").body
}

pub(super) fn cluster_id(node: &OperatedNode) -> String {
    status(node)["cluster_id"]
        .as_str()
        .expect("a cluster ID")
        .to_owned()
}

pub(super) fn files(folder: &Path, ending: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder)
        .expect("a folder")
        .map(|it| it.expect("an entry").path());
    let mut found: Vec<_> = paths
        .filter(|it| it.extension().is_some_and(|it| it == ending))
        .collect();
    found.sort();
    found
}

pub(super) fn revoke(client: &ApiClient, user: &str) {
    assert_eq!(
        client
            .post("/v1/sessions/revoke", &json!({"user_id": user}))
            .body["revoked"],
        1
    );
}

pub(super) fn new_key(node: &OperatedNode, name: &str) -> String {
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
        .find(|it| it.starts_with("cfk_"))
        .expect("the key")
        .to_owned()
}
