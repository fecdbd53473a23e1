//! One Raft node, with openraft's votes and memberships (`leader_id_std`).
//!
//! The model is more permissive than openraft: there is no pre-vote or lease, a learner may
//! campaign, and a removed leader keeps leading. It therefore also covers leadership transfer.

use curfew_consensus::raft::PairVote;
use curfew_model::domain::NodeId;

pub(super) const NODES_MAX: usize = 5;

/// A bitset of nodes.
pub(super) type NodeSet = u8;

/// The voters. Every other node is a learner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Membership {
    /// The same as `new`, unless the membership is joint.
    pub(super) old: NodeSet,
    pub(super) new: NodeSet,
    /// The log index that introduced this membership.
    pub(super) index: usize,
}

impl Membership {
    pub(super) fn is_joint(self) -> bool {
        self.old != self.new
    }

    fn is_quorum(self, agrees: impl Fn(usize) -> bool) -> bool {
        let nodes: NodeSet = (0..NODES_MAX)
            .filter(|id| agrees(*id))
            .map(|id| 1 << id)
            .sum();
        let is_majority = |set: NodeSet| 2 * (set & nodes).count_ones() > set.count_ones();
        is_majority(self.old) && is_majority(self.new)
    }
}

/// A log entry and the membership in effect at its index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    pub(super) term: u64,
    pub(super) membership: Membership,
}

#[derive(Clone)]
pub(super) enum Message {
    /// `last_log_id` is the term and index of the candidate's last entry.
    VoteRequest {
        vote: PairVote,
        last_log_id: (u64, usize),
    },
    VoteResponse {
        vote: PairVote,
        is_granted: bool,
    },
    /// Doubles as a heartbeat. `log` is a prefix of the leader's log.
    Append {
        vote: PairVote,
        log: Vec<Entry>,
        committed: usize,
        round: u64,
    },
    AppendResponse {
        vote: PairVote,
        matched: usize,
        round: u64,
    },
}

#[derive(Clone)]
pub(super) enum Role {
    Follower,
    Candidate { granted: NodeSet },
    Leader(Progress),
}

/// The leader's view of replication progress.
#[derive(Clone, Default)]
pub(super) struct Progress {
    /// The first entry of this leader's term.
    pub(super) first_index: usize,
    matched: [usize; NODES_MAX],
    /// The last heartbeat round that each node confirmed.
    confirmed: [u64; NODES_MAX],
}

#[derive(Clone)]
pub(super) struct Node {
    id: usize,
    /// The in-memory vote, which is saved before any Raft message is sent.
    pub(super) vote: PairVote,
    saved_vote: PairVote,
    pub(super) log: Vec<Entry>,
    pub(super) committed: usize,
    pub(super) role: Role,
}

/// Compares votes as openraft does. Candidates in the same term are unordered, and rank below that
/// term's leader.
pub(super) fn is_at_least(vote: PairVote, other: PairVote) -> bool {
    vote == other || (vote.term, vote.is_committed) > (other.term, other.is_committed)
}

impl Node {
    pub(super) fn new(id: usize, voters: NodeSet) -> Self {
        let vote = PairVote {
            term: 0,
            node: id as NodeId,
            is_committed: false,
        };
        let membership = Membership {
            old: voters,
            new: voters,
            index: 0,
        };
        Self {
            id,
            vote,
            saved_vote: vote,
            log: vec![Entry {
                term: 0,
                membership,
            }],
            committed: 0,
            role: Role::Follower,
        }
    }

    pub(super) fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    pub(super) fn membership(&self) -> Membership {
        self.log[self.log.len() - 1].membership
    }

    pub(super) fn is_membership_committed(&self) -> bool {
        self.membership().index <= self.committed
    }

    /// Whether a quorum has confirmed this node's leadership in `round` or later.
    pub(super) fn is_confirmed(&self, round: u64) -> bool {
        matches!(&self.role, Role::Leader(progress)
            if self.membership().is_quorum(|id| id == self.id || progress.confirmed[id] >= round))
    }

    /// Restarts as a follower, possibly with an older commit index. A former leader cannot resume
    /// its term.
    pub(super) fn restart(&mut self, committed: usize) {
        self.vote = self.saved_vote;
        self.vote.is_committed &= self.vote.node != self.id as NodeId;
        self.committed = committed;
        self.role = Role::Follower;
    }

