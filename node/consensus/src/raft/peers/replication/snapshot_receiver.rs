//! Receives a snapshot and installs it if there is enough disk space.

use super::link::{Link, backoff_ms};
use super::snapshot_sender::STALL_TIMEOUT_MS;
use crate::machine;
use crate::raft::engine::types::{snapshot_meta, to_raft_vote, to_store_vote};
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::wire::{
    FramedStream, SnapshotChunk, SnapshotOffer, SnapshotResponse, WireError,
};
use curfew_store::{SnapshotFile, StoreError, Vote};
use openraft::Snapshot;
use std::fmt::Display;

/// Serves one transfer.
pub(crate) async fn serve(local: &LocalNode, frames: FramedStream) -> Result<(), WireError> {
    let id = local.node_id();
    let mut link = Link::new(frames);
    let offer: SnapshotOffer = link.receive(Some(STALL_TIMEOUT_MS)).await?;
    let transfer = async {
        let file = download(local, &mut link, &offer).await?;
        link.keep_alive(install(local, offer.vote, file)).await
    };
    let response = match transfer.await {
        Ok(vote) => {
            local.stalls.clear(id);
            SnapshotResponse::Installed(vote)
        }
        Err(WireError::Rejected(cause)) => {
            let reason = format!("node {id} cannot store the leader's snapshot: {cause}");
            local.report_stall(id, reason.clone());
            SnapshotResponse::Failed(reason)
        }
        // The leader reports failed connections, because it knows whether it caused them.
        Err(error) => return Err(error),
    };
    link.send(&response).await?;
    // Closing with unread chunks would reset the connection, and the sender could miss the reason.
    let stall_ms = Some(STALL_TIMEOUT_MS);
    while link.receive::<SnapshotChunk>(stall_ms).await.is_ok() {}
    Ok(())
}

async fn download(
    local: &LocalNode,
    link: &mut Link,
    offer: &SnapshotOffer,
) -> Result<SnapshotFile, WireError> {
    let index = offer.meta.last.map_or(0, |last| last.index);
    // The leader repeats its offer if it missed the result, and a second copy may not fit.
    if let Some(installed) = local.store.snapshots.newest()
        && installed.meta().last == offer.meta.last
        && local.consistency.last_applied() >= index
    {
        return Ok(installed);
    }
    check_space(local, offer, 0)?;
    let draft = local.store.snapshots.receive(&index.to_string());
    let mut draft = draft.map_err(rejection)?;
    // The sender decides when to retry. This timeout only removes the draft if the sender vanishes.
    let stall_ms = backoff_ms(STALL_TIMEOUT_MS, u32::MAX);
    loop {
        link.queue(&SnapshotResponse::Continue)?;
        let SnapshotChunk {
            offset,
            bytes,
            is_last,
        } = link.receive(Some(stall_ms)).await?;
        // Other files may have grown since the last check.
        check_space(local, offer, offset)?;
        local.stalls.clear(local.node_id());
        draft = run_blocking(link, move || draft.write_at(offset, &bytes).map(|()| draft)).await?;
        if is_last {
            return run_blocking(link, move || draft.finish()).await;
        }
    }
}

async fn install(local: &LocalNode, vote: Vote, file: SnapshotFile) -> Result<Vote, WireError> {
    let raft = local.raft().ok_or(WireError::Closed)?;
    let snapshot = Snapshot {
        meta: snapshot_meta(file.meta()).map_err(rejection)?,
        snapshot: file,
    };
    let response = raft
        .install_full_snapshot(to_raft_vote(vote), snapshot)
        .await;
    Ok(to_store_vote(&response.map_err(rejection)?.vote))
}

/// An installation can't be undone, so running out of space during it would crash the node.
fn check_space(
    local: &LocalNode,
    offer: &SnapshotOffer,
    received_bytes: u64,
) -> Result<(), WireError> {
    let snapshots = &local.store.snapshots;
    match snapshots.space_shortfall(offer.bytes, received_bytes) {
        0 => Ok(()),
        missing => Err(rejection(format_args!(
            "it needs {} MiB more disk space, and will continue automatically once you free that much",
            missing.div_ceil(1 << 20)
        ))),
    }
}

async fn run_blocking<T: Send + 'static>(
    link: &mut Link,
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, WireError> {
    let result = link.keep_alive(machine::spawn_blocking(work)).await;
    result.map_err(rejection)?.map_err(rejection)
}

fn rejection(cause: impl Display) -> WireError {
    WireError::Rejected(cause.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::peers::handshake::dial_member;
    use crate::raft::peers::wire::ConnectionKind;
    use crate::raft::testing::{NodeOptions, TestNode, wait_for};
    use openraft::async_runtime::WatchReceiver as _;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn repeated_offer_needs_no_disk_space() {
        let leader = TestNode::start_single(NodeOptions::new(1)).await;
        let member = TestNode::start_joining(NodeOptions::new(2), &leader).await;
        leader.add_learner(&member).await;
        let index = leader.cluster.last_applied();
        wait_for("the member catches up", || {
            member.cluster.last_applied() >= index
        })
        .await;
        member.cluster.snapshot().await.unwrap();
        let installed = member.cluster.local().store.snapshots.newest().unwrap();

        let local = leader.cluster.local();
        let vote = to_store_vote(&local.raft().unwrap().metrics().borrow_watched().vote);
        let address = local.member(2).unwrap().peer;
        for is_repeated in [true, false] {
            let mut meta = installed.meta().clone();
            meta.last.as_mut().unwrap().index += u64::from(!is_repeated);
            let frames = dial_member(local, 2, &address, ConnectionKind::Snapshot).await;
            let mut link = Link::new(frames.unwrap());
            link.queue(&SnapshotOffer {
                vote,
                meta,
                bytes: 1 << 60,
            })
            .unwrap();
            let response = link.receive(None).await.unwrap();
            assert_eq!(
                matches!(response, SnapshotResponse::Installed(_)),
                is_repeated
            );
        }
    }
}
