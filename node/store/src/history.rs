//! Persists this node's startups and what it knows about the other members' disks.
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

/// The contents of the `history` file.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DiskHistory {
    /// The node's startups from this disk.
    pub starts: Starts,
    /// The last known state of each other member's disk.
    pub members: BTreeMap<NodeId, KnownDisk>,
    /// If set, the reason why this data conflicts with the cluster's and must no longer be used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contradiction: Option<String>,
    /// The nodes whose state differs from this node's, each with the index of the first mismatch.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub disputed_by: BTreeMap<NodeId, LogIndex>,
    /// Earlier clusters that this one replaced after they stopped at a log entry that no member
    /// could apply.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<ClusterId>,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    store: String,
    history: DiskHistory,
}

/// A shared handle to the `history` file.
#[derive(Clone)]
pub struct HistoryFile(Arc<KeptHistory>);

struct KeptHistory {
    path: PathBuf,
    store: StoreUuid,
    history: Mutex<DiskHistory>,
    _directory: Directory,
}

impl HistoryFile {
    /// Reads the file, or starts an empty history if it is missing, as in stores from older
    /// releases.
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

    #[must_use]
    pub fn read(&self) -> DiskHistory {
        self.lock().clone()
    }

    /// Updates and persists the history. If the write fails, the history is unchanged. Blocking.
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
