//! Polls for cluster conditions, so that tests don't have to sleep for a fixed time.

use crate::client::{ReadLevel, RecordingClient, WriteOutcome};
use crate::cluster::TestCluster;
use crate::history::{Operation, OperationOutcome};
use crate::{check, clock};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;
use test_support::DEADLINE;

/// The number of threads that read the sessions at the end of a test. Concurrent reads share a read
/// barrier, so more threads use less CPU time.
const CHECKS_AT_ONCE: usize = 48;
/// How often [`assert_holds_for`] checks its condition.
const CHECK_INTERVAL: Duration = Duration::from_millis(15);

/// Calls `condition` until it returns a value, or panics after [`DEADLINE`].
#[track_caller]
pub fn wait_for<T>(what: &str, condition: impl FnMut() -> Option<T>) -> T {
    test_support::wait_until(what, condition)
}

/// Calls `condition` until it returns `Ok`, or panics after [`DEADLINE`] with its last error.
#[track_caller]
pub fn wait_until<T>(what: &str, condition: impl FnMut() -> Result<T, String>) -> T {
    wait_until_within(what, DEADLINE, condition)
}

/// Like [`wait_until`], with a custom timeout.
#[track_caller]
pub fn wait_until_within<T>(
    what: &str,
    limit: Duration,
    condition: impl FnMut() -> Result<T, String>,
) -> T {
    match test_support::try_within(limit, condition) {
        Ok(value) => value,
        Err(last) => panic!("timed out after {limit:?} waiting for: {what}; last error: {last}"),
    }
}

/// Asserts that `condition` stays true for `duration`.
#[track_caller]
pub fn holds_for(what: &str, time: Duration, mut fact: impl FnMut() -> bool) {
    let until = deadline(time);
    while clock::now_us() < until {
        assert!(fact(), "did not stay true: {what}");
        clock::park(CHECK_INTERVAL);
    }
}

fn deadline(within: Duration) -> u64 {
    clock::now_us() + u64::try_from(within.as_micros()).expect("a deadline within reason")
}

/// Runs the end-of-test checks: waits until all running nodes are fresh, rereads every session,
/// validates the history, and compares state digests.
#[track_caller]
pub fn check_final_state(cluster: &TestCluster) {
    cluster.all_fresh();
    look_again(cluster);
    list_refused_users(cluster);
    none_later_than(cluster, cluster.max_staleness_ms());
    equal_digests(cluster);
}

/// Validates the history so far against the given staleness bound.
#[track_caller]
pub fn none_later_than(cluster: &TestCluster, max_staleness_ms: u64) {
    check::none_of(&check::history(
        &cluster.recorder().lines(),
        max_staleness_ms,
    ));
}

/// Rereads every session in the history, so that the checker can detect lost writes. The reads are
/// strict and spread across all nodes, and they run concurrently because each waits for a quorum.
#[track_caller]
fn look_again(cluster: &TestCluster) {
    let nodes = cluster.running();
    let sessions: BTreeSet<String> = cluster
        .recorder()
        .lines()
        .into_iter()
        .filter_map(|it| session_of(it.operation))
        .collect();
    let looks: Vec<_> = sessions.iter().zip(nodes.iter().cycle()).collect();
    thread::scope(|scope| {
        for share in looks.chunks(looks.len().div_ceil(CHECKS_AT_ONCE).max(1)) {
            scope.spawn(move || {
                let client = cluster.client("last look");
                for (session, node) in share {
                    wait_until(&format!("a last look at {session} at node {node}"), || {
                        client.look(**node, session, ReadLevel::Strict)
                    });
                }
            });
        }
    });
}

/// Lists the sessions of every user with a rejected start request. If such a request created a
/// session anyway, the client has no ID to look it up by.
#[track_caller]
fn list_refused_users(cluster: &TestCluster) {
    let lines = cluster.recorder().lines().into_iter();
    let users = lines.filter_map(|line| match (line.operation, line.ending) {
        (Operation::Start { user, .. }, OperationOutcome::Refused { .. }) => Some(user),
        _ => None,
    });
    let (client, nodes) = (cluster.client("last look"), cluster.running());
    for (user, node) in users
        .collect::<BTreeSet<_>>()
        .iter()
        .zip(nodes.iter().cycle())
    {
        wait_until(&format!("the sessions of {user}"), || {
            client.list(*node, user)
        });
    }
}

