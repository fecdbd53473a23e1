//! A machine that was reinstalled or lost its disk joins as a new node. Its previous node is still
//! a member and would remain an unresponsive voter, so the leader removes it before admitting the
//! new node.

use crate::raft::cluster::membership_error::MembershipError;
use crate::raft::cluster::monitor::{MemberMonitor, UNREACHABLE_AFTER_MS};
use crate::raft::peers::join::check_address;
use crate::raft::peers::local_node::LocalNode;
use curfew_model::domain::{NodeId, NodeKeyHash, StoreUuid};
use curfew_platform::clock::wait::sleep;
use futures::future::join_all;
use std::time::Duration;

/// How long to wait for the old member to be considered unreachable. It may have stopped only
/// moments ago.
const UNREACHABLE_WAIT_MS: u64 = 3 * UNREACHABLE_AFTER_MS;
const POLL_INTERVAL_MS: u64 = 100;

/// A joining node whose address and key have been verified.
pub(crate) struct JoiningNode<'a> {
    pub(crate) peer: &'a str,
    pub(crate) key: NodeKeyHash,
    pub(crate) store_uuid: StoreUuid,
}

/// Returns the unreachable members whose address now belongs to the new node. Must be called on the
/// leader.
pub(crate) async fn find_replaced_members(
    local: &LocalNode,
    monitor: &MemberMonitor,
    new_node: &JoiningNode<'_>,
) -> Result<Vec<NodeId>, MembershipError> {
    let Some(membership) = local.effective_membership() else {
        return Ok(Vec::new());
    };
    let others = membership
        .nodes()
        .filter(|(id, member)| **id != local.node_id() && member.store_uuid != new_node.store_uuid);
    let checks = others.map(|(id, member)| async move {
        // An unreachable member may be listed under a different hostname for the same address.
        let has_same_address = member.peer == new_node.peer
            || !monitor.is_reachable(*id)
                && check_address(&local.tls, &member.peer, new_node.key)
                    .await
                    .is_ok();
        has_same_address.then_some(*id)
    });
    let replaced: Vec<_> = join_all(checks).await.into_iter().flatten().collect();
    for id in &replaced {
        if !wait_until_unreachable(monitor, *id).await {
            return Err(MembershipError::Rejected(format!(
                "node {id} has the address {} too, and still answers: choose another address with --advertise, or stop node {id} and run \
                 `curfew cluster remove {id}`",
                new_node.peer
            )));
        }
    }
    Ok(replaced)
}

/// Waits until a member has been unreachable for a full second, or returns `false` on timeout. A
/// single check is not enough, because every member looks unreachable to a new leader.
async fn wait_until_unreachable(monitor: &MemberMonitor, id: NodeId) -> bool {
    let mut unreachable_ms = 0;
    for _ in 0..UNREACHABLE_WAIT_MS / POLL_INTERVAL_MS {
        sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
        unreachable_ms = if monitor.is_reachable(id) {
            0
        } else {
            unreachable_ms + POLL_INTERVAL_MS
        };
        if unreachable_ms >= UNREACHABLE_AFTER_MS {
            return true;
        }
    }
    false
}
