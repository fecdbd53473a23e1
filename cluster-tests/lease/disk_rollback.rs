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
use curfew_model::domain::{DiskState, DiskTracker, DiskVerdict, KnownDisk, NodeId, StartHistory};
use std::collections::BTreeMap;

const SCHEDULES: u64 = 5_000;

/// A deliberately injected bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DiskBug {
    /// Nodes skip the disk check in the handshake.
    SkipsDiskCheck,
    /// A node does not compare its state with the leader's.
    SkipsStateComparison,
}

/// A log entry. The ID distinguishes entries that reuse a term and index after a rollback.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct DiskEntry {
    term: u64,
    id: u64,
}

#[derive(Clone, Default)]
struct SimulatedDisk {
    log: Vec<DiskEntry>,
    committed: usize,
    term: u64,
    starts: StartHistory,
    known_disks: BTreeMap<NodeId, KnownDisk>,
    has_diverged: bool,
}

#[derive(Default)]
struct DiskNode {
    disk: SimulatedDisk,
    /// `None` while the node is stopped.
    tracker: Option<DiskTracker>,
    is_ready: bool,
}

struct DiskSimulation {
    rng: Rng,
    bug: Option<DiskBug>,
    nodes: Vec<DiskNode>,
    leader: Option<usize>,
    copies: Vec<Vec<SimulatedDisk>>,
    acknowledged: Vec<u64>,
    last_id: u64,
}

fn to_node_id(node: usize) -> NodeId {
    node as NodeId + 1
}

impl DiskSimulation {
    fn new(seed: u64, bug: Option<DiskBug>) -> Self {
        let mut rng = Rng::new(seed);
        let size = rng.pick(&[3, 3, 5]);
        let nodes: Vec<DiskNode> = (0..size).map(|_| DiskNode::default()).collect();
        let mut world = Self {
            rng,
            bug,
            leader: None,
            copies: vec![Vec::new(); size],
            nodes,
            acknowledged: Vec::new(),
            last_id: 0,
        };
        (0..size).for_each(|node| world.start(node));
        world
    }

    fn start(&mut self, node_index: usize) {
        self.last_id += 1;
        let node = &mut self.nodes[node_index];
        node.disk.starts.record_start(self.last_id);
        node.tracker = Some(DiskTracker::new(node.disk.known_disks.clone()));
    }

    fn stop(&mut self, node_index: usize) {
        self.nodes[node_index].tracker = None;
        self.nodes[node_index].is_ready = false;
        if self.leader == Some(node_index) {
            self.leader = None;
        }
    }

    fn disk_state(&self, node_index: usize) -> DiskState {
        let disk = &self.nodes[node_index].disk;
        DiskState {
            starts: disk.starts.clone(),
            last_index: disk.log.len() as u64,
        }
    }

    /// Performs a handshake and returns whether both nodes accept it.
    fn connect(&mut self, client: usize, server: usize) -> bool {
        let states = [self.disk_state(client), self.disk_state(server)];
        if [client, server].iter().any(|node_index| {
            self.nodes[*node_index].tracker.is_none() || self.nodes[*node_index].disk.has_diverged
        }) {
            return false;
        }
        if self.bug == Some(DiskBug::SkipsDiskCheck) {
            return true;
        }
        let [known_server_disk, known_client_disk] =
            [(client, server), (server, client)].map(|(node_index, peer)| {
                self.nodes[node_index]
                    .tracker
                    .as_ref()
                    .and_then(|tracker| tracker.known.get(&to_node_id(peer)).cloned())
            });
        let voters: Vec<NodeId> = (0..self.nodes.len()).map(to_node_id).collect();
        let [client_state, server_state] = states;
        let mut accepts = |node_index: usize,
                           peer: usize,
                           peer_state: &DiskState,
                           remembered_by_peer: Option<KnownDisk>,
                           local_state: &DiskState| {
            self.nodes[node_index]
                .tracker
                .as_mut()
                .is_some_and(|tracker| {
                    tracker.record_report(
                        to_node_id(peer),
                        peer_state,
                        remembered_by_peer,
                        local_state,
                    );
                    matches!(
                        tracker.evaluate(to_node_id(peer), to_node_id(node_index), &voters),
                        DiskVerdict::Consistent | DiskVerdict::ClusterRestored
                    )
                })
        };
        let client_accepts = accepts(
            client,
            server,
            &server_state,
            known_client_disk,
            &client_state,
        );
        accepts(
            server,
            client,
            &client_state,
            known_server_disk,
            &server_state,
        ) && client_accepts
    }

