//! Runs reads against three to five nodes on a network that delays, reorders, and drops messages.

use super::Omission;
use super::raft::{Entry, Membership, Message, NODES_MAX, Node, NodeSet, Role, is_at_least};
use crate::random::Rng;
use curfew_consensus::raft::{PairLeader, PairVote};
use curfew_model::domain::{LogIndex, NodeId};
use std::collections::BTreeSet;

const STEPS: usize = 500;

#[derive(Default, Debug)]
pub(super) struct ReadCounts {
    pub(super) by_pair: u64,
    /// Pair reads served after a newer leader was elected.
    pub(super) by_replaced_leader: u64,
    /// Pair reads served while the membership was joint or uncommitted.
    pub(super) by_pair_during_change: u64,
    pub(super) by_round: u64,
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
        needed: usize,
    },
}

/// A read waiting for a heartbeat round.
struct WaitingRead {
    vote: PairVote,
    round: u64,
    index: usize,
    needed: usize,
}

struct Machine {
    node: Node,
    /// A lagging copy of the node's state.
    metrics: Node,
    /// The state that a disk rollback restores.
    copy: Node,
    /// A rolled-back node still issues reads, but doesn't participate in Raft.
    went_back: bool,
    waiting: Vec<WaitingRead>,
}

pub(super) struct World<'a> {
    random: Rng,
    omitted: &'static [Omission],
    counts: &'a mut ReadCounts,
    machines: Vec<Machine>,
    /// In-flight packets, as (sender, receiver, packet).
    packets: Vec<(usize, usize, Packet)>,
    /// The nodes on one side of the partition.
    side: NodeSet,
    last_round: u64,
    /// Every entry that a leader has committed.
    committed: Vec<Entry>,
    violation: Option<String>,
}

