//! G3, G8: a service uses the verifier library with three real nodes.
//!
//! 1. Revoking a session makes the verifier reject it and completes any watch on it.
//! 2. User and cutoff revocations affect only the sessions they cover.
//! 3. When its node or the leader is killed, the verifier resumes without a resync and misses no
//!    revocations.
//! 4. JWTs from a new signing key are accepted immediately, and rejected once that key is
//!    withdrawn.
//! 5. Dropping the verifier closes its stream, leaving the nodes with no subscribers.

use cluster_tests::client::{RecordingClient, StartedSession, index_of};
use cluster_tests::clock::now_us;
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::{self, wait_for, wait_until};
use cluster_tests::verifier::kid_of;
use curfew_verifier::{Fact, Reason, Refused, Verifier};
use serde_json::json;
use std::sync::{Arc, Mutex};

/// The default issuer.
const ISSUER: &str = "http://127.0.0.1:7400";
const BOUND_US: u64 = MAX_STALENESS_MS * 1_000;

const UNBROKEN: &str = "nothing panics while it is held";

/// A verifier and the events it has emitted.
struct ObservedVerifier {
    verifier: Verifier,
    said: Arc<Mutex<Vec<Fact>>>,
}

#[test]
fn verifier_library_survives_killed_nodes() {
    let cluster = TestCluster::formed("verifier_library", 3);
    let client = cluster.client("verifier_library");
    cluster.all_fresh();
    let service = ObservedVerifier::started(&cluster);
    service.ready();

    one_session(&service, &client);
    wide(&service, &client);
    kills(&service, &cluster, &client);
    keys(&service, &cluster, &client);

    assert_eq!(
        service.verifier.status().resyncs_total,
        0,
        "{:?}",
        service.said()
    );
    let ObservedVerifier { verifier, said } = service;
    drop(verifier);
    wait_for("the follower to end", || {
        said.lock()
            .expect(UNBROKEN)
            .contains(&Fact::Stopped)
            .then_some(())
    });
    wait_for("no subscriber to be left", || {
        (1..=3)
            .all(|node| cluster.metric(node, "curfew_feed_subscribers") == 0.0)
            .then_some(())
    });
    facts::check_final_state(&cluster);
}

impl ObservedVerifier {
    fn started(cluster: &TestCluster) -> Self {
        let said: Arc<Mutex<Vec<Fact>>> = Arc::default();
        let hears = said.clone();
        let builder = Verifier::builder()
            .nodes((1..=3).map(|node| url(cluster, node)))
            .api_key(cluster.root_key())
            .issuer(ISSUER);
        let verifier = builder
            .observer(move |fact| hears.lock().expect(UNBROKEN).push(fact.clone()))
            .start()
            .expect("a verifier");
        Self { verifier, said }
    }

    fn said(&self) -> Vec<Fact> {
        self.said.lock().expect(UNBROKEN).clone()
    }

    #[track_caller]
    fn ready(&self) {
        wait_until("the verifier is fresh and has keys", || {
            let status = self.verifier.status();
            if status.fresh && status.keys > 0 {
                Ok(())
            } else {
                Err(format!("{status:?}, {:?}", self.said()))
            }
        });
    }

    #[track_caller]
    fn accepts(&self, session: &StartedSession) {
        let verdict = wait_for("the verifier is fresh", || {
            let verdict = self.verifier.verify(&session.jwt);
            (!matches!(verdict, Err(Refused::Stale { .. }))).then_some(verdict)
        });
        let verified = verdict.unwrap_or_else(|refused| {
            panic!(
                "{}: {refused:?}, {:?}, {:?}",
                session.user,
                self.verifier.status(),
                self.said()
            )
        });
        assert_eq!(
            (
                verified.claims().user_id.as_str(),
                verified.claims().session_id.to_string()
            ),
            (session.user.as_str(), session.session.clone())
        );
    }

    /// Polls until the verifier rejects the JWT. Panics if it is accepted more than `max_staleness`
    /// after the acknowledgment.
    #[track_caller]
    fn comes_to_refuse(&self, session: &StartedSession, acknowledged_us: u64, refused: &Refused) {
        loop {
            let began_us = now_us();
            match self.verifier.verify(&session.jwt) {
                Err(why) if why == *refused => break,
                Err(Refused::Stale { .. }) => {}
                Err(why) => panic!("{}: {why:?} instead of {refused:?}", session.user),
                Ok(_) => assert!(
                    began_us < acknowledged_us + BOUND_US,
                    "accepted {} us after the acknowledgement",
                    began_us - acknowledged_us
                ),
            }
            assert!(
                began_us < acknowledged_us + 10 * BOUND_US,
                "never refused: {:?}",
                self.verifier.status()
            );
            cluster_tests::clock::park(std::time::Duration::from_millis(1));
        }
        eprintln!(
            "{} refused {} us after the acknowledgement",
            session.user,
            now_us().saturating_sub(acknowledged_us)
        );
    }
}

