//! G3: any node accepts an acknowledgment and responds with the clock of the node serving the
//! stream.
//!
//! 1. A verifier follows the feed on node 1 and receives a revocation.
//! 2. It acknowledges the revocation on each node with a different nonce. Every response contains
//!    node 1's `boot` and that nonce.
//! 3. Every node rejects an acknowledgment for an index that was never sent, and reports an unknown
//!    subscriber as not found.

use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions;
use serde_json::json;

#[test]
fn any_node_accepts_an_acknowledgment() {
    let cluster = TestCluster::launch("ack_on_any_node", 3);
    let client = cluster.client("test");
    let verifier = cluster.subscribe(1, None, "ack=1&stale=fail_closed");
    let hello = verifier.wait("hello", |received| {
        received
            .iter()
            .find(|event| event.event == "hello")
            .map(|event| event.json())
    });
    let session = client.start_with_retry(2, "ada");
    let revoked = client.revoke_with_retry(3, &session);
    verifier.wait_index(revoked.index);

    let ack = |node: u64, subscriber: &serde_json::Value, index: u64| {
        let body = json!({"subscriber": subscriber, "index": index, "nonce": format!("n{node}")});
        client
            .request(node, "POST", "/v1/revocations/ack", Some(&body))
            .unwrap_or_else(|e| panic!("node {node} did not respond: {e}"))
    };
    for node in 1..=3 {
        let response = ack(node, &hello["subscriber"], revoked.index);
        assert_eq!(response.status, 200, "node {node}: {response:?}");
        assert_eq!(
            response.body["boot"], hello["boot"],
            "the anchor at node {node} is another node's clock"
        );
        assert_eq!(response.body["nonce"], json!(format!("n{node}")));
        assert_eq!(
            ack(node, &hello["subscriber"], 1_000_000).status,
            400,
            "node {node}"
        );
        for unknown_id in ["1-nobody", "2-nobody", "9-nobody", "nobody"] {
            assert_eq!(
                ack(node, &json!(unknown_id), revoked.index).status,
                404,
                "{unknown_id} at node {node}"
            );
        }
    }
    conditions::check_final_state(&cluster);
}
