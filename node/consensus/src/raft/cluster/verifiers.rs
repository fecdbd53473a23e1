//! Tracks how many verifiers are subscribed to each member, and routes their acknowledgments (G4).
//!
//! Each member sends its counts with every read-index request, and the leader forwards them in its
//! responses. If a member does not report its verifiers during a confirmation, its last known
//! counts are used.

use crate::feed::{AckError, FreshnessFields, Hub, lease_ms, subscriber_node_id};
use crate::raft::peers::rpc::PeerCalls;
use crate::raft::peers::wire::{
    Ack, AckFreshness, CallRejection, PeerRequest, PeerResponse, REJECTED_NO_STREAM,
    REJECTED_NOT_PUBLISHED, VerifierCounts,
};
use curfew_model::domain::{LogIndex, NodeId};
use curfew_model::serde_string::AsText;
use curfew_platform::clock::BootTime;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The leader stops forwarding a member's counts once they are this old.
const FORWARD_AGE_MAX_MS: u64 = 1_000;

/// Tracks the verifier counts of this node and its peers.
pub(crate) struct VerifierTracker {
    hub: Hub,
    peer_counts: Mutex<PeerVerifierCounts>,
}

impl VerifierTracker {
    pub(crate) fn new(hub: Hub, started_at: BootTime) -> Self {
        Self {
            hub,
            peer_counts: Mutex::new(PeerVerifierCounts::new(started_at)),
        }
    }

    pub(crate) fn local_counts(&self) -> VerifierCounts {
        let (bounded, unbounded) = self.hub.verifier_counts();
        VerifierCounts { bounded, unbounded }
    }

    pub(crate) fn peer_counts(&self) -> MutexGuard<'_, PeerVerifierCounts> {
        self.peer_counts.lock()
    }
}

/// The most recent verifier counts received for each member.
#[derive(Debug)]
pub(crate) struct PeerVerifierCounts {
    started_at: BootTime,
    counts: BTreeMap<NodeId, (VerifierCounts, BootTime)>,
}

impl PeerVerifierCounts {
    fn new(started_at: BootTime) -> Self {
        Self {
            started_at,
            counts: BTreeMap::new(),
        }
    }

    pub(crate) fn record(&mut self, id: NodeId, counts: VerifierCounts, now: BootTime) {
        self.counts.insert(id, (counts, now));
    }

    /// Returns when a member's counts last arrived. Counts forwarded by the leader may already be
    /// up to [`FORWARD_AGE_MAX_MS`] old on arrival.
    pub(crate) fn last_received_at(&self, id: NodeId) -> Option<BootTime> {
        self.counts.get(&id).map(|(_, received_at)| *received_at)
    }

    /// Returns the counts that are recent enough to forward.
    pub(crate) fn recent(&self, now: BootTime) -> impl Iterator<Item = (NodeId, VerifierCounts)> {
        let recent = self
            .counts
            .iter()
            .filter(move |(_, (_, received_at))| received_at.plus_ms(FORWARD_AGE_MAX_MS) > now);
        recent.map(|(id, (counts, _))| (*id, *counts))
    }

    /// Estimates how many of a member's verifiers may hold a lease at `time`. Returns `None` if
    /// that is unknown.
    ///
    /// A node can only grant leases after a read-index request, which carries its counts. If no
    /// counts have arrived for longer than a lease, all of its leases have therefore expired.
    /// Verifiers that accept JWTs while stale are still counted.
    pub(crate) fn estimate(
        &self,
        id: NodeId,
        time: BootTime,
        max_staleness_ms: u64,
    ) -> Option<VerifierCounts> {
        let entry = self.counts.get(&id).copied();
        let last_update = entry.map_or(self.started_at, |(_, received_at)| received_at);
        let leases_expired =
            last_update.plus_ms(FORWARD_AGE_MAX_MS + lease_ms(max_staleness_ms)) <= time;
        match entry {
            Some((counts, _)) if leases_expired => Some(VerifierCounts {
                bounded: 0,
                ..counts
            }),
            Some((counts, _)) => Some(counts),
            None => leases_expired.then(VerifierCounts::default),
        }
    }
}

/// The timeout for forwarding an acknowledgment to another node.
const ACK_TIMEOUT_MS: u64 = 500;

/// Routes each acknowledgment to the node that serves the subscriber's stream, because a proxy may
/// deliver it to any node. See verifier/docs/feed-protocol.md.
pub(crate) struct AckRouter {
    pub(crate) node_id: NodeId,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) hub: Hub,
}

impl AckRouter {
    /// Returns the node to forward an acknowledgment to, or `None` to handle it locally.
    pub(crate) fn forward_target(&self, subscriber: &str) -> Option<NodeId> {
        subscriber_node_id(subscriber).filter(|node| *node != self.node_id)
    }

