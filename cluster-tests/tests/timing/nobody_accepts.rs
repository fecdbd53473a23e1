//! G4: once a confirmed revocation returns, no node or verifier accepts the session. The response
//! arrives in time regardless of failures.
//!
//! 1. Readers continuously query three nodes (by token and by JWT) and three verifiers. While
//!    healthy, all of them confirm a revocation.
//! 2. A follower is paused, one verifier is partitioned, and another is slowed. Session, user, and
//!    cutoff revocations are each confirmed within the bound.
//! 3. No node or verifier accepts a revoked session afterward, even when the follower resumes and
//!    the delayed data arrives.
//! 4. Once healthy again, all of them accept the session that was not revoked.

use crate::common::proxied_verifier::ProxiedVerifier;
use cluster_tests::client::{AckedRevocation, ReadLevel, RecordingClient, StartedSession};
use cluster_tests::clock::now_us;
use cluster_tests::cluster::ClusterPlan;
use cluster_tests::cluster::PRODUCTION_STALENESS_MS;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::{self, wait_until};
use cluster_tests::history::OperationOutcome;
use cluster_tests::lateness::Lateness;
use cluster_tests::load::tries::{self, CredentialReader, SharedSessions, answered_since};
use cluster_tests::proxy::LinkState;
use serde_json::Value;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// At this interval, the six node readers send a few hundred requests per second.
const NODE_PACE: Duration = Duration::from_millis(25);
/// One-way delay on the slow verifier's connections.
const SLOW_MS: u64 = 200;
/// How long the readers keep querying after a response.
const WATCHED: Duration = Duration::from_millis(1_200);
/// Minimum reads of revoked sessions that each reader must complete after the last confirmation.
const TRIES_OF_A_NODE_MIN: usize = 10;
const TRIES_OF_A_VERIFIER_MIN: usize = 100;

#[test]
fn what_was_revoked_everywhere_is_accepted_nowhere() {
    let cluster = TestCluster::formed_as(ClusterPlan::new("nobody_accepts", 3).production_timers());
    let client = cluster.client("test").everywhere();
    let (well, slow, cut) = (
        ProxiedVerifier::ready(&cluster, 1),
        ProxiedVerifier::ready(&cluster, 2),
        ProxiedVerifier::ready(&cluster, 3),
    );
    let verifiers = [&well, &slow, &cut];
    let first = client.start_with_retry(1, "first");
    let victim = client.start_with_retry(2, "victim");
    let of_user: Vec<StartedSession> = (1..=3)
        .map(|node| client.start_with_retry(node, "ada"))
        .collect();
    let before: Vec<StartedSession> = (1..=3)
        .map(|node| client.start_with_retry(node, &format!("user-{node}")))
        .collect();
    let spared = client.start_with_retry(1, "spared");
    let moment = started_at(&client, &spared);
    let victims: Vec<StartedSession> = [&first, &victim]
        .into_iter()
        .chain(&of_user)
        .chain(&before)
        .cloned()
        .collect();
    let everything: Vec<StartedSession> = victims.iter().chain([&spared]).cloned().collect();

    let readers = CredentialReader::of_nodes(&cluster, &[1, 2, 3], NODE_PACE)
        .into_iter()
        .chain(verifiers.iter().map(|it| it.reader()));
    let readers: Vec<_> = readers.collect();
    let names: Vec<String> = readers.iter().map(|it| it.name().to_owned()).collect();
    let last = tries::with_readers(readers, &SharedSessions::these(&everything), || {
        all_accept(&cluster, &names, &everything, 0);
        let revoked = client.revoke(1, &first).done("a revocation with all well");
        told_by_all(&revoked.confirmed);

        let paused = cluster.a_follower();
        let up: Vec<u64> = (1..=3).filter(|it| *it != paused).collect();
        slow.set(LinkState::Delay(SLOW_MS));
        cut.set(LinkState::Hold);
        cluster.pause(paused);
        let in_time = InTime::begin(&cluster, up[0]);
        let (one, user) = std::thread::scope(|scope| {
            let user = scope.spawn(|| {
                client
                    .revoke_user(up[1], "ada", None)
                    .done("a revocation of a user")
            });
            (
                client
                    .revoke(up[0], &victim)
                    .done("a revocation of a session"),
                user.join().expect("it was done"),
            )
        });
        let wide = client
            .revoke_before(up[1], &moment, &spared)
            .done("a revocation of all before");
        in_time.check(&[&one, &user, &wide]);
        [&one, &user, &wide]
            .into_iter()
            .for_each(|it| waited_out(&it.confirmed, paused));

        tries::wait_asked_for(&cluster, &verifiers.map(|it| it.name()), WATCHED);
        wakes_and_tells_the_truth(&cluster, paused, &victims);
        tries::wait_asked_for(&cluster, &names, WATCHED);
        // Now the held data arrives late, all at once.
        cut.set(LinkState::Pass);
        slow.set(LinkState::Pass);
        let healed = now_us();
        cluster.all_fresh();
        verifiers.iter().for_each(|it| it.fresh());
        all_accept(&cluster, &names, std::slice::from_ref(&spared), healed);
        wide
    });
    let tries = answered_since(&cluster.recorder().lines(), &victims, last.t1);
    println!("answered about what was revoked: {tries:?}");
    for name in &names {
        let least = if name.starts_with("node") {
            TRIES_OF_A_NODE_MIN
        } else {
            TRIES_OF_A_VERIFIER_MIN
        };
        assert!(
            tries.get(name).is_some_and(|it| *it >= least),
            "{name} was not asked often enough: {tries:?}"
        );
    }
    // This also checks G4: no request that began after a confirmation was accepted.
    facts::check_final_state(&cluster);
}

