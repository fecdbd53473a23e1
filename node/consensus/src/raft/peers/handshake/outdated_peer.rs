//! Tells the operators on both sides what to do about a peer whose protocol is too old.
//!
//! An old node logs the reason for a rejection only if it arrives at the end of a handshake. The
//! responder therefore accepts the peer's version until both sides are authenticated, and then
//! rejects the peer.

use crate::raft::engine::level_gate::{PREVIOUS_RELEASE, upgrade_advice};
use crate::raft::peers::local_node::{LocalNode, RELEASE};
use crate::raft::peers::wire::{
    DiskReport, FramedStream, HandshakeResult, Hello, OLDEST_PROTOCOL, WireError, receive, send,
};

/// The first version whose handshake has the same steps as today's.
const SAME_HANDSHAKE_SINCE: u32 = 14;

/// Describes the problem and its remedy if the peer's protocol is too old for any cluster.
pub(super) fn describe(local: &Hello, peer: &Hello) -> Option<String> {
    (peer.protocol < OLDEST_PROTOCOL).then(|| {
        format!(
            "node {} runs a release before {PREVIOUS_RELEASE}, which can't work with node {} on {RELEASE}: {}",
            peer.node_id,
            local.node_id,
            upgrade_advice()
        )
    })
}

/// Whether the peer is too old, but able to receive the reason from [`reject`].
pub(super) fn can_be_told(peer: &Hello) -> bool {
    (SAME_HANDSHAKE_SINCE..OLDEST_PROTOCOL).contains(&peer.protocol)
}

/// Ends the handshake with an authenticated peer, without recording anything about it.
pub(super) async fn reject(
    local: &LocalNode,
    frames: &mut FramedStream,
    reason: String,
) -> Result<(), WireError> {
    let report = DiskReport {
        sender_disk: local.disk_state(),
        receiver_disk: None,
        is_serving: false,
    };
    send(frames, &report).await?;
    receive::<DiskReport>(frames).await?;
    send(frames, &HandshakeResult::Rejected(reason)).await
}
