//! Establishes a read index without a round of heartbeats (G2, G3).
//!
//! With three voters, a follower and the leader form a majority. If neither has seen a later vote
//! since the read began, no later leader can have acknowledged a write before the read. The
//! follower therefore reads its vote after the read begins and sends it with its request.
//! `verifier/docs/freshness.md` contains the proof, and `cluster-tests/lease` runs this function in
//! a model of Raft.

use curfew_model::domain::{LogIndex, NodeId};
use std::collections::BTreeSet;

/// A node's Raft vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PairVote {
    pub term: u64,
    /// The candidate voted for.
    pub node: NodeId,
    /// Whether a majority has elected the candidate.
    pub is_committed: bool,
}

/// The state of the presumed leader. All fields must be read atomically.
#[derive(Clone, Copy, Debug)]
pub struct PairLeaderState<'a> {
    /// The vote that elected this node, or `None` if it is not the leader.
    pub leader_vote: Option<PairVote>,
    pub committed_term: u64,
    pub committed_index: LogIndex,
    /// Whether the latest membership in the log is committed.
    pub is_membership_committed: bool,
    /// The voters of the latest membership. A joint configuration has two sets.
    pub voters: &'a [BTreeSet<NodeId>],
}

impl PairLeaderState<'_> {
    /// Returns the read index for a follower that held `vote` after its read began, or `None` if
    /// the leader must fall back to a round of heartbeats.
    pub fn read_index(&self, follower: NodeId, vote: PairVote) -> Option<LogIndex> {
        let [voters] = self.voters else {
            return None;
        };
        let pair = voters
            .iter()
            .filter(|id| [follower, vote.node].contains(id));
        let is_proven = self.leader_vote == Some(vote)
            && self.committed_term == vote.term
            && self.is_membership_committed
            && pair.count() * 2 > voters.len();
        is_proven.then_some(self.committed_index)
    }
}