/// The time allowed for a confirmation: `max_staleness` plus clock drift, one round trip, and
/// scheduling latency.
///
/// The round trip is the slowest of the unconfirmed writes that run in the background, so it covers
/// forwarding, commit, and debug build overhead. The writes run back to back to catch every slow
/// fsync. The response also passes through four more threads (timer, coordinator, connection, and
/// client), each of which is allowed the worst scheduling latency observed.
struct InTime<'a> {
    lateness: Lateness,
    over: &'static AtomicBool,
    worst_us: &'static AtomicU64,
    beside: std::thread::JoinHandle<()>,
    cluster: std::marker::PhantomData<&'a TestCluster>,
}

const HAND_OVERS: u32 = 4;
/// Extra CPU time that confirming a revocation takes in a debug build.
const OWN_WORK: Duration = Duration::from_millis(50);

impl<'a> InTime<'a> {
    fn begin(cluster: &'a TestCluster, node: u64) -> Self {
        let over: &'static AtomicBool = Box::leak(Box::default());
        let worst_us: &'static AtomicU64 = Box::leak(Box::default());
        let client = cluster.client("beside");
        let beside = std::thread::spawn(move || {
            while !over.load(Ordering::SeqCst) {
                let began = now_us();
                let session = client.start_with_retry(node, "beside");
                worst_us.fetch_max(now_us() - began, Ordering::SeqCst);
                let plain = client.revoke_with_retry(node, &session);
                worst_us.fetch_max(plain.t1 - plain.t0, Ordering::SeqCst);
            }
        });
        Self {
            lateness: Lateness::begin(),
            over,
            worst_us,
            beside,
            cluster: std::marker::PhantomData,
        }
    }

    #[track_caller]
    fn check(self, revoked: &[&AckedRevocation]) {
        self.over.store(true, Ordering::SeqCst);
        self.beside.join().expect("a plain revocation is done");
        let (late, round_trip) = (
            self.lateness.worst(),
            Duration::from_micros(self.worst_us.load(Ordering::SeqCst)),
        );
        let staleness = Duration::from_millis(PRODUCTION_STALENESS_MS);
        let bound = staleness + staleness / 1_000 + round_trip + late * HAND_OVERS + OWN_WORK;
        for revoked in revoked {
            let took = Duration::from_micros(revoked.t1 - revoked.t0);
            println!(
                "confirmed in {took:?}; the bound is {bound:?} (a round trip {round_trip:?}, the machine late by {late:?})"
            );
            assert!(
                took <= bound,
                "{took:?} is later than {bound:?}: {revoked:?}"
            );
        }
    }
}

#[track_caller]
fn told_by_all(confirmed: &Value) {
    for whom in ["nodes", "verifiers"] {
        let part = &confirmed[whom];
        assert_eq!(
            (&part["acked"], &part["total"]),
            (&Value::from(3), &Value::from(3)),
            "{whom}: {confirmed}"
        );
    }
}

/// Asserts that the counts add up and that every node except the paused one acknowledged.
#[track_caller]
fn waited_out(confirmed: &Value, paused: u64) {
    for whom in ["nodes", "verifiers"] {
        let part = |name: &str| confirmed[whom][name].as_u64().unwrap_or(0);
        assert_eq!(
            part("acked") + part("lease_expired") + part("unbounded"),
            part("total"),
            "{whom}: {confirmed}"
        );
    }
    assert_eq!(
        (&confirmed["nodes"]["total"], &confirmed["nodes"]["acked"]),
        (&Value::from(3), &Value::from(2)),
        "node {paused} slept: {confirmed}"
    );
}

/// Queues reads on the paused node, resumes it, and asserts that it accepts none of them.
#[track_caller]
fn wakes_and_tells_the_truth(cluster: &TestCluster, paused: u64, victims: &[StartedSession]) {
    let client = cluster.client("asks a sleeper");
    let held: Vec<_> = victims
        .iter()
        .flat_map(|it| {
            [
                client.authenticate_held(paused, it, ReadLevel::Local),
                client.authenticate_jwt_held(paused, it, ReadLevel::Local),
            ]
        })
        .collect();
    cluster.resume(paused);
    for held in held {
        let seen = held.answer();
        assert!(
            crate::common::is_revoked_or_unavailable(&seen),
            "node {paused} slept, and says {seen:?}"
        );
    }
}

/// Waits until every reader has accepted each session in a request sent after `since`.
#[track_caller]
fn all_accept(cluster: &TestCluster, names: &[String], sessions: &[StartedSession], since: u64) {
    wait_until("everybody accepts what is good", || {
        let lines: Vec<_> = cluster
            .recorder()
            .lines()
            .into_iter()
            .filter(|it| it.ending == OperationOutcome::Accepted)
            .collect();
        let not_yet = sessions.iter().find_map(|session| {
            let accepted = answered_since(&lines, std::slice::from_ref(session), since);
            names
                .iter()
                .find(|name| !accepted.contains_key(*name))
                .map(|name| format!("{name} has not accepted {}", session.session))
        });
        not_yet.map_or(Ok(()), Err)
    });
}

#[track_caller]
fn started_at(client: &RecordingClient, session: &StartedSession) -> String {
    let shown = client
        .ask(1, "GET", &format!("/v1/sessions/{}", session.session), None)
        .expect("an answer")
        .body;
    shown
        .pointer("/session/started_at")
        .and_then(Value::as_str)
        .unwrap_or_else(|| panic!("no start in {shown}"))
        .to_owned()
}
