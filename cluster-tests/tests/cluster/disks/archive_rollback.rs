//! The archive reveals a rollback of all disks, but one old disk cannot stop an intact majority.

use super::archive::assert_archive_matches;
use super::disk_rollback::{
    copy_disk, is_out_of_service, kill_nodes, restore_disk, wait_for_not_ready,
};
use cluster_tests::client::{ReadLevel, StartedSession};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{assert_holds_for, wait_for};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const NODES: [u64; 3] = [1, 2, 3];
/// Long enough for a standby to take over the archive.
const TAKEOVER_WINDOW: Duration = Duration::from_secs(12);

/// Copies all disks, archives a revocation, and stops the nodes. Only `archivers` have the
/// destination. Returns the cluster, the destination, and the revoked session.
fn revoke_after_copying_disks(
    name: &str,
    archivers: &[u64],
) -> (TestCluster, String, StartedSession) {
    let cluster = TestCluster::prepare(ClusterPlan::new(name, 3));
    let destination = cluster.scratch_path("backups");
    fs::create_dir(&destination).expect("a directory");
    for node in archivers {
        cluster.set_env(*node, "CURFEW__BACKUP__DIRECTORY", &destination);
    }
    cluster.start_all();
    cluster.wait_all_fresh();
    let client = cluster.client("test");
    let session = client.start_with_retry(1, "ada");
    assert_archive_matches(&cluster, &destination, 1);
    kill_nodes(&cluster, &NODES);
    for node in NODES {
        copy_disk(&cluster, node, "old");
    }
    cluster.start_all();
    cluster.wait_all_fresh();
    client.revoke_with_retry(1, &session);
    assert!(
        client
            .authenticate(1, &session, ReadLevel::Strict)
            .is_rejected_with("session_revoked")
    );
    assert_archive_matches(&cluster, &destination, 1);
    kill_nodes(&cluster, &NODES);
    (cluster, destination, session)
}

fn read_tree(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flat_map(|entry| read_tree(&entry.expect("an entry").path()))
            .collect(),
        Err(_) => [(path.to_owned(), fs::read(path).expect("a file"))].into(),
    }
}

#[test]
fn rolled_back_cluster_stops_until_the_operator_keeps_its_state() {
    let (cluster, destination, session) = revoke_after_copying_disks("all_rolled_back", &[1]);
    let client = cluster.client("operator");
    let files = read_tree(destination.as_ref());
    for node in NODES {
        restore_disk(&cluster, node, "old");
    }
    let assert_fenced = |node| {
        wait_for_not_ready(&cluster, node, "disk was rolled back");
        assert!(is_out_of_service(
            &cluster,
            &client.clone().without_retries(),
            node,
            &session
        ));
        wait_for("the fence is saved", || {
            cluster.data_dir(node).join("fenced").exists().then_some(())
        });
    };
    cluster.start_all();
    NODES.into_iter().for_each(assert_fenced);
    let doctor = cluster.command(&["doctor", "--json"]).output().unwrap();
    let report = String::from_utf8_lossy(&doctor.stdout);
    assert_eq!(doctor.status.code(), Some(1), "{doctor:?}");
    for remedy in [
        "curfew restore DESTINATION --replace",
        "curfew recover quorum --accept-resurrection",
    ] {
        assert!(report.contains(remedy), "{doctor:?}");
    }

    kill_nodes(&cluster, &NODES);
    (2..=3).for_each(|node| cluster.start(node));
    (2..=3).for_each(assert_fenced);
    kill_nodes(&cluster, &[2, 3]);
    assert!(
        read_tree(destination.as_ref()) == files,
        "the destination has changed"
    );

    let data_dir = cluster.data_dir(1).to_string_lossy();
    cluster.run_command(&[
        "recover",
        "quorum",
        "--accept-resurrection",
        "--yes",
        "--data-dir",
        &data_dir,
    ]);
    cluster.start(1);
    cluster.wait_fresh(&[1]);
    client.start_with_retry(1, "bob");
    assert_archive_matches(&cluster, &destination, 1);
    assert!(
        client
            .authenticate(1, &session, ReadLevel::Strict)
            .is_active()
    );
}

#[test]
fn one_old_disk_affects_neither_the_archive_nor_the_majority() {
    let (cluster, destination, session) = revoke_after_copying_disks("one_rolled_back", &NODES);
    let client = cluster.client("operator");
    let files = read_tree(destination.as_ref());
    restore_disk(&cluster, 3, "old");
    cluster.start(3);
    wait_for("the node responds", || cluster.readyz(3));
    assert_holds_for("the destination is unchanged", TAKEOVER_WINDOW, || {
        read_tree(destination.as_ref()) == files
    });
    assert!(is_out_of_service(
        &cluster,
        &client.clone().without_retries(),
        3,
        &session
    ));

    (1..=2).for_each(|node| cluster.start(node));
    cluster.wait_fresh(&[1, 2]);
    let later = client.start_with_retry(1, "bob");
    assert_archive_matches(&cluster, &destination, 1);
    for node in 1..=2 {
        assert!(
            client
                .authenticate(node, &later, ReadLevel::Strict)
                .is_active()
        );
        assert!(
            client
                .authenticate(node, &session, ReadLevel::Strict)
                .is_rejected_with("session_revoked")
        );
    }
}
