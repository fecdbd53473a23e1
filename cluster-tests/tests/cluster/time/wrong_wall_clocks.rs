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
use cluster_tests::facts::{self, holds_for, wait_until};
use cluster_tests::history::{HistoryLine, OperationOutcome};
use cluster_tests::load::tries::{self, SharedSessions};
use cluster_tests::proxy::LinkState;
use curfew_verifier::Refused;
use curfew_verifier::clock::{Clock, SystemClock};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// Short-lived JWTs and frequent heartbeats, because verifiers prune revocations on each heartbeat.
const SHORT_LIVES: &str =
    "[policy]\njwt_ttl_seconds = 10\nleeway_seconds = 0\n[feed]\nheartbeat_ms = 100\n";
const LIFE_US: u64 = 10_000_000;
const TEN_MINUTES_MS: i64 = 600_000;
const HOUR_MS: i64 = 3_600_000;
const SESSIONS: usize = 8;

struct WrongWall(i64);

impl Clock for WrongWall {
    fn boot_us(&self) -> u64 {
        SystemClock.boot_us()
    }

    fn wall_ms(&self) -> u64 {
        SystemClock
            .wall_ms()
            .checked_add_signed(self.0)
            .expect("years after 1970")
    }
}

#[test]
fn forgotten_revocation_never_reopens_a_session() {
    let cluster =
        TestCluster::formed_as(ClusterPlan::new("wrong_wall_clocks", 3).settings(SHORT_LIVES));
    let client = cluster.client("test");
    let verifier = |number: u64, wrong: i64| {
        let built = ProxiedVerifier::built(&cluster, number, |it| {
            it.leeway(Duration::ZERO).clock(Arc::new(WrongWall(wrong)))
        });
        built.wait_fresh()
    };
    let (right, slow, fast) = (
        verifier(1, 0),
        verifier(2, -TEN_MINUTES_MS),
        verifier(3, TEN_MINUTES_MS),
    );
    let all = [&right, &slow, &fast];

    let sessions: Vec<StartedSession> = (0..SESSIONS as u64)
        .map(|number| {
            let session = client.start_with_retry(1 + number % 3, "ada");
            accepted(&right, &session);
            accepted(&slow, &session);
            session
        })
        .collect();
    let (revoked, left) = sessions.split_at(SESSIONS / 2);
    tries::with_readers(
        all.iter().map(|it| it.reader()).collect(),
        &SharedSessions::these(&sessions),
        || {
            let t1 = revoked
                .iter()
                .map(|it| client.revoke_with_retry(2, it).t1)
                .max()
                .expect("some were revoked");
            for verifier in all {
                wait_until(&format!("{} remembers", verifier.name()), || {
                    let remembered = verifier.status().revocations;
                    if remembered == revoked.len() {
                        Ok(())
                    } else {
                        Err(format!("it has {remembered}"))
                    }
                });
            }
            for verifier in all {
                wait_until(&format!("{} has forgotten", verifier.name()), || {
                    let remembered = verifier.status().revocations;
                    if remembered == 0 {
                        Ok(())
                    } else {
                        Err(format!("it has {remembered}"))
                    }
                });
                // A revocation must be retained until every affected JWT has expired.
                assert!(
                    cluster_tests::clock::now_us() > t1 + LIFE_US,
                    "{} forgot what a JWT could still need",
                    verifier.name()
                );
                for session in &sessions {
                    refused(verifier, session, &Refused::Expired);
                }
            }
        },
    );
    let lines = cluster.recorder().lines();
    for session in left {
        not_after_its_life(&lines, session);
    }

    crate::change_policy(
        &cluster,
        1,
        &json!({"jwt_ttl_seconds": 3600, "idle_timeout_seconds": null}),
    );
    let (good, bad) = (
        client.start_with_retry(1, "bob"),
        client.start_with_retry(2, "bob"),
    );
    for verifier in all {
        accepted(verifier, &good);
        accepted(verifier, &bad);
    }
    client.revoke_with_retry(3, &bad);
    for verifier in all {
        refused(verifier, &bad, &Refused::Revoked);
        accepted(verifier, &good);
    }
    facts::check_final_state(&cluster);
}

