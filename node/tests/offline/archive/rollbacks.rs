//! Random sequences of rollbacks, restarts, restores, and bucket faults. The expected results come
//! from comparing whole logs, independently of timelines.

use super::cluster::{Cluster, ROUND_MS, is_active};
use super::{Fault, Node, new_cluster};
use crate::replay::log::ReplayEntry;
use curfew_backup::archive::{ArchiveError, GapPolicy};
use curfew_model::command::{Command, Selector};
use curfew_model::domain::{ClusterId, SessionId, Timestamp};
use curfew_state::SessionRestoreMode;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::BTreeMap;
use std::path::PathBuf;

const STEPS: usize = 80;

type Bucket = BTreeMap<PathBuf, Vec<u8>>;

struct Scenario {
    rng: StdRng,
    cluster: Cluster,
    sessions: Vec<SessionId>,
    needs_timeline: bool,
    /// The longest history that has reached the current cluster's archive.
    archived: Vec<ReplayEntry>,
    /// Includes the logouts of earlier clusters.
    archived_logouts: Vec<SessionId>,
    /// The length of the log in the disk snapshot.
    snapshot_len: usize,
    /// The processes at the time of the snapshot, and the value of `needs_timeline`.
    memory: Option<(Vec<Node>, bool)>,
    was_memory_restored: bool,
    old_bucket: Bucket,
    /// Whether the bucket was reverted, and no writer has settled since.
    is_reverted: bool,
    situations: Vec<&'static str>,
}

impl Scenario {
    fn new(seed: u64) -> Self {
        let mut cluster = Cluster::new();
        cluster.confirms = true;
        let old_bucket = cluster.storage.files().stored.clone();
        Self {
            rng: StdRng::seed_from_u64(seed),
            sessions: Vec::new(),
            needs_timeline: false,
            archived: cluster.log.clone(),
            archived_logouts: Vec::new(),
            snapshot_len: cluster.log.len(),
            memory: None,
            was_memory_restored: false,
            old_bucket,
            is_reverted: false,
            situations: Vec::new(),
            cluster,
        }
    }

    fn bucket(&self) -> Bucket {
        self.cluster.storage.files().stored.clone()
    }

    fn note(&mut self, situation: &'static str, has_occurred: bool) {
        self.situations.extend(has_occurred.then_some(situation));
    }

    fn is_healthy(&self) -> bool {
        let id = |entry: &ReplayEntry| entry.request.as_ref().map(|request| request.id);
        let prefix = self.cluster.log.iter().take(self.archived.len());
        prefix.map(id).eq(self.archived.iter().map(id))
    }

    /// Returns the number of log entries that `head` covers.
    fn head_len(&self) -> usize {
        let head = self.cluster.archive().head().expect("a readable head");
        head.map_or(0, |(header, _)| {
            (header.index - self.cluster.origin.last_applied()) as usize
        })
    }

    fn step(&mut self) {
        let id = self.rng.random_range(0..3);
        match self.rng.random_range(0..100) {
            0..25 => self.write(),
            25..30 => self.elect_leader(),
            30..58 => self.run_unreliable_rounds(id),
            58..62 => self.cluster.nodes[id].apply_up_to(&self.cluster.log),
            62..69 => self.restart(id),
            69..77 => self.take_snapshot(),
            77..83 => self.roll_back(),
            83..86 => self.start_old_disk(id),
            86..89 if !self.is_reverted => self.old_bucket = self.bucket(),
            89..92 if self.is_healthy() => {
                self.note("reverted bucket", self.bucket() != self.old_bucket);
                self.cluster.storage.files().stored = self.old_bucket.clone();
                self.is_reverted = true;
            }
            92..95 => self.cluster.storage.files().is_low_on_space ^= true,
            95 => self.restore_into_successor(),
            _ => self.settle_if_reverted(),
        }
        // Until the restore, the archivers keep running, as if the nodes had forgotten the fence.
        if self.cluster.has_stopped && (self.is_healthy() || self.rng.random_bool(0.3)) {
            self.restore_into_successor();
        }
    }

    fn write(&mut self) {
        if std::mem::take(&mut self.needs_timeline) {
            self.cluster.begin_timeline();
        }
        if self.sessions.is_empty() || self.rng.random_bool(0.55) {
            self.sessions.push(self.cluster.log_in("ann"));
        } else {
            let position = self.rng.random_range(0..self.sessions.len());
            self.cluster.log_out(self.sessions.swap_remove(position));
        }
    }

    fn elect_leader(&mut self) {
        self.cluster.commit_blank();
        self.needs_timeline = true;
    }