fn one_session(service: &ObservedVerifier, client: &RecordingClient) {
    let sessions: Vec<StartedSession> = (1..=3)
        .map(|node| client.start_with_retry(node, "ada"))
        .collect();
    sessions.iter().for_each(|session| service.accepts(session));
    let watched = service
        .verifier
        .verify(&sessions[0].jwt)
        .expect("it is active");
    let other = service
        .verifier
        .verify(&sessions[1].jwt)
        .expect("it is active");
    let (mut watch, mut others) = (
        service.verifier.watch(&watched),
        service.verifier.watch(&other),
    );
    let revoked = client.revoke_with_retry(2, &sessions[0]);
    service.comes_to_refuse(&sessions[0], revoked.t1, &Refused::Revoked);
    let ended = wait_for("the watch to end", || watch.has_ended());
    assert_eq!(ended.reason, Reason::Session);
    assert_eq!(others.has_ended(), None);
    assert_eq!(
        service
            .verifier
            .watch(&watched)
            .has_ended()
            .map(|it| it.reason),
        Some(Reason::Session),
        "who watches too late is told at once"
    );
    service.accepts(&sessions[1]);
    wait_until("the revocation is acknowledged to the node", || {
        let acked =
            |fact: &Fact| matches!(fact, Fact::Acknowledged { index } if *index >= revoked.index);
        if service.said().iter().any(acked) {
            Ok(())
        } else {
            Err(format!("{:?}", service.said()))
        }
    });
}

fn wide(service: &ObservedVerifier, client: &RecordingClient) {
    let sessions: Vec<StartedSession> = (1..=3)
        .map(|node| client.start_with_retry(node, "eve"))
        .collect();
    let revoked = client
        .revoke_user(3, "eve", Some(&sessions[1]))
        .done("a revocation of a user");
    service.comes_to_refuse(&sessions[0], revoked.t1, &Refused::Revoked);
    service.comes_to_refuse(&sessions[2], revoked.t1, &Refused::Revoked);
    service.accepts(&sessions[1]);
    let later = client.start_with_retry(1, "eve");
    service.accepts(&later);

    let spared = client.start_with_retry(1, "spared");
    let shown = client
        .ask(1, "GET", &format!("/v1/sessions/{}", spared.session), None)
        .expect("an answer");
    let moment = shown.body["session"]["started_at"]
        .as_str()
        .expect("it has a start")
        .to_owned();
    let revoked = client
        .revoke_before(1, &moment, &spared)
        .done("a revocation of all before a moment");
    service.comes_to_refuse(&sessions[1], revoked.t1, &Refused::Revoked);
    service.comes_to_refuse(&later, revoked.t1, &Refused::Revoked);
    service.accepts(&spared);
}

fn kills(service: &ObservedVerifier, cluster: &TestCluster, client: &RecordingClient) {
    for victim in [followed, |_: &ObservedVerifier, cluster: &TestCluster| {
        cluster.wait_leader()
    }] {
        let (lives, ends) = (
            client.start_with_retry(1, "lives"),
            client.start_with_retry(2, "ends"),
        );
        service.accepts(&lives);
        let killed = victim(service, cluster);
        cluster.kill(killed);
        let others: Vec<u64> = (1..=3).filter(|node| *node != killed).collect();
        cluster.fresh(&others);
        let revoked = client.revoke_with_retry(others[0], &ends);
        service.comes_to_refuse(&ends, revoked.t1, &Refused::Revoked);
        service.ready();
        service.accepts(&lives);
        assert_ne!(followed(service, cluster), killed);
        cluster.start(killed);
        cluster.all_fresh();
    }
    let position = service
        .verifier
        .status()
        .position
        .expect("it has a position");
    assert!(index_of(&position).is_some(), "{position}");
}

fn url(cluster: &TestCluster, node: u64) -> String {
    format!("http://{}", cluster.api(node))
}

#[track_caller]
fn followed(service: &ObservedVerifier, cluster: &TestCluster) -> u64 {
    wait_for("the verifier to follow a node", || {
        let node = service.verifier.status().node?;
        (1..=3).find(|id| url(cluster, *id) == *node)
    })
}

fn keys(service: &ObservedVerifier, cluster: &TestCluster, client: &RecordingClient) {
    let old = client.start_with_retry(1, "old");
    let rotated = client
        .admin(
            2,
            "POST",
            "/admin/v1/keys/rotate",
            Some(&json!({"force": true})),
        )
        .done("a rotation");
    (1..=3)
        .for_each(|node| cluster.applied(node, rotated.index().expect("a write has a position")));
    let new: Vec<StartedSession> = (1..=3)
        .map(|node| client.start_with_retry(node, "new"))
        .collect();
    let kid = kid_of(&new[0].jwt);
    assert_ne!(kid, kid_of(&old.jwt));
    new.iter()
        .chain([&old])
        .for_each(|session| service.accepts(session));
    let withdrawn = client.admin(
        3,
        "POST",
        &format!("/admin/v1/keys/{kid}/withdraw"),
        Some(&json!({"reason": "leaked"})),
    );
    let (withdrawn, acknowledged_us) = (withdrawn.done("a withdrawal"), now_us());
    assert!(withdrawn.index().is_some());
    new.iter().for_each(|session| {
        service.comes_to_refuse(session, acknowledged_us, &Refused::KeyWithdrawn)
    });
    service.accepts(&old);
    let third = client.start_with_retry(1, "third");
    wait_until("a JWT of the third key is accepted", || {
        service
            .verifier
            .verify(&third.jwt)
            .map_err(|why| format!("{why:?}"))
    });
}
