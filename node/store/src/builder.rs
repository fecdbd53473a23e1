//! Creates a store from the rows of a backup.
//!
//! The result looks like a store that has just installed a snapshot: the tables and the snapshot
//! file contain the rows, and the log starts after them. The directory header is written last, so
//! an interrupted restore leaves no store.

use super::DataSettings;
use super::database::Database;
use super::directory::Directory;
use super::disk::{self, DataSyncer};
use super::error::{OpenError, StoreError};
use super::health::Health;
use super::history::HistoryFile;
use super::row::SnapshotMeta;
use super::snapshots::{Snapshots, VerifiedSnapshots};
use super::tables::RowStore;
use curfew_model::domain::{ClusterId, StoreUuid};
use std::fs;
use std::path::Path;
use std::sync::Arc;

/// Builds a new store, which is removed on drop unless [`finish`](Self::finish) succeeds.
pub struct StoreBuilder {
    directory: Directory,
    settings: DataSettings,
    store_id: StoreUuid,
    /// Whether the builder created the data directory.
    owns_directory: bool,
    is_complete: bool,
}

impl StoreBuilder {
    /// Starts building a store with the ID `new_id`. Blocking.
    pub fn new(settings: &DataSettings, new_id: StoreUuid) -> Result<Self, OpenError> {
        let owns_directory = !settings.data_dir.exists();
        let directory = Directory::lock_vacant(&settings.data_dir)?;
        let builder = Self {
            directory,
            settings: settings.clone(),
            store_id: new_id,
            owns_directory,
            is_complete: false,
        };
        builder.directory.create_store(settings, new_id)?;
        Ok(builder)
    }

    /// Returns the data directory. If the builder created it, dropping an unfinished builder also
    /// removes any files that the caller added.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Records [the clusters that the new one replaces](super::DiskHistory::replaces). Blocking.
    pub fn set_replaced_clusters(&self, clusters: &[ClusterId]) -> Result<(), OpenError> {
        HistoryFile::open(self.directory.clone(), self.store_id)?
            .update(|history| history.replaces = clusters.to_vec())
            .map_err(|error| OpenError::io("write the history to", self.path(), error))
    }

    /// Writes the rows, which must be sorted by key, and completes the store. The log starts after
    /// `meta.last`. Blocking.
    pub fn finish(
        mut self,
        cluster: ClusterId,
        meta: SnapshotMeta,
        rows: impl Iterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Result<(), OpenError> {
        let health = Health::new(0);
        let snapshots = Snapshots::new(
            self.directory.clone(),
            health.clone(),
            1,
            VerifiedSnapshots::empty(),
            None,
        );
        let snapshot = snapshots.create(meta, rows)?;
        let database = Database::open(
            &self.directory.tables_dir(),
            self.settings.tables_cache_bytes,
            self.store_id,
            Arc::new(DataSyncer),
        )?;
        RowStore::open(database, health, self.directory.clone())?.replace(&snapshot)?;
        self.directory
            .write_cluster_id(cluster)
            .map_err(|error| StoreError::io("write the cluster id to", self.path(), error))?;
        self.directory.commit()?;
        self.is_complete = true;
        Ok(())
    }
}

impl Drop for StoreBuilder {
    fn drop(&mut self) {
        if self.is_complete {
            return;
        }
        let result = if self.owns_directory {
            fs::remove_dir_all(self.path())
        } else {
            self.directory.remove_incomplete_store()
        };
        if let Err(error) = result.and_then(|()| disk::sync_parent(self.path())) {
            tracing::warn!(
                %error,
                path = %self.path().display(),
                "cannot remove an unfinished store"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{STORE_ID, TestDir};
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
            membership_pos: Some(LAST),
            row_count: 0,
        }
    }

    fn rows() -> Vec<(Vec<u8>, Vec<u8>)> {
        (0..3_000_u16)
            .map(|n| (n.to_be_bytes().to_vec(), vec![b'x'; usize::from(n)]))
            .collect()
    }

    #[test]
    fn new_store_opens_with_its_rows() {
        let test_dir = TestDir::new();
        StoreBuilder::new(&test_dir.settings(), STORE_ID)
            .unwrap()
            .finish(CLUSTER, meta(), rows().into_iter())
            .unwrap();
        // Open twice to check that the first open leaves a valid store.
        for _ in 0..2 {
            let store = test_dir.open().unwrap();
            assert_eq!(
                (
                    store.already_existed,
                    store.identity.store_uuid(),
                    store.identity.cluster_id()
                ),
                (true, STORE_ID, Some(CLUSTER))
            );
            let bounds = store.log.bounds();
            assert_eq!((bounds.last_purged, bounds.last), (Some(LAST), Some(LAST)));
            let mut loaded = Vec::new();
            let mut collect_row = |key: &[u8], value: &[u8]| {
                loaded.push((key.to_vec(), value.to_vec()));
                Ok(())
            };
            let tables = store.tables.load(&mut collect_row).unwrap();
            assert_eq!(
                (tables.last_applied, tables.membership),
                (
                    Some(LAST),
                    Some((Some(LAST), Bytes::from_static(b"members")))
                )
            );
            assert!(loaded == rows(), "the loaded rows differ");
            assert_eq!(store.snapshots.newest().unwrap().meta().last, Some(LAST));
        }
    }

    #[test]
    fn unfinished_store_is_removed_on_drop() {
        let test_dir = TestDir::new();
        let data_dir = test_dir.settings().data_dir;
        drop(StoreBuilder::new(&test_dir.settings(), STORE_ID).unwrap());
        assert!(!data_dir.exists());
        // An oversized row fails partway through the write, as a full disk would.
        let oversized_row = std::iter::once((vec![0; 300], Vec::new()));
        fs::create_dir(&data_dir).unwrap();
        fs::write(data_dir.join("cluster.secret"), "secret").unwrap();
        assert!(
            StoreBuilder::new(&test_dir.settings(), STORE_ID)
                .unwrap()
                .finish(CLUSTER, meta(), oversized_row)
                .is_err()
        );
        let remaining: Vec<_> = fs::read_dir(&data_dir)
            .unwrap()
            .map(|entry| entry.unwrap().file_name())
            .collect();
        assert_eq!(remaining, ["cluster.secret"]);
    }

    #[test]
    fn existing_data_is_not_overwritten() {
        let test_dir = TestDir::new();
        drop(test_dir.open().unwrap());
        let error = StoreBuilder::new(&test_dir.settings(), STORE_ID)
            .err()
            .unwrap();
        assert!(
            matches!(&error, OpenError::AlreadyExists(_))
                && error.to_string().contains("choose an empty directory"),
            "{error}"
        );
        assert!(
            Store::open(&test_dir.settings(), STORE_ID)
                .unwrap()
                .already_existed
        );
    }
}
