//! The cluster secret is changed on three nodes with rolling restarts, and no valid request is
//! rejected in the process.
//!
//! 1. Clients create, authenticate, and revoke sessions on all nodes. One session is refreshed
//!    continuously using its first JWT.
//! 2. Nodes 1 and 2 restart with both secrets. Node 1 lists the new secret first and refuses to
//!    rewrap the keys, reporting that node 3 lacks that secret. Node 2 lists the old secret first,
//!    so a rewrap there changes nothing: the keys are already wrapped with it.
//! 3. All nodes have both secrets, with the new one first. A key generated now is still wrapped
//!    with the old secret. Node 3 stops.
//! 4. The signing keys are rewrapped. Nodes 1 and 2 restart with only the new secret.
//! 5. Node 3 starts with only the new secret, unaware of the rewrap. It is admitted, catches up,
//!    and decrypts the keys.

use cluster_tests::client::{ReadLevel, ReadOutcome, RecordingClient, StartedSession};
use cluster_tests::cluster::{ClusterPlan, INITIAL_SECRET, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::load;
use cluster_tests::rng::Rng;
use serde_json::{Value, json};

const OLD_SECRET: &str = INITIAL_SECRET;
const NEW_SECRET: &str = "another-cluster-secret-0123456789abcdef0123456789abcdef";
const UNKNOWN_SECRET: &str = "a-secret-of-nobody-here-0123456789abcdef0123456789abcdef";
const REWRAP_PATH: &str = "/admin/v1/secrets/rewrap";

#[test]
fn secret_rotation_rejects_no_valid_request() {
    let rng = Rng::from_env("another_secret");
    let cluster = TestCluster::launch_with(ClusterPlan::new("another_secret", 3).redis(&[]));
    let client = cluster.client("test");
    let session = client.start_with_retry(1, "held-throughout");
    load::with_clients(&cluster, &rng, 2, &[1, 2, 3], || {
        restart_with_secrets(&cluster, 1, &[NEW_SECRET, OLD_SECRET]);
        restart_with_secrets(&cluster, 2, &[OLD_SECRET, NEW_SECRET]);
        assert_jwt_accepted_everywhere(&cluster, &client, &session);
        let rejection = client
            .admin_request(1, "POST", REWRAP_PATH, Some(&json!({})))
            .expect("a response");
        assert_eq!(
            (rejection.status, rejection.code().as_str()),
            (409, "cluster_secret_lacking"),
            "{rejection:?}"
        );
        let detail = rejection.body["detail"].as_str().expect("a detail");
        assert!(
            detail.contains("node 3 has not announced") && !detail.contains("node 2"),
            "{detail}"
        );
        let no_op = client
            .admin_write(2, "POST", REWRAP_PATH, Some(&json!({})))
            .expect_applied("a no-op rewrap");
        assert_eq!(no_op.body["rewrapped"], json!([]), "{no_op:?}");

        restart_with_secrets(&cluster, 3, &[NEW_SECRET, OLD_SECRET]);
        restart_with_secrets(&cluster, 2, &[NEW_SECRET, OLD_SECRET]);
        client
            .admin_write(
                2,
                "POST",
                "/admin/v1/keys/rotate",
                Some(&json!({"force": true})),
            )
            .expect_applied("a rotation");
        assert_jwt_accepted_everywhere(&cluster, &client, &session);
        let secret_ids = cluster
            .status(1)
            .and_then(|status| status.members[0].secret_ids.clone())
            .expect("the secrets of a node");
        let [new, old] = secret_ids.as_slice() else {
            panic!("two secrets: {secret_ids:?}")
        };

        cluster.terminate(3);
        cluster.wait_fresh(&[1, 2]);
        let response = client
            .admin_write(1, "POST", REWRAP_PATH, Some(&json!({})))
            .expect_applied("a rewrap");
        assert_eq!(
            (
                &response.body["secret_id"],
                response.body["rewrapped"].as_array().map(Vec::len)
            ),
            (&json!(new), Some(2)),
            "{response:?}"
        );
        assert!(
            response.body["members"]
                .as_array()
                .is_some_and(|members| members
                    .iter()
                    .all(|member| member["secret_ids"][1] == *old)),
            "{response:?}"
        );
        assert_jwt_accepted_everywhere(&cluster, &client, &session);

        // Only two of three nodes are running, so each restart briefly loses quorum. Requests then
        // get a 503, which is not a rejection.
        for node in [1, 2] {
            cluster.terminate(node);
            cluster.set_secrets(node, &[NEW_SECRET]);
            cluster.start(node);
            cluster.wait_fresh(&[1, 2]);
        }
        cluster.set_secrets(3, &[NEW_SECRET]);
        cluster.start(3);
        cluster.wait_all_fresh();
        assert_jwt_accepted_everywhere(&cluster, &client, &session);
        for node in 1..=3 {
            let status = cluster.status(node).expect("a status");
            assert!(
                status
                    .members
                    .iter()
                    .all(|member| member.secret_ids.as_deref() == Some(std::slice::from_ref(new))),
                "{status:?}"
            );
        }
    });
    conditions::check_final_state(&cluster);
}

fn restart_with_secrets(cluster: &TestCluster, node: u64, secrets: &[&str]) {
    cluster.terminate(node);
    cluster.set_secrets(node, secrets);
    cluster.start(node);
    cluster.wait_all_fresh();
}

#[track_caller]
fn assert_jwt_accepted_everywhere(
    cluster: &TestCluster,
    client: &RecordingClient,
    session: &StartedSession,
) {
    cluster
        .running()
        .into_iter()
        .for_each(|node| wait_for_jwt_accepted(client, node, session));
}

/// Waits until `node` accepts the session's original JWT. Retries on 503 and panics on a rejection.
#[track_caller]
fn wait_for_jwt_accepted(client: &RecordingClient, node: u64, session: &StartedSession) {
    wait_until(
        &format!("node {node} refreshes the session"),
        || match client.authenticate_jwt(node, session, ReadLevel::Strict) {
            ReadOutcome::Active(_) => Ok(()),
            ReadOutcome::Rejected(code) => panic!("node {node} rejected a valid JWT: {code}"),
            other => Err(format!("{other:?}")),
        },
    );
}

/// 1. Node 3 restarts with a secret that no other node has, and later with only the new secret,
///    before the keys are rewrapped.
/// 2. It is rejected both times. Both sides log the reason, and node 3 also reports it in `/readyz`
///    and `waiting_for`. The other two nodes keep serving.
/// 3. With the correct secrets, node 3 is admitted again.
#[test]
fn node_with_wrong_secret_is_rejected_and_reports_why() {
    let cluster = TestCluster::launch("another_secret-wrong", 3);
    let client = cluster.client("test");
    let session = client.start_with_retry(1, "ada");
    for node in 1..=3 {
        restart_with_secrets(&cluster, node, &[OLD_SECRET, NEW_SECRET]);
    }
    for (secrets, leader_reason, node_reason) in [
        (
            &[UNKNOWN_SECRET][..],
            "node 3 and this node have no cluster secret in common",
            "and this node have no cluster secret in common",
        ),
        (
            &[NEW_SECRET],
            "node 3 lacks cluster secret",
            "node 3 lacks cluster secret",
        ),
    ] {
        cluster.terminate(3);
        cluster.set_secrets(3, secrets);
        cluster.start(3);
        let leader = wait_until("the others have a leader", || {
            cluster.leader_among(&[1, 2]).ok_or_else(String::new)
        });
        wait_until("node 3 reports why it was rejected", || {
            let ready = cluster.readyz(3).ok_or("no response")?;
            let peers =
                failed_condition_detail(&ready.body, "peers").ok_or_else(|| ready.text.clone())?;
            let waiting_for = cluster
                .status(3)
                .and_then(|status| status.waiting_for)
                .unwrap_or_default();
            let is_reported = ready.status == 503
                && peers.contains(node_reason)
                && waiting_for.contains(node_reason);
            if is_reported {
                Ok(())
            } else {
                Err(format!("{peers}; waiting for: {waiting_for}"))
            }
        });
        wait_until("both sides have logged the reason", || {
            let leader_log = cluster.log(leader);
            let node_log = cluster.log(3);
            if leader_log.contains(leader_reason) && node_log.contains(node_reason) {
                Ok(())
            } else {
                Err(format!("{leader_log}\n---\n{node_log}"))
            }
        });
        wait_for_jwt_accepted(&client, leader, &session);
        restart_with_secrets(&cluster, 3, &[OLD_SECRET, NEW_SECRET]);
        wait_for_jwt_accepted(&client, 3, &session);
    }
    conditions::check_final_state(&cluster);
}

/// Returns the detail of the named `/readyz?verbose` condition if it is failing.
fn failed_condition_detail(body: &Value, name: &str) -> Option<String> {
    let conditions = body["conditions"].as_array()?;
    let condition = conditions
        .iter()
        .find(|condition| condition["name"] == name && condition["ok"] == false)?;
    condition["detail"].as_str().map(str::to_owned)
}
