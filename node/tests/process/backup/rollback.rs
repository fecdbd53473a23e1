//! Tests rollbacks of a node's disk and of the backup destination.

use super::destination::{Destination, accepted, assert_fenced, copy_dir, read_tree, revoke};
use crate::node::LocalNode;
use std::fs;
use test_support::wait_until;

const ROLLED_BACK: &str = "disk was rolled back";

#[test]
fn rolled_back_node_stops_and_preserves_the_archive() {
    let destination = Destination::new();
    let data_dir = destination.dir.path("old");
    let snapshot = destination.dir.path("snapshot");
    let old = destination.start_node("old", "1");
    let [ada, _] = old.root().create_session("ada");
    drop(old);
    copy_dir(&data_dir, &snapshot);
    let old = destination.start_node("old", "1");
    revoke(&old.root(), "ada");
    let [bob, _] = old.root().create_session("bob");
    destination.wait_until_archived(&old, 1);
    drop(old);
    let files = read_tree(&destination.backups);

    fs::remove_dir_all(&data_dir).unwrap();
    fs::rename(&snapshot, &data_dir).unwrap();
    for _ in 0..2 {
        let old = destination.spawn_node("old");
        assert_fenced(&old, &ada, ROLLED_BACK);
        old.node.terminate();
    }
    let without_destination = LocalNode::spawn(&destination.dir, "old", &[]);
    assert_fenced(&without_destination, &ada, ROLLED_BACK);
    drop(without_destination);

    // A log that grows past the archive's last index still lacks its history.
    fs::remove_file(data_dir.join("fenced")).unwrap();
    let old = LocalNode::start(&destination.dir, "old", &[]);
    for number in 0..30 {
        old.root().create_session(&format!("user-{number}"));
    }
    drop(old);
    assert_fenced(&destination.spawn_node("old"), &ada, ROLLED_BACK);
    assert!(
        read_tree(&destination.backups) == files,
        "the destination has changed"
    );

    destination.restore("new", &["--yes"], true);
    let new = LocalNode::start(&destination.dir, "new", &[]);
    assert_eq!(accepted(&new, [&ada, &bob]), [false, true]);
}

#[test]
fn node_that_cannot_read_its_destination_serves_and_warns_about_a_rollback() {
    const WARNING: &str = "a rollback of the disks cannot be ruled out";
    let destination = Destination::new();
    let unmounted = destination.dir.path("unmounted");
    assert!(
        destination
            .start_node("old", "1")
            .node
            .terminate()
            .success()
    );
    fs::rename(&destination.backups, &unmounted).unwrap();
    let settings = [(
        "CURFEW__BACKUP__DIRECTORY",
        destination.backups.to_str().unwrap(),
    )];
    let old = LocalNode::start(&destination.dir, "old", &settings);
    old.root().create_session("ada");
    old.node.wait_for_stderr(WARNING);
    let is_reported = || old.run(&["doctor", "--json"], 0).contains(WARNING);
    wait_until("doctor warns about a rollback", is_reported);

    fs::rename(&unmounted, &destination.backups).unwrap();
    old.node
        .wait_for_stderr("can now read the backup destination");
    wait_until("the warning clears", || !is_reported());
}

#[test]
fn reverted_destination_is_repaired_without_stopping_the_node() {
    let destination = Destination::new();
    let older_copy = destination.dir.path("copy");
    let old = destination.start_node("old", "7");
    let [ada, _] = old.root().create_session("ada");
    assert!(old.node.terminate().success());
    copy_dir(&destination.backups, &older_copy);
    let old = destination.start_node("old", "7");
    revoke(&old.root(), "ada");
    destination.wait_until_archived(&old, 0);

    fs::rename(&destination.backups, destination.dir.path("lost")).unwrap();
    fs::rename(&older_copy, &destination.backups).unwrap();
    let [bob, _] = old.root().create_session("bob");
    old.node.wait_for_stderr("repaired=true");
    destination.wait_until_archived(&old, 1);
    assert_eq!(accepted(&old, [&ada, &bob]), [false, true]);
    drop(old);

    destination.restore("new", &["--yes"], true);
    let new = LocalNode::start(&destination.dir, "new", &[]);
    assert_eq!(accepted(&new, [&ada, &bob]), [false, true]);
}
