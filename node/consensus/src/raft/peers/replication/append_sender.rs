//! Sends log entries or heartbeats to one member, pipelined on a dedicated connection.
//!
//! openraft treats every response as proof that the member still follows this leader. Each response
//! must therefore come from the member, and belong to a request of the same stream (G2, G3).

use super::link::{Link, backoff_ms};
use crate::raft::engine::types::{
    BATCH_BYTES_MAX, TypeConfig, to_log_id, to_log_pos, to_raft_vote, to_store_entry, to_store_vote,
};
use crate::raft::peers::handshake::dial_member;
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::wire::{AppendRequest, AppendResponse, ConnectionKind, WireError};
use curfew_model::domain::NodeId;
use curfew_store::LogPos;
use futures::{Stream, StreamExt as _, stream};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, ConflictHint};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The maximum number of appends in flight on one connection.
const PIPELINE_MAX: usize = 64;
/// No additional append is sent while this many bytes of entries are in flight.
const PIPELINE_BYTES_MAX: usize = 4 * BATCH_BYTES_MAX;
/// How long a transfer of entries may make no progress on a LAN.
const ENTRIES_STALL_MS: u64 = 2_000;
/// openraft sends one heartbeat at a time, so a dead heartbeat connection must be replaced quickly.
const HEARTBEAT_STALL_MS: u64 = 450;

/// Holds the connection across append streams. openraft uses separate senders for entries and
/// heartbeats.
pub(crate) struct AppendSender {
    local: Arc<LocalNode>,
    target: NodeId,
    link: Option<Link>,
    carries_entries: bool,
    /// How many connections have timed out since the member last responded to every request.
    timeouts: u32,
}

impl AppendSender {
    pub(crate) fn new(local: Arc<LocalNode>, target: NodeId) -> Self {
        Self {
            local,
            target,
            link: None,
            carries_entries: false,
            timeouts: 0,
        }
    }

    /// Sends the requests and yields their responses in order. Ends after an error or a rejection.
    pub(crate) fn stream(
        &mut self,
        address: String,
        requests: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
    ) -> impl Stream<Item = Result<AppendResult<TypeConfig>, WireError>> {
        let pipeline = Pipeline {
            sender: self,
            address,
            requests: requests.fuse(),
            in_flight: VecDeque::new(),
        };
        stream::unfold(Some(pipeline), |pipeline| async {
            let mut pipeline = pipeline?;
            let response = pipeline.next_response().await.transpose()?;
            if matches!(response, Ok(Ok(_))) {
                return Some((response, Some(pipeline)));
            }
            pipeline.sender.disconnect(response.as_ref().err());
            Some((response, None))
        })
    }

    async fn connect(&mut self, address: &str) -> Result<&mut Link, WireError> {
        if self.link.is_none() {
            let kind = ConnectionKind::Appends;
            let frames = match self.local.spare_connections.take(self.target) {
                Some(spare) => spare,
                None => dial_member(&self.local, self.target, address, kind).await?,
            };
            self.link = Some(Link::new(frames));
        }
        self.link.as_mut().ok_or(WireError::Closed)
    }

    fn disconnect(&mut self, error: Option<&WireError>) {
        self.link = None;
        let Some(error @ WireError::Stalled(_)) = error else {
            return;
        };
        self.timeouts = self.timeouts.saturating_add(1);
        // A single timeout usually means that the member is down, which is reported elsewhere.
        if self.carries_entries && self.timeouts > 1 {
            let target = self.target;
            let reason = format!("log entries are not reaching node {target}: {error}");
            self.local.report_stall(target, reason);
        }
    }

    fn stall_timeout_ms(&self) -> u64 {
        let base_ms = if self.carries_entries {
            ENTRIES_STALL_MS
        } else {
            HEARTBEAT_STALL_MS
        };
        backoff_ms(base_ms, self.timeouts) + self.local.round_trips.extra_timeout_ms(self.target)
    }
}

struct SentAppend {
    /// The append's last entry, or the preceding entry for a heartbeat.
    last: Option<LogPos>,
    bytes: usize,
}

struct Pipeline<'a, S> {
    sender: &'a mut AppendSender,
    address: String,
    requests: stream::Fuse<S>,
    in_flight: VecDeque<SentAppend>,
}

