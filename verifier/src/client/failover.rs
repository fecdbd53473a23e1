//! Selects the node to follow and the backoff before trying the next one.

use super::http::{HEADER_TIMEOUT_MAX, HEADER_TIMEOUT_MIN};
use super::random;
use std::sync::Arc;
use std::time::Duration;

/// The maximum delay during the first round of attempts. It keeps a failed node's verifiers from
/// all reconnecting at the same time.
const FIRST_ROUND_JITTER: Duration = Duration::from_millis(50);
/// The backoff once every node has failed. It doubles with each additional failure.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// The maximum backoff. After a full outage, valid JWTs may be rejected for this much longer.
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The initial backoff once every node has rejected the API key.
const AUTH_BACKOFF_MIN: Duration = Duration::from_secs(10);
const AUTH_BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The minimum time without a lease renewal before the verifier looks for a better node. A short
/// `max_staleness` overrides it.
pub(super) const SILENCE_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// A heartbeat is always allowed to be this late.
const HEARTBEAT_TOLERANCE: Duration = Duration::from_millis(500);

/// Rotates through the nodes and counts consecutive failures.
#[derive(Debug)]
pub(super) struct NodeSelector {
    addresses: Vec<Arc<str>>,
    current_index: usize,
    /// The node to follow next, if it is known to be better than the current one.
    preferred_index: Option<usize>,
    failures: u32,
    auth_failures: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FailoverReason {
    NodeFailed,
    ApiKeyRejected,
    /// The node works, but another one may be fresher.
    NotFresh,
}

impl NodeSelector {
    /// Shuffles the nodes so that verifiers are spread evenly, both initially and after a failover.
    pub(super) fn new(mut addresses: Vec<Arc<str>>) -> Self {
        random::shuffle(&mut addresses);
        Self {
            addresses,
            current_index: 0,
            preferred_index: None,
            failures: 0,
            auth_failures: 0,
        }
    }

    pub(super) fn current(&self) -> &Arc<str> {
        &self.addresses[self.current_index]
    }

    /// Returns all nodes in the order they are tried, ending with the current one.
    pub(super) fn failover_order(&self) -> Vec<Arc<str>> {
        let mut nodes = self.addresses.clone();
        nodes.rotate_left(self.current_index + 1);
        nodes
    }

    /// Selects `node` as the next failover target.
    pub(super) fn prefer(&mut self, node: &str) {
        self.preferred_index = self.addresses.iter().position(|address| **address == *node);
    }

    pub(super) fn reset_failures(&mut self) {
        self.failures = 0;
        self.auth_failures = 0;
    }

    pub(super) fn header_timeout(&self) -> Duration {
        let rounds = self.failures
            / u32::try_from(self.addresses.len())
                .unwrap_or(u32::MAX)
                .max(1);
        HEADER_TIMEOUT_MIN
            .saturating_mul(1 << rounds.min(8))
            .min(HEADER_TIMEOUT_MAX)
    }

    /// Selects the next node and returns the delay before connecting to it.
    pub(super) fn advance(&mut self, reason: FailoverReason) -> Duration {
        let next_index = (self.current_index + 1) % self.addresses.len();
        self.current_index = self.preferred_index.take().unwrap_or(next_index);
        match reason {
            FailoverReason::NotFresh => Duration::ZERO,
            FailoverReason::ApiKeyRejected => {
                self.auth_failures = self.auth_failures.saturating_add(1);
                self.backoff(self.auth_failures, AUTH_BACKOFF_MIN, AUTH_BACKOFF_MAX)
            }
            FailoverReason::NodeFailed => {
                self.failures = self.failures.saturating_add(1);
                self.backoff(self.failures, BACKOFF_MIN, BACKOFF_MAX)
            }
        }
    }

