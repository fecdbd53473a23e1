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
const READER_THREADS: usize = 48;
/// How often [`assert_holds_for`] checks its condition.
const CHECK_INTERVAL: Duration = Duration::from_millis(15);

/// Calls `condition` until it returns a value, or panics after [`DEADLINE`].
#[track_caller]
pub fn wait_for<T>(description: &str, condition: impl FnMut() -> Option<T>) -> T {
    test_support::wait_until(description, condition)
}

/// Calls `condition` until it returns `Ok`, or panics after [`DEADLINE`] with its last error.
#[track_caller]
pub fn wait_until<T>(description: &str, condition: impl FnMut() -> Result<T, String>) -> T {
    wait_with_timeout(description, DEADLINE, condition)
}

/// Like [`wait_until`], with a custom timeout.
#[track_caller]
pub fn wait_with_timeout<T>(
    description: &str,
    timeout: Duration,
    condition: impl FnMut() -> Result<T, String>,
) -> T {
    match test_support::retry_with_timeout(timeout, condition) {
        Ok(value) => value,
        Err(last_error) => panic!(
            "timed out after {timeout:?} waiting for: {description}; last error: {last_error}"
        ),
    }
}

/// Asserts that `condition` stays true for `duration`.
#[track_caller]
pub fn assert_holds_for(
    description: &str,
    duration: Duration,
    mut condition: impl FnMut() -> bool,
) {
    let deadline = deadline_after(duration);
    while clock::now_us() < deadline {
        assert!(condition(), "did not stay true: {description}");
        clock::sleep(CHECK_INTERVAL);
    }
}

fn deadline_after(timeout: Duration) -> u64 {
    clock::now_us() + u64::try_from(timeout.as_micros()).expect("the timeout fits in a u64")
}

/// Runs the end-of-test checks: waits until all running nodes are fresh, rereads every session,
/// validates the history, and compares state digests.
#[track_caller]
pub fn check_final_state(cluster: &TestCluster) {
    cluster.wait_all_fresh();
    reread_sessions(cluster);
    list_sessions_of_rejected_users(cluster);
    assert_valid_history(cluster, cluster.max_staleness_ms());
    assert_equal_digests(cluster);
}

/// Validates the history so far against the given staleness bound.
#[track_caller]
pub fn assert_valid_history(cluster: &TestCluster, max_staleness_ms: u64) {
    check::assert_no_violations(&check::history_violations(
        &cluster.recorder().entries(),
        max_staleness_ms,
    ));
}

/// Rereads every session in the history, so that the checker can detect lost writes. The reads are
/// strict and spread across all nodes, and they run concurrently because each waits for a quorum.
#[track_caller]
fn reread_sessions(cluster: &TestCluster) {
    let nodes = cluster.running();
    let sessions: BTreeSet<String> = cluster
        .recorder()
        .entries()
        .into_iter()
        .filter_map(|entry| session_id(entry.operation))
        .collect();
    let reads: Vec<_> = sessions.iter().zip(nodes.iter().cycle()).collect();
    thread::scope(|scope| {
        for chunk in reads.chunks(reads.len().div_ceil(READER_THREADS).max(1)) {
            scope.spawn(move || {
                let client = cluster.client("last look");
                for (session, node) in chunk {
                    wait_until(&format!("a final read of {session} at node {node}"), || {
                        client.is_session_active(**node, session, ReadLevel::Strict)
                    });
                }
            });
        }
    });
}

/// Lists the sessions of every user with a rejected start request. If such a request created a
/// session anyway, the client has no ID to look it up by.
#[track_caller]
fn list_sessions_of_rejected_users(cluster: &TestCluster) {
    let entries = cluster.recorder().entries().into_iter();
    let users = entries.filter_map(|entry| match (entry.operation, entry.ending) {
        (Operation::Start { user, .. }, OperationOutcome::Refused { .. }) => Some(user),
        _ => None,
    });
    let client = cluster.client("last look");
    let nodes = cluster.running();
    for (user, node) in users
        .collect::<BTreeSet<_>>()
        .iter()
        .zip(nodes.iter().cycle())
    {
        wait_until(&format!("the sessions of {user}"), || {
            client.list_sessions(*node, user)
        });
    }
}

