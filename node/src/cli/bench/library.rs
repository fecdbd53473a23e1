//! Runs the verifiers under test on a shared runtime in this process.

use super::limits;
use super::round::{BenchRound, attend};
use super::sessions::JwtTerms;
use super::subject::{JwtVerdict, SessionEnd, Subject};
use crate::cli::client::http::NodeClient;
use crate::cli::client::target::ListenerUrl;
use crate::cli::error::CliError;
use crate::cli::terminal::meter::Meter;
use curfew_platform::clock::{Clock, wait};
use curfew_verifier::{Fact, Refused, Verifier};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::watch;

/// Number of JWTs that each verifier caches: enough for the current round and a few before it.
const SEEN_MAX: usize = 16;
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// If no verifier becomes ready for this long, probe the nodes to find the cause.
const STUCK_MS: u64 = 3_000;
const READY_MS: u64 = 20_000;
const READY_MS_EACH: u64 = 10;

pub(super) struct Linked(Verifier);

impl Subject for Linked {
    fn verdict(&self, jwt: &str) -> JwtVerdict {
        self.0
            .verify(jwt)
            .map_or_else(|refused| verdict(&refused), |_| JwtVerdict::Accepts)
    }

    fn watch(&self, jwt: &str) -> Result<SessionEnd, JwtVerdict> {
        let verified = self.0.verify(jwt).map_err(|refused| verdict(&refused))?;
        let mut watch = self.0.watch(&verified);
        Ok(Box::pin(async move {
            // The reason does not matter, because the caller verifies the JWT again.
            let _ = watch.ended().await;
        }))
    }
}

fn verdict(refused: &Refused) -> JwtVerdict {
    match refused {
        Refused::Revoked => JwtVerdict::Refuses,
        Refused::Stale { .. } => JwtVerdict::Stale,
        other => JwtVerdict::Otherwise(other.to_string()),
    }
}

/// The verifiers that take part in the benchmark.
pub(super) struct VerifierCrowd {
    subjects: Vec<Arc<Linked>>,
    rounds: watch::Sender<Option<Arc<BenchRound>>>,
    lost: Arc<AtomicU64>,
    // Keep this field last: dropping the runtime stops the verifiers' tasks.
    runtime: Runtime,
}

impl VerifierCrowd {
    /// Starts `count` verifiers, and waits until each is fresh and has the signing keys.
    ///
    /// # Errors
    /// Fails if a verifier can't be created or doesn't become ready in time.
    pub(super) fn connect(
        nodes: &[ListenerUrl],
        api_key: &str,
        terms: &JwtTerms,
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
        let mut all = Self {
            subjects: Vec::new(),
            rounds: watch::Sender::new(None),
            lost: Arc::default(),
            runtime,
        };
        let ready = Arc::new(AtomicU64::new(0));
        for nth in 0..count as usize {
            let verifier = all.start(nodes, api_key, terms)?;
            let (is_ready, ready) = (verifier.clone(), ready.clone());
            all.runtime.spawn(async move {
                if is_ready.ready().await {
                    ready.fetch_add(1, Ordering::Relaxed);
                }
            });
            let subject = Arc::new(Linked(verifier));
            all.runtime
                .spawn(attend(nth, subject.clone(), all.rounds.subscribe()));
            all.subjects.push(subject);
        }
        all.until_ready(&ready, nodes, api_key, clock)?;
        Ok(all)
    }

    fn start(
        &self,
        nodes: &[ListenerUrl],
        api_key: &str,
        terms: &JwtTerms,
    ) -> Result<Verifier, CliError> {
        let lost = self.lost.clone();
        let builder = Verifier::builder()
            .nodes(nodes.iter().map(|node| node.url.clone()))
            .api_key(api_key)
            .seen_max(SEEN_MAX);
        let builder = builder
            .issuer(&terms.issuer)
            .audience(&terms.audience)
            .observer(move |fact| {
                if matches!(fact, Fact::Lost { .. }) {
                    lost.fetch_add(1, Ordering::Relaxed);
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

    fn until_ready(
        &self,
        ready: &AtomicU64,
        nodes: &[ListenerUrl],
        api_key: &str,
        clock: &Clock,
    ) -> Result<(), CliError> {
        let all = self.subjects.len() as u64;
        let meter = Meter::new("connecting verifiers", all);
        let (began, mut moved, mut seen) = (clock.boot(), clock.boot(), 0);
        loop {
            let now = ready.load(Ordering::Relaxed);
            if now == all {
                return Ok(());
            }
            if now > seen {
                (seen, moved) = (now, clock.boot());
                meter.at(now, String::new());
            }
            if clock.boot().ms_since(moved) > STUCK_MS {
                ask_why(nodes, api_key)?;
            }
            if clock.boot().ms_since(began) > READY_MS + READY_MS_EACH * all {
                return Err(CliError::Failed(format!(
                    "only {now} of {all} verifiers became fresh in time; {} streams were lost",
                    self.lost_streams()
                )));
            }
            wait::sleep_thread(CHECK_INTERVAL);
        }
    }

    pub(super) fn subjects(&self) -> &[Arc<Linked>] {
        &self.subjects
    }

    pub(super) fn rounds(&self) -> &watch::Sender<Option<Arc<BenchRound>>> {
        &self.rounds
    }

    pub(super) fn lost_streams(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }
}

/// Requests a stream from each node, to find out why verifiers cannot connect.
///
/// # Errors
/// Returns the first rejection, with a hint if a configurable limit caused it.
fn ask_why(nodes: &[ListenerUrl], api_key: &str) -> Result<(), CliError> {
    for node in nodes {
        if let Err(refused) =
            NodeClient::new(node.clone(), api_key.to_owned()).probe("/v1/revocations/stream")
        {
            let said = refused.to_string();
            return Err(CliError::Failed(limits::advice(&refused).map_or_else(
                || said.clone(),
                |advice| format!("{said}; {advice}"),
            )));
        }
    }
    Ok(())
}
