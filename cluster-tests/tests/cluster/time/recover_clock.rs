//! G5: an operator can accept a clock that the cluster does not trust, or reset a cluster time that
//! is ahead. Neither action revives a session.
//!
//! - After a two-month outage, a cluster serves no sessions until an operator accepts one node's
//!   clock. Overdue sessions then expire.
//! - No operator is needed if a majority of the clocks are synchronized.
//! - If two nodes restart with clocks that disagree, they apply only repairs until the third node
//!   or an operator breaks the tie.
//! - A cluster time that is ten years ahead can be reset once all clocks are correct. The reset
//!   invalidates every existing session and JWT.
//! - A reset requested while the cluster is down is applied at startup. A running node that can't
//!   reach its peers abandons the reset after a few seconds.
//! - One incorrect clock does not affect cluster time, even if it was wrong when the cluster first
//!   started or belongs to the leader.
//! - A single node ignores a clock step until an operator accepts it or the kernel has reported the
//!   clock as synchronized for a minute.

use cluster_tests::client::{ReadLevel, ReadOutcome, StartedSession};
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::{self, wait_for, wait_until};
use serde_json::json;
use std::process::{Command, Output};
use std::time::Duration;

const DAY_MS: i64 = 24 * 3_600_000;
const DECADE_MS: i64 = 10 * 365 * DAY_MS;

/// Runs `curfew recover clock` against a node's data directory.
fn recover_clock(cluster: &TestCluster, node: u64, offset_ms: i64, arguments: &[&str]) -> Output {
    let mut command = Command::new(cluster_tests::binary::with_faults());
    command
        .args(["recover", "clock", "--data-dir"])
        .arg(cluster.data_dir(node))
        .args(arguments);
    // The command must see the same clock as the node.
    let offset_file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(offset_file.path(), offset_ms.to_string()).expect("the offset can be written");
    command.env("CURFEW_FAULT_WALL_OFFSET_FILE", offset_file.path());
    cluster_tests::binary::spawn(
        command
            .stdout(std::process::Stdio::piped())
            .stderr(std::process::Stdio::piped()),
    )
    .and_then(std::process::Child::wait_with_output)
    .expect("the command can be run")
}

fn launch_with_clocks_ahead(scenario: &str, nodes: u64, ahead_ms: i64) -> TestCluster {
    let cluster = TestCluster::prepare(cluster_tests::cluster::ClusterPlan::new(scenario, nodes));
    (1..=nodes).for_each(|node| cluster.step_wall_clock(node, ahead_ms));
    cluster.start_all();
    cluster.wait_all_fresh();
    cluster
}

fn output_text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// Returns the detail of the node's `clock` readiness condition if it is failing.
fn clock_problem(cluster: &TestCluster, node: u64) -> Option<String> {
    let readiness = cluster.readyz(node).expect("the node responds");
    let condition = readiness.body["conditions"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|condition| condition["name"] == "clock")
        .cloned()
        .expect("the condition");
    (condition["ok"] == false).then(|| condition["detail"].as_str().unwrap_or_default().to_owned())
}

fn new_session_year(cluster: &TestCluster, node: u64) -> String {
    let client = cluster.client("year");
    let session = client.start_with_retry(node, "clocks");
    let response = client
        .request(node, "GET", &format!("/v1/sessions/{}", session.id), None)
        .expect("a response");
    response.body["session"]["started_at"]
        .as_str()
        .expect("a timestamp")
        .chars()
        .take(4)
        .collect()
}

/// Returns the year at `offset_ms` from the current system time.
fn year_at_offset(offset_ms: i64) -> String {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Realtime).tv_sec;
    let time = jiff::Timestamp::from_second(now + offset_ms / 1000).expect("a valid time");
    time.strftime("%Y").to_string()
}