fn session_id(operation: Operation) -> Option<String> {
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
pub fn assert_equal_digests(cluster: &TestCluster) {
    let digests = wait_until("all nodes at the same applied index", || {
        let mut digests = Vec::new();
        for node in cluster.running() {
            let status = cluster
                .status(node)
                .ok_or_else(|| format!("node {node} returned no status"))?;
            digests.push((node, status.node.digest.index, status.node.digest.sha256));
        }
        let (_, index, _) = digests.first().cloned().ok_or("no node is running")?;
        if digests.iter().all(|entry| entry.1 == index) {
            Ok(digests)
        } else {
            Err(format!("{digests:?}"))
        }
    });
    let (_, index, digest) = &digests[0];
    assert!(
        digests.iter().all(|entry| entry.2 == *digest),
        "the nodes differ at index {index}: {digests:?}"
    );
}

/// Adds a running node with no data as a learner.
#[track_caller]
pub fn add_member(cluster: &TestCluster, leader: u64, id: u64) {
    let client = cluster.client("members");
    wait_until(&format!("node {id} is added"), || {
        let body = json!({"node_id": id, "peer": cluster.peer(id), "api": cluster.api(id)});
        match client.admin_write(leader, "POST", "/admin/v1/cluster/members", Some(&body)) {
            WriteOutcome::Applied(_) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

/// Removes `member` via `node`. Tolerates `member_not_found` if an earlier attempt had an unknown
/// outcome.
#[track_caller]
pub fn remove_member(client: &RecordingClient, node: u64, member: u64) {
    let path = format!("/admin/v1/cluster/members/{member}");
    let mut may_be_applied = false;
    wait_until(&format!("node {member} is removed"), || {
        match client.admin_write(node, "DELETE", &path, None) {
            WriteOutcome::Applied(_) => Ok(()),
            WriteOutcome::Rejected(code) if may_be_applied && code == "member_not_found" => Ok(()),
            other => {
                may_be_applied |= matches!(other, WriteOutcome::Unknown(_));
                Err(format!("{other:?}"))
            }
        }
    });
}

fn fetch_findings(cluster: &TestCluster, node: u64) -> Result<Vec<Value>, String> {
    let response = cluster
        .client("operator")
        .without_retries()
        .admin_request(node, "GET", "/verdict", None);
    let response = response.map_err(|error| error.to_string())?;
    response.body["findings"]
        .as_array()
        .cloned()
        .ok_or(response.text)
}

/// Returns whether the node is reachable and reports the named finding.
pub fn has_finding(cluster: &TestCluster, node: u64, name: &str) -> bool {
    fetch_findings(cluster, node)
        .is_ok_and(|findings| findings.iter().any(|finding| finding["name"] == name))
}

/// Waits until the node reports the named finding.
#[track_caller]
pub fn wait_for_finding(cluster: &TestCluster, node: u64, name: &str) -> Value {
    wait_until(&format!("node {node} finds {name}"), || {
        let findings = fetch_findings(cluster, node)?;
        let finding = findings
            .iter()
            .find(|finding| finding["name"] == name)
            .cloned();
        finding.ok_or_else(|| Value::from(findings).to_string())
    })
}

/// Waits until the node no longer reports the named finding.
#[track_caller]
pub fn wait_finding_cleared(cluster: &TestCluster, node: u64, name: &str) {
    wait_until(&format!("{name} ends on node {node}"), || {
        let finding = fetch_findings(cluster, node)?
            .into_iter()
            .find(|finding| finding["name"] == name);
        finding.map_or(Ok(()), |finding| Err(finding.to_string()))
    });
}
