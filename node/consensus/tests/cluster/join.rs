//! The errors that a node reports when it cannot join a cluster.

use crate::testing::{Plan, TestNode, invitation, new_node};
use curfew_consensus::raft::{InvitationCode, NewNode, join};
use curfew_model::domain::ClusterId;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_is_told_why_it_cannot_join() {
    let member = TestNode::alone(Plan::new(1)).await;
    let code = invitation(&member, 9).await;
    let refused = async |code: &InvitationCode, node: NewNode, listener| {
        join(code, &node, listener)
            .await
            .err()
            .expect("refused")
            .to_string()
    };
    let (node, listener) = new_node();
    let nowhere = NewNode {
        peer: "127.0.0.1:1".to_owned(),
        ..node
    };
    let refusal = refused(&code, nowhere, listener).await;
    assert!(
        refusal.contains("cannot reach the new node at 127.0.0.1:1") && refusal.contains("port 1 "),
        "{refusal}"
    );
    let (node, listener) = new_node();
    let foreign = InvitationCode {
        cluster: ClusterId(7),
        ..code.clone()
    };
    assert!(
        refused(&foreign, node, listener)
            .await
            .contains("the invitation is from cluster 00000007")
    );
    let (node, listener) = new_node();
    let forged = InvitationCode {
        secret: [0; 32],
        ..code
    };
    assert!(
        refused(&forged, node, listener)
            .await
            .contains("does not know the invitation")
    );
    assert_eq!(member.cluster.status().await.members.len(), 1);
}
