//! G3: an impersonation session ends when the staff member's own session does.
//!
//! 1. A staff member logs in on one node and impersonates Ada through another. A service at each
//!    node accepts the JWT and finds the staff member in `act`.
//! 2. The third node revokes the staff member's sessions by user ID.
//! 3. Every service and node rejects the impersonation JWT within `max_staleness`, while Ada's own
//!    session stays active.

use cluster_tests::clock::now_us;
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::{self, wait_until};
use curfew_verifier::{Refused, Verifier};
use serde_json::json;

/// The default issuer.
const ISSUER: &str = "http://127.0.0.1:7400";
const MAX_STALENESS_US: u64 = MAX_STALENESS_MS * 1_000;

/// Starts a verifier that follows `node`, and waits until it is fresh.
fn start_verifier(cluster: &TestCluster, node: u64) -> Verifier {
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
fn revoking_the_actor_revokes_the_impersonation_session() {
    let cluster = TestCluster::launch("impersonation", 3);
    let client = cluster.client("test");
    cluster.wait_all_fresh();
    let verifiers = [1, 2, 3].map(|node| start_verifier(&cluster, node));
    let staff = client.start_with_retry(1, "support-1");
    let ada = client.start_with_retry(1, "ada");
    let actor = json!({"session_token": staff.token, "reason": "ticket 4711"});
    let impersonation = client
        .request(
            2,
            "POST",
            "/v1/sessions",
            Some(&json!({"user_id": "ada", "actor": actor})),
        )
        .expect("a response");
    let jwt = impersonation.body["session_jwt"].as_str().expect("a JWT");
    for verifier in &verifiers {
        let verified = verifier.verify(jwt).expect("the session is active");
        assert_eq!(verified.claims().user_id, "ada");
        assert_eq!(
            verified.claims().all.get("act"),
            Some(&json!({"sub": "support-1"}))
        );
    }

    let revocation = client
        .revoke_user(3, "support-1", None)
        .expect_applied("a revocation");
    for verifier in &verifiers {
        loop {
            let start_us = now_us();
            match verifier.verify(jwt) {
                Err(Refused::Revoked) => break,
                Err(Refused::Stale { .. }) => {}
                Err(reason) => panic!("unexpected rejection: {reason:?}"),
                Ok(_) => assert!(
                    start_us < revocation.t1 + MAX_STALENESS_US,
                    "accepted too late"
                ),
            }
            assert!(
                start_us < revocation.t1 + 10 * MAX_STALENESS_US,
                "never rejected"
            );
            cluster_tests::clock::sleep(std::time::Duration::from_millis(1));
        }
        verifier
            .verify(&ada.jwt)
            .expect("ada's own session is still active");
    }
    for node in 1..=3 {
        for credential in ["session_jwt", "session_token"] {
            let body = json!({credential: impersonation.body[credential], "consistency": "strict"});
            let path = "/v1/sessions/authenticate";
            let response = client.request(node, "POST", path, Some(&body));
            let response = response.expect("a response");
            assert_eq!(response.body["code"], "session_revoked", "{response:?}");
        }
    }
    drop(verifiers);
    conditions::check_final_state(&cluster);
}
