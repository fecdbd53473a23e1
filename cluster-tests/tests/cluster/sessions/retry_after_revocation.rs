//! G5, G7: retrying the creation of a revoked session never revives it, on any node at any time.
//!
//! 1. A session is created on node 1, changed on node 2, and revoked on node 3, each with a
//!    separate `Idempotency-Key`. Each write is then retried on every node.
//! 2. The writes are retried after the leader is killed, after all nodes are killed, and after the
//!    log is purged and a fourth node joins from a snapshot. The recorded responses are replayed,
//!    but the session is revoked and no JWT is returned.
//! 3. The fourth node is promoted with an idempotency key. Every node responds to a retry with the
//!    original result.
//! 4. Three nodes receive the same new request concurrently and create a single session.

use cluster_tests::client::RecordingClient;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::http::HttpResponse;
use serde_json::{Value, json};

/// Sends this test's writes, each with a fixed `Idempotency-Key`.
struct IdempotentWrites {
    client: RecordingClient,
    session_id: String,
}

impl IdempotentWrites {
    fn send(
        &self,
        node: u64,
        method: &str,
        path: &str,
        key: &str,
        body: Option<&Value>,
    ) -> HttpResponse {
        // A node that just lost its leader returns 503 (not applied) or 504 (unknown). The
        // idempotency key makes the retry safe.
        wait_until(&format!("node {node} responds to {key}"), || {
            let response = self
                .client
                .request_with(node, method, path, body, &[("Idempotency-Key", key)])
                .map_err(|error| error.to_string())?;
            if matches!(response.status, 503 | 504) {
                Err(format!("{response:?}"))
            } else {
                Ok(response)
            }
        })
    }

    fn start(&self, node: u64) -> HttpResponse {
        self.send(
            node,
            "POST",
            "/v1/sessions",
            "start",
            Some(&json!({"user_id": "ada"})),
        )
    }

    fn update(&self, node: u64) -> HttpResponse {
        let body = json!({"claims": {"role": "admin"}, "add_factor": {"method": "otp", "at": "2026-01-01T10:00:00.000Z"}});
        self.send(
            node,
            "PATCH",
            &format!("/v1/sessions/{}", self.session_id),
            "change",
            Some(&body),
        )
    }

    fn revoke(&self, node: u64) -> HttpResponse {
        self.send(
            node,
            "DELETE",
            &format!("/v1/sessions/{}", self.session_id),
            "end",
            None,
        )
    }
}

#[test]
fn retried_login_does_not_restore_revoked_session() {
    let cluster = TestCluster::prepare(
        ClusterPlan::new("retry_after_revocation", 3)
            .spares(1)
            .settings(crate::SHORT_LOG),
    );
    cluster.start_all();
    cluster.wait_all_fresh();
    let mut writes = IdempotentWrites {
        client: cluster.client("test"),
        session_id: String::new(),
    };
    let started = writes.start(1);
    assert_eq!(started.status, 201, "{started:?}");
    writes.session_id = started.body["session"]["session_id"]
        .as_str()
        .expect("an id")
        .to_owned();
    let updated = writes.update(2);
    assert!(
        updated.status == 200 && updated.body["session_token"].is_string(),
        "{updated:?}"
    );
    let revoked = writes.revoke(3);
    assert_eq!(
        (revoked.status, &revoked.body["revoked"]),
        (200, &json!(1)),
        "{revoked:?}"
    );

    let originals = [started, updated, revoked];
    let check_retries = |nodes: &[u64]| {
        nodes
            .iter()
            .for_each(|node| assert_responses_replayed(&writes, *node, &originals))
    };
    check_retries(&[1, 2, 3]);
    let leader = cluster.wait_leader();
    cluster.kill(leader);
    check_retries(&(1..=3).filter(|node| *node != leader).collect::<Vec<_>>());
    cluster.start(leader);
    cluster.wait_all_fresh();
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.start_all();
    let leader = cluster.wait_all_fresh();
    check_retries(&[1, 2, 3]);

    let snapshot = crate::snapshot_and_purge(&cluster, &[1, 2, 3]);
    cluster.start(4);
    cluster_tests::conditions::add_member(&cluster, leader, 4);
    cluster.wait_applied(4, snapshot);
    cluster.wait_fresh(&[1, 2, 3, 4]);
    check_retries(&[4, 1]);
    assert_promotion_is_idempotent(&writes.client, leader);

    assert_duplicates_create_one_session(&cluster);
    conditions::check_final_state(&cluster);
}

