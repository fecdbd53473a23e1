//! Detects a disk that was restored from an older copy, such as a virtual machine snapshot (G1).
//!
//! Such a disk has lost votes and log entries that it had acknowledged. The other members recognize
//! it in one of two ways: the disk lacks the last start that they remember, or its log ends before
//! an entry that it had acknowledged.

use super::{LogIndex, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How many of its last starts a disk remembers.
const STARTS_KEPT: usize = 64;

/// The starts of a node with the same disk.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Starts {
    /// How many there were.
    pub count: u64,
    /// A random number for each of the last 64, the latest last.
    pub recent: Vec<u64>,
    /// The last start after which the node was up to date with its cluster; 0 if it never was.
    pub served: u64,
}

impl Starts {
    /// Records a start. `number` is random.
    pub fn begin(&mut self, number: u64) {
        self.count += 1;
        self.recent.push(number);
        let surplus = self.recent.len().saturating_sub(STARTS_KEPT);
        self.recent.drain(..surplus);
    }

    /// The random number of a start, counted from 1. `None` if the disk never saw it, or has
    /// forgotten it.
    fn number(&self, start: u64) -> Option<u64> {
        let later = usize::try_from(self.count.checked_sub(start)?).ok()?;
        self.recent.iter().rev().nth(later).copied()
    }

    /// Whether the disk has seen this start. A start that is too old to be remembered counts as
    /// seen.
    fn contains(&self, start: u64, number: u64) -> bool {
        self.number(start)
            .map_or(start <= self.count, |own| own == number)
    }
}

/// What a node reports about its disk.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DiskFacts {
    /// The starts with this disk.
    pub starts: Starts,
    /// The last entry of its log.
    pub last: LogIndex,
}

/// What the other members remember about the disk of a member.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct KnownDisk {
    /// The starts that they have seen.
    pub starts: Starts,
    /// The last committed entry that the disk has acknowledged, as far as they know.
    pub acknowledged: LogIndex,
}

impl KnownDisk {
    /// Whether a disk with these facts was restored from an older copy.
    #[must_use]
    pub fn is_ahead_of(&self, facts: &DiskFacts) -> bool {
        let last = self.starts.recent.last();
        facts.last < self.acknowledged
            || last.is_some_and(|last| !facts.starts.contains(self.starts.count, *last))
    }

    /// Whether a cluster has used the disk after it was put back. Then the node has served after a
    /// start that this member does not know.
    fn was_left_by(&self, facts: &DiskFacts) -> bool {
        let served = facts.starts.served;
        facts
            .starts
            .number(served)
            .is_some_and(|number| !self.starts.contains(served, number))
    }
}

/// Whether a node may work with a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DiskVerdict {
    /// The member's disk has everything that this node remembers of it.
    Sound,
    /// The disks of a majority were put back, and no cluster has used them since. So the whole
    /// cluster was restored. The nodes go on together, and the newest disk has the log that counts.
    RestoredTogether,
    /// The member's disk was restored from an older copy, but the disks of a majority were not.
    WentBack,
    /// The member's disk was restored from an older copy. This node must hear from these voters
    /// before it can decide.
    Undecided(Vec<NodeId>),
    /// The disks of a majority were put back, and their cluster went on without this node.
    LeftBehind,
}

/// What a node knows about the disks of the members.
#[derive(Clone, Default, Debug)]
pub struct DiskMemory {
    /// What this node remembers about the members' disks. It includes what earlier processes
    /// stored.
    pub known: BTreeMap<NodeId, KnownDisk>,
    /// What each node has reported about its disk since this process started.
    heard: BTreeMap<NodeId, HeardDisk>,
    /// The members that remember a later state of this node's disk.
    accusers: BTreeSet<NodeId>,
}

/// What a member reported in its last handshake, compared with what this node remembered at that
/// moment. The comparison is stored, because the remembered facts change later.
#[derive(Clone, Debug)]
struct HeardDisk {
    starts: Starts,
    went_back: bool,
    was_left: bool,
}

impl DiskMemory {
    /// Creates a memory from what an earlier process stored.
    #[must_use]
    pub fn new(known: BTreeMap<NodeId, KnownDisk>) -> Self {
        Self {
            known,
            ..Self::default()
        }
    }

    /// Records what a node reports about its own disk (`theirs`), and what it remembers about this
    /// node's disk (`mine`). `own` has the facts of this node's disk.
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
        // The other member accuses this disk. The accusation holds until this node has the state of
        // a leader, even if the other member forgets it earlier because both go on together. There
        // is no accusation if a cluster has used this disk since: then the other member was left
        // behind.
        if mine.is_some_and(|known| known.is_ahead_of(own) && !known.was_left_by(own)) {
            self.accusers.insert(from);
        }
    }

    /// Whether another member remembers a later state of this node's disk. Such a node must not
    /// lead.
    #[must_use]
    pub fn went_back(&self) -> bool {
        !self.accusers.is_empty()
    }

    /// The members that remember a later state of this node's disk.
    pub fn accusers(&self) -> impl Iterator<Item = NodeId> {
        self.accusers.iter().copied()
    }

    /// Decides whether the node `me` may work with `peer`, and remembers the disks that it accepts.
    /// `silent` holds the voters whose release does not report about disks. Their disks count as
    /// sound.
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

    /// What the leader `me` sends to the other members. `acknowledged` has the last committed entry
    /// that each member has acknowledged.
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

    /// Takes over what the leader remembers. This node has the leader's state, so an earlier state
    /// of its disk does not matter.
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

    /// Node 3 with this memory, after it has heard these nodes.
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
