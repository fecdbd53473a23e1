//! Probes for a better node while the stream is silent or does not keep the verifier fresh.
//!
//! The stream stays open during the search, because the node or this process may just have been
//! starved of CPU. A new stream would not help in that case, and every closed stream makes
//! confirmed revocations wait for a full lease.

use super::http::{HEAD_MAX, HEAD_MIN};
use super::url::url;
use super::{Shared, chance, wait};
use crate::clock::Reading;
use crate::feed::LIST_BODY_MAX_BYTES;
use crate::freshness::Lease;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;

/// The initial delay before probing, which lets a resumed process read its buffered data first. It
/// doubles after each round that finds no better node.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// If a sleep overshoots by more than this, the process is starved of CPU.
const LATE_MAX: Duration = Duration::from_millis(100);
/// How far ahead of the verifier a node must be to count as better, and how long the stream then
/// has to recover. The margin is needed because nodes become fresh at different times after an
/// election.
const MARGIN: Duration = Duration::from_millis(250);

/// A node's reported freshness. It is used only to select a node, never to renew the lease.
#[derive(Deserialize)]
struct NodeFreshness {
    fresh: bool,
    staleness_ms: u64,
}

/// Probes until it finds a better node, and returns its address. The current node must be last in
/// `nodes`.
pub(super) async fn better_node(
    shared: Shared,
    nodes: Vec<Arc<str>>,
    position: Option<String>,
) -> Arc<str> {
    let (mut pause, mut head) = (PAUSE_MIN, HEAD_MIN);
    loop {
        // Even a CPU-starved process must eventually abandon a dead node.
        let is_overdue = pause == PAUSE_MAX;
        if wakes_in_time(&shared, chance::about(pause)).await || is_overdue {
            // The current address is also a candidate, because only the connection may be broken,
            // or it may be a load balancer. It is likely to hang, though, so skip it while the
            // lease is valid.
            let spares_own = nodes.len() > 1 && shared.common.is_fresh();
            let asked = &nodes[..nodes.len() - usize::from(spares_own)];
            if let Some(node) = first_better(&shared, asked, position.as_deref(), head).await {
                let left = shared.common.lease_left();
                let margin = left.map_or(MARGIN, |left| MARGIN.min(left / 2));
                if wakes_in_time(&shared, margin).await || is_overdue {
                    return node.clone();
                }
            }
            if !spares_own {
                head = (head * 2).min(HEAD_MAX);
            }
        }
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Sleeps and returns whether it woke up on time. If not, this process is overloaded, and more
/// requests or a new stream would only make it slower.
async fn wakes_in_time(shared: &Shared, pause: Duration) -> bool {
    let now = || Duration::from_micros(shared.common.core.reading().boot_us);
    let due = now() + pause;
    wait::sleep(pause).await;
    now() <= due + LATE_MAX
}

async fn first_better<'a>(
    shared: &Shared,
    nodes: &'a [Arc<str>],
    position: Option<&str>,
    head: Duration,
) -> Option<&'a Arc<str>> {
    for node in nodes {
        let asked = shared.common.core.reading();
        let freshness = ask(shared, node, position, head).await;
        if freshness.is_some_and(|freshness| is_better(shared, &freshness, asked)) {
            return Some(node);
        }
    }
    None
}

/// Reads a node's freshness from a minimal page of the revocation list.
async fn ask(
    shared: &Shared,
    node: &str,
    position: Option<&str>,
    head: Duration,
) -> Option<NodeFreshness> {
    let mut query = vec![("limit", "1")];
    query.extend(position.map(|position| ("after", position)));
    let url = url(node, "/v1/revocations", &query).ok()?;
    let answer = shared.http.get(url, LIST_BODY_MAX_BYTES, head).await.ok()?;
    serde_json::from_slice(&answer.body)
        .ok()
        .filter(|_| answer.status == 200)
}

/// Returns whether the node is fresher than the verifier. They are compared at the time of the
/// request, because a slow process receives the response as late as its heartbeats.
fn is_better(shared: &Shared, node: &NodeFreshness, asked: Reading) -> bool {
    let age = Duration::from_millis(node.staleness_ms);
    let is_older = |lease: Lease| Duration::from_micros(lease.age_us(asked)) > age + MARGIN;
    node.fresh && shared.common.core.lease().is_none_or(is_older)
}
