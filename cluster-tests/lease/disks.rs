//! Simulates disks that are restored from copies. Three or five nodes write to a log, stop, and
//! start. Their disks are copied at arbitrary times, and some are then restored, each from an older
//! or a newer copy.
//!
//! The production [`DiskTracker`] decides which nodes may connect. The log follows openraft's
//! rules: only terms and indexes are compared, and committed entries are assumed to match.
//!
//! - No ready node lacks an entry that was acknowledged after the last disk restore.
//! - If only a minority of the disks were restored, no acknowledged entry is lost. This requires
//!   that the other nodes were up to date, because a node that was down cannot know what a restored
//!   disk has lost.

use crate::random::Rng;
use curfew_model::domain::{DiskFacts, DiskMemory, DiskVerdict, KnownDisk, NodeId, Starts};
use std::collections::{BTreeMap, BTreeSet};

const SCHEDULES: u64 = 5_000;

/// A deliberately injected bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DiskMistake {
    /// Nodes skip the disk check in the handshake.
    IgnoresDisks,
    /// A node does not compare its state with the leader's.
    ComparesNothing,
}

/// A log entry. The ID distinguishes entries that reuse a term and index after a rollback.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct DiskEntry {
    term: u64,
    name: u64,
}

#[derive(Clone, Default)]
struct SimulatedDisk {
    log: Vec<DiskEntry>,
    committed: usize,
    term: u64,
    starts: Starts,
    known: BTreeMap<NodeId, KnownDisk>,
    contradicts: bool,
}

#[derive(Default)]
struct DiskNode {
    disk: SimulatedDisk,
    /// `None` while the node is stopped.
    memory: Option<DiskMemory>,
    ready: bool,
}

struct DiskSimulation {
    random: Rng,
    mistake: Option<DiskMistake>,
    nodes: Vec<DiskNode>,
    leader: Option<usize>,
    copies: Vec<Vec<SimulatedDisk>>,
    acknowledged: Vec<u64>,
    names: u64,
}

fn id(node: usize) -> NodeId {
    node as NodeId + 1
}

impl DiskSimulation {
    fn new(seed: u64, mistake: Option<DiskMistake>) -> Self {
        let mut random = Rng::new(seed);
        let size = random.pick(&[3, 3, 5]);
        let nodes: Vec<DiskNode> = (0..size).map(|_| DiskNode::default()).collect();
        let mut world = Self {
            random,
            mistake,
            leader: None,
            copies: vec![Vec::new(); size],
            nodes,
            acknowledged: Vec::new(),
            names: 0,
        };
        (0..size).for_each(|node| world.start(node));
        world
    }

    fn start(&mut self, at: usize) {
        self.names += 1;
        let node = &mut self.nodes[at];
        node.disk.starts.begin(self.names);
        node.memory = Some(DiskMemory::new(node.disk.known.clone()));
    }

    fn stop(&mut self, at: usize) {
        self.nodes[at].memory = None;
        self.nodes[at].ready = false;
        if self.leader == Some(at) {
            self.leader = None;
        }
    }

    fn disk_facts(&self, at: usize) -> DiskFacts {
        let disk = &self.nodes[at].disk;
        DiskFacts {
            starts: disk.starts.clone(),
            last: disk.log.len() as u64,
        }
    }

    /// Performs a handshake and returns whether both nodes accept it.
    fn connect(&mut self, one: usize, other: usize) -> bool {
        let facts = [self.disk_facts(one), self.disk_facts(other)];
        if [one, other]
            .iter()
            .any(|at| self.nodes[*at].memory.is_none() || self.nodes[*at].disk.contradicts)
        {
            return false;
        }
        if self.mistake == Some(DiskMistake::IgnoresDisks) {
            return true;
        }
        let [known_of_other, known_of_one] = [(one, other), (other, one)].map(|(at, of)| {
            self.nodes[at]
                .memory
                .as_ref()
                .and_then(|memory| memory.known.get(&id(of)).cloned())
        });
        let voters: Vec<NodeId> = (0..self.nodes.len()).map(id).collect();
        let [facts_of_one, facts_of_other] = facts;
        let mut accepts = |at: usize,
                           peer: usize,
                           theirs: &DiskFacts,
                           mine: Option<KnownDisk>,
                           own: &DiskFacts| {
            self.nodes[at].memory.as_mut().is_some_and(|memory| {
                memory.hear(id(peer), theirs, mine, own);
                matches!(
                    memory.evaluate(id(peer), id(at), &voters, &BTreeSet::new()),
                    DiskVerdict::Sound | DiskVerdict::RestoredTogether
                )
            })
        };
        let first = accepts(one, other, &facts_of_other, known_of_one, &facts_of_one);
        accepts(other, one, &facts_of_one, known_of_other, &facts_of_other) && first
    }

