//! The handshake step that keeps a copy from displacing its original while that is alive (G1). A
//! copy is a cloned data directory, or a cluster that was restored without `--replace`.

use crate::machine;
use crate::raft::peers::holders::Claim;
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::wire::{FramedStream, HandshakeResult, Hello};
use curfew_model::domain::{ClusterId, Fence};

/// How long after its first start a restored node stops if it meets its original. Later, it may
/// have revocations of its own, so both clusters keep running and report each other.
const NEW_RESTORE_MS: u64 = 60_000;

/// Returns the rejection for a peer whose identity another process holds.
pub(super) fn check_identity_is_free(
    local: &LocalNode,
    peer: &Hello,
    frames: &FramedStream,
) -> Option<HandshakeResult> {
    let id = peer.node_id;
    let process = peer.process().filter(|process| *process != local.process)?;
    if local.member(id)?.store_uuid != peer.store_uuid {
        return None;
    }
    let now = local.clock.boot();
    let claim = if id == local.node_id() {
        Claim::Copied
    } else {
        local.holders.check_claim(id, process, now)
    };
    match claim {
        Claim::Uncontested => None,
        Claim::Contested => Some(HandshakeResult::Rejected(format!(
            "another process ran as node {id} a moment ago, and may still be alive"
        ))),
        Claim::Copied => {
            let address = frames.get_ref().get_ref().0.peer_addr();
            let host = address.map_or_else(
                |_| "another machine".to_owned(),
                |address| address.ip().to_string(),
            );
            let reason =
                format!("a copy of node {id} was started on {host} while the original was running");
            local.holders.record_refused_copy(reason.clone(), now);
            Some(HandshakeResult::Copied(reason))
        }
    }
}

/// Returns the rejection for a member of the `original` cluster if that must not be fenced, because
/// it was found serving and no operator chose to replace it. Stops this node if it was only just
/// restored.
pub(super) async fn yield_to_original(
    local: &LocalNode,
    original: ClusterId,
    is_serving: bool,
) -> Option<HandshakeResult> {
    let history = local.store.history.read();
    if !local.replaces(original)
        || history.replaces.contains(&original)
        || local.consistency.stop_reason().is_some()
    {
        return None;
    }
    if !history.yields_to.contains(&original) {
        if !is_serving {
            return None;
        }
        // Its members don't serve while they restart, and must not be fenced then either.
        let file = local.store.history.clone();
        let save = move || file.update(|history| history.yields_to.push(original));
        if let Ok(Err(error)) = machine::spawn_blocking(save).await {
            local.warn_throttled(
                "",
                &error.to_string(),
                "the node cannot record that the old cluster is still serving",
            );
        }
    }
    let uptime_ms = local.clock.boot().ms_since(local.started_at);
    if history.starts.count <= 1 && uptime_ms < NEW_RESTORE_MS && local.members().len() == 1 {
        local.consistency.fence(Fence::Copied);
    }
    Some(HandshakeResult::Rejected(format!(
        "node {} belongs to a restored copy of cluster {original}, which is still running",
        local.node_id()
    )))
}
