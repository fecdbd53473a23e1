//! Tracks the members' disks in order to detect a disk that was restored from an older copy (G1).
//! The rules are in `model/src/domain/disk_rollback.rs`.
//!
//! Nodes exchange disk information in each handshake, and the leader also knows what each member
//! has acknowledged. Every member fetches this information from the leader once per second and
//! persists it, so that the next leader has it too.

use super::wire::rejection::{PeerRejection, RejectionCode};
use curfew_model::domain::{DiskState, DiskTracker, DiskVerdict, KnownDisk, LogIndex, NodeId};
use curfew_store::HistoryFile;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

/// The known state of each member's disk, including this node's.
pub(crate) struct DiskHistory {
    file: HistoryFile,
    /// May be ahead of the copy in `file`.
    tracker: Mutex<DiskTracker>,
    /// Whether this process has recorded on disk that it was up to date. Also `true` if that write
    /// failed because the disk is full.
    has_served: AtomicBool,
}

impl DiskHistory {
    pub(crate) fn new(file: HistoryFile) -> Self {
        let tracker = DiskTracker::new(file.read().members);
        Self {
            file,
            tracker: Mutex::new(tracker),
            has_served: AtomicBool::new(false),
        }
    }

    /// Records that this node has started. Blocks on disk I/O. A failed write is harmless, because
    /// the disk still contains the last start that the other members know about.
    pub(crate) fn record_start(&self, number: u64) {
        if let Err(error) = self
            .file
            .update(|history| history.starts.record_start(number))
        {
            tracing::warn!(%error, "the node cannot record its start");
        }
    }

    /// Returns the disk state that this node reports to its peers.
    pub(crate) fn local_state(&self, last_index: LogIndex) -> DiskState {
        DiskState {
            starts: self.file.read().starts,
            last_index,
        }
    }

    /// Records an authenticated peer's report on its own disk and on this node's disk.
    pub(crate) fn record_report(
        &self,
        from: NodeId,
        peer_disk: &DiskState,
        expected_local_disk: Option<KnownDisk>,
        local_disk: &DiskState,
    ) {
        self.tracker
            .lock()
            .record_report(from, peer_disk, expected_local_disk, local_disk);
    }

    /// Whether another member has seen a later state of this node's disk. If so, this node must not
    /// become leader until it has caught up.
    pub(crate) fn is_rolled_back(&self) -> bool {
        self.tracker.lock().is_rolled_back()
    }

    /// Describes the problem and its remedy if this node's disk was rolled back.
    pub(crate) fn describe_rollback(&self, local_id: NodeId) -> Option<String> {
        let witnesses: Vec<_> = self
            .tracker
            .lock()
            .rollback_witnesses()
            .map(|id| format!("node {id}"))
            .collect();
        (!witnesses.is_empty()).then(|| {
            format!(
                "node {local_id} has an older disk than {} remembers, as if it had been restored from \
                 a copy. If all disks were restored, start all nodes. Otherwise, {}",
                witnesses.join(" and "),
                replacement_instructions(local_id)
            )
        })
    }

    /// Returns the last known state of a member's disk.
    pub(crate) fn last_known(&self, id: NodeId) -> Option<KnownDisk> {
        self.tracker.lock().known.get(&id).cloned()
    }

    /// Checks a peer's disk for a rollback, and returns whether its log may have shrunk.
    ///
    /// # Errors
    /// Returns the problem and its remedy if the peer must be rejected.
    pub(crate) fn check_peer(
        &self,
        peer: NodeId,
        local_id: NodeId,
        voters: &[NodeId],
    ) -> Result<bool, PeerRejection> {
        let verdict = self.tracker.lock().evaluate(peer, local_id, voters);
        let problem = format!(
            "node {peer} has an older disk than the cluster remembers, as if it was restored from a copy"
        );
        let message = match verdict {
            DiskVerdict::Consistent => return Ok(false),
            DiskVerdict::ClusterRestored => {
                tracing::warn!(
                    peer,
                    "most disks were restored from copies; the cluster continues from the newest one"
                );
                return Ok(true);
            }
            DiskVerdict::RolledBack => format!("{problem}: {}", replacement_instructions(peer)),
            DiskVerdict::Undecided(missing) => {
                let nodes: Vec<_> = missing.iter().map(NodeId::to_string).collect();
                format!(
                    "{problem}. To find out whether all disks were restored, also start node {}",
                    nodes.join(" and node ")
                )
            }
            DiskVerdict::LeftBehind => format!(
                "{problem}, and the cluster went on from there without node {local_id}: {}",
                replacement_instructions(local_id)
            ),
        };
        Err(RejectionCode::Other.with(message))
    }

    pub(crate) fn build_leader_report(
        &self,
        local_id: NodeId,
        acknowledged: &BTreeMap<NodeId, LogIndex>,
    ) -> BTreeMap<NodeId, KnownDisk> {
        self.tracker
            .lock()
            .build_leader_report(local_id, self.local_state(0).starts, acknowledged)
    }

    pub(crate) fn apply_leader_report(&self, report: BTreeMap<NodeId, KnownDisk>) {
        self.tracker.lock().apply_leader_report(report);
    }

    /// Whether this process has recorded on disk that it was up to date. The node must not serve
    /// requests until then.
    pub(crate) fn has_served(&self) -> bool {
        self.has_served.load(Ordering::Relaxed)
    }

    /// Whether any member has restarted since the last save.
    pub(crate) fn has_unsaved_restart(&self) -> bool {
        let saved = self.file.read().members;
        let last_start = |disk: &KnownDisk| (disk.starts.count, disk.starts.recent.last().copied());
        self.tracker
            .lock()
            .known
            .iter()
            .any(|(id, disk)| saved.get(id).map(last_start) != Some(last_start(disk)))
    }

    /// Persists the members' disk states and records that this process was up to date. Blocks on
    /// disk I/O. If the disk is full, the node continues without the record.
    pub(crate) fn save(&self) {
        let members = self.tracker.lock().known.clone();
        let result = self.file.update(|history| {
            history.members = members;
            history.starts.served = history.starts.count;
        });
        if let Err(error) = result {
            tracing::debug!(%error, "the node cannot record what it knows about other disks");
        }
        self.has_served.store(true, Ordering::Relaxed);
    }
}

fn replacement_instructions(node: NodeId) -> String {
    format!("remove node {node}, move its data directory aside, and add it under a new ID")
}
