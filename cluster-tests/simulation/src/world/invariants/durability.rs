//! Checks Raft's durability rules against the disks after every millisecond. A missing sync is
//! therefore found even if no crash happens to follow it.

use crate::world::node::NodeHost;
use crate::world::recorder;
use curfew_model::codec;
use curfew_model::domain::NodeId;
use history_checker::Violation;
use simulated_machine::network::{Host, now_ms};
use simulated_machine::{LogEvent, LogPos, Vote};
use std::collections::{BTreeMap, BTreeSet};

const ENTRY_NOT_DURABLE: &str = "G1: an applied entry is not durable on a majority";
const VOTES_NOT_DURABLE: &str = "G1: a leader was elected without durable votes from a majority";
const VOTE_CHANGED: &str = "G1: a node voted twice in one term, or returned to an earlier term";
const TWO_LEADERS: &str = "G1: a term has two leaders";
const LEADER_INCOMPLETE: &str = "G1: a new leader lacks a committed entry";

/// The voters of a membership. A joint configuration has two sets.
type Voters = Vec<BTreeSet<NodeId>>;

#[derive(Default)]
pub(in crate::world) struct DurabilityChecker {
    /// Every membership that any node has appended.
    memberships: BTreeMap<LogPos, Voters>,
    /// The nodes that have synced a vote, by term and candidate.
    supporters: BTreeMap<(u64, NodeId), BTreeSet<NodeId>>,
    last_votes: BTreeMap<NodeId, Vote>,
    leaders: BTreeMap<u64, NodeId>,
}

impl DurabilityChecker {
    pub(in crate::world) fn check(&mut self, nodes: &[NodeHost]) -> Result<(), Violation> {
        let mut elections = Vec::new();
        for node in nodes {
            for event in node.disk.take_log_events() {
                match event {
                    LogEvent::MembershipAppended(position, bytes) => {
                        // The voters are the first field after the byte that identifies the format.
                        let voters = codec::decode_prefix(&bytes[1..]).expect("a valid membership");
                        self.memberships.insert(position, voters);
                    }
                    LogEvent::VoteSynced(vote) => {
                        self.record_vote(node.machine.host.into(), vote)?
                    }
                    LogEvent::VoteWritten(vote) if vote.committed => elections.push(vote),
                    LogEvent::VoteWritten(_) => {}
                }
            }
        }
        for vote in elections {
            self.check_election(vote, nodes)?;
        }
        let Some(applied) = last_applied_before(u64::MAX) else {
            return Ok(());
        };
        let is_durable = |id| nodes[id as usize - 1].disk.is_durable(applied);
        require(
            self.is_quorum(applied, is_durable),
            ENTRY_NOT_DURABLE,
            || {
                let holders: Vec<_> = (1..=nodes.len() as u64)
                    .filter(|id| is_durable(*id))
                    .collect();
                format!("only nodes {holders:?} have synced {applied:?}")
            },
        )
    }

    /// Whether these nodes have ever been a majority of the voters.
    pub(in crate::world) fn was_ever_majority(&self, nodes: &BTreeSet<Host>) -> bool {
        self.is_quorum(LogPos::default(), |id| nodes.contains(&(id as Host)))
    }

    /// Whether the current voters have a majority without these nodes.
    pub(in crate::world) fn has_majority_without(&self, nodes: &BTreeSet<Host>) -> bool {
        let mut memberships =
            self.memberships_from(last_applied_before(u64::MAX).unwrap_or_default());
        memberships.all(|voters| is_majority(voters, |id| !nodes.contains(&(id as Host))))
    }

    fn record_vote(&mut self, voter: NodeId, vote: Vote) -> Result<(), Violation> {
        self.supporters
            .entry((vote.term, vote.node))
            .or_default()
            .insert(voter);
        let Some(last) = self.last_votes.insert(voter, vote) else {
            return Ok(());
        };
        // A node that voted for the loser of an election may follow the winner.
        let is_valid = vote.term > last.term
            || vote.term == last.term && (vote.node == last.node || vote.committed);
        require(is_valid, VOTE_CHANGED, || {
            format!("node {voter} synced {vote:?} after {last:?}")
        })
    }

    fn check_election(&mut self, vote: Vote, nodes: &[NodeHost]) -> Result<(), Violation> {
        if let Some(leader) = self.leaders.insert(vote.term, vote.node) {
            return require(leader == vote.node, TWO_LEADERS, || {
                format!("node {leader} was elected before {vote:?}")
            });
        }
        let applied = last_applied_before(vote.term);
        let supporters = self.supporters.get(&(vote.term, vote.node));
        let has_voted = |id| supporters.is_some_and(|voters| voters.contains(&id));
        let is_elected = self.is_quorum(applied.unwrap_or_default(), has_voted);
        require(is_elected, VOTES_NOT_DURABLE, || {
            format!("only nodes {supporters:?} have synced {vote:?}")
        })?;
        let disk = &nodes[vote.node as usize - 1].disk;
        require(
            applied.is_none_or(|entry| disk.is_durable(entry)),
            LEADER_INCOMPLETE,
            || format!("{vote:?} succeeded without {applied:?}"),
        )
    }

    /// Whether the selected nodes are a quorum of the membership at the `applied` entry or of a
    /// later one. A leader uses a membership as soon as it has appended it.
    fn is_quorum(&self, applied: LogPos, is_selected: impl Fn(NodeId) -> bool) -> bool {
        self.memberships_from(applied)
            .any(|voters| is_majority(voters, &is_selected))
    }

    fn memberships_from(&self, applied: LogPos) -> impl Iterator<Item = &Voters> {
        let is_committed = |position: &&LogPos| {
            recorder::with_probes(|probes| {
                probes.terms.get(&position.index) == Some(&position.term)
            })
        };
        let mut earlier = self
            .memberships
            .range(..=applied)
            .map(|(position, _)| position);
        let current = earlier.rfind(is_committed).copied().unwrap_or_default();
        self.memberships.range(current..).map(|(_, voters)| voters)
    }
}

fn is_majority(voters: &Voters, is_selected: impl Fn(NodeId) -> bool) -> bool {
    voters
        .iter()
        .all(|set| set.iter().filter(|id| is_selected(**id)).count() * 2 > set.len())
}

/// Returns the last applied entry from a term before `term`.
fn last_applied_before(term: u64) -> Option<LogPos> {
    recorder::with_probes(|probes| {
        let mut entries = probes
            .terms
            .iter()
            .map(|(&index, &term)| LogPos { term, index });
        entries.rfind(|entry| entry.term < term)
    })
}

fn require(
    condition: bool,
    rule: &'static str,
    details: impl FnOnce() -> String,
) -> Result<(), Violation> {
    condition.then_some(()).ok_or_else(|| Violation {
        rule,
        evidence: vec![format!("at {} ms: {}", now_ms(), details())],
    })
}
