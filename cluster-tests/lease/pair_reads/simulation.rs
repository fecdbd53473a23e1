//! Runs reads against three to five nodes on a network that delays, reorders, and drops messages.

use super::SafetyCheck;
use super::raft::{Entry, Membership, Message, NODES_MAX, Node, NodeSet, Role, is_at_least};
use crate::random::Rng;
use curfew_consensus::raft::{PairLeaderState, PairVote};
use curfew_model::domain::{LogIndex, NodeId};
use std::collections::BTreeSet;

const STEPS: usize = 500;

#[derive(Default, Debug)]
pub(super) struct ReadCounts {
    pub(super) pair_reads: u64,
    /// Pair reads served after a newer leader was elected.
    pub(super) deposed_leader_reads: u64,
    /// Pair reads served while the membership was joint or uncommitted.
    pub(super) reconfiguration_reads: u64,
    pub(super) round_reads: u64,
    /// The number of leaders that committed an entry.
    pub(super) leaders: u64,
    /// The number of committed membership changes.
    pub(super) memberships: u64,
}

enum Packet {
    Raft(Message),
    /// `required_index` is the commit index when the read began. Only the checker uses it.
    Read {
        vote: Option<PairVote>,
        required_index: usize,
    },
}

/// A read waiting for a heartbeat round.
struct PendingRead {
    vote: PairVote,
    round: u64,
    index: usize,
    required_index: usize,
}

struct Machine {
    node: Node,
    /// A lagging copy of the node's state.
    metrics: Node,
    /// The state that a disk rollback restores.
    backup: Node,
    /// A rolled-back node still issues reads, but doesn't participate in Raft.
    is_rolled_back: bool,
    pending_reads: Vec<PendingRead>,
}

pub(super) struct PairSimulation<'a> {
    rng: Rng,
    omitted: &'static [SafetyCheck],
    counts: &'a mut ReadCounts,
    machines: Vec<Machine>,
    /// In-flight packets, as (sender, receiver, packet).
    packets: Vec<(usize, usize, Packet)>,
    /// The nodes on one side of the partition.
    partition_side: NodeSet,
    last_round: u64,
    /// Every entry that a leader has committed.
    committed: Vec<Entry>,
    violation: Option<String>,
}

impl<'a> PairSimulation<'a> {
    pub(super) fn new(
        seed: u64,
        omitted: &'static [SafetyCheck],
        counts: &'a mut ReadCounts,
    ) -> Self {
        let mut rng = Rng::new(seed);
        let size = 3 + rng.below(NODES_MAX - 2);
        let voters = rng.pick(&[0b111, 0b111, (1 << size) - 1]);
        let machine = |id| Machine {
            node: Node::new(id, voters),
            metrics: Node::new(id, voters),
            backup: Node::new(id, voters),
            is_rolled_back: false,
            pending_reads: Vec::new(),
        };
        Self {
            rng,
            omitted,
            counts,
            machines: (0..size).map(machine).collect(),
            packets: Vec::new(),
            partition_side: 0,
            last_round: 0,
            committed: Node::new(0, voters).log,
            violation: None,
        }
    }

    /// Runs the schedule and describes the first stale read, if any.
    pub(super) fn run(mut self) -> Option<String> {
        self.campaign(0);
        (0..STEPS).find_map(|_| {
            self.step();
            self.violation.take()
        })
    }

    fn step(&mut self) {
        let id = self.rng.below(self.machines.len());
        let is_leader = self.machines[id].node.is_leader();
        match self.rng.below(1000) {
            0..10 => self.partition(),
            10..14 => self.partition_side = 0,
            14..20 => self.restart(id),
            20..26 => self.roll_back_disk(id),
            26..42 if !is_leader => self.campaign(id),
            46..90 => self.machines[id].metrics = self.machines[id].node.clone(),
            90..120 if is_leader => self.change_membership(id),
            130..220 if is_leader => self.propose(id, self.machines[id].node.membership()),
            220..300 if is_leader => self.replicate(id),
            300..600 => self.begin_read(id),
            _ => {}
        }
        self.record_commits(id);
        self.finish_rounds(id);
        for _ in 0..self.rng.below(4).min(self.packets.len()) {
            let id = self.deliver();
            self.record_commits(id);
            self.finish_rounds(id);
        }
    }

    /// Partitions the network and backs up the disks, so that the backups predate any leader
    /// elected during the partition.
    fn partition(&mut self) {
        self.partition_side = self.rng.below(1 << self.machines.len()) as NodeSet;
        for machine in &mut self.machines {
            machine.backup = machine.node.clone();
        }
    }

