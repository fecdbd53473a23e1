//! Three real archivers write to an unreliable in-memory destination while their nodes restart,
//! install snapshots, lose quorum, and change secrets. At any point, a restore must reproduce the
//! state exactly and contain every write that was acknowledged before the time it reports.

mod cluster;
mod history;
mod loading;
mod rollbacks;
mod writing;

use crate::replay::log::{ReplayEntry, apply, logs, replay};
use curfew_backup::archive::{
    Archive, ArchiveError, ArchivedState, Archiver, ArchiverSettings, GapPolicy, Storage,
    WriteContent,
};
use curfew_crypto::secret::{ClusterSecret, SecretRing};
use curfew_crypto::tokens::initial_keyring;
use curfew_model::codec;
use curfew_model::domain::{AuditRecord, ClusterId, Policy, SecretHash, Session, Timestamp};
use curfew_state::{ChangeTracker, NewCluster, SessionRestoreMode, State, StateWriter};
use parking_lot::{Mutex, MutexGuard};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const CLUSTER: ClusterId = ClusterId(0x7f3a_c210);
/// The time of a barrier is this value plus the number of committed entries, so that a reported
/// time shows which entries were acknowledged. It is later than any time in a log.
const BARRIER_EPOCH: u64 = 1 << 62;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Fault {
    Rejected,
    ResponseLost,
    /// The write times out and takes effect later.
    Delayed,
}

#[derive(Default)]
struct Files {
    stored: BTreeMap<PathBuf, Vec<u8>>,
    delayed: Vec<(PathBuf, Vec<u8>)>,
    /// Faults to inject into upcoming requests.
    faults: Vec<Option<Fault>>,
    is_unreachable: bool,
    is_low_on_space: bool,
    unreadable: Option<PathBuf>,
    /// Runs while the next write is in flight.
    during_write: Option<Box<dyn FnOnce() + Send>>,
}

#[derive(Default)]
struct MemoryStorage(Mutex<Files>);

impl MemoryStorage {
    fn files(&self) -> MutexGuard<'_, Files> {
        self.0.lock()
    }

    fn paths(&self, suffix: &str) -> Vec<PathBuf> {
        let paths: Vec<_> = self.files().stored.keys().cloned().collect();
        paths
            .into_iter()
            .filter(|path| path.to_string_lossy().ends_with(suffix))
            .collect()
    }

    fn request<T>(&self, operation: impl FnOnce(&mut Files, Option<Fault>) -> T) -> io::Result<T> {
        let mut files = self.files();
        let outage = files.is_unreachable.then_some(Fault::Rejected);
        let fault = outage.or(files.faults.pop().flatten());
        let result = (fault != Some(Fault::Rejected)).then(|| operation(&mut files, fault));
        result
            .filter(|_| fault.is_none())
            .ok_or(io::ErrorKind::TimedOut.into())
    }
}

impl Storage for MemoryStorage {
    fn list(&self, directory: &Path) -> io::Result<Vec<(String, u64)>> {
        let entry = |(path, bytes): (&PathBuf, &Vec<u8>)| {
            Some((
                path.strip_prefix(directory).ok()?.display().to_string(),
                bytes.len() as u64,
            ))
        };
        self.request(|files, _| files.stored.iter().filter_map(entry).collect())
    }

    fn subdirectories(&self, directory: &Path) -> io::Result<Vec<String>> {
        let parent = |(path, _): (String, u64)| Some(path.split_once('/')?.0.to_owned());
        let mut names: Vec<_> = self
            .list(directory)?
            .into_iter()
            .filter_map(parent)
            .collect();
        names.dedup();
        Ok(names)
    }

    fn read(&self, path: &Path) -> io::Result<Box<dyn Read + Send>> {
        if self.files().unreadable.as_deref() == Some(path) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let bytes = self.request(|files, _| files.stored.get(path).cloned())?;
        Ok(Box::new(io::Cursor::new(
            bytes.ok_or(io::ErrorKind::NotFound)?,
        )))
    }

