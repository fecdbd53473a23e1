//! G3, G8: pausing a process does not close its streams. Only the lease determines freshness.
//!
//! - A sidecar is paused (SIGSTOP) for longer than a lease while a session is revoked. After
//!   SIGCONT, it rejects that session and becomes fresh on the same stream.
//! - The only node is paused until the sidecar is stale. After SIGCONT, the sidecar becomes fresh
//!   on the same stream.
//! - One of three nodes is paused, and the sidecar fails over to one of the fresh nodes.

use crate::verifiers::sidecar::{start_sidecar, upstream_node, verify};
use cluster_tests::client::StartedSession;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::{self, wait_for};
use cluster_tests::service::ServiceProcess;

#[test]
fn paused_sidecar_keeps_its_stream() {
    let cluster = TestCluster::launch("paused_streams-s", 1);
    let client = cluster.client("test");
    let sidecar = start_sidecar(&cluster, &[1]);
    let [revoked, active] = ["ada", "eve"].map(|user| client.start_with_retry(1, user));
    wait_until_accepted(&sidecar, &revoked);

    sidecar.pause();
    // The paused sidecar cannot acknowledge, so the response arrives when its lease expires.
    let confirming_client = cluster.client("confirms").confirm_everywhere();
    confirming_client.revoke_with_retry(1, &revoked);
    sidecar.resume();
    assert_ne!(verify(&sidecar, &revoked.jwt).status, 200);
    wait_until_accepted(&sidecar, &active);
    assert_eq!(
        verify(&sidecar, &revoked.jwt).verdict(),
        "401 session_revoked"
    );
    assert_no_reconnect(&cluster, &sidecar, &active);
    conditions::check_final_state(&cluster);
}

#[test]
fn paused_node_keeps_its_streams() {
    let cluster = TestCluster::launch("paused_streams-n", 1);
    let sidecar = start_sidecar(&cluster, &[1]);
    let session = cluster.client("test").start_with_retry(1, "ada");
    wait_until_accepted(&sidecar, &session);

    cluster.pause(1);
    sidecar.wait_for_verdict("503 verifier_stale", |sidecar| {
        verify(sidecar, &session.jwt)
    });
    cluster.resume(1);
    wait_until_accepted(&sidecar, &session);
    assert_no_reconnect(&cluster, &sidecar, &session);
    conditions::check_final_state(&cluster);
}

#[test]
fn sidecar_fails_over_from_paused_node() {
    let cluster = TestCluster::launch("paused_streams-f", 3);
    let sidecar = start_sidecar(&cluster, &[1, 2, 3]);
    let session = cluster.client("test").start_with_retry(1, "ada");
    wait_until_accepted(&sidecar, &session);

    let paused = upstream_node(&cluster, &sidecar);
    cluster.pause(paused);
    wait_for("a second stream", || {
        (opened_stream_count(&sidecar) > 1).then_some(())
    });
    wait_until_accepted(&sidecar, &session);
    assert_ne!(upstream_node(&cluster, &sidecar), paused);
    cluster.resume(paused);
    conditions::check_final_state(&cluster);
}

#[track_caller]
fn wait_until_accepted(sidecar: &ServiceProcess, session: &StartedSession) {
    sidecar.wait_for_verdict("200", |sidecar| verify(sidecar, &session.jwt));
}

/// Asserts that the sidecar never reconnected and still receives revocations.
#[track_caller]
fn assert_no_reconnect(cluster: &TestCluster, sidecar: &ServiceProcess, session: &StartedSession) {
    cluster.client("ends").revoke_with_retry(1, session);
    sidecar.wait_for_verdict("401 session_revoked", |sidecar| {
        verify(sidecar, &session.jwt)
    });
    assert_eq!(opened_stream_count(sidecar), 1, "{}", sidecar.log());
}

#[track_caller]
fn opened_stream_count(sidecar: &ServiceProcess) -> u64 {
    let metrics = sidecar.get("/metrics", &[]).text;
    let count = |line: &str| {
        line.strip_prefix("curfew_verifier_streams_total ")?
            .parse()
            .ok()
    };
    metrics.lines().find_map(count).expect("the metric exists")
}
