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
use cluster_tests::facts::{self, wait_until};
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
            match self.root.admin(node, method, path, Some(body)) {
                WriteOutcome::Done(answer) => Ok(answer.body),
                other => Err(format!("{other:?}")),
            }
        })
    }

    #[track_caller]
    fn make(&self, node: u64, name: &str) -> IssuedApiKey {
        let scopes = ["sessions:read", "sessions:write", "revocations:read"];
        let made = self.write(
            node,
            "POST",
            "/admin/v1/api-keys",
            &json!({"name": name, "scopes": scopes}),
        );
        IssuedApiKey {
            id: text(&made["api_key"]["id"]),
            secret: text(&made["key"]),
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
            secret: text(&rotated["key"]),
        }
    }

    #[track_caller]
    fn revoke(&self, node: u64, key: &IssuedApiKey) {
        let path = format!("/admin/v1/api-keys/{}", key.id);
        self.root
            .admin(node, "DELETE", &path, None)
            .done("a revocation of a key");
    }

    /// Waits until each of `nodes` responds with `status` to a request that uses `key`.
    #[track_caller]
    fn all_say(&self, nodes: &[u64], key: &IssuedApiKey, status: u16) {
        let client = self.cluster.client("holder").with_key(&key.secret);
        for node in nodes {
            wait_until(&format!("node {node} answers {status}"), || {
                match client.ask(*node, "GET", "/v1/users/ada/sessions", None) {
                    Ok(answer) if answer.status == status => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            });
        }
    }
}

#[test]
fn every_node_knows_the_same_api_keys() {
    let cluster = TestCluster::planned(
        ClusterPlan::new("api_keys", 3)
            .spares(1)
            .settings(crate::SHORT_LOG),
    );
    cluster.start_all();
    cluster.all_fresh();
    let root = cluster.client("test");
    let scenario = ApiKeyCluster { cluster, root };
    let (first, second, third) = rotated_under_a_leader_kill(&scenario);
    let streaming = revoked_with_streams(&scenario);
    let missed = revoked_behind_the_back_of_a_node(&scenario);

    (1..=3).for_each(|node| scenario.cluster.kill(node));
    scenario.cluster.start_all();
    let leader = scenario.cluster.all_fresh();
    crate::snapshot_and_purge(&scenario.cluster, &[1, 2, 3]);
    scenario.cluster.start(4);
    cluster_tests::facts::add_member(&scenario.cluster, leader, 4);
    scenario.cluster.fresh(&[1, 2, 3, 4]);
    for (key, status) in [
        (&first, 401),
        (&second, 401),
        (&third, 200),
        (&streaming, 401),
        (&missed, 401),
    ] {
        scenario.all_say(&[1, 2, 3, 4], key, status);
    }
    facts::check_final_state(&scenario.cluster);
}

fn rotated_under_a_leader_kill(
    scenario: &ApiKeyCluster,
) -> (IssuedApiKey, IssuedApiKey, IssuedApiKey) {
    let first = scenario.make(scenario.cluster.a_follower(), "app");
    scenario.all_say(&[1, 2, 3], &first, 200);
    let second = scenario.rotate(scenario.cluster.a_follower(), &first, 3_600);
    scenario.all_say(&[1, 2, 3], &first, 200);
    scenario.all_say(&[1, 2, 3], &second, 200);

    let killed = scenario.cluster.wait_leader();
    scenario.cluster.kill(killed);
    let rest: Vec<u64> = (1..=3).filter(|node| *node != killed).collect();
    scenario.cluster.fresh(&rest);
    scenario.all_say(&rest, &first, 200);
    scenario.all_say(&rest, &second, 200);
    let third = scenario.rotate(rest[0], &second, 0);
    scenario.cluster.start(killed);
    scenario.cluster.all_fresh();
    for (key, status) in [(&first, 401), (&second, 401), (&third, 200)] {
        scenario.all_say(&[1, 2, 3], key, status);
    }
    (first, second, third)
}

