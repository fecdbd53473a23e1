//! G2, G3: after a pause, a node either responds correctly or reports that it is stale. This
//! applies to followers and to a leader that was replaced while paused.
//!
//! 1. The node is paused (SIGSTOP), and a session is revoked on the others.
//! 2. After `max_staleness`, clients send requests to the paused node, whose kernel buffers them.
//! 3. The node resumes. Every response is `session_revoked` or 503.

use cluster_tests::client::ReadLevel;
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::{self, assert_holds_for};
use std::time::Duration;

#[test]
fn resumed_node_accepts_no_revoked_session() {
    let cluster = TestCluster::launch("paused_node", 3);
    pause_and_revoke(&cluster, cluster.any_follower(), ReadLevel::Local);
    pause_and_revoke(&cluster, cluster.wait_leader(), ReadLevel::Strict);
    conditions::check_final_state(&cluster);
}

fn pause_and_revoke(cluster: &TestCluster, paused_node: u64, level: ReadLevel) {
    let client = cluster.client("test");
    let session = client.start_with_retry(paused_node, "ada");
    assert!(
        client
            .authenticate(paused_node, &session, level)
            .is_active()
    );

    cluster.pause(paused_node);
    let leader = cluster.wait_all_fresh();
    client.revoke_with_retry(leader, &session);
    let window = Duration::from_millis(MAX_STALENESS_MS + 200);
    assert_holds_for("the others reject the session", window, || {
        client
            .authenticate(leader, &session, ReadLevel::Local)
            .is_rejected_with("session_revoked")
    });

    let responses = crate::common::read_across_resume(cluster, paused_node, &session);
    assert!(
        responses
            .iter()
            .all(crate::common::is_revoked_or_unavailable),
        "{responses:?}"
    );
    cluster.wait_all_fresh();
    assert!(
        client
            .authenticate(paused_node, &session, level)
            .is_rejected_with("session_revoked")
    );
}
