//! Detects a disk that was restored from an older copy, such as a virtual machine snapshot (G1).
//!
//! Such a disk has lost votes and log entries that it had acknowledged. The other members detect
//! the rollback in one of two ways: the disk has no record of the last node startup that they saw,
//! or its log ends before an entry that it had acknowledged.
//!
//! `model/src/digest.rs` detects the states that then diverge, and
//! `consensus/src/raft/engine/consistency.rs` stops the node.

use super::{LogIndex, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const RECENT_STARTS_MAX: usize = 64;

/// The history of node startups on one disk.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StartHistory {
    pub count: u64,
    /// A random nonce for each of the last 64 startups, oldest first.
    pub recent: Vec<u64>,
    /// The number of the last startup in which the node caught up with the cluster, or 0 if it has
    /// never caught up.
    pub served: u64,
}

impl StartHistory {
    /// Records a startup, identified by a random nonce.
    pub fn record_start(&mut self, nonce: u64) {
        self.count += 1;
        self.recent.push(nonce);
        let excess = self.recent.len().saturating_sub(RECENT_STARTS_MAX);
        self.recent.drain(..excess);
    }

    /// Returns the nonce of the given startup (1-based), or `None` if it never happened on this
    /// disk or has been pruned.
    fn nonce(&self, start: u64) -> Option<u64> {
        let newer_starts = usize::try_from(self.count.checked_sub(start)?).ok()?;
        self.recent.iter().rev().nth(newer_starts).copied()
    }

    /// Returns whether the history includes this startup. Pruned startups are assumed to match.
    fn contains(&self, start: u64, nonce: u64) -> bool {
        self.nonce(start)
            .map_or(start <= self.count, |recorded| recorded == nonce)
    }
}

/// The state of a disk, as reported by its node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DiskState {
    pub starts: StartHistory,
    pub last_index: LogIndex,
}

/// The state of a member's disk, as last seen by the other members.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct KnownDisk {
    pub starts: StartHistory,
    /// The last committed entry that the disk is known to have acknowledged.
    pub acknowledged: LogIndex,
}

impl KnownDisk {
    /// Returns whether `disk` is older than this known state, which means that it was rolled back.
    pub fn is_ahead_of(&self, disk: &DiskState) -> bool {
        let last_nonce = self.starts.recent.last();
        disk.last_index < self.acknowledged
            || last_nonce.is_some_and(|nonce| !disk.starts.contains(self.starts.count, *nonce))
    }

    /// Returns whether `disk` was used to serve requests after being rolled back. This is detected
    /// by a startup on `disk` that is missing from the known history.
    fn has_diverged_from(&self, disk: &DiskState) -> bool {
        let served = disk.starts.served;
        disk.starts
            .nonce(served)
            .is_some_and(|nonce| !self.starts.contains(served, nonce))
    }
}

/// The result of checking a peer's disk for a rollback.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DiskVerdict {
    /// The peer's disk is consistent with its last known state.
    Consistent,
    /// A majority of the disks were rolled back and have not been used since, so the whole cluster
    /// was restored. The nodes continue with the log of the newest disk.
    ClusterRestored,
    /// The peer's disk was rolled back, but a majority of the disks were not.
    RolledBack,
    /// The peer's disk was rolled back, and this node needs reports from the listed voters before
    /// it can decide.
    Undecided(Vec<NodeId>),
    /// A majority of the nodes had their disks rolled back and then resumed operation without this
    /// node.
    LeftBehind,
}

/// Tracks the state of each member's disk.
#[derive(Clone, Default, Debug)]
pub struct DiskTracker {
    /// The last known state of each disk. This is persisted across restarts.
    pub known: BTreeMap<NodeId, KnownDisk>,
    /// The latest report from each peer since this process started.
    reports: BTreeMap<NodeId, PeerDiskReport>,
    /// The members that have seen a newer state of this node's disk.
    rollback_witnesses: BTreeSet<NodeId>,
}

/// A peer's report from its last handshake, compared with the state known at that time. The result
/// is stored because the known state changes later.
#[derive(Clone, Debug)]
struct PeerDiskReport {
    starts: StartHistory,
    is_rolled_back: bool,
    has_diverged: bool,
}

impl DiskTracker {
    pub fn new(known: BTreeMap<NodeId, KnownDisk>) -> Self {
        Self {
            known,
            ..Self::default()
        }
    }

    /// Records a peer's handshake report. `peer_view` is the state of this node's disk as the peer
    /// last saw it.
    pub fn record_report(
        &mut self,
        peer: NodeId,
        peer_disk: &DiskState,
        peer_view: Option<KnownDisk>,
        local_disk: &DiskState,
    ) {
        let known = self
            .known
            .get(&peer)
            .filter(|known| known.is_ahead_of(peer_disk));
        let report = PeerDiskReport {
            starts: peer_disk.starts.clone(),
            is_rolled_back: known.is_some(),
            has_diverged: known.is_some_and(|known| known.has_diverged_from(peer_disk)),
        };
        self.reports.insert(peer, report);
        // Remember the peer if it has seen a newer state of the local disk, which indicates a local
        // rollback. Only catching up with a leader clears this. However, if the cluster has already
        // resumed from the rolled-back disk, the peer is the outdated node and is ignored.
        if peer_view.is_some_and(|known| {
            known.is_ahead_of(local_disk) && !known.has_diverged_from(local_disk)
        }) {
            self.rollback_witnesses.insert(peer);
        }
    }

