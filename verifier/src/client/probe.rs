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

/// The pause before the nodes are asked. In it, a process that was paused reads what has arrived.
/// It doubles with every round in which no node was better.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The longest pause between two rounds.
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// How late a wait may end in a process that has enough processor time.
const LATE_MAX: Duration = Duration::from_millis(100);
/// How far ahead of the verifier a node must be to count as better, and how long the stream then
/// has to recover. The margin is needed because nodes become fresh at different times after an
/// election.
const MARGIN: Duration = Duration::from_millis(250);

/// What a node says about its own freshness. It decides only which node is followed, and renews no
/// lease.
#[derive(Deserialize)]
struct NodeFreshness {
    fresh: bool,
    staleness_ms: u64,
}

/// Returns the address of a better node, as soon as there is one. `nodes` ends with the address that
/// is followed.
pub(super) async fn better_node(
    shared: Shared,
    nodes: Vec<Arc<str>>,
    position: Option<String>,
) -> Arc<str> {
    let (mut pause, mut head) = (PAUSE_MIN, HEAD_MIN);
    loop {
        // A process that lacks processor time must still leave a dead node in the end.
        let is_overdue = pause == PAUSE_MAX;
        if wakes_in_time(&shared, chance::about(pause)).await || is_overdue {
            // The followed address counts too: only the connection may be broken, or a load balancer
            // may have other nodes. But it probably hangs, so it is spared while there is a lease to
            // save.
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

/// Waits, and returns whether the wait has ended in time. If not, this process is the slow one, and
/// more requests or a new stream would only make it slower.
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

/// Requests the shortest page of the list, for its pulse.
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

/// Whether the node knew more than the verifier knows now. Both ages count at the moment of the
/// request: if this process is slow, the response is as late as the heartbeats are.
fn is_better(shared: &Shared, node: &NodeFreshness, asked: Reading) -> bool {
    let age = Duration::from_millis(node.staleness_ms);
    let is_older = |lease: Lease| Duration::from_micros(lease.age_us(asked)) > age + MARGIN;
    node.fresh && shared.common.core.lease().is_none_or(is_older)
}
