//! A node's durable storage: the Raft log, the tables that hold the state, and the snapshots.
//!
//! This is the only crate that uses sled, and it owns the store's files. It works with bytes and
//! log indexes, knows nothing about sessions or Raft, and does its blocking work on its own
//! threads, so it needs no async runtime. Each record's on-disk layout is documented in the file
//! that defines it, where a test compares the encoding with golden bytes. `directory` describes
//! the data directory.
//!
//! - An append is acknowledged only after a sync, and one sync covers many appends.
//! - Rows are written to the tables only after the log has synced their entries. The log is purged
//!   only up to the point where the tables are durable.
//! - Every record is checked against its CRC when it is read. The marker records what must be on
//!   disk, and the store does not open if any of that is missing.
//! - The first failed write or sync stops the store, and `Health::wait_for_failure` reports it to
//!   the process.

#![forbid(unsafe_code)]

mod archive;
mod builder;
mod codec;
mod database;
mod directory;
mod disk;
mod disk_forecast;
mod entry;
mod error;
mod files;
mod health;
mod history;
mod log;
mod maintenance;
mod marker;
mod row;
mod settings;
mod snapshots;
mod tables;

// Lets the `testing` module use `curfew_store::` paths, which it needs because its source is also
// compiled into `curfew-consensus`.
#[cfg(test)]
extern crate self as curfew_store;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use archive::{ArchivedStore, undo_interrupted_recovery};
pub use builder::StoreBuilder;
pub use directory::{
    Identity, REJOIN_DIR, belongs_to_cluster, check_owner, check_vacant, retire_store, set_aside,
};
pub use disk::{DataSyncer, Syncer};
pub use entry::LogPos;
pub use entry::{LogEntry, Payload, Vote};
pub use error::{DiskFull, OpenError, StoreError};
pub use files::is_in_use;
pub use health::{Health, RESERVED_BYTES, Stats};
pub use history::HistoryFile;
pub use log::{Log, LogBounds, read_segments};
pub use row::MEMBERSHIP_BYTES_MAX;
pub use row::{SnapshotMeta, TablesMeta};
pub use settings::DataSettings;
pub use snapshots::{SnapshotFile, Snapshots};
pub use snapshots::{SnapshotRows, read_snapshot};
pub use tables::Tables;

use curfew_model::domain::StoreUuid;
use database::Database;
use directory::Directory;
use log::{LogFiles, LogState, RecoveredLog};
use maintenance::SpaceMonitor;
use marker::Marker;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use tables::RowStore;
use tracing::warn;

/// The entry point for opening a node's data directory.
pub struct Store;

/// The components of an open store. The data directory stays locked until every component except
/// `health` has been dropped, including all clones.
pub struct OpenStore {
    /// The IDs of this store and its cluster.
    pub identity: Identity,
    pub history: HistoryFile,
    pub log: Log,
    pub tables: Tables,
    pub snapshots: Snapshots,
    /// Reports store failures and free disk space, and holds the counters.
    pub health: Health,
    pub already_existed: bool,
}

impl OpenStore {
    /// Shrinks the tables when there is not enough disk space to compact them, by deleting them and
    /// writing `rows`, which must reflect the last queued change. If the process crashes in
    /// between, the tables are rebuilt from the snapshot and the log, so call this before anything
    /// can purge the log. Blocking.
    pub fn shrink_tables(
        &self,
        rows: impl Iterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Result<(), StoreError> {
        let can_restore =
            self.log.bounds().last_purged.is_none() || self.snapshots.newest().is_some();
        if can_restore && !self.health.has_space_for_snapshot() {
            self.tables.rewrite_if_needed(rows)?;
        }
        Ok(())
    }
}

impl Store {
    /// Opens the store in `settings.data_dir`, or creates an empty one with the ID `new_id`.
    /// Blocking.
    pub fn open(settings: &DataSettings, new_id: StoreUuid) -> Result<OpenStore, OpenError> {
        Self::open_with_syncer(settings, new_id, Arc::new(DataSyncer))
    }

    /// Reads the data directory's identity, creating a store with the ID `new_id` if there is none.
    /// The directory stays locked for as long as the caller holds the identity. Blocking.
    pub fn open_identity(
        settings: &DataSettings,
        new_id: StoreUuid,
    ) -> Result<Identity, OpenError> {
        let open_dir = Directory::open(settings, new_id)?;
        Identity::open(open_dir.directory, open_dir.store_id)
    }

