//! Tests undoing a mistake by restoring an earlier state.

use super::destination::{
    Destination, accepted, assert_fenced, create_api_key, parse_first_line, revoke,
};
use crate::node::{ApiClient, LocalNode, path_str, run_curfew};
use curfew_model::domain::Timestamp;

/// Returns the first and last time that `backup list` shows as restorable.
fn restorable_range(destination: &Destination) -> [Timestamp; 2] {
    let list = parse_first_line(&destination.run_backup_command("list", &["--json"], true));
    ["restorable_from", "restorable_until"].map(|field| {
        list["clusters"][0][field]
            .as_str()
            .expect("a time")
            .parse()
            .expect("RFC 3339")
    })
}

/// Revokes the only session and the API key, and stops the node.
fn make_mistake(destination: &Destination, old: LocalNode) {
    old.run(&["api-keys", "revoke", "shop"], 0);
    revoke(&old.root(), "ada");
    destination.wait_until_archived(&old, 0);
}

/// Checks the cluster named `new`, and then an ordinary restore of it.
fn assert_mistake_stays_undone(destination: &Destination, token: &str, key: &str) {
    let new = destination.start_node("new", "7");
    assert_eq!(accepted(&new, [token]), [true]);
    let [later, _] = ApiClient::new(new.node.api, key).create_session("bob");
    destination.wait_until_archived(&new, 2);
    drop(new);
    destination.restore("third", &["--yes"], true);
    let third = LocalNode::start(&destination.dir, "third", &[]);
    assert_eq!(accepted(&third, [token]), [true]);
    assert_eq!(
        ApiClient::new(third.node.api, key).accepts(&later),
        [true; 3]
    );
}

#[test]
fn restore_until_undoes_a_mistake_permanently() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    let key = create_api_key(&old, "shop");
    let [token, _] = old.root().create_session("ada");
    destination.wait_until_archived(&old, 1);
    let [first, before_mistake] = restorable_range(&destination);
    let restore_until = |name, time: Timestamp, flags: &[&str], succeeds| {
        destination.restore(
            name,
            &[&["--until", &time.to_string()], flags].concat(),
            succeeds,
        )
    };
    make_mistake(&destination, old);
    let [still_first, last] = restorable_range(&destination);
    assert_eq!(still_first, first);
    assert!(first < before_mistake && before_mistake < last);

    let output = restore_until("early", Timestamp(first.0 - 60_000), &["--yes"], false);
    assert!(
        output.contains(&format!("its archive begins at {first}")),
        "{output}"
    );
    restore_until("first", first, &["--drill"], true);
    let output = restore_until("last", last, &["--yes"], true);
    assert!(output.contains("discarded: 0 "), "{output}");

    let output = restore_until("new", before_mistake, &["--yes", "--replace"], false);
    assert!(
        output.contains("discarded: 2 (sessions: 1, API keys: 1)")
            && output.contains("add --accept-resurrection"),
        "{output}"
    );
    let output = restore_until(
        "drill",
        before_mistake,
        &["--drill", "--accept-resurrection"],
        true,
    );
    assert!(
        output.contains("the drill succeeded") && output.contains("stay active: 1\n"),
        "{output}"
    );

    restore_until(
        "new",
        before_mistake,
        &["--yes", "--replace", "--accept-resurrection"],
        true,
    );
    assert_fenced(&destination.spawn_node("old"), &token, "other_cluster_runs");
    assert_mistake_stays_undone(&destination, &token, &key);
}

#[test]
fn full_backup_undoes_a_mistake_permanently() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    let key = create_api_key(&old, "shop");
    let [token, _] = old.root().create_session("ada");
    let backup = destination.back_up(&old);
    make_mistake(&destination, old);

    let data_dir = destination
        .dir
        .data_dir_with_secret("new", &destination.dir.path("old/cluster.secret"));
    run_curfew(
        &[
            "restore",
            path_str(&backup),
            "--accept-resurrection",
            "--data-dir",
            path_str(&data_dir),
        ],
        true,
    );
    std::fs::copy(
        destination.dir.path("old/root.key"),
        data_dir.join("root.key"),
    )
    .unwrap();
    assert_mistake_stays_undone(&destination, &token, &key);
}
