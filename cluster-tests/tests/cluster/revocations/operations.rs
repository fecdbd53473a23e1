//! Operations survive the loss of their leader, and wait for a rolling upgrade.

use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::http::HttpResponse;
use serde_json::{Value, json};

const REVOKE: &str = "/v1/sessions/revoke";
/// Eight batches.
const MEMBERS: u64 = 2_000;

/// Retries until the response is final.
fn send(cluster: &TestCluster, node: u64, path: &str, body: Option<&Value>) -> HttpResponse {
    let method = if body.is_some() { "POST" } else { "GET" };
    let headers = [("Curfew-Request", "the-only-request")];
    wait_until("a final response", || {
        match (cluster.client("shop")).request_with(node, method, path, body, &headers) {
            Ok(response) if !matches!(response.status, 503 | 504) => Ok(response),
            other => Err(format!("{other:?}")),
        }
    })
}

#[test]
fn next_leader_finishes_an_operation_whose_caller_is_gone() {
    let cluster = TestCluster::launch_with(ClusterPlan::new("operations", 3));
    let leader = cluster.wait_all_fresh();
    let follower = 1 + leader % 3;
    let log_in = |client: &cluster_tests::client::RecordingClient, number| {
        let body = json!({"user_id": format!("user-{number}"), "tags": ["org"]});
        wait_until("a login", || {
            match client.request(leader, "POST", "/v1/sessions", Some(&body)) {
                Ok(response) if response.status == 201 => Ok(response.body),
                other => Err(format!("{other:?}")),
            }
        })
    };
    let first = log_in(&cluster.client("shop"), 0);
    std::thread::scope(|scope| {
        for _ in 0..20 {
            let client = cluster.client("shop");
            scope.spawn(move || (0..MEMBERS / 20).for_each(|n| drop(log_in(&client, n))));
        }
    });
    std::thread::scope(|scope| {
        let body = json!({"tag": "org"});
        let client = cluster.client("operator").without_retries();
        scope.spawn(move || client.request(leader, "POST", REVOKE, Some(&body)));
        let credential = json!({"session_token": first["session_token"]});
        conditions::wait_for("the first batch is applied", || {
            let path = "/v1/sessions/authenticate";
            (send(&cluster, follower, path, Some(&credential)).status == 401).then_some(())
        });
        cluster.kill(leader);
    });
    wait_until("no session has the tag", || {
        let path = "/v1/sessions?tag=org&limit=1&consistency=strict";
        let page = send(&cluster, follower, path, None).body;
        (page == json!({"sessions": [], "next_cursor": null}))
            .then_some(())
            .ok_or(page.to_string())
    });
    cluster.start(leader);
    cluster.wait_all_fresh();
    conditions::assert_equal_digests(&cluster);
}

#[test]
fn every_revocation_works_during_an_upgrade_and_limits_for_a_tag_after_it() {
    let cluster = TestCluster::prepare(ClusterPlan::new("operations_upgrade", 3));
    cluster.use_previous_protocol(3);
    cluster.start_all();
    cluster.wait_all_fresh();
    let post = |path, body: Value| send(&cluster, 1, path, Some(&body));
    let tagged = json!({"user_id": "ann", "tags": ["org"]});
    let mut limited = tagged.clone();
    limited["sessions_per_user_max"] = json!(1);
    limited["sessions_per_user_tag"] = json!("org");
    assert_eq!(post("/v1/sessions", limited.clone()).status, 409);
    for selector in [
        json!({"user_id": "ann"}),
        json!({"user_id": "ann", "application": "root"}),
        json!({"tag": "org"}),
        json!({"application": "root"}),
    ] {
        assert_eq!(post("/v1/sessions", tagged.clone()).status, 201);
        let response = post(REVOKE, selector);
        assert_eq!(response.body["revoked"], 1, "{response:?}");
    }

    cluster.kill(3);
    cluster.clear_protocol_limit(3);
    cluster.start(3);
    cluster.wait_for_raised_level();
    conditions::wait_for("the node accepts a limit for a tag", || {
        (post("/v1/sessions", limited.clone()).status == 201).then_some(())
    });
    assert_eq!(post(REVOKE, json!({"tag": "org"})).body["revoked"], 1);
    conditions::assert_equal_digests(&cluster);
}
