//! Tests backup destinations shared by several clusters: selection, fencing, drills, and cleanup.

use super::destination::{
    Destination, assert_fenced, cluster_id, create_api_key, files_with_extension, parse_first_line,
    revoke,
};
use crate::node::{ApiClient, LocalNode, curfew, path_str};
use std::fs;
use test_support::{Process, wait_until};

fn wait_for_other_cluster(node: &LocalNode, old_label: &str) {
    wait_until("the node listens", || {
        std::net::TcpStream::connect(node.node.admin).is_ok()
    });
    let metric = format!("curfew_other_cluster_seen{{old=\"{old_label}\"}}");
    wait_until(&metric, || {
        ApiClient::admin(&node.node)
            .get("/metrics")
            .text
            .contains(&format!("{metric} 1"))
    });
}

#[test]
fn restore_requires_cluster_id_when_backups_overlap() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    let old_id = cluster_id(&old);
    old.root().create_session("ada");
    destination.wait_until_archived(&old, 1);
    drop(old);
    destination.restore("new", &["--yes"], true);
    let new = destination.start_node("new", "7");
    let new_id = cluster_id(&new);
    assert_eq!(
        parse_first_line(&destination.run_backup_command("list", &["--json"], true))["default"],
        *new_id
    );
    assert_eq!(new.finding("backup_of_other_cluster"), None);

    // The old cluster is started by mistake, and each cluster notices the other.
    let old = destination.spawn_node("old");
    wait_for_other_cluster(&old, "this");
    wait_for_other_cluster(&new, "other");
    wait_until("the verdict identifies the old cluster", || {
        let status = ApiClient::admin(&new.node).get("/admin/v1/cluster");
        status.body.to_string().contains(&format!(
            "Two clusters are running: cluster {old_id} is the old one"
        ))
    });
    drop((old, new));
    let output = destination.restore("third", &["--yes"], false);
    assert!(
        [&old_id[..], &new_id, "--cluster ID"]
            .iter()
            .all(|word| output.contains(word)),
        "{output}"
    );
    destination.restore("third", &["--yes", "--cluster", "00000001"], false);
    destination.restore("third", &["--yes", "--cluster", &new_id], true);

    // The old backups are still needed if the successor cannot be restored.
    let mut files_to_corrupt = files_with_extension(&destination.archive_dir(&new_id), "base");
    files_to_corrupt.extend(files_with_extension(&destination.backups, "backup"));
    for file in files_to_corrupt {
        let bytes = fs::read(&file).unwrap();
        fs::write(file, &bytes[..bytes.len() - 1]).unwrap();
    }
    let output = destination.run_backup_command("delete", &["--cluster", &old_id, "--yes"], false);
    assert!(output.contains("only copy of your data"), "{output}");
}

#[test]
fn empty_cluster_is_reported_and_not_restored_by_default() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    let old_id = cluster_id(&old);
    old.root().create_session("ada");
    destination.wait_until_archived(&old, 1);
    drop(old);
    let delete = |id: &str, succeeds| {
        destination.run_backup_command("delete", &["--cluster", id, "--yes"], succeeds)
    };
    assert!(delete(&old_id, false).contains("a restore still depends on"));

    destination
        .dir
        .data_dir_with_secret("empty", &destination.dir.path("old/cluster.secret"));
    let empty = destination.start_node("empty", "7");
    let empty_id = cluster_id(&empty);
    empty.node.wait_for_stderr("ANOTHER CLUSTER'S BACKUPS");
    assert!(
        empty
            .finding("backup_of_other_cluster")
            .unwrap()
            .to_string()
            .contains(&old_id)
    );
    assert!(delete(&empty_id, false).contains("is still writing"));
    assert!(delete(&old_id, false).contains("only copy of your data"));
    drop(empty);

    assert!(
        destination
            .restore("new", &["--yes"], false)
            .contains("--cluster ID")
    );
    let list = parse_first_line(&destination.run_backup_command("list", &["--json"], true));
    for (row, id, sessions) in [(0, &empty_id, 0), (1, &old_id, 1)] {
        assert!(
            list["clusters"][row]["cluster"] == **id
                && list["clusters"][row]["sessions"] == sessions,
            "{list}"
        );
    }
    let unreadable = destination.backups.join("unreadable.backup");
    fs::write(&unreadable, "CURF").unwrap();
    delete(&empty_id, true);
    assert!(unreadable.exists());
    assert!(
        destination
            .restore("new", &["--yes"], true)
            .contains("stay active: 1\n")
    );
}

