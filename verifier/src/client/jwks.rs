//! Fetches the key set at startup, when the keys change, when a JWT specifies an unknown key, and
//! every five minutes.

use super::FollowerContext;
use super::failover::BACKOFF_MAX;
use super::http::{HEADER_TIMEOUT_MAX, HEADER_TIMEOUT_MIN};
use super::url::build_url;
use super::{random, timers};
use crate::{Fact, JWKS_MAX_BYTES, feed};
use std::sync::Arc;
use std::time::Duration;

const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// The initial retry delay, which doubles after each failure.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(200);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// Keeps the key set up to date indefinitely. Refresh requests that arrive during a fetch are
/// merged into one additional fetch.
pub(super) async fn refresh_loop(context: FollowerContext, nodes: Arc<[Arc<str>]>) {
    let mut backoff = RETRY_DELAY_MIN;
    let mut header_timeout = HEADER_TIMEOUT_MIN;
    loop {
        let outcome = fetch(&context, &nodes, header_timeout).await;
        match outcome {
            FetchOutcome::Stored(key_count) | FetchOutcome::StoredStale(key_count) => {
                context.state.emit(&Fact::KeysFetched { keys: key_count });
                context.update_readiness();
            }
            FetchOutcome::Failed => context.state.emit(&Fact::KeysMissing),
            FetchOutcome::Outdated => continue,
        }
        context.state.notify_check_completed();
        let delay = if matches!(outcome, FetchOutcome::Stored(_)) {
            backoff = RETRY_DELAY_MIN;
            header_timeout = HEADER_TIMEOUT_MIN;
            REFRESH_INTERVAL
        } else {
            let delay = backoff;
            // Retry sooner if there are no keys, because every JWT is being rejected.
            let backoff_max = if context.state.core.keys().is_empty() {
                BACKOFF_MAX
            } else {
                RETRY_DELAY_MAX
            };
            backoff = (backoff * 2).min(backoff_max);
            header_timeout = (header_timeout * 2).min(HEADER_TIMEOUT_MAX);
            delay
        };
        tokio::select! {
            () = timers::sleep(random::jitter(delay)) => {}
            () = context.key_fetch_requested.notified() => {}
        }
    }
}

#[derive(Clone, Copy)]
enum FetchOutcome {
    /// A key set with this many keys was stored.
    Stored(usize),
    /// A key set with this many keys was stored, but it came from a stale node. It may be
    /// incomplete and must be fetched again soon.
    StoredStale(usize),
    /// The keys changed during the fetch. The response may be older than the change, or come from
    /// another cluster.
    Outdated,
    /// No node returned a usable key set.
    Failed,
}

/// Fetches the key set, trying the followed node first because it has any keys that it announced. A
/// stale node's set may be incomplete, so it is used only if the verifier has no keys.
async fn fetch(
    context: &FollowerContext,
    nodes: &[Arc<str>],
    header_timeout: Duration,
) -> FetchOutcome {
    let core = &context.state.core;
    let mut stale_body = None;
    let changes = core.key_changes();
    for node in context.nodes_by_preference(nodes) {
        if core.settings().issuer.is_none() {
            let Some(issuer) = fetch_issuer(context, node, header_timeout).await else {
                continue;
            };
            core.set_issuer(issuer);
        }
        // Request keys for all algorithms, because old JWTs remain valid after the algorithm
        // changes.
        let Ok(url) = build_url(node, "/.well-known/jwks.json", &[("alg", "all")]) else {
            continue;
        };
        let response = context
            .http
            .get_public(url, JWKS_MAX_BYTES, header_timeout)
            .await;
        if core.key_changes() != changes {
            return FetchOutcome::Outdated;
        }
        match response {
            Ok(response) if response.status == 200 && response.stale => {
                stale_body = Some(response.body)
            }
            Ok(response) if response.status == 200 => {
                match feed::store_jwks(core, &response.body) {
                    Ok(key_count) => return FetchOutcome::Stored(key_count),
                    Err(error) => context.state.emit(&Fact::KeysUnusable {
                        node: node.clone(),
                        why: error,
                    }),
                }
            }
            Ok(_) | Err(_) => {}
        }
    }
    let stale_body = stale_body.filter(|_| core.keys().is_empty());
    let key_count = stale_body.and_then(|body| feed::store_jwks(core, &body).ok());
    key_count.map_or(FetchOutcome::Failed, FetchOutcome::StoredStale)
}

async fn fetch_issuer(context: &FollowerContext, node: &str, timeout: Duration) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Metadata {
        issuer: String,
    }

    let url = build_url(node, "/.well-known/openid-configuration", &[]).ok()?;
    let response = context
        .http
        .get_public(url, JWKS_MAX_BYTES, timeout)
        .await
        .ok()?;
    let Metadata { issuer } = serde_json::from_slice(&response.body).ok()?;
    (response.status == 200 && !issuer.is_empty()).then_some(issuer)
}
