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
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::history::OperationOutcome;
use cluster_tests::load::readers::{self, CredentialReader, SharedSessions, count_responses_since};
use cluster_tests::proxy::LinkState;
use cluster_tests::scheduling_latency::LatencyMonitor;
use serde_json::Value;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// At this interval, the six node readers send a few hundred requests per second.
const NODE_READ_INTERVAL: Duration = Duration::from_millis(25);
/// One-way delay on the slow verifier's connections.
const SLOW_LINK_DELAY_MS: u64 = 200;
/// How long the readers keep querying after a response.
const OBSERVATION_PERIOD: Duration = Duration::from_millis(1_200);
/// Minimum reads of revoked sessions that each reader must complete after the last confirmation.
const NODE_READS_MIN: usize = 10;
const VERIFIER_READS_MIN: usize = 100;

#[test]
fn no_node_or_verifier_accepts_a_session_after_confirmed_revocation() {
    let cluster =
        TestCluster::launch_with(ClusterPlan::new("confirmed_revocation", 3).production_timers());
    let client = cluster.client("test").confirm_everywhere();
    let healthy = ProxiedVerifier::start(&cluster, 1);
    let slow = ProxiedVerifier::start(&cluster, 2);
    let partitioned = ProxiedVerifier::start(&cluster, 3);
    let verifiers = [&healthy, &slow, &partitioned];
    let first = client.start_with_retry(1, "first");
    let victim = client.start_with_retry(2, "victim");
    let user_sessions: Vec<StartedSession> = (1..=3)
        .map(|node| client.start_with_retry(node, "ada"))
        .collect();
    let old_sessions: Vec<StartedSession> = (1..=3)
        .map(|node| client.start_with_retry(node, &format!("user-{node}")))
        .collect();
    let survivor = client.start_with_retry(1, "spared");
    let cutoff = started_at(&client, &survivor);
    let victims: Vec<StartedSession> = [&first, &victim]
        .into_iter()
        .chain(&user_sessions)
        .chain(&old_sessions)
        .cloned()
        .collect();
    let all_sessions: Vec<StartedSession> = victims.iter().chain([&survivor]).cloned().collect();

    let readers = CredentialReader::for_nodes(&cluster, &[1, 2, 3], NODE_READ_INTERVAL)
        .into_iter()
        .chain(verifiers.iter().map(|verifier| verifier.reader()));
    let readers: Vec<_> = readers.collect();
    let names: Vec<String> = readers
        .iter()
        .map(|reader| reader.name().to_owned())
        .collect();
    let last_revocation =
        readers::with_readers(readers, &SharedSessions::new(&all_sessions), || {
            wait_until_all_accept(&cluster, &names, &all_sessions, 0);
            let revocation = client
                .revoke(1, &first)
                .expect_applied("a revocation in a healthy cluster");
            assert_acked_by_all(&revocation.confirmed);

            let paused = cluster.any_follower();
            let live_nodes: Vec<u64> = (1..=3).filter(|node| *node != paused).collect();
            slow.set_link_state(LinkState::Delay(SLOW_LINK_DELAY_MS));
            partitioned.set_link_state(LinkState::Hold);
            cluster.pause(paused);
            let budget = LatencyBudget::start(&cluster, live_nodes[0]);
            let (by_session, by_user) = std::thread::scope(|scope| {
                let thread = scope.spawn(|| {
                    client
                        .revoke_user(live_nodes[1], "ada", None)
                        .expect_applied("a user revocation")
                });
                (
                    client
                        .revoke(live_nodes[0], &victim)
                        .expect_applied("a session revocation"),
                    thread.join().expect("the user revocation succeeded"),
                )
            });
            let by_cutoff = client
                .revoke_before(live_nodes[1], &cutoff, &survivor)
                .expect_applied("a cutoff revocation");
            budget.check(&[&by_session, &by_user, &by_cutoff]);
            [&by_session, &by_user, &by_cutoff]
                .into_iter()
                .for_each(|revocation| {
                    assert_acked_by_running_nodes(&revocation.confirmed, paused)
                });

            readers::wait_for_reads_after(
                &cluster,
                &verifiers.map(|verifier| verifier.name()),
                OBSERVATION_PERIOD,
            );
            assert_rejected_after_resume(&cluster, paused, &victims);
            readers::wait_for_reads_after(&cluster, &names, OBSERVATION_PERIOD);
            // Now the held data arrives late, all at once.
            partitioned.set_link_state(LinkState::Pass);
            slow.set_link_state(LinkState::Pass);
            let healed_at = now_us();
            cluster.wait_all_fresh();
            verifiers
                .iter()
                .for_each(|verifier| verifier.wait_until_fresh());
            wait_until_all_accept(&cluster, &names, std::slice::from_ref(&survivor), healed_at);
            by_cutoff
        });
    let read_counts =
        count_responses_since(&cluster.recorder().entries(), &victims, last_revocation.t1);
    println!("reads of revoked sessions: {read_counts:?}");
    for name in &names {
        let minimum = if name.starts_with("node") {
            NODE_READS_MIN
        } else {
            VERIFIER_READS_MIN
        };
        assert!(
            read_counts.get(name).is_some_and(|count| *count >= minimum),
            "{name} completed too few reads: {read_counts:?}"
        );
    }
    // This also checks G4: no request that began after a confirmation was accepted.
    conditions::check_final_state(&cluster);
}

