//! Moves a store into a subdirectory, so that disaster recovery can create a new one in the same
//! data directory.

use super::disk;
use super::error::OpenError;
use super::files::{DirectoryLock, is_in_use, lock, store_file_names};
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// The subdirectory that the old store is moved to.
pub(crate) const ARCHIVE_DIR: &str = "before-recovery";

/// A flag file that exists in the archive directory from before the first file is moved until the
/// new store is complete.
const UNFINISHED_FLAG: &str = "UNFINISHED";

/// Restores the archived store if the process exited before the new store was complete. Call this
/// before opening the directory. Blocking.
pub fn undo_interrupted_recovery(data_dir: &Path) -> Result<(), OpenError> {
    let archive_dir = data_dir.join(ARCHIVE_DIR);
    if !archive_dir.join(UNFINISHED_FLAG).exists() {
        return Ok(());
    }
    // A running recovery holds the lock on either the old or the new store.
    if [data_dir, &archive_dir].into_iter().any(is_in_use) {
        return Err(OpenError::Locked(data_dir.to_owned()));
    }
    let to_error = |error| OpenError::io("move the store back from", &archive_dir, error);
    if !data_dir.join("FORMAT").exists() && archive_dir.join("FORMAT").exists() {
        // A file that already exists at the destination belongs to the unfinished new store, so
        // replace it. The header moves last, so that the next startup resumes an interrupted
        // rollback.
        let mut names: Vec<_> = store_file_names().collect();
        names.reverse();
        for name in names {
            let from = archive_dir.join(name);
            let to = data_dir.join(name);
            if from.exists() {
                disk::remove(&to)
                    .and_then(|()| fs::rename(&from, &to))
                    .map_err(to_error)?;
            }
        }
        disk::remove(&data_dir.join("FORMAT.part")).map_err(to_error)?;
        tracing::warn!(
            path = %data_dir.display(),
            "a recovery was interrupted; the store was returned to its previous state"
        );
    }
    clear_unfinished_flag(&archive_dir).map_err(to_error)
}

/// Removes the flag file, and also the archive directory if it contains no store.
fn clear_unfinished_flag(archive_dir: &Path) -> io::Result<()> {
    disk::remove(&archive_dir.join(UNFINISHED_FLAG))?;
    if archive_dir.join("FORMAT").exists() {
        return disk::sync_dir(archive_dir);
    }
    fs::remove_dir(archive_dir)?;
    disk::sync_parent(archive_dir)
}

/// A store that was moved to the archive directory. It is moved back on drop unless
/// [`commit`](Self::commit) is called.
pub struct ArchivedStore {
    data_dir: PathBuf,
    /// The files in the order they were moved. The header moves first, so that a partial store
    /// can't be opened.
    moved_files: Vec<&'static str>,
    is_committed: bool,
    _lock: DirectoryLock,
}

impl ArchivedStore {
    /// Fails if the archive from an earlier recovery still exists. Blocking.
    pub fn check_destination(data_dir: &Path) -> Result<(), OpenError> {
        let archive_dir = data_dir.join(ARCHIVE_DIR);
        // A recovery that was killed before writing its flag file leaves an empty directory.
        let _ = fs::remove_dir(&archive_dir);
        if !archive_dir.exists() {
            return Ok(());
        }
        let reason =
            "it contains the data from before an earlier recovery; move it elsewhere, or delete it";
        let error = io::Error::new(io::ErrorKind::AlreadyExists, reason);
        Err(OpenError::io("create", &archive_dir, error))
    }

    /// Moves the store's files into the archive directory, leaving secrets and other files in
    /// place. Blocking.
    pub fn create(data_dir: &Path) -> Result<Self, OpenError> {
        let lock = lock(data_dir)?;
        Self::check_destination(data_dir)?;
        let archive_dir = data_dir.join(ARCHIVE_DIR);
        let result = DirBuilder::new().mode(0o700).create(&archive_dir);
        result.map_err(|error| OpenError::io("create", &archive_dir, error))?;
        let mut archive = Self {
            data_dir: data_dir.to_owned(),
            moved_files: Vec::new(),
            is_committed: false,
            _lock: lock,
        };
        let flag_path = archive_dir.join(UNFINISHED_FLAG);
        let result = disk::write_and_sync(&flag_path, b"")
            .and_then(|()| disk::sync_parent(&flag_path))
            .and_then(|()| disk::sync_parent(&archive_dir));
        result.map_err(|error| OpenError::io("create", &flag_path, error))?;
        for name in store_file_names() {
            let from = data_dir.join(name);
            match fs::rename(&from, archive_dir.join(name)) {
                Ok(()) => archive.moved_files.push(name),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(OpenError::io("move", &from, error)),
            }
        }
        disk::sync_parent(&archive_dir).map_err(|error| OpenError::io("sync", data_dir, error))?;
        Ok(archive)
    }

    /// Makes the move permanent once the new store is complete, and returns the archive's path.
    pub fn commit(mut self) -> PathBuf {
        self.is_committed = true;
        let archive_dir = self.data_dir.join(ARCHIVE_DIR);
        // If this fails, the next startup removes the flag file.
        let _ = clear_unfinished_flag(&archive_dir);
        archive_dir
    }
}

