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
use cluster_tests::facts::{self, wait_until};
use cluster_tests::http::HttpAnswer;
use serde_json::{Value, json};

/// Sends this test's writes, each with a fixed `Idempotency-Key`.
struct IdempotentWrites {
    client: RecordingClient,
    session: String,
}

impl IdempotentWrites {
    fn send(
        &self,
        node: u64,
        method: &str,
        path: &str,
        key: &str,
        body: Option<&Value>,
    ) -> HttpAnswer {
        // A node that just lost its leader returns 503 (not applied) or 504 (unknown). The
        // idempotency key makes the retry safe.
        wait_until(&format!("node {node} answers {key}"), || {
            let answer = self
                .client
                .ask_with(node, method, path, body, &[("Idempotency-Key", key)])
                .map_err(|why| why.to_string())?;
            if matches!(answer.status, 503 | 504) {
                Err(format!("{answer:?}"))
            } else {
                Ok(answer)
            }
        })
    }

    fn start(&self, node: u64) -> HttpAnswer {
        self.send(
            node,
            "POST",
            "/v1/sessions",
            "start",
            Some(&json!({"user_id": "ada"})),
        )
    }

    fn change(&self, node: u64) -> HttpAnswer {
        let body = json!({"claims": {"role": "admin"}, "add_factor": {"method": "otp", "at": "2026-01-01T10:00:00.000Z"}});
        self.send(
            node,
            "PATCH",
            &format!("/v1/sessions/{}", self.session),
            "change",
            Some(&body),
        )
    }

    fn end(&self, node: u64) -> HttpAnswer {
        self.send(
            node,
            "DELETE",
            &format!("/v1/sessions/{}", self.session),
            "end",
            None,
        )
    }
}

#[test]
fn retried_start_revives_no_revoked_session() {
    let cluster = TestCluster::planned(
        ClusterPlan::new("retried_start_revives_nothing", 3)
            .spares(1)
            .settings(crate::SHORT_LOG),
    );
    cluster.start_all();
    cluster.all_fresh();
    let mut scenario = IdempotentWrites {
        client: cluster.client("test"),
        session: String::new(),
    };
    let started = scenario.start(1);
    assert_eq!(started.status, 201, "{started:?}");
    scenario.session = started.body["session"]["session_id"]
        .as_str()
        .expect("an id")
        .to_owned();
    let changed = scenario.change(2);
    assert!(
        changed.status == 200 && changed.body["session_token"].is_string(),
        "{changed:?}"
    );
    let ended = scenario.end(3);
    assert_eq!(
        (ended.status, &ended.body["revoked"]),
        (200, &json!(1)),
        "{ended:?}"
    );

    let firsts = [started, changed, ended];
    let evaluate = |nodes: &[u64]| {
        nodes
            .iter()
            .for_each(|node| first_answers(&scenario, *node, &firsts))
    };
    evaluate(&[1, 2, 3]);
    let leader = cluster.wait_leader();
    cluster.kill(leader);
    evaluate(&(1..=3).filter(|it| *it != leader).collect::<Vec<_>>());
    cluster.start(leader);
    cluster.all_fresh();
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.start_all();
    let leader = cluster.all_fresh();
    evaluate(&[1, 2, 3]);

    let snapshot = crate::snapshot_and_purge(&cluster, &[1, 2, 3]);
    cluster.start(4);
    cluster_tests::facts::add_member(&cluster, leader, 4);
    cluster.applied(4, snapshot);
    cluster.fresh(&[1, 2, 3, 4]);
    evaluate(&[4, 1]);
    promoted_once(&scenario.client, leader);

    one_of_three(&cluster);
    facts::check_final_state(&cluster);
}

