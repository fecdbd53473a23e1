//! Stops a node whose data is inconsistent with the cluster, either because a majority has a
//! different state or because disks were restored from copies (G5). Also stores recent state
//! digests.

use crate::machine;
use curfew_model::domain::{Fence, HistoryPoint, LogIndex, NodeId};
use curfew_state::View;
use curfew_store::HistoryFile;
use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::Notify;

/// The retained digests must cover one round trip at the highest write rate.
const DIGESTS_MAX: usize = 16_384;
const REMEDY: &str = "This node has stopped serving permanently: remove it from the cluster, move its data directory aside, and add it under a new ID";

/// Tracks whether this node must stop serving. Clones share the same state.
#[derive(Clone)]
pub(crate) struct ConsistencyGuard(Arc<Inner>);

struct Inner {
    file: HistoryFile,
    stop_reason: OnceLock<String>,
    fence: OnceLock<Fence>,
    /// An archived state that the next read round must find in the cluster's history.
    required: Mutex<Option<HistoryPoint>>,
    is_archive_checked: AtomicBool,
    rolled_back_peers: Mutex<BTreeSet<NodeId>>,
    stopped: Notify,
    digests: Mutex<VecDeque<(LogIndex, [u8; 32])>>,
}

impl ConsistencyGuard {
    /// Loads any inconsistency recorded before a restart.
    pub(crate) fn new(file: HistoryFile) -> Self {
        let fence = file.saved_fence();
        let stop_reason = file
            .read()
            .contradiction
            .or(fence.map(describe_fence))
            .map_or_else(OnceLock::new, OnceLock::from);
        Self(Arc::new(Inner {
            file,
            stop_reason,
            fence: fence.map_or_else(OnceLock::new, OnceLock::from),
            required: Mutex::default(),
            is_archive_checked: AtomicBool::new(false),
            rolled_back_peers: Mutex::default(),
            stopped: Notify::new(),
            digests: Mutex::default(),
        }))
    }

    /// Returns the reason and the remedy if this node has stopped serving.
    pub(crate) fn stop_reason(&self) -> Option<&str> {
        self.0.stop_reason.get().map(String::as_str)
    }

    /// Disables this node because of evidence that a disk was rolled back.
    pub(crate) fn report_rollback(&self, evidence: &str) {
        self.disable(&format!(
            "{evidence}. Its disk or those of other members were restored from a copy"
        ));
    }

    /// Disables this node because a majority of the voters share a different digest at `index`.
    pub(crate) fn report_divergence(&self, index: LogIndex, majority: &str) {
        self.disable(&format!(
            "its state after log entry {index} differs from that of a majority of the voters \
             ({majority}). Check this machine's memory and disk"
        ));
    }

    /// Stops this node and persists the reason, so that it stays stopped after a restart.
    fn disable(&self, cause: &str) {
        let reason = format!("the data of this node contradicts the cluster: {cause}. {REMEDY}");
        if !self.stop(&reason) {
            return;
        }
        let file = self.0.file.clone();
        machine::spawn_blocking(move || {
            if let Err(error) = file.update(|history| history.contradiction = Some(reason)) {
                tracing::error!(%error, "the node could not record that its data contradicts the cluster; do not start it again with this data");
            }
        });
    }

    /// Stops this node until an operator lifts the fence.
    pub(crate) fn fence(&self, fence: Fence) {
        if self.0.fence.set(fence).is_err() {
            return;
        }
        self.stop(&describe_fence(fence));
        let file = self.0.file.clone();
        machine::spawn_blocking(move || {
            if let Err(error) = file.save_fence(fence) {
                tracing::error!(%error, "the node could not record that it is fenced; do not start it again with this data");
            }
        });
    }

    pub(crate) fn current_fence(&self) -> Option<Fence> {
        self.0.fence.get().copied()
    }

    /// Makes the next read round fence this node unless the cluster's history contains `point`.
    pub(crate) fn require_history(&self, point: HistoryPoint) {
        let mut required = self.0.required.lock();
        *required = Some(point).max(*required);
    }

    pub(crate) fn required_history(&self) -> Option<HistoryPoint> {
        *self.0.required.lock()
    }

    pub(crate) fn finish_archive_check(&self) {
        self.0.is_archive_checked.store(true, Ordering::Release);
    }

    pub(crate) fn is_archive_checked(&self) -> bool {
        self.0.is_archive_checked.load(Ordering::Acquire)
    }

