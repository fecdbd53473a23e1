//! G9: a backup is a consistent point-in-time copy, even during writes and leader failures.
//!
//! 1. Clients create, authenticate, and revoke sessions on all nodes. Meanwhile, each node is
//!    backed up repeatedly and the leader is killed twice.
//! 2. Every saved backup is intact. A backup interrupted by a crash leaves no file.
//! 3. After the clients stop, each node's backup has the same state digest as the node.

use cluster_tests::binary;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::load;
use cluster_tests::rng::Rng;
use parking_lot::Mutex;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

/// Runs `curfew backup` and returns its output.
fn run_backup_command(cluster: &TestCluster, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(binary::with_faults());
    command
        .arg("backup")
        .args(arguments)
        .env("CURFEW_API_KEY", cluster.root_key());
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let output = binary::spawn(&mut command)
        .and_then(std::process::Child::wait_with_output)
        .expect("the command can be run");
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into())
    }
}

fn path_str(path: &Path) -> &str {
    path.to_str().expect("a UTF-8 path")
}

fn save_backup(cluster: &TestCluster, node: u64, file: &Path) -> Result<String, String> {
    run_backup_command(
        cluster,
        &[
            "--admin-url",
            &format!("http://{}", cluster.admin(node)),
            "--out",
            path_str(file),
        ],
    )
}

/// Returns the JSON report from `curfew backup check`.
fn check_backup(cluster: &TestCluster, file: &Path) -> Value {
    let output = run_backup_command(
        cluster,
        &[
            "check",
            path_str(file),
            "--json",
            "--config",
            path_str(cluster.config_file(1)),
        ],
    )
    .expect("the backup is intact");
    serde_json::from_str(&output).expect("valid JSON")
}

#[test]
fn backup_under_load_is_consistent() {
    let rng = Rng::from_env("backup_under_load");
    let cluster = TestCluster::launch_with(ClusterPlan::new("backup_under_load", 3).redis(&[]));
    let saved: Mutex<Vec<PathBuf>> = Mutex::default();
    let back_up = |number: u64, stop: &AtomicBool| {
        for attempt in 0.. {
            let file = cluster
                .data_dir(number + 1)
                .with_extension(format!("{attempt}.backup"));
            let is_last = stop.load(Ordering::SeqCst);
            match save_backup(&cluster, number + 1, &file) {
                Ok(_) => saved.lock().push(file),
                Err(error) => assert!(!is_last && !file.exists(), "{error}"),
            }
            if is_last {
                return;
            }
        }
    };
    load::with_clients(&cluster, &rng, 3, &[1, 2, 3], || {
        load::with_workers(3, back_up, || {
            for _ in 0..2 {
                let leader = cluster.wait_leader();
                cluster.kill(leader);
                cluster.wait_all_fresh();
                cluster.start(leader);
                cluster.wait_all_fresh();
            }
        });
    });
    conditions::check_final_state(&cluster);

    let saved = saved.into_inner();
    assert!(saved.len() > 3, "only the last backups succeeded");
    saved
        .iter()
        .for_each(|file| drop(check_backup(&cluster, file)));
    for node in 1..=3 {
        wait_until("a backup at the index of the node's digest", || {
            let file = cluster.data_dir(node).with_extension("last.backup");
            let _ = std::fs::remove_file(&file);
            let digest = cluster.status(node).ok_or("no status")?.node.digest;
            save_backup(&cluster, node, &file)?;
            let report = check_backup(&cluster, &file);
            let position = report["position"].as_str().unwrap_or_default();
            if !position.ends_with(&format!(".{}", digest.index)) {
                return Err(format!("{position} is not {}", digest.index));
            }
            assert_eq!(report["digest"], digest.sha256, "node {node} at {position}");
            Ok(())
        });
    }
}
