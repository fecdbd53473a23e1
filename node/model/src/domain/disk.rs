//! Detects a disk that was restored from an older copy, such as a virtual machine snapshot (G1).
//!
//! Such a disk has lost votes and log entries that it had acknowledged. The other members detect
//! the rollback in one of two ways: the disk has no record of the last node startup that they saw,
//! or its log ends before an entry that it had acknowledged.

use super::{LogIndex, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const STARTS_KEPT: usize = 64;

/// The history of node startups on one disk.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Starts {
    pub count: u64,
    /// A random nonce for each of the last 64 startups, oldest first.
    pub recent: Vec<u64>,
    /// The last startup after which the node caught up with its cluster, or 0 if it never did.
    pub served: u64,
}

impl Starts {
    /// Records a startup, identified by a random nonce.
    pub fn begin(&mut self, number: u64) {
        self.count += 1;
        self.recent.push(number);
        let surplus = self.recent.len().saturating_sub(STARTS_KEPT);
        self.recent.drain(..surplus);
    }

    /// Returns the nonce of the given startup (1-based), or `None` if it never happened on this
    /// disk or has been pruned.
    fn number(&self, start: u64) -> Option<u64> {
        let later = usize::try_from(self.count.checked_sub(start)?).ok()?;
        self.recent.iter().rev().nth(later).copied()
    }

    /// Returns whether the history includes this startup. Pruned startups are assumed to match.
    fn contains(&self, start: u64, number: u64) -> bool {
        self.number(start)
            .map_or(start <= self.count, |own| own == number)
    }
}

/// The state of a disk, as reported by its node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DiskFacts {
    pub starts: Starts,
    pub last: LogIndex,
}

/// The state of a member's disk, as last seen by the other members.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct KnownDisk {
    pub starts: Starts,
    /// The last committed entry that the disk is known to have acknowledged.
    pub acknowledged: LogIndex,
}

impl KnownDisk {
    /// Returns whether `disk` is older than this known state, which means that it was rolled back.
    #[must_use]
    pub fn is_ahead_of(&self, facts: &DiskFacts) -> bool {
        let last = self.starts.recent.last();
        facts.last < self.acknowledged
            || last.is_some_and(|last| !facts.starts.contains(self.starts.count, *last))
    }

    /// Returns whether a cluster has run on `disk` since its rollback, meaning that its node served
    /// requests after a startup that is missing from the known history.
    fn was_left_by(&self, facts: &DiskFacts) -> bool {
        let served = facts.starts.served;
        facts
            .starts
            .number(served)
            .is_some_and(|number| !self.starts.contains(served, number))
    }
}

/// The result of checking a peer's disk for a rollback.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DiskVerdict {
    /// The peer's disk is consistent with its last known state.
    Sound,
    /// A majority of the disks were rolled back and have not been used since, so the whole cluster
    /// was restored. The nodes continue with the log of the newest disk.
    RestoredTogether,
    /// The peer's disk was rolled back, but a majority of the disks were not.
    WentBack,
    /// The peer's disk was rolled back, and this node needs reports from the listed voters before
    /// it can decide.
    Undecided(Vec<NodeId>),
    /// A majority of the disks were rolled back, and that cluster continued without this node.
    LeftBehind,
}

/// Tracks the state of each member's disk.
#[derive(Clone, Default, Debug)]
pub struct DiskMemory {
    /// The last known state of each disk. This is persisted across restarts.
    pub known: BTreeMap<NodeId, KnownDisk>,
    /// The latest report from each peer since this process started.
    heard: BTreeMap<NodeId, HeardDisk>,
    /// The members that have seen a newer state of this node's disk.
    accusers: BTreeSet<NodeId>,
}

/// A peer's report from its last handshake, compared with the state known at that time. The result
/// is stored because the known state changes later.
#[derive(Clone, Debug)]
struct HeardDisk {
    starts: Starts,
    went_back: bool,
    was_left: bool,
}

impl DiskMemory {
    #[must_use]
    pub fn new(known: BTreeMap<NodeId, KnownDisk>) -> Self {
        Self {
            known,
            ..Self::default()
        }
    }

    /// Records a peer's handshake report. `peer_view` is the state of this node's disk as the peer
    /// last saw it.
    pub fn hear(
        &mut self,
        from: NodeId,
        theirs: &DiskFacts,
        mine: Option<KnownDisk>,
        own: &DiskFacts,
    ) {
        let known = self
            .known
            .get(&from)
            .filter(|known| known.is_ahead_of(theirs));
        let heard = HeardDisk {
            starts: theirs.starts.clone(),
            went_back: known.is_some(),
            was_left: known.is_some_and(|known| known.was_left_by(theirs)),
        };
        self.heard.insert(from, heard);
        // Check whether the peer has evidence that this node's disk was rolled back. The evidence
        // stands until this node catches up with a leader, even if the peer discards it after a
        // cluster restore. It doesn't apply if a cluster has run on this disk since, because then
        // the peer is the one that was left behind.
        if mine.is_some_and(|known| known.is_ahead_of(own) && !known.was_left_by(own)) {
            self.accusers.insert(from);
        }
    }

