//! One sled database in one directory, with a sync that guarantees durability.
//!
//! On Linux, sled's `flush()` calls `sync_file_range`, which covers neither the metadata nor the
//! cache of the drive. So after each flush, the file of the database is synced through a separate
//! handle. When a database is created or opened, its `conf` file, its directory and the parent
//! directory are synced too.

use super::disk::{self, Syncer};
use super::error::{OpenError, StoreError};
use super::fields::{seal, unseal};
use curfew_model::domain::StoreUuid;
use curfew_platform::clock::wait;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The key of the record that names the store to which the database belongs.
const OWNER_KEY: &[u8] = b"mstore";

/// The extension of a page table that sled has not finished.
const UNFINISHED: &str = "generating";

/// sled's own threads release the file a moment after the database is closed, so opening is tried
/// again. This process holds the lock of the data directory, so no other process can have the
/// database open.
const LET_GO_TRIES: usize = 200;
const LET_GO_PAUSE: Duration = Duration::from_millis(10);

/// sled looks at the limit of its cache only after 64 uses of one of its 256 parts. A pass over long
/// records has few uses, and would leave 500 MB in memory. So a record gets one use for this many bytes.
const BYTES_PER_USE: usize = 512;

/// A key or a value that was read.
pub(crate) type StoredBytes = sled::IVec;

/// An open database.
pub(crate) struct Database {
    db: sled::Db,
    file: File,
    dir: PathBuf,
    cache_bytes: u64,
    owner: StoreUuid,
    syncer: Arc<dyn Syncer>,
}

/// Changes that are applied together or not at all.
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

    /// Writes a sealed record.
    pub(crate) fn seal(&mut self, key: &[u8], body: &[u8]) {
        self.insert(key, &seal(key, body));
    }

    /// How many changes it holds.
    pub(crate) fn len(&self) -> usize {
        self.len
    }
}

impl Database {
    /// Creates an empty database that belongs to `owner`.
    pub(crate) fn create(dir: &Path, cache_bytes: u64, owner: StoreUuid) -> Result<(), OpenError> {
        Self::create_with(dir, cache_bytes, owner, Arc::new(disk::RealSync)).map(drop)
    }

    /// Creates and opens an empty database with the owner and the settings of this one.
    pub(crate) fn create_another(&self, dir: &Path) -> Result<Self, StoreError> {
        let created =
            Self::create_with(dir, self.cache_bytes, self.owner, Arc::clone(&self.syncer));
        created.map_err(|error| match error {
            OpenError::Full(full) => StoreError::Full(full),
            OpenError::Failed { doing, path, cause } => StoreError::failed(doing, &path, cause),
            other => StoreError::failed("create", dir, io::Error::other(other)),
        })
    }

    fn create_with(
        dir: &Path,
        cache_bytes: u64,
        owner: StoreUuid,
        syncer: Arc<dyn Syncer>,
    ) -> Result<Self, OpenError> {
        DirBuilder::new()
            .mode(0o700)
            .create(dir)
            .map_err(|error| OpenError::failed("create", dir, error))?;
        let database = Self::open_any(dir, cache_bytes, owner, syncer)?;
        let mut batch = Batch::default();
        batch.seal(OWNER_KEY, &owner.0);
        database.apply(batch)?;
        database.sync()?;
        database
            .sync_names()
            .map_err(|error| OpenError::failed("sync", dir, error))?;
        Ok(database)
    }

    /// Opens the database that `create` made for `owner`.
    pub(crate) fn open(
        dir: &Path,
        cache_bytes: u64,
        owner: StoreUuid,
        syncer: Arc<dyn Syncer>,
    ) -> Result<Self, OpenError> {
        for name in ["db", "conf"] {
            let path = dir.join(name);
            if !path.is_file() {
                return Err(OpenError::forgot(&path, "the file is missing"));
            }
        }
        let database = Self::open_any(dir, cache_bytes, owner, syncer)?;
        match database.sealed(OWNER_KEY)? {
            Some(body) if body == owner.0 => {}
            Some(_) => return Err(OpenError::damaged(dir, "it belongs to another store")),
            None => return Err(OpenError::forgot(dir, "the database is empty")),
        }
        database
            .sync_names()
            .map_err(|error| OpenError::failed("sync", dir, error))?;
        Ok(database)
    }