#[test]
fn operator_accepts_the_clock_after_long_outage() {
    let cluster = TestCluster::launch("recover_clock-off", 3);
    let client = cluster.client("off");
    let old_session = client
        .start_with(1, "ada", json!({"ttl_seconds": 2_592_000}))
        .expect_applied("a login with a 30-day TTL");
    (1..=3).for_each(|node| cluster.kill(node));
    (1..=3).for_each(|node| cluster.step_wall_clock(node, 60 * DAY_MS));
    cluster.start_all();
    for node in 1..=3 {
        assert_sessions_unavailable(&cluster, node, &old_session);
        conditions::wait_for_finding(&cluster, node, "node_not_ready");
        wait_until("the log suggests the command", || {
            cluster
                .log(node)
                .contains("curfew recover clock --accept")
                .then_some(())
                .ok_or_else(String::new)
        });
    }

    let follower = (1..=3).find(|node| !is_leader(&cluster, *node));
    let follower = follower.expect("a follower");
    let output = recover_clock(&cluster, follower, 60 * DAY_MS, &["--accept"]);
    assert!(
        output.status.success() && output_text(&output).contains("cluster time has reached it"),
        "{}",
        output_text(&output)
    );
    for node in 1..=3 {
        wait_until(&format!("node {node} trusts its wall clock"), || {
            clock_problem(&cluster, node).map_or(Ok(()), Err)
        });
        conditions::wait_finding_cleared(&cluster, node, "node_not_ready");
        wait_until(
            &format!("node {node} reports the session as expired"),
            || match client.authenticate(node, &old_session, ReadLevel::Strict) {
                ReadOutcome::Unavailable(code) => Err(code),
                outcome => {
                    assert!(outcome.is_rejected_with("session_expired"), "{outcome:?}");
                    Ok(())
                }
            },
        );
        let new_session = client.start_with_retry(node, "ada");
        assert!(
            client
                .authenticate_jwt(node, &new_session, ReadLevel::Strict)
                .is_active(),
            "the JWT should have valid timestamps"
        );
    }
    assert!(
        cluster.log(follower).contains("audit"),
        "missing audit record"
    );
    let output = recover_clock(&cluster, follower, 60 * DAY_MS, &["--accept"]);
    assert!(
        !output.status.success() && output_text(&output).contains("nothing to accept"),
        "{}",
        output_text(&output)
    );

    let new_session = client
        .start_with(1, "ada", json!({"ttl_seconds": 2_592_000}))
        .expect_applied("a login with a 30-day TTL");
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.step_wall_clock(1, 121 * DAY_MS);
    [2, 3]
        .into_iter()
        .for_each(|node| cluster.synchronize_wall_clock(node, 120 * DAY_MS));
    cluster.start_all();
    cluster.wait_all_fresh();
    (1..=3).for_each(|node| {
        assert!(
            client
                .authenticate(node, &new_session, ReadLevel::Strict)
                .is_rejected_with("session_expired")
        )
    });
    // The nodes' clocks are months ahead of this machine's clock, so the times in the recorded
    // history are not checked.
    conditions::assert_equal_digests(&cluster);
}

/// Waits until the node reports an unconfirmed clock, then asserts that it can't authenticate or
/// start sessions.
#[track_caller]
fn assert_sessions_unavailable(cluster: &TestCluster, node: u64, session: &StartedSession) {
    let client = cluster.client("refused").without_retries();
    wait_until(&format!("node {node} does not know the time"), || {
        let detail = cluster
            .readyz(node)
            .map_or_else(String::new, |response| response.text);
        if detail.contains("clock_unconfirmed") && detail.contains("curfew recover clock --accept")
        {
            Ok(())
        } else {
            Err(detail)
        }
    });
    assert_eq!(
        cluster.readyz(node).map(|response| response.status),
        Some(503)
    );
    assert!(matches!(
        client.authenticate(node, session, ReadLevel::Local),
        ReadOutcome::Unavailable(_)
    ));
    assert!(matches!(
        client.authenticate(node, session, ReadLevel::Strict),
        ReadOutcome::Unavailable(_)
    ));
    let login = client
        .request(
            node,
            "POST",
            "/v1/sessions",
            Some(&json!({"user_id": "eve"})),
        )
        .expect("a response");
    assert!(
        login.status == 503 && login.text.contains("curfew recover clock --accept"),
        "{}",
        login.text
    );
}

