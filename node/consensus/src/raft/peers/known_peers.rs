//! Per-peer state: handshake information, rejection reasons, and snapshot transfers in progress.

use super::wire::{Place, WireError};
use curfew_model::domain::{NodeId, StoreUuid};
use curfew_platform::clock::{BootTime, Clock};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The information that an authenticated peer sent in its last handshake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Announced {
    /// The newest protocol version that the peer supports.
    pub(crate) protocol: u32,
    pub(crate) release: String,
    /// The IDs of the peer's cluster secrets. The first secret wraps keys.
    pub(crate) secret_ids: Vec<[u8; 8]>,
}

/// The results of the last handshakes and pings.
#[derive(Default)]
pub(crate) struct KnownPeers {
    announced: Mutex<BTreeMap<NodeId, Announced>>,
    refusals: Mutex<BTreeMap<NodeId, PeerRefusal>>,
    places: Mutex<BTreeMap<NodeId, Option<Place>>>,
}

/// Why the last handshake with a peer failed.
struct PeerRefusal {
    why: String,
    is_this_node_removed: bool,
}

impl KnownPeers {
    pub(crate) fn note_announced(&self, id: NodeId, announced: Announced) {
        lock(&self.announced).insert(id, announced);
    }

    pub(crate) fn announced(&self, id: NodeId) -> Option<Announced> {
        lock(&self.announced).get(&id).cloned()
    }

    pub(crate) fn announced_protocol(&self, id: NodeId) -> Option<u32> {
        lock(&self.announced)
            .get(&id)
            .map(|announced| announced.protocol)
    }

    /// Whether a node is known to support only older protocol versions.
    pub(crate) fn speaks_less_than(&self, id: NodeId, protocol: u32) -> bool {
        self.announced_protocol(id)
            .is_some_and(|newest| newest < protocol)
    }

    pub(crate) fn note_place(&self, id: NodeId, place: Option<Place>) {
        lock(&self.places).insert(id, place);
    }

    /// Returns `None` if the node missed the last ping or is ineligible to lead.
    pub(crate) fn place(&self, id: NodeId) -> Option<Place> {
        *lock(&self.places).get(&id)?
    }

    /// Records whether a connection attempt was rejected by either side.
    pub(crate) fn note_dialled(&self, id: NodeId, error: Option<&WireError>) {
        let refusal = error.and_then(WireError::refusal).map(|why| PeerRefusal {
            why: why.to_owned(),
            is_this_node_removed: matches!(error, Some(WireError::Removed(_))),
        });
        let mut refusals = lock(&self.refusals);
        match refusal {
            Some(refusal) => refusals.insert(id, refusal),
            None => refusals.remove(&id),
        };
    }

    /// Whether the peer rejected the last handshake because this node was removed.
    pub(crate) fn says_removed(&self, id: NodeId) -> bool {
        let refusals = lock(&self.refusals);
        refusals.get(&id).is_some_and(|it| it.is_this_node_removed)
    }

    /// Describes the rejected handshakes between this node and `members`.
    pub(crate) fn refusals(&self, members: &[(NodeId, StoreUuid)]) -> Option<String> {
        let refusals = lock(&self.refusals);
        let of_members = refusals
            .iter()
            .filter(|(id, _)| members.iter().any(|(member, _)| member == *id));
        let reasons: Vec<_> = of_members
            .map(|(id, refusal)| format!("node {id}: {}", refusal.why))
            .collect();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The leader stops retaining entries for a member that has been unreachable for this long.
pub(crate) const AWAY_MS: u64 = 3_000;

/// The members that are receiving a snapshot or recently received one. The leader retains the
/// entries that they need next, even though they may not respond during installation.
#[derive(Default)]
pub(crate) struct SnapshotReceivers(Mutex<BTreeMap<NodeId, Option<BootTime>>>);

impl SnapshotReceivers {
    /// Registers `id` as a receiver until [`RETENTION_TIMEOUT_MS`] after the guard is dropped.
    pub(crate) fn enter<'a>(&'a self, clock: &'a Clock, id: NodeId) -> SendingSnapshot<'a> {
        let now = clock.boot();
        let mut receivers = self.lock();
        receivers.retain(|_, ended| is_present(*ended, now));
        receivers.insert(id, None);
        SendingSnapshot {
            receivers: self,
            clock,
            id,
        }
    }

    pub(crate) fn contains(&self, id: NodeId, now: BootTime) -> bool {
        self.lock()
            .get(&id)
            .is_some_and(|ended| is_present(*ended, now))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Option<BootTime>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_present(ended: Option<BootTime>, now: BootTime) -> bool {
    ended.is_none_or(|at| now.ms_since(at) < AWAY_MS)
}

/// Marks a snapshot transfer as finished when dropped.
pub(crate) struct SendingSnapshot<'a> {
    receivers: &'a SnapshotReceivers,
    clock: &'a Clock,
    id: NodeId,
}

impl Drop for SendingSnapshot<'_> {
    fn drop(&mut self) {
        self.receivers
            .lock()
            .insert(self.id, Some(self.clock.boot()));
    }
}
