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
use cluster_tests::cluster::{ClusterPlan, FIRST_SECRET, TestCluster};
use cluster_tests::facts::{self, wait_until};
use cluster_tests::load;
use cluster_tests::rng::Rng;
use serde_json::{Value, json};

const OLD: &str = FIRST_SECRET;
const NEW: &str = "another-cluster-secret-0123456789abcdef0123456789abcdef";
const NOBODYS: &str = "a-secret-of-nobody-here-0123456789abcdef0123456789abcdef";
const REWRAP: &str = "/admin/v1/secrets/rewrap";

#[test]
fn secret_changes_without_a_refused_request() {
    let rng = Rng::of_this_run("another_secret");
    let cluster = TestCluster::formed_as(ClusterPlan::new("another_secret", 3).redis(&[]));
    let client = cluster.client("test");
    let session = client.start_with_retry(1, "held-throughout");
    load::with_clients(&cluster, &rng, 2, &[1, 2, 3], || {
        restart(&cluster, 1, &[NEW, OLD]);
        restart(&cluster, 2, &[OLD, NEW]);
        refreshed(&cluster, &client, &session);
        let refused = client
            .ask_admin(1, "POST", REWRAP, Some(&json!({})))
            .expect("an answer");
        assert_eq!(
            (refused.status, refused.code().as_str()),
            (409, "cluster_secret_lacking"),
            "{refused:?}"
        );
        let detail = refused.body["detail"].as_str().expect("a detail");
        assert!(
            detail.contains("node 3 has not announced") && !detail.contains("node 2"),
            "{detail}"
        );
        let nothing = client
            .admin(2, "POST", REWRAP, Some(&json!({})))
            .done("a rewrap of what is there already");
        assert_eq!(nothing.body["rewrapped"], json!([]), "{nothing:?}");

        restart(&cluster, 3, &[NEW, OLD]);
        restart(&cluster, 2, &[NEW, OLD]);
        client
            .admin(
                2,
                "POST",
                "/admin/v1/keys/rotate",
                Some(&json!({"force": true})),
            )
            .done("a rotation");
        refreshed(&cluster, &client, &session);
        let held = cluster
            .status(1)
            .and_then(|it| it.members[0].secret_ids.clone())
            .expect("the secrets of a node");
        let [new, old] = held.as_slice() else {
            panic!("two secrets: {held:?}")
        };

        cluster.terminate(3);
        cluster.fresh(&[1, 2]);
        let done = client
            .admin(1, "POST", REWRAP, Some(&json!({})))
            .done("a rewrap");
        assert_eq!(
            (
                &done.body["secret_id"],
                done.body["rewrapped"].as_array().map(Vec::len)
            ),
            (&json!(new), Some(2)),
            "{done:?}"
        );
        assert!(
            done.body["members"]
                .as_array()
                .is_some_and(|it| it.iter().all(|it| it["secret_ids"][1] == *old)),
            "{done:?}"
        );
        refreshed(&cluster, &client, &session);

        // Only two of three nodes are running, so each restart briefly loses quorum. Requests then
        // get a 503, which is not a rejection.
        for node in [1, 2] {
            cluster.terminate(node);
            cluster.give_secrets(node, &[NEW]);
            cluster.start(node);
            cluster.fresh(&[1, 2]);
        }
        cluster.give_secrets(3, &[NEW]);
        cluster.start(3);
        cluster.all_fresh();
        refreshed(&cluster, &client, &session);
        for node in 1..=3 {
            let status = cluster.status(node).expect("a status");
            assert!(
                status
                    .members
                    .iter()
                    .all(|it| it.secret_ids.as_deref() == Some(std::slice::from_ref(new))),
                "{status:?}"
            );
        }
    });
    facts::check_final_state(&cluster);
}

fn restart(cluster: &TestCluster, node: u64, secrets: &[&str]) {
    cluster.terminate(node);
    cluster.give_secrets(node, secrets);
    cluster.start(node);
    cluster.all_fresh();
}

#[track_caller]
fn refreshed(cluster: &TestCluster, client: &RecordingClient, session: &StartedSession) {
    cluster
        .running()
        .into_iter()
        .for_each(|node| accepted(client, node, session));
}

/// Waits until `node` accepts the session's original JWT. Retries on 503 and panics on a rejection.
#[track_caller]
fn accepted(client: &RecordingClient, node: u64, session: &StartedSession) {
    wait_until(
        &format!("node {node} refreshes the session"),
        || match client.authenticate_jwt(node, session, ReadLevel::Strict) {
            ReadOutcome::Active(_) => Ok(()),
            ReadOutcome::No(code) => panic!("node {node} refused a good JWT: {code}"),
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
fn wrong_secret_is_refused_with_its_reason() {
    let cluster = TestCluster::formed("another_secret-wrong", 3);
    let client = cluster.client("test");
    let session = client.start_with_retry(1, "ada");
    for node in 1..=3 {
        restart(&cluster, node, &[OLD, NEW]);
    }
    for (secrets, reason_there, reason_here) in [
        (
            &[NOBODYS][..],
            "node 3 and this node have no cluster secret in common",
            "and this node have no cluster secret in common",
        ),
        (
            &[NEW],
            "node 3 lacks cluster secret",
            "node 3 lacks cluster secret",
        ),
    ] {
        cluster.terminate(3);
        cluster.give_secrets(3, secrets);
        cluster.start(3);
        let leader = wait_until("the others have a leader", || {
            cluster.leader_among(&[1, 2]).ok_or_else(String::new)
        });
        wait_until("node 3 says why it is refused", || {
            let ready = cluster.readyz(3).ok_or("no answer")?;
            let peers = condition(&ready.body, "peers").ok_or_else(|| ready.text.clone())?;
            let waiting_for = cluster
                .status(3)
                .and_then(|it| it.waiting_for)
                .unwrap_or_default();
            let said = ready.status == 503
                && peers.contains(reason_here)
                && waiting_for.contains(reason_here);
            if said {
                Ok(())
            } else {
                Err(format!("{peers}; it waits for: {waiting_for}"))
            }
        });
        wait_until("both sides have said it in their logs", || {
            let (there, here) = (cluster.log(leader), cluster.log(3));
            if there.contains(reason_there) && here.contains(reason_here) {
                Ok(())
            } else {
                Err(format!("{there}\n---\n{here}"))
            }
        });
        accepted(&client, leader, &session);
        restart(&cluster, 3, &[OLD, NEW]);
        accepted(&client, 3, &session);
    }
    facts::check_final_state(&cluster);
}

/// Returns the detail of the named `/readyz?verbose` condition if it is failing.
fn condition(body: &Value, name: &str) -> Option<String> {
    let conditions = body["conditions"].as_array()?;
    let found = conditions
        .iter()
        .find(|it| it["name"] == name && it["ok"] == false)?;
    found["detail"].as_str().map(str::to_owned)
}
