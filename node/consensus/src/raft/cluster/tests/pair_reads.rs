//! Tests for the vote that a follower sends with a strict read.

use crate::raft::engine::types::to_raft_vote;
use crate::raft::testing::{NodeOptions, TestNode};
use curfew_store::Vote;
use openraft::raft::AppendEntriesRequest;

/// Otherwise, a deposed leader could serve a read that misses the later leader's writes (G2).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_reports_a_later_vote_as_soon_as_it_acknowledges_that_leader() {
    let leader = TestNode::start_single(NodeOptions::new(1)).await;
    let follower = TestNode::start_joining(NodeOptions::new(2), &leader).await;
    leader.add_learner(&follower).await;
    leader.cluster.shutdown().await.expect("the leader stops");
    let local = follower.cluster.local();
    for term in 1_000..1_020 {
        let vote = Vote {
            term,
            node: 1,
            committed: true,
        };
        let request = AppendEntriesRequest {
            vote: to_raft_vote(vote),
            prev_log_id: None,
            entries: vec![],
            leader_commit: None,
        };
        let response = local.raft().unwrap().append_entries(request).await;
        response.unwrap().expect("the append is accepted");
        assert_eq!(local.reliable_vote(), Some(vote));
    }
}