    fn run_unreliable_rounds(&mut self, first: usize) {
        self.cluster.now_ms += ROUND_MS;
        for id in (0..3).cycle().skip(first).take(3) {
            let has_quorum = self.rng.random_bool(0.75);
            let is_behind = self.cluster.nodes[id].applied < self.head_len();
            self.note("lagging node", is_behind && has_quorum && self.is_healthy());
            let kinds = [Fault::Rejected, Fault::ResponseLost];
            let faults = (0..12).map(|_| {
                kinds
                    .choose(&mut self.rng)
                    .copied()
                    .filter(|_| self.rng.random_bool(0.06))
            });
            self.cluster.storage.files().faults = faults.collect();
            let has_changed = self.check(|cluster| cluster.round(id, has_quorum));
            assert!(
                !has_changed || has_quorum || !is_behind || self.is_reverted,
                "a lagging node changed the archive"
            );
        }
    }

    fn has_lost_confirmation(&self) -> bool {
        let lost = self.archived.iter().skip(self.snapshot_len);
        lost.filter_map(|entry| entry.request.as_ref())
            .any(|request| request.command == Command::ConfirmArchive)
    }

    fn restart(&mut self, id: usize) {
        let applied = self.cluster.nodes[id].applied;
        if self.was_memory_restored && !self.is_healthy() && !self.has_lost_confirmation() {
            // Only the entry times in memory identify changes that were archived without a quorum.
            self.cluster.nodes[id] = self.cluster.node_from_log(id, applied);
            return;
        }
        if self.rng.random() {
            self.check(|cluster| cluster.nodes[id].archiver.flush());
        }
        self.cluster.nodes[id] = self.cluster.node_from_disk(id, applied);
        self.note("restart after a rollback", !self.is_healthy());
    }

    fn take_snapshot(&mut self) {
        if !self.is_healthy() {
            return;
        }
        self.snapshot_len = self.cluster.log.len();
        self.memory = None;
        if self.rng.random_bool(0.7) {
            // An archiver can't be cloned, so the snapshot gets the originals.
            let copies = (0..3)
                .map(|id| self.cluster.node_from_log(id, self.snapshot_len))
                .collect();
            self.memory = Some((
                std::mem::replace(&mut self.cluster.nodes, copies),
                self.needs_timeline,
            ));
        }
    }

    fn roll_back(&mut self) {
        self.settle_if_reverted();
        self.cluster.log.truncate(self.snapshot_len);
        self.cluster.has_stopped = false;
        // A running archiver follows only `head`, so it can't see a loss that `head` doesn't cover.
        let is_visible = self.is_healthy() || self.head_len() > self.snapshot_len;
        let memory = self.memory.take().filter(|_| is_visible);
        self.was_memory_restored = memory.is_some();
        if let Some((nodes, needs_timeline)) = memory {
            self.cluster.nodes = nodes;
            self.needs_timeline = needs_timeline;
        } else {
            self.cluster.restart_all();
            self.elect_leader();
        }
        self.note("harmless rollback", self.is_healthy());
        if self.rng.random() {
            while self.cluster.log.len() <= self.archived.len() {
                self.write();
            }
            for id in 0..3 {
                self.cluster.nodes[id].apply_up_to(&self.cluster.log);
                self.cluster.storage.files().is_unreachable = true;
                self.check(|cluster| cluster.round(id, true));
            }
            assert!(!self.cluster.has_stopped, "an outage stopped the cluster");
        }
    }

    /// Runs one node from the snapshot for longer than a takeover needs, while its peers are down.
    fn start_old_disk(&mut self, id: usize) {
        self.settle_if_reverted();
        let is_behind = self.snapshot_len < self.archived.len();
        self.note("lone old disk", is_behind);
        self.cluster.nodes[id] = self.cluster.node_from_disk(id, self.snapshot_len);
        let has_changed = self.check(|cluster| {
            for _ in 0..6 {
                cluster.now_ms += ROUND_MS;
                cluster.round(id, false)?;
            }
            cluster.nodes[id].archiver.flush()
        });
        assert!(
            !(is_behind && has_changed),
            "an old disk changed the archive"
        );
    }

    fn settle_if_reverted(&mut self) {
        if self.is_reverted {
            self.settle();
        }
    }

    fn settle(&mut self) {
        self.cluster.run_rounds(8);
        self.is_reverted = false;
        self.check_restore();
        assert_eq!(self.archived.len(), self.cluster.log.len());
    }

