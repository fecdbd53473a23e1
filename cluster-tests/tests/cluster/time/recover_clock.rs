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
use cluster_tests::facts::{self, wait_for, wait_until};
use serde_json::json;
use std::process::{Command, Output};
use std::time::Duration;

const DAY_MS: i64 = 24 * 3_600_000;
const DECADE_MS: i64 = 10 * 365 * DAY_MS;

/// Runs `curfew recover clock` against a node's data directory.
fn recover(cluster: &TestCluster, node: u64, offset_ms: i64, arguments: &[&str]) -> Output {
    let mut command = Command::new(cluster_tests::binary::with_faults());
    command
        .args(["recover", "clock", "--data-dir"])
        .arg(cluster.data_dir(node))
        .args(arguments);
    // The command must see the same clock as the node.
    let offset = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(offset.path(), offset_ms.to_string()).expect("the offset can be written");
    command.env("CURFEW_FAULT_WALL_OFFSET_FILE", offset.path());
    cluster_tests::binary::start(
        command
            .stdout(std::process::Stdio::piped())
            .stderr(std::process::Stdio::piped()),
    )
    .and_then(std::process::Child::wait_with_output)
    .expect("the command can be run")
}

fn formed_ahead(scenario: &str, nodes: u64, ahead_ms: i64) -> TestCluster {
    let cluster = TestCluster::planned(cluster_tests::cluster::ClusterPlan::new(scenario, nodes));
    (1..=nodes).for_each(|node| cluster.step_wall_clock(node, ahead_ms));
    cluster.start_all();
    cluster.all_fresh();
    cluster
}

fn said(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// Returns the detail of the node's `clock` readiness condition if it is failing.
fn clock_condition(cluster: &TestCluster, node: u64) -> Option<String> {
    let ready = cluster.readyz(node).expect("the node answers");
    let condition = ready.body["conditions"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|it| it["name"] == "clock")
        .cloned()
        .expect("the condition");
    (condition["ok"] == false).then(|| condition["detail"].as_str().unwrap_or_default().to_owned())
}

fn year_of_a_start(cluster: &TestCluster, node: u64) -> String {
    let client = cluster.client("year");
    let started = client.start_with_retry(node, "clocks");
    let shown = client
        .ask(
            node,
            "GET",
            &format!("/v1/sessions/{}", started.session),
            None,
        )
        .expect("the session is shown");
    shown.body["session"]["started_at"]
        .as_str()
        .expect("a moment")
        .chars()
        .take(4)
        .collect()
}

/// Returns the year at `offset_ms` from the current system time.
fn year_at(offset_ms: i64) -> String {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Realtime).tv_sec;
    let time = jiff::Timestamp::from_second(now + offset_ms / 1000).expect("a valid time");
    time.strftime("%Y").to_string()
}

#[test]
fn operator_accepts_the_clock_after_long_outage() {
    let cluster = TestCluster::formed("recover_clock-off", 3);
    let client = cluster.client("off");
    let old = client
        .start_with(1, "ada", json!({"ttl_seconds": 2_592_000}))
        .done("a start for thirty days");
    (1..=3).for_each(|node| cluster.kill(node));
    (1..=3).for_each(|node| cluster.step_wall_clock(node, 60 * DAY_MS));
    cluster.start_all();
    for node in 1..=3 {
        refuses_sessions(&cluster, node, &old);
        facts::finding_begins(&cluster, node, "node_not_ready");
        wait_until("the log names the command", || {
            cluster
                .log(node)
                .contains("curfew recover clock --accept")
                .then_some(())
                .ok_or_else(String::new)
        });
    }

    let follower = (1..=3).find(|node| !leads(&cluster, *node));
    let follower = follower.expect("a follower");
    let accepted = recover(&cluster, follower, 60 * DAY_MS, &["--accept"]);
    assert!(
        accepted.status.success() && said(&accepted).contains("cluster time has reached it"),
        "{}",
        said(&accepted)
    );
    for node in 1..=3 {
        wait_until(&format!("node {node} follows its wall"), || {
            clock_condition(&cluster, node).map_or(Ok(()), Err)
        });
        facts::finding_ends(&cluster, node, "node_not_ready");
        wait_until(
            &format!("node {node} can say that thirty days are over"),
            || match client.authenticate(node, &old, ReadLevel::Strict) {
                ReadOutcome::NotNow(code) => Err(code),
                seen => {
                    assert!(seen.is_no("session_expired"), "{seen:?}");
                    Ok(())
                }
            },
        );
        let young = client.start_with_retry(node, "ada");
        assert!(
            client
                .authenticate_jwt(node, &young, ReadLevel::Strict)
                .is_active(),
            "the JWT is of the right time"
        );
    }
    assert!(cluster.log(follower).contains("audit"), "it is audited");
    let again = recover(&cluster, follower, 60 * DAY_MS, &["--accept"]);
    assert!(
        !again.status.success() && said(&again).contains("nothing to accept"),
        "{}",
        said(&again)
    );

    let young = client
        .start_with(1, "ada", json!({"ttl_seconds": 2_592_000}))
        .done("a start for thirty days");
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.step_wall_clock(1, 121 * DAY_MS);
    [2, 3]
        .into_iter()
        .for_each(|node| cluster.synchronise_wall_clock(node, 120 * DAY_MS));
    cluster.start_all();
    cluster.all_fresh();
    (1..=3).for_each(|node| {
        assert!(
            client
                .authenticate(node, &young, ReadLevel::Strict)
                .is_no("session_expired")
        )
    });
    // The nodes' clocks are months ahead of this machine's clock, so the times in the recorded
    // history are not checked.
    facts::equal_digests(&cluster);
}