    fn omits(&self, condition: SafetyCheck) -> bool {
        self.omitted.contains(&condition)
    }

    fn broadcast(&mut self, from: usize, message: &Message) {
        let others = (0..self.machines.len()).filter(|to| *to != from);
        self.packets
            .extend(others.map(|to| (from, to, Packet::Raft(message.clone()))));
    }

    fn restart(&mut self, id: usize) {
        let Machine {
            node,
            pending_reads,
            ..
        } = &mut self.machines[id];
        node.restart(node.committed.saturating_sub(self.rng.below(3)));
        pending_reads.clear();
    }

    /// Rolls back at most one disk per run, and only if that loses a term. The node may also switch
    /// sides of the partition.
    fn roll_back_disk(&mut self, id: usize) {
        let is_first = self.machines.iter().all(|machine| !machine.is_rolled_back);
        let machine = &mut self.machines[id];
        if is_first && (1..machine.node.vote.term).contains(&machine.backup.vote.term) {
            machine.node = machine.backup.clone();
            machine.is_rolled_back = true;
            self.partition_side ^= NodeSet::from(self.rng.chance(50)) << id;
            self.restart(id);
        }
    }

    fn campaign(&mut self, id: usize) {
        if !self.machines[id].is_rolled_back {
            let request = self.machines[id].node.campaign();
            self.broadcast(id, &request);
        }
    }

    /// Enters a joint membership with random voters, or leaves the current one.
    fn change_membership(&mut self, id: usize) {
        let node = &self.machines[id].node;
        let current = node.membership();
        let index = node.log.len();
        let new = if current.is_joint() {
            current.new
        } else {
            self.rng.between(1, 1 << self.machines.len()) as NodeSet
        };
        if node.is_membership_committed() {
            self.propose(
                id,
                Membership {
                    old: current.new,
                    new,
                    index,
                },
            );
        }
    }

    fn propose(&mut self, id: usize, membership: Membership) {
        self.machines[id].node.propose(membership);
        self.replicate(id);
    }

    fn replicate(&mut self, id: usize) {
        let node = &self.machines[id].node;
        let last = (node.log.len() - 1).saturating_sub(self.rng.pick(&[0, 0, 0, 1, 2]));
        let append = node.replicate(last, self.last_round);
        self.broadcast(id, &append);
    }

    /// Delivers or drops a random packet, and returns its receiver.
    fn deliver(&mut self) -> usize {
        let (from, to, packet) = self.packets.swap_remove(self.rng.below(self.packets.len()));
        // Reads use separate connections, which may survive a partition.
        let is_partitioned = (self.partition_side >> from ^ self.partition_side >> to) & 1 != 0
            && (matches!(packet, Packet::Raft(_)) || self.rng.chance(50));
        if is_partitioned || self.rng.chance(3) {
            return to;
        }
        let response = match packet {
            Packet::Read {
                vote,
                required_index,
            } => {
                self.respond(to, from, vote, required_index);
                None
            }
            Packet::Raft(message) if self.machines[to].is_rolled_back => {
                self.receive_after_rollback(to, &message)
            }
            Packet::Raft(message) => self.machines[to].node.receive(from, message),
        };
        self.packets
            .extend(response.map(|response| (to, from, Packet::Raft(response))));
        to
    }

    fn receive_after_rollback(&self, id: usize, message: &Message) -> Option<Message> {
        let Message::Append { vote, round, .. } = *message else {
            return None;
        };
        let confirms = self.omits(SafetyCheck::NoRollbackInRound)
            && is_at_least(vote, self.machines[id].node.vote);
        confirms.then_some(Message::AppendResponse {
            vote,
            matched: 0,
            round,
        })
    }

    /// Sends a read to the known leader, or occasionally to another node.
    fn begin_read(&mut self, id: usize) {
        let Machine {
            node,
            metrics,
            is_rolled_back,
            ..
        } = &self.machines[id];
        let vote = if self.omits(SafetyCheck::VoteIsFresh) {
            metrics.vote
        } else {
            node.vote
        };
        let vote = (!is_rolled_back || self.omits(SafetyCheck::NoRollbackInPair)).then_some(vote);
        let known_leader = node.vote.node as usize;
        let random_node = self.rng.below(self.machines.len());
        let leader = self.rng.pick(&[
            known_leader,
            known_leader,
            known_leader,
            metrics.vote.node as usize,
            random_node,
        ]);
        let required_index = self.committed.len() - 1;
        self.packets.push((
            id,
            leader,
            Packet::Read {
                vote,
                required_index,
            },
        ));
    }

