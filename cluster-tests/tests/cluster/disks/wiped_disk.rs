//! G1, G5: a node with a wiped disk cannot cause acknowledged writes to be lost.
//!
//! 1. While node 3 is down, nodes 1 and 2 acknowledge revocations.
//! 2. Node 2 loses its disk, and node 1 goes down. Node 3 starts, as does node 2, which is empty
//!    but has its old ID. Together they would form a quorum.
//! 3. They must not proceed without node 1's log: neither is ready, no write is applied, and no
//!    revoked session is accepted.
//! 4. Node 1 returns. Nodes 1 and 3 resume with every acknowledged revocation, and node 2 stays
//!    out, because the cluster secret alone doesn't admit it.
//! 5. Node 2 is removed and replaced by a node with a new ID.

use cluster_tests::client::{ReadLevel, StartedSession, WriteOutcome};
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, assert_holds_for, wait_until};
use std::time::Duration;

/// Long enough for several elections, and longer than `max_staleness`.
const OBSERVATION_WINDOW: Duration = Duration::from_millis(2 * MAX_STALENESS_MS);

#[test]
fn wiped_node_does_not_count_toward_quorum() {
    let cluster = TestCluster::prepare(ClusterPlan::new("wiped_disk", 3).spares(1));
    cluster.start_all();
    cluster.wait_all_fresh();
    let client = cluster.client("test");
    let probe = cluster
        .client("probe")
        .without_retries()
        .with_timeout(Duration::from_millis(800));
    let sessions: Vec<StartedSession> = (0..12)
        .map(|i| client.start_with_retry(1 + i % 3, "ada"))
        .collect();
    cluster.kill(3);
    cluster.wait_fresh(&[1, 2]);
    for session in &sessions {
        client.revoke_with_retry(1, session);
    }

    cluster.kill(2);
    cluster.kill(1);
    cluster.wipe(2);
    cluster.withhold_root_key(2);
    cluster.start(2);
    cluster.start(3);
    wait_until("node 3 responds", || {
        cluster.readyz(3).ok_or_else(|| "not yet".to_owned())
    });
    assert_holds_for(
        "the wiped node and the outdated node stay unavailable",
        OBSERVATION_WINDOW,
        || {
            let not_ready = [2, 3].iter().all(|node| {
                cluster
                    .readyz(*node)
                    .is_none_or(|response| response.status == 503)
            });
            let reads_fail = [2, 3].iter().all(|node| {
                !probe
                    .authenticate(*node, &sessions[0], ReadLevel::Local)
                    .is_active()
            });
            let write_fails = !matches!(probe.start(3, "eve"), WriteOutcome::Applied(_));
            not_ready && reads_fail && write_fails
        },
    );

    cluster.start(1);
    cluster.wait_fresh(&[1, 3]);
    for session in &sessions {
        for node in [1, 3] {
            let outcome = client.authenticate(node, session, ReadLevel::Strict);
            assert!(
                outcome.is_rejected_with("session_revoked"),
                "node {node}: {outcome:?}"
            );
        }
    }
    assert!(
        cluster
            .readyz(2)
            .is_none_or(|response| response.status == 503),
        "the wiped node stays unready"
    );

    cluster.kill(2);
    let leader = cluster.wait_fresh(&[1, 3]);
    conditions::remove_member(&client, leader, 2);
    cluster.start(4);
    cluster_tests::conditions::add_member(&cluster, leader, 4);
    cluster.wait_fresh(&[1, 3, 4]);
    conditions::check_final_state(&cluster);
}
