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
use cluster_tests::facts::{self, wait_until};
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};

/// Starts `curfew recover quorum` for `node`.
fn begin_recovery(cluster: &TestCluster, node: u64, arguments: &[&str]) -> Child {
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
    binary::start(&mut command).expect("the command can be run")
}

/// Returns whether the command succeeded, along with its output.
fn end(command: Child) -> (bool, String) {
    let output = command.wait_with_output().expect("it is our child");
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
    end(begin_recovery(cluster, node, arguments))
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
        let (done, said) = end(binary::start(&mut command).expect("the command can be run"));
        assert!(done, "{said}");
        said
    };
    let path = file.to_str().expect("the path is text");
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
        cluster
            .config_file(node)
            .to_str()
            .expect("the path is text"),
    ])
}

#[test]
fn survivor_goes_on_alone() {
    let cluster = TestCluster::planned(ClusterPlan::new("lost_majority", 3).spares(2));
    cluster.start_all();
    cluster.all_fresh();
    let client = cluster.client("test");
    let mut sessions: Vec<StartedSession> = (0..9)
        .map(|at| client.start_with_retry(1 + at % 3, "ada"))
        .collect();
    let survivor = cluster.a_follower();
    let lost: Vec<u64> = (1..=3).filter(|node| *node != survivor).collect();
    let (done, said) = recover(&cluster, survivor, &["--yes"]);
    assert!(
        !done && said.contains("in use by another process"),
        "{said}"
    );

    cluster.kill(survivor);
    let mut asking = begin_recovery(&cluster, survivor, &[]);
    let mut shown = BufReader::new(asking.stdout.take().expect("nobody has read it")).lines();
    assert!(
        shown.any(|line| line.is_ok_and(|line| line.starts_with("other members:"))),
        "it says what there is"
    );
    cluster.start(survivor);
    cluster.all_fresh();
    sessions.push(client.start_with_retry(survivor, "eve"));
    // Shut down gracefully, because a follower may not have persisted the committed entry yet.
    cluster.terminate(survivor);
    asking
        .stdin
        .take()
        .expect("nobody has written")
        .write_all(b"yes\n")
        .expect("the command still reads");
    let (done, said) = end(asking);
    assert!(
        !done && said.contains("has run since the confirmation prompt"),
        "{said}"
    );

    client.revoke_with_retry(cluster.fresh(&lost), &sessions[0]);
    for node in &lost {
        cluster.kill(*node);
        cluster.wipe(*node);
    }

    cluster.start(survivor);
    wait_until("the survivor answers", || {
        cluster
            .status(survivor)
            .map(|_| ())
            .ok_or_else(|| "no status".to_owned())
    });
    let checked = back_up(&cluster, survivor);
    // The survivor may have stopped before it knew that the last session was committed.
    let has = |count: &str| {
        checked
            .lines()
            .any(|line| line.split_whitespace().eq(["active", "sessions", count]))
    };
    assert!(has("9") || has("10"), "{checked}");
    assert!(
        cluster
            .log(survivor)
            .contains("a backup was made of a node that reaches no majority"),
        "it is on record"
    );
    cluster.kill(survivor);

    let (done, said) = recover(&cluster, survivor, &[]);
    assert!(
        !done && said.contains("active sessions 10") && said.contains("--yes"),
        "{said}"
    );
    let (done, said) = recover(&cluster, survivor, &["--yes"]);
    assert!(
        done && said.contains("only member of the new cluster"),
        "{said}"
    );
    cluster.start(survivor);
    cluster.fresh(&[survivor]);
    assert!(
        cluster
            .log(survivor)
            .contains("audit: the cluster was restored"),
        "it is on record"
    );
    for session in &sessions {
        assert!(
            !client
                .authenticate(survivor, session, ReadLevel::Strict)
                .is_active(),
            "its token is accepted"
        );
        assert!(
            !client
                .authenticate_jwt(survivor, session, ReadLevel::Strict)
                .is_active(),
            "its JWT is accepted"
        );
    }
    let young = client.start_with_retry(survivor, "ada");

    for node in [4, 5] {
        cluster.start(node);
        cluster_tests::facts::add_member(&cluster, survivor, node);
    }
    cluster.fresh(&[survivor, 4, 5]);
    assert!(
        client
            .authenticate(4, &young, ReadLevel::Strict)
            .is_active()
    );
    assert!(
        !client
            .authenticate_jwt(5, &sessions[1], ReadLevel::Strict)
            .is_active()
    );
    facts::equal_digests(&cluster);

    [survivor, 4, 5]
        .into_iter()
        .for_each(|node| cluster.kill(node));
    let (done, said) = recover(&cluster, survivor, &["--yes"]);
    assert!(!done && said.contains("delete it"), "{said}");
    cluster.start(survivor);
    cluster.start(4);
    cluster.fresh(&[survivor, 4]);
}

#[test]
fn listed_nodes_get_their_own_ids_again() {
    let cluster = TestCluster::formed("lost_majority-ids", 3);
    (1..=3).for_each(|node| assert!(cluster.terminate(node).success()));
    (2..=3).for_each(|node| cluster.wipe(node));
    let (done, said) = recover(&cluster, 1, &["--yes"]);
    assert!(done, "{said}");
    cluster.start_all();
    cluster.fresh(&[1]);
    for node in ["3", "2"] {
        cluster.run_command(&["cluster", "admit", node]);
    }
    cluster.all_fresh();
    for node in 1..=3 {
        assert_eq!(cluster.status(node).map(|it| it.node_id), Some(node));
    }
}
