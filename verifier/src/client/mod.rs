//! The I/O layer around `feed`: sockets, timers, and randomness. This layer can delay freshness,
//! but only the core decides whether the verifier is fresh.

mod ask;
mod chance;
mod follow;
mod http;
mod jwks;
mod nodes;
mod open;
mod probe;
mod seldom_woken;
mod shared;
#[cfg_attr(not(feature = "tls"), path = "no_tls.rs")]
mod tls;
mod url;
mod wait;

use crate::common::Common;
use crate::{BuildError, StaleMode};
use ask::Asks;
pub(crate) use http::ApiKeyHeader;
use http::Http;
use seldom_woken::seldom_woken;
use shared::Shared;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
pub(crate) use tls::Trust;
#[cfg(feature = "tls")]
pub use tls::{ca_certificates, tls_fault};
use tokio::sync::{mpsc, watch};
pub(crate) use url::{AddressError, address};

/// How often the follower checks freshness and keys while the verifier is stale, or while keys are
/// being fetched.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum interval between freshness checks.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Follows the revocation feed for a [`Verifier`](crate::Verifier). The caller must run it in a
/// tokio runtime that has time and I/O enabled.
///
/// With [`StaleMode::AskANode`], [`Verifier::verify`](crate::Verifier::verify) blocks its thread
/// until the follower responds. If that thread is the runtime's only thread, use
/// [`Verifier::verify_async`](crate::Verifier::verify_async) instead.
#[must_use = "a verifier whose follower is not run is never fresh"]
pub struct Follower {
    shared: Shared,
    nodes: Arc<[Arc<str>]>,
    stale: StaleMode,
    asks: mpsc::Receiver<ask::Ask>,
    alive: watch::Receiver<()>,
}

/// A verifier's handle to its follower.
pub(crate) struct FollowerLink {
    /// Present only with `StaleMode::AskANode`.
    pub(crate) asks: Option<Asks>,
    pub(crate) ready: watch::Receiver<bool>,
    /// Dropping this sender stops the follower.
    pub(crate) _alive: watch::Sender<()>,
}

impl Follower {
    pub(crate) fn new(
        common: Arc<Common>,
        nodes: Vec<Arc<str>>,
        api_key: ApiKeyHeader,
        trust: &Trust,
        stale: StaleMode,
    ) -> Result<(FollowerLink, Self), BuildError> {
        let http = Http::new(api_key, |client| trust.apply(client, &nodes))?;
        let (ready, ready_seen) = watch::channel(false);
        let shared = Shared {
            common,
            http,
            keys_wanted: Arc::default(),
            ready: Arc::new(ready),
        };
        let (way, asks) = ask::way();
        let (alive, alive_seen) = watch::channel(());
        let follower = Self {
            shared,
            nodes: nodes.into(),
            stale,
            asks,
            alive: alive_seen,
        };
        let link = FollowerLink {
            asks: (stale == StaleMode::AskANode).then_some(way),
            ready: ready_seen,
            _alive: alive,
        };
        Ok((link, follower))
    }

    /// Follows the feed until the last clone of the verifier is dropped. To stop earlier, drop the
    /// future.
    pub async fn run(self) {
        let Self {
            shared,
            nodes,
            stale,
            asks,
            mut alive,
        } = self;
        shared.common.begin();
        let _end = End(shared.common.clone());
        let beside_the_stream = async {
            tokio::select! {
                _ = alive.changed() => {}
                () = jwks::keep(shared.clone(), nodes.clone()) => {}
                () = look(&shared) => {}
                () = ask::answer_all(shared.clone(), nodes.clone(), asks) => {}
            }
        };
        tokio::select! {
            () = follow::follow(shared.clone(), nodes.clone(), stale) => {}
            () = seldom_woken(beside_the_stream) => {}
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
struct End(Arc<Common>);

impl Drop for End {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// Checks freshness and pending key fetches, both periodically and on request.
async fn look(shared: &Shared) {
    loop {
        shared.look();
        shared.look_for_keys();
        shared.common.has_looked();
        let pause = shared
            .common
            .settled_for()
            .map_or(CHECK_INTERVAL, |settled| {
                settled.clamp(CHECK_INTERVAL, CHECK_INTERVAL_MAX)
            });
        tokio::select! {
            () = wait::sleep(pause) => {}
            () = shared.common.called() => {}
        }
    }
}

#[cfg(test)]
mod tests;