    fn open_any(
        dir: &Path,
        cache_bytes: u64,
        owner: StoreUuid,
        syncer: Arc<dyn Syncer>,
    ) -> Result<Self, OpenError> {
        remove_unfinished(dir).map_err(|error| OpenError::failed("clean up", dir, error))?;
        let db = (0..LET_GO_TRIES)
            .find_map(|_| try_open(dir, cache_bytes))
            .unwrap_or_else(|| {
                Err(OpenError::failed(
                    "open the database",
                    dir,
                    io::Error::new(io::ErrorKind::WouldBlock, "its file is locked"),
                ))
            })?;
        // sled creates all its files while it opens, with the permissions that the umask leaves.
        disk::make_private(dir)
            .map_err(|error| OpenError::failed("restrict access to", dir, error))?;
        let path = dir.join("db");
        let file = File::open(&path).map_err(|error| OpenError::failed("open", &path, error))?;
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

    /// Applies the changes. They are readable at once, and durable after the next `sync`.
    pub(crate) fn apply(&self, batch: Batch) -> Result<(), StoreError> {
        self.db
            .apply_batch(batch.changes)
            .map_err(|error| self.failed("write to", error))
    }

    /// As [`Self::apply`], for one record. A batch would stop all other databases of the process meanwhile.
    pub(crate) fn insert(&self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.db
            .insert(key, value)
            .map_err(|error| self.failed("write to", error))?;
        self.count_uses(key, value)
    }

    /// The same database after its directory was renamed. An open sled needs its path only for long
    /// pages, which do not occur (fields.rs).
    pub(crate) fn moved_to(self, dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            ..self
        }
    }

    /// The size of its file.
    pub(crate) fn file_bytes(&self) -> Result<u64, StoreError> {
        let found = self.file.metadata().map(|file| file.len());
        found.map_err(|error| StoreError::failed("inspect", &self.dir, error))
    }

    /// Returns when everything that was applied is on stable storage.
    pub(crate) fn sync(&self) -> Result<(), StoreError> {
        self.db
            .flush()
            .map_err(|error| self.failed("flush", error))?;
        let path = self.dir.join("db");
        self.syncer
            .sync(&path, &self.file)
            .map_err(|error| StoreError::failed("sync", &path, error))
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<sled::IVec>, StoreError> {
        let value = self
            .db
            .get(key)
            .map_err(|error| self.failed("read", error))?;
        self.count_uses(key, value.as_deref().unwrap_or_default())?;
        Ok(value)
    }

    /// See [`BYTES_PER_USE`].
    fn count_uses(&self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        (0..value.len() / BYTES_PER_USE)
            .try_for_each(|_| self.db.get(key).map(drop))
            .map_err(|error| self.failed("read", error))
    }

    /// The body of the sealed record under `key`.
    pub(crate) fn sealed(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(record) = self.get(key)? else {
            return Ok(None);
        };
        let body = unseal(key, &record).ok_or_else(|| {
            self.damaged(format!(
                "record {} has a wrong checksum",
                key.escape_ascii()
            ))
        })?;
        Ok(Some(body.to_vec()))
    }

    /// The sealed record under `key`, decoded.
    pub(crate) fn record<T>(
        &self,
        key: &[u8],
        decode: impl Fn(&[u8]) -> Option<T>,
    ) -> Result<Option<T>, StoreError> {
        let Some(body) = self.sealed(key)? else {
            return Ok(None);
        };
        decode(&body).map(Some).ok_or_else(|| {
            self.damaged(format!(
                "record {} has an invalid layout",
                key.escape_ascii()
            ))
        })
    }

    /// The records whose keys are at least `from` and less than `to`, in key order. The iterator
    /// works from both ends.
    pub(crate) fn range<'a>(
        &'a self,
        from: &[u8],
        to: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<(sled::IVec, sled::IVec), StoreError>> + use<'a>
    {
        self.db.range(from.to_vec()..to.to_vec()).map(|pair| {
            let (key, value) = pair.map_err(|error| self.failed("read", error))?;
            self.count_uses(&key, &value)?;
            Ok((key, value))
        })
    }

    pub(crate) fn damaged(&self, what: impl Into<String>) -> StoreError {
        StoreError::damaged(&self.dir, what)
    }

    fn failed(&self, doing: &'static str, error: sled::Error) -> StoreError {
        match error {
            sled::Error::Corruption { .. } => self.damaged(error.to_string()),
            other => StoreError::failed(doing, &self.dir, io_error(other)),
        }
    }

    fn sync_names(&self) -> io::Result<()> {
        File::open(self.dir.join("conf"))?.sync_all()?;
        self.file.sync_all()?;
        disk::sync_dir(&self.dir)?;
        disk::sync_parent(&self.dir)
    }
}

/// Removes page tables that sled has not finished.
///
/// At each open, sled writes its page table to `snap.<position>.generating` and then renames the
/// file. A full disk or a kill leaves that file behind. The next open would take it for the newest
/// page table and report corruption. It can be removed, because the database file and the last
/// finished page table hold all data.
fn remove_unfinished(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|ending| ending == UNFINISHED) {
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
            wait::sleep_thread(LET_GO_PAUSE);
            None
        }
        Ok(Err(sled::Error::Corruption { .. })) | Err(_) => Some(Err(OpenError::damaged(
            dir,
            "the database cannot be opened",
        ))),
        Ok(Err(other)) => Some(Err(OpenError::failed(
            "open the database",
            dir,
            io_error(other),
        ))),
    }
}

fn io_error(error: sled::Error) -> io::Error {
    match error {
        sled::Error::Io(error) => error,
        other => io::Error::other(other.to_string()),
    }
}
