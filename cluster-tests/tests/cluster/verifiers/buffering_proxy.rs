//! G3: a verifier behind a buffering proxy becomes stale in time, accepts no revoked sessions, and
//! recovers.
//!
//! 1. A verifier follows the feed through proxies. Its other requests (acknowledgments, lists, and
//!    keys) are never delayed.
//! 2. The proxies start buffering the streams for ten seconds at a time, and a session is revoked.
//! 3. After `max_staleness`, the verifier is stale and accepts no sessions.
//! 4. The proxies stop buffering. The verifier becomes fresh, accepts the active session, and
//!    rejects the revoked one.
//! 5. The streams lag increasingly without triggering a reconnect. Delayed heartbeats don't renew
//!    the lease, so the staleness bound still holds.

use crate::common::proxied_verifier::ProxiedVerifier;
use cluster_tests::client::StartedSession;
use cluster_tests::clock::now_us;
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::history::{HistoryEntry, Operation, OperationOutcome};
use cluster_tests::load::readers::{self, SharedSessions};
use cluster_tests::proxy::LinkState;
use curfew_verifier::Refused;
use std::time::Duration;

const BUFFER_MS: u64 = 10_000;
/// Stream delay as a percentage of elapsed time. Data sent after one second arrives after two, so
/// the newest data is stale once twice `max_staleness` has passed.
const DELAY_GROWTH_PERCENT: u64 = 100;
const LAG_BUILDUP_PERIOD: Duration = Duration::from_millis(2 * MAX_STALENESS_MS - 300);
const OBSERVATION_PERIOD: Duration = Duration::from_millis(BUFFER_MS + 1_500);
/// Minimum verifications per checked interval, so that the check can't pass vacuously.
const READS_MIN: usize = 20;

#[test]
fn verifier_behind_buffering_proxy_becomes_stale() {
    let cluster = TestCluster::launch("buffering_proxy", 3);
    let client = cluster.client("test");
    let verifier = ProxiedVerifier::start(&cluster, 1);
    let active = client.start_with_retry(1, "good");
    let first_victim = client.start_with_retry(2, "bad");
    let second_victim = client.start_with_retry(3, "later");
    for session in [&active, &first_victim, &second_victim] {
        wait_until_accepted(&verifier, session);
    }
    let sessions =
        SharedSessions::new(&[active.clone(), first_victim.clone(), second_victim.clone()]);
    readers::with_readers(vec![verifier.reader()], &sessions, || {
        verifier.set_feed_state(LinkState::BufferDown(BUFFER_MS));
        // Everything the nodes send from now on is buffered.
        let from = now_us();
        let revocation = client.revoke_with_retry(1, &first_victim);
        readers::wait_for_reads_after(&cluster, &[verifier.name()], OBSERVATION_PERIOD);
        let until = from + BUFFER_MS * 1_000;
        assert_none_accepted(
            &cluster.recorder().entries(),
            verifier.name(),
            from + MAX_STALENESS_MS * 1_000,
            until,
        );
        assert!(!verifier.status().fresh, "{:?}", verifier.status());

        verifier.set_feed_state(LinkState::Pass);
        wait_until_accepted(&verifier, &active);
        wait_until_rejected(&verifier, &first_victim);
        println!(
            "revoked at {}, stale in time, and recovered: {:?}",
            revocation.index,
            verifier.status()
        );

        check_growing_delay(&cluster, &verifier, &second_victim);
        verifier.set_feed_state(LinkState::Pass);
        wait_until_accepted(&verifier, &active);
        wait_until_rejected(&verifier, &second_victim);
    });
    conditions::check_final_state(&cluster);
}

/// Steadily increases the stream's delay. This catches a verifier that measures staleness from when
/// a heartbeat arrives.
#[track_caller]
fn check_growing_delay(
    cluster: &TestCluster,
    verifier: &ProxiedVerifier<'_>,
    session: &StartedSession,
) {
    let client = cluster.client("later");
    verifier.set_feed_state(LinkState::GrowingDelayDown(DELAY_GROWTH_PERCENT));
    readers::wait_for_reads_after(cluster, &[verifier.name()], LAG_BUILDUP_PERIOD);
    let revocation = client.revoke_with_retry(2, session);
    readers::wait_for_reads_after(
        cluster,
        &[verifier.name()],
        Duration::from_millis(MAX_STALENESS_MS * 2),
    );
    let bound = revocation.t1 + MAX_STALENESS_MS * 1_000;
    assert_none_accepted(
        &cluster.recorder().entries(),
        verifier.name(),
        bound,
        bound + MAX_STALENESS_MS * 1_000,
    );
}

/// Asserts that the verifier handled enough requests in `from..until` and accepted none.
#[track_caller]
fn assert_none_accepted(history: &[HistoryEntry], verifier: &str, from: u64, until: u64) {
    let mut reads = history
        .iter()
        .filter(|entry| entry.client == verifier && (from..until).contains(&entry.t0))
        .peekable();
    assert!(reads.peek().is_some());
    let reads: Vec<&HistoryEntry> = reads.collect();
    let accepted = reads.iter().find(|entry| {
        entry.ending == OperationOutcome::Accepted
            && matches!(entry.operation, Operation::Read { .. })
    });
    if let Some(accepted) = accepted {
        panic!(
            "accepted {} us after the bound: {accepted:?}",
            accepted.t0 - from
        );
    }
    assert!(
        reads.len() >= READS_MIN,
        "only {} reads were recorded",
        reads.len()
    );
}

#[track_caller]
fn wait_until_accepted(verifier: &ProxiedVerifier<'_>, session: &StartedSession) {
    wait_until("the verifier accepts the session", || {
        verifier
            .verify(session)
            .map_err(|reason| format!("{reason:?}: {:?}", verifier.status()))
    });
}

#[track_caller]
fn wait_until_rejected(verifier: &ProxiedVerifier<'_>, session: &StartedSession) {
    wait_until(
        "the verifier rejects the revoked session",
        || match verifier.verify(session) {
            Err(Refused::Revoked) => Ok(()),
            other => Err(format!("{other:?}: {:?}", verifier.status())),
        },
    );
}
