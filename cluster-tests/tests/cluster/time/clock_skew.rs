//! G3: a verifier eventually discards revocations, but still rejects the revoked sessions
//! afterward, regardless of its wall clock.
//!
//! 1. The policy sets a ten-second JWT lifetime. One verifier's clock is correct, one is ten
//!    minutes slow, and one is ten minutes fast.
//! 2. The correct and slow verifiers accept new JWTs. The fast one treats them as expired, because
//!    it can't rule out that the nodes are slow. Half of the sessions are then revoked.
//! 3. No verifier accepts a revoked or expired JWT, before or after pruning the revocations.
//! 4. With one-hour JWTs, all three verifiers accept active sessions and reject revoked ones.
//!
//! G5: a new cluster does not adopt its first leader's clock.
//!
//! 1. Node 1 forms the cluster with a clock that is an hour slow. It has no clock readings from the
//!    other nodes, so it does not write the first command.
//! 2. Node 1 receives their readings and is the only node to report that its clock is behind. A
//!    verifier with a correct clock accepts JWTs from all nodes.
//! 3. Another node becomes leader. A session with a one-minute lifetime is still active.

use crate::common::proxied_verifier::ProxiedVerifier;
use cluster_tests::client::{ReadLevel, StartedSession};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, assert_holds_for, wait_until};
use cluster_tests::history::{HistoryEntry, OperationOutcome};
use cluster_tests::load::readers::{self, SharedSessions};
use cluster_tests::proxy::LinkState;
use curfew_verifier::Refused;
use curfew_verifier::clock::{Clock, SystemClock};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// Short-lived JWTs and frequent heartbeats, because verifiers prune revocations on each heartbeat.
const SHORT_TTL_SETTINGS: &str =
    "[policy]\njwt_ttl_seconds = 10\nleeway_seconds = 0\n[feed]\nheartbeat_ms = 100\n";
const JWT_TTL_US: u64 = 10_000_000;
const TEN_MINUTES_MS: i64 = 600_000;
const HOUR_MS: i64 = 3_600_000;
const SESSIONS: usize = 8;

struct SkewedClock(i64);

impl Clock for SkewedClock {
    fn boot_us(&self) -> u64 {
        SystemClock.boot_us()
    }

    fn wall_ms(&self) -> u64 {
        SystemClock
            .wall_ms()
            .checked_add_signed(self.0)
            .expect("the time is after 1970")
    }
}

#[test]
fn session_stays_rejected_after_its_revocation_is_pruned() {
    let cluster =
        TestCluster::launch_with(ClusterPlan::new("clock_skew", 3).settings(SHORT_TTL_SETTINGS));
    let client = cluster.client("test");
    let start_verifier = |number: u64, skew_ms: i64| {
        let verifier = ProxiedVerifier::spawn_with(&cluster, number, |builder| {
            builder
                .leeway(Duration::ZERO)
                .clock(Arc::new(SkewedClock(skew_ms)))
        });
        verifier.into_fresh()
    };
    let accurate = start_verifier(1, 0);
    let slow = start_verifier(2, -TEN_MINUTES_MS);
    let fast = start_verifier(3, TEN_MINUTES_MS);
    let verifiers = [&accurate, &slow, &fast];

    let sessions: Vec<StartedSession> = (0..SESSIONS as u64)
        .map(|number| {
            let session = client.start_with_retry(1 + number % 3, "ada");
            wait_until_accepted(&accurate, &session);
            wait_until_accepted(&slow, &session);
            session
        })
        .collect();
    let (revoked, unrevoked) = sessions.split_at(SESSIONS / 2);
    readers::with_readers(
        verifiers.iter().map(|verifier| verifier.reader()).collect(),
        &SharedSessions::new(&sessions),
        || {
            let last_revoked_us = revoked
                .iter()
                .map(|session| client.revoke_with_retry(2, session).t1)
                .max()
                .expect("at least one revocation");
            for verifier in verifiers {
                wait_until(&format!("{} has all revocations", verifier.name()), || {
                    let count = verifier.status().revocations;
                    if count == revoked.len() {
                        Ok(())
                    } else {
                        Err(format!("revocations: {count}"))
                    }
                });
            }
            for verifier in verifiers {
                wait_until(
                    &format!("{} has pruned all revocations", verifier.name()),
                    || {
                        let count = verifier.status().revocations;
                        if count == 0 {
                            Ok(())
                        } else {
                            Err(format!("revocations: {count}"))
                        }
                    },
                );
                // A revocation must be retained until every affected JWT has expired.
                assert!(
                    cluster_tests::clock::now_us() > last_revoked_us + JWT_TTL_US,
                    "{} pruned a revocation too early",
                    verifier.name()
                );
                for session in &sessions {
                    wait_until_rejected(verifier, session, &Refused::Expired);
                }
            }
        },
    );
    let history = cluster.recorder().entries();
    for session in unrevoked {
        assert_not_accepted_after_expiry(&history, session);
    }

    crate::change_policy(
        &cluster,
        1,
        &json!({"jwt_ttl_seconds": 3600, "idle_timeout_seconds": null}),
    );
    let active = client.start_with_retry(1, "bob");
    let victim = client.start_with_retry(2, "bob");
    for verifier in verifiers {
        wait_until_accepted(verifier, &active);
        wait_until_accepted(verifier, &victim);
    }
    client.revoke_with_retry(3, &victim);
    for verifier in verifiers {
        wait_until_rejected(verifier, &victim, &Refused::Revoked);
        wait_until_accepted(verifier, &active);
    }
    conditions::check_final_state(&cluster);
}

