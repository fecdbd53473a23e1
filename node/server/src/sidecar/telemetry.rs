//! Sidecar metrics and logging.

use curfew_telemetry::{Telemetry, names};
use curfew_verifier::{Fact, Refused, Status, Verified, Verifier};
use metrics::{counter, gauge, histogram};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

#[allow(
    clippy::cast_precision_loss,
    reason = "counts are small enough to be exact as f64"
)]
fn float(n: usize) -> f64 {
    n as f64
}

/// Updates the metrics from the verifier's status at each scrape.
pub(super) fn register(telemetry: &Telemetry, verifier: &Verifier) {
    let verifier = verifier.clone();
    // The node that the verifier followed at the last scrape.
    let last_node = Mutex::new(None);
    telemetry.on_scrape(move || {
        let status = verifier.status();
        record_status(&status);
        let mut last_node = last_node.lock();
        if *last_node != status.node {
            if let Some(previous) = last_node.take() {
                set_following_gauge(&previous, 0.0);
            }
            last_node.clone_from(&status.node);
        }
        if let Some(node) = last_node.as_deref() {
            set_following_gauge(node, 1.0);
        }
    });
}

/// Label cardinality is bounded because only configured nodes appear.
fn set_following_gauge(node: &str, value: f64) {
    gauge!(names::VERIFIER_FOLLOWS, "node" => node.to_owned()).set(value);
}

fn record_status(status: &Status) {
    gauge!(names::VERIFIER_FRESH).set(if status.fresh { 1.0 } else { 0.0 });
    let staleness = status
        .staleness_ms
        .map_or(f64::INFINITY, |ms| Duration::from_millis(ms).as_secs_f64());
    gauge!(names::VERIFIER_STALENESS_SECONDS).set(staleness);
    gauge!(names::VERIFIER_REVOCATIONS).set(float(status.revocations));
    gauge!(names::VERIFIER_KEYS).set(float(status.keys));
    counter!(names::VERIFIER_STREAMS_TOTAL).absolute(status.streams_total);
    counter!(names::VERIFIER_REVOKED_TOTAL).absolute(status.revoked_total);
    counter!(names::VERIFIER_ACKS_TOTAL).absolute(status.acknowledged_total);
    counter!(names::VERIFIER_RESYNCS_TOTAL).absolute(status.resyncs_total);
}

/// Counts a verdict. Most error codes from nodes share one label value to limit cardinality.
pub(super) fn record_verdict(verdict: &Result<Verified, Refused>) {
    let code = match verdict {
        Ok(_) => "accepted",
        Err(Refused::Stale { .. }) => "verifier_stale",
        Err(Refused::Invalid(_)) => "token_invalid",
        Err(Refused::UnknownKey) => "key_unknown",
        Err(Refused::KeyWithdrawn) => "key_withdrawn",
        Err(Refused::Expired) => "token_expired",
        Err(Refused::Revoked) => "session_revoked",
        Err(Refused::ByNode(code)) if code == Refused::SESSION_CHANGED => Refused::SESSION_CHANGED,
        Err(Refused::ByNode(_)) => "refused_by_a_node",
    };
    counter!(names::VERIFIER_VERDICTS_TOTAL, "code" => code).increment(1);
    if let Err(reason) = verdict {
        tracing::debug!(why = %reason, "rejected a JWT");
    }
}

/// Returns an observer for verifier events. It runs on the feed thread, so it must be fast.
pub(super) fn event_observer() -> impl Fn(&Fact) + Send + Sync {
    // Log a lost node once at `info`; further failed attempts are logged at `debug`.
    let is_following = AtomicBool::new(true);
    move |event| match event {
        Fact::Connected { node } => {
            is_following.store(true, Ordering::Relaxed);
            tracing::info!(%node, "following a node");
        }
        Fact::Lost { node, why } if is_following.swap(false, Ordering::Relaxed) => {
            tracing::info!(%node, %why, "lost the connection to the node; trying the next one")
        }
        Fact::Lost { node, why } => {
            tracing::debug!(%node, %why, "cannot follow a node")
        }
        event => log_event(event),
    }
}

fn log_event(event: &Fact) {
    match event {
        Fact::Revoked {
            count,
            index,
            lag_ms,
        } => {
            histogram!(names::VERIFIER_APPLY_LAG_SECONDS)
                .record(Duration::from_millis(*lag_ms).as_secs_f64());
            tracing::debug!(count, index, lag_ms, "applied revocations");
        }
        Fact::Acknowledged { index } => {
            tracing::debug!(index, "a node accepted an acknowledgment")
        }
        Fact::KeysFetched { keys } => {
            tracing::debug!(keys, "fetched the public keys")
        }
        Fact::Listed { count } => {
            tracing::debug!(count, "fetched the list of revocations")
        }
        Fact::Resync => {
            tracing::info!("the feed has a gap; fetching the list of revocations")
        }
        Fact::Fresh => tracing::info!("the verifier is fresh"),
        Fact::Stale => {
            tracing::warn!("the verifier is stale: it may lack recent revocations")
        }
        Fact::KeyRefused { node, status } => {
            tracing::warn!(%node, status, "a node rejected the API key")
        }
        Fact::KeysMissing => {
            tracing::warn!("no node returned usable public keys")
        }
        Fact::KeysUnusable { node, why } => {
            tracing::warn!(%node, %why, "rejected the public keys from a node")
        }
        Fact::JwtRefused { why } => {
            tracing::warn!(
                %why,
                "rejected a JWT; if this repeats, check --issuer, --audience and --node"
            )
        }
        Fact::AnotherCluster => tracing::warn!(
            "the nodes now belong to a different cluster; discarded the previous cluster's revocations"
        ),
        Fact::Full => tracing::warn!(
            "the memory for revocations is full; the verifier is stale until space is available"
        ),
        Fact::Stopped => tracing::info!("stopped following the feed"),
        // Newer library versions may add events.
        _ => tracing::debug!(fact = ?event, "verifier event"),
    }
}