    fn peers_of(&mut self, at: usize) -> Vec<usize> {
        (0..self.nodes.len())
            .filter(|peer| *peer != at && self.connect(at, *peer))
            .collect()
    }

    fn elect(&mut self, at: usize) {
        let is_able = self.nodes[at]
            .memory
            .as_ref()
            .is_some_and(|memory| !memory.went_back())
            && !self.nodes[at].disk.contradicts;
        if !is_able {
            return;
        }
        let peers = self.peers_of(at);
        let end = |disk: &SimulatedDisk| {
            (
                disk.log.last().map_or(0, |entry| entry.term),
                disk.log.len(),
            )
        };
        let term = peers
            .iter()
            .chain([&at])
            .map(|peer| self.nodes[*peer].disk.term)
            .max()
            .unwrap_or(0)
            + 1;
        let votes: Vec<usize> = peers
            .into_iter()
            .filter(|peer| end(&self.nodes[*peer].disk) <= end(&self.nodes[at].disk))
            .collect();
        // A node votes only if it knows of no rollback of either its own disk or the candidate's.
        if votes.len() < self.nodes.len() / 2
            || self.nodes[at]
                .memory
                .as_ref()
                .is_none_or(DiskMemory::went_back)
        {
            return;
        }
        votes
            .iter()
            .chain([&at])
            .for_each(|voter| self.nodes[*voter].disk.term = term);
        self.nodes.iter_mut().for_each(|node| node.ready = false);
        self.leader = Some(at);
        self.serve(at);
        self.write(false);
    }

    /// Records that a node is up to date, which must happen before it serves clients.
    fn serve(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        node.disk.starts.served = node.disk.starts.count;
        node.ready = true;
    }

    /// Appends and replicates an entry, optionally acknowledging it to a client.
    fn write(&mut self, is_told: bool) {
        let Some(leader) = self.leader else { return };
        self.names += 1;
        let entry = DiskEntry {
            term: self.nodes[leader].disk.term,
            name: self.names,
        };
        self.nodes[leader].disk.log.push(entry);
        let followers = self.peers_of(leader);
        followers
            .iter()
            .for_each(|follower| self.replicate(leader, *follower));
        if followers.len() < self.nodes.len() / 2 {
            return self.stop(leader);
        }
        let log = self.nodes[leader].disk.log.len();
        self.nodes[leader].disk.committed = log;
        if is_told {
            self.acknowledged.push(entry.name);
        }
        let acknowledged: BTreeMap<NodeId, u64> = followers
            .iter()
            .chain([&leader])
            .map(|at| (id(*at), log as u64))
            .collect();
        let own = self.disk_facts(leader).starts;
        let reported = self.nodes[leader]
            .memory
            .as_mut()
            .map_or_else(BTreeMap::new, |memory| {
                memory.tell(id(leader), own, &acknowledged)
            });
        for follower in followers {
            self.follow(leader, follower, &reported);
        }
        self.nodes[leader].disk.known = reported;
    }

    /// Copies the leader's log to the follower, using openraft's conflict rules.
    fn replicate(&mut self, leader: usize, follower: usize) {
        let (log, term) = (
            self.nodes[leader].disk.log.clone(),
            self.nodes[leader].disk.term,
        );
        let disk = &mut self.nodes[follower].disk;
        let conflict = (disk.committed..disk.log.len().min(log.len()))
            .find(|at| disk.log[*at].term != log[*at].term);
        let kept = conflict
            .unwrap_or(disk.log.len().min(log.len()))
            .max(disk.committed);
        disk.log.truncate(kept);
        disk.log.extend(log.into_iter().skip(kept));
        disk.term = term;
    }

