//! Injects signing key rotations and node crashes.

use super::journal::{Journal, Kill, retry};
use super::{NODES, SoakOptions, expect_status};
use cluster_tests::clock::park;
use cluster_tests::cluster::TestCluster;
use serde_json::json;
use std::time::Duration;

/// How long a killed node stays down: long enough for the others to elect a leader.
const DOWN_FOR: Duration = Duration::from_secs(1);
/// The time limit for a node to load its sessions and to catch up.
const READY_WITHIN: Duration = Duration::from_secs(240);
/// Applies to key rotation, leadership transfer, and leader discovery.
const DONE_WITHIN: Duration = Duration::from_secs(30);

pub(super) fn rotate_keys(cluster: &TestCluster, journal: &Journal, options: &SoakOptions) {
    let client = cluster.client("rotations");
    // Force the rotation, because the next key may not have been published for the minimum of one
    // minute.
    let body = json!({"force": true});
    for second in options.every(options.rotate_every) {
        journal.wait_until(second);
        let key = format!("soak-rotation-at-{second}");
        let rotated = retry(DONE_WITHIN, |attempt| {
            let node = journal.ready_node(attempt).ok_or("no node is ready")?;
            let headers = [("Idempotency-Key", key.as_str())];
            expect_status(
                200,
                client.ask_admin_with(node, "POST", "/admin/v1/keys/rotate", Some(&body), &headers),
            )
        });
        match rotated {
            Ok(_) => journal.counts().rotations += 1,
            Err(why) => journal.fail(format!("the rotation at second {second} failed: {why}")),
        }
    }
}

/// Alternately kills the leader and a follower, but never `spared_node`. Also restarts nodes that
/// crash unexpectedly.
pub(super) fn kill_nodes(
    cluster: &TestCluster,
    journal: &Journal,
    options: &SoakOptions,
    spared: u64,
) {
    for (turn, second) in options.every(options.kill_every).enumerate() {
        supervise(cluster, journal, second);
        match choose_victim(cluster, journal, spared, turn.is_multiple_of(2)) {
            Ok((node, was_leader)) => kill(cluster, journal, node, was_leader),
            Err(why) => journal.fail(format!("no node was killed at second {second}: {why}")),
        }
    }
    supervise(cluster, journal, options.seconds());
}

fn supervise(cluster: &TestCluster, journal: &Journal, until: u64) {
    loop {
        let running = cluster.running();
        for node in (1..=NODES).filter(|node| !running.contains(node)) {
            let log = cluster.log(node);
            let last_line = log.lines().last().unwrap_or_default();
            journal.fail(format!("node {node} ended by itself: {last_line}"));
            restart(cluster, journal, node);
        }
        // A node that was not ready in time may be ready now.
        for node in running {
            if !journal.nodes().contains_key(&node) && is_ready(cluster, node).is_ok() {
                journal.set_ready(node, cluster.pid(node));
            }
        }
        if journal.second() >= until {
            return;
        }
        journal.wait_until(journal.second() + 1);
    }
}

/// Returns the node to kill, and whether it is the leader.
fn choose_victim(
    cluster: &TestCluster,
    journal: &Journal,
    spared: u64,
    wants_leader: bool,
) -> Result<(u64, bool), String> {
    if (journal.nodes().len() as u64) < NODES {
        return Err("another node is not ready".to_owned());
    }
    let client = cluster.client("kills");
    retry(DONE_WITHIN, |_| {
        let leader = cluster.leader().ok_or("the nodes agree on no leader")?;
        let follower = (1..=NODES).find(|node| ![spared, leader].contains(node));
        let follower = follower.expect("three nodes have two followers");
        if !wants_leader {
            return Ok((follower, false));
        }
        if leader != spared {
            return Ok((leader, true));
        }
        let body = json!({"node_id": follower});
        expect_status(
            200,
            client.ask_admin(
                leader,
                "POST",
                "/admin/v1/cluster/leader/transfer",
                Some(&body),
            ),
        )?;
        Err(format!("node {spared} keeps the leadership"))
    })
}

fn kill(cluster: &TestCluster, journal: &Journal, node: u64, was_leader: bool) {
    let (second, killed_us) = (journal.second(), journal.elapsed_us());
    journal
        .nodes()
        .entry(node)
        .and_modify(|it| it.is_doomed = true);
    cluster.kill(node);
    restart(cluster, journal, node);
    let down_ms = (journal.elapsed_us() - killed_us) / 1_000;
    let role = if was_leader {
        "the leader"
    } else {
        "a follower"
    };
    journal.say(&format!(
        "node {node}, {role}, was killed and was down for {down_ms} ms"
    ));
    journal.counts().kills.push(Kill {
        second,
        node,
        was_leader,
        down_ms,
    });
}

fn restart(cluster: &TestCluster, journal: &Journal, node: u64) {
    journal.nodes().remove(&node);
    park(DOWN_FOR);
    cluster.start(node);
    let pid = cluster.pid(node);
    match retry(READY_WITHIN, |_| is_ready(cluster, node)) {
        Ok(()) => journal.set_ready(node, pid),
        Err(why) => journal.fail(format!(
            "node {node} was not ready within {} s: {why}",
            READY_WITHIN.as_secs()
        )),
    }
}

fn is_ready(cluster: &TestCluster, node: u64) -> Result<(), String> {
    let answer = cluster.readyz(node).ok_or("it does not respond")?;
    let is_fresh = || cluster.status(node).is_some_and(|status| status.node.fresh);
    if answer.status == 200 && is_fresh() {
        Ok(())
    } else {
        Err(format!("it is not fresh; /readyz is {}", answer.verdict()))
    }
}
