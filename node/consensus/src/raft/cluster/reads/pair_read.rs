//! A read index without a round of heartbeats (G2, G3).
//!
//! With three voters, a follower and the leader form a majority. If neither has seen a later vote
//! since the read began, no later leader can have acknowledged a write before the read. The
//! follower therefore reads its vote after the read begins and sends it with its request.
//! `verifier/docs/freshness.md` contains the proof, and `cluster-tests/lease` runs this function in
//! a model of Raft.

use curfew_model::domain::{LogIndex, NodeId};
use std::collections::BTreeSet;

/// A node's whole vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PairVote {
    /// The term.
    pub term: u64,
    /// The node that the vote is for.
    pub node: NodeId,
    /// Whether a majority has elected that node.
    pub is_committed: bool,
}

/// The state of the node that a follower takes for the leader. All of it must be from one moment.
#[derive(Clone, Copy, Debug)]
pub struct PairLeader<'a> {
    /// The vote under which it leads; `None` if it does not lead.
    pub leads_under: Option<PairVote>,
    /// The term of its last committed entry.
    pub committed_term: u64,
    /// The index of that entry.
    pub committed_index: LogIndex,
    /// Whether the last membership in its log is committed.
    pub is_membership_committed: bool,
    /// The voters of that membership: two sets if it is joint.
    pub voters: &'a [BTreeSet<NodeId>],
}

impl PairLeader<'_> {
    /// The read index for a follower that had `vote` after its read began. `None` if the two do not
    /// prove one; then a majority must confirm the leader.
    #[must_use]
    pub fn read_index(&self, follower: NodeId, vote: PairVote) -> Option<LogIndex> {
        let [voters] = self.voters else {
            return None;
        };
        let pair = voters
            .iter()
            .filter(|id| [follower, vote.node].contains(id));
        let is_proven = self.leads_under == Some(vote)
            && self.committed_term == vote.term
            && self.is_membership_committed
            && pair.count() * 2 > voters.len();
        is_proven.then_some(self.committed_index)
    }
}
