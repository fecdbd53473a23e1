//! Helpers shared by several test tiers.

pub(crate) mod proxied_verifier;

use cluster_tests::client::{ReadLevel, ReadOutcome, StartedSession};
use cluster_tests::cluster::TestCluster;

/// Whether this is a correct response from a node that may have missed the session's revocation.
pub(crate) fn is_revoked_or_unavailable(outcome: &ReadOutcome) -> bool {
    outcome.is_rejected_with("session_revoked") || matches!(outcome, ReadOutcome::Unavailable(_))
}

/// Queues reads on a paused node, resumes it, and immediately sends more. Returns all outcomes.
pub(crate) fn read_across_resume(
    cluster: &TestCluster,
    paused_node: u64,
    session: &StartedSession,
) -> Vec<ReadOutcome> {
    let client = cluster.client("paused-node reader").without_retries();
    let level = |i| {
        if i % 3 == 0 {
            ReadLevel::Strict
        } else {
            ReadLevel::Local
        }
    };
    let pending: Vec<_> = (0..6)
        .map(|i| client.begin_authenticate(paused_node, session, level(i)))
        .collect();
    cluster.resume(paused_node);
    let mut outcomes: Vec<ReadOutcome> = (0..10)
        .map(|i| client.authenticate(paused_node, session, level(i)))
        .collect();
    outcomes.extend(
        pending
            .into_iter()
            .map(cluster_tests::client::PendingRead::finish),
    );
    outcomes
}
