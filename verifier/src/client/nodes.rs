//! Selects the node to follow and the backoff before trying the next one.

use super::chance;
use super::http::{HEAD_MAX, HEAD_MIN};
use std::sync::Arc;
use std::time::Duration;

/// The maximum delay during the first round of attempts. It keeps a failed node's verifiers from
/// all reconnecting at the same time.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
/// The backoff once every node has failed. It doubles with each additional failure.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The maximum backoff. After a full outage, valid JWTs may be rejected for this much longer.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The initial backoff once every node has rejected the API key.
const REFUSED_MIN: Duration = Duration::from_secs(10);
const REFUSED_MAX: Duration = Duration::from_secs(60);
/// The minimum time without a lease renewal before the verifier looks for a better node. A short
/// `max_staleness` overrides it.
pub(super) const SILENCE_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// A heartbeat is always allowed to be this late.
const LATE_MAX: Duration = Duration::from_millis(500);

/// Rotates through the nodes and counts consecutive failures.
#[derive(Debug)]
pub(super) struct Nodes {
    addresses: Vec<Arc<str>>,
    at: usize,
    /// The node to follow next, if it is known to be better than the current one.
    better: Option<usize>,
    failed: u32,
    refused: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Left {
    Failed,
    Refused,
    /// The node works, but another one may be fresher.
    NotFresh,
}

impl Nodes {
    /// Shuffles the nodes so that verifiers are spread evenly, both initially and after a failover.
    pub(super) fn new(mut addresses: Vec<Arc<str>>) -> Self {
        chance::shuffle(&mut addresses);
        Self {
            addresses,
            at: 0,
            better: None,
            failed: 0,
            refused: 0,
        }
    }

    pub(super) fn current(&self) -> &Arc<str> {
        &self.addresses[self.at]
    }

    /// Returns all nodes in the order they are tried, ending with the current one.
    pub(super) fn in_turn(&self) -> Vec<Arc<str>> {
        let mut nodes = self.addresses.clone();
        nodes.rotate_left(self.at + 1);
        nodes
    }

    /// Selects `node` as the next failover target.
    pub(super) fn prefer(&mut self, node: &str) {
        self.better = self.addresses.iter().position(|known| **known == *node);
    }

    pub(super) fn of_use(&mut self) {
        (self.failed, self.refused) = (0, 0);
    }

    pub(super) fn head(&self) -> Duration {
        let rounds = self.failed
            / u32::try_from(self.addresses.len())
                .unwrap_or(u32::MAX)
                .max(1);
        HEAD_MIN.saturating_mul(1 << rounds.min(8)).min(HEAD_MAX)
    }

    /// Selects the next node and returns the delay before connecting to it.
    pub(super) fn next(&mut self, left: Left) -> Duration {
        let in_turn = (self.at + 1) % self.addresses.len();
        self.at = self.better.take().unwrap_or(in_turn);
        match left {
            Left::NotFresh => Duration::ZERO,
            Left::Refused => {
                self.refused = self.refused.saturating_add(1);
                self.pause(self.refused, REFUSED_MIN, REFUSED_MAX)
            }
            Left::Failed => {
                self.failed = self.failed.saturating_add(1);
                self.pause(self.failed, PAUSE_MIN, PAUSE_MAX)
            }
        }
    }

    /// Returns a short delay until every node has been tried, then backs off exponentially.
    fn pause(&self, times: u32, min: Duration, max: Duration) -> Duration {
        let nodes = u32::try_from(self.addresses.len()).unwrap_or(u32::MAX);
        match times.checked_sub(nodes) {
            None => chance::part_of(PAUSE_FIRST),
            Some(more) => chance::about(min.saturating_mul(1 << more.min(16)).min(max)),
        }
    }
}

/// Returns how long to wait for a lease renewal before looking for another node. The timeout is
/// capped at half of `max_staleness` so that failover starts while the lease is valid, but it
/// always allows for a late heartbeat.
pub(super) fn time_limit(heartbeat: Duration, max_staleness: Duration) -> Duration {
    (heartbeat * 3)
        .max(SILENCE_TIMEOUT_MIN)
        .min(max_staleness / 2)
        .max(heartbeat + LATE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> Nodes {
        Nodes::new(["a", "b", "c"].map(Arc::from).to_vec())
    }

    #[test]
    fn every_verifier_draws_its_own_order() {
        let order = |mut nodes: Nodes| {
            [(); 3].map(|()| (nodes.current().clone(), nodes.next(Left::NotFresh)).0)
        };
        let drawn: std::collections::BTreeSet<_> = (0..200).map(|_| order(three())).collect();
        assert_eq!(drawn.len(), 6);
    }

    #[test]
    fn silent_node_is_left_before_the_lease_ends() {
        for (heartbeat_ms, max_staleness_ms, time_limit_ms) in [
            (250, 2_000, 1_000),
            (250, 60_000, 1_000),
            (1_000, 60_000, 3_000),
            // The smallest `max_staleness` that nodes accept with these heartbeats.
            (50, 850, 550),
            (250, 1_050, 750),
            (1_000, 1_800, 1_500),
            (10_000, 10_800, 10_500),
        ] {
            let time_limit = time_limit(
                Duration::from_millis(heartbeat_ms),
                Duration::from_millis(max_staleness_ms),
            );
            assert_eq!(
                time_limit,
                Duration::from_millis(time_limit_ms),
                "{heartbeat_ms} of {max_staleness_ms}"
            );
        }
    }

    #[test]
    fn pauses_grow_after_every_node_has_failed() {
        let mut nodes = three();
        let first = nodes.current().clone();
        let pauses: Vec<_> = (0..20).map(|_| nodes.next(Left::Failed)).collect();
        assert!(
            pauses[..2].iter().all(|pause| *pause < PAUSE_FIRST),
            "{pauses:?}"
        );
        assert!(pauses[2] >= PAUSE_MIN / 2 && pauses[2] <= PAUSE_MIN);
        assert!(pauses[4] >= PAUSE_MIN * 2 && pauses[4] <= PAUSE_MIN * 4);
        assert!(pauses[19] >= PAUSE_MAX / 2 && pauses.iter().all(|pause| *pause <= PAUSE_MAX));
        nodes.next(Left::Failed);
        assert_eq!(*nodes.current(), first, "they take turns");
        assert_eq!(nodes.head(), HEAD_MAX);
        nodes.of_use();
        assert!(nodes.next(Left::Failed) < PAUSE_FIRST);
        let heads: Vec<_> = (0..4)
            .map(|_| (nodes.head(), nodes.next(Left::Failed)).0)
            .collect();
        assert_eq!(heads, [HEAD_MIN, HEAD_MIN, HEAD_MIN * 2, HEAD_MIN * 2]);
    }

    #[test]
    fn key_refused_by_every_node_is_retried_slowly() {
        let mut nodes = three();
        let pauses: Vec<_> = (0..10).map(|_| nodes.next(Left::Refused)).collect();
        assert!(
            pauses[1] < PAUSE_FIRST
                && pauses[2] >= REFUSED_MIN / 2
                && pauses[9] >= REFUSED_MAX / 2
                && pauses[9] <= REFUSED_MAX
        );
    }

    #[test]
    fn looking_for_a_fresher_node_needs_no_pause() {
        let mut nodes = three();
        assert!((0..10).all(|_| nodes.next(Left::NotFresh).is_zero()));
    }
}