    /// Returns whether another member has seen a newer state of this node's disk. If so, this node
    /// must not become leader.
    pub fn is_rolled_back(&self) -> bool {
        !self.rollback_witnesses.is_empty()
    }

    /// Returns the members that have seen a newer state of this node's disk.
    pub fn rollback_witnesses(&self) -> impl Iterator<Item = NodeId> {
        self.rollback_witnesses.iter().copied()
    }

    /// Decides whether this node may work with `peer`, and records the state of the disks that it
    /// accepts.
    pub fn evaluate(&mut self, peer: NodeId, local_id: NodeId, voters: &[NodeId]) -> DiskVerdict {
        let verdict = self.verdict(peer, local_id, voters);
        match verdict {
            DiskVerdict::Consistent => {
                if let Some(report) = self.reports.get(&peer) {
                    self.known
                        .entry(peer)
                        .or_default()
                        .starts
                        .clone_from(&report.starts);
                }
            }
            DiskVerdict::ClusterRestored => {
                for (id, report) in &mut self.reports {
                    report.is_rolled_back = false;
                    // The last entry of this disk may still be truncated, so it does not count as
                    // acknowledged.
                    self.known.insert(
                        *id,
                        KnownDisk {
                            starts: report.starts.clone(),
                            acknowledged: 0,
                        },
                    );
                }
            }
            _ => {}
        }
        verdict
    }

    fn verdict(&self, peer: NodeId, local_id: NodeId, voters: &[NodeId]) -> DiskVerdict {
        let is_peer_rolled_back = |id: &NodeId| {
            self.reports
                .get(id)
                .is_some_and(|report| report.is_rolled_back)
        };
        if !is_peer_rolled_back(&peer) {
            return DiskVerdict::Consistent;
        }
        let has_reported = |id: &NodeId| *id == local_id || self.reports.contains_key(id);
        let is_rolled_back = |id: &NodeId| {
            if *id == local_id {
                self.is_rolled_back()
            } else {
                is_peer_rolled_back(id)
            }
        };
        if voters
            .iter()
            .filter(|id| has_reported(id) && !is_rolled_back(id))
            .count()
            > voters.len() / 2
        {
            return DiskVerdict::RolledBack;
        }
        if voters.iter().any(|id| {
            self.reports
                .get(id)
                .is_some_and(|report| report.has_diverged)
        }) {
            return DiskVerdict::LeftBehind;
        }
        let missing: Vec<NodeId> = voters
            .iter()
            .filter(|id| !has_reported(id))
            .copied()
            .collect();
        if missing.is_empty() {
            DiskVerdict::ClusterRestored
        } else {
            DiskVerdict::Undecided(missing)
        }
    }

    /// Updates and returns the disk states that the leader sends to the other members.
    /// `acknowledged` maps each member to the last committed entry that it acknowledged.
    pub fn build_leader_report(
        &mut self,
        local_id: NodeId,
        local_starts: StartHistory,
        acknowledged: &BTreeMap<NodeId, LogIndex>,
    ) -> BTreeMap<NodeId, KnownDisk> {
        self.known.entry(local_id).or_default().starts = local_starts;
        for (id, index) in acknowledged {
            if let Some(known) = self.known.get_mut(id) {
                known.acknowledged = known.acknowledged.max(*index);
            }
        }
        self.known.clone()
    }