    fn connect_to_peers(&mut self, node_index: usize) -> Vec<usize> {
        (0..self.nodes.len())
            .filter(|peer| *peer != node_index && self.connect(node_index, *peer))
            .collect()
    }

    fn elect(&mut self, node_index: usize) {
        let can_campaign = self.nodes[node_index]
            .tracker
            .as_ref()
            .is_some_and(|tracker| !tracker.is_rolled_back())
            && !self.nodes[node_index].disk.has_diverged;
        if !can_campaign {
            return;
        }
        let peers = self.connect_to_peers(node_index);
        let last_log_id = |disk: &SimulatedDisk| {
            (
                disk.log.last().map_or(0, |entry| entry.term),
                disk.log.len(),
            )
        };
        let term = peers
            .iter()
            .chain([&node_index])
            .map(|peer| self.nodes[*peer].disk.term)
            .max()
            .unwrap_or(0)
            + 1;
        let votes: Vec<usize> = peers
            .into_iter()
            .filter(|peer| {
                last_log_id(&self.nodes[*peer].disk) <= last_log_id(&self.nodes[node_index].disk)
            })
            .collect();
        // A node votes only if it knows of no rollback of either its own disk or the candidate's.
        if votes.len() < self.nodes.len() / 2
            || self.nodes[node_index]
                .tracker
                .as_ref()
                .is_none_or(DiskTracker::is_rolled_back)
        {
            return;
        }
        votes
            .iter()
            .chain([&node_index])
            .for_each(|voter| self.nodes[*voter].disk.term = term);
        self.nodes.iter_mut().for_each(|node| node.is_ready = false);
        self.leader = Some(node_index);
        self.mark_ready(node_index);
        self.write(false);
    }

    /// Records that a node is up to date, which must happen before it serves clients.
    fn mark_ready(&mut self, node_index: usize) {
        let node = &mut self.nodes[node_index];
        node.disk.starts.served = node.disk.starts.count;
        node.is_ready = true;
    }

    /// Appends and replicates an entry, optionally acknowledging it to a client.
    fn write(&mut self, should_acknowledge: bool) {
        let Some(leader) = self.leader else { return };
        self.last_id += 1;
        let entry = DiskEntry {
            term: self.nodes[leader].disk.term,
            id: self.last_id,
        };
        self.nodes[leader].disk.log.push(entry);
        let followers = self.connect_to_peers(leader);
        followers
            .iter()
            .for_each(|follower| self.replicate(leader, *follower));
        if followers.len() < self.nodes.len() / 2 {
            return self.stop(leader);
        }
        let log_len = self.nodes[leader].disk.log.len();
        self.nodes[leader].disk.committed = log_len;
        if should_acknowledge {
            self.acknowledged.push(entry.id);
        }
        let acknowledged: BTreeMap<NodeId, u64> = followers
            .iter()
            .chain([&leader])
            .map(|node_index| (to_node_id(*node_index), log_len as u64))
            .collect();
        let starts = self.disk_state(leader).starts;
        let report = self.nodes[leader]
            .tracker
            .as_mut()
            .map_or_else(BTreeMap::new, |tracker| {
                tracker.build_leader_report(to_node_id(leader), starts, &acknowledged)
            });
        for follower in followers {
            self.apply_on_follower(leader, follower, &report);
        }
        self.nodes[leader].disk.known_disks = report;
    }

    /// Copies the leader's log to the follower, using openraft's conflict rules.
    fn replicate(&mut self, leader: usize, follower: usize) {
        let log = self.nodes[leader].disk.log.clone();
        let term = self.nodes[leader].disk.term;
        let disk = &mut self.nodes[follower].disk;
        let conflict = (disk.committed..disk.log.len().min(log.len()))
            .find(|index| disk.log[*index].term != log[*index].term);
        let matched_len = conflict
            .unwrap_or(disk.log.len().min(log.len()))
            .max(disk.committed);
        disk.log.truncate(matched_len);
        disk.log.extend(log.into_iter().skip(matched_len));
        disk.term = term;
    }