    /// Returns whether another member has seen a newer state of this node's disk. If so, this node
    /// must not become leader.
    #[must_use]
    pub fn went_back(&self) -> bool {
        !self.accusers.is_empty()
    }

    /// Returns the members that have seen a newer state of this node's disk.
    pub fn accusers(&self) -> impl Iterator<Item = NodeId> {
        self.accusers.iter().copied()
    }

    /// Decides whether this node may work with `peer`, and records the state of the disks that it
    /// accepts. `legacy_voters` run a release without disk reports, so their disks are assumed to
    /// be consistent.
    pub fn evaluate(
        &mut self,
        peer: NodeId,
        me: NodeId,
        voters: &[NodeId],
        silent: &BTreeSet<NodeId>,
    ) -> DiskVerdict {
        let verdict = self.verdict(peer, me, voters, silent);
        match verdict {
            DiskVerdict::Sound => {
                if let Some(heard) = self.heard.get(&peer) {
                    self.known
                        .entry(peer)
                        .or_default()
                        .starts
                        .clone_from(&heard.starts);
                }
            }
            DiskVerdict::RestoredTogether => {
                for (id, heard) in &mut self.heard {
                    heard.went_back = false;
                    // The last entry of this disk may still be truncated, so it does not count as
                    // acknowledged.
                    self.known.insert(
                        *id,
                        KnownDisk {
                            starts: heard.starts.clone(),
                            acknowledged: 0,
                        },
                    );
                }
            }
            _ => {}
        }
        verdict
    }

    fn verdict(
        &self,
        peer: NodeId,
        me: NodeId,
        voters: &[NodeId],
        silent: &BTreeSet<NodeId>,
    ) -> DiskVerdict {
        let went_back = |id: &NodeId| self.heard.get(id).is_some_and(|heard| heard.went_back);
        if !went_back(&peer) {
            return DiskVerdict::Sound;
        }
        let is_heard =
            |id: &NodeId| *id == me || self.heard.contains_key(id) || silent.contains(id);
        let is_back = |id: &NodeId| {
            if *id == me {
                self.went_back()
            } else {
                went_back(id)
            }
        };
        if voters
            .iter()
            .filter(|id| is_heard(id) && !is_back(id))
            .count()
            > voters.len() / 2
        {
            return DiskVerdict::WentBack;
        }
        if voters
            .iter()
            .any(|id| self.heard.get(id).is_some_and(|heard| heard.was_left))
        {
            return DiskVerdict::LeftBehind;
        }
        let unheard: Vec<NodeId> = voters.iter().filter(|id| !is_heard(id)).copied().collect();
        if unheard.is_empty() {
            DiskVerdict::RestoredTogether
        } else {
            DiskVerdict::Undecided(unheard)
        }
    }

    /// Updates and returns the disk states that the leader sends to the other members.
    /// `acknowledged` maps each member to the last committed entry that it acknowledged.
    pub fn tell(
        &mut self,
        me: NodeId,
        own: Starts,
        acknowledged: &BTreeMap<NodeId, LogIndex>,
    ) -> BTreeMap<NodeId, KnownDisk> {
        self.known.entry(me).or_default().starts = own;
        for (id, upto) in acknowledged {
            if let Some(known) = self.known.get_mut(id) {
                known.acknowledged = known.acknowledged.max(*upto);
            }
        }
        self.known.clone()
    }

