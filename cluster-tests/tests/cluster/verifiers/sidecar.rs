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
use cluster_tests::facts::{self, wait_until};
use cluster_tests::http::HttpAnswer;
use cluster_tests::service::ServiceProcess;
use serde_json::json;

pub(crate) fn sidecar(cluster: &TestCluster, nodes: &[u64]) -> ServiceProcess {
    let nodes = nodes.iter().flat_map(|node| {
        [
            "--node".to_owned(),
            format!("http://{}", cluster.api(*node)),
        ]
    });
    let more = [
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
        .chain(more)
        .map(str::to_owned)
        .chain(nodes)
        .collect();
    ServiceProcess::start(
        cluster,
        "sidecar",
        cluster_tests::binary::with_faults(),
        &arguments,
        &[],
    )
}

pub(crate) fn verify(sidecar: &ServiceProcess, jwt: &str) -> HttpAnswer {
    sidecar.post("/verify", &json!({ "jwt": jwt }))
}

fn forward(sidecar: &ServiceProcess, jwt: &str) -> HttpAnswer {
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
fn a_sidecar_judges_within_the_bound() {
    let cluster = TestCluster::formed("sidecar", 3);
    let client = cluster.client("test");
    let mut sidecar = sidecar(&cluster, &[1, 2, 3]);
    sidecar.wait("200", |it| it.get("/readyz", &[]));

    let session = client.start_with_retry(1, "ada/\u{e4}");
    accepted(&sidecar, &session);
    let revoked = client.revoke_with_retry(2, &session);
    refused(&sidecar, &session, revoked.t1);

    let other = client.start_with_retry(1, "eve");
    sidecar.wait("200", |it| verify(it, &other.jwt));
    let followed = followed(&cluster, &sidecar);
    cluster.kill(followed);
    let alive = cluster.running()[0];
    let revoked = client.revoke_with_retry(alive, &other);
    refused(&sidecar, &other, revoked.t1);
    cluster.start(followed);
    cluster.all_fresh();

    let last = client.start_with_retry(1, "joe");
    sidecar.wait("200", |it| verify(it, &last.jwt));
    (1..=3).for_each(|node| cluster.kill(node));
    let stale = sidecar.wait("503 verifier_stale", |it| verify(it, &last.jwt));
    assert!(stale.header("retry-after").is_some(), "{stale:?}");
    let stale = forward(&sidecar, &last.jwt);
    assert_eq!(
        (stale.status, stale.header("curfew-error")),
        (403, Some("verifier_stale")),
        "{stale:?}"
    );
    assert_eq!(
        (
            sidecar.get("/readyz", &[]).status,
            sidecar.get("/livez", &[]).status
        ),
        (503, 200)
    );
    cluster.start_all();
    sidecar.wait("200", |it| it.get("/readyz", &[]));
    sidecar.wait("200", |it| verify(it, &last.jwt));

    let ended = sidecar.terminate();
    assert_eq!(ended.code(), Some(0), "{}", sidecar.log());
    facts::check_final_state(&cluster);
}

#[track_caller]
fn accepted(sidecar: &ServiceProcess, session: &StartedSession) {
    let said = sidecar.wait("200", |it| verify(it, &session.jwt)).body;
    assert_eq!(
        (&said["active"], &said["session_id"], &said["user_id"]),
        (&json!(true), &json!(session.session), &json!("ada/\u{e4}"))
    );
    assert_eq!(said["claims"]["sid"], said["session_id"]);
    for headers in [
        ("Cookie", format!("a=b; __Host-session={}", session.jwt)),
        ("Authorization", format!("bearer {}", session.jwt)),
    ] {
        let reply = sidecar.get(
            "/forward-auth",
            &[(headers.0, &headers.1), ("X-Session-User", "root")],
        );
        assert_eq!(
            (reply.status, reply.header("x-session-user")),
            (200, Some("ada%2F%C3%A4")),
            "{reply:?}"
        );
        assert_eq!(reply.header("x-session-id"), Some(session.session.as_str()));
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
fn refused(sidecar: &ServiceProcess, session: &StartedSession, acknowledged: u64) {
    wait_until("the sidecar refuses", || {
        let asked = now_us();
        let (verified, forwarded) = (
            verify(sidecar, &session.jwt),
            forward(sidecar, &session.jwt),
        );
        let late = asked > acknowledged + MAX_STALENESS_MS * 1000;
        assert!(
            !late || (verified.status != 200 && forwarded.status != 200),
            "accepted {} us after",
            asked - acknowledged
        );
        assert!(
            [200, 401, 503].contains(&verified.status)
                && [200, 401, 403].contains(&forwarded.status),
            "{verified:?} {forwarded:?}"
        );
        let both = (verified.verdict(), forwarded.verdict());
        if both
            == (
                "401 session_revoked".to_owned(),
                "401 session_revoked".to_owned(),
            )
        {
            Ok(())
        } else {
            Err(format!("{both:?}"))
        }
    });
}

/// Returns the node that the sidecar follows, according to its metrics.
#[track_caller]
pub(crate) fn followed(cluster: &TestCluster, sidecar: &ServiceProcess) -> u64 {
    let metrics = sidecar.get("/metrics", &[]).text;
    let follows = |node: &u64| {
        metrics.contains(&format!(
            "curfew_verifier_follows{{node=\"http://{}\"}} 1",
            cluster.api(*node)
        ))
    };
    (1..=3)
        .find(follows)
        .unwrap_or_else(|| panic!("it follows nobody:\n{metrics}"))
}