#[test]
fn only_authentic_marker_fences_replaced_cluster() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    let old_id = cluster_id(&old);
    let [token, _] = old.root().create_session("ada");
    let marker = destination.archive_dir(&old_id).join("replaced");
    assert!(
        destination
            .restore("new", &["--yes", "--replace"], false)
            .contains("is still writing")
    );
    assert!(!marker.exists());
    drop(old);
    destination.restore("new", &["--yes", "--replace"], true);
    assert!(
        destination
            .restore("again", &["--yes"], false)
            .contains("was already replaced")
    );

    let assert_replaced = |node: LocalNode| {
        wait_for_other_cluster(&node, "this");
        let report = assert_fenced(&node, &token, "other_cluster_runs");
        assert!(report.contains(&old_id), "{report}");
    };
    assert_replaced(destination.spawn_node("old"));

    // The saved fence outlasts the marker. Once it is lifted, a forged marker is reported and ignored.
    let authentic = fs::read(&marker).unwrap();
    fs::copy(marker.with_file_name("head"), &marker).unwrap();
    assert_replaced(destination.spawn_node("old"));
    fs::rename(
        destination.dir.path("old/fenced"),
        destination.dir.path("fenced"),
    )
    .unwrap();
    let old = destination.start_node("old", "7");
    old.node
        .wait_for_stderr("the fence marker cannot be checked");
    assert_eq!(old.root().accepts(&token), [true; 3]);
    fs::write(&marker, authentic).unwrap();
    assert_replaced(old);
}

#[test]
fn restore_drill_does_not_affect_production() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    let [token, _] = old.root().create_session("ada");
    destination.wait_until_archived(&old, 1);
    destination.restore("drill", &["--drill", "--replace"], false);
    assert!(
        destination
            .restore("drill", &["--drill"], true)
            .contains("the drill succeeded")
    );

    let drill = destination.spawn_node("drill");
    drill.node.wait_for_stdout("is ready");
    drill
        .node
        .wait_for_stderr("this cluster is a restore drill");
    assert_eq!(drill.root().accepts(&token), [true; 3]);
    revoke(&drill.root(), "ada");
    assert!(drill.node.terminate().success());
    assert_eq!(
        fs::read_dir(destination.backups.join("changes"))
            .unwrap()
            .count(),
        1
    );
    assert_eq!(
        files_with_extension(&destination.backups, "backup").len(),
        1
    );
    destination.wait_until_archived(&old, 1);
    assert_eq!(old.root().accepts(&token), [true; 3]);
    drop(old);
    let old = destination.start_node("old", "7");
    assert_eq!(old.root().accepts(&token), [true; 3]);
}

#[test]
fn restore_applies_revocations_from_both_clusters() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    let sessions = ["ada", "bob", "cai"].map(|user| old.root().create_session(user));
    create_api_key(&old, "changed");
    create_api_key(&old, "leaked");
    let old_backup = destination.back_up(&old);
    destination.wait_until_archived(&old, 3);
    let output = destination.restore("new", &["--yes"], false);
    assert!(output.contains("is still writing"), "{output}");
    drop(old);
    destination.restore("new", &["--yes"], true);

    // The old cluster comes back before the new one starts.
    let old = destination.start_node("old", "7");
    old.run(&["api-keys", "revoke", "leaked"], 0);
    old.run(&["api-keys", "rotate", "changed"], 0);
    revoke(&old.root(), "ada");
    destination.wait_until_archived(&old, 2);
    drop(old);
    let new = destination.start_node("new", "7");
    revoke(&new.root(), "bob");
    destination.wait_until_archived(&new, 1);
    drop(new);

    let output = destination.restore("third", &["--yes"], true);
    for key in ["leaked", "changed"] {
        assert!(
            output.contains(&format!("does not accept the API key {key}")),
            "{output}"
        );
    }
    let old_backup_output = destination.restore_file("fourth", &old_backup);
    assert!(
        old_backup_output.contains("replaced since: 2"),
        "{old_backup_output}"
    );
    for (name, output) in [("third", output), ("fourth", old_backup_output)] {
        assert!(output.contains("only for that reason: 1."), "{output}");
        let node = LocalNode::start(&destination.dir, name, &[]);
        let accepted = sessions
            .each_ref()
            .map(|credentials| node.root().accepts(&credentials[0]));
        assert_eq!(accepted, [[false; 3], [false; 3], [true; 3]], "{name}");
    }
}

#[test]
fn replace_notices_a_new_segment_without_a_new_head() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    let archive = destination.archive_dir(&cluster_id(&old));
    let head = fs::read(archive.join("head")).unwrap();
    old.root().create_session("ada");
    destination.wait_until_archived(&old, 1);
    drop(old);
    fs::write(archive.join("head"), head).unwrap();
    let segment = files_with_extension(&archive, "segment").pop().unwrap();
    let in_flight = destination.dir.path("in-flight");
    fs::rename(&segment, &in_flight).unwrap();

    let data_dir = destination
        .dir
        .data_dir_with_secret("new", &destination.dir.path("old/cluster.secret"));
    let restore = Process::spawn(curfew().args([
        "restore",
        path_str(&destination.backups),
        "--yes",
        "--replace",
        "--data-dir",
        path_str(&data_dir),
    ]));
    restore.wait_for_stderr("verified the archive");
    fs::rename(&in_flight, &segment).unwrap();
    assert!(!restore.wait().success());
    restore.wait_for_stderr("is still writing");
    assert!(!archive.join("replaced").exists());
}