    /// Returns a short delay until every node has been tried, then backs off exponentially.
    fn backoff(&self, failures: u32, min: Duration, max: Duration) -> Duration {
        let node_count = u32::try_from(self.addresses.len()).unwrap_or(u32::MAX);
        match failures.checked_sub(node_count) {
            None => random::full_jitter(FIRST_ROUND_JITTER),
            Some(exponent) => random::jitter(min.saturating_mul(1 << exponent.min(16)).min(max)),
        }
    }
}

/// Returns how long to wait for a lease renewal before looking for another node. The timeout is
/// capped at half of `max_staleness` so that failover starts while the lease is valid, but it
/// always allows for a late heartbeat.
pub(super) fn silence_timeout(heartbeat: Duration, max_staleness: Duration) -> Duration {
    (heartbeat * 3)
        .max(SILENCE_TIMEOUT_MIN)
        .min(max_staleness / 2)
        .max(heartbeat + HEARTBEAT_TOLERANCE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three_nodes() -> NodeSelector {
        NodeSelector::new(["a", "b", "c"].map(Arc::from).to_vec())
    }

    #[test]
    fn node_order_is_random() {
        let order = |mut nodes: NodeSelector| {
            [(); 3].map(|()| {
                (
                    nodes.current().clone(),
                    nodes.advance(FailoverReason::NotFresh),
                )
                    .0
            })
        };
        let orders: std::collections::BTreeSet<_> =
            (0..200).map(|_| order(three_nodes())).collect();
        assert_eq!(orders.len(), 6);
    }

    #[test]
    fn silence_timeout_is_shorter_than_the_lease() {
        for (heartbeat_ms, max_staleness_ms, expected_ms) in [
            (250, 2_000, 1_000),
            (250, 60_000, 1_000),
            (1_000, 60_000, 3_000),
            // The smallest `max_staleness` that nodes accept with these heartbeats.
            (50, 850, 550),
            (250, 1_050, 750),
            (1_000, 1_800, 1_500),
            (10_000, 10_800, 10_500),
        ] {
            let timeout = silence_timeout(
                Duration::from_millis(heartbeat_ms),
                Duration::from_millis(max_staleness_ms),
            );
            assert_eq!(
                timeout,
                Duration::from_millis(expected_ms),
                "{heartbeat_ms} of {max_staleness_ms}"
            );
        }
    }

    #[test]
    fn backoff_grows_after_every_node_has_failed() {
        let mut nodes = three_nodes();
        let first = nodes.current().clone();
        let delays: Vec<_> = (0..20)
            .map(|_| nodes.advance(FailoverReason::NodeFailed))
            .collect();
        assert!(
            delays[..2].iter().all(|delay| *delay < FIRST_ROUND_JITTER),
            "{delays:?}"
        );
        assert!(delays[2] >= BACKOFF_MIN / 2 && delays[2] <= BACKOFF_MIN);
        assert!(delays[4] >= BACKOFF_MIN * 2 && delays[4] <= BACKOFF_MIN * 4);
        assert!(delays[19] >= BACKOFF_MAX / 2 && delays.iter().all(|delay| *delay <= BACKOFF_MAX));
        nodes.advance(FailoverReason::NodeFailed);
        assert_eq!(*nodes.current(), first, "nodes are tried round-robin");
        assert_eq!(nodes.header_timeout(), HEADER_TIMEOUT_MAX);
        nodes.reset_failures();
        assert!(nodes.advance(FailoverReason::NodeFailed) < FIRST_ROUND_JITTER);
        let timeouts: Vec<_> = (0..4)
            .map(|_| {
                (
                    nodes.header_timeout(),
                    nodes.advance(FailoverReason::NodeFailed),
                )
                    .0
            })
            .collect();
        assert_eq!(
            timeouts,
            [
                HEADER_TIMEOUT_MIN,
                HEADER_TIMEOUT_MIN,
                HEADER_TIMEOUT_MIN * 2,
                HEADER_TIMEOUT_MIN * 2
            ]
        );
    }

    #[test]
    fn backoff_is_longer_when_every_node_rejects_api_key() {
        let mut nodes = three_nodes();
        let delays: Vec<_> = (0..10)
            .map(|_| nodes.advance(FailoverReason::ApiKeyRejected))
            .collect();
        assert!(
            delays[1] < FIRST_ROUND_JITTER
                && delays[2] >= AUTH_BACKOFF_MIN / 2
                && delays[9] >= AUTH_BACKOFF_MAX / 2
                && delays[9] <= AUTH_BACKOFF_MAX
        );
    }

    #[test]
    fn failover_to_fresher_node_has_no_backoff() {
        let mut nodes = three_nodes();
        assert!((0..10).all(|_| nodes.advance(FailoverReason::NotFresh).is_zero()));
    }
}
