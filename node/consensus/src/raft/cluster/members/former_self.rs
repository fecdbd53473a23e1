//! A machine that was reinstalled or lost its disk joins as a new node. Its previous node is still
//! a member and would remain an unresponsive voter, so the leader removes it before admitting the
//! new node.

use crate::raft::cluster::membership_error::MembershipError;
use crate::raft::cluster::monitor::{MemberMonitor, REACHABLE_MS};
use crate::raft::peers::join::check_address;
use crate::raft::peers::local::Local;
use curfew_model::domain::{NodeId, NodeKeyHash, StoreUuid};
use curfew_platform::clock::wait::sleep;
use futures::future::join_all;
use std::time::Duration;

/// How long to wait for the old member to be considered unreachable. It may have stopped only
/// moments ago.
const SILENCE_WAIT_MS: u64 = 3 * REACHABLE_MS;
const LOOK_INTERVAL_MS: u64 = 100;

/// A joining node whose address and key have been verified.
pub(crate) struct ArrivingNode<'a> {
    pub(crate) peer: &'a str,
    pub(crate) key: NodeKeyHash,
    pub(crate) store_uuid: StoreUuid,
}

/// Returns the unreachable members whose address now belongs to the new node. Must be called on the
/// leader.
pub(crate) async fn former_selves(
    local: &Local,
    monitor: &MemberMonitor,
    new: &ArrivingNode<'_>,
) -> Result<Vec<NodeId>, MembershipError> {
    let Some(membership) = local.effective_membership() else {
        return Ok(Vec::new());
    };
    let others = membership
        .nodes()
        .filter(|(id, member)| **id != local.node_id() && member.store_uuid != new.store_uuid);
    let checks = others.map(|(id, member)| async move {
        // An unreachable member may be listed under a different hostname for the same address.
        let is_there = member.peer == new.peer
            || !monitor.answers(*id)
                && check_address(&local.tls, &member.peer, new.key)
                    .await
                    .is_ok();
        is_there.then_some(*id)
    });
    let former: Vec<_> = join_all(checks).await.into_iter().flatten().collect();
    for id in &former {
        if !falls_silent(monitor, *id).await {
            return Err(MembershipError::Refused(format!(
                "node {id} has the address {} too, and still answers: choose another address with --advertise, or stop node {id} and run \
                 `curfew cluster remove {id}`",
                new.peer
            )));
        }
    }
    Ok(former)
}

/// Waits until a member has been unreachable for a full second, or returns `false` on timeout. A
/// single check is not enough, because every member looks unreachable to a new leader.
async fn falls_silent(monitor: &MemberMonitor, id: NodeId) -> bool {
    let mut silent_ms = 0;
    for _ in 0..SILENCE_WAIT_MS / LOOK_INTERVAL_MS {
        sleep(Duration::from_millis(LOOK_INTERVAL_MS)).await;
        silent_ms = if monitor.answers(id) {
            0
        } else {
            silent_ms + LOOK_INTERVAL_MS
        };
        if silent_ms >= REACHABLE_MS {
            return true;
        }
    }
    false
}
