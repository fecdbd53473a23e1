//! Tracks how many verifiers are subscribed to each member, and routes their acknowledgments (G4).
//!
//! Each member sends its counts with every read-index request, and the leader forwards them in its
//! responses. If a member does not report its verifiers during a confirmation, its last known
//! counts are used.

use crate::feed::{AckError, FreshnessFields, Hub, lease_ms, node_of_subscriber};
use crate::raft::peers::calls::Calls;
use crate::raft::peers::wire::{
    Ack, AckFreshness, Answered, CallRefusal, Followers, PeerRequest, REFUSED_NO_STREAM,
    REFUSED_NOT_TOLD,
};
use curfew_model::as_text::AsText;
use curfew_model::domain::{LogIndex, NodeId};
use curfew_platform::clock::BootTime;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The leader stops forwarding a member's counts once they are this old.
const PASSED_ON_MS: u64 = 1_000;

/// Tracks the verifier counts of this node and its peers.
pub(crate) struct FollowerCounts {
    hub: Hub,
    last_counts: Mutex<LastCounts>,
}

impl FollowerCounts {
    pub(crate) fn new(hub: Hub, started: BootTime) -> Self {
        Self {
            hub,
            last_counts: Mutex::new(LastCounts::new(started)),
        }
    }

    pub(crate) fn own(&self) -> Followers {
        let (bounded, accepting) = self.hub.followers();
        Followers { bounded, accepting }
    }

    pub(crate) fn last_counts(&self) -> MutexGuard<'_, LastCounts> {
        self.last_counts
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// The most recent verifier counts received for each member.
#[derive(Debug)]
pub(crate) struct LastCounts {
    started: BootTime,
    counts: BTreeMap<NodeId, (Followers, BootTime)>,
}

impl LastCounts {
    fn new(started: BootTime) -> Self {
        Self {
            started,
            counts: BTreeMap::new(),
        }
    }

    pub(crate) fn note(&mut self, id: NodeId, followers: Followers, now: BootTime) {
        self.counts.insert(id, (followers, now));
    }

    /// Returns when a member's counts last arrived. Counts forwarded by the leader may already be
    /// up to [`FORWARD_AGE_MAX_MS`] old on arrival.
    pub(crate) fn heard_at(&self, id: NodeId) -> Option<BootTime> {
        self.counts.get(&id).map(|(_, at)| *at)
    }

    /// Returns the counts that are recent enough to forward.
    pub(crate) fn recent(&self, now: BootTime) -> impl Iterator<Item = (NodeId, Followers)> {
        let recent = self
            .counts
            .iter()
            .filter(move |(_, (_, at))| at.plus_ms(PASSED_ON_MS) > now);
        recent.map(|(id, (followers, _))| (*id, *followers))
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
        moment: BootTime,
        max_staleness_ms: u64,
    ) -> Option<Followers> {
        let counts = self.counts.get(&id).copied();
        let last = counts.map_or(self.started, |(_, at)| at);
        let over = last.plus_ms(PASSED_ON_MS + lease_ms(max_staleness_ms)) <= moment;
        match counts {
            Some((followers, _)) if over => Some(Followers {
                bounded: 0,
                ..followers
            }),
            Some((followers, _)) => Some(followers),
            None => over.then(Followers::default),
        }
    }
}

/// The timeout for forwarding an acknowledgment to another node.
const ACK_TIMEOUT_MS: u64 = 500;

/// Routes each acknowledgment to the node that serves the subscriber's stream, because a proxy may
/// deliver it to any node. See verifier/docs/feed-protocol.md.
pub(crate) struct Acks {
    pub(crate) node_id: NodeId,
    pub(crate) calls: Arc<Calls>,
    pub(crate) hub: Hub,
}

impl Acks {
    /// Returns the node to forward an acknowledgment to, or `None` to handle it locally.
    pub(crate) fn other_node(&self, subscriber: &str) -> Option<NodeId> {
        node_of_subscriber(subscriber).filter(|node| *node != self.node_id)
    }

    /// Records an acknowledgment for a local stream.
    pub(crate) fn record(
        &self,
        subscriber: &str,
        key_name: &str,
        index: LogIndex,
        held_ms: u64,
    ) -> Result<FreshnessFields, AckError> {
        self.hub
            .ack(subscriber, key_name, index, held_ms)
            .map(|()| self.hub.freshness_fields())
    }

    /// Forwards an acknowledgment to the node that serves the stream.
    pub(crate) async fn forward(
        &self,
        node: NodeId,
        ack: Ack,
    ) -> Result<FreshnessFields, AckError> {
        let index = ack.index;
        let asked = self
            .calls
            .ask(node, PeerRequest::Ack(ack), ACK_TIMEOUT_MS)
            .await;
        asked.map_or(Err(AckError::NotHere), |answered| {
            decode_response(answered, index)
        })
    }

    pub(crate) fn respond(&self, ack: &Ack) -> Answered {
        match self
            .hub
            .ack(&ack.subscriber, &ack.key_name, ack.index, ack.held_ms)
        {
            Ok(()) => Answered::Acked(encode_freshness(self.hub.freshness_fields())),
            Err(AckError::NotHere) => refused(REFUSED_NO_STREAM, String::new()),
            Err(AckError::Ahead { reported, .. }) => {
                refused(REFUSED_NOT_TOLD, reported.to_string())
            }
        }
    }
}

fn refused(code: u8, detail: String) -> Answered {
    Answered::Refused(CallRefusal { code, detail })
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

fn decode_response(answered: Answered, acked: LogIndex) -> Result<FreshnessFields, AckError> {
    match answered {
        Answered::Acked(AckFreshness {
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
        Answered::Refused(CallRefusal {
            code: REFUSED_NOT_TOLD,
            detail,
        }) => Err(AckError::Ahead {
            acked,
            reported: detail.parse().unwrap_or(0),
        }),
        _ => Err(AckError::NotHere),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEVEN: Followers = Followers {
        bounded: 7,
        accepting: 1,
    };

    fn at(ms: u64) -> BootTime {
        BootTime(ms * 1000)
    }

    #[test]
    fn silent_member_counts_until_its_leases_expire() {
        let mut last = LastCounts::new(at(0));
        last.note(2, SEVEN, at(10_000));
        assert_eq!(
            (
                last.estimate(2, at(10_000), 2_000),
                last.estimate(2, at(13_001), 2_000)
            ),
            (Some(SEVEN), Some(SEVEN))
        );
        let accepting = Followers {
            bounded: 0,
            accepting: 1,
        };
        assert_eq!(
            last.estimate(2, at(13_002), 2_000),
            Some(accepting),
            "nothing bounds those that accept while stale"
        );
    }

    #[test]
    fn unheard_member_is_unknown_for_one_lease() {
        let last = LastCounts::new(at(10_000));
        assert_eq!(
            (
                last.estimate(2, at(13_001), 2_000),
                last.estimate(2, at(13_002), 2_000)
            ),
            (None, Some(Followers::default()))
        );
    }

    #[test]
    fn old_numbers_are_not_forwarded() {
        let mut last = LastCounts::new(at(0));
        last.note(2, SEVEN, at(10_000));
        assert_eq!(
            (
                last.recent(at(10_999)).count(),
                last.recent(at(11_000)).count()
            ),
            (1, 0)
        );
    }
}
