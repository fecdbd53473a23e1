//! Compares this node's state with the voters' states. Each node, including the leader, collects
//! the digests itself, so no single node can disable another.

use super::local_node::LocalNode;
use super::rpc::PeerCalls;
use super::wire::{DigestRequest, PeerRequest, PeerResponse};
use crate::machine;
use crate::raft::engine::dispute::{Digests, list_nodes, majority_digest};
use crate::raft::engine::state_machine::AppliedIndex;
use curfew_platform::clock::wait::{Deadline, sleep, timeout};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use std::sync::Arc;
use std::time::Duration;

/// The time between comparisons while this node's state is confirmed.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time between comparisons while the state is unconfirmed or disputed.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a voter waits to apply the requested entry before it abstains.
const APPLY_TIMEOUT: Duration = Duration::from_millis(400);
const REQUEST_TIMEOUT_MS: u64 = 1_000;
/// How long an unconfirmed leader waits for the voters before it sends a snapshot. It can't wait
/// indefinitely, because the only other running voter may be the one that needs the snapshot.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs until this node stops.
pub(crate) async fn run(local: Arc<LocalNode>, calls: Arc<PeerCalls>) {
    let mut due = Deadline::after(INTERVAL);
    while local.running_raft().is_some() {
        if due.has_passed() || local.dispute.is_open() || !local.dispute.was_confirmed() {
            due = Deadline::after(INTERVAL);
            compare(&local, &calls).await;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Persists the dispute whenever it changes. Otherwise, a disputed node that restarts while the
/// disagreeing nodes are down would copy its state to backups and other members.
pub(crate) async fn save_disputes(local: Arc<LocalNode>) {
    loop {
        local.dispute.changed.notified().await;
        let mismatches = local.dispute.mismatches().clone();
        let file = local.store.history.clone();
        let save = move || file.update(|history| history.disputed_by = mismatches);
        if let Ok(Err(error)) = machine::spawn_blocking(save).await {
            let message = "the dispute could not be saved; don't restart this node";
            local.warn_throttled("", &error.to_string(), message);
            sleep(INTERVAL).await;
            local.dispute.changed.notify_one();
        }
    }
}

/// Gives the voters a chance to dispute this node's state before another node receives a copy.
pub(crate) async fn compare_before_copying(local: &LocalNode, calls: &PeerCalls) {
    let deadline = Deadline::after(CONFIRMATION_TIMEOUT);
    compare(local, calls).await;
    while !local.dispute.was_confirmed() && !local.is_data_suspect() && !deadline.has_passed() {
        sleep(RETRY_INTERVAL).await;
    }
}

/// Asks the voters for their digests at this node's last applied entry, and acts on the result.
pub(crate) async fn compare(local: &LocalNode, calls: &PeerCalls) {
    let Some(membership) = local.effective_membership() else {
        return;
    };
    let Some((index, local_digest)) = local.consistency.latest_digest() else {
        return;
    };
    let voters = membership.membership().get_joint_config();
    let request = DigestRequest {
        index,
        membership_index: membership.log_id().map(|id| id.index),
    };
    let request_digest = async |id| {
        let request = PeerRequest::Digest(request);
        (id, calls.request(id, request, REQUEST_TIMEOUT_MS).await)
    };
    let mut pending: FuturesUnordered<_> = local
        .other_voters()
        .into_iter()
        .map(request_digest)
        .collect();
    let mut digests = Digests::from([(local.node_id(), local_digest)]);
    while majority_digest(voters, &digests).is_none()
        && let Some((id, response)) = pending.next().await
    {
        if let Ok(PeerResponse::Digest(Some(digest))) = response {
            digests.insert(id, digest);
        }
    }
    match majority_digest(voters, &digests) {
        Some(majority) if majority == local_digest => local.dispute.confirm(index, local.leader()),
        Some(majority) => {
            digests.retain(|_, digest| *digest == majority);
            local
                .consistency
                .report_divergence(index, &list_nodes(digests.keys()));
        }
        None => {
            for (id, digest) in digests {
                local.dispute.record(id, index, digest == local_digest);
            }
        }
    }
}

/// Returns this node's digest at the requested index, or abstains.
pub(crate) async fn respond(
    local: &LocalNode,
    applied: &AppliedIndex,
    request: DigestRequest,
) -> PeerResponse {
    let _ = timeout(APPLY_TIMEOUT, applied.wait_for(request.index)).await;
    // With an outdated membership, the sender could mistake a minority for a majority.
    let is_current = local.committed_membership().is_some_and(|membership| {
        membership.log_id().map(|id| id.index) <= request.membership_index
    });
    let digest = local.consistency.digest_at(request.index);
    PeerResponse::Digest(digest.filter(|_| is_current))
}