    fn restore_into_successor(&mut self) {
        self.settle_if_reverted();
        self.note("restore after a stop", self.cluster.has_stopped);
        let cluster = &mut self.cluster;
        let mut state = cluster
            .load(GapPolicy::Reject)
            .expect("a complete archive")
            .state;
        let mut successor = new_cluster(Timestamp(cluster.now_ms), SessionRestoreMode::Resurrect);
        cluster.id = ClusterId(cluster.id.0 + 1);
        successor.id = cluster.id;
        state.restore(successor).expect("a formed cluster");
        cluster.origin = state;
        cluster.log.clear();
        cluster.has_stopped = false;
        cluster.restart_all();
        self.elect_leader();
        self.cluster.run_rounds(2);
        self.archived.clear();
        self.check_restore();
        self.old_bucket = self.bucket();
        self.take_snapshot();
    }

    /// Runs an operation, ends any faults, and checks the properties. Returns whether the bucket changed.
    fn check(&mut self, operation: impl FnOnce(&mut Cluster) -> Result<(), ArchiveError>) -> bool {
        let before = self.bucket();
        let had_stopped = self.cluster.has_stopped;
        let is_healthy = self.is_healthy();
        let result = operation(&mut self.cluster);
        self.cluster.storage.files().faults.clear();
        self.cluster.storage.files().is_unreachable = false;
        match result {
            Err(ArchiveError::File(..) | ArchiveError::Prune(_)) => self.note("bucket fault", true),
            Err(ArchiveError::AheadOfCluster) if !is_healthy => {}
            result => result.expect("the operation succeeds"),
        }
        if self.cluster.has_stopped && !had_stopped {
            assert!(!is_healthy, "a healthy cluster stopped");
            let has_overtaken = self.cluster.log.len() > self.archived.len();
            let timeline = |log| self.cluster.state_after(log).history_point().timeline;
            let is_same_timeline = timeline(&self.archived) == timeline(&self.cluster.log);
            self.note("stop behind the archive", !has_overtaken);
            self.note(
                "stop ahead in the same timeline",
                has_overtaken && is_same_timeline,
            );
            self.note(
                "stop ahead in another timeline",
                has_overtaken && !is_same_timeline,
            );
        }
        let after = self.bucket();
        if after == before {
            return false;
        }
        assert!(is_healthy, "a rolled-back cluster changed the archive");
        self.note(
            "pruning",
            before.keys().any(|path| !after.contains_key(path)),
        );
        if !self.is_reverted {
            self.check_restore();
        }
        true
    }

    fn check_restore(&mut self) {
        let state = self
            .cluster
            .load(GapPolicy::Reject)
            .expect("a complete archive")
            .state;
        let len = (state.last_applied() - self.cluster.origin.last_applied()) as usize;
        assert!(len >= self.archived.len(), "the archive lost entries");
        for entry in &self.cluster.log[self.archived.len()..len] {
            if let Some(request) = &entry.request
                && let Command::Revoke(revoke) = &request.command
                && let Selector::SessionId(session) = revoke.selector
                && state.session(&session).is_some()
            {
                self.archived_logouts.push(session);
                self.situations.push("archived logout");
            }
            self.archived.push(entry.clone());
        }
        for session in &self.archived_logouts {
            assert!(!is_active(&state, *session), "a restore undoes a logout");
        }
        assert_eq!(
            state.digest(),
            self.cluster.state_after(&self.archived).digest()
        );
    }

    fn run(mut self) -> Vec<&'static str> {
        for _ in 0..STEPS {
            self.step();
        }
        if !self.is_healthy() {
            self.check(|cluster| cluster.round(0, true));
            assert!(self.cluster.has_stopped, "a rollback went unnoticed");
            self.restore_into_successor();
        }
        self.settle();
        self.situations
    }
}

#[test]
fn archived_logouts_survive_and_healthy_clusters_keep_running() {
    let mut situations = Vec::new();
    let mut failed_seeds = Vec::new();
    for seed in 0..crate::replay::default_proptest_config().cases.max(64) {
        match std::panic::catch_unwind(|| Scenario::new(seed.into()).run()) {
            Ok(seen) => situations.extend(seen),
            Err(_) => failed_seeds.push(seed),
        }
    }
    assert!(failed_seeds.is_empty(), "failed seeds: {failed_seeds:?}");
    for expected in [
        "archived logout",
        "bucket fault",
        "harmless rollback",
        "lagging node",
        "lone old disk",
        "pruning",
        "restart after a rollback",
        "restore after a stop",
        "reverted bucket",
        "stop ahead in another timeline",
        "stop ahead in the same timeline",
        "stop behind the archive",
    ] {
        let count = situations.iter().filter(|seen| **seen == expected).count();
        assert!(count >= 5, "{expected:?} occurred only {count} times");
    }
}