impl<'a> World<'a> {
    pub(super) fn new(seed: u64, omitted: &'static [Omission], counts: &'a mut ReadCounts) -> Self {
        let mut random = Rng::new(seed);
        let size = 3 + random.below(NODES_MAX - 2);
        let voters = random.pick(&[0b111, 0b111, (1 << size) - 1]);
        let machine = |id| Machine {
            node: Node::new(id, voters),
            metrics: Node::new(id, voters),
            copy: Node::new(id, voters),
            went_back: false,
            waiting: Vec::new(),
        };
        Self {
            random,
            omitted,
            counts,
            machines: (0..size).map(machine).collect(),
            packets: Vec::new(),
            side: 0,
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
        let id = self.random.below(self.machines.len());
        let is_leader = self.machines[id].node.is_leader();
        match self.random.below(1000) {
            0..10 => self.partition(),
            10..14 => self.side = 0,
            14..20 => self.restart(id),
            20..26 => self.put_disk_back(id),
            26..42 if !is_leader => self.campaign(id),
            46..90 => self.machines[id].metrics = self.machines[id].node.clone(),
            90..120 if is_leader => self.change_membership(id),
            130..220 if is_leader => self.propose(id, self.machines[id].node.membership()),
            220..300 if is_leader => self.replicate(id),
            300..600 => self.begin_read(id),
            _ => {}
        }
        self.note_commits(id);
        self.finish_rounds(id);
        for _ in 0..self.random.below(4).min(self.packets.len()) {
            let id = self.deliver();
            self.note_commits(id);
            self.finish_rounds(id);
        }
    }

    /// Partitions the network and backs up the disks, so that the backups predate any leader
    /// elected during the partition.
    fn partition(&mut self) {
        self.side = self.random.below(1 << self.machines.len()) as NodeSet;
        for machine in &mut self.machines {
            machine.copy = machine.node.clone();
        }
    }

    fn omits(&self, condition: Omission) -> bool {
        self.omitted.contains(&condition)
    }

    fn broadcast(&mut self, from: usize, message: &Message) {
        let others = (0..self.machines.len()).filter(|to| *to != from);
        self.packets
            .extend(others.map(|to| (from, to, Packet::Raft(message.clone()))));
    }

    fn restart(&mut self, id: usize) {
        let Machine { node, waiting, .. } = &mut self.machines[id];
        node.restart(node.committed.saturating_sub(self.random.below(3)));
        waiting.clear();
    }

    /// Rolls back at most one disk per run, and only if that loses a term. The node may also switch
    /// sides of the partition.
    fn put_disk_back(&mut self, id: usize) {
        let is_first = self.machines.iter().all(|machine| !machine.went_back);
        let machine = &mut self.machines[id];
        if is_first && (1..machine.node.vote.term).contains(&machine.copy.vote.term) {
            (machine.node, machine.went_back) = (machine.copy.clone(), true);
            self.side ^= NodeSet::from(self.random.chance(50)) << id;
            self.restart(id);
        }
    }

    fn campaign(&mut self, id: usize) {
        if !self.machines[id].went_back {
            let request = self.machines[id].node.campaign();
            self.broadcast(id, &request);
        }
    }

    /// Enters a joint membership with random voters, or leaves the current one.
    fn change_membership(&mut self, id: usize) {
        let node = &self.machines[id].node;
        let (last, index) = (node.membership(), node.log.len());
        let new = match last.is_joint() {
            true => last.new,
            false => self.random.between(1, 1 << self.machines.len()) as NodeSet,
        };
        if node.is_membership_committed() {
            self.propose(
                id,
                Membership {
                    old: last.new,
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
        let last = (node.log.len() - 1).saturating_sub(self.random.pick(&[0, 0, 0, 1, 2]));
        let append = node.replicate(last, self.last_round);
        self.broadcast(id, &append);
    }

    /// Delivers or drops a random packet, and returns its receiver.
    fn deliver(&mut self) -> usize {
        let (from, to, packet) = self
            .packets
            .swap_remove(self.random.below(self.packets.len()));
        // Reads use separate connections, which may survive a partition.
        let is_cut = (self.side >> from ^ self.side >> to) & 1 != 0
            && (matches!(packet, Packet::Raft(_)) || self.random.chance(50));
        if is_cut || self.random.chance(3) {
            return to;
        }
        let response = match packet {
            Packet::Read { vote, needed } => {
                self.respond(to, from, vote, needed);
                None
            }
            Packet::Raft(message) if self.machines[to].went_back => {
                self.receive_on_old_disk(to, &message)
            }
            Packet::Raft(message) => self.machines[to].node.receive(from, message),
        };
        self.packets
            .extend(response.map(|response| (to, from, Packet::Raft(response))));
        to
    }

    fn receive_on_old_disk(&self, id: usize, message: &Message) -> Option<Message> {
        let Message::Append { vote, round, .. } = *message else {
            return None;
        };
        let confirms = self.omits(Omission::SoundDiskInRound)
            && is_at_least(vote, self.machines[id].node.vote);
        confirms.then_some(Message::Appended {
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
            went_back,
            ..
        } = &self.machines[id];
        let vote = if self.omits(Omission::VoteIsFresh) {
            metrics.vote
        } else {
            node.vote
        };
        let vote = (!went_back || self.omits(Omission::SoundDisk)).then_some(vote);
        let (known, any) = (
            node.vote.node as usize,
            self.random.below(self.machines.len()),
        );
        let leader = self
            .random
            .pick(&[known, known, known, metrics.vote.node as usize, any]);
        let needed = self.committed.len() - 1;
        self.packets
            .push((id, leader, Packet::Read { vote, needed }));
    }

    fn respond(&mut self, id: usize, follower: usize, vote: Option<PairVote>, needed: usize) {
        let node = &self.machines[id].node;
        if let Some(index) = vote.and_then(|vote| self.pair_index(id, follower, vote)) {
            let is_later =
                |other: &Machine| other.node.is_leader() && other.node.vote.term > node.vote.term;
            let is_changing = node.membership().is_joint() || !node.is_membership_committed();
            self.counts.by_pair += 1;
            self.counts.by_replaced_leader += u64::from(self.machines.iter().any(is_later));
            self.counts.by_pair_during_change += u64::from(is_changing);
            self.check("pair", index as usize, needed);
        } else if let Role::Leader(progress) = &node.role {
            self.last_round += 1;
            let index = node.committed.max(progress.first_index);
            let read = WaitingRead {
                vote: node.vote,
                round: self.last_round,
                index,
                needed,
            };
            self.machines[id].waiting.push(read);
            // Usually, let a later heartbeat complete the round.
            if self.random.chance(25) {
                self.replicate(id);
            }
        }
    }

    /// Calls the production code, falsifying the input for each omitted check.
    fn pair_index(&self, id: usize, follower: usize, vote: PairVote) -> Option<LogIndex> {
        let Machine { node, metrics, .. } = &self.machines[id];
        let node = if self.omits(Omission::StateIsFresh) {
            metrics
        } else {
            node
        };
        let leads =
            node.is_leader() || self.omits(Omission::StillLeads) && node.vote.node == id as NodeId;
        let own = PairVote {
            is_committed: true,
            ..node.vote
        };
        let membership = node.membership();
        let voters = if self.omits(Omission::Majority) && !membership.is_joint() {
            vec![ids(1 << id | 1 << follower)]
        } else if self.omits(Omission::NotJoint) || !membership.is_joint() {
            vec![ids(membership.new)]
        } else {
            vec![ids(membership.old), ids(membership.new)]
        };
        let leader = PairLeader {
            leads_under: leads.then_some(own),
            committed_term: match self.omits(Omission::OwnEntry) {
                true => own.term,
                false => node.log[node.committed].term,
            },
            committed_index: node.committed as LogIndex,
            is_membership_committed: node.is_membership_committed()
                || self.omits(Omission::MembershipIsCommitted),
            voters: &voters,
        };
        let vote = if self.omits(Omission::VotesAreEqual) {
            own
        } else {
            vote
        };
        leader.read_index(follower as NodeId, vote)
    }

    fn finish_rounds(&mut self, id: usize) {
        let Machine { node, waiting, .. } = &mut self.machines[id];
        waiting.retain(|read| read.vote == node.vote);
        let count = waiting
            .iter()
            .take_while(|read| node.is_confirmed(read.round))
            .count();
        for read in waiting.drain(..count).collect::<Vec<_>>() {
            self.counts.by_round += 1;
            self.check("round", read.index, read.needed);
        }
    }

    fn check(&mut self, way: &str, index: usize, needed: usize) {
        if index < needed {
            self.violation = Some(format!(
                "a {way} gave index {index}, but entry {needed} was committed before the read"
            ));
        }
    }

    /// Records new commits and checks log consistency, to rule out bugs in the Raft model itself.
    fn note_commits(&mut self, id: usize) {
        let node = &self.machines[id].node;
        let shared = node.committed.min(self.committed.len() - 1);
        assert_eq!(
            node.log[shared], self.committed[shared],
            "committed logs differ"
        );
        for index in shared + 1..=node.committed {
            let entry = node.log[index];
            self.counts.leaders += u64::from(entry.term > node.log[index - 1].term);
            self.counts.memberships += u64::from(entry.membership.index == index);
            self.committed.push(entry);
        }
    }
}

fn ids(set: NodeSet) -> BTreeSet<NodeId> {
    (0..NODES_MAX as NodeId)
        .filter(|id| set & (1 << id) != 0)
        .collect()
}
