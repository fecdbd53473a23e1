//! G3, G8: a service uses the verifier library with three real nodes.
//!
//! 1. Revoking a session makes the verifier reject it and completes any watch on it.
//! 2. User and cutoff revocations affect only the sessions they cover.
//! 3. When its node or the leader is killed, the verifier resumes without a resync and misses no
//!    revocations.
//! 4. JWTs from a new signing key are accepted immediately, and rejected once that key is
//!    withdrawn.
//! 5. Dropping the verifier closes its stream, leaving the nodes with no subscribers.

use cluster_tests::client::{RecordingClient, StartedSession, parse_index};
use cluster_tests::clock::now_us;
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::{self, wait_for, wait_until};
use cluster_tests::verifier::jwt_key_id;
use curfew_verifier::{Fact, Reason, Refused, Verifier};
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;

/// The default issuer.
const ISSUER: &str = "http://127.0.0.1:7400";
const MAX_STALENESS_US: u64 = MAX_STALENESS_MS * 1_000;

/// A verifier and the events it has emitted.
struct ObservedVerifier {
    verifier: Verifier,
    events: Arc<Mutex<Vec<Fact>>>,
}

#[test]
fn verifier_handles_revocations_failover_and_key_rotation() {
    let cluster = TestCluster::launch("verifier_library", 3);
    let client = cluster.client("verifier_library");
    cluster.wait_all_fresh();
    let service = ObservedVerifier::start(&cluster);
    service.wait_ready();

    check_session_revocation(&service, &client);
    check_bulk_revocations(&service, &client);
    check_failover(&service, &cluster, &client);
    check_key_rotation_and_withdrawal(&service, &cluster, &client);

    assert_eq!(
        service.verifier.status().resyncs_total,
        0,
        "{:?}",
        service.events()
    );
    let ObservedVerifier { verifier, events } = service;
    drop(verifier);
    wait_for("the verifier to stop", || {
        events.lock().contains(&Fact::Stopped).then_some(())
    });
    wait_for("all subscribers to disconnect", || {
        (1..=3)
            .all(|node| cluster.metric(node, "curfew_feed_subscribers") == 0.0)
            .then_some(())
    });
    conditions::check_final_state(&cluster);
}

impl ObservedVerifier {
    fn start(cluster: &TestCluster) -> Self {
        let events: Arc<Mutex<Vec<Fact>>> = Arc::default();
        let sink = events.clone();
        let builder = Verifier::builder()
            .nodes((1..=3).map(|node| url(cluster, node)))
            .api_key(cluster.root_key())
            .issuer(ISSUER);
        let verifier = builder
            .observer(move |event| sink.lock().push(event.clone()))
            .start()
            .expect("a verifier");
        Self { verifier, events }
    }

    fn events(&self) -> Vec<Fact> {
        self.events.lock().clone()
    }

    #[track_caller]
    fn wait_ready(&self) {
        wait_until("the verifier is fresh and has keys", || {
            let status = self.verifier.status();
            if status.fresh && status.keys > 0 {
                Ok(())
            } else {
                Err(format!("{status:?}, {:?}", self.events()))
            }
        });
    }

    #[track_caller]
    fn assert_accepts(&self, session: &StartedSession) {
        let result = wait_for("the verifier is fresh", || {
            let result = self.verifier.verify(&session.jwt);
            (!matches!(result, Err(Refused::Stale { .. }))).then_some(result)
        });
        let verified = result.unwrap_or_else(|reason| {
            panic!(
                "{}: {reason:?}, {:?}, {:?}",
                session.user,
                self.verifier.status(),
                self.events()
            )
        });
        assert_eq!(
            (
                verified.claims().user_id.as_str(),
                verified.claims().session_id.to_string()
            ),
            (session.user.as_str(), session.id.clone())
        );
    }

    /// Polls until the verifier rejects the JWT. Panics if it is accepted more than `max_staleness`
    /// after the acknowledgment.
    #[track_caller]
    fn assert_rejects_in_time(
        &self,
        session: &StartedSession,
        acknowledged_us: u64,
        expected: &Refused,
    ) {
        loop {
            let start_us = now_us();
            match self.verifier.verify(&session.jwt) {
                Err(reason) if reason == *expected => break,
                Err(Refused::Stale { .. }) => {}
                Err(reason) => panic!("{}: {reason:?} instead of {expected:?}", session.user),
                Ok(_) => assert!(
                    start_us < acknowledged_us + MAX_STALENESS_US,
                    "accepted {} us after the acknowledgment",
                    start_us - acknowledged_us
                ),
            }
            assert!(
                start_us < acknowledged_us + 10 * MAX_STALENESS_US,
                "never rejected: {:?}",
                self.verifier.status()
            );
            cluster_tests::clock::sleep(std::time::Duration::from_millis(1));
        }
        eprintln!(
            "{} rejected {} us after the acknowledgment",
            session.user,
            now_us().saturating_sub(acknowledged_us)
        );
    }
}