#[test]
fn slow_first_leader_waits_for_other_clocks() {
    let cluster = TestCluster::planned(ClusterPlan::new("wrong_wall_clocks-form", 3));
    cluster.step_wall_clock(1, -HOUR_MS);
    // Block read index requests from nodes 2 and 3, which carry their clock readings.
    [2, 3]
        .into_iter()
        .for_each(|node| cluster.set_link(node, 1, LinkState::Cut));
    cluster.start_all();
    wait_until("node 1 leads", || {
        if cluster.log(1).contains("leader=1") {
            Ok(())
        } else {
            Err(cluster.log(1))
        }
    });
    holds_for(
        "there is no first command",
        Duration::from_millis(500),
        || !cluster.log(1).contains("is ready"),
    );

    cluster.heal();
    cluster.all_fresh();
    let behind = |node: u64| {
        cluster
            .readyz(node)
            .is_some_and(|answer| answer.text.contains("clock_behind"))
    };
    assert_eq!([1, 2, 3].map(behind), [true, false, false]);
    let client = cluster.client("form");
    let right = ProxiedVerifier::built(&cluster, 1, |it| it.leeway(Duration::ZERO)).wait_fresh();
    let short = client
        .start_with(1, "ada", json!({"ttl_seconds": 60}))
        .done("a start with a short life");
    (1..=3).for_each(|node| accepted(&right, &client.start_with_retry(node, "ada")));
    wait_until("node 1 hands on", || match cluster.leader() {
        Some(2 | 3) => Ok(()),
        other => Err(format!("{other:?} leads")),
    });
    (1..=3).for_each(|node| {
        assert!(
            client
                .authenticate(node, &short, ReadLevel::Strict)
                .is_active()
        )
    });
    facts::check_final_state(&cluster);
}

/// Asserts that no verifier accepted the session's JWT after it expired. `iat` and `exp` are
/// rounded down to whole seconds, so the JWT expires at most one TTL after the login returns.
#[track_caller]
fn not_after_its_life(lines: &[HistoryLine], session: &StartedSession) {
    use cluster_tests::history::Operation;
    let of = |line: &&HistoryLine| match &line.operation {
        Operation::Start {
            session: Some(it), ..
        }
        | Operation::Read { session: it, .. } => *it == session.session,
        _ => false,
    };
    let start = lines
        .iter()
        .filter(of)
        .find(|it| matches!(it.operation, Operation::Start { .. }))
        .expect("it was started");
    let accepts = lines
        .iter()
        .filter(of)
        .filter(|it| it.ending == OperationOutcome::Accepted && it.node > tries::NOT_A_NODE);
    let last = accepts.max_by_key(|it| it.t0).expect("it was accepted");
    assert!(
        last.t0 <= start.t1 + LIFE_US,
        "accepted {} us after its life: {last:?}",
        last.t0 - start.t1 - LIFE_US
    );
}

#[track_caller]
fn accepted(verifier: &ProxiedVerifier<'_>, session: &StartedSession) {
    let what = format!("{} accepts what is good", verifier.name());
    wait_until(&what, || {
        verifier
            .try_it(session)
            .map_err(|refused| format!("{refused:?}: {:?}", verifier.status()))
    });
}

#[track_caller]
fn refused(verifier: &ProxiedVerifier<'_>, session: &StartedSession, why: &Refused) {
    wait_until(&format!("{} refuses", verifier.name()), || {
        match verifier.try_it(session) {
            Err(refused) if refused == *why => Ok(()),
            other => Err(format!("{other:?}: {:?}", verifier.status())),
        }
    });
}
