//! A sled database with a sync that guarantees durability.
//!
//! On Linux, sled's `flush()` calls `sync_file_range`, which flushes neither file metadata nor the
//! drive's cache, so each flush is followed by a sync through a separate file handle. Creating or
//! opening a database also syncs its `conf` file, its directory, and the parent directory.

use super::codec::{add_checksum, verify_checksum};
use super::disk::{self, Syncer};
use super::error::{OpenError, StoreError};
use curfew_model::domain::StoreUuid;
use curfew_platform::clock::wait;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The key that holds the ID of the owning store.
const OWNER_KEY: &[u8] = b"mstore";

/// The file extension of a page table that sled is still writing.
const UNFINISHED_EXTENSION: &str = "generating";

/// Opening is retried because sled's threads hold the file lock briefly after a close. No other
/// process can have the database open, because this one has locked the data directory.
const OPEN_ATTEMPTS_MAX: usize = 200;
const OPEN_RETRY_DELAY: Duration = Duration::from_millis(10);

/// sled enforces its cache limit only after 64 accesses to one of its 256 shards, so a scan over
/// large records would leave 500 MB in memory. To force eviction, each record is accessed once for
/// every 512 bytes of its size.
const BYTES_PER_CACHE_ACCESS: usize = 512;

pub(crate) type StoredBytes = sled::IVec;

pub(crate) struct Database {
    db: sled::Db,
    file: File,
    dir: PathBuf,
    cache_bytes: u64,
    owner: StoreUuid,
    syncer: Arc<dyn Syncer>,
}

/// A set of changes that is applied atomically.
#[derive(Default)]
pub(crate) struct Batch {
    changes: sled::Batch,
    len: usize,
}

impl Batch {
    pub(crate) fn insert(&mut self, key: &[u8], value: &[u8]) {
        self.changes.insert(key, value);
        self.len += 1;
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        self.changes.remove(key);
        self.len += 1;
    }

    pub(crate) fn insert_with_checksum(&mut self, key: &[u8], body: &[u8]) {
        self.insert(key, &add_checksum(key, body));
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }
}

impl Database {
    /// Creates an empty database that belongs to `owner`.
    pub(crate) fn create(dir: &Path, cache_bytes: u64, owner: StoreUuid) -> Result<(), OpenError> {
        Self::create_with_syncer(dir, cache_bytes, owner, Arc::new(disk::DataSyncer)).map(drop)
    }

    /// Creates an empty database with the same owner and settings.
    pub(crate) fn create_sibling(&self, dir: &Path) -> Result<Self, StoreError> {
        let result =
            Self::create_with_syncer(dir, self.cache_bytes, self.owner, Arc::clone(&self.syncer));
        result.map_err(|error| match error {
            OpenError::DiskFull(full) => StoreError::DiskFull(full),
            OpenError::Io {
                action,
                path,
                cause,
            } => StoreError::io(action, &path, cause),
            other => StoreError::io("create", dir, io::Error::other(other)),
        })
    }

    fn create_with_syncer(
        dir: &Path,
        cache_bytes: u64,
        owner: StoreUuid,
        syncer: Arc<dyn Syncer>,
    ) -> Result<Self, OpenError> {
        DirBuilder::new()
            .mode(0o700)
            .create(dir)
            .map_err(|error| OpenError::io("create", dir, error))?;
        let database = Self::open_unchecked(dir, cache_bytes, owner, syncer)?;
        let mut batch = Batch::default();
        batch.insert_with_checksum(OWNER_KEY, &owner.0);
        database.apply(batch)?;
        database.sync()?;
        database
            .sync_metadata()
            .map_err(|error| OpenError::io("sync", dir, error))?;
        Ok(database)
    }

    /// Opens an existing database and checks that it belongs to `owner`.
    pub(crate) fn open(
        dir: &Path,
        cache_bytes: u64,
        owner: StoreUuid,
        syncer: Arc<dyn Syncer>,
    ) -> Result<Self, OpenError> {
        for name in ["db", "conf"] {
            let path = dir.join(name);
            if !path.is_file() {
                return Err(OpenError::data_lost(&path, "the file is missing"));
            }
        }
        let database = Self::open_unchecked(dir, cache_bytes, owner, syncer)?;
        match database.get_verified(OWNER_KEY)? {
            Some(body) if body == owner.0 => {}
            Some(_) => return Err(OpenError::damaged(dir, "it belongs to another store")),
            None => return Err(OpenError::data_lost(dir, "the database is empty")),
        }
        database
            .sync_metadata()
            .map_err(|error| OpenError::io("sync", dir, error))?;
        Ok(database)
    }

    fn open_unchecked(
        dir: &Path,
        cache_bytes: u64,
        owner: StoreUuid,
        syncer: Arc<dyn Syncer>,
    ) -> Result<Self, OpenError> {
        remove_unfinished_page_tables(dir)
            .map_err(|error| OpenError::io("clean up", dir, error))?;
        let db = (0..OPEN_ATTEMPTS_MAX)
            .find_map(|_| try_open(dir, cache_bytes))
            .unwrap_or_else(|| {
                Err(OpenError::io(
                    "open the database",
                    dir,
                    io::Error::new(io::ErrorKind::WouldBlock, "its file is locked"),
                ))
            })?;
        // sled creates all of its files during open, with default permissions.
        disk::make_private(dir).map_err(|error| OpenError::io("restrict access to", dir, error))?;
        let path = dir.join("db");
        let file = File::open(&path).map_err(|error| OpenError::io("open", &path, error))?;
        Ok(Self {
            db,
            file,
            dir: dir.to_owned(),
            cache_bytes,
            owner,
            syncer,
        })
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Applies a batch. Its changes are visible immediately and durable after the next `sync`.
    pub(crate) fn apply(&self, batch: Batch) -> Result<(), StoreError> {
        self.db
            .apply_batch(batch.changes)
            .map_err(|error| self.convert_error("write to", error))
    }

    /// Writes a single record. Unlike a batch, this doesn't block the other sled databases in the
    /// process.
    pub(crate) fn insert(&self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.db
            .insert(key, value)
            .map_err(|error| self.convert_error("write to", error))?;
        self.touch_cache(key, value)
    }

    /// Updates the path after the directory was renamed. Once open, sled uses its path only for
    /// blob files, which the store avoids (see codec.rs).
    pub(crate) fn with_dir(self, dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            ..self
        }
    }

