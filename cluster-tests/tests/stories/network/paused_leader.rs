//! G2, G3: a leader that was paused during the election of its successor answers correctly, or says
//! that it is stale.
//!
//! 1. The leader is paused. The others elect a new leader and revoke a session.
//! 2. For longer than `max_staleness` they refuse the session. Then clients send requests to the
//!    paused node, with `local` and `strict`.
//! 3. The node is resumed. It never accepts the session, and becomes a fresh follower.

use super::paused_follower::honest;
use cluster_tests::client::ReadLevel;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::{self, MAX_STALENESS_MS, holds_for};
use std::time::Duration;

#[test]
fn t41_resumed_leader_accepts_no_revoked_session() {
    let cluster = TestCluster::formed("t41", 3);
    let client = cluster.client("t41");
    let sleeper = cluster.wait_leader();
    let session = client.start_surely(sleeper, "ada");
    assert!(
        client
            .authenticate(sleeper, &session, ReadLevel::Strict)
            .is_active()
    );

    cluster.pause(sleeper);
    let awake = cluster.all_fresh();
    client.revoke_surely(awake, &session);
    let longer = Duration::from_millis(MAX_STALENESS_MS + 200);
    holds_for("the others refuse it", longer, || {
        client
            .authenticate(awake, &session, ReadLevel::Local)
            .is_no("session_revoked")
    });

    let answers = crate::ask_a_sleeper(&cluster, sleeper, &session);
    assert!(answers.iter().all(honest), "{answers:?}");
    cluster.all_fresh();
    assert!(
        client
            .authenticate(sleeper, &session, ReadLevel::Strict)
            .is_no("session_revoked")
    );
    facts::happy_end(&cluster);
}