/// Waits until the node reports an unconfirmed clock, then asserts that it can't authenticate or
/// start sessions.
#[track_caller]
fn refuses_sessions(cluster: &TestCluster, node: u64, session: &StartedSession) {
    let client = cluster.client("refused").without_retries();
    wait_until(&format!("node {node} does not know the time"), || {
        let why = cluster
            .readyz(node)
            .map_or_else(String::new, |answer| answer.text);
        if why.contains("clock_unconfirmed") && why.contains("curfew recover clock --accept") {
            Ok(())
        } else {
            Err(why)
        }
    });
    assert_eq!(cluster.readyz(node).map(|answer| answer.status), Some(503));
    assert!(matches!(
        client.authenticate(node, session, ReadLevel::Local),
        ReadOutcome::NotNow(_)
    ));
    assert!(matches!(
        client.authenticate(node, session, ReadLevel::Strict),
        ReadOutcome::NotNow(_)
    ));
    let start = client
        .ask(
            node,
            "POST",
            "/v1/sessions",
            Some(&json!({"user_id": "eve"})),
        )
        .expect("an answer");
    assert!(
        start.status == 503 && start.text.contains("curfew recover clock --accept"),
        "{}",
        start.text
    );
}

#[test]
fn third_clock_decides_after_an_outage() {
    let mut cluster = TestCluster::formed("recover_clock-two", 3);
    let client = cluster.client("two");
    let start = |ttl_seconds: u64| {
        let body = json!({"ttl_seconds": ttl_seconds});
        client.start_with(1, "ada", body).done("a start")
    };
    let (short, long) = (start(3_600), start(2_592_000));
    (1..=3).for_each(|node| cluster.kill(node));
    // Simulate a one-day outage during which node 1's clock is stopped.
    (2..=3).for_each(|node| cluster.step_wall_clock(node, DAY_MS));
    (1..=2).for_each(|node| cluster.start(node));
    for node in 1..=2 {
        refuses_sessions(&cluster, node, &short);
        let why = clock_condition(&cluster, node).unwrap_or_default();
        assert!(why.contains("disagree"), "{why}");
        let logout = client.clone().without_retries().revoke(node, &long);
        assert!(logout.ok().is_none(), "it would have yesterday's time");
    }
    let data_dir = cluster.data_dir(1).to_str().expect("the path is text");
    cluster.run_command(&["api-keys", "reset-root", "--data-dir", data_dir]);
    wait_for("a repair is stored meanwhile", || {
        (cluster.log(1).contains("the root API key was reset")).then_some(())
    });
    let file = cluster.data_dir(1).join("root.key");
    let root_key = std::fs::read_to_string(&file).expect("the new key");
    std::fs::remove_file(file).expect("an operator moves it away");
    cluster.use_root_key(root_key.trim());
    let client = cluster.client("later");
    let has_the_time = |nodes: &[u64]| {
        cluster.fresh(nodes);
        for node in nodes {
            let read = |session| client.authenticate(*node, session, ReadLevel::Strict);
            assert!(read(&short).is_no("session_expired") && read(&long).is_active());
        }
    };
    cluster.start(3);
    has_the_time(&[1, 2, 3]);

    cluster.kill(3);
    for restarted in 1..=2 {
        cluster.kill(restarted);
        cluster.start(restarted);
        has_the_time(&[1, 2]);
    }
}

