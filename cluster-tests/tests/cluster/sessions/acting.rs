//! G3: an impersonation session ends when the staff member's own session does.
//!
//! 1. A staff member logs in on one node and impersonates Ada through another. A service at each
//!    node accepts the JWT and finds the staff member in `act`.
//! 2. All of the staff member's sessions are revoked through the third node, without specifying Ada
//!    or the impersonation session. Every service and node rejects the JWT within `max_staleness`.
//!    Ada's own session stays active.

use cluster_tests::clock::now_us;
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::{self, wait_until};
use curfew_verifier::{Refused, Verifier};
use serde_json::json;

/// The default issuer.
const ISSUER: &str = "http://127.0.0.1:7400";
const BOUND_US: u64 = MAX_STALENESS_MS * 1_000;

/// Starts a verifier that follows `node`, and waits until it is fresh.
fn service(cluster: &TestCluster, node: u64) -> Verifier {
    let builder = Verifier::builder()
        .nodes([format!("http://{}", cluster.api(node))])
        .api_key(cluster.root_key())
        .issuer(ISSUER);
    let verifier = builder.start().expect("a verifier");
    wait_until("the verifier is fresh and has keys", || {
        let status = verifier.status();
        if status.fresh && status.keys > 0 {
            Ok(())
        } else {
            Err(format!("{status:?}"))
        }
    });
    verifier
}

#[test]
fn acting_session_ends_with_the_actors_own() {
    let cluster = TestCluster::formed("acting", 3);
    let client = cluster.client("test");
    cluster.all_fresh();
    let services = [1, 2, 3].map(|node| service(&cluster, node));
    let (staff, ada) = (
        client.start_with_retry(1, "support-1"),
        client.start_with_retry(1, "ada"),
    );
    let actor = json!({"session_token": staff.token, "reason": "ticket 4711"});
    let started = client
        .ask(
            2,
            "POST",
            "/v1/sessions",
            Some(&json!({"user_id": "ada", "actor": actor})),
        )
        .expect("an answer");
    let jwt = started.body["session_jwt"].as_str().expect("a JWT");
    for service in &services {
        let verified = service.verify(jwt).expect("the session is active");
        assert_eq!(verified.claims().user_id, "ada");
        assert_eq!(
            verified.claims().all.get("act"),
            Some(&json!({"sub": "support-1"}))
        );
    }

    let revoked = client
        .revoke_user(3, "support-1", None)
        .done("a revocation");
    for service in &services {
        loop {
            let began_us = now_us();
            match service.verify(jwt) {
                Err(Refused::Revoked) => break,
                Err(Refused::Stale { .. }) => {}
                Err(why) => panic!("refused for another reason: {why:?}"),
                Ok(_) => assert!(began_us < revoked.t1 + BOUND_US, "accepted too late"),
            }
            assert!(began_us < revoked.t1 + 10 * BOUND_US, "never refused");
            cluster_tests::clock::park(std::time::Duration::from_millis(1));
        }
        service.verify(&ada.jwt).expect("ada's own session goes on");
    }
    for node in 1..=3 {
        for credential in ["session_jwt", "session_token"] {
            let body = json!({credential: started.body[credential], "consistency": "strict"});
            let path = "/v1/sessions/authenticate";
            let answer = client.ask(node, "POST", path, Some(&body));
            let answer = answer.expect("an answer");
            assert_eq!(answer.body["code"], "session_revoked", "{answer:?}");
        }
    }
    drop(services);
    facts::check_final_state(&cluster);
}
