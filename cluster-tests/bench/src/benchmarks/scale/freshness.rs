//! Detects whether a node or a verifier becomes stale during an operation.

use super::operator::{Application, NODES};
use crate::BenchError;
use crate::cluster::BenchCluster;
use curfew_verifier::{Fact, Verifier};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;
use test_support::wait_until;
use tokio::runtime::{Builder, Runtime};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct FreshnessMonitor<'a> {
    pub(super) verifier: Verifier,
    nodes: &'a BenchCluster,
    was_verifier_stale: Arc<AtomicBool>,
    _runtime: Runtime,
}

/// How many nodes and verifiers were stale at least once.
#[derive(Clone, Copy)]
pub(super) struct StaleCounts {
    pub(super) nodes: u8,
    pub(super) verifiers: u8,
}

impl<'a> FreshnessMonitor<'a> {
    pub(super) fn start(
        nodes: &'a BenchCluster,
        application: &Application,
    ) -> Result<Self, BenchError> {
        let was_verifier_stale = Arc::new(AtomicBool::new(false));
        let flag = was_verifier_stale.clone();
        // Follow only the node that makes the backup, so that a failover can't hide a stall.
        let (verifier, follower) = Verifier::builder()
            .nodes([nodes.url(1)])
            .issuer(&application.issuer)
            .audience(&application.audience)
            .api_key(&application.key)
            .observer(move |event| {
                flag.fetch_or(matches!(event, Fact::Stale), Ordering::SeqCst);
            })
            .build()
            .map_err(|error| BenchError::failed(error.to_string()))?;
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        runtime.spawn(follower.run());
        Ok(Self {
            verifier,
            nodes,
            was_verifier_stale,
            _runtime: runtime,
        })
    }

    /// Waits until everything is fresh, and then monitors `operation`.
    pub(super) fn watch(
        &self,
        operation: impl FnOnce() -> Result<(), BenchError>,
    ) -> Result<StaleCounts, BenchError> {
        self.nodes.wait_fresh(&NODES);
        wait_until("the verifier is fresh", || self.verifier.status().fresh);
        self.was_verifier_stale.store(false, Ordering::SeqCst);
        let timeout = Duration::from_millis(self.nodes.max_staleness_ms());
        let client = self.nodes.client("freshness").with_timeout(timeout);
        // A node that doesn't respond for the duration of a lease also counts as stale.
        let is_stale = move |id| {
            let response = client.request(id, "GET", "/readyz", None);
            !response.is_ok_and(|response| response.status == 200)
        };
        let verifier = &self.verifier;
        let was_verifier_stale = &self.was_verifier_stale;
        std::thread::scope(|scope| {
            // Dropping the sender stops the thread, even if the operation panics.
            let (sender, receiver) = channel::<()>();
            let poller = scope.spawn(move || {
                let mut stale_nodes = NODES.map(|_| false);
                let mut is_running = true;
                while is_running {
                    is_running =
                        receiver.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout);
                    was_verifier_stale.fetch_or(!verifier.status().fresh, Ordering::SeqCst);
                    for (was_stale, id) in stale_nodes.iter_mut().zip(NODES) {
                        *was_stale |= is_stale(id);
                    }
                }
                StaleCounts {
                    nodes: stale_nodes.into_iter().map(u8::from).sum(),
                    verifiers: was_verifier_stale.load(Ordering::SeqCst).into(),
                }
            });
            operation()?;
            drop(sender);
            Ok(poller.join().expect("the poller does not panic"))
        })
    }
}
