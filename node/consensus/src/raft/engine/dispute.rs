//! Decides whose state is right when digests differ. Performs no I/O.
//!
//! A mismatch alone doesn't show which side is wrong, so it only makes a node *disputed*, and
//! therefore stale. A majority of voters with the same digest at the same index settles the dispute.
//!
//! `consensus/src/raft/peers/state_comparison.rs` collects the digests.

use curfew_model::domain::{LogIndex, NodeId};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

/// The state digests that nodes had after the same log entry.
pub(crate) type Digests = BTreeMap<NodeId, [u8; 32]>;

/// Whether the selected nodes are a majority of each set of voters. A joint configuration has two.
fn is_majority(voters: &[BTreeSet<NodeId>], is_selected: impl Fn(NodeId) -> bool) -> bool {
    let count_selected = |set: &BTreeSet<NodeId>| set.iter().filter(|id| is_selected(**id)).count();
    !voters.is_empty() && voters.iter().all(|set| count_selected(set) * 2 > set.len())
}

/// Returns the digest that a majority of the voters share.
pub(crate) fn majority_digest(voters: &[BTreeSet<NodeId>], digests: &Digests) -> Option<[u8; 32]> {
    let mut candidates = digests.values().copied();
    candidates.find(|digest| is_majority(voters, |id| digests.get(&id) == Some(digest)))
}

/// Formats node IDs as in "node 2 and node 3".
pub(crate) fn list_nodes<'a>(ids: impl Iterator<Item = &'a NodeId>) -> String {
    let names: Vec<_> = ids.map(|id| format!("node {id}")).collect();
    names.join(" and ")
}

/// The result of comparing this node's state with the voters' states.
#[derive(Default)]
pub(crate) struct Dispute {
    /// The nodes that disagree, each with the index of its first mismatch. Unreachable nodes stay
    /// in the map, because losing contact doesn't resolve a mismatch.
    mismatches: Mutex<BTreeMap<NodeId, LogIndex>>,
    /// Whether there are any mismatches. This is atomic because every request reads it.
    is_open: AtomicBool,
    was_confirmed: AtomicBool,
    /// Notified when a mismatch is added or removed.
    pub(crate) changed: Notify,
}

impl Dispute {
    /// Restores the mismatches saved before a restart.
    pub(crate) fn resume(saved: BTreeMap<NodeId, LogIndex>) -> Self {
        let dispute = Self::default();
        dispute.update(|mismatches| *mismatches = saved);
        dispute
    }

    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    /// Whether the voters have confirmed this node's state at least once since it was loaded.
    pub(crate) fn was_confirmed(&self) -> bool {
        self.was_confirmed.load(Ordering::Acquire)
    }

    /// Records the result of a comparison with one node.
    pub(crate) fn record(&self, node: NodeId, index: LogIndex, agrees: bool) {
        self.update(|mismatches| {
            if !agrees {
                mismatches.entry(node).or_insert(index);
            } else if mismatches.get(&node) <= Some(&index) {
                mismatches.remove(&node);
            }
        });
    }

    /// Records that a majority agreed with this node at `index`, which says nothing about later
    /// mismatches. A dispute with the leader also remains, because this node can't trust its results.
    pub(crate) fn confirm(&self, index: LogIndex, leader: Option<NodeId>) {
        self.update(|mismatches| {
            mismatches.retain(|id, mismatch_index| *mismatch_index > index || Some(*id) == leader)
        });
        self.was_confirmed.store(true, Ordering::Release);
    }

    /// Describes an open dispute and its remedy.
    pub(crate) fn describe(&self) -> Option<String> {
        let mismatches = self.mismatches();
        let index = mismatches.values().min()?;
        Some(format!(
            "this node's state differs from that of {} after log entry {index}. It is stale until a \
             majority of the voters decides which state is right. Start any voters that are down, and \
             keep every data directory. If the dispute continues, see \"Nodes disagree about the state\" in \
             docs/run/troubleshooting.md",
            list_nodes(mismatches.keys())
        ))
    }

    fn update(&self, change: impl FnOnce(&mut BTreeMap<NodeId, LogIndex>)) {
        let mut mismatches = self.mismatches();
        let count_before = mismatches.len();
        change(&mut mismatches);
        if mismatches.len() != count_before {
            self.changed.notify_one();
        }
        let is_open = !mismatches.is_empty();
        let was_open = self.is_open.swap(is_open, Ordering::AcqRel);
        drop(mismatches);
        if is_open && !was_open {
            tracing::warn!(reason = self.describe(), "this node's state is disputed");
        } else if was_open && !is_open {
            tracing::info!("this node's state is no longer disputed");
        }
    }

    pub(crate) fn mismatches(&self) -> MutexGuard<'_, BTreeMap<NodeId, LogIndex>> {
        self.mismatches.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the majority's state, given the state of each node in ID order.
    fn majority_state(voters: &[&[NodeId]], states: &[u8]) -> Option<u8> {
        let voters: Vec<_> = voters
            .iter()
            .map(|ids| ids.iter().copied().collect())
            .collect();
        let digests = (1..).zip(states.iter().map(|state| [*state; 32])).collect();
        majority_digest(&voters, &digests).map(|digest| digest[0])
    }

    #[test]
    fn majority_digest_requires_a_quorum() {
        assert_eq!(majority_state(&[&[1, 2, 3]], &[7, 8, 8]), Some(8));
        assert_eq!(majority_state(&[&[1, 2, 3]], &[7, 8]), None);
        assert_eq!(majority_state(&[&[1, 2, 3]], &[7, 8, 9]), None);
        assert_eq!(majority_state(&[&[1, 2, 3, 4]], &[7, 7, 8, 8]), None);
        assert_eq!(majority_state(&[&[1, 2, 3, 4, 5]], &[7, 8, 8]), None);
        assert_eq!(majority_state(&[], &[7]), None);
    }

    #[test]
    fn majority_digest_ignores_learners() {
        assert_eq!(majority_state(&[&[1]], &[7, 8, 8]), Some(7));
    }

    #[test]
    fn joint_configuration_needs_both_majorities() {
        let joint: [&[NodeId]; 2] = [&[1, 2, 3], &[3, 4, 5]];
        assert_eq!(majority_state(&joint, &[7, 7, 8, 8, 8]), None);
        assert_eq!(majority_state(&joint, &[7, 8, 8, 8]), Some(8));
    }

    #[test]
    fn delayed_agreement_does_not_settle_a_later_mismatch() {
        let dispute = Dispute::default();
        dispute.record(2, 10, false);
        dispute.record(2, 9, true);
        dispute.confirm(9, None);
        assert!(dispute.is_open());
        dispute.record(2, 10, true);
        assert!(!dispute.is_open());
    }

    #[test]
    fn dispute_with_the_leader_lasts_until_it_is_replaced() {
        let dispute = Dispute::default();
        dispute.record(2, 10, false);
        dispute.confirm(11, Some(2));
        assert!(dispute.is_open());
        dispute.confirm(11, Some(3));
        assert!(!dispute.is_open());
    }
}
