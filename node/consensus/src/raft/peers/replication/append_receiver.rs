//! Passes the leader's appends to openraft, and sends the responses in the same order.

use super::link::Link;
use crate::raft::engine::types::{Engine, from_entry, from_vote, log_id, pos, to_vote};
use crate::raft::peers::local::Local;
use crate::raft::peers::wire::{Append, Appended, Frames, WireError};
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
pub(crate) async fn serve(local: &Local, frames: Frames, protocol: u32) -> Result<(), WireError> {
    let raft = local.raft().ok_or(WireError::Closed)?;
    let mut link = Link::new(frames, protocol);
    let (requests, mut queued) = mpsc::channel(QUEUED_MAX);
    let results = raft.stream_append(stream::poll_fn(move |context| queued.poll_recv(context)));
    let mut results = std::pin::pin!(results);
    loop {
        let forward_request = async {
            let slot = requests.reserve().await.map_err(|_| WireError::Closed)?;
            slot.send(accept(local, link.receive(None).await?)?);
            Ok::<_, WireError>(())
        };
        tokio::select! {
            biased;
            result = results.next() => match result {
                Some(Ok(result)) => link.send(&to_response(result, protocol)).await?,
                _ => return Ok(()),
            },
            forwarded = forward_request => forwarded?,
        }
    }
}

fn accept(local: &Local, append: Append) -> Result<AppendEntriesRequest<Engine>, WireError> {
    let id = local.node_id();
    let reject = |reason: String| {
        local.report_stall(id, reason.clone());
        WireError::Refused(reason)
    };
    if !append.entries.is_empty() {
        if local.store.health.free_space() < FREE_BYTES_MIN {
            return Err(reject(format!(
                "node {id} has no disk space for log entries; free some space on that node"
            )));
        }
        local.stalls.clear(id);
    }
    let entries: Result<_, _> = append.entries.into_iter().map(from_entry).collect();
    Ok(AppendEntriesRequest {
        vote: from_vote(append.vote),
        prev_log_id: append.prev.map(log_id),
        entries: entries
            .map_err(|error| reject(format!("node {id} cannot decode a log entry: {error}")))?,
        leader_commit: append.committed.map(log_id),
    })
}

fn to_response(result: AppendResult<Engine>, protocol: u32) -> Appended {
    match result {
        Ok(last) => Appended::Upto(last.as_ref().map(pos)),
        Err(AppendError::HigherVote(vote)) => Appended::HigherVote(to_vote(&vote)),
        Err(AppendError::Conflict { log_id, hint }) => match hint {
            Some(hint) if protocol >= PROGRESS_LEVEL => {
                Appended::ConflictWithHint((pos(&log_id), hint.log_ids.iter().map(pos).collect()))
            }
            _ => Appended::Conflict(pos(&log_id)),
        },
    }
}
