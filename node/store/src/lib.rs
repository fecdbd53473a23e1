//! A node's durable storage: the Raft log, the tables that hold the state, and the snapshots.
//!
//! This is the only crate that uses sled, and it owns the store's files. It works with bytes and
//! log indexes, knows nothing about sessions or Raft, and does its blocking work on its own
//! threads, so it needs no async runtime. Each record's on-disk layout is documented in the file
//! that defines it, where a test compares the encoding with golden bytes. `directory.rs` describes
//! the data directory.
//!
//! - An append is acknowledged only after a sync, and one sync covers many appends.
//! - Rows are written to the tables only after the log has synced their entries. The log is purged
//!   only up to the point where the tables are durable.
//! - Every record is checked against its CRC when it is read. The marker records what must be on
//!   disk, and the store does not open if any of that is missing.
//! - The first failed write or sync stops the store, and `Health::fatal` reports it to the process.

#![forbid(unsafe_code)]

mod aside;
mod database;
mod directory;
mod disk;
mod entry;
mod error;
mod fields;
mod forecast;
mod health;
mod history;
mod log;
mod maintenance;
mod marker;
mod new;
mod own_files;
mod row;
mod settings;
mod snapshots;
mod tables;

// `curfew-consensus` also compiles `testing`, so that file refers to this crate by name.
#[cfg(test)]
extern crate self as curfew_store;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use aside::{SetAside, undo_interrupted};
pub use directory::{Identity, belongs_to_cluster, check_owner, check_vacant};
pub use disk::{RealSync, Syncer};
pub use entry::LogPos;
pub use entry::{LogEntry, Payload, Vote};
pub use error::{DiskFull, OpenError, StoreError};
pub use health::{Health, RESERVED_BYTES, Stats};
pub use history::HistoryFile;
pub use log::{Log, LogBounds};
pub use new::NewStore;
pub use own_files::is_in_use;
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
use maintenance::Space;
use marker::Marker;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use tables::Rows;
use tracing::warn;

const LOG_TARGET: &str = "curfew_consensus::store";

/// The entry point for opening a node's data directory.
pub struct Store;

/// The components of an open store. The data directory stays locked until every component except
/// `health` has been dropped, including all clones.
pub struct Opened {
    /// The IDs of this store and its cluster.
    pub identity: Identity,
    /// The history of this disk.
    pub history: HistoryFile,
    /// The replicated log.
    pub log: Log,
    /// The rows of the state.
    pub tables: Tables,
    /// The snapshots of the state.
    pub snapshots: Snapshots,
    /// Reports store failures and free disk space, and holds the counters.
    pub health: Health,
    /// Whether the store already existed.
    pub resumed: bool,
}

impl Opened {
    /// Shrinks the tables when there is not enough disk space to compact them, by deleting them and
    /// writing `rows`, which must reflect the last queued change. If the process crashes in
    /// between, the tables are rebuilt from the snapshot and the log, so call this before anything
    /// can purge the log. Blocking.
    pub fn shrink_tables(
        &self,
        rows: impl Iterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Result<(), StoreError> {
        let can_restore =
            self.log.state().last_purged.is_none() || self.snapshots.newest().is_some();
        if can_restore && !self.health.has_room_for_snapshot() {
            self.tables.rewrite_if_stuck(rows)?;
        }
        Ok(())
    }
}

impl Store {
    /// Opens the store in `settings.data_dir`, or creates an empty one with the ID `fresh`.
    /// Blocking.
    ///
    /// # Errors
    /// Fails if the directory is in use, contains unrelated files, or has an unknown format, if its
    /// data is damaged, or if acknowledged data is missing.
    pub fn open(settings: &DataSettings, fresh: StoreUuid) -> Result<Opened, OpenError> {
        Self::open_with(settings, fresh, Arc::new(RealSync))
    }

    /// Reads the data directory's identity, creating a store with the ID `fresh` if there is none.
    /// The directory stays locked for as long as the caller holds the identity. Blocking.
    ///
    /// # Errors
    /// The same as [`Self::open`], except that an existing store's databases are not checked.
    pub fn identify(settings: &DataSettings, fresh: StoreUuid) -> Result<Identity, OpenError> {
        let found = Directory::open(settings, fresh)?;
        Identity::open(found.directory, found.store)
    }