#[test]
fn third_node_resolves_clock_disagreement_after_outage() {
    let mut cluster = TestCluster::launch("recover_clock-two", 3);
    let client = cluster.client("two");
    let start = |ttl_seconds: u64| {
        let body = json!({"ttl_seconds": ttl_seconds});
        client.start_with(1, "ada", body).expect_applied("a login")
    };
    let short_lived = start(3_600);
    let long_lived = start(2_592_000);
    (1..=3).for_each(|node| cluster.kill(node));
    // Simulate a one-day outage during which node 1's clock is stopped.
    (2..=3).for_each(|node| cluster.step_wall_clock(node, DAY_MS));
    (1..=2).for_each(|node| cluster.start(node));
    for node in 1..=2 {
        assert_sessions_unavailable(&cluster, node, &short_lived);
        let detail = clock_problem(&cluster, node).unwrap_or_default();
        assert!(detail.contains("disagree"), "{detail}");
        let logout = client.clone().without_retries().revoke(node, &long_lived);
        assert!(logout.ok().is_none(), "the revocation would be backdated");
    }
    let data_dir = cluster.data_dir(1).to_str().expect("a UTF-8 path");
    cluster.run_command(&["api-keys", "reset-root", "--data-dir", data_dir]);
    wait_for("the root key reset is applied", || {
        (cluster.log(1).contains("the root API key was reset")).then_some(())
    });
    let file = cluster.data_dir(1).join("root.key");
    let root_key = std::fs::read_to_string(&file).expect("the new key");
    std::fs::remove_file(file).expect("the key file can be removed");
    cluster.set_root_key(root_key.trim());
    let client = cluster.client("later");
    let assert_time_is_correct = |nodes: &[u64]| {
        cluster.wait_fresh(nodes);
        for node in nodes {
            let read = |session| client.authenticate(*node, session, ReadLevel::Strict);
            assert!(
                read(&short_lived).is_rejected_with("session_expired")
                    && read(&long_lived).is_active()
            );
        }
    };
    cluster.start(3);
    assert_time_is_correct(&[1, 2, 3]);

    cluster.kill(3);
    for restarted in 1..=2 {
        cluster.kill(restarted);
        cluster.start(restarted);
        assert_time_is_correct(&[1, 2]);
    }
}

#[test]
fn operator_resolves_clock_disagreement() {
    let cluster = TestCluster::launch("recover_clock-decide", 2);
    let client = cluster.client("decide");
    let session = client.start_with(1, "ada", json!({"ttl_seconds": 3_600}));
    let session = session.expect_applied("a login");
    for leader_is_wrong in [true, false] {
        (1..=2).for_each(|node| cluster.kill(node));
        cluster.step_wall_clock(1, DAY_MS);
        cluster.step_wall_clock(2, 2 * DAY_MS);
        cluster.start_all();
        (1..=2).for_each(|node| assert_sessions_unavailable(&cluster, node, &session));
        let skewed_node = (1..=2).find(|node| is_leader(&cluster, *node) == leader_is_wrong);
        let skewed_node = skewed_node.expect("exactly one node is the leader");
        let correct_node = 3 - skewed_node;
        // The other node has never reported this time, so the clocks can't agree by accident.
        cluster.step_wall_clock(correct_node, 0);
        let output = recover_clock(&cluster, correct_node, 0, &["--accept"]);
        assert!(output.status.success(), "{}", output_text(&output));
        cluster.wait_all_fresh();
        for node in 1..=2 {
            let read = client.authenticate(node, &session, ReadLevel::Strict);
            assert!(read.is_active(), "{read:?}");
        }
        assert!(
            clock_problem(&cluster, skewed_node)
                .is_some_and(|detail| detail.contains("clock_stepped"))
        );
    }
}

/// Reads the leader from node 1's log, because the API reports none while the time is unknown.
fn is_leader(cluster: &TestCluster, node: u64) -> bool {
    let log = cluster.log(1);
    let last = log.rsplit("leader=").next();
    last.is_some_and(|rest| rest.starts_with(&node.to_string()))
}