    /// Applies committed entries on the follower, which becomes ready if its state matches the
    /// leader's.
    fn follow(&mut self, leader: usize, follower: usize, reported: &BTreeMap<NodeId, KnownDisk>) {
        let (applied, state) = (
            self.nodes[leader].disk.committed,
            self.nodes[leader].disk.log.clone(),
        );
        let disk = &mut self.nodes[follower].disk;
        let differs =
            disk.committed > applied || disk.log[..disk.committed] != state[..disk.committed];
        if differs && self.mistake != Some(DiskMistake::ComparesNothing) {
            disk.contradicts = true;
            self.nodes[follower].ready = false;
            return;
        }
        disk.committed = disk.committed.max(applied);
        disk.known.clone_from(reported);
        if let Some(memory) = &mut self.nodes[follower].memory {
            memory.learn(reported.clone());
        }
        self.serve(follower);
    }

    fn step(&mut self) {
        let at = self.random.below(self.nodes.len());
        match self.random.below(10) {
            0 if self.nodes[at].memory.is_some() => self.stop(at),
            0..=2 if self.nodes[at].memory.is_none() => self.start(at),
            3 => self.copies[at].push(self.nodes[at].disk.clone()),
            4 | 5 if self.leader.is_none() => self.elect(at),
            _ => self.write(true),
        }
    }

    /// Restores random disks from copies, stopping those nodes or the whole cluster. Returns the
    /// number restored.
    fn put_back(&mut self) -> usize {
        let all = self.random.chance(70);
        let mut back = 0;
        for at in 0..self.nodes.len() {
            let copy = (!self.copies[at].is_empty() && self.random.chance(60))
                .then(|| self.random.below(self.copies[at].len()));
            if all || copy.is_some() {
                self.stop(at);
            }
            if let Some(copy) = copy {
                self.nodes[at].disk = self.copies[at][copy].clone();
                back += 1;
            }
        }
        back
    }

    /// Starts all nodes and lets them elect a leader.
    fn settle(&mut self) {
        for at in 0..self.nodes.len() {
            if self.nodes[at].memory.is_none() {
                self.start(at);
            }
        }
        for round in 0..4 * self.nodes.len() {
            if self.leader.is_none() {
                self.elect(round % self.nodes.len());
            }
        }
        self.write(false);
    }

    fn lacks(&self, at: usize, since: usize) -> Option<u64> {
        let log = &self.nodes[at].disk.log;
        self.acknowledged[since..]
            .iter()
            .copied()
            .find(|name| !log.iter().any(|entry| entry.name == *name))
    }
}

/// Runs one schedule. Returns any violation, and whether the cluster kept serving after a majority
/// rollback.
fn run(seed: u64, mistake: Option<DiskMistake>) -> (Option<String>, bool) {
    let mut world = DiskSimulation::new(seed, mistake);
    (0..40).for_each(|_| world.step());
    world.settle();
    let back = world.put_back();
    let is_minority = back < world.nodes.len().div_ceil(2);
    let since = if is_minority {
        0
    } else {
        world.acknowledged.len()
    };
    (0..40).for_each(|_| world.step());
    world.settle();
    let ready: Vec<usize> = (0..world.nodes.len())
        .filter(|at| world.nodes[*at].ready)
        .collect();
    let lacking = ready
        .iter()
        .find_map(|at| Some((*at, world.lacks(*at, since)?)));
    let error = lacking.map(|(at, name)| {
        format!(
            "seed {seed}: {back} disks went back; node {} is ready without entry {name}",
            id(at)
        )
    });
    (error, !is_minority && !ready.is_empty())
}

#[test]
fn no_ready_node_lacks_an_acknowledged_entry() {
    let mut went_on = 0;
    for seed in crate::seeds(SCHEDULES) {
        let (error, is_on) = run(seed, None);
        assert_eq!(error, None);
        went_on += u64::from(is_on);
    }
    println!("{went_on} of {SCHEDULES} clusters went on after a majority of the disks went back");
    assert!(went_on > SCHEDULES / 10);
}

#[test]
fn planted_mistakes_revive_entries() {
    for mistake in [DiskMistake::IgnoresDisks, DiskMistake::ComparesNothing] {
        assert!(
            (0..SCHEDULES).any(|seed| run(seed, Some(mistake)).0.is_some()),
            "{mistake:?} was not found"
        );
    }
}
