//! Persists this node's startups and what it knows about the other members' disks.
//!
//! Members use it to detect a disk that was restored from an older copy
//! (`model/src/domain/disk_rollback.rs`). The `history` file is JSON so that fields can be added.

use super::directory::Directory;
use super::disk;
use super::error::OpenError;
use curfew_model::domain::{
    ClusterId, Fence, KnownDisk, LogIndex, NodeId, StartHistory, StoreUuid,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The contents of the `history` file.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DiskHistory {
    /// The node's startups from this disk.
    pub starts: StartHistory,
    /// The last known state of each other member's disk.
    pub members: BTreeMap<NodeId, KnownDisk>,
    /// If set, the reason why this data conflicts with the cluster's and must no longer be used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contradiction: Option<String>,
    /// The nodes whose state differs from this node's, each with the index of the first mismatch.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub disputed_by: BTreeMap<NodeId, LogIndex>,
    /// The clusters that an operator chose to replace with this one, by a recovery or with
    /// `restore --replace`. This node fences their members even if they have a majority.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<ClusterId>,
    /// Other ancestors that this node has found serving. It never fences their members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub yields_to: Vec<ClusterId>,
}

#[derive(Serialize, Deserialize)]
struct HistoryRecord {
    store: String,
    history: DiskHistory,
}

/// A shared handle to the `history` file.
#[derive(Clone)]
pub struct HistoryFile(Arc<HistoryFileInner>);

struct HistoryFileInner {
    path: PathBuf,
    store_id: StoreUuid,
    history: Mutex<DiskHistory>,
    fence: Option<Fence>,
    directory: Directory,
}

impl HistoryFile {
    /// Reads the file, or starts an empty history if it is missing, as in stores from older
    /// releases.
    pub fn open(directory: Directory, store_id: StoreUuid) -> Result<Self, OpenError> {
        let path = directory.history_path();
        let history = match std::fs::read(&path) {
            Ok(bytes) => {
                let record: HistoryRecord = serde_json::from_slice(&bytes)
                    .map_err(|error| OpenError::damaged(&path, error.to_string()))?;
                if record.store == store_id.to_string() {
                    record.history
                } else {
                    DiskHistory::default()
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => DiskHistory::default(),
            Err(error) => return Err(OpenError::io("read", &path, error)),
        };
        Ok(Self(Arc::new(HistoryFileInner {
            path,
            store_id,
            history: Mutex::new(history),
            fence: read_fence(&directory.fence_path())?,
            directory,
        })))
    }

    pub fn read(&self) -> DiskHistory {
        self.0.history.lock().clone()
    }

    /// Updates and persists the history. If the write fails, the history is unchanged. Blocking.
    pub fn update(&self, change: impl FnOnce(&mut DiskHistory)) -> io::Result<()> {
        let mut current = self.0.history.lock();
        let mut history = current.clone();
        change(&mut history);
        if history == *current {
            return Ok(());
        }
        let record = HistoryRecord {
            store: self.0.store_id.to_string(),
            history,
        };
        disk::replace(&self.0.path, &serde_json::to_vec(&record)?)?;
        *current = record.history;
        Ok(())
    }

    /// Returns the fence that an earlier process saved.
    pub fn saved_fence(&self) -> Option<Fence> {
        self.0.fence
    }

    /// Saves the fence in a separate file, which an operator can move aside to lift it. Blocking.
    pub fn save_fence(&self, fence: Fence) -> io::Result<()> {
        disk::replace(&self.0.directory.fence_path(), &serde_json::to_vec(&fence)?)
    }
}

fn read_fence(path: &Path) -> Result<Option<Fence>, OpenError> {
    match std::fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|error| OpenError::damaged(path, error.to_string())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(OpenError::io("read", path, error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestDir;
    use crate::{DataSettings, Store};

    fn open_history(settings: &DataSettings) -> HistoryFile {
        Store::open(settings, StoreUuid([7; 16]))
            .expect("open store")
            .history
    }

    #[test]
    fn history_survives_a_restart() {
        let test_dir = TestDir::new();
        let file = open_history(&test_dir.settings());
        assert_eq!(file.read(), DiskHistory::default());
        let known_disk = KnownDisk {
            starts: StartHistory {
                count: 3,
                recent: vec![u64::MAX],
                served: 2,
            },
            acknowledged: 9,
        };
        file.update(|history| {
            history.starts.record_start(u64::MAX - 1);
            history.members.insert(2, known_disk.clone());
        })
        .expect("update history");
        let expected = file.read();
        drop(file);
        assert_eq!(open_history(&test_dir.settings()).read(), expected);
        assert_eq!(
            (expected.starts.count, expected.members.get(&2)),
            (1, Some(&known_disk))
        );
    }

    /// The history is persisted, so every later release must read it.
    #[test]
    fn history_format_is_stable() {
        let test_dir = TestDir::new();
        drop(open_history(&test_dir.settings()));
        let text = format!(
            r#"{{"store":"{}","history":{{"starts":{{"count":2,"recent":[5,6],"served":1}},"members":{{"3":{{"starts":{{"count":4,"recent":[7],"served":3}},"acknowledged":8}}}},"later":1}}}}"#,
            StoreUuid([7; 16])
        );
        std::fs::write(test_dir.settings().data_dir.join("history"), text).expect("write history");
        let starts = StartHistory {
            count: 2,
            recent: vec![5, 6],
            served: 1,
        };
        let members = BTreeMap::from([(
            3,
            KnownDisk {
                starts: StartHistory {
                    count: 4,
                    recent: vec![7],
                    served: 3,
                },
                acknowledged: 8,
            },
        )]);
        assert_eq!(
            open_history(&test_dir.settings()).read(),
            DiskHistory {
                starts,
                members,
                ..DiskHistory::default()
            }
        );
    }
}
