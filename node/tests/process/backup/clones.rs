//! Tests copies of a data directory that share the original's backup destination, but can't reach
//! the original itself.

use super::destination::{Destination, accepted, assert_fenced, copy_dir};
use crate::node::LocalNode;
use rustix::process::Signal;
use std::fs;

/// Returns a destination with the stopped node `old` and its clone `copy`, and a session token.
fn clone_node() -> (Destination, String) {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    let [token, _] = old.root().create_session("ada");
    destination.wait_until_archived(&old, 1);
    assert!(old.node.terminate().success());
    copy_dir(&destination.dir.path("old"), &destination.dir.path("copy"));
    (destination, token)
}

#[test]
fn copy_of_an_idle_node_never_writes_to_its_archive() {
    let destination = Destination::new();
    let backups = destination.backups.to_str().unwrap();
    // Like a cloned machine's loopback address, this one doesn't lead the copy to the original.
    let settings = [
        ("CURFEW__BACKUP__DIRECTORY", backups),
        ("CURFEW__PEER__ADVERTISE", "127.0.0.1:1"),
    ];
    let old = LocalNode::start(&destination.dir, "old", &settings);
    let [ada, _] = old.root().create_session("ada");
    test_support::wait_until("the node has a backup", || {
        old.finding("backup_made").is_some()
    });
    destination.wait_until_archived(&old, 1);
    old.node.signal(Signal::STOP);
    copy_dir(&destination.dir.path("old"), &destination.dir.path("copy"));
    old.node.signal(Signal::CONT);

    let copy = LocalNode::spawn(&destination.dir, "copy", &settings);
    copy.node.wait_for_stderr("this node has stopped serving");
    assert_fenced(&copy, &ada, "copy");
    test_support::wait_until("the original reports the copy", || {
        old.finding("copy_refused").is_some()
    });
    copy.node.terminate();
    let [bob, _] = old.root().create_session("bob");
    destination.wait_until_archived(&old, 2);
    assert_eq!(accepted(&old, [&ada, &bob]), [true, true]);
}

#[test]
fn original_returns_after_a_copy_used_its_destination() {
    let (destination, ada) = clone_node();
    let copy = destination.start_node("copy", "7");
    let [staging, _] = copy.root().create_session("admin");
    destination.wait_until_archived(&copy, 2);
    drop(copy);
    assert_fenced(
        &destination.spawn_node("old"),
        &ada,
        "A copy used the backup destination",
    );

    fs::rename(&destination.backups, destination.dir.path("aside")).unwrap();
    fs::create_dir(&destination.backups).unwrap();
    fs::remove_file(destination.dir.path("old/fenced")).unwrap();
    let old = destination.start_node("old", "7");
    assert_eq!(accepted(&old, [&ada, &staging]), [true, false]);
    destination.wait_until_archived(&old, 1);
}