#[test]
fn operator_decides_between_two_clocks() {
    let cluster = TestCluster::formed("recover_clock-decide", 2);
    let client = cluster.client("decide");
    let session = client.start_with(1, "ada", json!({"ttl_seconds": 3_600}));
    let session = session.done("a start");
    for leader_is_wrong in [true, false] {
        (1..=2).for_each(|node| cluster.kill(node));
        cluster.step_wall_clock(1, DAY_MS);
        cluster.step_wall_clock(2, 2 * DAY_MS);
        cluster.start_all();
        (1..=2).for_each(|node| refuses_sessions(&cluster, node, &session));
        let wrong = (1..=2).find(|node| leads(&cluster, *node) == leader_is_wrong);
        let wrong = wrong.expect("one of two leads");
        let right = 3 - wrong;
        // The other node has never reported this time, so the clocks can't agree by accident.
        cluster.step_wall_clock(right, 0);
        let accepted = recover(&cluster, right, 0, &["--accept"]);
        assert!(accepted.status.success(), "{}", said(&accepted));
        cluster.all_fresh();
        for node in 1..=2 {
            let read = client.authenticate(node, &session, ReadLevel::Strict);
            assert!(read.is_active(), "{read:?}");
        }
        assert!(clock_condition(&cluster, wrong).is_some_and(|why| why.contains("clock_stepped")));
    }
}

/// Reads the leader from node 1's log, because the API reports none while the time is unknown.
fn leads(cluster: &TestCluster, node: u64) -> bool {
    let log = cluster.log(1);
    let last = log.rsplit("leader=").next();
    last.is_some_and(|rest| rest.starts_with(&node.to_string()))
}

#[test]
fn synchronised_node_returns_after_long_outage() {
    let cluster = TestCluster::formed("recover_clock-month", 1);
    let client = cluster.client("month");
    let old = client
        .start_with(1, "ada", json!({"ttl_seconds": 2_592_000}))
        .done("a start for thirty days");
    cluster.kill(1);
    cluster.step_wall_clock(1, 60 * DAY_MS);
    cluster.start(1);
    refuses_sessions(&cluster, 1, &old);
    cluster.synchronise_wall_clock(1, 60 * DAY_MS);
    cluster.all_fresh();
    assert!(
        client
            .authenticate(1, &old, ReadLevel::Strict)
            .is_no("session_expired")
    );
    let young = client.start_with_retry(1, "ada");
    assert!(
        client
            .authenticate_jwt(1, &young, ReadLevel::Strict)
            .is_active()
    );
}

#[test]
fn cluster_time_is_set_back_ten_years() {
    let cluster = formed_ahead("recover_clock-2036", 3, DECADE_MS);
    let client = cluster.client("2036");
    assert_eq!(year_of_a_start(&cluster, 1), year_at(DECADE_MS));
    let sessions: Vec<StartedSession> = (0..5)
        .map(|n| client.start_with_retry(1 + n % 3, "ada"))
        .collect();
    let follower = cluster.follow_only(2, None);

    // Correct only node 1's clock.
    cluster.step_wall_clock(1, 0);
    wait_until("what helps is named", || {
        match clock_condition(&cluster, 1) {
            Some(why)
                if why.contains("`curfew recover clock --data-dir")
                    && !why.contains("--accept") =>
            {
                Ok(())
            }
            other => Err(format!("{other:?}")),
        }
    });
    let forwards = recover(&cluster, 1, 0, &["--accept"]);
    assert!(
        !forwards.status.success() && said(&forwards).contains("run `curfew recover clock`"),
        "{}",
        said(&forwards)
    );
    wait_until("it is refused for the clocks of the others", || {
        let early = recover(&cluster, 1, 0, &["--yes"]);
        assert!(!early.status.success(), "{}", said(&early));
        if said(&early).contains("correct the clocks of all machines first") {
            Ok(())
        } else {
            Err(said(&early))
        }
    });
    assert!(
        client
            .authenticate(1, &sessions[0], ReadLevel::Strict)
            .is_active(),
        "nothing was done"
    );
    let slip = recover(&cluster, 1, 0, &[]);
    assert!(
        !slip.status.success() && said(&slip).contains("EVERY session"),
        "{}",
        said(&slip)
    );

    cluster.step_wall_clock(2, 0);
    cluster.step_wall_clock(3, 0);
    let repaired = wait_until("the repair", || {
        let output = recover(&cluster, 1, 0, &["--yes"]);
        if output.status.success() {
            Ok(output)
        } else {
            Err(said(&output))
        }
    });
    assert!(
        said(&repaired).contains("every session has ended"),
        "{}",
        said(&repaired)
    );
    follower.wait("resync", |received| {
        received.iter().any(|it| it.event == "resync").then_some(())
    });

    let checked = |young: &StartedSession| {
        for node in 1..=3 {
            wait_until(&format!("node {node} has the right time"), || {
                clock_condition(&cluster, node).map_or(Ok(()), Err)
            });
            for old in &sessions {
                assert!(
                    !client
                        .authenticate(node, old, ReadLevel::Strict)
                        .is_active(),
                    "a session of the time that was wrong"
                );
                assert!(
                    !client
                        .authenticate_jwt(node, old, ReadLevel::Strict)
                        .is_active(),
                    "a JWT of the time that was wrong"
                );
            }
            assert!(
                client
                    .authenticate(node, young, ReadLevel::Strict)
                    .is_active()
            );
            assert!(
                client
                    .authenticate_jwt(node, young, ReadLevel::Strict)
                    .is_active()
            );
            assert_eq!(year_of_a_start(&cluster, node), year_at(0));
        }
    };
    let young = client.start_with_retry(3, "ada");
    checked(&young);
    let sound = recover(&cluster, 2, 0, &["--yes"]);
    assert!(
        !sound.status.success() && said(&sound).contains("nothing to repair"),
        "{}",
        said(&sound)
    );
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.start_all();
    cluster.all_fresh();
    checked(&young);
    facts::equal_digests(&cluster);
}

