//! G1, G5: the only survivor of three nodes recovers without accepting revoked credentials.
//!
//! 1. `curfew recover quorum` prompts for confirmation on a stopped follower. Before the operator
//!    responds, the node runs again and receives a new session. The command detects this and makes
//!    no changes.
//! 2. The follower misses a revocation. All nodes stop, and the two that have it lose their disks.
//! 3. The survivor runs without a quorum and backs up its data.
//! 4. `curfew recover quorum` shows the survivor's state and makes no changes without confirmation.
//! 5. Once confirmed, it makes the survivor the only member of a new cluster, which rejects the
//!    revoked session and all other earlier credentials. New sessions can be created immediately.
//! 6. Two empty nodes join. The recovery cannot be repeated by mistake.
//!
//! Empty nodes from `cluster.peers` get their configured IDs regardless of admission order.

use cluster_tests::binary;
use cluster_tests::client::{ReadLevel, StartedSession};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};

/// Starts `curfew recover quorum` for `node`.
fn start_recovery(cluster: &TestCluster, node: u64, arguments: &[&str]) -> Child {
    let mut command = Command::new(binary::with_faults());
    command
        .args(["recover", "quorum", "--config"])
        .arg(cluster.config_file(node))
        .arg("--data-dir")
        .arg(cluster.data_dir(node));
    command
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    binary::spawn(&mut command).expect("the command can be run")
}

/// Returns whether the command succeeded, along with its output.
fn wait_for_output(child: Child) -> (bool, String) {
    let output = child.wait_with_output().expect("a child process");
    (
        output.status.success(),
        format!(
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        ),
    )
}

fn recover(cluster: &TestCluster, node: u64, arguments: &[&str]) -> (bool, String) {
    wait_for_output(start_recovery(cluster, node, arguments))
}

/// Backs up `node` and returns the output of `curfew backup check`.
fn back_up(cluster: &TestCluster, node: u64) -> String {
    let file = cluster.data_dir(node).with_extension("backup");
    let run = |arguments: &[&str]| {
        let mut command = Command::new(binary::with_faults());
        command
            .arg("backup")
            .args(arguments)
            .env("CURFEW_API_KEY", cluster.root_key());
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let (success, output) =
            wait_for_output(binary::spawn(&mut command).expect("the command can be run"));
        assert!(success, "{output}");
        output
    };
    let path = file.to_str().expect("a UTF-8 path");
    run(&[
        "--admin-url",
        &format!("http://{}", cluster.admin(node)),
        "--out",
        path,
    ]);
    run(&[
        "check",
        path,
        "--config",
        cluster.config_file(node).to_str().expect("a UTF-8 path"),
    ])
}

#[test]
fn sole_survivor_recovers_and_rejects_old_sessions() {
    let cluster = TestCluster::prepare(ClusterPlan::new("lost_majority", 3).spares(2));
    cluster.start_all();
    cluster.wait_all_fresh();
    let client = cluster.client("test");
    let mut sessions: Vec<StartedSession> = (0..9)
        .map(|i| client.start_with_retry(1 + i % 3, "ada"))
        .collect();
    let survivor = cluster.any_follower();
    let lost_nodes: Vec<u64> = (1..=3).filter(|node| *node != survivor).collect();
    let (success, output) = recover(&cluster, survivor, &["--yes"]);
    assert!(
        !success && output.contains("in use by another process"),
        "{output}"
    );

    cluster.kill(survivor);
    let mut recovery = start_recovery(&cluster, survivor, &[]);
    let mut stdout_lines = BufReader::new(recovery.stdout.take().expect("stdout is piped")).lines();
    assert!(
        stdout_lines.any(|line| line.is_ok_and(|line| line.starts_with("other members:"))),
        "the command prints the node's state"
    );
    cluster.start(survivor);
    cluster.wait_all_fresh();
    sessions.push(client.start_with_retry(survivor, "eve"));
    // Shut down gracefully, because a follower may not have persisted the committed entry yet.
    cluster.terminate(survivor);
    recovery
        .stdin
        .take()
        .expect("stdin is piped")
        .write_all(b"yes\n")
        .expect("the command still reads");
    let (success, output) = wait_for_output(recovery);
    assert!(
        !success && output.contains("has run since the confirmation prompt"),
        "{output}"
    );

    client.revoke_with_retry(cluster.wait_fresh(&lost_nodes), &sessions[0]);
    for node in &lost_nodes {
        cluster.kill(*node);
        cluster.wipe(*node);
    }

    cluster.start(survivor);
    wait_until("the survivor responds", || {
        cluster
            .status(survivor)
            .map(|_| ())
            .ok_or_else(|| "no status".to_owned())
    });
    let report = back_up(&cluster, survivor);
    // The survivor may have stopped before it knew that the last session was committed.
    let has_sessions = |count: &str| {
        report
            .lines()
            .any(|line| line.split_whitespace().eq(["active", "sessions", count]))
    };
    assert!(has_sessions("9") || has_sessions("10"), "{report}");
    assert!(
        cluster
            .log(survivor)
            .contains("a backup was made of a node that reaches no majority"),
        "the backup is logged"
    );
    cluster.kill(survivor);

    let (success, output) = recover(&cluster, survivor, &[]);
    assert!(
        !success && output.contains("active sessions 10") && output.contains("--yes"),
        "{output}"
    );
    let (success, output) = recover(&cluster, survivor, &["--yes"]);
    assert!(
        success && output.contains("only member of the new cluster"),
        "{output}"
    );
    cluster.start(survivor);
    cluster.wait_fresh(&[survivor]);
    assert!(
        cluster
            .log(survivor)
            .contains("audit: the cluster was restored"),
        "the recovery is logged"
    );
    for session in &sessions {
        assert!(
            !client
                .authenticate(survivor, session, ReadLevel::Strict)
                .is_active(),
            "an old token was accepted"
        );
        assert!(
            !client
                .authenticate_jwt(survivor, session, ReadLevel::Strict)
                .is_active(),
            "an old JWT was accepted"
        );
    }
    let new_session = client.start_with_retry(survivor, "ada");

    for node in [4, 5] {
        cluster.start(node);
        cluster_tests::conditions::add_member(&cluster, survivor, node);
    }
    cluster.wait_fresh(&[survivor, 4, 5]);
    assert!(
        client
            .authenticate(4, &new_session, ReadLevel::Strict)
            .is_active()
    );
    assert!(
        !client
            .authenticate_jwt(5, &sessions[1], ReadLevel::Strict)
            .is_active()
    );
    conditions::assert_equal_digests(&cluster);

    [survivor, 4, 5]
        .into_iter()
        .for_each(|node| cluster.kill(node));
    let (success, output) = recover(&cluster, survivor, &["--yes"]);
    assert!(!success && output.contains("delete it"), "{output}");
    cluster.start(survivor);
    cluster.start(4);
    cluster.wait_fresh(&[survivor, 4]);
}

#[test]
fn readmitted_peers_keep_their_configured_ids() {
    let cluster = TestCluster::launch("lost_majority-ids", 3);
    (1..=3).for_each(|node| assert!(cluster.terminate(node).success()));
    (2..=3).for_each(|node| cluster.wipe(node));
    let (success, output) = recover(&cluster, 1, &["--yes"]);
    assert!(success, "{output}");
    cluster.start_all();
    cluster.wait_fresh(&[1]);
    for node in ["3", "2"] {
        cluster.run_command(&["cluster", "admit", node]);
    }
    cluster.wait_all_fresh();
    for node in 1..=3 {
        assert_eq!(
            cluster.status(node).map(|status| status.node_id),
            Some(node)
        );
    }
}