#[test]
fn node_with_synchronized_clock_recovers_from_long_outage() {
    let cluster = TestCluster::launch("recover_clock-month", 1);
    let client = cluster.client("month");
    let old_session = client
        .start_with(1, "ada", json!({"ttl_seconds": 2_592_000}))
        .expect_applied("a login with a 30-day TTL");
    cluster.kill(1);
    cluster.step_wall_clock(1, 60 * DAY_MS);
    cluster.start(1);
    assert_sessions_unavailable(&cluster, 1, &old_session);
    cluster.synchronize_wall_clock(1, 60 * DAY_MS);
    cluster.wait_all_fresh();
    assert!(
        client
            .authenticate(1, &old_session, ReadLevel::Strict)
            .is_rejected_with("session_expired")
    );
    let new_session = client.start_with_retry(1, "ada");
    assert!(
        client
            .authenticate_jwt(1, &new_session, ReadLevel::Strict)
            .is_active()
    );
}

#[test]
fn repair_resets_cluster_time_that_is_ten_years_ahead() {
    let cluster = launch_with_clocks_ahead("recover_clock-2036", 3, DECADE_MS);
    let client = cluster.client("2036");
    assert_eq!(new_session_year(&cluster, 1), year_at_offset(DECADE_MS));
    let sessions: Vec<StartedSession> = (0..5)
        .map(|n| client.start_with_retry(1 + n % 3, "ada"))
        .collect();
    let feed = cluster.subscribe_pinned(2, None);

    // Correct only node 1's clock.
    cluster.step_wall_clock(1, 0);
    wait_until(
        "the node suggests the repair command",
        || match clock_problem(&cluster, 1) {
            Some(detail)
                if detail.contains("`curfew recover clock --data-dir")
                    && !detail.contains("--accept") =>
            {
                Ok(())
            }
            other => Err(format!("{other:?}")),
        },
    );
    let output = recover_clock(&cluster, 1, 0, &["--accept"]);
    assert!(
        !output.status.success() && output_text(&output).contains("run `curfew recover clock`"),
        "{}",
        output_text(&output)
    );
    wait_until("the other nodes' clocks block the repair", || {
        let output = recover_clock(&cluster, 1, 0, &["--yes"]);
        assert!(!output.status.success(), "{}", output_text(&output));
        if output_text(&output).contains("correct the clocks of all machines first") {
            Ok(())
        } else {
            Err(output_text(&output))
        }
    });
    assert!(
        client
            .authenticate(1, &sessions[0], ReadLevel::Strict)
            .is_active(),
        "a rejected repair should have no effect"
    );
    let output = recover_clock(&cluster, 1, 0, &[]);
    assert!(
        !output.status.success() && output_text(&output).contains("EVERY session"),
        "{}",
        output_text(&output)
    );

    cluster.step_wall_clock(2, 0);
    cluster.step_wall_clock(3, 0);
    let repair_output = wait_until("the repair", || {
        let output = recover_clock(&cluster, 1, 0, &["--yes"]);
        if output.status.success() {
            Ok(output)
        } else {
            Err(output_text(&output))
        }
    });
    assert!(
        output_text(&repair_output).contains("every session has ended"),
        "{}",
        output_text(&repair_output)
    );
    feed.wait("resync", |events| {
        events
            .iter()
            .any(|event| event.event == "resync")
            .then_some(())
    });

    let assert_repaired = |new_session: &StartedSession| {
        for node in 1..=3 {
            wait_until(&format!("node {node} has the right time"), || {
                clock_problem(&cluster, node).map_or(Ok(()), Err)
            });
            for old_session in &sessions {
                assert!(
                    !client
                        .authenticate(node, old_session, ReadLevel::Strict)
                        .is_active(),
                    "a session from before the repair was accepted"
                );
                assert!(
                    !client
                        .authenticate_jwt(node, old_session, ReadLevel::Strict)
                        .is_active(),
                    "a JWT from before the repair was accepted"
                );
            }
            assert!(
                client
                    .authenticate(node, new_session, ReadLevel::Strict)
                    .is_active()
            );
            assert!(
                client
                    .authenticate_jwt(node, new_session, ReadLevel::Strict)
                    .is_active()
            );
            assert_eq!(new_session_year(&cluster, node), year_at_offset(0));
        }
    };
    let new_session = client.start_with_retry(3, "ada");
    assert_repaired(&new_session);
    let output = recover_clock(&cluster, 2, 0, &["--yes"]);
    assert!(
        !output.status.success() && output_text(&output).contains("nothing to repair"),
        "{}",
        output_text(&output)
    );
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.start_all();
    cluster.wait_all_fresh();
    assert_repaired(&new_session);
    conditions::assert_equal_digests(&cluster);
}

