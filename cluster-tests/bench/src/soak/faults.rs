//! Injects signing key rotations and node crashes.

use super::state::{KillEvent, SoakState, retry};
use super::{NODES, SoakOptions, expect_status};
use cluster_tests::clock::sleep;
use cluster_tests::cluster::TestCluster;
use serde_json::json;
use std::time::Duration;

/// How long a killed node stays down: long enough for the others to elect a leader.
const DOWNTIME: Duration = Duration::from_secs(1);
/// The time limit for a node to load its sessions and to catch up.
const READY_TIMEOUT: Duration = Duration::from_secs(240);
/// Applies to key rotation, leadership transfer, and leader discovery.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn rotate_keys(cluster: &TestCluster, state: &SoakState, options: &SoakOptions) {
    let client = cluster.client("rotations");
    // Force the rotation, because the next key may not have been published for the minimum of one
    // minute.
    let body = json!({"force": true});
    for second in options.schedule(options.rotate_every) {
        state.wait_until(second);
        let key = format!("soak-rotation-at-{second}");
        let result = retry(OPERATION_TIMEOUT, |attempt| {
            let node = state.ready_node(attempt).ok_or("no node is ready")?;
            let headers = [("Idempotency-Key", key.as_str())];
            expect_status(
                200,
                client.admin_request_with(
                    node,
                    "POST",
                    "/admin/v1/keys/rotate",
                    Some(&body),
                    &headers,
                ),
            )
        });
        match result {
            Ok(_) => state.counts().rotations += 1,
            Err(error) => state.fail(format!("the rotation at second {second} failed: {error}")),
        }
    }
}

/// Alternately kills the leader and a follower, but never `spared_node`. Also restarts nodes that
/// crash unexpectedly.
pub(super) fn kill_nodes(
    cluster: &TestCluster,
    state: &SoakState,
    options: &SoakOptions,
    spared_node: u64,
) {
    for (round, second) in options.schedule(options.kill_every).enumerate() {
        supervise(cluster, state, second);
        match choose_victim(cluster, state, spared_node, round.is_multiple_of(2)) {
            Ok((node, was_leader)) => kill(cluster, state, node, was_leader),
            Err(error) => state.fail(format!("no node was killed at second {second}: {error}")),
        }
    }
    supervise(cluster, state, options.duration_seconds());
}

fn supervise(cluster: &TestCluster, state: &SoakState, until: u64) {
    loop {
        let running = cluster.running();
        for node in (1..=NODES).filter(|node| !running.contains(node)) {
            let log = cluster.log(node);
            let last_line = log.lines().last().unwrap_or_default();
            state.fail(format!("node {node} ended by itself: {last_line}"));
            restart(cluster, state, node);
        }
        // A node that was not ready in time may be ready now.
        for node in running {
            if !state.nodes().contains_key(&node) && check_ready(cluster, node).is_ok() {
                state.set_ready(node, cluster.pid(node));
            }
        }
        if state.elapsed_seconds() >= until {
            return;
        }
        state.wait_until(state.elapsed_seconds() + 1);
    }
}

/// Returns the node to kill, and whether it is the leader.
fn choose_victim(
    cluster: &TestCluster,
    state: &SoakState,
    spared_node: u64,
    wants_leader: bool,
) -> Result<(u64, bool), String> {
    if (state.nodes().len() as u64) < NODES {
        return Err("another node is not ready".to_owned());
    }
    let client = cluster.client("kills");
    retry(OPERATION_TIMEOUT, |_| {
        let leader = cluster.leader().ok_or("the nodes agree on no leader")?;
        let follower = (1..=NODES).find(|node| ![spared_node, leader].contains(node));
        let follower = follower.expect("three nodes have two followers");
        if !wants_leader {
            return Ok((follower, false));
        }
        if leader != spared_node {
            return Ok((leader, true));
        }
        let body = json!({"node_id": follower});
        expect_status(
            200,
            client.admin_request(
                leader,
                "POST",
                "/admin/v1/cluster/leader/transfer",
                Some(&body),
            ),
        )?;
        Err(format!("node {spared_node} keeps the leadership"))
    })
}

fn kill(cluster: &TestCluster, state: &SoakState, node: u64, was_leader: bool) {
    let second = state.elapsed_seconds();
    let killed_us = state.elapsed_us();
    state
        .nodes()
        .entry(node)
        .and_modify(|node| node.is_kill_pending = true);
    cluster.kill(node);
    restart(cluster, state, node);
    let down_ms = (state.elapsed_us() - killed_us) / 1_000;
    let role = if was_leader {
        "the leader"
    } else {
        "a follower"
    };
    state.log(&format!(
        "node {node}, {role}, was killed and was down for {down_ms} ms"
    ));
    state.counts().kills.push(KillEvent {
        second,
        node,
        was_leader,
        down_ms,
    });
}

fn restart(cluster: &TestCluster, state: &SoakState, node: u64) {
    state.nodes().remove(&node);
    sleep(DOWNTIME);
    cluster.start(node);
    let pid = cluster.pid(node);
    match retry(READY_TIMEOUT, |_| check_ready(cluster, node)) {
        Ok(()) => state.set_ready(node, pid),
        Err(error) => state.fail(format!(
            "node {node} was not ready within {} s: {error}",
            READY_TIMEOUT.as_secs()
        )),
    }
}

fn check_ready(cluster: &TestCluster, node: u64) -> Result<(), String> {
    let response = cluster.readyz(node).ok_or("it does not respond")?;
    let is_fresh = || cluster.status(node).is_some_and(|status| status.node.fresh);
    if response.status == 200 && is_fresh() {
        Ok(())
    } else {
        Err(format!(
            "it is not fresh; /readyz is {}",
            response.verdict()
        ))
    }
}