    /// Applies committed entries on the follower, which becomes ready if its state matches the
    /// leader's.
    fn apply_on_follower(
        &mut self,
        leader: usize,
        follower: usize,
        report: &BTreeMap<NodeId, KnownDisk>,
    ) {
        let applied = self.nodes[leader].disk.committed;
        let state = self.nodes[leader].disk.log.clone();
        let disk = &mut self.nodes[follower].disk;
        let differs =
            disk.committed > applied || disk.log[..disk.committed] != state[..disk.committed];
        if differs && self.bug != Some(DiskBug::SkipsStateComparison) {
            disk.has_diverged = true;
            self.nodes[follower].is_ready = false;
            return;
        }
        disk.committed = disk.committed.max(applied);
        disk.known_disks.clone_from(report);
        if let Some(tracker) = &mut self.nodes[follower].tracker {
            tracker.apply_leader_report(report.clone());
        }
        self.mark_ready(follower);
    }

    fn step(&mut self) {
        let node_index = self.rng.below(self.nodes.len());
        match self.rng.below(10) {
            0 if self.nodes[node_index].tracker.is_some() => self.stop(node_index),
            0..=2 if self.nodes[node_index].tracker.is_none() => self.start(node_index),
            3 => self.copies[node_index].push(self.nodes[node_index].disk.clone()),
            4 | 5 if self.leader.is_none() => self.elect(node_index),
            _ => self.write(true),
        }
    }

    /// Restores random disks from copies, stopping those nodes or the whole cluster. Returns the
    /// number restored.
    fn roll_back_disks(&mut self) -> usize {
        let stop_all = self.rng.chance(70);
        let mut restored_count = 0;
        for node_index in 0..self.nodes.len() {
            let copy = (!self.copies[node_index].is_empty() && self.rng.chance(60))
                .then(|| self.rng.below(self.copies[node_index].len()));
            if stop_all || copy.is_some() {
                self.stop(node_index);
            }
            if let Some(copy) = copy {
                self.nodes[node_index].disk = self.copies[node_index][copy].clone();
                restored_count += 1;
            }
        }
        restored_count
    }

    /// Starts all nodes and lets them elect a leader.
    fn settle(&mut self) {
        for node_index in 0..self.nodes.len() {
            if self.nodes[node_index].tracker.is_none() {
                self.start(node_index);
            }
        }
        for round in 0..4 * self.nodes.len() {
            if self.leader.is_none() {
                self.elect(round % self.nodes.len());
            }
        }
        self.write(false);
    }

    fn find_missing_entry(&self, node_index: usize, since: usize) -> Option<u64> {
        let log = &self.nodes[node_index].disk.log;
        self.acknowledged[since..]
            .iter()
            .copied()
            .find(|entry_id| !log.iter().any(|entry| entry.id == *entry_id))
    }
}

/// Runs one schedule. Returns any violation, and whether the cluster kept serving after a majority
/// rollback.
fn run(seed: u64, bug: Option<DiskBug>) -> (Option<String>, bool) {
    let mut world = DiskSimulation::new(seed, bug);
    (0..40).for_each(|_| world.step());
    world.settle();
    let restored_count = world.roll_back_disks();
    let is_minority = restored_count < world.nodes.len().div_ceil(2);
    let since = if is_minority {
        0
    } else {
        world.acknowledged.len()
    };
    (0..40).for_each(|_| world.step());
    world.settle();
    let ready: Vec<usize> = (0..world.nodes.len())
        .filter(|node_index| world.nodes[*node_index].is_ready)
        .collect();
    let missing = ready
        .iter()
        .find_map(|node_index| Some((*node_index, world.find_missing_entry(*node_index, since)?)));
    let error = missing.map(|(node_index, entry_id)| {
        format!(
            "seed {seed}: {restored_count} disks were rolled back; node {} is ready without entry {entry_id}",
            to_node_id(node_index)
        )
    });
    (error, !is_minority && !ready.is_empty())
}

#[test]
fn ready_nodes_have_all_acknowledged_entries() {
    let mut survivors = 0;
    for seed in crate::seeds(SCHEDULES) {
        let (error, survived) = run(seed, None);
        assert_eq!(error, None);
        survivors += u64::from(survived);
    }
    println!("{survivors} of {SCHEDULES} clusters kept serving after a majority rollback");
    assert!(survivors > SCHEDULES / 10);
}

#[test]
fn injected_bugs_are_detected() {
    for bug in [DiskBug::SkipsDiskCheck, DiskBug::SkipsStateComparison] {
        assert!(
            (0..SCHEDULES).any(|seed| run(seed, Some(bug)).0.is_some()),
            "{bug:?} was not found"
        );
    }
}
