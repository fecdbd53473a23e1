//! How clusters are related through restores and quorum recoveries.
//!
//! A replaced cluster is fenced by its peers (`consensus/src/raft/peers/handshake/mod.rs`) and by a
//! marker in the backup destination (`backup/src/tasks/watcher.rs`).

use crate::{INDEX_GAP, State};
use curfew_model::domain::{ClusterId, LogIndex};
use serde::{Deserialize, Serialize};

/// The clusters that a state has belonged to, oldest first, each with the last log index that it
/// contributed. The last element is the current cluster. The earliest clusters may be missing,
/// because ancestors were not recorded before format level 23.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Lineage(pub Vec<(ClusterId, LogIndex)>);

impl Lineage {
    /// Returns the last log index that both histories share, or `None` if they are unrelated.
    pub fn fork_point(&self, other: &Self) -> Option<LogIndex> {
        let shared = self.0.iter().filter_map(|(cluster, index)| {
            let (_, other_index) = other.0.iter().find(|(id, _)| id == cluster)?;
            Some(*index.min(other_index))
        });
        shared.max()
    }

    /// Returns whether `cluster` is the current cluster or one of its recorded ancestors.
    pub fn includes(&self, cluster: ClusterId) -> bool {
        self.0.iter().any(|(id, _)| *id == cluster)
    }

    /// Returns whether `cluster` is in this lineage or could be an unrecorded ancestor. `index` is
    /// a log index from `cluster`. Each restore adds [`INDEX_GAP`] to the log index, so dividing by
    /// the gap counts restores. An unrecorded ancestor has had fewer than any recorded cluster.
    pub fn may_descend_from(&self, cluster: ClusterId, index: LogIndex) -> bool {
        let oldest = self.0.first().map_or(0, |(_, index)| *index);
        self.includes(cluster) || index / INDEX_GAP < oldest / INDEX_GAP
    }
}

impl State {
    /// Returns the lineage, which is empty until the cluster is initialized.
    pub fn lineage(&self) -> Lineage {
        let clusters = self.cluster().into_iter().flat_map(|cluster| {
            let current = (cluster.cluster_id, self.last_applied);
            cluster.ancestors.iter().copied().chain([current])
        });
        Lineage(clusters.collect())
    }

    /// Whether `curfew restore --drill` created this cluster.
    pub fn is_drill(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster.is_drill)
    }
}
