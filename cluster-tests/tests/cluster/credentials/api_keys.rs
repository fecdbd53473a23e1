//! API keys stay consistent on all nodes across rotations, leader crashes, restarts, and snapshots,
//! and their revocation reaches every node.
//!
//! 1. A key is created through a follower, and every node accepts it. After a rotation with an
//!    overlap, every node accepts both secrets, even after the leader is killed, until another
//!    rotation ends the overlap.
//! 2. A key with open streams on all nodes is revoked. The streams close, and every node rejects
//!    it.
//! 3. A node is partitioned while another key is revoked. It applies no writes for that key, and
//!    rejects the key after reconnecting.
//! 4. All nodes are killed and restarted, and a fourth joins from a snapshot. All have the same
//!    keys.
//! 5. In another cluster, an acknowledged key change takes effect immediately on the other nodes.
//!    They accept a new key on the next request, and reject a revoked key if the request is
//!    `strict` or includes the revocation's position. A restarted node reports that it cannot know
//!    the keys yet.
//! 6. As after every test, none of these secrets appear in logs or on disk.

use cluster_tests::client::{ReadLevel, RecordingClient, WriteOutcome};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use serde_json::{Value, json};

struct IssuedApiKey {
    id: String,
    secret: String,
}

struct ApiKeyCluster {
    cluster: TestCluster,
    root: RecordingClient,
}

impl ApiKeyCluster {
    #[track_caller]
    fn write(&self, node: u64, method: &str, path: &str, body: &Value) -> Value {
        wait_until(&format!("{method} {path} at node {node}"), || {
            match self.root.admin_write(node, method, path, Some(body)) {
                WriteOutcome::Applied(response) => Ok(response.body),
                other => Err(format!("{other:?}")),
            }
        })
    }

    #[track_caller]
    fn create(&self, node: u64, name: &str) -> IssuedApiKey {
        let scopes = ["sessions:read", "sessions:write", "revocations:read"];
        let response = self.write(
            node,
            "POST",
            "/admin/v1/api-keys",
            &json!({"name": name, "scopes": scopes}),
        );
        IssuedApiKey {
            id: expect_string(&response["api_key"]["id"]),
            secret: expect_string(&response["key"]),
        }
    }

    #[track_caller]
    fn rotate(&self, node: u64, key: &IssuedApiKey, overlap_seconds: u64) -> IssuedApiKey {
        let path = format!("/admin/v1/api-keys/{}/rotate", key.id);
        let rotated = self.write(
            node,
            "POST",
            &path,
            &json!({ "overlap_seconds": overlap_seconds }),
        );
        IssuedApiKey {
            id: key.id.clone(),
            secret: expect_string(&rotated["key"]),
        }
    }

    #[track_caller]
    fn revoke(&self, node: u64, key: &IssuedApiKey) {
        let path = format!("/admin/v1/api-keys/{}", key.id);
        self.root
            .admin_write(node, "DELETE", &path, None)
            .expect_applied("a key revocation");
    }