    /// Like [`Self::open`], but with a custom sync implementation. Tests use this to stall or fail
    /// a sync.
    pub fn open_with_syncer(
        settings: &DataSettings,
        new_id: StoreUuid,
        syncer: Arc<dyn Syncer>,
    ) -> Result<OpenStore, OpenError> {
        let open_dir = Directory::open(settings, new_id)?;
        let directory = open_dir.directory;
        let store_id = open_dir.store_id;
        let health = Health::new(settings.free_space_floor_bytes);
        let space_monitor = SpaceMonitor::new(
            directory.path(),
            settings.ballast_bytes,
            settings.free_space_floor_bytes,
        );
        let tables_dir = directory.tables_dir();
        disk::clean_up_replaced_dir(&tables_dir)
            .map_err(|error| OpenError::io("clean up", &tables_dir, error))?;
        // sled cannot open on a full disk, so this deletes the ballast file first if necessary.
        space_monitor.refresh(&health);

        let identity = Identity::open(directory.clone(), store_id)?;
        let history = HistoryFile::open(directory.clone(), store_id)?;
        let marker = Marker::open(directory.marker_path(), store_id)?;
        let log_files = LogFiles::open(
            directory.clone(),
            settings.log_cache_bytes,
            store_id,
            Arc::clone(&syncer),
        )?;
        log::old_formats::migrate(&log_files, open_dir.has_old_format)?;
        let tables_db = Database::open(&tables_dir, settings.tables_cache_bytes, store_id, syncer)?;
        let (mut recovered_log, verified_snapshots) =
            read_log_and_snapshots(&log_files, &marker, &directory.snapshots_dir())?;
        let mut row_store = RowStore::open(tables_db, health.clone(), directory.clone())?;
        restore_tables_if_needed(&mut row_store, &recovered_log, &verified_snapshots)?;
        recovered_log.check_no_data_lost(&log_files.db, &marker, row_store.last_applied())?;
        reconcile_log_with_tables(&mut recovered_log, &log_files, &row_store)?;
        let purged = recovered_log.bounds.last_purged;
        let snapshots = Snapshots::new(
            directory.clone(),
            health.clone(),
            settings.snapshots_kept,
            verified_snapshots,
            purged,
        );

        let tables_durable = row_store.watch_durable();
        let log_state = Arc::new(LogState::new(
            log_files,
            marker,
            health.clone(),
            recovered_log,
            settings.log_tail_entries,
        ));
        let marker_state = Arc::clone(&log_state);
        let size_state = Arc::clone(&log_state);
        let maintenance = maintenance::MaintenanceThread::start(
            &health,
            move || marker_state.update_marker(),
            move || size_state.total_bytes(),
            space_monitor,
        )?;
        let tables = Tables::start(
            row_store,
            health.clone(),
            settings.queued_rows_max,
            log_state.watcher(),
        )?;
        let log = Log::start(log_state, tables_durable, maintenance)?;
        Ok(OpenStore {
            identity,
            history,
            log,
            tables,
            snapshots,
            health,
            already_existed: open_dir.already_existed,
        })
    }
}

/// Reads the whole log and verifies all snapshots, in parallel because both can be slow.
fn read_log_and_snapshots(
    log: &LogFiles,
    marker: &Marker,
    snapshot_dir: &Path,
) -> Result<(RecoveredLog, snapshots::VerifiedSnapshots), OpenError> {
    let (recovered_log, snapshots) = thread::scope(|scope| {
        let handle = scope.spawn(|| snapshots::VerifiedSnapshots::find_and_verify(snapshot_dir));
        (RecoveredLog::read(log, marker), handle.join())
    });
    let snapshots =
        snapshots.unwrap_or_else(|_| Err(StoreError::Panicked("reader of the snapshots").into()));
    Ok((recovered_log?, snapshots?))
}

/// Reloads the tables from the newest snapshot if the process exited while loading one, or if the
/// tables end before the log begins.
fn restore_tables_if_needed(
    row_store: &mut RowStore,
    log: &RecoveredLog,
    snapshots: &snapshots::VerifiedSnapshots,
) -> Result<(), OpenError> {
    let purged = log.bounds.last_purged;
    let is_behind = index(row_store.last_applied()) < index(purged);
    if !row_store.is_incomplete() && !is_behind {
        return Ok(());
    }
    let Some(snapshot) = snapshots.newest(purged) else {
        let reason = if is_behind {
            "the tables end before the log begins"
        } else {
            "the process exited while a snapshot was being loaded"
        };
        return Err(OpenError::data_lost(
            row_store.db().dir(),
            format!("{reason}, and there is no intact snapshot to load the tables from"),
        ));
    };
    warn!(
        index = snapshot.meta().index(),
        "loading the tables from a snapshot"
    );
    Ok(row_store.replace(snapshot)?)
}

/// Checks that the log and the tables are consistent. Rows are written only after the log has
/// synced their entries, so the tables can be ahead of the log only because of a snapshot. If both
/// contain an entry at the same index, it must be the same entry. (The Raft engine truncates
/// conflicting entries before it loads a snapshot.)
fn reconcile_log_with_tables(
    log: &mut RecoveredLog,
    files: &LogFiles,
    row_store: &RowStore,
) -> Result<(), OpenError> {
    let log_db = &files.db;
    let Some(applied) = row_store.last_applied() else {
        return Ok(());
    };
    if index(log.bounds.last) >= Some(applied.index) {
        return match log.find_position(files, applied.index)? {
            Some(log_pos) if log_pos != applied => Err(OpenError::damaged(
                log_db.dir(),
                format!("the log has entry {log_pos}, but the tables have entry {applied}"),
            )),
            _ => Ok(()),
        };
    }
    if row_store.installed_snapshot() == Some(applied) {
        return log.reset_to_snapshot(log_db, applied);
    }
    let end = log.bounds.last.map_or("is empty".to_owned(), |last| {
        format!("ends at {}", last.index)
    });
    Err(OpenError::data_lost(
        log_db.dir(),
        format!("the log {end}, but the tables have entry {applied}"),
    ))
}

fn index(pos: Option<LogPos>) -> Option<u64> {
    pos.map(|pos| pos.index)
}
