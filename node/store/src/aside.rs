//! Moves a store into a subdirectory, so that disaster recovery can create a new one in the same
//! data directory.

use super::disk;
use super::error::OpenError;
use super::own_files::{DirectoryLock, is_in_use, lock, own_names};
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

const LOG_TARGET: &str = "curfew_consensus::store::aside";

/// The subdirectory that the old store is moved to.
pub(crate) const ASIDE: &str = "before-recovery";

/// A flag file that exists in the archive directory from before the first file is moved until the
/// new store is complete.
const UNFINISHED: &str = "UNFINISHED";

/// Restores the archived store if the process exited before the new store was complete. Call this
/// before opening the directory. Blocking.
///
/// # Errors
/// Fails if the recovery is still running or a file cannot be moved.
pub fn undo_interrupted(data_dir: &Path) -> Result<(), OpenError> {
    let aside = data_dir.join(ASIDE);
    if !aside.join(UNFINISHED).exists() {
        return Ok(());
    }
    // A running recovery holds the lock on either the old or the new store.
    if [data_dir, &aside].into_iter().any(is_in_use) {
        return Err(OpenError::Locked(data_dir.to_owned()));
    }
    let failed = |error| OpenError::failed("move the store back from", &aside, error);
    if !data_dir.join("FORMAT").exists() && aside.join("FORMAT").exists() {
        // A file that already exists at the destination belongs to the unfinished new store, so
        // replace it. The header moves last, so that the next startup resumes an interrupted
        // rollback.
        let mut names: Vec<_> = own_names().collect();
        names.reverse();
        for name in names {
            let (from, to) = (aside.join(name), data_dir.join(name));
            if from.exists() {
                disk::remove(&to)
                    .and_then(|()| fs::rename(&from, &to))
                    .map_err(failed)?;
            }
        }
        disk::remove(&data_dir.join("FORMAT.part")).map_err(failed)?;
        tracing::warn!(
            target: LOG_TARGET,
            path = %data_dir.display(),
            "a recovery was interrupted; the store was returned to its previous state"
        );
    }
    finish(&aside).map_err(failed)
}

/// Removes the flag file, and also the archive directory if it contains no store.
fn finish(aside: &Path) -> io::Result<()> {
    disk::remove(&aside.join(UNFINISHED))?;
    if aside.join("FORMAT").exists() {
        return disk::sync_dir(aside);
    }
    fs::remove_dir(aside)?;
    disk::sync_parent(aside)
}

/// A store that was moved to the archive directory. It is moved back on drop unless
/// [`commit`](Self::commit) is called.
pub struct SetAside {
    data_dir: PathBuf,
    /// The files in the order they were moved. The header moves first, so that a partial store
    /// can't be opened.
    moved: Vec<&'static str>,
    is_kept: bool,
    _lock: DirectoryLock,
}

impl SetAside {
    /// Fails if the archive from an earlier recovery still exists. Blocking.
    pub fn check_place(data_dir: &Path) -> Result<(), OpenError> {
        let aside = data_dir.join(ASIDE);
        // A recovery that was killed before writing its flag file leaves an empty directory.
        let _ = fs::remove_dir(&aside);
        if !aside.exists() {
            return Ok(());
        }
        let why =
            "it contains the data from before an earlier recovery; move it elsewhere, or delete it";
        let error = io::Error::new(io::ErrorKind::AlreadyExists, why);
        Err(OpenError::failed("create", &aside, error))
    }

    /// Moves the store's files into the archive directory, leaving secrets and other files in
    /// place. Blocking.
    ///
    /// # Errors
    /// Fails if the directory is in use, an earlier archive exists, or a file cannot be moved.
    pub fn begin(data_dir: &Path) -> Result<Self, OpenError> {
        let lock = lock(data_dir)?;
        Self::check_place(data_dir)?;
        let aside = data_dir.join(ASIDE);
        let created = DirBuilder::new().mode(0o700).create(&aside);
        created.map_err(|error| OpenError::failed("create", &aside, error))?;
        let mut set_aside = Self {
            data_dir: data_dir.to_owned(),
            moved: Vec::new(),
            is_kept: false,
            _lock: lock,
        };
        let mark = aside.join(UNFINISHED);
        let marked = disk::write_synced(&mark, b"")
            .and_then(|()| disk::sync_parent(&mark))
            .and_then(|()| disk::sync_parent(&aside));
        marked.map_err(|error| OpenError::failed("create", &mark, error))?;
        for name in own_names() {
            let from = data_dir.join(name);
            match fs::rename(&from, aside.join(name)) {
                Ok(()) => set_aside.moved.push(name),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(OpenError::failed("move", &from, error)),
            }
        }
        disk::sync_parent(&aside).map_err(|error| OpenError::failed("sync", data_dir, error))?;
        Ok(set_aside)
    }