impl<S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> Pipeline<'_, S> {
    /// Returns `None` once every request has its response.
    async fn next_response(&mut self) -> Result<Option<AppendResult<TypeConfig>>, WireError> {
        if self.in_flight.is_empty() {
            let Some(request) = self.requests.next().await else {
                return Ok(None);
            };
            self.queue(request).await?;
        }
        loop {
            let has_capacity = self.in_flight.len() < PIPELINE_MAX
                && self.in_flight.iter().map(|sent| sent.bytes).sum::<usize>() < PIPELINE_BYTES_MAX;
            let stall_ms = self.sender.stall_timeout_ms();
            let link = self.sender.link.as_mut().ok_or(WireError::Closed)?;
            tokio::select! {
                biased;
                response = link.receive(Some(stall_ms)) => return self.handle_response(response?).map(Some),
                Some(request) = self.requests.next(), if has_capacity => self.queue(request).await?,
            }
        }
    }

    async fn queue(&mut self, request: AppendEntriesRequest<TypeConfig>) -> Result<(), WireError> {
        let is_paused = &self.sender.local.is_replication_paused;
        if is_paused.load(Ordering::Relaxed) {
            return Err(WireError::Closed);
        }
        let append = AppendRequest {
            vote: to_store_vote(&request.vote),
            prev: request.prev_log_id.as_ref().map(to_log_pos),
            entries: request.entries.into_iter().map(to_store_entry).collect(),
            committed: request.leader_commit.as_ref().map(to_log_pos),
        };
        if let Some(first) = append.entries.first() {
            // openraft purges nothing that an open stream needs, so a member that keeps falling
            // behind would fill the leader's disk. Ending the stream switches it to a snapshot.
            if first.pos.index < self.sender.local.retention_floor.load(Ordering::Relaxed) {
                return Err(WireError::Closed);
            }
            self.sender.carries_entries = true;
        }
        self.in_flight.push_back(SentAppend {
            last: append.last(),
            bytes: append.entries.iter().map(|entry| entry.payload.len()).sum(),
        });
        self.sender.connect(&self.address).await?.queue(&append)
    }

    fn handle_response(
        &mut self,
        response: AppendResponse,
    ) -> Result<AppendResult<TypeConfig>, WireError> {
        let sent = self.in_flight.pop_front().ok_or(WireError::Closed)?;
        let conflict = |pos, hint| AppendError::Conflict {
            log_id: to_log_id(pos),
            hint,
        };
        Ok(match response {
            AppendResponse::Success(last) => {
                debug_assert_eq!(last, sent.last, "a response belongs to another append (G2)");
                if self.in_flight.is_empty() {
                    self.sender.timeouts = 0;
                }
                if sent.bytes > 0 {
                    self.sender.local.stalls.clear(self.sender.target);
                }
                Ok(last.map(to_log_id))
            }
            AppendResponse::Conflict(pos) => Err(conflict(pos, None)),
            AppendResponse::ConflictWithHint((pos, positions)) => {
                let hint = ConflictHint::new(positions.into_iter().map(to_log_id).collect());
                Err(conflict(pos, Some(hint)))
            }
            AppendResponse::HigherVote(vote) => Err(AppendError::HigherVote(to_raft_vote(vote))),
        })
    }
}

impl<S> Drop for Pipeline<'_, S> {
    fn drop(&mut self) {
        // The next stream would mistake the outstanding responses for its own.
        if !self.in_flight.is_empty() {
            self.sender.link = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::engine::types::to_raft_entry;
    use crate::raft::testing::{NodeOptions, TestNode};
    use curfew_store::{LogEntry, Payload};
    use openraft::async_runtime::WatchReceiver as _;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn stream_ends_below_the_retention_floor() {
        let leader = TestNode::start_single(NodeOptions::new(1)).await;
        let local = leader.cluster.local();
        let vote = local.raft().unwrap().metrics().borrow_watched().vote;
        local.retention_floor.store(10, Ordering::Relaxed);
        for (index, is_sent) in [(9, false), (10, true)] {
            let entry = LogEntry {
                pos: LogPos { term: 1, index },
                payload: Payload::Blank,
            };
            let request = AppendEntriesRequest {
                vote,
                prev_log_id: None,
                entries: vec![to_raft_entry(entry).unwrap()],
                leader_commit: None,
            };
            let mut sender = AppendSender::new(local.clone(), 2);
            let responses = sender.stream(String::new(), stream::iter([request]));
            assert_eq!(responses.count().await, 1);
            assert_eq!(sender.carries_entries, is_sent);
        }
    }
}