impl Drop for ArchivedStore {
    fn drop(&mut self) {
        if self.is_committed {
            return;
        }
        let archive_dir = self.data_dir.join(ARCHIVE_DIR);
        let result = self
            .moved_files
            .iter()
            .rev()
            .try_for_each(|name| fs::rename(archive_dir.join(name), self.data_dir.join(name)));
        if let Err(error) = result.and_then(|()| clear_unfinished_flag(&archive_dir)) {
            tracing::error!(
                %error,
                path = %archive_dir.display(),
                "cannot move the store back; manually move the files in this directory to its parent directory"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{STORE_ID, TestDir, log_pos};
    use super::super::{OpenError, SnapshotMeta, Store, StoreBuilder};
    use super::*;
    use bytes::Bytes;
    use curfew_model::domain::ClusterId;

    #[test]
    fn archived_store_is_restored_unless_committed() {
        let test_dir = TestDir::new();
        let data_dir = test_dir.settings().data_dir;
        let store = test_dir.open().unwrap();
        assert!(
            matches!(ArchivedStore::create(&data_dir), Err(OpenError::Locked(_))),
            "a store that is in use must not be archived"
        );
        drop(store);
        fs::write(data_dir.join("cluster.secret"), "secret").unwrap();

        // Simulate a crash before the flag file was written.
        fs::create_dir(data_dir.join(ARCHIVE_DIR)).unwrap();
        let archive = ArchivedStore::create(&data_dir).unwrap();
        assert!(!data_dir.join("FORMAT").exists() && data_dir.join("cluster.secret").exists());
        drop(archive);
        assert!(!data_dir.join(ARCHIVE_DIR).exists());
        assert!(
            test_dir.open().unwrap().already_existed,
            "the store was not restored"
        );

        // Simulate a crash while creating the new store or while moving the files.
        for moved_count in [usize::MAX, 3, 0] {
            let archive = ArchivedStore::create(&data_dir).unwrap();
            assert!(
                matches!(
                    undo_interrupted_recovery(&data_dir),
                    Err(OpenError::Locked(_))
                ),
                "the recovery is still running"
            );
            let archive_dir = simulate_kill(archive);
            for name in store_file_names()
                .skip(moved_count)
                .filter(|name| archive_dir.join(name).exists())
            {
                fs::rename(archive_dir.join(name), data_dir.join(name)).unwrap();
            }
            if moved_count == usize::MAX {
                create_partial_store(&data_dir);
            }
            assert!(
                test_dir.open().unwrap().already_existed,
                "the store was not restored"
            );
            assert!(!archive_dir.exists() && !data_dir.join("FORMAT.part").exists());
        }

        let archive_dir = ArchivedStore::create(&data_dir).unwrap().commit();
        assert!(archive_dir.join("FORMAT").exists());
        fs::write(
            data_dir.join("FORMAT"),
            fs::read(archive_dir.join("FORMAT")).unwrap(),
        )
        .unwrap();
        assert!(
            Store::open(&test_dir.settings(), STORE_ID).is_err(),
            "a new store is never replaced by the old one"
        );
        let error = ArchivedStore::create(&data_dir).err().unwrap();
        assert!(error.to_string().contains("delete it"), "{error}");
    }

    /// Drops the archive without restoring it, as if the process had been killed.
    fn simulate_kill(mut archive: ArchivedStore) -> PathBuf {
        archive.is_committed = true;
        archive.data_dir.join(ARCHIVE_DIR)
    }

    fn create_partial_store(data_dir: &Path) {
        fs::write(data_dir.join("FORMAT.part"), "half").unwrap();
        fs::create_dir(data_dir.join("log")).unwrap();
    }

    #[test]
    fn finished_recovery_is_never_undone() {
        let test_dir = TestDir::new();
        let data_dir = test_dir.settings().data_dir;
        drop(test_dir.open().unwrap());
        // The second recovery is killed right after completing its new store.
        for end_recovery in [ArchivedStore::commit, simulate_kill] {
            let archive = ArchivedStore::create(&data_dir).unwrap();
            let meta = SnapshotMeta {
                last: Some(log_pos(7)),
                membership: Bytes::new(),
                membership_pos: None,
                row_count: 0,
            };
            StoreBuilder::new(&test_dir.settings(), STORE_ID)
                .unwrap()
                .finish(ClusterId(7), meta, std::iter::empty())
                .unwrap();
            let archive_dir = end_recovery(archive);
            assert_eq!(
                test_dir.open().unwrap().identity.cluster_id(),
                Some(ClusterId(7))
            );
            // An operator deletes the new store and starts a restore, which is killed.
            for name in store_file_names() {
                disk::remove(&data_dir.join(name)).unwrap();
            }
            create_partial_store(&data_dir);
            assert!(
                !test_dir.open().unwrap().already_existed,
                "the old store came back"
            );
            fs::remove_dir_all(archive_dir).unwrap();
        }
    }
}