/// The time allowed for a confirmation: `max_staleness` plus clock drift, one round trip, and
/// scheduling latency.
///
/// The round trip is the slowest of the unconfirmed writes that run in the background, so it covers
/// forwarding, commit, and debug build overhead. The writes run back to back to catch every slow
/// fsync. The response also passes through four more threads (timer, coordinator, connection, and
/// client), each of which is allowed the worst scheduling latency observed.
struct LatencyBudget<'a> {
    scheduling_monitor: LatencyMonitor,
    stop: &'static AtomicBool,
    slowest_write_us: &'static AtomicU64,
    writer: std::thread::JoinHandle<()>,
    cluster: std::marker::PhantomData<&'a TestCluster>,
}

const THREAD_HANDOFFS: u32 = 4;
/// Extra CPU time that confirming a revocation takes in a debug build.
const CONFIRMATION_OVERHEAD: Duration = Duration::from_millis(50);

impl<'a> LatencyBudget<'a> {
    fn start(cluster: &'a TestCluster, node: u64) -> Self {
        let stop: &'static AtomicBool = Box::leak(Box::default());
        let slowest_write_us: &'static AtomicU64 = Box::leak(Box::default());
        let client = cluster.client("beside");
        let writer = std::thread::spawn(move || {
            while !stop.load(Ordering::SeqCst) {
                let start_us = now_us();
                let session = client.start_with_retry(node, "beside");
                slowest_write_us.fetch_max(now_us() - start_us, Ordering::SeqCst);
                let revocation = client.revoke_with_retry(node, &session);
                slowest_write_us.fetch_max(revocation.t1 - revocation.t0, Ordering::SeqCst);
            }
        });
        Self {
            scheduling_monitor: LatencyMonitor::start(),
            stop,
            slowest_write_us,
            writer,
            cluster: std::marker::PhantomData,
        }
    }

    #[track_caller]
    fn check(self, revocations: &[&AckedRevocation]) {
        self.stop.store(true, Ordering::SeqCst);
        self.writer.join().expect("writer thread panicked");
        let scheduling_latency = self.scheduling_monitor.finish();
        let round_trip = Duration::from_micros(self.slowest_write_us.load(Ordering::SeqCst));
        let staleness = Duration::from_millis(PRODUCTION_STALENESS_MS);
        let bound = staleness
            + staleness / 1_000
            + round_trip
            + scheduling_latency * THREAD_HANDOFFS
            + CONFIRMATION_OVERHEAD;
        for revocation in revocations {
            let elapsed = Duration::from_micros(revocation.t1 - revocation.t0);
            println!(
                "confirmed in {elapsed:?}; the bound is {bound:?} (round trip {round_trip:?}, scheduling latency {scheduling_latency:?})"
            );
            assert!(
                elapsed <= bound,
                "{elapsed:?} exceeds {bound:?}: {revocation:?}"
            );
        }
    }
}

#[track_caller]
fn assert_acked_by_all(confirmation: &Value) {
    for group in ["nodes", "verifiers"] {
        let counts = &confirmation[group];
        assert_eq!(
            (&counts["acked"], &counts["total"]),
            (&Value::from(3), &Value::from(3)),
            "{group}: {confirmation}"
        );
    }
}

/// Asserts that the counts add up and that every node except the paused one acknowledged.
#[track_caller]
fn assert_acked_by_running_nodes(confirmation: &Value, paused: u64) {
    for group in ["nodes", "verifiers"] {
        let count = |name: &str| confirmation[group][name].as_u64().unwrap_or(0);
        assert_eq!(
            count("acked") + count("lease_expired") + count("unbounded"),
            count("total"),
            "{group}: {confirmation}"
        );
    }
    assert_eq!(
        (
            &confirmation["nodes"]["total"],
            &confirmation["nodes"]["acked"]
        ),
        (&Value::from(3), &Value::from(2)),
        "node {paused} was paused: {confirmation}"
    );
}

/// Queues reads on the paused node, resumes it, and asserts that it accepts none of them.
#[track_caller]
fn assert_rejected_after_resume(cluster: &TestCluster, paused: u64, victims: &[StartedSession]) {
    let client = cluster.client("paused-node reader");
    let pending: Vec<_> = victims
        .iter()
        .flat_map(|session| {
            [
                client.begin_authenticate(paused, session, ReadLevel::Local),
                client.begin_authenticate_jwt(paused, session, ReadLevel::Local),
            ]
        })
        .collect();
    cluster.resume(paused);
    for read in pending {
        let outcome = read.finish();
        assert!(
            crate::common::is_revoked_or_unavailable(&outcome),
            "node {paused} resumed and returned {outcome:?}"
        );
    }
}

/// Waits until every reader has accepted each session in a request sent after `since`.
#[track_caller]
fn wait_until_all_accept(
    cluster: &TestCluster,
    names: &[String],
    sessions: &[StartedSession],
    since: u64,
) {
    wait_until("all readers accept the sessions", || {
        let entries: Vec<_> = cluster
            .recorder()
            .entries()
            .into_iter()
            .filter(|entry| entry.ending == OperationOutcome::Accepted)
            .collect();
        let missing = sessions.iter().find_map(|session| {
            let accepted = count_responses_since(&entries, std::slice::from_ref(session), since);
            names
                .iter()
                .find(|name| !accepted.contains_key(*name))
                .map(|name| format!("{name} has not accepted {}", session.id))
        });
        missing.map_or(Ok(()), Err)
    });
}

#[track_caller]
fn started_at(client: &RecordingClient, session: &StartedSession) -> String {
    let body = client
        .request(1, "GET", &format!("/v1/sessions/{}", session.id), None)
        .expect("a response")
        .body;
    body.pointer("/session/started_at")
        .and_then(Value::as_str)
        .unwrap_or_else(|| panic!("no start time in {body}"))
        .to_owned()
}