    /// Records that `peer` stopped because it lacks `point`. It may be the only such node, so a read
    /// round decides about this node, unless a majority has stopped and no round can succeed.
    pub(crate) fn record_rolled_back_peer(
        &self,
        peer: NodeId,
        point: HistoryPoint,
        other_voters: &[NodeId],
        view: &View,
    ) {
        self.require_history(point);
        let mut peers = self.0.rolled_back_peers.lock();
        peers.insert(peer);
        peers.retain(|id| other_voters.contains(id));
        if peers.len() * 2 > other_voters.len() + 1 && !view.read().history_contains(point) {
            self.fence(Fence::RolledBack(point));
        }
    }

    /// Runs a read round and then checks the required history. The point was committed before the
    /// round began, so a node that still lacks it afterward was rolled back, not merely behind.
    pub(crate) async fn check_history_after(
        &self,
        round: impl Future<Output = Option<LogIndex>>,
        view: &View,
    ) -> Option<LogIndex> {
        let required = self.required_history();
        let index = round.await?;
        if let Some(point) = required {
            if !view.read().history_contains(point) {
                self.fence(Fence::RolledBack(point));
                return None;
            }
            self.0.required.lock().take_if(|current| *current == point);
            self.0.rolled_back_peers.lock().clear();
        }
        Some(index)
    }

    /// Stops serving. Returns `false` if the node was already stopped.
    fn stop(&self, reason: &str) -> bool {
        let is_first = self.0.stop_reason.set(reason.to_owned()).is_ok();
        if is_first {
            tracing::error!(reason = reason, "this node has stopped serving");
            self.0.stopped.notify_waiters();
        }
        is_first
    }

    pub(crate) async fn wait_until_stopped(&self) {
        let stopped = self.0.stopped.notified();
        if self.stop_reason().is_none() {
            stopped.await;
        }
    }

    pub(crate) async fn wait_until_fenced(&self) {
        self.wait_until_stopped().await;
        if self.current_fence().is_none() {
            std::future::pending().await
        }
    }

    /// Records the state digest after applying the entry at `index`.
    pub(crate) fn record_digest(&self, index: LogIndex, digest: [u8; 32]) {
        let mut digests = self.0.digests.lock();
        if digests.len() >= DIGESTS_MAX {
            digests.pop_front();
        }
        digests.push_back((index, digest));
    }

    pub(crate) fn last_applied(&self) -> LogIndex {
        self.0.digests.lock().back().map_or(0, |(index, _)| *index)
    }

    /// Returns the last applied index and the state digest at that index.
    pub(crate) fn latest_digest(&self) -> Option<(LogIndex, [u8; 32])> {
        self.0.digests.lock().back().copied()
    }

    /// Returns the state digest at `index`, if that entry was applied recently.
    pub(crate) fn digest_at(&self, index: LogIndex) -> Option<[u8; 32]> {
        let digests = self.0.digests.lock();
        let position = digests
            .binary_search_by_key(&index, |(index, _)| *index)
            .ok()?;
        digests.get(position).map(|(_, digest)| *digest)
    }

    /// Replaces the digest history after a snapshot is installed.
    pub(crate) fn reset_digests(&self, index: LogIndex, digest: [u8; 32]) {
        self.0.digests.lock().clear();
        self.record_digest(index, digest);
    }
}

fn describe_fence(fence: Fence) -> String {
    match fence {
        Fence::Replaced(successor) => format!(
            "cluster {successor} has replaced this cluster through a restore or a recovery, so this \
             node no longer serves requests. Stop it, move its data directory aside, and join it to \
             the new cluster. If the replacement was a mistake, see \"Lift a fence\" in \
             docs/run/disaster-recovery.md"
        ),
        Fence::RolledBack(HistoryPoint { index, .. }) => format!(
            "the backup archive has changes up to log entry {index} that this node lacks, so it could \
             accept revoked sessions. Either this node's disk was rolled back, or the cluster and a \
             copy of it share the backup destination. If this node is the copy, stop it. If a copy \
             wrote those changes, stop the copy and follow \"A copy used the backup destination\" in \
             docs/run/disaster-recovery.md; don't restore. After a rollback, replace only this node \
             if a majority of the nodes have newer disks. Otherwise, stop all nodes, move their data \
             directories aside, and run `curfew restore DESTINATION --replace`. To keep the \
             rolled-back state instead, run `curfew recover quorum --accept-resurrection`"
        ),
        Fence::Copied => "this node's data is a copy, and the original was running when the copy \
             started, so this node doesn't serve requests. To add this machine to the cluster, move \
             its data directory aside and join it. For a test environment, use `curfew restore \
             --drill`. If this copy should take the original's place, stop both, move the file \
             `fenced` out of this data directory, and start the copy"
            .to_owned(),
    }
}