#[track_caller]
fn first_answers(
    scenario: &IdempotentWrites,
    node: u64,
    [started, changed, ended]: &[HttpAnswer; 3],
) {
    let again = scenario.start(node);
    assert_eq!(
        (again.status, &again.position),
        (201, &started.position),
        "node {node}: {again:?}"
    );
    for pointer in ["/session/session_id", "/session_token"] {
        assert_eq!(
            again.body.pointer(pointer),
            started.body.pointer(pointer),
            "node {node}: {pointer}"
        );
    }
    assert_eq!(
        again.body["session"]["status"], "revoked",
        "node {node}: {again:?}"
    );
    assert!(
        again.body.get("session_jwt").is_none(),
        "node {node} gives a JWT: {again:?}"
    );

    let again = scenario.change(node);
    assert_eq!(
        (again.status, &again.position),
        (200, &changed.position),
        "node {node}: {again:?}"
    );
    assert_eq!(
        again.body["session_token"], changed.body["session_token"],
        "node {node}"
    );
    assert_eq!(
        again.body["session"]["status"], "revoked",
        "node {node}: {again:?}"
    );

    let again = scenario.end(node);
    for member in ["revoked", "index", "position"] {
        assert_eq!(
            again.body[member], ended.body[member],
            "node {node}: {member}"
        );
    }
    for token in [
        &started.body["session_token"],
        &changed.body["session_token"],
    ] {
        let body = json!({"session_token": token, "consistency": "strict"});
        let seen = scenario
            .client
            .ask(node, "POST", "/v1/sessions/authenticate", Some(&body))
            .expect("an answer");
        assert_eq!(seen.status, 401, "node {node}: {seen:?}");
    }
    let other = scenario.send(
        node,
        "POST",
        "/v1/sessions",
        "start",
        Some(&json!({"user_id": "eve"})),
    );
    assert_eq!(
        (other.status, other.code().as_str()),
        (422, "idempotency_key_reused"),
        "node {node}: {other:?}"
    );
}

/// Checks that every node replays a promotion's result, even though promotions aren't state machine
/// commands.
#[track_caller]
fn promoted_once(client: &RecordingClient, leader: u64) {
    let promote = |node| {
        wait_until("node 4 is promoted", || {
            let write = client.admin_under(
                "promote",
                node,
                "POST",
                "/admin/v1/cluster/members/4/promote",
                Some(&json!({})),
            );
            write.ok().ok_or_else(|| "not yet".to_owned())
        })
    };
    let first = promote(leader);
    for node in 1..=4 {
        let again = promote(node);
        assert_eq!(
            (&again.body["index"], &again.position),
            (&first.body["index"], &first.position),
            "node {node}: {again:?}"
        );
        assert_eq!(
            again.body["member"]["voter"], true,
            "node {node}: {again:?}"
        );
    }
}

/// The log orders concurrent duplicates, so they all return the session that the first one created.
#[track_caller]
fn one_of_three(cluster: &TestCluster) {
    let answers: Vec<HttpAnswer> = std::thread::scope(|scope| {
        let ask = |node| {
            let scenario = IdempotentWrites {
                client: cluster.client("at once"),
                session: String::new(),
            };
            scope.spawn(move || {
                scenario.send(
                    node,
                    "POST",
                    "/v1/sessions",
                    "at-once",
                    Some(&json!({"user_id": "bob"})),
                )
            })
        };
        let asked: Vec<_> = (1..=3).map(ask).collect();
        asked
            .into_iter()
            .map(|it| it.join().expect("an answer"))
            .collect()
    });
    for answer in &answers {
        assert_eq!(answer.status, 201, "{answer:?}");
        assert_eq!(
            (&answer.body["session_token"], &answer.position),
            (&answers[0].body["session_token"], &answers[0].position)
        );
    }
    let client = cluster.client("at once");
    let listed = client
        .ask(
            2,
            "GET",
            "/v1/users/bob/sessions?status=all&consistency=strict",
            None,
        )
        .expect("an answer");
    assert_eq!(
        listed.body["sessions"].as_array().map(Vec::len),
        Some(1),
        "{}",
        listed.text
    );
    let revoked = client
        .ask(
            2,
            "POST",
            "/v1/sessions/revoke",
            Some(&json!({"user_id": "bob"})),
        )
        .expect("an answer");
    assert_eq!(revoked.body["revoked"], 1, "{revoked:?}");
}
