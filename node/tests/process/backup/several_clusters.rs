//! Tests backup destinations shared by several clusters: selection, fencing, drills, and cleanup.

use super::destination::{Destination, cluster_id, files, first_line, new_key, revoke};
use crate::node::{ApiClient, OperatedNode, text};
use std::fs;
use test_support::wait_until;

/// Starts a node without a Redis listener, so that it can run alongside another cluster.
fn launch(destination: &Destination, name: &str) -> OperatedNode {
    OperatedNode::launch(
        &destination.home,
        name,
        &[("CURFEW__BACKUP__DIRECTORY", text(&destination.backups))],
    )
}

fn wait_for_other_cluster(node: &OperatedNode, old: &str) {
    wait_until("the node listens", || {
        std::net::TcpStream::connect(node.node.admin).is_ok()
    });
    let metric = format!("curfew_other_cluster_seen{{old=\"{old}\"}}");
    wait_until(&metric, || {
        ApiClient::admin(&node.node)
            .get("/metrics")
            .text
            .contains(&format!("{metric} 1"))
    });
}

#[test]
fn restore_refuses_clusters_that_wrote_in_turns() {
    let destination = Destination::new();
    let old = destination.start("old", "7");
    let old_id = cluster_id(&old);
    old.root().start("ada");
    destination.wait_for(&old, 1);
    drop(old);
    destination.restore("new", &["--yes"], true);
    let new = destination.start("new", "7");
    let new_id = cluster_id(&new);
    assert_eq!(
        first_line(&destination.manage("list", &["--json"], true))["default"],
        *new_id
    );
    assert_eq!(new.finding("backup_of_other_cluster"), None);

    // The old cluster is started by mistake, and each cluster notices the other.
    let old = launch(&destination, "old");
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
    let mut damaged = files(&destination.archive(&new_id), "base");
    damaged.extend(files(&destination.backups, "backup"));
    for file in damaged {
        let bytes = fs::read(&file).unwrap();
        fs::write(file, &bytes[..bytes.len() - 1]).unwrap();
    }
    let output = destination.manage("delete", &["--cluster", &old_id, "--yes"], false);
    assert!(output.contains("only copy of your data"), "{output}");
}

#[test]
fn empty_cluster_is_reported_and_never_chosen() {
    let destination = Destination::new();
    let old = destination.start("old", "7");
    let old_id = cluster_id(&old);
    old.root().start("ada");
    destination.wait_for(&old, 1);
    drop(old);
    let delete =
        |id: &str, succeeds| destination.manage("delete", &["--cluster", id, "--yes"], succeeds);
    assert!(delete(&old_id, false).contains("a restore still depends on"));

    destination
        .home
        .with_secret("empty", &destination.home.path("old/cluster.secret"));
    let empty = destination.start("empty", "7");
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
    let listed = first_line(&destination.manage("list", &["--json"], true));
    for (row, id, sessions) in [(0, &empty_id, 0), (1, &old_id, 1)] {
        assert!(
            listed["clusters"][row]["cluster"] == **id
                && listed["clusters"][row]["sessions"] == sessions,
            "{listed}"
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
fn marker_fences_the_old_cluster_until_it_is_deleted() {
    let destination = Destination::new();
    let old = destination.start("old", "7");
    let (old_id, [token, _]) = (cluster_id(&old), old.root().start("ada"));
    let marker = destination.archive(&old_id).join("replaced");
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

    let assert_fenced = |node: OperatedNode| {
        wait_for_other_cluster(&node, "this");
        let body = serde_json::json!({"session_token": token}).to_string();
        let key = format!("Bearer {}", node.node.root_key());
        let headers = [
            ("Authorization", &key[..]),
            ("Content-Type", "application/json"),
        ];
        let response = test_support::http::send_once(
            node.node.api,
            "POST",
            "/v1/sessions/authenticate",
            &headers,
            body.as_bytes(),
        );
        assert_eq!(response.status, 503);
        let report = node.run(&["doctor"], 1);
        assert!(
            report.contains("other_cluster_runs") && report.contains(&old_id),
            "{report}"
        );
    };
    assert_fenced(launch(&destination, "old"));

    // A forged marker is reported and ignored.
    let authentic = fs::read(&marker).unwrap();
    fs::copy(marker.with_file_name("head"), &marker).unwrap();
    let old = destination.start("old", "7");
    old.node
        .wait_for_stderr("the fence marker cannot be checked");
    assert_eq!(old.root().accepts(&token), [true; 3]);
    fs::write(&marker, authentic).unwrap();
    assert_fenced(old);
}

#[test]
fn drill_does_not_affect_production() {
    let destination = Destination::new();
    let old = destination.start("old", "7");
    let [token, _] = old.root().start("ada");
    destination.wait_for(&old, 1);
    destination.restore("drill", &["--drill", "--replace"], false);
    assert!(
        destination
            .restore("drill", &["--drill"], true)
            .contains("the drill succeeded")
    );

    let drill = launch(&destination, "drill");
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
    assert_eq!(files(&destination.backups, "backup").len(), 1);
    destination.wait_for(&old, 1);
    assert_eq!(old.root().accepts(&token), [true; 3]);
}

#[test]
fn logouts_of_both_clusters_hold() {
    let destination = Destination::new();
    let old = destination.start("old", "7");
    let sessions = ["ada", "bob", "cai"].map(|user| old.root().start(user));
    new_key(&old, "changed");
    new_key(&old, "leaked");
    let of_old = destination.back_up(&old);
    destination.wait_for(&old, 3);
    destination.restore("new", &["--yes"], true);

    // The old cluster keeps running after the restore.
    old.run(&["api-keys", "revoke", "leaked"], 0);
    old.run(&["api-keys", "rotate", "changed"], 0);
    revoke(&old.root(), "ada");
    destination.wait_for(&old, 2);
    drop(old);
    let new = destination.start("new", "7");
    revoke(&new.root(), "bob");
    destination.wait_for(&new, 1);
    drop(new);

    let output = destination.restore("third", &["--yes"], true);
    for key in ["leaked", "changed"] {
        assert!(
            output.contains(&format!("does not accept the API key {key}")),
            "{output}"
        );
    }
    let output_of_old = destination.restore_file("fourth", &of_old);
    assert!(
        output_of_old.contains("replaced since: 2"),
        "{output_of_old}"
    );
    for (name, output) in [("third", output), ("fourth", output_of_old)] {
        assert!(output.contains("only for that reason: 1."), "{output}");
        let node = OperatedNode::start(&destination.home, name, &[]);
        let accepted = sessions.each_ref().map(|it| node.root().accepts(&it[0]));
        assert_eq!(accepted, [[false; 3], [false; 3], [true; 3]], "{name}");
    }
}
