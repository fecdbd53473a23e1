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
use cluster_tests::facts::{self, wait_until};
use cluster_tests::history::{HistoryLine, Operation, OperationOutcome};
use cluster_tests::load::tries::{self, SharedSessions};
use cluster_tests::proxy::LinkState;
use curfew_verifier::Refused;
use std::time::Duration;

const BUFFER_MS: u64 = 10_000;
/// Stream delay as a percentage of elapsed time. Data sent after one second arrives after two, so
/// the newest data is stale once twice `max_staleness` has passed.
const STRETCH: u64 = 100;
const OLD: Duration = Duration::from_millis(2 * MAX_STALENESS_MS - 300);
const WATCHED: Duration = Duration::from_millis(BUFFER_MS + 1_500);
/// Minimum verifications per checked interval, so that the check can't pass vacuously.
const TRIES_MIN: usize = 20;

#[test]
fn verifier_behind_a_buffer_becomes_stale() {
    let cluster = TestCluster::formed("behind_a_buffer", 3);
    let client = cluster.client("test");
    let verifier = ProxiedVerifier::ready(&cluster, 1);
    let (good, bad, later) = (
        client.start_with_retry(1, "good"),
        client.start_with_retry(2, "bad"),
        client.start_with_retry(3, "later"),
    );
    for session in [&good, &bad, &later] {
        accepted(&verifier, session);
    }
    let wanted = SharedSessions::these(&[good.clone(), bad.clone(), later.clone()]);
    tries::with_readers(vec![verifier.reader()], &wanted, || {
        verifier.set_streams(LinkState::BufferDown(BUFFER_MS));
        // Everything the nodes send from now on is buffered.
        let from = now_us();
        let revoked = client.revoke_with_retry(1, &bad);
        tries::wait_asked_for(&cluster, &[verifier.name()], WATCHED);
        let until = from + BUFFER_MS * 1_000;
        stale_in_time(
            &cluster.recorder().lines(),
            verifier.name(),
            from + MAX_STALENESS_MS * 1_000,
            until,
        );
        assert!(!verifier.status().fresh, "{:?}", verifier.status());

        verifier.set_streams(LinkState::Pass);
        accepted(&verifier, &good);
        refused(&verifier, &bad);
        println!(
            "revoked at {}, stale in time, and back: {:?}",
            revoked.index,
            verifier.status()
        );

        lags_behind(&cluster, &verifier, &later);
        verifier.set_streams(LinkState::Pass);
        accepted(&verifier, &good);
        refused(&verifier, &later);
    });
    facts::check_final_state(&cluster);
}

/// Steadily increases the stream's delay. This catches a verifier that measures staleness from when
/// a heartbeat arrives.
#[track_caller]
fn lags_behind(cluster: &TestCluster, verifier: &ProxiedVerifier<'_>, later: &StartedSession) {
    let client = cluster.client("later");
    verifier.set_streams(LinkState::StretchDown(STRETCH));
    tries::wait_asked_for(cluster, &[verifier.name()], OLD);
    let revoked = client.revoke_with_retry(2, later);
    tries::wait_asked_for(
        cluster,
        &[verifier.name()],
        Duration::from_millis(MAX_STALENESS_MS * 2),
    );
    let bound = revoked.t1 + MAX_STALENESS_MS * 1_000;
    stale_in_time(
        &cluster.recorder().lines(),
        verifier.name(),
        bound,
        bound + MAX_STALENESS_MS * 1_000,
    );
}

/// Asserts that the verifier handled enough requests in `from..until` and accepted none.
#[track_caller]
fn stale_in_time(lines: &[HistoryLine], verifier: &str, from: u64, until: u64) {
    let mut tries = lines
        .iter()
        .filter(|it| it.client == verifier && (from..until).contains(&it.t0))
        .peekable();
    assert!(tries.peek().is_some());
    let tries: Vec<&HistoryLine> = tries.collect();
    let accepted = tries.iter().find(|it| {
        it.ending == OperationOutcome::Accepted && matches!(it.operation, Operation::Read { .. })
    });
    if let Some(accepted) = accepted {
        panic!(
            "accepted {} us after the bound: {accepted:?}",
            accepted.t0 - from
        );
    }
    assert!(
        tries.len() >= TRIES_MIN,
        "it was asked only {} times",
        tries.len()
    );
}

#[track_caller]
fn accepted(verifier: &ProxiedVerifier<'_>, session: &StartedSession) {
    wait_until("the verifier accepts what is good", || {
        verifier
            .try_it(session)
            .map_err(|refused| format!("{refused:?}: {:?}", verifier.status()))
    });
}

#[track_caller]
fn refused(verifier: &ProxiedVerifier<'_>, session: &StartedSession) {
    wait_until("the verifier refuses what was revoked", || {
        match verifier.try_it(session) {
            Err(Refused::Revoked) => Ok(()),
            other => Err(format!("{other:?}: {:?}", verifier.status())),
        }
    });
}
