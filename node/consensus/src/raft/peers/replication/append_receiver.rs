//! Passes the leader's appends to openraft, and sends the responses in the same order.
//!
//! After each commit, the leader sends an append without entries. No request waits for its response,
//! so on a busy connection, that response shares a packet with the next one.

use super::link::Link;
use crate::raft::engine::types::{
    TypeConfig, to_log_id, to_log_pos, to_raft_entry, to_raft_vote, to_store_vote,
};
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::wire::{AppendRequest, AppendResponse, FramedStream, WireError};
use curfew_platform::clock::wait::ticker;
use curfew_store::LogPos;
use futures::{StreamExt as _, stream};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use std::time::Duration;
use tokio::sync::mpsc;

/// Below this much free space, a node rejects entries, because a failed write crashes the process
/// and votes need space too. Heartbeats continue on their own connection.
const FREE_BYTES_MIN: u64 = 4 << 20;
/// The maximum number of decoded appends queued for openraft.
const QUEUED_MAX: usize = 8;
/// How long a response that acknowledges no new entries may wait for the next one.
const HOLD_MAX: Duration = Duration::from_millis(20);

/// Serves one connection until it closes.
pub(crate) async fn serve(local: &LocalNode, frames: FramedStream) -> Result<(), WireError> {
    let raft = local.raft().ok_or(WireError::Closed)?;
    let mut link = Link::new(frames);
    let (requests, mut requests_rx) = mpsc::channel(QUEUED_MAX);
    let results = raft.stream_append(stream::poll_fn(move |context| {
        requests_rx.poll_recv(context)
    }));
    let mut results = std::pin::pin!(results);
    let mut responses = Responses::default();
    let mut hold_timer = ticker(HOLD_MAX);
    loop {
        let forward_request = async {
            let slot = requests.reserve().await.map_err(|_| WireError::Closed)?;
            let append = validate_append(local, link.receive(None).await?)?;
            let has_entries = !append.entries.is_empty();
            slot.send(append);
            Ok::<_, WireError>(has_entries)
        };
        let is_due = tokio::select! {
            biased;
            result = results.next() => match result {
                Some(Ok(result)) => responses.push(to_response(result)),
                _ => return Ok(()),
            },
            () = hold_timer.next(), if !responses.unsent.is_empty() => true,
            has_entries = forward_request => {
                responses.carries_entries |= has_entries?;
                false
            }
        };
        if is_due {
            link.send_all(responses.unsent.drain(..)).await?;
        }
    }
}

/// Decides when a connection's responses are sent.
#[derive(Default)]
struct Responses {
    /// Heartbeats have their own connection, and reads wait for their responses.
    carries_entries: bool,
    last_acknowledged: Option<LogPos>,
    unsent: Vec<AppendResponse>,
}

impl Responses {
    /// Adds a response, and returns whether it must be sent now.
    fn push(&mut self, response: AppendResponse) -> bool {
        let is_repeat = match response {
            AppendResponse::Success(last) => {
                std::mem::replace(&mut self.last_acknowledged, last) == last
            }
            _ => false,
        };
        self.unsent.push(response);
        !(is_repeat && self.carries_entries)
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

fn to_response(result: AppendResult<TypeConfig>) -> AppendResponse {
    match result {
        Ok(last) => AppendResponse::Success(last.as_ref().map(to_log_pos)),
        Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(to_store_vote(&vote)),
        Err(AppendError::Conflict { log_id, hint }) => match hint {
            Some(hint) => AppendResponse::ConflictWithHint((
                to_log_pos(&log_id),
                hint.log_ids.iter().map(to_log_pos).collect(),
            )),
            None => AppendResponse::Conflict(to_log_pos(&log_id)),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_repeated_acknowledgment_of_entries_is_held() {
        let pos = |index| LogPos { term: 1, index };
        let success = |index| AppendResponse::Success(Some(pos(index)));
        for carries_entries in [false, true] {
            let mut responses = Responses {
                carries_entries,
                ..Responses::default()
            };
            let sequence = [
                success(7),
                success(7),
                success(8),
                AppendResponse::Conflict(pos(8)),
            ];
            let is_due = sequence.map(|response| responses.push(response));
            assert_eq!(is_due, [true, !carries_entries, true, true]);
        }
    }
}