    fn respond(
        &mut self,
        id: usize,
        follower: usize,
        vote: Option<PairVote>,
        required_index: usize,
    ) {
        let node = &self.machines[id].node;
        if let Some(index) = vote.and_then(|vote| self.read_index_with_follower(id, follower, vote))
        {
            let is_newer_leader =
                |other: &Machine| other.node.is_leader() && other.node.vote.term > node.vote.term;
            let is_changing = node.membership().is_joint() || !node.is_membership_committed();
            self.counts.pair_reads += 1;
            self.counts.deposed_leader_reads +=
                u64::from(self.machines.iter().any(is_newer_leader));
            self.counts.reconfiguration_reads += u64::from(is_changing);
            self.check_read_index("pair", index as usize, required_index);
        } else if let Role::Leader(progress) = &node.role {
            self.last_round += 1;
            let index = node.committed.max(progress.first_index);
            let read = PendingRead {
                vote: node.vote,
                round: self.last_round,
                index,
                required_index,
            };
            self.machines[id].pending_reads.push(read);
            // Usually, let a later heartbeat complete the round.
            if self.rng.chance(25) {
                self.replicate(id);
            }
        }
    }

    /// Calls the production code, falsifying the input for each omitted check.
    fn read_index_with_follower(
        &self,
        id: usize,
        follower: usize,
        vote: PairVote,
    ) -> Option<LogIndex> {
        let Machine { node, metrics, .. } = &self.machines[id];
        let node = if self.omits(SafetyCheck::StateIsFresh) {
            metrics
        } else {
            node
        };
        let is_leader = node.is_leader()
            || self.omits(SafetyCheck::IsStillLeader) && node.vote.node == id as NodeId;
        let leader_vote = PairVote {
            is_committed: true,
            ..node.vote
        };
        let membership = node.membership();
        let voters = if self.omits(SafetyCheck::PairIsMajority) && !membership.is_joint() {
            vec![to_node_ids(1 << id | 1 << follower)]
        } else if self.omits(SafetyCheck::MembershipIsUniform) || !membership.is_joint() {
            vec![to_node_ids(membership.new)]
        } else {
            vec![to_node_ids(membership.old), to_node_ids(membership.new)]
        };
        let leader = PairLeaderState {
            leader_vote: is_leader.then_some(leader_vote),
            committed_term: if self.omits(SafetyCheck::HasCommittedInTerm) {
                leader_vote.term
            } else {
                node.log[node.committed].term
            },
            committed_index: node.committed as LogIndex,
            is_membership_committed: node.is_membership_committed()
                || self.omits(SafetyCheck::MembershipIsCommitted),
            voters: &voters,
        };
        let vote = if self.omits(SafetyCheck::VotesAreEqual) {
            leader_vote
        } else {
            vote
        };
        leader.read_index(follower as NodeId, vote)
    }

    fn finish_rounds(&mut self, id: usize) {
        let Machine {
            node,
            pending_reads,
            ..
        } = &mut self.machines[id];
        pending_reads.retain(|read| read.vote == node.vote);
        let count = pending_reads
            .iter()
            .take_while(|read| node.is_confirmed(read.round))
            .count();
        for read in pending_reads.drain(..count).collect::<Vec<_>>() {
            self.counts.round_reads += 1;
            self.check_read_index("round", read.index, read.required_index);
        }
    }

    fn check_read_index(&mut self, method: &str, index: usize, required_index: usize) {
        if index < required_index {
            self.violation = Some(format!(
                "a {method} gave index {index}, but entry {required_index} was committed before the read"
            ));
        }
    }

    /// Records new commits and checks log consistency, to rule out bugs in the Raft model itself.
    fn record_commits(&mut self, id: usize) {
        let node = &self.machines[id].node;
        let common_index = node.committed.min(self.committed.len() - 1);
        assert_eq!(
            node.log[common_index], self.committed[common_index],
            "committed logs differ"
        );
        for index in common_index + 1..=node.committed {
            let entry = node.log[index];
            self.counts.leaders += u64::from(entry.term > node.log[index - 1].term);
            self.counts.memberships += u64::from(entry.membership.index == index);
            self.committed.push(entry);
        }
    }
}

fn to_node_ids(set: NodeSet) -> BTreeSet<NodeId> {
    (0..NODES_MAX as NodeId)
        .filter(|id| set & (1 << id) != 0)
        .collect()
}
