//! G3: a follower that was paused answers correctly, or says that it is stale.
//!
//! 1. A follower is paused (SIGSTOP), and a session is revoked on the others.
//! 2. For longer than `max_staleness` the others refuse the session. Then clients send requests to
//!    the paused node, and its kernel keeps them.
//! 3. The node is resumed. Until it is fresh, every response is `session_revoked` or 503, never an
//!    accept.

use cluster_tests::client::{ReadLevel, ReadOutcome};
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::{self, MAX_STALENESS_MS, holds_for};
use std::time::Duration;

#[test]
fn t40_resumed_follower_accepts_no_revoked_session() {
    let cluster = TestCluster::formed("t40", 3);
    let client = cluster.client("t40");
    let sleeper = cluster.a_follower();
    let session = client.start_surely(sleeper, "ada");
    assert!(
        client
            .authenticate(sleeper, &session, ReadLevel::Local)
            .is_active()
    );

    cluster.pause(sleeper);
    let awake = cluster.wait_leader();
    client
        .revoke(awake, &session)
        .done("a revocation on the others");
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
            .authenticate(sleeper, &session, ReadLevel::Local)
            .is_no("session_revoked")
    );
    facts::happy_end(&cluster);
}

pub(crate) fn honest(seen: &ReadOutcome) -> bool {
    matches!(seen, ReadOutcome::No(code) if code == "session_revoked")
        || matches!(seen, ReadOutcome::NotNow(_))
}
