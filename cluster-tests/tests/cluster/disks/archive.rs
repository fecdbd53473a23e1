//! Three nodes archive their changes to a shared directory.

use cluster_tests::client::ReadLevel;
use cluster_tests::clock::now_us;
use cluster_tests::cluster::{ClusterPlan, PREVIOUS_LEVEL, TestCluster};
use cluster_tests::conditions::{assert_holds_for, wait_for, wait_until};
use cluster_tests::load;
use cluster_tests::rng::Rng;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// Starts three nodes, and returns them with their backup destination.
fn start_archiving_cluster(name: &str) -> (TestCluster, String) {
    let cluster = TestCluster::prepare(ClusterPlan::new(name, 3).redis(&[]));
    let destination = cluster
        .config_file(1)
        .with_file_name("backups")
        .display()
        .to_string();
    fs::create_dir(&destination).expect("a directory");
    (1..=3).for_each(|id| cluster.set_env(id, "CURFEW__BACKUP__DIRECTORY", &destination));
    cluster.start_all();
    cluster.wait_all_fresh();
    wait_for("each node has made a backup", || {
        (1..=3)
            .all(|id| cluster.log(id).contains("a backup was made"))
            .then_some(())
    });
    (cluster, destination)
}

/// Returns the last index of the newest segment and the node that wrote it.
fn newest_segment(destination: &str) -> Option<(u64, u64)> {
    let archive = fs::read_dir(Path::new(destination).join("changes"))
        .ok()?
        .next()?
        .ok()?;
    let segments = fs::read_dir(archive.path())
        .ok()?
        .flatten()
        .filter_map(|file| {
            let name = file.file_name().into_string().ok()?;
            let (index, node) = name
                .strip_suffix(".segment")?
                .split_once('-')?
                .1
                .split_once('-')?;
            index.parse().ok().zip(node.parse().ok())
        });
    segments.max()
}

/// Waits for the archive to catch up with `node`, then compares their digests.
pub(super) fn assert_archive_matches(cluster: &TestCluster, destination: &str, node: u64) {
    let mut observed = Vec::new();
    wait_until("the archive has caught up", || {
        observed.push(cluster.status(node).ok_or("no status")?.node.digest);
        let output = cluster
            .command(&["backup", "check", destination, "--json"])
            .output()
            .expect("the command runs");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let position = report["archive_position"].as_str().unwrap_or_default();
        let same_index = observed
            .iter()
            .find(|digest| position.ends_with(&format!(".{}", digest.index)));
        assert_eq!(
            report["archive_digest"],
            same_index.ok_or(format!("{output:?}"))?.sha256
        );
        Ok(())
    });
}

#[test]
fn archive_has_no_gap_after_writer_failover() {
    let (cluster, destination) = start_archiving_cluster("archive_takeover");
    let others = |id: u64| (1..=3).filter(|other| *other != id).collect::<Vec<_>>();
    let next_writer = |nodes: &[u64]| {
        let before = newest_segment(&destination);
        wait_for("a new segment", || {
            newest_segment(&destination)
                .filter(|newest| Some(*newest) > before && nodes.contains(&newest.1))
        })
        .1
    };
    let mut partitioned = 0;
    load::with_clients(
        &cluster,
        &Rng::from_env("archive_takeover"),
        2,
        &[1, 2, 3],
        || {
            let killed = next_writer(&[1, 2, 3]);
            cluster.kill(killed);
            partitioned = next_writer(&others(killed));
            cluster.start(killed);
            cluster.wait_all_fresh();
            cluster.isolate(partitioned);
            next_writer(&others(partitioned));
        },
    );
    let leader = cluster.wait_fresh(&others(partitioned));
    assert_archive_matches(&cluster, &destination, leader);

    others(partitioned)
        .into_iter()
        .for_each(|id| cluster.kill(id));
    // The window is long enough for the partitioned node to become the writer.
    let killed_us = now_us();
    assert_holds_for(
        "the backup lag keeps growing",
        Duration::from_secs(15),
        || {
            let elapsed_seconds = (now_us() - killed_us) as f64 / 1e6;
            cluster.metric(partitioned, "curfew_backup_lag_seconds") > elapsed_seconds - 1.0
        },
    );
}

#[test]
fn old_cluster_stops_after_restore_but_not_after_drill() {
    let (cluster, destination) = start_archiving_cluster("old_majority");
    let client = cluster.client("test");
    let session = client.start_with_retry(1, "ada");
    assert_archive_matches(&cluster, &destination, 1);
    let restore_node_3 = |flag| {
        cluster.kill(3);
        cluster.wipe(3);
        cluster.run_command(&[
            "restore",
            &destination,
            flag,
            "--data-dir",
            &cluster.data_dir(3).to_string_lossy(),
            "--config",
            &cluster.config_file(3).to_string_lossy(),
        ]);
        cluster.start(3);
        cluster.wait_fresh(&[3]);
        assert!(
            client
                .authenticate(3, &session, ReadLevel::Strict)
                .is_active()
        );
    };
    let wait_until_seen = |node, old: &str| {
        let metric = format!("curfew_other_cluster_seen{{old=\"{old}\"}} 1");
        wait_for(&metric, || {
            client
                .admin_request(node, "GET", "/metrics", None)
                .ok()?
                .text
                .contains(&metric)
                .then_some(())
        });
    };

    restore_node_3("--drill");
    (1..=2).for_each(|old_node| wait_until_seen(old_node, "unknown"));
    client.start_with_retry(cluster.wait_fresh(&[1, 2]), "bob");

    (1..=2).for_each(|old_node| cluster.kill(old_node));
    restore_node_3("--yes");
    client.revoke_with_retry(3, &session);
    (1..=2).for_each(|old_node| cluster.start(old_node));
    wait_until_seen(3, "other");
    for old_node in 1..=2 {
        wait_until_seen(old_node, "this");
        wait_for("the node logs that it was replaced", || {
            let log = cluster.log(old_node);
            log.contains("has replaced this cluster").then_some(())
        });
        assert!(
            !client
                .clone()
                .without_retries()
                .authenticate(old_node, &session, ReadLevel::Local)
                .is_active()
        );
    }
}

#[test]
fn completed_upgrade_triggers_backup() {
    let cluster = TestCluster::prepare(ClusterPlan::new("backup_after_upgrade", 3));
    let destination = cluster.config_file(1).with_file_name("backups");
    fs::create_dir(&destination).expect("a directory");
    cluster.set_env(
        1,
        "CURFEW__BACKUP__DIRECTORY",
        &destination.to_string_lossy(),
    );
    cluster.use_previous_protocol(3);
    cluster.start_all();
    cluster.wait_all_fresh();
    let wait_for_level = |level: u64| {
        // The header of a backup is not encrypted.
        let header_text = format!("level {level}\"");
        wait_until(&format!("a backup has level {level}"), || {
            let files = fs::read_dir(&destination).expect("a directory").flatten();
            let mut contents = files.filter_map(|file| fs::read(file.path()).ok());
            let has_level =
                contents.any(|bytes| String::from_utf8_lossy(&bytes).contains(&header_text));
            has_level.then_some(()).ok_or_else(|| cluster.log(1))
        });
    };
    wait_for_level(PREVIOUS_LEVEL);
    cluster.kill(3);
    cluster.clear_protocol_limit(3);
    cluster.start(3);
    wait_for_level(PREVIOUS_LEVEL + 1);
}
