//! An in-memory disk that gives exactly the guarantees of `curfew-store`: a crash loses anything
//! that was not synced. Its types implement the `curfew-store` methods that consensus uses, which
//! are documented in that crate.

pub(crate) mod log;
pub(crate) mod snapshots;
pub(crate) mod tables;

use curfew_model::domain::{ClusterId, Fence, KnownDisk, NodeId, StartHistory, StoreUuid};
use curfew_platform::clock::wait::sleep;
use curfew_platform::random;
use curfew_store::{LogPos, Stats, StoreError};
use log::{Log, LogBounds, LogEvent, LogFile};
use parking_lot::{Mutex, MutexGuard};
use snapshots::{SnapshotFile, Snapshots};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tables::{Tables, TablesFile};

/// Below this much free space, a node rejects writes that add data.
const FLOOR_BYTES: u64 = 64 << 20;
/// The free space that a snapshot needs.
const SNAPSHOT_BYTES: u64 = 32 << 20;

/// A shared handle to a host's disk, which survives process restarts.
#[derive(Clone)]
pub struct Disk(Arc<Mutex<DiskState>>);

struct DiskState {
    store_id: StoreUuid,
    cluster_id: Option<ClusterId>,
    history: DiskHistory,
    fence: Option<Fence>,
    log: LogFile,
    tables: TablesFile,
    snapshot: Option<SnapshotFile>,
    snapshot_reads: Arc<AtomicU64>,
    free_bytes: u64,
    sync_ms: u64,
}

impl Disk {
    /// Creates an empty disk with fast syncs and unlimited space.
    pub fn empty() -> Self {
        Self(Arc::new(Mutex::new(DiskState {
            store_id: random::store_uuid(),
            cluster_id: None,
            history: DiskHistory::default(),
            fence: None,
            log: LogFile::default(),
            tables: TablesFile::default(),
            snapshot: None,
            snapshot_reads: Arc::default(),
            free_bytes: u64::MAX,
            sync_ms: 1,
        })))
    }

    /// Returns a separate disk with everything that this one has synced.
    pub fn copy(&self) -> Self {
        let state = self.state();
        Self(Arc::new(Mutex::new(DiskState {
            history: state.history.clone(),
            log: state.log.copy_durable(),
            tables: state.tables.copy_durable(),
            snapshot: state.snapshot.clone(),
            snapshot_reads: Arc::default(),
            ..*state
        })))
    }

    pub fn set_free_bytes(&self, bytes: u64) {
        self.state().free_bytes = bytes;
    }

    /// Sets how long a sync takes.
    pub fn set_sync_ms(&self, ms: u64) {
        self.state().sync_ms = ms;
    }

    /// Damages the snapshot file, unless the tables still depend on it. Returns whether it did.
    pub fn damage_snapshot(&self) -> bool {
        let state = self.state();
        let is_installed = |file: &&SnapshotFile| file.meta().last <= state.tables.applied();
        let file = state.snapshot.as_ref().filter(is_installed);
        file.map(SnapshotFile::damage).is_some()
    }

    /// Passes each row's value to `corrupt` until it returns true. No checksum reveals the change.
    pub fn corrupt_row(&self, corrupt: impl Fn(&mut [u8]) -> bool) -> bool {
        self.state()
            .tables
            .rows
            .values_mut()
            .any(|value| corrupt(value))
    }

    /// Returns the number of snapshot chunks that were read since the last call.
    pub fn take_snapshot_reads(&self) -> u64 {
        self.state().snapshot_reads.swap(0, Ordering::Relaxed)
    }

    /// Returns the log's events since the last call.
    pub fn take_log_events(&self) -> Vec<LogEvent> {
        std::mem::take(&mut self.state().log.events)
    }

    /// Returns the log's bounds, including unsynced changes.
    pub fn log_bounds(&self) -> LogBounds {
        self.state().log.bounds()
    }

    /// Whether a committed entry, or a state that includes it, would survive a power failure.
    pub fn is_durable(&self, position: LogPos) -> bool {
        let state = self.state();
        let compacted = state.tables.applied().max(state.log.last_purged());
        state.log.has_synced(position) || Some(position.index) <= index(compacted)
    }