    /// Adopts the leader's view of the disks. This node has caught up with the leader, so an
    /// earlier rollback of its own disk no longer matters.
    pub fn learn(&mut self, reported: BTreeMap<NodeId, KnownDisk>) {
        self.known.extend(reported);
        self.accusers.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk_facts(recent: &[u64], served: u64, last: LogIndex) -> DiskFacts {
        DiskFacts {
            starts: Starts {
                count: recent.len() as u64,
                recent: recent.to_vec(),
                served,
            },
            last,
        }
    }

    fn known(recent: &[u64], acknowledged: LogIndex) -> KnownDisk {
        KnownDisk {
            starts: disk_facts(recent, 0, 0).starts,
            acknowledged,
        }
    }

    const VOTERS: &[NodeId] = &[1, 2, 3];

    /// Creates a tracker that knows the given disks and has received the given reports.
    fn hearing(memory: &[(NodeId, KnownDisk)], heard: &[(NodeId, DiskFacts)]) -> DiskMemory {
        let mut node = DiskMemory::new(memory.iter().cloned().collect());
        heard
            .iter()
            .for_each(|(id, facts)| node.hear(*id, facts, None, &DiskFacts::default()));
        node
    }

    #[test]
    fn older_disk_is_recognised() {
        let before = known(&[11, 22], 90);
        assert!(
            !before.is_ahead_of(&disk_facts(&[11, 22], 2, 95)),
            "the same process"
        );
        assert!(
            !before.is_ahead_of(&disk_facts(&[11, 22, 33], 2, 90)),
            "the next process"
        );
        assert!(
            before.is_ahead_of(&disk_facts(&[11, 22, 33], 2, 89)),
            "it lacks an acknowledged entry"
        );
        assert!(
            before.is_ahead_of(&disk_facts(&[11, 23], 1, 95)),
            "the copy is from before the last start"
        );
        assert!(
            before.is_ahead_of(&disk_facts(&[11], 1, 95)),
            "the last start is missing"
        );
    }

    #[test]
    fn only_the_last_starts_are_remembered() {
        let mut starts = Starts::default();
        (1..=STARTS_KEPT as u64 + 9).for_each(|number| starts.begin(number * 10));
        assert_eq!(
            (starts.recent.len(), starts.number(10), starts.number(9)),
            (STARTS_KEPT, Some(100), None)
        );
        assert!(starts.contains(9, 1), "too old to say");
    }

    #[test]
    fn g1_single_old_disk_is_refused() {
        let memory = [(1, known(&[11, 22], 90)), (2, known(&[1, 2, 3, 4, 55], 90))];
        let (old, sound) = (
            disk_facts(&[11, 23], 1, 80),
            disk_facts(&[1, 2, 3, 4, 55, 66], 5, 99),
        );
        let mut node = hearing(&memory, &[(1, old.clone())]);
        assert_eq!(
            node.evaluate(1, 3, VOTERS, &BTreeSet::new()),
            DiskVerdict::Undecided(vec![2])
        );
        assert_eq!(
            node.evaluate(1, 3, VOTERS, &BTreeSet::from([2])),
            DiskVerdict::WentBack,
            "an earlier release counts as sound"
        );
        let mut node = hearing(&memory, &[(1, old), (2, sound)]);
        assert_eq!(
            node.evaluate(2, 3, VOTERS, &BTreeSet::new()),
            DiskVerdict::Sound
        );
        assert_eq!(
            node.evaluate(1, 3, VOTERS, &BTreeSet::new()),
            DiskVerdict::WentBack
        );
    }

    #[test]
    fn disk_that_acknowledges_more_stays_sound() {
        let (old, sound) = (disk_facts(&[11, 23], 1, 80), disk_facts(&[55], 1, 99));
        let mut node = hearing(&[(1, known(&[11, 22], 90))], &[(2, sound)]);
        assert_eq!(
            node.evaluate(2, 3, VOTERS, &BTreeSet::new()),
            DiskVerdict::Sound
        );
        let _ = node.tell(3, Starts::default(), &BTreeMap::from([(2, 200)]));
        node.hear(1, &old, None, &DiskFacts::default());
        assert_eq!(
            node.evaluate(1, 3, VOTERS, &BTreeSet::new()),
            DiskVerdict::WentBack
        );
    }

    #[test]
    fn older_disk_does_not_lead_before_it_has_caught_up() {
        let (own, later) = (disk_facts(&[11, 23], 1, 80), known(&[11, 22], 90));
        let mut node = DiskMemory::default();
        node.hear(2, &disk_facts(&[55], 1, 99), Some(later), &own);
        node.hear(
            2,
            &disk_facts(&[55], 1, 99),
            Some(known(&[11, 23], 0)),
            &own,
        );
        assert!(
            node.went_back(),
            "the other node goes on together with this one"
        );
        node.learn(BTreeMap::new());
        assert!(!node.went_back());
        node.hear(
            2,
            &disk_facts(&[55], 1, 99),
            Some(known(&[11, 22], 90)),
            &disk_facts(&[11, 23], 2, 80),
        );
        assert!(!node.went_back(), "a cluster has gone on from this disk");
    }

    #[test]
    fn cluster_that_was_restored_together_goes_on() {
        let memory = [(1, known(&[11, 22], 90)), (2, known(&[1, 2, 3, 4, 55], 90))];
        let (first, second) = (
            disk_facts(&[11, 23], 1, 80),
            disk_facts(&[1, 2, 3, 4, 56], 4, 85),
        );
        let mut node = hearing(&memory, &[(1, first.clone()), (2, second)]);
        assert_eq!(
            node.evaluate(1, 3, VOTERS, &BTreeSet::new()),
            DiskVerdict::RestoredTogether
        );
        assert_eq!(
            node.evaluate(2, 3, VOTERS, &BTreeSet::new()),
            DiskVerdict::Sound,
            "the memory begins anew"
        );
        let led = disk_facts(&[1, 2, 3, 4, 56], 5, 85);
        let mut node = hearing(&memory, &[(1, first), (2, led)]);
        assert_eq!(
            node.evaluate(1, 3, VOTERS, &BTreeSet::new()),
            DiskVerdict::LeftBehind
        );
    }
}