#[test]
fn first_leader_waits_for_peer_clock_readings() {
    let cluster = TestCluster::prepare(ClusterPlan::new("clock_skew-form", 3));
    cluster.step_wall_clock(1, -HOUR_MS);
    // Block read index requests from nodes 2 and 3, which carry their clock readings.
    [2, 3]
        .into_iter()
        .for_each(|node| cluster.set_link(node, 1, LinkState::Cut));
    cluster.start_all();
    wait_until("node 1 is the leader", || {
        if cluster.log(1).contains("leader=1") {
            Ok(())
        } else {
            Err(cluster.log(1))
        }
    });
    assert_holds_for(
        "the cluster stays uninitialized",
        Duration::from_millis(500),
        || !cluster.log(1).contains("is ready"),
    );

    cluster.heal();
    cluster.wait_all_fresh();
    let is_behind = |node: u64| {
        cluster
            .readyz(node)
            .is_some_and(|response| response.text.contains("clock_behind"))
    };
    assert_eq!([1, 2, 3].map(is_behind), [true, false, false]);
    let client = cluster.client("form");
    let verifier =
        ProxiedVerifier::spawn_with(&cluster, 1, |builder| builder.leeway(Duration::ZERO))
            .into_fresh();
    let short_lived = client
        .start_with(1, "ada", json!({"ttl_seconds": 60}))
        .expect_applied("a login with a short TTL");
    (1..=3).for_each(|node| wait_until_accepted(&verifier, &client.start_with_retry(node, "ada")));
    wait_until("node 1 transfers leadership", || match cluster.leader() {
        Some(2 | 3) => Ok(()),
        other => Err(format!("{other:?} is the leader")),
    });
    (1..=3).for_each(|node| {
        assert!(
            client
                .authenticate(node, &short_lived, ReadLevel::Strict)
                .is_active()
        )
    });
    conditions::check_final_state(&cluster);
}

/// Asserts that no verifier accepted the session's JWT after it expired. `iat` and `exp` are
/// rounded down to whole seconds, so the JWT expires at most one TTL after the login returns.
#[track_caller]
fn assert_not_accepted_after_expiry(history: &[HistoryEntry], session: &StartedSession) {
    use cluster_tests::history::Operation;
    let is_for_session = |entry: &&HistoryEntry| match &entry.operation {
        Operation::Start {
            session: Some(id), ..
        }
        | Operation::Read { session: id, .. } => *id == session.id,
        _ => false,
    };
    let start = history
        .iter()
        .filter(is_for_session)
        .find(|entry| matches!(entry.operation, Operation::Start { .. }))
        .expect("the login was recorded");
    let accepted_reads = history.iter().filter(is_for_session).filter(|entry| {
        entry.ending == OperationOutcome::Accepted && entry.node > readers::VERIFIER_ID_BASE
    });
    let last = accepted_reads
        .max_by_key(|entry| entry.t0)
        .expect("the JWT was accepted at least once");
    assert!(
        last.t0 <= start.t1 + JWT_TTL_US,
        "accepted {} us after expiry: {last:?}",
        last.t0 - start.t1 - JWT_TTL_US
    );
}

#[track_caller]
fn wait_until_accepted(verifier: &ProxiedVerifier<'_>, session: &StartedSession) {
    let description = format!("{} accepts the session", verifier.name());
    wait_until(&description, || {
        verifier
            .verify(session)
            .map_err(|reason| format!("{reason:?}: {:?}", verifier.status()))
    });
}

#[track_caller]
fn wait_until_rejected(
    verifier: &ProxiedVerifier<'_>,
    session: &StartedSession,
    expected: &Refused,
) {
    wait_until(
        &format!("{} rejects the session", verifier.name()),
        || match verifier.verify(session) {
            Err(reason) if reason == *expected => Ok(()),
            other => Err(format!("{other:?}: {:?}", verifier.status())),
        },
    );
}
