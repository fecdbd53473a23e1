//! The errors that a node reports when it cannot join a cluster.

use crate::testing::{NodeOptions, TestNode, create_invitation, new_node};
use curfew_consensus::raft::{InvitationCode, NewNode, join};
use curfew_model::domain::ClusterId;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_errors_explain_the_cause() {
    let member = TestNode::start_single(NodeOptions::new(1)).await;
    let code = create_invitation(&member, 9).await;
    let join_error = async |code: &InvitationCode, node: NewNode, listener| {
        join(code, &node, listener)
            .await
            .err()
            .expect("an error")
            .to_string()
    };
    let (node, listener) = new_node();
    let unreachable = NewNode {
        peer: "127.0.0.1:1".to_owned(),
        ..node
    };
    let error = join_error(&code, unreachable, listener).await;
    assert!(
        error.contains("cannot reach the new node at 127.0.0.1:1") && error.contains("port 1 "),
        "{error}"
    );
    let (node, listener) = new_node();
    let foreign = InvitationCode {
        cluster: ClusterId(7),
        ..code.clone()
    };
    assert!(
        join_error(&foreign, node, listener)
            .await
            .contains("the invitation is from cluster 00000007")
    );
    let (node, listener) = new_node();
    let forged = InvitationCode {
        secret: [0; 32],
        ..code
    };
    assert!(
        join_error(&forged, node, listener)
            .await
            .contains("does not know the invitation")
    );
    assert_eq!(member.cluster.status().await.members.len(), 1);
}