    /// Makes the move permanent once the new store is complete, and returns the archive's path.
    #[must_use]
    pub fn keep(mut self) -> PathBuf {
        self.is_kept = true;
        let aside = self.data_dir.join(ASIDE);
        // If this fails, the next startup removes the flag file.
        let _ = finish(&aside);
        aside
    }
}

impl Drop for SetAside {
    fn drop(&mut self) {
        if self.is_kept {
            return;
        }
        let aside = self.data_dir.join(ASIDE);
        let back = self
            .moved
            .iter()
            .rev()
            .try_for_each(|name| fs::rename(aside.join(name), self.data_dir.join(name)));
        if let Err(error) = back.and_then(|()| finish(&aside)) {
            tracing::error!(
                target: LOG_TARGET,
                %error,
                path = %aside.display(),
                "cannot move the store back; manually move the files in this directory to its parent directory"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Home, STORE, at};
    use super::super::{NewStore, OpenError, SnapshotMeta, Store};
    use super::*;
    use bytes::Bytes;
    use curfew_model::domain::ClusterId;

    #[test]
    fn store_is_moved_aside_and_back() {
        let home = Home::new();
        let data_dir = home.settings().data_dir;
        let opened = home.open().unwrap();
        assert!(
            matches!(SetAside::begin(&data_dir), Err(OpenError::Locked(_))),
            "a running node keeps its store"
        );
        drop(opened);
        fs::write(data_dir.join("cluster.secret"), "secret").unwrap();

        // Simulate a crash before the flag file was written.
        fs::create_dir(data_dir.join(ASIDE)).unwrap();
        let set_aside = SetAside::begin(&data_dir).unwrap();
        assert!(!data_dir.join("FORMAT").exists() && data_dir.join("cluster.secret").exists());
        drop(set_aside);
        assert!(!data_dir.join(ASIDE).exists());
        assert!(home.open().unwrap().resumed, "the store is whole again");

        // Simulate a crash while creating the new store or while moving the files.
        for moved in [usize::MAX, 3, 0] {
            let set_aside = SetAside::begin(&data_dir).unwrap();
            assert!(
                matches!(undo_interrupted(&data_dir), Err(OpenError::Locked(_))),
                "the recovery still runs"
            );
            let aside = killed(set_aside);
            for name in own_names()
                .skip(moved)
                .filter(|name| aside.join(name).exists())
            {
                fs::rename(aside.join(name), data_dir.join(name)).unwrap();
            }
            if moved == usize::MAX {
                begin_store(&data_dir);
            }
            assert!(home.open().unwrap().resumed, "the store is whole again");
            assert!(!aside.exists() && !data_dir.join("FORMAT.part").exists());
        }

        let kept = SetAside::begin(&data_dir).unwrap().keep();
        assert!(kept.join("FORMAT").exists());
        fs::write(
            data_dir.join("FORMAT"),
            fs::read(kept.join("FORMAT")).unwrap(),
        )
        .unwrap();
        assert!(
            Store::open(&home.settings(), STORE).is_err(),
            "a new store is never replaced by the old one"
        );
        let refused = SetAside::begin(&data_dir).err().unwrap();
        assert!(refused.to_string().contains("delete it"), "{refused}");
    }

    /// Drops the archive without restoring it, as if the process had been killed.
    fn killed(mut set_aside: SetAside) -> PathBuf {
        set_aside.is_kept = true;
        set_aside.data_dir.join(ASIDE)
    }

    fn begin_store(data_dir: &Path) {
        fs::write(data_dir.join("FORMAT.part"), "half").unwrap();
        fs::create_dir(data_dir.join("log")).unwrap();
    }

    #[test]
    fn finished_recovery_is_never_undone() {
        let home = Home::new();
        let data_dir = home.settings().data_dir;
        drop(home.open().unwrap());
        // The second recovery is killed right after completing its new store.
        for end in [SetAside::keep, killed] {
            let set_aside = SetAside::begin(&data_dir).unwrap();
            let meta = SnapshotMeta {
                last: Some(at(7)),
                membership: Bytes::new(),
                membership_at: None,
                rows: 0,
            };
            NewStore::begin(&home.settings(), STORE)
                .unwrap()
                .finish(ClusterId(7), meta, std::iter::empty())
                .unwrap();
            let kept = end(set_aside);
            assert_eq!(
                home.open().unwrap().identity.cluster_id(),
                Some(ClusterId(7))
            );
            // An operator deletes the new store and starts a restore, which is killed.
            for name in own_names() {
                disk::remove(&data_dir.join(name)).unwrap();
            }
            begin_store(&data_dir);
            assert!(!home.open().unwrap().resumed, "the old store came back");
            fs::remove_dir_all(kept).unwrap();
        }
    }
}