#[test]
fn offline_repair_request_is_applied_at_startup() {
    for nodes in [1, 3] {
        let cluster =
            launch_with_clocks_ahead(&format!("recover_clock-offline-{nodes}"), nodes, DECADE_MS);
        let client = cluster.client("offline");
        let old_session = client.start_with_retry(1, "ada");
        (1..=nodes).for_each(|node| cluster.kill(node));
        (1..=nodes).for_each(|node| cluster.step_wall_clock(node, 0));
        let output = recover_clock(&cluster, 1, 0, &["--yes"]);
        assert!(
            output.status.success()
                && output_text(&output).contains("the node has not handled the request yet"),
            "{}",
            output_text(&output)
        );
        cluster.start_all();
        cluster.wait_all_fresh();
        if nodes > 1 {
            wait_until("cluster time is repaired", || {
                clock_problem(&cluster, 1).map_or(Ok(()), Err)
            });
        }
        let new_session = client.start_with_retry(1, "ada");
        assert_eq!(new_session_year(&cluster, nodes), year_at_offset(0));
        assert!(
            client
                .authenticate(1, &new_session, ReadLevel::Strict)
                .is_active(),
            "the repair ended a session created after the node was ready"
        );
        assert!(
            !client
                .authenticate(nodes, &old_session, ReadLevel::Strict)
                .is_active()
        );
        assert!(cluster.log(1).contains("audit: cluster time was set back"));
    }
}

#[test]
fn running_node_abandons_repair_without_quorum() {
    let cluster = launch_with_clocks_ahead("recover_clock-alone", 3, DAY_MS);
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.step_wall_clock(1, 0);
    cluster.start(1);
    wait_for("the node runs alone", || cluster.status(1));
    let output = recover_clock(&cluster, 1, 0, &["--yes"]);
    assert!(
        !output.status.success() && output_text(&output).contains("The node will not retry"),
        "{}",
        output_text(&output)
    );
}

#[test]
fn one_skewed_clock_does_not_affect_cluster_time() {
    let cluster = TestCluster::prepare(cluster_tests::cluster::ClusterPlan::new(
        "recover_clock-one",
        3,
    ));
    cluster.step_wall_clock(3, DECADE_MS);
    cluster.start_all();
    cluster.wait_all_fresh();
    let session = cluster.client("one").start_with_retry(1, "ada");
    check_time_across_leader_transfer(&cluster, 3, &session);
    for skew_ms in [60 * DAY_MS, 3_600_000, -3_600_000] {
        cluster.kill(2);
        cluster.step_wall_clock(2, skew_ms);
        cluster.start(2);
        cluster.wait_all_fresh();
        check_time_across_leader_transfer(&cluster, 2, &session);
        check_time_across_leader_transfer(&cluster, 1, &session);
    }
    conditions::check_final_state(&cluster);
}

/// Transfers leadership to `leader`, checking sessions and time on all nodes before and after.
#[track_caller]
fn check_time_across_leader_transfer(cluster: &TestCluster, leader: u64, session: &StartedSession) {
    let client = cluster.client("all-right");
    let check_all_nodes = |phase: &str| {
        for node in 1..=3 {
            assert!(
                client
                    .authenticate(node, session, ReadLevel::Strict)
                    .is_active(),
                "node {node}, {phase}"
            );
            let new_session = client.start_with_retry(node, "eve");
            assert!(
                client
                    .authenticate(1 + node % 3, &new_session, ReadLevel::Strict)
                    .is_active(),
                "node {node}, {phase}"
            );
            assert!(
                client
                    .authenticate_jwt(1 + node % 3, &new_session, ReadLevel::Strict)
                    .is_active(),
                "node {node}, {phase}"
            );
            assert_eq!(
                new_session_year(cluster, node),
                year_at_offset(0),
                "node {node}, {phase}"
            );
        }
    };
    check_all_nodes("before");
    wait_until(&format!("node {leader} is the leader"), || {
        if cluster.leader() == Some(leader) {
            return Ok(());
        }
        let response = client.admin_request(
            1,
            "POST",
            "/admin/v1/cluster/leader/transfer",
            Some(&json!({"node_id": leader})),
        );
        Err(format!("{response:?}"))
    });
    cluster.wait_all_fresh();
    check_all_nodes("after");
}

