//! Per-peer state: handshake information, rejection reasons, and snapshot transfers in progress.

use super::wire::{LeaderRank, MemberReport, WireError};
use curfew_model::domain::{NodeId, StoreUuid};
use curfew_platform::clock::{BootTime, Clock};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The information that an authenticated peer sent in its last handshake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PeerInfo {
    /// The newest protocol version that the peer supports.
    pub(crate) protocol: u32,
    pub(crate) release: String,
    /// The IDs of the peer's cluster secrets. The first secret wraps keys.
    pub(crate) secret_ids: Vec<[u8; 8]>,
}

/// The results of the last handshakes and pings.
#[derive(Default)]
pub(crate) struct KnownPeers {
    info: Mutex<BTreeMap<NodeId, PeerInfo>>,
    rejections: Mutex<BTreeMap<NodeId, PeerRejection>>,
    leader_ranks: Mutex<BTreeMap<NodeId, Option<LeaderRank>>>,
    reports: Mutex<BTreeMap<NodeId, MemberReport>>,
}

/// Why the last handshake with a peer failed.
struct PeerRejection {
    reason: String,
    is_this_node_removed: bool,
}

impl KnownPeers {
    pub(crate) fn record_info(&self, id: NodeId, info: PeerInfo) {
        self.info.lock().insert(id, info);
    }

    pub(crate) fn info(&self, id: NodeId) -> Option<PeerInfo> {
        self.info.lock().get(&id).cloned()
    }

    pub(crate) fn announced_protocol(&self, id: NodeId) -> Option<u32> {
        self.info.lock().get(&id).map(|info| info.protocol)
    }

    /// Whether a node is known to support only older protocol versions.
    pub(crate) fn has_protocol_below(&self, id: NodeId, protocol: u32) -> bool {
        self.announced_protocol(id)
            .is_some_and(|newest| newest < protocol)
    }

    pub(crate) fn record_leader_rank(&self, id: NodeId, rank: Option<LeaderRank>) {
        self.leader_ranks.lock().insert(id, rank);
    }

    /// Returns `None` if the node missed the last ping or is ineligible to lead.
    pub(crate) fn leader_rank(&self, id: NodeId) -> Option<LeaderRank> {
        *self.leader_ranks.lock().get(&id)?
    }

    pub(crate) fn record_report(&self, id: NodeId, report: MemberReport) {
        self.reports.lock().insert(id, report);
    }

    /// Returns the node's last report, even if it has stopped responding.
    pub(crate) fn report(&self, id: NodeId) -> Option<MemberReport> {
        self.reports.lock().get(&id).cloned()
    }

    /// Records whether a connection attempt was rejected by either side.
    pub(crate) fn record_dial_result(&self, id: NodeId, error: Option<&WireError>) {
        let rejection = error
            .and_then(WireError::rejection_reason)
            .map(|reason| PeerRejection {
                reason: reason.to_owned(),
                is_this_node_removed: matches!(error, Some(WireError::Removed(_))),
            });
        let mut rejections = self.rejections.lock();
        match rejection {
            Some(rejection) => rejections.insert(id, rejection),
            None => rejections.remove(&id),
        };
    }

    /// Whether the peer rejected the last handshake because this node was removed.
    pub(crate) fn has_reported_removal(&self, id: NodeId) -> bool {
        let rejections = self.rejections.lock();
        rejections
            .get(&id)
            .is_some_and(|rejection| rejection.is_this_node_removed)
    }

    pub(crate) fn rejected(&self) -> Vec<NodeId> {
        self.rejections.lock().keys().copied().collect()
    }

    /// Describes the rejected handshakes between this node and `members`.
    pub(crate) fn describe_rejections(&self, members: &[(NodeId, StoreUuid)]) -> Option<String> {
        let rejections = self.rejections.lock();
        let member_rejections = rejections
            .iter()
            .filter(|(id, _)| members.iter().any(|(member, _)| member == *id));
        let reasons: Vec<_> = member_rejections
            .map(|(id, rejection)| format!("node {id}: {}", rejection.reason))
            .collect();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}

/// The leader stops retaining entries for a member that has been unreachable for this long.
pub(crate) const RETENTION_TIMEOUT_MS: u64 = 3_000;

/// The members that are receiving a snapshot or recently received one. The leader retains the
/// entries that they need next, even though they may not respond during installation.
#[derive(Default)]
pub(crate) struct SnapshotReceivers(Mutex<BTreeMap<NodeId, Option<BootTime>>>);

impl SnapshotReceivers {
    /// Registers `id` as a receiver until [`RETENTION_TIMEOUT_MS`] after the guard is dropped.
    pub(crate) fn register<'a>(
        &'a self,
        clock: &'a Clock,
        id: NodeId,
    ) -> SnapshotTransferGuard<'a> {
        let now = clock.boot();
        let mut receivers = self.0.lock();
        receivers.retain(|_, finished_at| is_active_or_recent(*finished_at, now));
        receivers.insert(id, None);
        SnapshotTransferGuard {
            receivers: self,
            clock,
            id,
        }
    }

    pub(crate) fn contains(&self, id: NodeId, now: BootTime) -> bool {
        self.0
            .lock()
            .get(&id)
            .is_some_and(|finished_at| is_active_or_recent(*finished_at, now))
    }
}

fn is_active_or_recent(finished_at: Option<BootTime>, now: BootTime) -> bool {
    finished_at.is_none_or(|at| now.ms_since(at) < RETENTION_TIMEOUT_MS)
}

/// Marks a snapshot transfer as finished when dropped.
pub(crate) struct SnapshotTransferGuard<'a> {
    receivers: &'a SnapshotReceivers,
    clock: &'a Clock,
    id: NodeId,
}

impl Drop for SnapshotTransferGuard<'_> {
    fn drop(&mut self) {
        self.receivers
            .0
            .lock()
            .insert(self.id, Some(self.clock.boot()));
    }
}
