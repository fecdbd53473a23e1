//! Helpers shared by several test tiers.

pub(crate) mod proxied_verifier;

use cluster_tests::client::{ReadLevel, ReadOutcome, StartedSession};
use cluster_tests::cluster::TestCluster;

/// Whether this is a correct response from a node that may have missed the session's revocation.
pub(crate) fn is_revoked_or_unavailable(outcome: &ReadOutcome) -> bool {
    outcome.is_no("session_revoked") || matches!(outcome, ReadOutcome::NotNow(_))
}

/// Queues reads on a paused node, resumes it, and immediately sends more. Returns all outcomes.
pub(crate) fn ask_a_sleeper(
    cluster: &TestCluster,
    sleeper: u64,
    session: &StartedSession,
) -> Vec<ReadOutcome> {
    let client = cluster.client("asks a sleeper").without_retries();
    let level = |number| {
        if number % 3 == 0 {
            ReadLevel::Strict
        } else {
            ReadLevel::Local
        }
    };
    let held: Vec<_> = (0..6)
        .map(|number| client.authenticate_held(sleeper, session, level(number)))
        .collect();
    cluster.resume(sleeper);
    let mut seen: Vec<ReadOutcome> = (0..10)
        .map(|number| client.authenticate(sleeper, session, level(number)))
        .collect();
    seen.extend(
        held.into_iter()
            .map(cluster_tests::client::PendingRead::answer),
    );
    seen
}