    pub(crate) fn file_size(&self) -> Result<u64, StoreError> {
        let size = self.file.metadata().map(|metadata| metadata.len());
        size.map_err(|error| StoreError::io("inspect", &self.dir, error))
    }

    /// Flushes all applied changes to stable storage.
    pub(crate) fn sync(&self) -> Result<(), StoreError> {
        self.db
            .flush()
            .map_err(|error| self.convert_error("flush", error))?;
        let path = self.dir.join("db");
        self.syncer
            .sync(&path, &self.file)
            .map_err(|error| StoreError::io("sync", &path, error))
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<sled::IVec>, StoreError> {
        let value = self
            .db
            .get(key)
            .map_err(|error| self.convert_error("read", error))?;
        self.touch_cache(key, value.as_deref().unwrap_or_default())?;
        Ok(value)
    }

    /// See [`BYTES_PER_CACHE_ACCESS`].
    fn touch_cache(&self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        (0..value.len() / BYTES_PER_CACHE_ACCESS)
            .try_for_each(|_| self.db.get(key).map(drop))
            .map_err(|error| self.convert_error("read", error))
    }

    /// Reads a record, verifies its checksum, and returns its body.
    pub(crate) fn get_verified(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(record) = self.get(key)? else {
            return Ok(None);
        };
        let body = verify_checksum(key, &record).ok_or_else(|| {
            self.corruption_error(format!(
                "record {} has a wrong checksum",
                key.escape_ascii()
            ))
        })?;
        Ok(Some(body.to_vec()))
    }

    /// Reads, verifies, and decodes a record.
    pub(crate) fn get_decoded<T>(
        &self,
        key: &[u8],
        decode: impl Fn(&[u8]) -> Option<T>,
    ) -> Result<Option<T>, StoreError> {
        let Some(body) = self.get_verified(key)? else {
            return Ok(None);
        };
        decode(&body).map(Some).ok_or_else(|| {
            self.corruption_error(format!(
                "record {} has an invalid layout",
                key.escape_ascii()
            ))
        })
    }

    /// Iterates over the records in `from..to` in key order.
    pub(crate) fn range<'a>(
        &'a self,
        from: &[u8],
        to: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<(sled::IVec, sled::IVec), StoreError>> + use<'a>
    {
        self.db.range(from.to_vec()..to.to_vec()).map(|pair| {
            let (key, value) = pair.map_err(|error| self.convert_error("read", error))?;
            self.touch_cache(&key, &value)?;
            Ok((key, value))
        })
    }

    pub(crate) fn corruption_error(&self, reason: impl Into<String>) -> StoreError {
        StoreError::damaged(&self.dir, reason)
    }

    fn convert_error(&self, action: &'static str, error: sled::Error) -> StoreError {
        match error {
            sled::Error::Corruption { .. } => self.corruption_error(error.to_string()),
            other => StoreError::io(action, &self.dir, to_io_error(other)),
        }
    }

    fn sync_metadata(&self) -> io::Result<()> {
        File::open(self.dir.join("conf"))?.sync_all()?;
        self.file.sync_all()?;
        disk::sync_dir(&self.dir)?;
        disk::sync_parent(&self.dir)
    }
}

/// Removes page tables that sled did not finish writing.
///
/// On every open, sled writes its page table to `snap.<position>.generating` and then renames it.
/// If a crash or a full disk leaves that file behind, the next open mistakes it for the newest page
/// table and reports corruption. Removing it is safe, because the database file and the previous
/// page table contain all the data.
fn remove_unfinished_page_tables(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path
            .extension()
            .is_some_and(|extension| extension == UNFINISHED_EXTENSION)
        {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

/// Opens the database. Returns `None` while its file is still locked.
fn try_open(dir: &Path, cache_bytes: u64) -> Option<Result<sled::Db, OpenError>> {
    let config = sled::Config::new()
        .path(dir)
        .cache_capacity(cache_bytes)
        .flush_every_ms(None);
    // A flipped bit can make sled panic while it recovers.
    match catch_unwind(AssertUnwindSafe(|| config.open())) {
        Ok(Ok(db)) => Some(Ok(db)),
        Ok(Err(sled::Error::Io(error))) if error.to_string().contains("could not acquire lock") => {
            wait::sleep_thread(OPEN_RETRY_DELAY);
            None
        }
        Ok(Err(sled::Error::Corruption { .. })) | Err(_) => Some(Err(OpenError::damaged(
            dir,
            "the database cannot be opened",
        ))),
        Ok(Err(other)) => Some(Err(OpenError::io(
            "open the database",
            dir,
            to_io_error(other),
        ))),
    }
}

fn to_io_error(error: sled::Error) -> io::Error {
    match error {
        sled::Error::Io(error) => error,
        other => io::Error::other(other.to_string()),
    }
}