    fn write(&self, path: &Path, content: &mut WriteContent<'_>) -> io::Result<()> {
        let mut bytes = Vec::new();
        content(&mut bytes)?;
        let during_write = self.files().during_write.take();
        if let Some(callback) = during_write {
            callback();
        }
        self.request(|files, fault| match fault {
            Some(Fault::Delayed) => files.delayed.push((path.to_owned(), bytes)),
            _ => drop(files.stored.insert(path.to_owned(), bytes)),
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.request(|files, _| drop(files.stored.remove(path)))
    }

    fn is_low_on_space(&self, _: &Path) -> bool {
        self.files().is_low_on_space
    }
}

fn secrets(bytes: &[u8]) -> Arc<SecretRing> {
    let secret = |byte: &u8| {
        ClusterSecret::from_bytes(
            format!("{byte}-0123456789-abcdefghijklmnopqrstuvwxyz").as_bytes(),
        )
    };
    let secrets = bytes
        .iter()
        .map(|byte| secret(byte).expect("a valid secret"));
    Arc::new(SecretRing::new(secrets.collect()).expect("distinct secrets"))
}

#[derive(Clone, Debug)]
enum Action {
    Commit(usize),
    Apply,
    InstallSnapshot,
    Round {
        has_quorum: bool,
    },
    Maintain,
    Restart {
        is_clean: bool,
        replayed: usize,
        secrets: [u8; 2],
    },
    DeliverDelayedWrite,
    Restore,
}

/// Generates a node index, an action, and the faults to inject during that action.
fn steps() -> impl Strategy<Value = (usize, Action, Vec<Option<Fault>>)> {
    let restart = (
        any::<bool>(),
        0..10_usize,
        prop::sample::select(&[[1, 2], [2, 1]]),
    );
    let action = prop_oneof![
        8 => (1..8_usize).prop_map(Action::Commit),
        3 => Just(Action::Apply),
        1 => Just(Action::InstallSnapshot),
        16 => prop::bool::weighted(0.8).prop_map(|has_quorum| Action::Round { has_quorum }),
        6 => Just(Action::Maintain),
        1 => restart.prop_map(|(is_clean, replayed, secrets)| Action::Restart { is_clean, replayed, secrets }),
        1 => Just(Action::DeliverDelayedWrite),
        3 => Just(Action::Restore),
    ];
    let fault = prop::sample::select(&[Fault::Rejected, Fault::ResponseLost, Fault::Delayed]);
    (
        0..3_usize,
        action,
        prop::collection::vec(prop::option::weighted(0.1, fault), 5),
    )
}

struct Node {
    state: StateWriter,
    /// The number of applied entries.
    applied: usize,
    tracker: ChangeTracker,
    archiver: Arc<Archiver>,
}

impl Node {
    fn new(id: usize, state: State, applied: usize, archive: Archive, rows_max: usize) -> Self {
        let tracker = ChangeTracker::new(&state, rows_max);
        let state = StateWriter::new(state);
        let settings = ArchiverSettings {
            location: 0,
            node: id as u64 + 1,
            base_interval_ms: 60_000,
            check_interval_ms: 4_000,
        };
        let archiver = Archiver::new(archive, settings, state.view().clone(), tracker.clone());
        Self {
            state,
            applied,
            tracker,
            archiver: Arc::new(archiver),
        }
    }

    fn apply_up_to(&mut self, entries: &[ReplayEntry]) {
        let mut state = self.state.write();
        for batch in entries[self.applied..].chunks(3) {
            let applied = batch.iter().filter_map(|entry| apply(&mut state, entry));
            let rows: Vec<_> = applied.flat_map(|applied| applied.rows).collect();
            self.tracker.record(&state, &rows);
        }
        self.applied = entries.len();
    }
}

struct Simulation {
    log: Vec<ReplayEntry>,
    committed: usize,
    now_ms: u64,
    rows_max: usize,
    storage: Arc<MemoryStorage>,
    nodes: Vec<Node>,
    /// The latest time that any node has reported as archived.
    archived_until: Option<Timestamp>,
}

impl Simulation {
    fn new(log: Vec<ReplayEntry>, rows_max: usize) -> Self {
        let committed = 1 + log
            .iter()
            .position(|entry| entry.request.is_some())
            .expect("a first command");
        let mut sim = Self {
            log,
            committed,
            now_ms: 0,
            rows_max,
            storage: Arc::default(),
            nodes: Vec::new(),
            archived_until: None,
        };
        sim.nodes = (0..3)
            .map(|id| sim.start_node(id, committed, &[1, 2]))
            .collect();
        sim
    }

    /// Uses a fixed log of at least 40 entries, the first 10 of which are archived.
    fn with_initial_archive() -> Self {
        let mut runner = TestRunner::deterministic();
        let mut candidates =
            std::iter::repeat_with(|| logs(60).new_tree(&mut runner).expect("a log").current());
        let mut sim = Self::new(
            candidates.find(|log| log.len() >= 40).expect("a long log"),
            usize::MAX,
        );
        sim.settle(10);
        sim
    }

    fn archive(&self, cluster: ClusterId, ring: &[u8]) -> Archive {
        Archive::new(
            self.storage.clone(),
            Path::new("backups"),
            cluster,
            Some(secrets(ring)),
        )
    }

    fn start_node(&self, id: usize, applied: usize, ring: &[u8]) -> Node {
        let state = replay(&self.log[..applied]);
        Node::new(
            id,
            state,
            applied,
            self.archive(CLUSTER, ring),
            self.rows_max,
        )
    }

    fn step(&mut self, id: usize, action: &Action) -> Result<(), ArchiveError> {
        let node = &mut self.nodes[id];
        let committed = &self.log[..self.committed];
        self.archived_until = self.archived_until.max(node.archiver.status().until);
        match *action {
            Action::Commit(count) => self.committed = self.log.len().min(self.committed + count),
            Action::Apply => node.apply_up_to(committed),
            Action::InstallSnapshot => {
                let state = replay(committed);
                node.tracker.reset(&state);
                *node.state.write() = state;
                node.applied = committed.len();
            }
            Action::Round { has_quorum } => {
                self.now_ms += 1_000;
                node.archiver.read_head(self.now_ms)?;
                let barrier_at = has_quorum.then(|| {
                    node.apply_up_to(committed);
                    Timestamp(BARRIER_EPOCH + committed.len() as u64)
                });
                node.archiver.write_changes(self.now_ms, barrier_at)?;
            }
            Action::Maintain => node.archiver.maintain(self.now_ms)?,
            Action::Restart {
                is_clean,
                replayed,
                secrets,
            } => {
                let flush_result = is_clean.then(|| node.archiver.flush());
                let applied = node.applied;
                self.nodes[id] = self.start_node(id, applied.saturating_sub(replayed), &secrets);
                self.nodes[id].apply_up_to(&self.log[..applied]);
                flush_result.transpose()?;
            }
            Action::DeliverDelayedWrite => {
                let mut files = self.storage.files();
                let delayed = files.delayed.pop();
                files.stored.extend(delayed);
            }
            Action::Restore => {
                if let Some(archived_until) = self.archived_until {
                    let restored = self.restore().expect("the archive has a base");
                    self.assert_contains(&restored.state, archived_until);
                }
            }
        }
        Ok(())
    }

    /// Commits entries and runs without faults for long enough to archive them all.
    fn settle(&mut self, committed: usize) -> State {
        self.committed = committed;
        self.storage.files().faults.clear();
        for id in (0..3).cycle().take(15) {
            for action in [Action::Round { has_quorum: true }, Action::Maintain] {
                self.step(id, &action).expect("the destination works");
            }
        }
        let restored = self.restore().expect("the archive is complete");
        assert_eq!(restored.until, Timestamp(BARRIER_EPOCH + committed as u64));
        restored.state
    }

    /// Loads the archive and compares the result with the log.
    fn restore(&self) -> Result<ArchivedState, ArchiveError> {
        self.storage.files().faults.clear();
        let restored = self
            .archive(CLUSTER, &[1, 2])
            .load(&[], GapPolicy::Reject)?;
        let count = self
            .log
            .partition_point(|entry| entry.index <= restored.state.last_applied());
        assert!(
            restored.state.rows().eq(replay(&self.log[..count]).rows()),
            "the rows differ"
        );
        self.assert_contains(&restored.state, restored.until);
        Ok(restored)
    }

    fn assert_contains(&self, state: &State, until: Timestamp) {
        let last_acknowledged = &self.log[(until.0 - BARRIER_EPOCH) as usize - 1];
        assert!(
            state.last_applied() >= last_acknowledged.index,
            "an acknowledged write is missing"
        );
    }
}

fn ends_early(restored: &ArchivedState) -> bool {
    restored
        .warnings
        .iter()
        .any(|warning| warning.contains("ends early"))
}

/// Checks that starting a new cluster changes only what the manual lists.
fn assert_restore_preserves_state(mut state: State) {
    /// Cluster identity, signing keys, the root key, the feed, expiring outcomes, retired nodes, time,
    /// invitations, the audit log, imports, reindexing, webhooks, and non-session values.
    const CHANGED_TAGS: [u8; 18] = [
        1, 3, 4, 6, 8, 9, 10, 11, 13, 15, 18, 19, 22, 26, 28, 33, 34, 36,
    ];
    const SESSION_TAG: u8 = 5;
    let preserved_state = |state: &State| {
        let rows: Vec<_> = state
            .rows()
            .filter(|(key, _)| !CHANGED_TAGS.contains(&key[0]))
            .collect();
        (
            rows,
            state.count_active_at(state.last_applied_at()),
            state.count_permanent_values().unwrap_or(0),
        )
    };
    let mut before = preserved_state(&state);
    let now = state.last_applied_at();
    for (_, row) in before.0.iter_mut().filter(|(key, _)| key[0] == SESSION_TAG) {
        let mut session: Session = codec::decode(row).expect("a session");
        if let (Some(rotation), None) = (&mut session.rotation, &session.ended) {
            rotation.anchor = None;
            *row = codec::encode(&session);
        }
    }
    let keyring = initial_keyring(&secrets(&[1]), now, &Policy::default(), [[1; 12], [2; 12]]);
    state
        .restore(new_cluster(
            now,
            SessionRestoreMode::Keep(keyring, SecretHash([9; 32])),
        ))
        .expect("a formed cluster");
    assert_eq!(preserved_state(&state), before);
}

pub(crate) fn new_cluster(now: Timestamp, sessions: SessionRestoreMode) -> NewCluster {
    let record = AuditRecord {
        at: now,
        key_name: "operator".to_owned(),
        key_id: None,
        client: "-".to_owned(),
        method: "-".to_owned(),
        path: "curfew restore".to_owned(),
        target: None,
        reason: None,
        request_id: "-".to_owned(),
        status: 200,
        code: None,
        count: 1,
    };
    NewCluster {
        id: ClusterId(2),
        now,
        sessions,
        record,
        is_drill: false,
    }
}

proptest! {
    #![proptest_config(crate::replay::default_proptest_config())]

    #[test]
    fn restore_reproduces_the_state_at_any_point(
        log in logs(120),
        steps in prop::collection::vec(steps(), 20..120),
        rows_max in prop::sample::select(&[12, 60, usize::MAX]),
        is_low_on_space in any::<bool>(),
        damage in prop::collection::vec(any::<(Index, Option<Index>)>(), 3),
    ) {
        let mut sim = Simulation::new(log, rows_max);
        sim.storage.files().is_low_on_space = is_low_on_space;
        for (id, action, faults) in steps {
            let has_faults = faults.iter().any(Option::is_some);
            sim.storage.files().faults = faults;
            match sim.step(id, &action) {
                Err(ArchiveError::File(..) | ArchiveError::Prune(_)) if has_faults => {}
                result => result?,
            }
        }
        let state = sim.settle(sim.log.len());

        // `head` and the last file both record where the archive ends, so losing one is detected.
        let paths = sim.storage.paths("");
        let intact = sim.storage.files().stored.clone();
        for (file, flipped) in damage {
            let mut corrupt_files = intact.clone();
            let path = file.get(&paths);
            match flipped {
                Some(byte) => *byte.get_mut(corrupt_files.get_mut(path).expect("a stored file")) ^= 1,
                None => drop(corrupt_files.remove(path)),
            }
            sim.storage.files().stored = corrupt_files;
            if let Ok(restored) = sim.restore() && restored.state.digest() != state.digest() {
                prop_assert!(flipped.is_none() && ends_early(&restored), "{:?}", restored.warnings);
            }
        }
        assert_restore_preserves_state(state);
    }
}

#[test]
fn writer_repairs_a_gap_and_keeps_recent_bases() {
    let mut sim = Simulation::with_initial_archive();
    let initial_bases = sim.storage.paths(".base").len();
    for committed in [20, 30, 40] {
        let before_gap = sim.restore().unwrap().state.digest();
        sim.settle(committed);
        let newest = sim.storage.paths(".segment").pop().unwrap();
        sim.storage.files().stored.remove(&newest);
        let partial = sim.restore().unwrap();
        assert_eq!(partial.state.digest(), before_gap);
        assert!(ends_early(&partial));
        sim.settle(committed);
    }
    assert_eq!(sim.storage.paths(".base").len(), initial_bases + 3);
    assert_eq!(sim.nodes[0].archiver.status().gaps_found, 3);
    sim.storage.files().stored.clear();
    sim.settle(40);
}

#[test]
fn standby_without_quorum_archives_what_it_has_applied() {
    let mut sim = Simulation::with_initial_archive();
    let writers: Vec<_> = sim
        .nodes
        .iter()
        .map(|node| node.archiver.status().is_writer)
        .collect();
    assert_eq!(writers, [true, false, false]);
    sim.committed = 20;
    sim.step(2, &Action::Apply).unwrap();
    (0..8).for_each(|_| sim.step(2, &Action::Round { has_quorum: false }).unwrap());
    let restored = sim.restore().unwrap();
    assert_eq!(restored.state.last_applied(), sim.log[19].index);
    assert_eq!(restored.until, Timestamp(BARRIER_EPOCH + 10));
}

#[test]
fn rolled_back_cluster_does_not_overwrite_the_archive() {
    let mut sim = Simulation::with_initial_archive();
    sim.settle(20);
    let before = sim.storage.files().stored.clone();
    sim.nodes[0] = sim.start_node(0, 10, &[1, 2]);
    for committed in [10, 19] {
        sim.committed = committed;
        let round = sim.step(0, &Action::Round { has_quorum: true });
        assert!(matches!(round, Err(ArchiveError::AheadOfCluster)));
        sim.step(0, &Action::Maintain).unwrap();
        sim.nodes[0].archiver.flush().unwrap();
    }
    assert!(sim.storage.files().stored == before);
}

#[test]
fn segment_from_a_diverged_node_fails_the_digest_check() {
    let mut sim = Simulation::with_initial_archive();
    let node = &mut sim.nodes[0];
    let state = replay(&sim.log[..40]);
    node.tracker.record(&state, &[]);
    node.archiver.flush().unwrap();
    assert!(matches!(sim.restore(), Err(error) if error.to_string().contains("digest differs")));
}

#[test]
fn only_an_authentic_marker_fences_a_cluster() {
    let sim = Simulation::with_initial_archive();
    let archive = sim.archive(CLUSTER, &[1]);
    let successor = ClusterId(2);
    assert_eq!(archive.replaced_by().unwrap(), None);
    let latest = archive.latest_header().unwrap().unwrap();
    let other = sim.archive(ClusterId(3), &[1]);
    other.mark_replaced(successor, &latest).unwrap();
    for source in [
        other.fence_marker_path(),
        sim.storage.paths("head").remove(0),
    ] {
        let copy = sim.storage.files().stored[&source].clone();
        sim.storage
            .files()
            .stored
            .insert(archive.fence_marker_path(), copy);
        assert!(archive.replaced_by().is_err(), "{source:?}");
    }

    // The restored cluster has a new first secret, which the old nodes lack.
    sim.archive(CLUSTER, &[9, 1])
        .mark_replaced(successor, &latest)
        .unwrap();
    archive.delete().unwrap();
    assert_eq!(archive.replaced_by().unwrap(), Some(successor));
    assert_eq!(archive.latest_header().unwrap(), None);
}