fn session_of(operation: Operation) -> Option<String> {
    match operation {
        Operation::Start { session, .. } => session,
        Operation::Read { session, .. } | Operation::RevokeSession { session } => Some(session),
        Operation::List { .. }
        | Operation::Save { .. }
        | Operation::Load { .. }
        | Operation::RevokeUser { .. }
        | Operation::RevokeBefore { .. } => None,
    }
}

/// Waits until all running nodes reach the same applied index, then asserts that their state
/// digests match (G9).
#[track_caller]
pub fn equal_digests(cluster: &TestCluster) {
    let compared = wait_until("all nodes at the same applied index", || {
        let mut seen = Vec::new();
        for node in cluster.running() {
            let status = cluster
                .status(node)
                .ok_or_else(|| format!("node {node} gives no status"))?;
            seen.push((node, status.node.digest.index, status.node.digest.sha256));
        }
        let (_, index, _) = seen.first().cloned().ok_or("no node is running")?;
        if seen.iter().all(|it| it.1 == index) {
            Ok(seen)
        } else {
            Err(format!("{seen:?}"))
        }
    });
    let (_, index, digest) = &compared[0];
    assert!(
        compared.iter().all(|it| it.2 == *digest),
        "the nodes differ at index {index}: {compared:?}"
    );
}

/// Adds a running node with no data as a learner.
#[track_caller]
pub fn add_member(cluster: &TestCluster, leader: u64, id: u64) {
    let client = cluster.client("members");
    wait_until(&format!("node {id} is added"), || {
        let body = json!({"node_id": id, "peer": cluster.peer(id), "api": cluster.api(id)});
        match client.admin(leader, "POST", "/admin/v1/cluster/members", Some(&body)) {
            WriteOutcome::Done(_) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

/// Removes `member` via `node`. Tolerates `member_not_found` if an earlier attempt had an unknown
/// outcome.
#[track_caller]
pub fn remove_member(client: &RecordingClient, node: u64, member: u64) {
    let (path, mut may_be_done) = (format!("/admin/v1/cluster/members/{member}"), false);
    wait_until(&format!("node {member} is removed"), || {
        match client.admin(node, "DELETE", &path, None) {
            WriteOutcome::Done(_) => Ok(()),
            WriteOutcome::Refused(code) if may_be_done && code == "member_not_found" => Ok(()),
            other => {
                may_be_done |= matches!(other, WriteOutcome::Unknown(_));
                Err(format!("{other:?}"))
            }
        }
    });
}

fn findings(cluster: &TestCluster, node: u64) -> Result<Vec<Value>, String> {
    let answer = cluster
        .client("operator")
        .without_retries()
        .ask_admin(node, "GET", "/verdict", None);
    let answer = answer.map_err(|error| error.to_string())?;
    answer.body["findings"]
        .as_array()
        .cloned()
        .ok_or(answer.text)
}

/// Returns whether the node is reachable and reports the named finding.
#[must_use]
pub fn has_finding(cluster: &TestCluster, node: u64, name: &str) -> bool {
    findings(cluster, node).is_ok_and(|all| all.iter().any(|it| it["name"] == name))
}

/// Waits until the node reports the named finding.
#[track_caller]
pub fn finding_begins(cluster: &TestCluster, node: u64, name: &str) -> Value {
    wait_until(&format!("node {node} finds {name}"), || {
        let all = findings(cluster, node)?;
        let found = all.iter().find(|it| it["name"] == name).cloned();
        found.ok_or_else(|| Value::from(all).to_string())
    })
}

/// Waits until the node no longer reports the named finding.
#[track_caller]
pub fn finding_ends(cluster: &TestCluster, node: u64, name: &str) {
    wait_until(&format!("{name} ends on node {node}"), || {
        let found = findings(cluster, node)?
            .into_iter()
            .find(|it| it["name"] == name);
        found.map_or(Ok(()), |it| Err(it.to_string()))
    });
}