    /// Adopts the leader's view of the disks. This node has caught up with the leader, so an
    /// earlier rollback of its own disk no longer matters.
    pub fn apply_leader_report(&mut self, reported: BTreeMap<NodeId, KnownDisk>) {
        self.known.extend(reported);
        self.rollback_witnesses.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk_state(recent: &[u64], served: u64, last_index: LogIndex) -> DiskState {
        DiskState {
            starts: StartHistory {
                count: recent.len() as u64,
                recent: recent.to_vec(),
                served,
            },
            last_index,
        }
    }

    fn known_disk(recent: &[u64], acknowledged: LogIndex) -> KnownDisk {
        KnownDisk {
            starts: disk_state(recent, 0, 0).starts,
            acknowledged,
        }
    }

    const VOTERS: &[NodeId] = &[1, 2, 3];

    /// Creates a tracker that knows the given disks and has received the given reports.
    fn tracker_with_reports(
        known_disks: &[(NodeId, KnownDisk)],
        reports: &[(NodeId, DiskState)],
    ) -> DiskTracker {
        let mut tracker = DiskTracker::new(known_disks.iter().cloned().collect());
        reports
            .iter()
            .for_each(|(id, disk)| tracker.record_report(*id, disk, None, &DiskState::default()));
        tracker
    }

    #[test]
    fn detects_rolled_back_disk() {
        let before = known_disk(&[11, 22], 90);
        assert!(
            !before.is_ahead_of(&disk_state(&[11, 22], 2, 95)),
            "the same process"
        );
        assert!(
            !before.is_ahead_of(&disk_state(&[11, 22, 33], 2, 90)),
            "the next process"
        );
        assert!(
            before.is_ahead_of(&disk_state(&[11, 22, 33], 2, 89)),
            "it lacks an acknowledged entry"
        );
        assert!(
            before.is_ahead_of(&disk_state(&[11, 23], 1, 95)),
            "the copy is from before the last start"
        );
        assert!(
            before.is_ahead_of(&disk_state(&[11], 1, 95)),
            "the last start is missing"
        );
    }

    #[test]
    fn start_history_prunes_old_entries() {
        let mut starts = StartHistory::default();
        (1..=RECENT_STARTS_MAX as u64 + 9).for_each(|start| starts.record_start(start * 10));
        assert_eq!(
            (starts.recent.len(), starts.nonce(10), starts.nonce(9)),
            (RECENT_STARTS_MAX, Some(100), None)
        );
        assert!(starts.contains(9, 1), "pruned startups always match");
    }

    #[test]
    fn rejects_single_rolled_back_disk() {
        let known_disks = [
            (1, known_disk(&[11, 22], 90)),
            (2, known_disk(&[1, 2, 3, 4, 55], 90)),
        ];
        let old = disk_state(&[11, 23], 1, 80);
        let current = disk_state(&[1, 2, 3, 4, 55, 66], 5, 99);
        let mut tracker = tracker_with_reports(&known_disks, &[(1, old.clone())]);
        assert_eq!(
            tracker.evaluate(1, 3, VOTERS),
            DiskVerdict::Undecided(vec![2])
        );
        let mut tracker = tracker_with_reports(&known_disks, &[(1, old), (2, current)]);
        assert_eq!(tracker.evaluate(2, 3, VOTERS), DiskVerdict::Consistent);
        assert_eq!(tracker.evaluate(1, 3, VOTERS), DiskVerdict::RolledBack);
    }

    #[test]
    fn later_acknowledgment_is_not_mistaken_for_rollback() {
        let old = disk_state(&[11, 23], 1, 80);
        let current = disk_state(&[55], 1, 99);
        let mut tracker = tracker_with_reports(&[(1, known_disk(&[11, 22], 90))], &[(2, current)]);
        assert_eq!(tracker.evaluate(2, 3, VOTERS), DiskVerdict::Consistent);
        let _ =
            tracker.build_leader_report(3, StartHistory::default(), &BTreeMap::from([(2, 200)]));
        tracker.record_report(1, &old, None, &DiskState::default());
        assert_eq!(tracker.evaluate(1, 3, VOTERS), DiskVerdict::RolledBack);
    }

    #[test]
    fn rollback_flag_persists_until_node_catches_up() {
        let local_disk = disk_state(&[11, 23], 1, 80);
        let peer_view = known_disk(&[11, 22], 90);
        let mut tracker = DiskTracker::default();
        tracker.record_report(2, &disk_state(&[55], 1, 99), Some(peer_view), &local_disk);
        tracker.record_report(
            2,
            &disk_state(&[55], 1, 99),
            Some(known_disk(&[11, 23], 0)),
            &local_disk,
        );
        assert!(
            tracker.is_rolled_back(),
            "the flag stays set after the peer accepts the disk"
        );
        tracker.apply_leader_report(BTreeMap::new());
        assert!(!tracker.is_rolled_back());
        tracker.record_report(
            2,
            &disk_state(&[55], 1, 99),
            Some(known_disk(&[11, 22], 90)),
            &disk_state(&[11, 23], 2, 80),
        );
        assert!(
            !tracker.is_rolled_back(),
            "a cluster has run on this disk since"
        );
    }

    #[test]
    fn accepts_rollback_of_whole_cluster() {
        let known_disks = [
            (1, known_disk(&[11, 22], 90)),
            (2, known_disk(&[1, 2, 3, 4, 55], 90)),
        ];
        let first = disk_state(&[11, 23], 1, 80);
        let second = disk_state(&[1, 2, 3, 4, 56], 4, 85);
        let mut tracker = tracker_with_reports(&known_disks, &[(1, first.clone()), (2, second)]);
        assert_eq!(tracker.evaluate(1, 3, VOTERS), DiskVerdict::ClusterRestored);
        assert_eq!(
            tracker.evaluate(2, 3, VOTERS),
            DiskVerdict::Consistent,
            "the known state was reset"
        );
        let diverged = disk_state(&[1, 2, 3, 4, 56], 5, 85);
        let mut tracker = tracker_with_reports(&known_disks, &[(1, first), (2, diverged)]);
        assert_eq!(tracker.evaluate(1, 3, VOTERS), DiskVerdict::LeftBehind);
    }
}