fn revoked_with_streams(scenario: &ApiKeyCluster) -> IssuedApiKey {
    let key = scenario.make(1, "streams");
    scenario.all_say(&[1, 2, 3], &key, 200);
    let streams: Vec<_> = (1..=3)
        .map(|node| scenario.cluster.follow_with_key(node, &key.secret))
        .collect();
    for stream in &streams {
        stream.wait("a heartbeat", |received| {
            received
                .iter()
                .any(|it| it.event == "heartbeat")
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
    scenario.all_say(&[1, 2, 3], &key, 401);
    key
}

fn revoked_behind_the_back_of_a_node(scenario: &ApiKeyCluster) -> IssuedApiKey {
    let lonely = scenario.cluster.a_follower();
    let other = (1..=3).find(|node| *node != lonely).expect("another node");
    let key = scenario.make(other, "missed");
    scenario.all_say(&[1, 2, 3], &key, 200);
    let holder = scenario
        .cluster
        .client("holder")
        .with_key(&key.secret)
        .without_retries();
    let session = holder.start_with_retry(lonely, "ada");

    scenario.cluster.cut_off(lonely);
    wait_until("the key is revoked", || {
        let path = format!("/admin/v1/api-keys/{}", key.id);
        scenario
            .root
            .admin(other, "DELETE", &path, None)
            .ok()
            .map(drop)
            .ok_or_else(|| "not yet".to_owned())
    });
    wait_until("the lonely node is stale", || {
        match holder.authenticate(lonely, &session, ReadLevel::Local) {
            cluster_tests::client::ReadOutcome::NotNow(code) if code == "node_stale" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    let asked = holder.start(lonely, "eve");
    assert!(
        matches!(&asked, WriteOutcome::Refused(code) if code == "no_leader"),
        "a node that may have missed the end of a key wrote: {asked:?}"
    );
    scenario.cluster.heal();
    scenario.cluster.all_fresh();
    scenario.all_say(&[1, 2, 3], &key, 401);
    key
}

/// Follower lag is under a millisecond, so it takes many attempts to hit the window.
const TRIES: u64 = 60;

#[test]
fn changes_of_api_keys_count_everywhere_at_once() {
    let cluster = TestCluster::formed("api_keys-at-once", 3);
    let root = cluster.client("test");
    let scenario = ApiKeyCluster { cluster, root };
    let path = "/v1/users/ada/sessions";
    for at in 0..TRIES {
        let (made_by, asked) = (1 + at % 3, 1 + (at + 1) % 3);
        let key = scenario.make(made_by, &format!("at once {at}"));
        let holder = scenario.cluster.client("holder").with_key(&key.secret);
        let new = holder.ask(asked, "GET", path, None).expect("an answer");
        assert_eq!(
            new.status, 200,
            "made at node {made_by}, unknown to node {asked}: {new:?}"
        );

        let revoked = scenario
            .root
            .admin(
                made_by,
                "DELETE",
                &format!("/admin/v1/api-keys/{}", key.id),
                None,
            )
            .done("a revocation of a key");
        let position = revoked.position.expect("a write says where it stands");
        let ended = match at % 2 {
            0 => holder.ask(asked, "GET", &format!("{path}?consistency=strict"), None),
            _ => holder.ask_with(asked, "GET", path, None, &[("Curfew-Position", &position)]),
        };
        let ended = ended.expect("an answer");
        assert_eq!(
            ended.status, 401,
            "revoked at node {made_by}, good at node {asked}: {ended:?}"
        );
    }
    who_cannot_know_says_so(&scenario);
    facts::check_final_state(&scenario.cluster);
}

fn who_cannot_know_says_so(scenario: &ApiKeyCluster) {
    let key = scenario.make(1, "of the others");
    (1..=3).for_each(|node| scenario.cluster.kill(node));
    scenario.cluster.start(1);
    let unknown = scenario
        .cluster
        .client("holder")
        .with_key("cfk_a-key-that-no-node-has-ever-heard-of-so-far");
    let answer = wait_until("an answer of the lonely node", || {
        unknown
            .clone()
            .without_retries()
            .ask(1, "GET", "/v1/users/ada/sessions", None)
            .map_err(|error| error.to_string())
    });
    assert_eq!(
        (answer.status, answer.code().as_str()),
        (503, "node_stale"),
        "{answer:?}"
    );
    let keyed = scenario
        .root
        .clone()
        .without_retries()
        .ask_with(
            1,
            "POST",
            "/v1/sessions",
            Some(&json!({"user_id": "ada"})),
            &[("Idempotency-Key", "k")],
        )
        .expect("an answer");
    assert!(
        keyed.status == 503
            && keyed
                .text
                .contains("an earlier attempt with the same Idempotency-Key may have been applied"),
        "{keyed:?}"
    );
    scenario.cluster.start(2);
    scenario.cluster.start(3);
    scenario.cluster.all_fresh();
    scenario.all_say(&[1, 2, 3], &key, 200);
    assert_eq!(
        unknown
            .ask(1, "GET", "/v1/users/ada/sessions", None)
            .expect("an answer")
            .status,
        401
    );
}

#[track_caller]
fn text(value: &Value) -> String {
    value
        .as_str()
        .unwrap_or_else(|| panic!("a text was expected, not {value}"))
        .to_owned()
}
