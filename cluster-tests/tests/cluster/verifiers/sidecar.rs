//! The `curfew verifier` sidecar runs alongside a service, follows the feed, and verifies JWTs over
//! HTTP.
//!
//! 1. A sidecar follows three nodes and becomes ready.
//! 2. It accepts a JWT in a JSON body or, from a proxy, in a header or cookie. The response
//!    identifies the user. User information in the request's own headers is ignored.
//! 3. The session is revoked, and the sidecar never accepts it after the staleness bound.
//! 4. The node it follows is killed. The sidecar receives the next revocation from another node.
//! 5. All nodes are killed. After the bound, the sidecar returns 503 (403 to a proxy) and is live
//!    but not ready. Once the nodes restart, it is ready and accepts sessions again.
//! 6. On SIGTERM, it exits with status 0. Its log contains no tokens.

use cluster_tests::client::StartedSession;
use cluster_tests::clock::now_us;
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::http::HttpResponse;
use cluster_tests::service::ServiceProcess;
use serde_json::json;

pub(crate) fn start_sidecar(cluster: &TestCluster, nodes: &[u64]) -> ServiceProcess {
    let node_args = nodes.iter().flat_map(|node| {
        [
            "--node".to_owned(),
            format!("http://{}", cluster.api(*node)),
        ]
    });
    let options = [
        "--listen",
        "127.0.0.1:0",
        "--cookie",
        "__Host-session",
        "--issuer",
        "http://127.0.0.1:7400",
        "--log-level",
        "debug",
    ];
    let arguments: Vec<String> = std::iter::once("verifier")
        .chain(options)
        .map(str::to_owned)
        .chain(node_args)
        .collect();
    ServiceProcess::start(
        cluster,
        "sidecar",
        cluster_tests::binary::with_faults(),
        &arguments,
        &[],
    )
}

pub(crate) fn verify(sidecar: &ServiceProcess, jwt: &str) -> HttpResponse {
    sidecar.post("/verify", &json!({ "jwt": jwt }))
}

fn forward_auth(sidecar: &ServiceProcess, jwt: &str) -> HttpResponse {
    sidecar.get(
        "/forward-auth",
        &[
            ("Cookie", &format!("__Host-session={jwt}")),
            ("X-Session-User", "root"),
            ("X-Session-Id", "ses_forged"),
        ],
    )
}

#[test]
fn sidecar_rejects_revoked_sessions_within_staleness_bound() {
    let cluster = TestCluster::launch("sidecar", 3);
    let client = cluster.client("test");
    let mut sidecar = start_sidecar(&cluster, &[1, 2, 3]);
    sidecar.wait_for_verdict("200", |sidecar| sidecar.get("/readyz", &[]));

    let session = client.start_with_retry(1, "ada/\u{e4}");
    assert_accepted(&sidecar, &session);
    let revocation = client.revoke_with_retry(2, &session);
    assert_rejected_in_time(&sidecar, &session, revocation.t1);

    let second_session = client.start_with_retry(1, "eve");
    sidecar.wait_for_verdict("200", |sidecar| verify(sidecar, &second_session.jwt));
    let upstream = upstream_node(&cluster, &sidecar);
    cluster.kill(upstream);
    let survivor = cluster.running()[0];
    let revocation = client.revoke_with_retry(survivor, &second_session);
    assert_rejected_in_time(&sidecar, &second_session, revocation.t1);
    cluster.start(upstream);
    cluster.wait_all_fresh();

    let third_session = client.start_with_retry(1, "joe");
    sidecar.wait_for_verdict("200", |sidecar| verify(sidecar, &third_session.jwt));
    (1..=3).for_each(|node| cluster.kill(node));
    let response = sidecar.wait_for_verdict("503 verifier_stale", |sidecar| {
        verify(sidecar, &third_session.jwt)
    });
    assert!(response.header("retry-after").is_some(), "{response:?}");
    let response = forward_auth(&sidecar, &third_session.jwt);
    assert_eq!(
        (response.status, response.header("curfew-error")),
        (403, Some("verifier_stale")),
        "{response:?}"
    );
    assert_eq!(
        (
            sidecar.get("/readyz", &[]).status,
            sidecar.get("/livez", &[]).status
        ),
        (503, 200)
    );
    cluster.start_all();
    sidecar.wait_for_verdict("200", |sidecar| sidecar.get("/readyz", &[]));
    sidecar.wait_for_verdict("200", |sidecar| verify(sidecar, &third_session.jwt));

    let exit_status = sidecar.terminate();
    assert_eq!(exit_status.code(), Some(0), "{}", sidecar.log());
    conditions::check_final_state(&cluster);
}

#[track_caller]
fn assert_accepted(sidecar: &ServiceProcess, session: &StartedSession) {
    let body = sidecar
        .wait_for_verdict("200", |sidecar| verify(sidecar, &session.jwt))
        .body;
    assert_eq!(
        (&body["active"], &body["session_id"], &body["user_id"]),
        (&json!(true), &json!(session.id), &json!("ada/\u{e4}"))
    );
    assert_eq!(body["claims"]["sid"], body["session_id"]);
    for header in [
        ("Cookie", format!("a=b; __Host-session={}", session.jwt)),
        ("Authorization", format!("bearer {}", session.jwt)),
    ] {
        let response = sidecar.get(
            "/forward-auth",
            &[(header.0, &header.1), ("X-Session-User", "root")],
        );
        assert_eq!(
            (response.status, response.header("x-session-user")),
            (200, Some("ada%2F%C3%A4")),
            "{response:?}"
        );
        assert_eq!(response.header("x-session-id"), Some(session.id.as_str()));
    }
    assert_eq!(
        sidecar
            .get("/forward-auth", &[("X-Session-User", "root")])
            .verdict(),
        "401 token_missing"
    );
}

/// Polls until both routes reject the session. Panics if either accepts it after the staleness
/// bound.
#[track_caller]
fn assert_rejected_in_time(sidecar: &ServiceProcess, session: &StartedSession, acked_us: u64) {
    wait_until("the sidecar rejects the session", || {
        let sent_us = now_us();
        let verify_response = verify(sidecar, &session.jwt);
        let proxy_response = forward_auth(sidecar, &session.jwt);
        let is_late = sent_us > acked_us + MAX_STALENESS_MS * 1000;
        assert!(
            !is_late || (verify_response.status != 200 && proxy_response.status != 200),
            "accepted {} us after",
            sent_us - acked_us
        );
        assert!(
            [200, 401, 503].contains(&verify_response.status)
                && [200, 401, 403].contains(&proxy_response.status),
            "{verify_response:?} {proxy_response:?}"
        );
        let verdicts = (verify_response.verdict(), proxy_response.verdict());
        if verdicts
            == (
                "401 session_revoked".to_owned(),
                "401 session_revoked".to_owned(),
            )
        {
            Ok(())
        } else {
            Err(format!("{verdicts:?}"))
        }
    });
}

/// Returns the node that the sidecar follows, according to its metrics.
#[track_caller]
pub(crate) fn upstream_node(cluster: &TestCluster, sidecar: &ServiceProcess) -> u64 {
    let metrics = sidecar.get("/metrics", &[]).text;
    let is_upstream = |node: &u64| {
        metrics.contains(&format!(
            "curfew_verifier_follows{{node=\"http://{}\"}} 1",
            cluster.api(*node)
        ))
    };
    (1..=3)
        .find(is_upstream)
        .unwrap_or_else(|| panic!("the sidecar is not following any node:\n{metrics}"))
}
