//! G3, G8: pausing a process does not close its streams. Only the lease determines freshness.
//!
//! - A sidecar is paused (SIGSTOP) for longer than a lease while a session is revoked. After
//!   SIGCONT, it rejects that session and becomes fresh on the same stream.
//! - The only node is paused until the sidecar is stale. After SIGCONT, the sidecar becomes fresh
//!   on the same stream.
//! - One of three nodes is paused, and the sidecar fails over to one of the fresh nodes.

use crate::verifiers::sidecar::{followed, sidecar, verify};
use cluster_tests::client::StartedSession;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::{self, wait_for};
use cluster_tests::service::ServiceProcess;

#[test]
fn paused_sidecar_keeps_its_stream() {
    let cluster = TestCluster::formed("paused_streams-s", 1);
    let client = cluster.client("test");
    let sidecar = sidecar(&cluster, &[1]);
    let [ended, active] = ["ada", "eve"].map(|user| client.start_with_retry(1, user));
    accepts(&sidecar, &ended);

    sidecar.pause();
    // The paused sidecar cannot acknowledge, so the response arrives when its lease expires.
    let confirming = cluster.client("confirms").everywhere();
    confirming.revoke_with_retry(1, &ended);
    sidecar.resume();
    assert_ne!(verify(&sidecar, &ended.jwt).status, 200);
    accepts(&sidecar, &active);
    assert_eq!(
        verify(&sidecar, &ended.jwt).verdict(),
        "401 session_revoked"
    );
    has_had_one_stream(&cluster, &sidecar, &active);
    facts::check_final_state(&cluster);
}

#[test]
fn paused_node_keeps_its_streams() {
    let cluster = TestCluster::formed("paused_streams-n", 1);
    let sidecar = sidecar(&cluster, &[1]);
    let session = cluster.client("test").start_with_retry(1, "ada");
    accepts(&sidecar, &session);

    cluster.pause(1);
    sidecar.wait("503 verifier_stale", |it| verify(it, &session.jwt));
    cluster.resume(1);
    accepts(&sidecar, &session);
    has_had_one_stream(&cluster, &sidecar, &session);
    facts::check_final_state(&cluster);
}

#[test]
fn paused_node_is_left_for_a_fresh_one() {
    let cluster = TestCluster::formed("paused_streams-f", 3);
    let sidecar = sidecar(&cluster, &[1, 2, 3]);
    let session = cluster.client("test").start_with_retry(1, "ada");
    accepts(&sidecar, &session);

    let paused = followed(&cluster, &sidecar);
    cluster.pause(paused);
    wait_for("a second stream", || (streams(&sidecar) > 1).then_some(()));
    accepts(&sidecar, &session);
    assert_ne!(followed(&cluster, &sidecar), paused);
    cluster.resume(paused);
    facts::check_final_state(&cluster);
}

#[track_caller]
fn accepts(sidecar: &ServiceProcess, session: &StartedSession) {
    sidecar.wait("200", |it| verify(it, &session.jwt));
}

/// Asserts that the sidecar never reconnected and still receives revocations.
#[track_caller]
fn has_had_one_stream(cluster: &TestCluster, sidecar: &ServiceProcess, session: &StartedSession) {
    cluster.client("ends").revoke_with_retry(1, session);
    sidecar.wait("401 session_revoked", |it| verify(it, &session.jwt));
    assert_eq!(streams(sidecar), 1, "{}", sidecar.log());
}

#[track_caller]
fn streams(sidecar: &ServiceProcess) -> u64 {
    let metrics = sidecar.get("/metrics", &[]).text;
    let count = |line: &str| {
        line.strip_prefix("curfew_verifier_streams_total ")?
            .parse()
            .ok()
    };
    metrics
        .lines()
        .find_map(count)
        .expect("the metric is there")
}