    /// Opens the disk as if the previous process had crashed. Call this on the new process's
    /// runtime.
    pub fn open(&self) -> OpenStore {
        let mut guard = self.state();
        let state = &mut *guard;
        state.log.crash();
        state.tables.crash();
        state
            .snapshot
            .take_if(|file| file.verify_checksum().is_err());
        if index(state.tables.applied()) < index(state.log.last_purged()) {
            let snapshot = state.snapshot.as_ref();
            let snapshot = snapshot.expect("the tables end before the log begins");
            state.tables.load(snapshot);
        }
        state.log.reconcile_with_tables(state.tables.applied());
        drop(guard);
        let log = Log::start(self.clone());
        OpenStore {
            identity: Identity(self.clone()),
            history: HistoryFile(self.clone()),
            tables: Tables::new(self.clone(), log.clone()),
            log,
            snapshots: Snapshots(self.clone()),
            health: Health(self.clone(), Arc::default()),
        }
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock()
    }

    /// Sleeps for the duration of one sync.
    async fn wait_for_sync(&self) {
        let mut waited_ms = 0;
        // Poll so that lowering `sync_ms` also shortens a sync in progress.
        while waited_ms < self.state().sync_ms {
            sleep(Duration::from_millis(1)).await;
            waited_ms += 1;
        }
    }
}

fn index(pos: Option<LogPos>) -> Option<u64> {
    pos.map(|pos| pos.index)
}

pub struct OpenStore {
    pub identity: Identity,
    pub history: HistoryFile,
    pub log: Log,
    pub tables: Tables,
    pub snapshots: Snapshots,
    pub health: Health,
}

impl OpenStore {
    /// Does nothing, because in-memory tables never need compaction.
    pub fn shrink_tables<Rows>(&self, _: Rows) -> Result<(), StoreError> {
        Ok(())
    }
}

/// The IDs of the store and its cluster.
#[derive(Clone)]
pub struct Identity(Disk);

impl Identity {
    pub fn store_uuid(&self) -> StoreUuid {
        self.0.state().store_id
    }

    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.0.state().cluster_id
    }

    pub fn set_cluster_id(&self, id: ClusterId) -> io::Result<()> {
        if *self.0.state().cluster_id.get_or_insert(id) == id {
            Ok(())
        } else {
            Err(io::ErrorKind::AlreadyExists.into())
        }
    }
}

/// The node's startups and what it knows about other members' disks.
#[derive(Clone, Default)]
pub struct DiskHistory {
    pub starts: StartHistory,
    pub members: BTreeMap<NodeId, KnownDisk>,
    pub contradiction: Option<String>,
    pub disputed_by: BTreeMap<NodeId, u64>,
    pub replaces: Vec<ClusterId>,
    pub yields_to: Vec<ClusterId>,
}

#[derive(Clone)]
pub struct HistoryFile(Disk);

impl HistoryFile {
    pub fn saved_fence(&self) -> Option<Fence> {
        self.0.state().fence
    }

    pub fn save_fence(&self, fence: Fence) -> io::Result<()> {
        self.0.state().fence = Some(fence);
        Ok(())
    }

    pub fn read(&self) -> DiskHistory {
        self.0.state().history.clone()
    }

    pub fn update(&self, change: impl FnOnce(&mut DiskHistory)) -> io::Result<()> {
        let mut state = self.0.state();
        if state.free_bytes == 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        change(&mut state.history);
        Ok(())
    }
}

/// Reports free disk space and statistics.
#[derive(Clone)]
pub struct Health(Disk, Arc<Stats>);

impl Health {
    pub fn free_space(&self) -> u64 {
        self.0.state().free_bytes
    }

    pub fn is_writable(&self) -> bool {
        self.free_space() >= FLOOR_BYTES
    }

    pub fn try_reserve(&self, bytes: u64, keep_free: u64) -> bool {
        // The simulated reserve never runs out.
        keep_free < curfew_store::RESERVED_BYTES || self.free_space() >= bytes
    }

    pub fn required_snapshot_space(&self) -> u64 {
        SNAPSHOT_BYTES
    }

    pub fn has_space_for_snapshot(&self) -> bool {
        self.free_space() >= SNAPSHOT_BYTES
    }

    pub fn is_space_low(&self) -> bool {
        self.free_space() < 2 * FLOOR_BYTES
    }

    pub fn stats(&self) -> &Stats {
        &self.1
    }
}