    /// Like [`Self::open`], but with a custom sync implementation. Tests use this to stall or fail
    /// a sync.
    pub fn open_with(
        settings: &DataSettings,
        fresh: StoreUuid,
        syncer: Arc<dyn Syncer>,
    ) -> Result<Opened, OpenError> {
        let found = Directory::open(settings, fresh)?;
        let (directory, store) = (found.directory, found.store);
        let health = Health::new(settings.free_space_floor_bytes);
        let space = Space::new(
            directory.path(),
            settings.ballast_bytes,
            settings.free_space_floor_bytes,
        );
        let tables_dir = directory.tables();
        disk::settle_dir(&tables_dir)
            .map_err(|error| OpenError::failed("clean up", &tables_dir, error))?;
        // sled cannot open on a full disk, so this deletes the ballast file first if necessary.
        space.measure(&health);

        let identity = Identity::open(directory.clone(), store)?;
        let history = HistoryFile::open(directory.clone(), store)?;
        let marker = Marker::open(directory.marker(), store)?;
        let log_files = LogFiles::open(
            directory.clone(),
            settings.log_cache_bytes,
            store,
            Arc::clone(&syncer),
        )?;
        let tables_db = Database::open(&tables_dir, settings.tables_cache_bytes, store, syncer)?;
        let (mut recovered, found_snapshots) =
            read_both(&log_files, &marker, &directory.snapshots())?;
        let mut rows = Rows::open(tables_db, health.clone(), directory.clone())?;
        restore(&mut rows, &recovered, &found_snapshots)?;
        recovered.keeps(&log_files.db, &marker, rows.written())?;
        join(&mut recovered, &log_files, &rows)?;
        let purged = recovered.bounds.last_purged;
        let snapshots = Snapshots::start(
            directory.clone(),
            health.clone(),
            settings.snapshots_kept,
            found_snapshots,
            purged,
        );

        let tables_durable = rows.durable();
        let shared = Arc::new(LogState::new(
            log_files,
            marker,
            health.clone(),
            recovered,
            settings.log_tail_entries,
        ));
        let (promising, measured) = (Arc::clone(&shared), Arc::clone(&shared));
        let maintenance = maintenance::MaintenanceThread::start(
            &health,
            move || promising.promise_committed(),
            move || measured.bytes(),
            space,
        )?;
        let tables = Tables::start(
            rows,
            health.clone(),
            settings.queued_rows_max,
            shared.watched(),
        )?;
        let log = Log::start(shared, tables_durable, maintenance)?;
        Ok(Opened {
            identity,
            history,
            log,
            tables,
            snapshots,
            health,
            resumed: found.resumed,
        })
    }
}

/// Reads the whole log and verifies all snapshots, in parallel because both can be slow.
fn read_both(
    log: &LogFiles,
    marker: &Marker,
    snapshots: &Path,
) -> Result<(RecoveredLog, snapshots::FoundSnapshots), OpenError> {
    let (recovered, found) = thread::scope(|scope| {
        let found = scope.spawn(|| snapshots::FoundSnapshots::find_and_verify(snapshots));
        (RecoveredLog::read(log, marker), found.join())
    });
    let found =
        found.unwrap_or_else(|_| Err(StoreError::Panicked("reader of the snapshots").into()));
    Ok((recovered?, found?))
}

/// Reloads the tables from the newest snapshot if the process exited while loading one, or if the
/// tables end before the log begins.
fn restore(
    rows: &mut Rows,
    log: &RecoveredLog,
    snapshots: &snapshots::FoundSnapshots,
) -> Result<(), OpenError> {
    let purged = log.bounds.last_purged;
    let behind = index(rows.written()) < index(purged);
    if !rows.is_incomplete() && !behind {
        return Ok(());
    }
    let Some(snapshot) = snapshots.newest(purged) else {
        let what = if behind {
            "the tables end before the log begins"
        } else {
            "the process exited while a snapshot was being loaded"
        };
        return Err(OpenError::forgot(
            rows.db().dir(),
            format!("{what}, and there is no intact snapshot to load the tables from"),
        ));
    };
    warn!(
        target: LOG_TARGET,
        index = snapshot.meta().index(),
        "loading the tables from a snapshot"
    );
    Ok(rows.replace(snapshot)?)
}

/// Checks that the log and the tables are consistent. Rows are written only after the log has
/// synced their entries, so the tables can be ahead of the log only because of a snapshot. If both
/// contain an entry at the same index, it must be the same entry. (The Raft engine truncates
/// conflicting entries before it loads a snapshot.)
fn join(log: &mut RecoveredLog, files: &LogFiles, rows: &Rows) -> Result<(), OpenError> {
    let log_db = &files.db;
    let Some(written) = rows.written() else {
        return Ok(());
    };
    if index(log.bounds.last) >= Some(written.index) {
        return match log.at(files, written.index)? {
            Some(own) if own != written => Err(OpenError::damaged(
                log_db.dir(),
                format!("the log has entry {own}, but the tables have entry {written}"),
            )),
            _ => Ok(()),
        };
    }
    if rows.installed() == Some(written) {
        return log.continue_after(log_db, written);
    }
    let end = log.bounds.last.map_or("is empty".to_owned(), |last| {
        format!("ends at {}", last.index)
    });
    Err(OpenError::forgot(
        log_db.dir(),
        format!("the log {end}, but the tables have entry {written}"),
    ))
}

fn index(pos: Option<LogPos>) -> Option<u64> {
    pos.map(|pos| pos.index)
}