    pub(super) fn campaign(&mut self) -> Message {
        let term = self.vote.term + 1;
        self.vote = PairVote {
            term,
            node: self.id as NodeId,
            is_committed: false,
        };
        self.role = Role::Candidate { granted: 0 };
        let request = Message::VoteRequest {
            vote: self.save_vote(),
            last_log_id: self.last_log_id(),
        };
        self.record_grant(self.id);
        request
    }

    /// Appends an entry on a leader.
    pub(super) fn propose(&mut self, membership: Membership) {
        let term = self.save_vote().term;
        self.log.push(Entry { term, membership });
        self.record_match(self.id, self.log.len() - 1, 0);
    }

    /// Builds an append message with the leader's log up to index `last`.
    pub(super) fn replicate(&self, last: usize, round: u64) -> Message {
        let log = self.log[..=last].to_vec();
        Message::Append {
            vote: self.vote,
            log,
            committed: self.committed.min(last),
            round,
        }
    }

    /// Handles a message and returns the response, if any.
    pub(super) fn receive(&mut self, from: usize, message: Message) -> Option<Message> {
        match message {
            Message::VoteRequest { vote, last_log_id } => {
                let is_granted = last_log_id >= self.last_log_id() && self.accept_vote(vote);
                return Some(Message::VoteResponse {
                    vote: self.save_vote(),
                    is_granted,
                });
            }
            Message::Append {
                vote,
                log,
                committed,
                round,
            } => {
                let (matched, round) = if self.accept_vote(vote) {
                    (self.append(log, committed), round)
                } else {
                    (0, 0)
                };
                return Some(Message::AppendResponse {
                    vote: self.save_vote(),
                    matched,
                    round,
                });
            }
            Message::VoteResponse {
                vote,
                is_granted: true,
            } if vote == self.vote => {
                self.record_grant(from);
            }
            Message::VoteResponse { vote, .. } => {
                self.accept_vote(PairVote {
                    is_committed: false,
                    ..vote
                });
            }
            Message::AppendResponse {
                vote,
                matched,
                round,
            } if vote == self.vote => {
                self.record_match(from, matched, round);
            }
            Message::AppendResponse { vote, .. } if self.is_leader() => {
                self.accept_vote(vote);
            }
            Message::AppendResponse { .. } => {}
        }
        None
    }

    fn last_log_id(&self) -> (u64, usize) {
        let index = self.log.len() - 1;
        (self.log[index].term, index)
    }

    fn save_vote(&mut self) -> PairVote {
        self.saved_vote = self.vote;
        self.vote
    }

    fn accept_vote(&mut self, vote: PairVote) -> bool {
        let is_accepted = is_at_least(vote, self.vote);
        if is_accepted && vote != self.vote {
            self.vote = vote;
            self.role = Role::Follower;
        }
        is_accepted
    }

    /// Returns the last index at which this log matches the leader's.
    fn append(&mut self, log: Vec<Entry>, committed: usize) -> usize {
        let last = log.len() - 1;
        if self.log.get(last) != log.last() {
            self.log = log;
        }
        self.committed = self.committed.max(committed);
        last
    }

    fn record_grant(&mut self, from: usize) {
        let membership = self.membership();
        let Role::Candidate { granted } = &mut self.role else {
            return;
        };
        *granted |= 1 << from;
        if membership.is_quorum(|id| *granted & (1 << id) != 0) {
            self.vote.is_committed = true;
            self.role = Role::Leader(Progress {
                first_index: self.log.len(),
                ..Progress::default()
            });
            self.propose(membership);
        }
    }

    fn record_match(&mut self, from: usize, matched: usize, round: u64) {
        let membership = self.membership();
        let Role::Leader(progress) = &mut self.role else {
            return;
        };
        progress.matched[from] = progress.matched[from].max(matched);
        progress.confirmed[from] = progress.confirmed[from].max(round);
        // A leader directly commits only entries from its own term.
        let quorum_index = (progress.first_index.max(self.committed)..self.log.len())
            .rfind(|index| membership.is_quorum(|id| progress.matched[id] >= *index));
        self.committed = quorum_index.unwrap_or(self.committed);
    }
}
