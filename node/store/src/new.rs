//! Creates a store from the rows of a backup.
//!
//! The result looks like a store that has just installed a snapshot: the tables and the snapshot
//! file contain the rows, and the log starts after them. The directory header is written last, so
//! an interrupted restore leaves no store.

use super::DataSettings;
use super::database::Database;
use super::directory::Directory;
use super::disk::{self, RealSync};
use super::error::{OpenError, StoreError};
use super::health::Health;
use super::history::HistoryFile;
use super::row::SnapshotMeta;
use super::snapshots::{FoundSnapshots, Snapshots};
use super::tables::Rows;
use curfew_model::domain::{ClusterId, StoreUuid};
use std::fs;
use std::path::Path;
use std::sync::Arc;

const LOG_TARGET: &str = "curfew_consensus::store::new";

/// Builds a new store, which is removed on drop unless [`finish`](Self::finish) succeeds.
pub struct NewStore {
    directory: Directory,
    settings: DataSettings,
    store: StoreUuid,
    /// Whether the builder created the data directory.
    is_own: bool,
    is_complete: bool,
}

impl NewStore {
    /// Starts building a store with the ID `new_id`. Blocking.
    ///
    /// # Errors
    /// Fails if a store already exists, or for the same reasons as
    /// [`Store::open`](super::Store::open).
    pub fn begin(settings: &DataSettings, fresh: StoreUuid) -> Result<Self, OpenError> {
        let is_own = !settings.data_dir.exists();
        let directory = Directory::vacant(&settings.data_dir)?;
        let new = Self {
            directory,
            settings: settings.clone(),
            store: fresh,
            is_own,
            is_complete: false,
        };
        new.directory.create(settings, fresh)?;
        Ok(new)
    }

    /// Returns the data directory. If the builder created it, dropping an unfinished builder also
    /// removes any files that the caller added.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Records [the clusters that the new one replaces](super::DiskHistory::replaces). Blocking.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn replace(&self, clusters: &[ClusterId]) -> Result<(), OpenError> {
        HistoryFile::open(self.directory.clone(), self.store)?
            .change(|history| history.replaces = clusters.to_vec())
            .map_err(|error| OpenError::failed("write the history to", self.path(), error))
    }

    /// Writes the rows, which must be sorted by key, and completes the store. The log starts after
    /// `meta.last`. Blocking.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn finish(
        mut self,
        cluster: ClusterId,
        meta: SnapshotMeta,
        rows: impl Iterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Result<(), OpenError> {
        let health = Health::new(0);
        let snapshots = Snapshots::start(
            self.directory.clone(),
            health.clone(),
            1,
            FoundSnapshots::none(),
            None,
        );
        let snapshot = snapshots.create(meta, rows)?;
        let database = Database::open(
            &self.directory.tables(),
            self.settings.tables_cache_bytes,
            self.store,
            Arc::new(RealSync),
        )?;
        Rows::open(database, health, self.directory.clone())?.replace(&snapshot)?;
        self.directory
            .set_cluster(cluster)
            .map_err(|error| StoreError::failed("write the cluster id to", self.path(), error))?;
        self.directory.complete()?;
        self.is_complete = true;
        Ok(())
    }
}

impl Drop for NewStore {
    fn drop(&mut self) {
        if self.is_complete {
            return;
        }
        let removed = if self.is_own {
            fs::remove_dir_all(self.path())
        } else {
            self.directory.remove_incomplete()
        };
        if let Err(error) = removed.and_then(|()| disk::sync_parent(self.path())) {
            tracing::warn!(
                target: LOG_TARGET,
                %error,
                path = %self.path().display(),
                "cannot remove an unfinished store"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Home, STORE};
    use super::super::{LogPos, OpenError, Store};
    use super::*;
    use bytes::Bytes;

    const CLUSTER: ClusterId = ClusterId(0x7f3a_c210);
    const LAST: LogPos = LogPos {
        term: 0,
        index: 1_000_000_000_007,
    };

    fn meta() -> SnapshotMeta {
        SnapshotMeta {
            last: Some(LAST),
            membership: Bytes::from_static(b"members"),
            membership_at: Some(LAST),
            rows: 0,
        }
    }

    fn rows() -> Vec<(Vec<u8>, Vec<u8>)> {
        (0..3_000_u16)
            .map(|n| (n.to_be_bytes().to_vec(), vec![b'x'; usize::from(n)]))
            .collect()
    }

    #[test]
    fn new_store_opens_with_its_rows() {
        let home = Home::new();
        NewStore::begin(&home.settings(), STORE)
            .unwrap()
            .finish(CLUSTER, meta(), rows().into_iter())
            .unwrap();
        // Open twice to check that the first open leaves a valid store.
        for _ in 0..2 {
            let opened = home.open().unwrap();
            assert_eq!(
                (
                    opened.resumed,
                    opened.identity.store_uuid(),
                    opened.identity.cluster_id()
                ),
                (true, STORE, Some(CLUSTER))
            );
            let bounds = opened.log.state();
            assert_eq!((bounds.last_purged, bounds.last), (Some(LAST), Some(LAST)));
            let mut loaded = Vec::new();
            let mut row = |key: &[u8], value: &[u8]| {
                loaded.push((key.to_vec(), value.to_vec()));
                Ok(())
            };
            let tables = opened.tables.load(&mut row).unwrap();
            assert_eq!(
                (tables.last_applied, tables.membership),
                (
                    Some(LAST),
                    Some((Some(LAST), Bytes::from_static(b"members")))
                )
            );
            assert!(loaded == rows(), "other rows came back");
            assert_eq!(opened.snapshots.newest().unwrap().meta().last, Some(LAST));
        }
    }

    #[test]
    fn unfinished_store_leaves_nothing() {
        let home = Home::new();
        let data_dir = home.settings().data_dir;
        drop(NewStore::begin(&home.settings(), STORE).unwrap());
        assert!(!data_dir.exists());
        // An oversized row fails partway through the write, as a full disk would.
        let too_long = std::iter::once((vec![0; 300], Vec::new()));
        fs::create_dir(&data_dir).unwrap();
        fs::write(data_dir.join("cluster.secret"), "secret").unwrap();
        assert!(
            NewStore::begin(&home.settings(), STORE)
                .unwrap()
                .finish(CLUSTER, meta(), too_long)
                .is_err()
        );
        let left: Vec<_> = fs::read_dir(&data_dir)
            .unwrap()
            .map(|entry| entry.unwrap().file_name())
            .collect();
        assert_eq!(left, ["cluster.secret"]);
    }

    #[test]
    fn existing_data_is_not_overwritten() {
        let home = Home::new();
        drop(home.open().unwrap());
        let refused = NewStore::begin(&home.settings(), STORE).err().unwrap();
        assert!(
            matches!(&refused, OpenError::Taken(_))
                && refused.to_string().contains("choose an empty directory"),
            "{refused}"
        );
        assert!(Store::open(&home.settings(), STORE).unwrap().resumed);
    }
}
