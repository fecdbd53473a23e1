//! Replaces the store of a removed node, so that the node can join again under a new ID.
//!
//! A process can't move its own store, because its threads keep writing to the old paths. It only
//! retires the store by renaming the header, and the next process moves the files.

use crate::disk;
use crate::files::STORE_FILES;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

/// The subdirectory that a retired store is moved to.
pub const REJOIN_DIR: &str = "before-rejoin";

const RETIRED_HEADER: &str = "FORMAT.retired";

/// Makes the next startup move this store to [`REJOIN_DIR`] and create an empty one. Deletes any
/// store that was moved there earlier. Blocking.
pub fn retire_store(data_dir: &Path) -> io::Result<()> {
    disk::remove(&data_dir.join(REJOIN_DIR))?;
    disk::rename(&data_dir.join("FORMAT"), &data_dir.join(RETIRED_HEADER))
}

pub(super) fn has_retired_store(data_dir: &Path) -> bool {
    data_dir.join(RETIRED_HEADER).exists() && !data_dir.join("FORMAT").exists()
}

/// Moves a retired store, if there is one, to [`REJOIN_DIR`]. The caller must hold the directory's
/// lock. The header moves last, so that the next startup resumes an interrupted move.
pub(super) fn move_retired_store(data_dir: &Path) -> io::Result<()> {
    if !has_retired_store(data_dir) {
        return Ok(());
    }
    let target = data_dir.join(REJOIN_DIR);
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&target)?;
    for name in STORE_FILES.into_iter().filter(|name| *name != "LOCK") {
        if data_dir.join(name).exists() {
            fs::rename(data_dir.join(name), target.join(name))?;
        }
    }
    disk::sync_dir(&target)?;
    disk::sync_dir(data_dir)?;
    disk::rename(&data_dir.join(RETIRED_HEADER), &target.join("FORMAT"))?;
    disk::sync_dir(data_dir)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{STORE_ID, TestDir};
    use crate::{DataSettings, OpenError, Store};
    use curfew_model::domain::{ClusterId, StoreUuid};

    const NEW_ID: StoreUuid = StoreUuid([1; 16]);

    /// Checks that the node gets an empty store, and that the retired one is intact.
    fn assert_store_is_replaced(settings: &DataSettings) {
        let new = Store::open(settings, NEW_ID).unwrap();
        assert_eq!(new.identity.store_uuid(), NEW_ID);
        assert_eq!(new.identity.cluster_id(), None);
        assert_eq!(new.history.read().starts.count, 0);
        drop(new);
        assert!(Store::open(settings, NEW_ID).unwrap().already_existed);

        let old_settings = DataSettings {
            data_dir: settings.data_dir.join(REJOIN_DIR),
            ..settings.clone()
        };
        let old = Store::open(&old_settings, NEW_ID).unwrap();
        assert_eq!(old.identity.store_uuid(), STORE_ID);
        assert_eq!(old.identity.cluster_id(), Some(ClusterId(7)));
    }

    #[test]
    fn files_written_after_retirement_do_not_prevent_the_next_start() {
        let test_dir = TestDir::new();
        let settings = test_dir.settings();
        let store = test_dir.open().unwrap();
        store.identity.set_cluster_id(ClusterId(7)).unwrap();
        retire_store(&settings.data_dir).unwrap();
        store
            .history
            .update(|history| history.starts.record_start(1))
            .unwrap();
        for name in ["ballast", "notes.txt"] {
            fs::write(settings.data_dir.join(name), "").unwrap();
        }
        assert!(matches!(test_dir.open(), Err(OpenError::Locked(_))));
        drop(store);
        assert_store_is_replaced(&settings);
        assert!(settings.data_dir.join("notes.txt").exists());
    }

    #[test]
    fn interrupted_move_is_resumed() {
        for moved in [&[][..], &["marker", "log"]] {
            let test_dir = TestDir::new();
            let settings = test_dir.settings();
            let store = test_dir.open().unwrap();
            store.identity.set_cluster_id(ClusterId(7)).unwrap();
            drop(store);
            let target = settings.data_dir.join(REJOIN_DIR);
            fs::create_dir_all(target.join("log/from-an-earlier-rejoin")).unwrap();
            retire_store(&settings.data_dir).unwrap();
            fs::create_dir(&target).unwrap();
            for name in moved {
                fs::rename(settings.data_dir.join(name), target.join(name)).unwrap();
            }
            assert_store_is_replaced(&settings);
        }
    }
}