    /// Records an acknowledgment for a local stream.
    pub(crate) fn record(
        &self,
        subscriber: &str,
        key_name: &str,
        index: LogIndex,
        ack_delay_ms: u64,
    ) -> Result<FreshnessFields, AckError> {
        self.hub
            .ack(subscriber, key_name, index, ack_delay_ms)
            .map(|()| self.hub.freshness_fields())
    }

    /// Forwards an acknowledgment to the node that serves the stream.
    pub(crate) async fn forward(
        &self,
        node: NodeId,
        ack: Ack,
    ) -> Result<FreshnessFields, AckError> {
        let index = ack.index;
        let result = self
            .calls
            .request(node, PeerRequest::Ack(ack), ACK_TIMEOUT_MS)
            .await;
        result.map_or(Err(AckError::UnknownSubscriber), |response| {
            decode_response(response, index)
        })
    }

    pub(crate) fn handle_forwarded_ack(&self, ack: &Ack) -> PeerResponse {
        match self
            .hub
            .ack(&ack.subscriber, &ack.key_name, ack.index, ack.ack_delay_ms)
        {
            Ok(()) => PeerResponse::Acked(encode_freshness(self.hub.freshness_fields())),
            Err(AckError::UnknownSubscriber) => {
                rejection_response(REJECTED_NO_STREAM, String::new())
            }
            Err(AckError::UnpublishedIndex { last_published, .. }) => {
                rejection_response(REJECTED_NOT_PUBLISHED, last_published.to_string())
            }
        }
    }
}

fn rejection_response(code: u8, detail: String) -> PeerResponse {
    PeerResponse::Rejected(CallRejection { code, detail })
}

fn encode_freshness(freshness_fields: FreshnessFields) -> AckFreshness {
    let FreshnessFields {
        index,
        fresh,
        staleness_ms,
        max_staleness_ms,
        boot,
        t_ms,
        now,
    } = freshness_fields;
    AckFreshness {
        index,
        fresh,
        staleness_ms,
        max_staleness_ms,
        boot: boot.to_string(),
        t_ms,
        now: now.0,
    }
}

fn decode_response(response: PeerResponse, acked: LogIndex) -> Result<FreshnessFields, AckError> {
    match response {
        PeerResponse::Acked(AckFreshness {
            index,
            fresh,
            staleness_ms,
            max_staleness_ms,
            boot,
            t_ms,
            now,
        }) => Ok(FreshnessFields {
            index,
            fresh,
            staleness_ms,
            max_staleness_ms,
            boot: boot.into(),
            t_ms,
            now: AsText(now),
        }),
        PeerResponse::Rejected(CallRejection {
            code: REJECTED_NOT_PUBLISHED,
            detail,
        }) => Err(AckError::UnpublishedIndex {
            acked,
            last_published: detail.parse().unwrap_or(0),
        }),
        _ => Err(AckError::UnknownSubscriber),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COUNTS: VerifierCounts = VerifierCounts {
        bounded: 7,
        unbounded: 1,
    };

    fn at(ms: u64) -> BootTime {
        BootTime(ms * 1000)
    }

    #[test]
    fn unreachable_member_counts_apply_until_leases_expire() {
        let mut peer_counts = PeerVerifierCounts::new(at(0));
        peer_counts.record(2, COUNTS, at(10_000));
        assert_eq!(
            (
                peer_counts.estimate(2, at(10_000), 2_000),
                peer_counts.estimate(2, at(13_001), 2_000)
            ),
            (Some(COUNTS), Some(COUNTS))
        );
        let unbounded_only = VerifierCounts {
            bounded: 0,
            unbounded: 1,
        };
        assert_eq!(
            peer_counts.estimate(2, at(13_002), 2_000),
            Some(unbounded_only),
            "unbounded verifiers are still counted after their leases expire"
        );
    }

    #[test]
    fn missing_counts_are_unknown_until_leases_expire() {
        let peer_counts = PeerVerifierCounts::new(at(10_000));
        assert_eq!(
            (
                peer_counts.estimate(2, at(13_001), 2_000),
                peer_counts.estimate(2, at(13_002), 2_000)
            ),
            (None, Some(VerifierCounts::default()))
        );
    }

    #[test]
    fn stale_counts_are_not_forwarded() {
        let mut peer_counts = PeerVerifierCounts::new(at(0));
        peer_counts.record(2, COUNTS, at(10_000));
        assert_eq!(
            (
                peer_counts.recent(at(10_999)).count(),
                peer_counts.recent(at(11_000)).count()
            ),
            (1, 0)
        );
    }
}