fn check_session_revocation(service: &ObservedVerifier, client: &RecordingClient) {
    let sessions: Vec<StartedSession> = (1..=3)
        .map(|node| client.start_with_retry(node, "ada"))
        .collect();
    sessions
        .iter()
        .for_each(|session| service.assert_accepts(session));
    let victim = service
        .verifier
        .verify(&sessions[0].jwt)
        .expect("the session is active");
    let bystander = service
        .verifier
        .verify(&sessions[1].jwt)
        .expect("the session is active");
    let mut watch = service.verifier.watch(&victim);
    let mut bystander_watch = service.verifier.watch(&bystander);
    let revocation = client.revoke_with_retry(2, &sessions[0]);
    service.assert_rejects_in_time(&sessions[0], revocation.t1, &Refused::Revoked);
    let ended = wait_for("the watch to end", || watch.has_ended());
    assert_eq!(ended.reason, Reason::Session);
    assert_eq!(bystander_watch.has_ended(), None);
    assert_eq!(
        service
            .verifier
            .watch(&victim)
            .has_ended()
            .map(|ended| ended.reason),
        Some(Reason::Session),
        "a watch on a revoked session should complete immediately"
    );
    service.assert_accepts(&sessions[1]);
    wait_until("the revocation is acknowledged to the node", || {
        let is_ack = |event: &Fact| matches!(event, Fact::Acknowledged { index } if *index >= revocation.index);
        if service.events().iter().any(is_ack) {
            Ok(())
        } else {
            Err(format!("{:?}", service.events()))
        }
    });
}

fn check_bulk_revocations(service: &ObservedVerifier, client: &RecordingClient) {
    let sessions: Vec<StartedSession> = (1..=3)
        .map(|node| client.start_with_retry(node, "eve"))
        .collect();
    let revocation = client
        .revoke_user(3, "eve", Some(&sessions[1]))
        .expect_applied("a user revocation");
    service.assert_rejects_in_time(&sessions[0], revocation.t1, &Refused::Revoked);
    service.assert_rejects_in_time(&sessions[2], revocation.t1, &Refused::Revoked);
    service.assert_accepts(&sessions[1]);
    let new_session = client.start_with_retry(1, "eve");
    service.assert_accepts(&new_session);

    let survivor = client.start_with_retry(1, "spared");
    let response = client
        .request(1, "GET", &format!("/v1/sessions/{}", survivor.id), None)
        .expect("a response");
    let cutoff = response.body["session"]["started_at"]
        .as_str()
        .expect("a start time")
        .to_owned();
    let revocation = client
        .revoke_before(1, &cutoff, &survivor)
        .expect_applied("a cutoff revocation");
    service.assert_rejects_in_time(&sessions[1], revocation.t1, &Refused::Revoked);
    service.assert_rejects_in_time(&new_session, revocation.t1, &Refused::Revoked);
    service.assert_accepts(&survivor);
}

fn check_failover(service: &ObservedVerifier, cluster: &TestCluster, client: &RecordingClient) {
    for choose_node in [
        upstream_node,
        |_: &ObservedVerifier, cluster: &TestCluster| cluster.wait_leader(),
    ] {
        let survivor = client.start_with_retry(1, "lives");
        let victim = client.start_with_retry(2, "ends");
        service.assert_accepts(&survivor);
        let killed_node = choose_node(service, cluster);
        cluster.kill(killed_node);
        let live_nodes: Vec<u64> = (1..=3).filter(|node| *node != killed_node).collect();
        cluster.wait_fresh(&live_nodes);
        let revocation = client.revoke_with_retry(live_nodes[0], &victim);
        service.assert_rejects_in_time(&victim, revocation.t1, &Refused::Revoked);
        service.wait_ready();
        service.assert_accepts(&survivor);
        assert_ne!(upstream_node(service, cluster), killed_node);
        cluster.start(killed_node);
        cluster.wait_all_fresh();
    }
    let position = service.verifier.status().position.expect("a feed position");
    assert!(parse_index(&position).is_some(), "{position}");
}

fn url(cluster: &TestCluster, node: u64) -> String {
    format!("http://{}", cluster.api(node))
}

#[track_caller]
fn upstream_node(service: &ObservedVerifier, cluster: &TestCluster) -> u64 {
    wait_for("the verifier to follow a node", || {
        let node = service.verifier.status().node?;
        (1..=3).find(|id| url(cluster, *id) == *node)
    })
}

fn check_key_rotation_and_withdrawal(
    service: &ObservedVerifier,
    cluster: &TestCluster,
    client: &RecordingClient,
) {
    let old_session = client.start_with_retry(1, "old");
    let rotation = client
        .admin_write(
            2,
            "POST",
            "/admin/v1/keys/rotate",
            Some(&json!({"force": true})),
        )
        .expect_applied("a rotation");
    (1..=3).for_each(|node| {
        cluster.wait_applied(node, rotation.index().expect("a write has a position"))
    });
    let new_sessions: Vec<StartedSession> = (1..=3)
        .map(|node| client.start_with_retry(node, "new"))
        .collect();
    let kid = jwt_key_id(&new_sessions[0].jwt);
    assert_ne!(kid, jwt_key_id(&old_session.jwt));
    new_sessions
        .iter()
        .chain([&old_session])
        .for_each(|session| service.assert_accepts(session));
    let withdrawal = client.admin_write(
        3,
        "POST",
        &format!("/admin/v1/keys/{kid}/withdraw"),
        Some(&json!({"reason": "leaked"})),
    );
    let withdrawal = withdrawal.expect_applied("a withdrawal");
    let acknowledged_us = now_us();
    assert!(withdrawal.index().is_some());
    new_sessions.iter().for_each(|session| {
        service.assert_rejects_in_time(session, acknowledged_us, &Refused::KeyWithdrawn)
    });
    service.assert_accepts(&old_session);
    let third = client.start_with_retry(1, "third");
    wait_until("a JWT signed by the third key is accepted", || {
        service
            .verifier
            .verify(&third.jwt)
            .map_err(|reason| format!("{reason:?}"))
    });
}
