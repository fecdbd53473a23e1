//! Decides whether Redis clients should use this node, and makes them fail over if not.

use super::error::{CommandError, CommandResult};
use curfew_model::domain::NodeTiming;
use curfew_platform::clock::wait;
use curfew_service::node::Service;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// For how long a node may have heard no leader before clients should leave it, milliseconds. A
/// command waits for 2 s, so a client that repeats it is sent to another node.
const LEADERLESS_MAX_MS: u64 = 1_500;
/// How much longer than a change of leader that time is at least, milliseconds.
const MARGIN_MS: u64 = 500;
/// For how long no connection must come before a node counts as deserted. A balancer sends new ones
/// until its next health check.
const QUIET: Duration = Duration::from_millis(300);

/// What the `redis` listener and the Sentinel share.
pub(crate) struct Availability {
    /// The advertised address of the `redis` listener.
    pub(crate) address: String,
    leaderless_max_ms: u64,
    is_stopping: AtomicBool,
    /// How many connections there have been.
    connections: AtomicU64,
    /// Each open connection has a receiver.
    dismissals: watch::Sender<()>,
}

impl Availability {
    pub(crate) fn new(address: String, timing: NodeTiming) -> Self {
        let change_ms = timing.leader_change_ms + 2 * timing.refresh_interval_ms + MARGIN_MS;
        Self {
            address,
            leaderless_max_ms: LEADERLESS_MAX_MS.max(change_ms),
            is_stopping: AtomicBool::new(false),
            connections: AtomicU64::new(0),
            dismissals: watch::Sender::new(()),
        }
    }

    /// Says why clients should use another node, if they should.
    pub(crate) fn check(&self, node: &Service) -> CommandResult<()> {
        if !self.has_leader(node) {
            Err(CommandError::new(
                "LOADING this node has no contact with a leader; use another node",
            ))
        } else if self.is_stopping.load(Ordering::Relaxed)
            && node.cluster.has_other_members() == Some(true)
        {
            Err(CommandError::new(
                "LOADING this node is about to stop; use another node",
            ))
        } else {
            Ok(())
        }
    }

    /// Whether commands for sessions can work.
    pub(crate) fn has_leader(&self, node: &Service) -> bool {
        node.cluster.freshness().staleness_ms <= self.leaderless_max_ms
            && node.cluster.outage().is_none()
    }

    pub(crate) fn begin_to_stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Registers a connection. It must end when the receiver sees a change.
    pub(crate) fn connect(&self) -> watch::Receiver<()> {
        self.connections.fetch_add(1, Ordering::Relaxed);
        self.dismissals.subscribe()
    }

    /// How many connections are open, and how many there have been.
    pub(crate) fn connections(&self) -> (usize, u64) {
        (
            self.dismissals.receiver_count(),
            self.connections.load(Ordering::Relaxed),
        )
    }

    /// Closes every open connection after its current command.
    pub(crate) fn dismiss_clients(&self) {
        self.dismissals.send_replace(());
    }

    /// Waits until no connection is open, and none has come for a moment.
    pub(crate) async fn deserted(&self) {
        loop {
            self.dismissals.closed().await;
            let before = self.connections.load(Ordering::Relaxed);
            wait::sleep(QUIET).await;
            if self.connections.load(Ordering::Relaxed) == before {
                return;
            }
        }
    }
}

/// The host and the port of an advertised address. An IPv6 address loses its brackets, as in Redis.
pub(crate) fn host_and_port(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_matches(['[', ']']), port)
}

/// Names the server at an address, in the form of Redis: 40 hexadecimal digits.
pub(crate) fn run_id(address: &str) -> String {
    curfew_crypto::secret::hex(&curfew_crypto::tokens::hash_of_key(address.as_bytes()).0[..20])
}