    /// Waits until each of `nodes` responds with `status` to a request that uses `key`.
    #[track_caller]
    fn wait_for_status(&self, nodes: &[u64], key: &IssuedApiKey, status: u16) {
        let client = self.cluster.client("holder").with_key(&key.secret);
        for node in nodes {
            wait_until(&format!("node {node} returns {status}"), || {
                match client.request(*node, "GET", "/v1/users/ada/sessions", None) {
                    Ok(response) if response.status == status => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            });
        }
    }
}

#[test]
fn api_keys_stay_consistent_on_all_nodes() {
    let cluster = TestCluster::prepare(
        ClusterPlan::new("api_keys", 3)
            .spares(1)
            .settings(crate::SHORT_LOG),
    );
    cluster.start_all();
    cluster.wait_all_fresh();
    let root = cluster.client("test");
    let scenario = ApiKeyCluster { cluster, root };
    let (first, second, third) = rotate_key_across_failover(&scenario);
    let stream_key = revoke_key_with_open_streams(&scenario);
    let partition_key = revoke_key_during_partition(&scenario);

    (1..=3).for_each(|node| scenario.cluster.kill(node));
    scenario.cluster.start_all();
    let leader = scenario.cluster.wait_all_fresh();
    crate::snapshot_and_purge(&scenario.cluster, &[1, 2, 3]);
    scenario.cluster.start(4);
    cluster_tests::conditions::add_member(&scenario.cluster, leader, 4);
    scenario.cluster.wait_fresh(&[1, 2, 3, 4]);
    for (key, status) in [
        (&first, 401),
        (&second, 401),
        (&third, 200),
        (&stream_key, 401),
        (&partition_key, 401),
    ] {
        scenario.wait_for_status(&[1, 2, 3, 4], key, status);
    }
    conditions::check_final_state(&scenario.cluster);
}

fn rotate_key_across_failover(
    scenario: &ApiKeyCluster,
) -> (IssuedApiKey, IssuedApiKey, IssuedApiKey) {
    let first = scenario.create(scenario.cluster.any_follower(), "app");
    scenario.wait_for_status(&[1, 2, 3], &first, 200);
    let second = scenario.rotate(scenario.cluster.any_follower(), &first, 3_600);
    scenario.wait_for_status(&[1, 2, 3], &first, 200);
    scenario.wait_for_status(&[1, 2, 3], &second, 200);

    let killed = scenario.cluster.wait_leader();
    scenario.cluster.kill(killed);
    let survivors: Vec<u64> = (1..=3).filter(|node| *node != killed).collect();
    scenario.cluster.wait_fresh(&survivors);
    scenario.wait_for_status(&survivors, &first, 200);
    scenario.wait_for_status(&survivors, &second, 200);
    let third = scenario.rotate(survivors[0], &second, 0);
    scenario.cluster.start(killed);
    scenario.cluster.wait_all_fresh();
    for (key, status) in [(&first, 401), (&second, 401), (&third, 200)] {
        scenario.wait_for_status(&[1, 2, 3], key, status);
    }
    (first, second, third)
}

fn revoke_key_with_open_streams(scenario: &ApiKeyCluster) -> IssuedApiKey {
    let key = scenario.create(1, "streams");
    scenario.wait_for_status(&[1, 2, 3], &key, 200);
    let streams: Vec<_> = (1..=3)
        .map(|node| scenario.cluster.subscribe_with_key(node, &key.secret))
        .collect();
    for stream in &streams {
        stream.wait("a heartbeat", |received| {
            received
                .iter()
                .any(|event| event.event == "heartbeat")
                .then_some(())
        });
    }
    scenario.revoke(2, &key);
    wait_until("all streams have ended", || {
        match [1, 2, 3].map(|node| scenario.cluster.metric(node, "curfew_feed_subscribers")) {
            [0.0, 0.0, 0.0] => Ok(()),
            open => Err(format!("{open:?} are open")),
        }
    });
    scenario.wait_for_status(&[1, 2, 3], &key, 401);
    key
}

fn revoke_key_during_partition(scenario: &ApiKeyCluster) -> IssuedApiKey {
    let isolated = scenario.cluster.any_follower();
    let connected = (1..=3)
        .find(|node| *node != isolated)
        .expect("another node");
    let key = scenario.create(connected, "missed");
    scenario.wait_for_status(&[1, 2, 3], &key, 200);
    let client = scenario
        .cluster
        .client("holder")
        .with_key(&key.secret)
        .without_retries();
    let session = client.start_with_retry(isolated, "ada");

    scenario.cluster.isolate(isolated);
    wait_until("the key is revoked", || {
        let path = format!("/admin/v1/api-keys/{}", key.id);
        scenario
            .root
            .admin_write(connected, "DELETE", &path, None)
            .ok()
            .map(drop)
            .ok_or_else(|| "not yet".to_owned())
    });
    wait_until("the isolated node is stale", || {
        match client.authenticate(isolated, &session, ReadLevel::Local) {
            cluster_tests::client::ReadOutcome::Unavailable(code) if code == "node_stale" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    let outcome = client.start(isolated, "eve");
    assert!(
        matches!(&outcome, WriteOutcome::Rejected(code) if code == "no_leader"),
        "a stale node accepted a write: {outcome:?}"
    );
    scenario.cluster.heal();
    scenario.cluster.wait_all_fresh();
    scenario.wait_for_status(&[1, 2, 3], &key, 401);
    key
}

/// Follower lag is under a millisecond, so it takes many attempts to hit the window.
const ATTEMPTS: u64 = 60;

#[test]
fn api_key_changes_take_effect_immediately_on_all_nodes() {
    let cluster = TestCluster::launch("api_keys-at-once", 3);
    let root = cluster.client("test");
    let scenario = ApiKeyCluster { cluster, root };
    let path = "/v1/users/ada/sessions";
    for attempt in 0..ATTEMPTS {
        let write_node = 1 + attempt % 3;
        let read_node = 1 + (attempt + 1) % 3;
        let key = scenario.create(write_node, &format!("at once {attempt}"));
        let client = scenario.cluster.client("holder").with_key(&key.secret);
        let response = client
            .request(read_node, "GET", path, None)
            .expect("a response");
        assert_eq!(
            response.status, 200,
            "created on node {write_node}, unknown to node {read_node}: {response:?}"
        );

        let revoked = scenario
            .root
            .admin_write(
                write_node,
                "DELETE",
                &format!("/admin/v1/api-keys/{}", key.id),
                None,
            )
            .expect_applied("a key revocation");
        let position = revoked.position.expect("a write has a position");
        let response = match attempt % 2 {
            0 => client.request(
                read_node,
                "GET",
                &format!("{path}?consistency=strict"),
                None,
            ),
            _ => client.request_with(
                read_node,
                "GET",
                path,
                None,
                &[("Curfew-Position", &position)],
            ),
        };
        let response = response.expect("a response");
        assert_eq!(
            response.status, 401,
            "revoked at node {write_node}, still valid at node {read_node}: {response:?}"
        );
    }
    assert_stale_node_returns_503(&scenario);
    conditions::check_final_state(&scenario.cluster);
}

fn assert_stale_node_returns_503(scenario: &ApiKeyCluster) {
    let key = scenario.create(1, "of the others");
    (1..=3).for_each(|node| scenario.cluster.kill(node));
    scenario.cluster.start(1);
    let unknown_key_client = scenario
        .cluster
        .client("holder")
        .with_key("cfk_a-key-that-no-node-has-ever-heard-of-so-far");
    let response = wait_until("node 1 responds", || {
        unknown_key_client
            .clone()
            .without_retries()
            .request(1, "GET", "/v1/users/ada/sessions", None)
            .map_err(|error| error.to_string())
    });
    assert_eq!(
        (response.status, response.code().as_str()),
        (503, "node_stale"),
        "{response:?}"
    );
    let idempotent_write = scenario
        .root
        .clone()
        .without_retries()
        .request_with(
            1,
            "POST",
            "/v1/sessions",
            Some(&json!({"user_id": "ada"})),
            &[("Idempotency-Key", "k")],
        )
        .expect("a response");
    assert!(
        idempotent_write.status == 503
            && idempotent_write
                .text
                .contains("an earlier attempt with the same Idempotency-Key may have been applied"),
        "{idempotent_write:?}"
    );
    scenario.cluster.start(2);
    scenario.cluster.start(3);
    scenario.cluster.wait_all_fresh();
    scenario.wait_for_status(&[1, 2, 3], &key, 200);
    assert_eq!(
        unknown_key_client
            .request(1, "GET", "/v1/users/ada/sessions", None)
            .expect("a response")
            .status,
        401
    );
}

#[track_caller]
fn expect_string(value: &Value) -> String {
    value
        .as_str()
        .unwrap_or_else(|| panic!("expected a string, got {value}"))
        .to_owned()
}