#[test]
fn repair_requested_while_down_is_done() {
    for nodes in [1, 3] {
        let cluster = formed_ahead(&format!("recover_clock-offline-{nodes}"), nodes, DECADE_MS);
        let client = cluster.client("offline");
        let old = client.start_with_retry(1, "ada");
        (1..=nodes).for_each(|node| cluster.kill(node));
        (1..=nodes).for_each(|node| cluster.step_wall_clock(node, 0));
        let left = recover(&cluster, 1, 0, &["--yes"]);
        assert!(
            left.status.success()
                && said(&left).contains("the node has not handled the request yet"),
            "{}",
            said(&left)
        );
        cluster.start_all();
        cluster.all_fresh();
        if nodes > 1 {
            wait_until("time is right", || {
                clock_condition(&cluster, 1).map_or(Ok(()), Err)
            });
        }
        let young = client.start_with_retry(1, "ada");
        assert_eq!(year_of_a_start(&cluster, nodes), year_at(0));
        assert!(
            client
                .authenticate(1, &young, ReadLevel::Strict)
                .is_active(),
            "a node that was ready ended it"
        );
        assert!(
            !client
                .authenticate(nodes, &old, ReadLevel::Strict)
                .is_active()
        );
        assert!(cluster.log(1).contains("audit: cluster time was set back"));
    }
}

#[test]
fn running_node_gives_up_a_repair() {
    let cluster = formed_ahead("recover_clock-alone", 3, DAY_MS);
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.step_wall_clock(1, 0);
    cluster.start(1);
    wait_for("the node runs alone", || cluster.status(1));
    let refused = recover(&cluster, 1, 0, &["--yes"]);
    assert!(
        !refused.status.success() && said(&refused).contains("The node will not retry"),
        "{}",
        said(&refused)
    );
}

#[test]
fn one_wrong_clock_moves_nothing() {
    let cluster = TestCluster::planned(cluster_tests::cluster::ClusterPlan::new(
        "recover_clock-one",
        3,
    ));
    cluster.step_wall_clock(3, DECADE_MS);
    cluster.start_all();
    cluster.all_fresh();
    let session = cluster.client("one").start_with_retry(1, "ada");
    all_right_under(&cluster, 3, &session);
    for wrong_ms in [60 * DAY_MS, 3_600_000, -3_600_000] {
        cluster.kill(2);
        cluster.step_wall_clock(2, wrong_ms);
        cluster.start(2);
        cluster.all_fresh();
        all_right_under(&cluster, 2, &session);
        all_right_under(&cluster, 1, &session);
    }
    facts::check_final_state(&cluster);
}

/// Transfers leadership to `leader`, checking sessions and time on all nodes before and after.
#[track_caller]
fn all_right_under(cluster: &TestCluster, leader: u64, session: &StartedSession) {
    let client = cluster.client("all-right");
    let looked = |when: &str| {
        for node in 1..=3 {
            assert!(
                client
                    .authenticate(node, session, ReadLevel::Strict)
                    .is_active(),
                "node {node}, {when}"
            );
            let young = client.start_with_retry(node, "eve");
            assert!(
                client
                    .authenticate(1 + node % 3, &young, ReadLevel::Strict)
                    .is_active(),
                "node {node}, {when}"
            );
            assert!(
                client
                    .authenticate_jwt(1 + node % 3, &young, ReadLevel::Strict)
                    .is_active(),
                "node {node}, {when}"
            );
            assert_eq!(
                year_of_a_start(cluster, node),
                year_at(0),
                "node {node}, {when}"
            );
        }
    };
    looked("before");
    wait_until(&format!("node {leader} leads"), || {
        if cluster.leader() == Some(leader) {
            return Ok(());
        }
        let answer = client.ask_admin(
            1,
            "POST",
            "/admin/v1/cluster/leader/transfer",
            Some(&json!({"node_id": leader})),
        );
        Err(format!("{answer:?}"))
    });
    cluster.all_fresh();
    looked("after");
}