#[track_caller]
fn assert_responses_replayed(
    writes: &IdempotentWrites,
    node: u64,
    [started, updated, revoked]: &[HttpResponse; 3],
) {
    let retry = writes.start(node);
    assert_eq!(
        (retry.status, &retry.position),
        (201, &started.position),
        "node {node}: {retry:?}"
    );
    for pointer in ["/session/session_id", "/session_token"] {
        assert_eq!(
            retry.body.pointer(pointer),
            started.body.pointer(pointer),
            "node {node}: {pointer}"
        );
    }
    assert_eq!(
        retry.body["session"]["status"], "revoked",
        "node {node}: {retry:?}"
    );
    assert!(
        retry.body.get("session_jwt").is_none(),
        "node {node} returned a JWT: {retry:?}"
    );

    let retry = writes.update(node);
    assert_eq!(
        (retry.status, &retry.position),
        (200, &updated.position),
        "node {node}: {retry:?}"
    );
    assert_eq!(
        retry.body["session_token"], updated.body["session_token"],
        "node {node}"
    );
    assert_eq!(
        retry.body["session"]["status"], "revoked",
        "node {node}: {retry:?}"
    );

    let retry = writes.revoke(node);
    for field in ["revoked", "index", "position"] {
        assert_eq!(
            retry.body[field], revoked.body[field],
            "node {node}: {field}"
        );
    }
    for token in [
        &started.body["session_token"],
        &updated.body["session_token"],
    ] {
        let body = json!({"session_token": token, "consistency": "strict"});
        let response = writes
            .client
            .request(node, "POST", "/v1/sessions/authenticate", Some(&body))
            .expect("a response");
        assert_eq!(response.status, 401, "node {node}: {response:?}");
    }
    let conflict = writes.send(
        node,
        "POST",
        "/v1/sessions",
        "start",
        Some(&json!({"user_id": "eve"})),
    );
    assert_eq!(
        (conflict.status, conflict.code().as_str()),
        (422, "idempotency_key_reused"),
        "node {node}: {conflict:?}"
    );
}

/// Checks that every node replays a promotion's result, even though promotions aren't state machine
/// commands.
#[track_caller]
fn assert_promotion_is_idempotent(client: &RecordingClient, leader: u64) {
    let promote = |node| {
        wait_until("node 4 is promoted", || {
            let write = client.idempotent_admin_write(
                "promote",
                node,
                "POST",
                "/admin/v1/cluster/members/4/promote",
                Some(&json!({})),
            );
            write.ok().ok_or_else(|| "not yet".to_owned())
        })
    };
    let original = promote(leader);
    for node in 1..=4 {
        let retry = promote(node);
        assert_eq!(
            (&retry.body["index"], &retry.position),
            (&original.body["index"], &original.position),
            "node {node}: {retry:?}"
        );
        assert_eq!(
            retry.body["member"]["voter"], true,
            "node {node}: {retry:?}"
        );
    }
}

/// The log orders concurrent duplicates, so they all return the session that the first one created.
#[track_caller]
fn assert_duplicates_create_one_session(cluster: &TestCluster) {
    let responses: Vec<HttpResponse> = std::thread::scope(|scope| {
        let spawn_request = |node| {
            let writes = IdempotentWrites {
                client: cluster.client("at once"),
                session_id: String::new(),
            };
            scope.spawn(move || {
                writes.send(
                    node,
                    "POST",
                    "/v1/sessions",
                    "at-once",
                    Some(&json!({"user_id": "bob"})),
                )
            })
        };
        let threads: Vec<_> = (1..=3).map(spawn_request).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("a response"))
            .collect()
    });
    for response in &responses {
        assert_eq!(response.status, 201, "{response:?}");
        assert_eq!(
            (&response.body["session_token"], &response.position),
            (&responses[0].body["session_token"], &responses[0].position)
        );
    }
    let client = cluster.client("at once");
    let listing = client
        .request(
            2,
            "GET",
            "/v1/users/bob/sessions?status=all&consistency=strict",
            None,
        )
        .expect("a response");
    assert_eq!(
        listing.body["sessions"].as_array().map(Vec::len),
        Some(1),
        "{}",
        listing.text
    );
    let revoked = client
        .request(
            2,
            "POST",
            "/v1/sessions/revoke",
            Some(&json!({"user_id": "bob"})),
        )
        .expect("a response");
    assert_eq!(revoked.body["revoked"], 1, "{revoked:?}");
}