#[test]
fn single_node_ignores_clock_step_until_accepted() {
    let cluster = TestCluster::launch("recover_clock-alone", 1);
    let client = cluster.client("alone");
    let session = client.start_with_retry(1, "ada");
    cluster.step_wall_clock(1, DECADE_MS);
    wait_until("the step is detected", || {
        clock_problem(&cluster, 1)
            .map(|_| ())
            .ok_or_else(|| "the clock is still trusted".to_owned())
    });
    assert!(
        client
            .authenticate(1, &session, ReadLevel::Strict)
            .is_active()
    );
    assert_eq!(new_session_year(&cluster, 1), year_at_offset(0));
    cluster.step_wall_clock(1, 0);
    wait_until("the clock is trusted again", || {
        clock_problem(&cluster, 1).map_or(Ok(()), Err)
    });

    cluster.step_wall_clock(1, 3_600_000);
    wait_until("the step is detected", || {
        clock_problem(&cluster, 1)
            .map(|_| ())
            .ok_or_else(|| "the clock is still trusted".to_owned())
    });
    // With several voters, a step that they all share would be adopted after one second.
    conditions::assert_holds_for("the step is ignored", Duration::from_secs(2), || {
        clock_problem(&cluster, 1).is_some()
    });
    let output = recover_clock(&cluster, 1, 3_600_000, &["--accept"]);
    assert!(output.status.success(), "{}", output_text(&output));
    wait_until("the node follows the accepted clock", || {
        clock_problem(&cluster, 1).map_or(Ok(()), Err)
    });
    assert!(
        client
            .authenticate(1, &session, ReadLevel::Strict)
            .is_active()
    );
}

#[test]
fn nodes_keep_serving_with_eleven_seconds_of_clock_skew() {
    let cluster = TestCluster::launch("recover_clock-apart", 3);
    let client = cluster.client("apart");
    let leader = cluster.wait_leader();
    let follower = cluster.any_follower();
    let third = (1..=3)
        .find(|node| ![leader, follower].contains(node))
        .expect("a third node");
    cluster.kill(third);
    for (ahead, behind) in [(leader, follower), (follower, leader)] {
        cluster.step_wall_clock(behind, 0);
        cluster.step_wall_clock(ahead, 11_000);
        cluster.wait_fresh(&[leader, follower]);
        for node in [leader, follower] {
            let session = client.start_with_retry(node, "ada");
            assert!(
                client
                    .authenticate_jwt(leader, &session, ReadLevel::Strict)
                    .is_active()
            );
            assert!(
                client
                    .authenticate_jwt(follower, &session, ReadLevel::Strict)
                    .is_active()
            );
            client.revoke_with_retry(node, &session);
            assert!(
                !client
                    .authenticate(leader, &session, ReadLevel::Strict)
                    .is_active()
            );
        }
    }
    cluster.start(third);
    cluster.wait_all_fresh();
    conditions::check_final_state(&cluster);
}

#[test]
fn leader_transfers_leadership_when_its_clock_jumps() {
    let cluster = TestCluster::launch("recover_clock-jump", 3);
    let client = cluster.client("jump");
    let session = client.start_with_retry(1, "ada");
    let leader = cluster.wait_leader();
    cluster.step_wall_clock(leader, DECADE_MS);
    wait_until("the leader changes", || match cluster.leader() {
        Some(current) if current != leader => Ok(()),
        other => Err(format!("{other:?}")),
    });
    for node in 1..=3 {
        assert!(
            client
                .authenticate(node, &session, ReadLevel::Strict)
                .is_active()
        );
        let new_session = client.start_with_retry(node, "ada");
        assert!(
            client
                .authenticate_jwt(node, &new_session, ReadLevel::Strict)
                .is_active()
        );
        assert_eq!(new_session_year(&cluster, node), year_at_offset(0));
    }
    cluster.step_wall_clock(leader, 0);
    wait_until("the clock is trusted again", || {
        clock_problem(&cluster, leader).map_or(Ok(()), Err)
    });
    conditions::check_final_state(&cluster);
}
