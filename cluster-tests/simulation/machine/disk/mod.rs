//! An in-memory disk that gives exactly the guarantees of `curfew-store`: a crash loses anything
//! that was not synced. Its types implement the `curfew-store` methods that consensus uses, which
//! are documented in that crate.

pub(crate) mod log;
pub(crate) mod snapshots;
pub(crate) mod tables;

use curfew_model::domain::{ClusterId, KnownDisk, NodeId, Starts, StoreUuid};
use curfew_platform::clock::wait::sleep;
use curfew_platform::random;
use curfew_store::{LogPos, Stats, StoreError};
use log::{Log, LogBounds, LogEvent, LogFile};
use snapshots::{SnapshotFile, Snapshots};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tables::{Tables, TablesFile};

/// Below this many free bytes, a node takes no write that adds data.
const FLOOR_BYTES: u64 = 64 << 20;
/// The free space that a snapshot needs.
const SNAPSHOT_BYTES: u64 = 32 << 20;

/// The disk of a host. It outlasts the processes. Clones are the same disk.
#[derive(Clone)]
pub struct Disk(Arc<Mutex<DiskContent>>);

struct DiskContent {
    store: StoreUuid,
    cluster: Option<ClusterId>,
    history: DiskHistory,
    log: LogFile,
    tables: TablesFile,
    snapshot: Option<SnapshotFile>,
    snapshot_reads: Arc<AtomicU64>,
    free_bytes: u64,
    sync_ms: u64,
}

impl Disk {
    /// An empty disk, which is fast and has room.
    #[must_use]
    pub fn empty() -> Self {
        Self(Arc::new(Mutex::new(DiskContent {
            store: random::store_uuid(),
            cluster: None,
            history: DiskHistory::default(),
            log: LogFile::default(),
            tables: TablesFile::default(),
            snapshot: None,
            snapshot_reads: Arc::default(),
            free_bytes: u64::MAX,
            sync_ms: 1,
        })))
    }

    /// Sets how many bytes are free.
    pub fn set_free_bytes(&self, bytes: u64) {
        self.content().free_bytes = bytes;
    }

    /// Sets how long a sync takes.
    pub fn set_sync_ms(&self, ms: u64) {
        self.content().sync_ms = ms;
    }

    /// Damages the snapshot file, unless the tables still depend on it. Returns whether it did.
    pub fn damage_snapshot(&self) -> bool {
        let content = self.content();
        let is_installed = |file: &&SnapshotFile| file.meta().last <= content.tables.applied();
        let file = content.snapshot.as_ref().filter(is_installed);
        file.map(SnapshotFile::damage).is_some()
    }

    /// Passes each row's value to `corrupt` until it returns true. No checksum reveals the change.
    pub fn corrupt_row(&self, corrupt: impl Fn(&mut [u8]) -> bool) -> bool {
        self.content()
            .tables
            .rows
            .values_mut()
            .any(|value| corrupt(value))
    }

    /// Returns the number of snapshot chunks that were read since the last call.
    #[must_use]
    pub fn take_snapshot_reads(&self) -> u64 {
        self.content().snapshot_reads.swap(0, Ordering::Relaxed)
    }

    /// Returns the log's events since the last call.
    #[must_use]
    pub fn take_log_events(&self) -> Vec<LogEvent> {
        std::mem::take(&mut self.content().log.events)
    }

    /// Where the log begins and ends, including changes that are not synced.
    #[must_use]
    pub fn log_bounds(&self) -> LogBounds {
        self.content().log.bounds()
    }

    /// Whether a committed entry, or a state that includes it, would survive a power failure.
    #[must_use]
    pub fn is_durable(&self, position: LogPos) -> bool {
        let content = self.content();
        let compacted = content.tables.applied().max(content.log.last_purged());
        content.log.has_synced(position) || Some(position.index) <= index(compacted)
    }