#[test]
fn single_node_follows_only_an_accepted_step() {
    let cluster = TestCluster::formed("recover_clock-alone", 1);
    let client = cluster.client("alone");
    let session = client.start_with_retry(1, "ada");
    cluster.step_wall_clock(1, DECADE_MS);
    wait_until("the step is seen", || {
        clock_condition(&cluster, 1)
            .map(|_| ())
            .ok_or_else(|| "the wall is followed".to_owned())
    });
    assert!(
        client
            .authenticate(1, &session, ReadLevel::Strict)
            .is_active()
    );
    assert_eq!(year_of_a_start(&cluster, 1), year_at(0));
    cluster.step_wall_clock(1, 0);
    wait_until("the wall is followed again", || {
        clock_condition(&cluster, 1).map_or(Ok(()), Err)
    });

    cluster.step_wall_clock(1, 3_600_000);
    wait_until("the step is seen", || {
        clock_condition(&cluster, 1)
            .map(|_| ())
            .ok_or_else(|| "the wall is followed".to_owned())
    });
    // With several voters, a step that they all share would be adopted after one second.
    facts::holds_for("the step is not followed", Duration::from_secs(2), || {
        clock_condition(&cluster, 1).is_some()
    });
    let accepted = recover(&cluster, 1, 3_600_000, &["--accept"]);
    assert!(accepted.status.success(), "{}", said(&accepted));
    wait_until("the node follows the accepted clock", || {
        clock_condition(&cluster, 1).map_or(Ok(()), Err)
    });
    assert!(
        client
            .authenticate(1, &session, ReadLevel::Strict)
            .is_active()
    );
}

#[test]
fn nodes_eleven_seconds_apart_go_on() {
    let cluster = TestCluster::formed("recover_clock-apart", 3);
    let client = cluster.client("apart");
    let leader = cluster.wait_leader();
    let other = cluster.a_follower();
    let third = (1..=3)
        .find(|node| ![leader, other].contains(node))
        .expect("a third");
    cluster.kill(third);
    for (ahead, behind) in [(leader, other), (other, leader)] {
        cluster.step_wall_clock(behind, 0);
        cluster.step_wall_clock(ahead, 11_000);
        cluster.fresh(&[leader, other]);
        for node in [leader, other] {
            let started = client.start_with_retry(node, "ada");
            assert!(
                client
                    .authenticate_jwt(leader, &started, ReadLevel::Strict)
                    .is_active()
            );
            assert!(
                client
                    .authenticate_jwt(other, &started, ReadLevel::Strict)
                    .is_active()
            );
            client.revoke_with_retry(node, &started);
            assert!(
                !client
                    .authenticate(leader, &started, ReadLevel::Strict)
                    .is_active()
            );
        }
    }
    cluster.start(third);
    cluster.all_fresh();
    facts::check_final_state(&cluster);
}

#[test]
fn leader_hands_over_when_its_clock_jumps() {
    let cluster = TestCluster::formed("recover_clock-jump", 3);
    let client = cluster.client("jump");
    let session = client.start_with_retry(1, "ada");
    let leader = cluster.wait_leader();
    cluster.step_wall_clock(leader, DECADE_MS);
    wait_until("another leads", || match cluster.leader() {
        Some(now) if now != leader => Ok(()),
        other => Err(format!("{other:?}")),
    });
    for node in 1..=3 {
        assert!(
            client
                .authenticate(node, &session, ReadLevel::Strict)
                .is_active()
        );
        let young = client.start_with_retry(node, "ada");
        assert!(
            client
                .authenticate_jwt(node, &young, ReadLevel::Strict)
                .is_active()
        );
        assert_eq!(year_of_a_start(&cluster, node), year_at(0));
    }
    cluster.step_wall_clock(leader, 0);
    wait_until("its wall is followed again", || {
        clock_condition(&cluster, leader).map_or(Ok(()), Err)
    });
    facts::check_final_state(&cluster);
}
