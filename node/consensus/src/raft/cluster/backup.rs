//! Cluster operations for backups and restores: taking a snapshot, fencing a replaced cluster, and
//! building the membership of a restored one.

use super::handle::Cluster;
use crate::machine;
use crate::raft::engine::types::{Member, Promotion, encode_membership};
use crate::raft::lifecycle_error::{EngineError, SnapshotError};
use crate::raft::peers::former_cluster::{OldCluster, OtherCluster};
use crate::raft::peers::local_node::AdvertisedAddresses;
use crate::raft::peers::wire::{BackupStatus, ProductionReadiness};
use bytes::Bytes;
use curfew_model::domain::{ClusterId, Fence, HistoryPoint, NodeId, StoreUuid};
use curfew_platform::clock::wait::{self, Deadline};
use curfew_store::SnapshotFile;
use openraft::Membership;
use std::collections::BTreeMap;
use std::time::Duration;

const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Cluster {
    /// Updates the backup status that this node reports to other members.
    pub fn update_backup_status(&self, update: impl FnOnce(&mut BackupStatus)) {
        update(&mut self.0.status.backups.lock());
    }

    /// Sets a function that adds current values to each readiness report. Only the first call counts.
    pub fn set_readiness_probe(
        &self,
        probe: impl Fn(&mut ProductionReadiness) + Send + Sync + 'static,
    ) {
        let _ = self.0.status.readiness_probe.set(Box::new(probe));
    }

    /// Gives access to the production readiness that this node reports to other members.
    pub fn with_readiness<T>(&self, visit: impl FnOnce(&mut ProductionReadiness) -> T) -> T {
        let readiness = &self.0.status.production_readiness;
        visit(&mut readiness.lock())
    }

    /// Sets the memory limit that this node reports to the other members.
    pub fn set_memory_limit(&self, bytes: Option<u64>) {
        self.0.local.set_memory_limit(bytes);
    }

    /// Stops this node from serving requests because `successor` has replaced its cluster.
    pub fn fence(&self, successor: ClusterId) {
        self.0.local.consistency.fence(Fence::Replaced(successor));
    }

    /// Stops this node from serving requests because it is a copy of a running cluster.
    pub fn fence_copy(&self) {
        self.0.local.consistency.fence(Fence::Copied);
    }

    /// Whether this node has stopped because it is a copy, or because it lacks archived changes.
    pub fn may_be_copy(&self) -> bool {
        matches!(
            self.0.local.consistency.current_fence(),
            Some(Fence::Copied | Fence::RolledBack(_))
        )
    }

    /// Records that a copy of this cluster was started.
    pub fn record_copy(&self, description: String) {
        self.0
            .local
            .holders
            .record_refused_copy(description, self.0.local.clock.boot());
    }

    /// Describes the copy of a running member that this node recently refused, if any.
    pub fn refused_copy(&self) -> Option<String> {
        self.0.local.holders.refused_copy(self.0.local.clock.boot())
    }

    /// Stops this node at its next contact with a quorum, unless its history then contains `point`.
    /// The point must come from an authenticated archive file.
    pub fn require_history(&self, point: HistoryPoint) {
        self.0.local.consistency.require_history(point);
    }

    /// Records that the startup check of the backup destination has finished, failed, or timed out.
    pub fn finish_archive_check(&self) {
        self.0.local.consistency.finish_archive_check();
    }

    /// Returns whether a majority has agreed with this node's state since the node started.
    pub fn was_state_confirmed(&self) -> bool {
        self.0.local.dispute.was_confirmed()
    }

    /// Records that a related cluster is writing to the backup destination.
    pub fn record_other_cluster(&self, other: ClusterId, is_successor: bool) {
        self.0.local.record_peer_cluster(Some(other), is_successor);
    }

    /// Returns the cluster that fenced this node, or otherwise one that it encountered recently.
    pub fn other_cluster(&self) -> Option<OtherCluster> {
        let local = &self.0.local;
        match local.cluster_id().zip(local.consistency.current_fence()) {
            Some((local, Fence::Replaced(other))) => Some(OtherCluster {
                local,
                other,
                old: OldCluster::This,
            }),
            _ => local
                .former_cluster
                .recent_other_cluster(local.clock.boot()),
        }
    }

    /// Builds a snapshot of everything that this node has applied, unless an intact one exists.
    /// For a large state, this takes minutes.
    pub async fn ensure_snapshot(&self, timeout: Duration) -> Result<SnapshotFile, SnapshotError> {
        if let Some(problem) = self.data_problem() {
            return Err(SnapshotError::UnsafeData(problem));
        }
        let raft = self
            .0
            .local
            .raft()
            .cloned()
            .ok_or(SnapshotError::Starting)?;
        let min_index = self.last_applied();
        let find_snapshot = async || {
            let newest = self.0.local.store.snapshots.newest();
            let file = newest
                .filter(|file| file.meta().last.is_some_and(|last| last.index >= min_index))?;
            let verification =
                machine::spawn_blocking(move || file.verify_checksum().map(|()| file));
            let log_corruption = |error: &_| {
                let message = "this node's snapshot is damaged and is being rebuilt";
                self.0
                    .local
                    .warn_throttled("", &format!("{error}"), message);
            };
            verification.await.ok()?.inspect_err(log_corruption).ok()
        };
        if let Some(file) = find_snapshot().await {
            return Ok(file);
        }
        let deadline = Deadline::after(timeout);
        let mut backoff = Duration::from_secs(1);
        // openraft ignores the request while it is building another snapshot, so retry with
        // backoff.
        while !deadline.has_passed() {
            if !self.is_writable() {
                return Err(SnapshotError::DiskFull);
            }
            let trigger = raft.clone();
            let result = self
                .0
                .runtime
                .spawn(async move { trigger.trigger().snapshot().await })
                .await;
            result
                .map_err(EngineError::new)?
                .map_err(EngineError::new)?;
            let retry_at = Deadline::after(backoff);
            while !retry_at.has_passed() && !deadline.has_passed() {
                if let Some(file) = find_snapshot().await {
                    return Ok(file);
                }
                wait::sleep(SNAPSHOT_POLL_INTERVAL).await;
            }
            backoff *= 2;
        }
        Err(SnapshotError::TimedOut)
    }
}

/// Encodes a membership that contains only this node.
///
/// # Panics
/// Does not panic in practice, because the only voter is also a member.
pub fn single_node_membership(
    node_id: NodeId,
    advertised: AdvertisedAddresses,
    store_uuid: StoreUuid,
) -> Bytes {
    let AdvertisedAddresses { peer, api } = advertised;
    // The node announces its key when it first starts.
    let member = Member {
        peer,
        api,
        store_uuid,
        key: None,
        promotion: Promotion::default(),
    };
    let membership = Membership::new(vec![[node_id].into()], BTreeMap::from([(node_id, member)]));
    encode_membership(&membership.expect("the voter is a member"))
}
