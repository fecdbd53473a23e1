//! Passes the leader's appends to openraft, and sends the responses in the same order.

use super::link::Link;
use crate::raft::engine::types::{
    TypeConfig, to_log_id, to_log_pos, to_raft_entry, to_raft_vote, to_store_vote,
};
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::wire::{AppendRequest, AppendResponse, FramedStream, WireError};
use curfew_model::codec::PROGRESS_LEVEL;
use futures::{StreamExt as _, stream};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tokio::sync::mpsc;

/// Below this much free space, a node rejects entries, because a failed write crashes the process
/// and votes need space too. Heartbeats continue on their own connection.
const FREE_BYTES_MIN: u64 = 4 << 20;
/// The maximum number of decoded appends queued for openraft.
const QUEUED_MAX: usize = 8;

/// Serves one connection until it closes. `protocol` is the newest one that both sides support.
pub(crate) async fn serve(
    local: &LocalNode,
    frames: FramedStream,
    protocol: u32,
) -> Result<(), WireError> {
    let raft = local.raft().ok_or(WireError::Closed)?;
    let mut link = Link::new(frames, protocol);
    let (requests, mut requests_rx) = mpsc::channel(QUEUED_MAX);
    let results = raft.stream_append(stream::poll_fn(move |context| {
        requests_rx.poll_recv(context)
    }));
    let mut results = std::pin::pin!(results);
    loop {
        let forward_request = async {
            let slot = requests.reserve().await.map_err(|_| WireError::Closed)?;
            slot.send(validate_append(local, link.receive(None).await?)?);
            Ok::<_, WireError>(())
        };
        tokio::select! {
            biased;
            result = results.next() => match result {
                Some(Ok(result)) => link.send(&to_response(result, protocol)).await?,
                _ => return Ok(()),
            },
            result = forward_request => result?,
        }
    }
}

fn validate_append(
    local: &LocalNode,
    append: AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, WireError> {
    let id = local.node_id();
    let reject = |reason: String| {
        local.report_stall(id, reason.clone());
        WireError::Rejected(reason)
    };
    if !append.entries.is_empty() {
        if local.store.health.free_space() < FREE_BYTES_MIN {
            return Err(reject(format!(
                "node {id} has no disk space for log entries; free some space on that node"
            )));
        }
        local.stalls.clear(id);
    }
    let entries: Result<_, _> = append.entries.into_iter().map(to_raft_entry).collect();
    Ok(AppendEntriesRequest {
        vote: to_raft_vote(append.vote),
        prev_log_id: append.prev.map(to_log_id),
        entries: entries
            .map_err(|error| reject(format!("node {id} cannot decode a log entry: {error}")))?,
        leader_commit: append.committed.map(to_log_id),
    })
}

fn to_response(result: AppendResult<TypeConfig>, protocol: u32) -> AppendResponse {
    match result {
        Ok(last) => AppendResponse::Success(last.as_ref().map(to_log_pos)),
        Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(to_store_vote(&vote)),
        Err(AppendError::Conflict { log_id, hint }) => match hint {
            Some(hint) if protocol >= PROGRESS_LEVEL => AppendResponse::ConflictWithHint((
                to_log_pos(&log_id),
                hint.log_ids.iter().map(to_log_pos).collect(),
            )),
            _ => AppendResponse::Conflict(to_log_pos(&log_id)),
        },
    }
}
