//! The I/O layer around `feed`: sockets, timers, and randomness. This layer can delay freshness,
//! but only the core decides whether the verifier is fresh.

mod connection;
mod context;
mod credentials;
mod failover;
mod http;
mod jwks;
mod node_client;
mod probe;
mod random;
mod remote_check;
mod stale_watches;
mod subscription;
mod timers;
#[cfg_attr(not(feature = "tls"), path = "no_tls.rs")]
mod tls;
mod url;
mod wake_filter;

use crate::StaleMode;
use crate::state::VerifierState;
use context::FollowerContext;
pub use credentials::CredentialFiles;
pub(crate) use credentials::{ApiKeyHeader, Credentials, Reload};
pub(crate) use http::HttpClient;
pub use http::HttpResponse;
pub use node_client::{NodeClient, NodeRequest};
pub use random::{jitter, nonce};
use remote_check::RemoteChecker;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use timers::CHECK_INTERVAL_MAX;
pub use timers::{sleep, timeout};
pub(crate) use tls::Trust;
#[cfg(feature = "tls")]
pub use tls::{ca_certificates, tls_fault};
use tokio::sync::{mpsc, watch};
pub(crate) use url::{AddressError, parse_address};
use wake_filter::poll_only_when_woken;

/// How often the follower checks freshness and keys while the verifier is stale, or while keys are
/// being fetched.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Follows the revocation feed for a [`Verifier`](crate::Verifier). The caller must run it in a
/// tokio runtime that has time and I/O enabled.
///
/// With [`StaleMode::AskANode`], [`Verifier::verify`](crate::Verifier::verify) blocks its thread
/// until the follower responds. If that thread is the runtime's only thread, use
/// [`Verifier::verify_async`](crate::Verifier::verify_async) instead.
#[must_use = "a verifier whose follower is not run is never fresh"]
pub struct Follower {
    context: FollowerContext,
    nodes: Arc<[Arc<str>]>,
    stale: StaleMode,
    check_requests: mpsc::Receiver<remote_check::CheckRequest>,
    alive: watch::Receiver<()>,
}

/// A verifier's handle to its follower.
pub(crate) struct FollowerHandle {
    /// Present only with `StaleMode::AskANode`.
    pub(crate) remote_checker: Option<RemoteChecker>,
    pub(crate) ready: watch::Receiver<bool>,
    /// Dropping this sender stops the follower.
    pub(crate) _alive: watch::Sender<()>,
}

impl Follower {
    pub(crate) fn new(
        state: Arc<VerifierState>,
        http: HttpClient,
        stale: StaleMode,
    ) -> (FollowerHandle, Self) {
        let nodes = http.nodes.clone();
        let (ready, ready_rx) = watch::channel(false);
        let context = FollowerContext {
            state,
            http,
            key_fetch_requested: Arc::default(),
            ready: Arc::new(ready),
        };
        let (checker, check_requests) = remote_check::channel();
        let (alive, alive_rx) = watch::channel(());
        let follower = Self {
            context,
            nodes,
            stale,
            check_requests,
            alive: alive_rx,
        };
        let handle = FollowerHandle {
            remote_checker: (stale == StaleMode::AskANode).then_some(checker),
            ready: ready_rx,
            _alive: alive,
        };
        (handle, follower)
    }

    /// Follows the feed until the last clone of the verifier is dropped. To stop earlier, drop the
    /// future.
    pub async fn run(self) {
        let Self {
            context,
            nodes,
            stale,
            check_requests,
            mut alive,
        } = self;
        context.state.mark_running();
        let _guard = ShutdownGuard(context.state.clone());
        let background_tasks = async {
            tokio::select! {
                _ = alive.changed() => {}
                () = jwks::refresh_loop(context.clone(), nodes.clone()) => {}
                () = run_periodic_checks(&context) => {}
                () = stale_watches::end_while_stale(&context, &nodes) => {}
                () = remote_check::process_queue(context.clone(), nodes.clone(), check_requests) => {}
            }
        };
        tokio::select! {
            () = subscription::follow_feed(context.clone(), nodes.clone(), stale) => {}
            () = poll_only_when_woken(background_tasks) => {}
        }
    }
}

impl fmt::Debug for Follower {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Follower")
            .field("nodes", &self.nodes)
            .field("stale", &self.stale)
            .finish_non_exhaustive()
    }
}

/// Notifies waiting callers when the follower stops for any reason.
struct ShutdownGuard(Arc<VerifierState>);

impl Drop for ShutdownGuard {
    fn drop(&mut self) {
        self.0.shut_down();
    }
}

/// Checks freshness and pending key fetches, both periodically and on request.
async fn run_periodic_checks(context: &FollowerContext) {
    loop {
        context.update_readiness();
        context.fetch_keys_if_needed();
        context.state.notify_check_completed();
        let delay = context
            .state
            .time_until_next_check()
            .map_or(CHECK_INTERVAL, |remaining| {
                remaining.clamp(CHECK_INTERVAL, CHECK_INTERVAL_MAX)
            });
        tokio::select! {
            () = timers::sleep(delay) => {}
            () = context.state.wait_for_check_request() => {}
        }
    }
}

#[cfg(test)]
mod tests;
