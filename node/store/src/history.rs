//! This disk's history: its node's starts, and what the node remembers about the other members'
//! disks.
//!
//! Members use it to detect a disk that was restored from an older copy
//! (`model/src/domain/disk.rs`). The `history` file is JSON so that fields can be added.

use super::directory::Directory;
use super::disk;
use super::error::OpenError;
use curfew_model::domain::{ClusterId, KnownDisk, LogIndex, NodeId, Starts, StoreUuid};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// What the file holds.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DiskHistory {
    /// The starts of the node with this disk.
    pub starts: Starts,
    /// What the node remembers about the disks of the other members.
    pub members: BTreeMap<NodeId, KnownDisk>,
    /// Why the data contradicts that of the cluster, so that it must not be used any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contradiction: Option<String>,
    /// The nodes whose state differs from this node's, each with the index of the first mismatch.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub disputed_by: BTreeMap<NodeId, LogIndex>,
    /// The clusters that ended at an entry which no member could apply, and which this disk continues.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<ClusterId>,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    store: String,
    history: DiskHistory,
}

/// The file in the data directory. All clones share it.
#[derive(Clone)]
pub struct HistoryFile(Arc<KeptHistory>);

struct KeptHistory {
    path: PathBuf,
    store: StoreUuid,
    history: Mutex<DiskHistory>,
    _directory: Directory,
}

impl HistoryFile {
    /// Reads the file. A store of an earlier release has none, and its history begins now.
    pub fn open(directory: Directory, store: StoreUuid) -> Result<Self, OpenError> {
        let path = directory.history();
        let history = match std::fs::read(&path) {
            Ok(bytes) => {
                let stored: Stored = serde_json::from_slice(&bytes)
                    .map_err(|error| OpenError::damaged(&path, error.to_string()))?;
                if stored.store == store.to_string() {
                    stored.history
                } else {
                    DiskHistory::default()
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => DiskHistory::default(),
            Err(error) => return Err(OpenError::failed("read", &path, error)),
        };
        Ok(Self(Arc::new(KeptHistory {
            path,
            store,
            history: Mutex::new(history),
            _directory: directory,
        })))
    }

    /// The history as it is on the disk.
    #[must_use]
    pub fn read(&self) -> DiskHistory {
        self.lock().clone()
    }

    /// Changes the history, and makes the change durable. After an error, the history is as before.
    /// Blocking.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn change(&self, change: impl FnOnce(&mut DiskHistory)) -> io::Result<()> {
        let mut kept = self.lock();
        let mut history = kept.clone();
        change(&mut history);
        if history == *kept {
            return Ok(());
        }
        let stored = Stored {
            store: self.0.store.to_string(),
            history,
        };
        disk::replace(&self.0.path, &serde_json::to_vec(&stored)?)?;
        *kept = stored.history;
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, DiskHistory> {
        self.0
            .history
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Home;
    use crate::{DataSettings, Store};

    fn reopened(settings: &DataSettings) -> HistoryFile {
        Store::open(settings, StoreUuid([7; 16]))
            .expect("it opens")
            .history
    }

    #[test]
    fn history_survives_a_restart() {
        let home = Home::new();
        let file = reopened(&home.settings());
        assert_eq!(file.read(), DiskHistory::default());
        let known = KnownDisk {
            starts: Starts {
                count: 3,
                recent: vec![u64::MAX],
                served: 2,
            },
            acknowledged: 9,
        };
        file.change(|history| {
            history.starts.begin(u64::MAX - 1);
            history.members.insert(2, known.clone());
        })
        .expect("written");
        let written = file.read();
        drop(file);
        assert_eq!(reopened(&home.settings()).read(), written);
        assert_eq!(
            (written.starts.count, written.members.get(&2)),
            (1, Some(&known))
        );
    }

    /// The history is persisted, so every later release must read it.
    #[test]
    fn history_of_this_release_is_read() {
        let home = Home::new();
        drop(reopened(&home.settings()));
        let text = format!(
            r#"{{"store":"{}","history":{{"starts":{{"count":2,"recent":[5,6],"served":1}},"members":{{"3":{{"starts":{{"count":4,"recent":[7],"served":3}},"acknowledged":8}}}},"later":1}}}}"#,
            StoreUuid([7; 16])
        );
        std::fs::write(home.settings().data_dir.join("history"), text).expect("written");
        let starts = Starts {
            count: 2,
            recent: vec![5, 6],
            served: 1,
        };
        let members = BTreeMap::from([(
            3,
            KnownDisk {
                starts: Starts {
                    count: 4,
                    recent: vec![7],
                    served: 3,
                },
                acknowledged: 8,
            },
        )]);
        assert_eq!(
            reopened(&home.settings()).read(),
            DiskHistory {
                starts,
                members,
                ..DiskHistory::default()
            }
        );
    }
}
