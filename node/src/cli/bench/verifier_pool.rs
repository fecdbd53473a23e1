//! Runs the verifiers under test on a shared runtime in this process.

use super::limits;
use super::round::{BenchRound, run_verifier};
use super::sessions::ExpectedClaims;
use super::verifier_under_test::{JwtVerdict, SessionEndFuture, VerifierUnderTest};
use crate::cli::client::http::NodeClient;
use crate::cli::client::target::ListenerUrl;
use crate::cli::error::CliError;
use crate::cli::terminal::progress_bar::ProgressMeter;
use curfew_platform::clock::{Clock, wait};
use curfew_verifier::{Fact, Refused, Verifier};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::watch;

/// Number of JWTs that each verifier caches: enough for the current round and a few before it.
const CACHED_JWTS_MAX: usize = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// If no verifier becomes ready for this long, probe the nodes to find the cause.
const STALL_TIMEOUT_MS: u64 = 3_000;
const READY_TIMEOUT_BASE_MS: u64 = 20_000;
const READY_TIMEOUT_PER_VERIFIER_MS: u64 = 10;

pub(super) struct LibraryVerifier(Verifier);

impl VerifierUnderTest for LibraryVerifier {
    fn check_jwt(&self, jwt: &str) -> JwtVerdict {
        self.0
            .verify(jwt)
            .map_or_else(|error| rejection_verdict(&error), |_| JwtVerdict::Accepted)
    }

    fn watch(&self, jwt: &str) -> Result<SessionEndFuture, JwtVerdict> {
        let verified = self
            .0
            .verify(jwt)
            .map_err(|error| rejection_verdict(&error))?;
        let mut watch = self.0.watch(&verified);
        Ok(Box::pin(async move {
            // The reason does not matter, because the caller verifies the JWT again.
            let _ = watch.ended().await;
        }))
    }
}

fn rejection_verdict(error: &Refused) -> JwtVerdict {
    match error {
        Refused::Revoked => JwtVerdict::Rejected,
        Refused::Stale { .. } => JwtVerdict::Stale,
        other => JwtVerdict::Inconclusive(other.to_string()),
    }
}

/// The verifiers that take part in the benchmark.
pub(super) struct VerifierPool {
    verifiers: Vec<Arc<LibraryVerifier>>,
    rounds: watch::Sender<Option<Arc<BenchRound>>>,
    lost_streams: Arc<AtomicU64>,
    // Keep this field last: dropping the runtime stops the verifiers' tasks.
    runtime: Runtime,
}

impl VerifierPool {
    /// Starts `count` verifiers, and waits until each is fresh and has the signing keys.
    pub(super) fn connect(
        nodes: &[ListenerUrl],
        api_key: &str,
        claims: &ExpectedClaims,
        count: u32,
        clock: &Clock,
    ) -> Result<Self, CliError> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .thread_name("verifiers")
            .build();
        let runtime = runtime.map_err(|error| {
            CliError::Failed(format!(
                "the threads for the verifiers cannot be started: {error}"
            ))
        })?;
        let mut pool = Self {
            verifiers: Vec::new(),
            rounds: watch::Sender::new(None),
            lost_streams: Arc::default(),
            runtime,
        };
        let ready_count = Arc::new(AtomicU64::new(0));
        for index in 0..count as usize {
            let verifier = pool.spawn_verifier(nodes, api_key, claims)?;
            let handle = verifier.clone();
            let ready_count = ready_count.clone();
            pool.runtime.spawn(async move {
                if handle.ready().await {
                    ready_count.fetch_add(1, Ordering::Relaxed);
                }
            });
            let verifier = Arc::new(LibraryVerifier(verifier));
            pool.runtime.spawn(run_verifier(
                index,
                verifier.clone(),
                pool.rounds.subscribe(),
            ));
            pool.verifiers.push(verifier);
        }
        pool.wait_until_ready(&ready_count, nodes, api_key, clock)?;
        Ok(pool)
    }

    fn spawn_verifier(
        &self,
        nodes: &[ListenerUrl],
        api_key: &str,
        claims: &ExpectedClaims,
    ) -> Result<Verifier, CliError> {
        let lost_streams = self.lost_streams.clone();
        let builder = Verifier::builder()
            .nodes(nodes.iter().map(|node| node.url.clone()))
            .api_key(api_key)
            .seen_max(CACHED_JWTS_MAX);
        let builder = builder
            .issuer(&claims.issuer)
            .audience(&claims.audience)
            .observer(move |event| {
                if matches!(event, Fact::Lost { .. }) {
                    lost_streams.fetch_add(1, Ordering::Relaxed);
                }
            });
        let builder = match nodes.first().and_then(|node| node.trust.ca_pem()) {
            Some(pem) => builder.ca_pem(pem),
            None => builder,
        };
        let (verifier, follower) = builder
            .build()
            .map_err(|error| CliError::Failed(format!("a verifier cannot be created: {error}")))?;
        self.runtime.spawn(follower.run());
        Ok(verifier)
    }

    fn wait_until_ready(
        &self,
        ready_count: &AtomicU64,
        nodes: &[ListenerUrl],
        api_key: &str,
        clock: &Clock,
    ) -> Result<(), CliError> {
        let total = self.verifiers.len() as u64;
        let progress = ProgressMeter::new("connecting verifiers", total);
        let start = clock.boot();
        let mut last_progress_at = clock.boot();
        let mut last_count = 0;
        loop {
            let count = ready_count.load(Ordering::Relaxed);
            if count == total {
                return Ok(());
            }
            if count > last_count {
                last_count = count;
                last_progress_at = clock.boot();
                progress.update(count, String::new());
            }
            if clock.boot().ms_since(last_progress_at) > STALL_TIMEOUT_MS {
                probe_nodes(nodes, api_key)?;
            }
            if clock.boot().ms_since(start)
                > READY_TIMEOUT_BASE_MS + READY_TIMEOUT_PER_VERIFIER_MS * total
            {
                return Err(CliError::Failed(format!(
                    "only {count} of {total} verifiers became fresh in time; {} streams were lost",
                    self.lost_streams()
                )));
            }
            wait::sleep_thread(POLL_INTERVAL);
        }
    }

    pub(super) fn verifiers(&self) -> &[Arc<LibraryVerifier>] {
        &self.verifiers
    }

    pub(super) fn rounds(&self) -> &watch::Sender<Option<Arc<BenchRound>>> {
        &self.rounds
    }

    pub(super) fn lost_streams(&self) -> u64 {
        self.lost_streams.load(Ordering::Relaxed)
    }
}

/// Requests a stream from each node, to find out why verifiers cannot connect.
fn probe_nodes(nodes: &[ListenerUrl], api_key: &str) -> Result<(), CliError> {
    for node in nodes {
        if let Err(error) =
            NodeClient::new(node.clone(), api_key.to_owned()).probe("/v1/revocations/stream")
        {
            let message = error.to_string();
            return Err(CliError::Failed(limits::limit_hint(&error).map_or_else(
                || message.clone(),
                |hint| format!("{message}; {hint}"),
            )));
        }
    }
    Ok(())
}
