//! Probes for a better node while the stream is silent or does not keep the verifier fresh.
//!
//! The stream stays open during the search, because the node or this process may just have been
//! starved of CPU. A new stream would not help in that case, and every closed stream makes
//! confirmed revocations wait for a full lease.

use super::http::{HEADER_TIMEOUT_MAX, HEADER_TIMEOUT_MIN};
use super::url::build_url;
use super::{FollowerContext, random, timers};
use crate::clock::Reading;
use crate::feed::LIST_BODY_MAX_BYTES;
use crate::freshness::Lease;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;

/// The initial delay before probing, which lets a resumed process read its buffered data first. It
/// doubles after each round that finds no better node.
const PROBE_DELAY_MIN: Duration = Duration::from_millis(50);
const PROBE_DELAY_MAX: Duration = Duration::from_secs(4);
/// If a sleep overshoots by more than this, the process is starved of CPU.
const OVERSLEEP_MAX: Duration = Duration::from_millis(100);
/// A node counts as better if its data is this much newer than the verifier's. The current stream
/// then gets this long to recover. Both margins are needed because nodes catch up at different
/// times after an election.
const MARGIN: Duration = Duration::from_millis(250);

/// A node's reported freshness. It is used only to select a node, never to renew the lease.
#[derive(Deserialize)]
struct NodeFreshness {
    fresh: bool,
    staleness_ms: u64,
}

/// Probes until it finds a better node, and returns its address. The current node must be last in
/// `nodes`.
pub(super) async fn find_better_node(
    context: FollowerContext,
    nodes: Vec<Arc<str>>,
    position: Option<String>,
) -> Arc<str> {
    let mut delay = PROBE_DELAY_MIN;
    let mut header_timeout = HEADER_TIMEOUT_MIN;
    loop {
        // Even a CPU-starved process must eventually abandon a dead node.
        let is_overdue = delay == PROBE_DELAY_MAX;
        if sleep_is_on_time(&context, random::jitter(delay)).await || is_overdue {
            // The current address is also a candidate, because only the connection may be broken,
            // or it may be a load balancer. It is likely to hang, though, so skip it while the
            // lease is valid.
            let skip_current = nodes.len() > 1 && context.state.is_fresh();
            let candidates = &nodes[..nodes.len() - usize::from(skip_current)];
            if let Some(node) =
                probe_nodes(&context, candidates, position.as_deref(), header_timeout).await
            {
                let remaining = context.state.lease_remaining();
                let margin = remaining.map_or(MARGIN, |remaining| MARGIN.min(remaining / 2));
                if sleep_is_on_time(&context, margin).await || is_overdue {
                    return node.clone();
                }
            }
            if !skip_current {
                header_timeout = (header_timeout * 2).min(HEADER_TIMEOUT_MAX);
            }
        }
        delay = (delay * 2).min(PROBE_DELAY_MAX);
    }
}

/// Sleeps and returns whether it woke up on time. Waking late means that this process is
/// overloaded. The caller then postpones probing and reconnecting, which would add more load.
async fn sleep_is_on_time(context: &FollowerContext, delay: Duration) -> bool {
    let now = || Duration::from_micros(context.state.core.reading().boot_us);
    let deadline = now() + delay;
    timers::sleep(delay).await;
    now() <= deadline + OVERSLEEP_MAX
}

async fn probe_nodes<'a>(
    context: &FollowerContext,
    nodes: &'a [Arc<str>],
    position: Option<&str>,
    header_timeout: Duration,
) -> Option<&'a Arc<str>> {
    for node in nodes {
        let sent_at = context.state.core.reading();
        let freshness = fetch_freshness(context, node, position, header_timeout).await;
        if freshness.is_some_and(|freshness| is_fresher(context, &freshness, sent_at)) {
            return Some(node);
        }
    }
    None
}

/// Reads a node's freshness from a minimal page of the revocation list.
async fn fetch_freshness(
    context: &FollowerContext,
    node: &str,
    position: Option<&str>,
    header_timeout: Duration,
) -> Option<NodeFreshness> {
    let mut query = vec![("limit", "1")];
    query.extend(position.map(|position| ("after", position)));
    let url = build_url(node, "/v1/revocations", &query).ok()?;
    let response = context
        .http
        .get(url, LIST_BODY_MAX_BYTES, header_timeout)
        .await
        .ok()?;
    serde_json::from_slice(&response.body)
        .ok()
        .filter(|_| response.status == 200)
}

/// Returns whether the node's data is newer than the verifier's was at `sent_at`. The arrival time
/// isn't used, because an overloaded process reads both responses and heartbeats late.
fn is_fresher(context: &FollowerContext, node: &NodeFreshness, sent_at: Reading) -> bool {
    let age = Duration::from_millis(node.staleness_ms);
    let is_older = |lease: Lease| Duration::from_micros(lease.age_us(sent_at)) > age + MARGIN;
    node.fresh && context.state.core.lease().is_none_or(is_older)
}
