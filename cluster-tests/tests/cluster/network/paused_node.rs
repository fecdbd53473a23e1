//! G2, G3: after a pause, a node either responds correctly or reports that it is stale. This
//! applies to followers and to a leader that was replaced while paused.
//!
//! 1. The node is paused (SIGSTOP), and a session is revoked on the others.
//! 2. After `max_staleness`, clients send requests to the paused node, whose kernel buffers them.
//! 3. The node resumes. Every response is `session_revoked` or 503.

use cluster_tests::client::ReadLevel;
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::{self, holds_for};
use std::time::Duration;

#[test]
fn resumed_node_accepts_no_revoked_session() {
    let cluster = TestCluster::formed("paused_node", 3);
    pause_and_revoke(&cluster, cluster.a_follower(), ReadLevel::Local);
    pause_and_revoke(&cluster, cluster.wait_leader(), ReadLevel::Strict);
    facts::check_final_state(&cluster);
}

fn pause_and_revoke(cluster: &TestCluster, sleeper: u64, level: ReadLevel) {
    let client = cluster.client("test");
    let session = client.start_with_retry(sleeper, "ada");
    assert!(client.authenticate(sleeper, &session, level).is_active());

    cluster.pause(sleeper);
    let awake = cluster.all_fresh();
    client.revoke_with_retry(awake, &session);
    let longer = Duration::from_millis(MAX_STALENESS_MS + 200);
    holds_for("the others refuse it", longer, || {
        client
            .authenticate(awake, &session, ReadLevel::Local)
            .is_no("session_revoked")
    });

    let answers = crate::common::ask_a_sleeper(cluster, sleeper, &session);
    assert!(
        answers.iter().all(crate::common::is_revoked_or_unavailable),
        "{answers:?}"
    );
    cluster.all_fresh();
    assert!(
        client
            .authenticate(sleeper, &session, level)
            .is_no("session_revoked")
    );
}