    /// Opens the disk for a new process, on its runtime. The last process has crashed.
    #[must_use]
    pub fn open(&self) -> Opened {
        let mut guard = self.content();
        let content = &mut *guard;
        content.log.crash();
        content.tables.crash();
        content
            .snapshot
            .take_if(|file| file.verify_checksum().is_err());
        if index(content.tables.applied()) < index(content.log.last_purged()) {
            let snapshot = content.snapshot.as_ref();
            let snapshot = snapshot.expect("the tables end before the log begins");
            content.tables.load(snapshot);
        }
        content.log.join(content.tables.applied());
        drop(guard);
        let log = Log::start(self.clone());
        Opened {
            identity: Identity(self.clone()),
            history: HistoryFile(self.clone()),
            tables: Tables::new(self.clone(), log.clone()),
            log,
            snapshots: Snapshots(self.clone()),
            health: Health(self.clone(), Arc::default()),
        }
    }

    fn content(&self) -> MutexGuard<'_, DiskContent> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes as long as a sync.
    async fn wait_for_sync(&self) {
        let mut waited_ms = 0;
        // A disk that becomes fast again ends its slow sync.
        while waited_ms < self.content().sync_ms {
            sleep(Duration::from_millis(1)).await;
            waited_ms += 1;
        }
    }
}

fn index(pos: Option<LogPos>) -> Option<u64> {
    pos.map(|pos| pos.index)
}

/// The parts of an open disk.
#[expect(missing_docs, reason = "`curfew-store` describes them")]
pub struct Opened {
    pub identity: Identity,
    pub history: HistoryFile,
    pub log: Log,
    pub tables: Tables,
    pub snapshots: Snapshots,
    pub health: Health,
}

impl Opened {
    /// Does nothing: tables in memory have no outdated part.
    pub fn shrink_tables<Rows>(&self, _: Rows) -> Result<(), StoreError> {
        Ok(())
    }
}

/// The ids of the disk and of its cluster.
#[derive(Clone)]
pub struct Identity(Disk);

impl Identity {
    pub fn store_uuid(&self) -> StoreUuid {
        self.0.content().store
    }

    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.0.content().cluster
    }

    pub fn set_cluster_id(&self, id: ClusterId) -> io::Result<()> {
        match *self.0.content().cluster.get_or_insert(id) == id {
            true => Ok(()),
            false => Err(io::ErrorKind::AlreadyExists.into()),
        }
    }
}

/// The starts of the node, and what it remembers about other disks.
#[derive(Clone, Default)]
pub struct DiskHistory {
    pub starts: Starts,
    pub members: BTreeMap<NodeId, KnownDisk>,
    pub contradiction: Option<String>,
    pub disputed_by: BTreeMap<NodeId, u64>,
    pub replaces: Vec<ClusterId>,
}

/// The file with the history of the disk.
#[derive(Clone)]
pub struct HistoryFile(Disk);

#[expect(missing_docs, reason = "`curfew-store` describes them")]
impl HistoryFile {
    pub fn read(&self) -> DiskHistory {
        self.0.content().history.clone()
    }

    pub fn change(&self, change: impl FnOnce(&mut DiskHistory)) -> io::Result<()> {
        let mut content = self.0.content();
        if content.free_bytes == 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        change(&mut content.history);
        Ok(())
    }
}

/// The free space of the disk.
#[derive(Clone)]
pub struct Health(Disk, Arc<Stats>);

#[expect(missing_docs, reason = "`curfew-store` describes them")]
impl Health {
    pub fn free_space(&self) -> u64 {
        self.0.content().free_bytes
    }

    pub fn writable(&self) -> bool {
        self.free_space() >= FLOOR_BYTES
    }

    pub fn try_claim(&self, bytes: u64, keep_free: u64) -> bool {
        // The simulated reserve never runs out.
        keep_free < curfew_store::RESERVED_BYTES || self.free_space() >= bytes
    }

    pub fn snapshot_room(&self) -> u64 {
        SNAPSHOT_BYTES
    }

    pub fn has_room_for_snapshot(&self) -> bool {
        self.free_space() >= SNAPSHOT_BYTES
    }

    pub fn is_space_scarce(&self) -> bool {
        self.free_space() < 2 * FLOOR_BYTES
    }

    pub fn stats(&self) -> &Stats {
        &self.1
    }
}
