//! Decides whether Redis clients should use this node, and makes them fail over if not.
//!
//! `redis/src/sentinel/` tells Sentinel clients which node to use.

use super::error::{CommandError, CommandResult};
use super::lock_holders::LockHolders;
use curfew_model::domain::NodeTiming;
use curfew_platform::clock::wait;
use curfew_service::service::Service;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// How long a node can be without a leader before clients should fail over. This is below the 2 s
/// command timeout, so that a retry goes to another node.
const LEADERLESS_MAX_MS: u64 = 1_500;
/// Added to the expected duration of a leader change.
const FAILOVER_MARGIN_MS: u64 = 500;
/// How long a node must receive no new connections to be considered drained. A load balancer keeps
/// sending them until its next health check.
const QUIET_PERIOD: Duration = Duration::from_millis(300);

/// State shared by the `redis` listener and the Sentinel.
pub(crate) struct Availability {
    /// The advertised address of the `redis` listener.
    pub(crate) address: String,
    leaderless_max_ms: u64,
    is_stopping: AtomicBool,
    total_connections: AtomicU64,
    /// Each open connection has a receiver.
    disconnect_tx: watch::Sender<()>,
    pub(crate) lock_holders: LockHolders,
}

impl Availability {
    pub(crate) fn new(address: String, timing: NodeTiming) -> Self {
        let change_ms =
            timing.leader_change_ms + 2 * timing.refresh_interval_ms + FAILOVER_MARGIN_MS;
        Self {
            address,
            leaderless_max_ms: LEADERLESS_MAX_MS.max(change_ms),
            is_stopping: AtomicBool::new(false),
            total_connections: AtomicU64::new(0),
            disconnect_tx: watch::Sender::new(()),
            lock_holders: LockHolders::default(),
        }
    }

    /// Returns an error if clients should use another node.
    pub(crate) fn check(&self, node: &Service) -> CommandResult<()> {
        self.check_leader(node)?;
        if self.is_stopping() && node.cluster.has_other_members() == Some(true) {
            Err(CommandError::new(
                "LOADING this node is about to stop; use another node",
            ))
        } else {
            Ok(())
        }
    }

    pub(crate) fn check_leader(&self, node: &Service) -> CommandResult<()> {
        let error =
            CommandError::new("LOADING this node has no contact with a leader; use another node");
        self.has_leader(node).then_some(()).ok_or(error)
    }

    pub(crate) fn has_leader(&self, node: &Service) -> bool {
        node.cluster.freshness().staleness_ms <= self.leaderless_max_ms
            && node.cluster.outage().is_none()
    }

    pub(crate) fn begin_shutdown(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// Returns whether this node serves only the connections that hold a session lock.
    pub(crate) fn is_closing(&self) -> bool {
        self.is_stopping() && self.lock_holders.is_closed()
    }

    /// Registers a connection, which must close when the returned receiver is notified.
    pub(crate) fn register_connection(&self) -> watch::Receiver<()> {
        self.total_connections.fetch_add(1, Ordering::Relaxed);
        self.disconnect_tx.subscribe()
    }

    /// Returns the numbers of open and total connections.
    pub(crate) fn connection_counts(&self) -> (usize, u64) {
        (
            self.disconnect_tx.receiver_count(),
            self.total_connections.load(Ordering::Relaxed),
        )
    }

    /// Closes every open connection after its current command, except for the lock holders that a
    /// closing node still serves.
    pub(crate) fn disconnect_clients(&self) {
        self.disconnect_tx.send_replace(());
    }

    /// Waits until all connections have closed and none has arrived for [`QUIET_PERIOD`].
    pub(crate) async fn wait_until_drained(&self) {
        loop {
            self.disconnect_tx.closed().await;
            let before = self.total_connections.load(Ordering::Relaxed);
            wait::sleep(QUIET_PERIOD).await;
            if self.total_connections.load(Ordering::Relaxed) == before {
                return;
            }
        }
    }
}

/// Splits an address into host and port. Strips the brackets from an IPv6 host, as Redis does.
pub(crate) fn host_and_port(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_matches(['[', ']']), port)
}

/// Derives a Redis-style run ID (40 hex digits) from an address.
pub(crate) fn run_id(address: &str) -> String {
    curfew_crypto::secret::hex(&curfew_crypto::tokens::hash_session_key(address.as_bytes()).0[..20])
}
