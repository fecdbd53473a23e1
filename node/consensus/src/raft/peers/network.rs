//! Connects openraft to its peers. Appends are pipelined on a dedicated connection, votes are
//! single requests, and snapshots are sent in bounded chunks.

use super::calls::{Calls, PeerCallError};
use super::commit_notices::CommitNotices;
use super::handshake::{dial, dial_member};
use super::local::Local;
use super::wire::{
    Answered, Append, Appended, ConnectionKind, FRAME_MAX_BYTES, Frames, PeerRequest,
    SnapshotAnswer, SnapshotChunk, SnapshotOffer, Transfer, VoteAnswer, VoteCall, WireError,
    receive, send, within,
};
use crate::machine;
use crate::raft::engine::types::{
    BATCH_BYTES_MAX, Engine, Member, from_vote, log_id, pos, to_entry, to_vote,
};
use bytes::Bytes;
use curfew_model::domain::{LogIndex, NodeId};
use curfew_platform::clock::wait::{Deadline, timeout_at};
use curfew_store::{LogPos, SnapshotFile};
use futures::future::OptionFuture;
use futures::stream::{BoxStream, unfold};
use futures::{FutureExt, SinkExt, Stream, StreamExt};
use openraft::error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError,
    StreamAppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use std::collections::VecDeque;
use std::future::Future;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

/// How many appends may be in flight on one connection.
const PIPELINE_MAX: usize = 64;
/// No further append is sent while this many bytes of entries are in flight. Otherwise, a slow
/// member would have to store hundreds of megabytes before the leader stops waiting for it.
const PIPELINE_BYTES_MAX: usize = 4 * BATCH_BYTES_MAX;
/// How long a peer may be silent while an append is in flight, milliseconds.
const APPEND_TIMEOUT_MS: u64 = 2_000;
/// How long a vote may take, milliseconds.
const VOTE_TIMEOUT_MS: u64 = 300;
/// Bytes of a snapshot per chunk.
const SNAPSHOT_CHUNK_BYTES: usize = 256 * 1024;
/// How long to wait before the next attempt to reach an unreachable peer, milliseconds.
const BACKOFF_MS: u64 = 100;

const NO_ENTRIES: RangeInclusive<LogIndex> = RangeInclusive::new(1, 0);

/// How long one step of a snapshot transfer may take, milliseconds. The sender waits this long
/// until the receiver has stored a chunk, or has installed the snapshot after the last one. The
/// receiver waits this long for the next chunk.
///
/// If the connection is lost without a reset, the member gets no entry for this long. So only a
/// large snapshot gets much time: 10 s, and 1 s for each megabyte, up to two minutes.
pub(crate) fn snapshot_step_ms(bytes: u64) -> u64 {
    (10_000 + bytes / 1_000).min(120_000)
}

/// Makes a client for each peer.
pub(crate) struct Network {
    pub(crate) local: Arc<Local>,
    pub(crate) calls: Arc<Calls>,
}

/// The client for one peer.
pub(crate) struct PeerClient {
    local: Arc<Local>,
    calls: Arc<Calls>,
    target: NodeId,
    address: String,
    appends: Option<Frames>,
    /// openraft cancels a call that takes long. The connection that it waited for serves the next one.
    connecting: Option<JoinHandle<Result<Frames, WireError>>>,
    /// How many appends of a cancelled call have no response yet, and until when they may get one.
    abandoned: (usize, Deadline),
    /// The entries that both nodes had applied when this client took a spare connection, without those
    /// that openraft knows of.
    common: RangeInclusive<LogIndex>,
}

impl RaftNetworkFactory<Engine> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: NodeId, node: &Member) -> PeerClient {
        PeerClient {
            local: self.local.clone(),
            calls: self.calls.clone(),
            target,
            address: node.peer.clone(),
            appends: None,
            connecting: None,
            abandoned: (0, Deadline::after(Duration::ZERO)),
            common: NO_ENTRIES,
        }
    }
}

fn unreachable(error: &dyn std::fmt::Display) -> RPCError<Engine> {
    RPCError::Unreachable(Unreachable::from_string(error))
}

impl From<PeerCallError> for RPCError<Engine> {
    fn from(error: PeerCallError) -> Self {
        match error {
            PeerCallError::NotSent(..) => unreachable(&error),
            PeerCallError::NoAnswer(_) => RPCError::Network(NetworkError::from_string(error)),
        }
    }
}

type AppendStep = Result<StreamAppendResult<Engine>, RPCError<Engine>>;

/// An append that waits for its response.
struct SentAppend {
    has_entries: bool,
    /// Whether it is from [`CommitNotices`], so that openraft waits for no response.
    is_notice: bool,
    /// Its last entry, or else the one before it.
    last: Option<LogPos>,
    bytes: usize,
}

/// One run of `stream_append`: the requests that are still to be sent, and those in flight.
struct AppendRun<'a, S> {
    client: &'a mut PeerClient,
    input: S,
    input_ended: bool,
    has_begun: bool,
    under_way: VecDeque<SentAppend>,
    /// When the response to the oldest one is due.
    answer_due: Deadline,
    notices: Option<CommitNotices>,
}

impl<S: Stream<Item = AppendEntriesRequest<Engine>> + Unpin + Send> AppendRun<'_, S> {
    /// The next response; `None` when every request has one.
    async fn step(&mut self) -> Option<AppendStep> {
        loop {
            if self.input_ended && self.under_way.is_empty() {
                return None;
            }
            if !std::mem::replace(&mut self.has_begun, true) {
                // Take the first request before connecting, so that openraft's backoff can work.
                let request = self.input.next().await?;
                if let Err(error) = self.client.connect().await {
                    self.end();
                    return Some(Err(unreachable(&error)));
                }
                if is_answered_by(&mut self.client.common, &request) {
                    self.input_ended = true;
                    return Some(Ok(Ok(request.prev_log_id)));
                }
                if let Err(error) = self.post(&to_append(request), false).await {
                    return Some(Err(self.broken(&error)));
                }
                continue;
            }
            let room = !self.input_ended
                && self.under_way.len() < PIPELINE_MAX
                && self.under_way.iter().map(|it| it.bytes).sum::<usize>() < PIPELINE_BYTES_MAX;
            let notices = self.notices.as_mut().filter(|notices| {
                self.under_way.iter().any(|it| it.has_entries) && notices.has_sent_all()
            });
            let takes_requests = room && notices.is_none();
            let frames = self.client.appends.as_mut()?;
            let (append, is_notice) = tokio::select! {
                biased;
                answer = timeout_at(self.answer_due, receive::<Appended>(frames)), if !self.under_way.is_empty() => {
                    let sent = self.under_way.pop_front();
                    if let (Some(sent), Ok(Ok(Appended::Upto(last)))) = (&sent, &answer) {
                        debug_assert_eq!(*last, sent.last, "a response belongs to another append (G2)");
                    }
                    let is_notice = sent.is_some_and(|sent| sent.is_notice);
                    self.answer_due = self.client.due_in(APPEND_TIMEOUT_MS);
                    return Some(match answer {
                        Ok(Ok(Appended::Upto(_))) if is_notice || self.next_is_empty() => continue,
                        Ok(Ok(appended)) => Ok(self.concluded(appended)),
                        Ok(Err(error)) => Err(self.broken(&error)),
                        Err(_) => Err(self.broken(&WireError::TimedOut(APPEND_TIMEOUT_MS))),
                    });
                }
                Some(notice) = OptionFuture::from(notices.map(CommitNotices::next)), if room => (notice, true),
                request = self.input.next(), if takes_requests => {
                    self.input_ended = request.is_none();
                    (request.map(to_append), false)
                }
            };
            if let Some(append) = append
                && let Err(error) = self.post(&append, is_notice).await
            {
                return Some(Err(self.broken(&error)));
            }
        }
    }

    /// Whether openraft's oldest append in flight has no entries, and so ends at the same log id as the
    /// one before it. openraft takes a success as the response to each append up to that id, and as proof
    /// that it still led when it sent the last of them. The follower may have a new leader by then
    /// (G2, G3), so openraft gets only the last of these responses.
    fn next_is_empty(&self) -> bool {
        let next = self.under_way.iter().find(|it| !it.is_notice);
        next.is_some_and(|next| !next.has_entries)
    }

    async fn post(&mut self, append: &Append, is_notice: bool) -> Result<(), WireError> {
        self.notices = CommitNotices::after(append, &self.client.local, self.client.target);
        let sent = SentAppend {
            has_entries: !append.entries.is_empty(),
            is_notice,
            last: append.last(),
            bytes: append.entries.iter().map(|entry| entry.payload.len()).sum(),
        };
        if self.under_way.is_empty() {
            self.answer_due = self.client.due_in(APPEND_TIMEOUT_MS);
        }
        // Before it is sent, because the call may be cancelled meanwhile.
        self.under_way.push_back(sent);
        let due = self.client.due_in(APPEND_TIMEOUT_MS);
        let frames = self.client.appends.as_mut().ok_or(WireError::Closed)?;
        let sent = timeout_at(due, send(frames, append)).await;
        sent.unwrap_or(Err(WireError::TimedOut(APPEND_TIMEOUT_MS)))
    }

    fn concluded(&mut self, appended: Appended) -> StreamAppendResult<Engine> {
        if !matches!(appended, Appended::Upto(_)) {
            // After a conflict, the receiver ends the stream: appends behind it on this connection
            // get no response.
            self.end();
        }
        match appended {
            Appended::Upto(last) => Ok(last.map(log_id)),
            Appended::Conflict(at) => Err(StreamAppendError::Conflict(log_id(at))),
            Appended::HigherVote(vote) => Err(StreamAppendError::HigherVote(from_vote(vote))),
        }
    }

    fn broken(&mut self, error: &WireError) -> RPCError<Engine> {
        self.end();
        unreachable(error)
    }

    fn end(&mut self) {
        self.client.appends = None;
        self.under_way.clear();
        self.input_ended = true;
    }
}

fn to_append(request: AppendEntriesRequest<Engine>) -> Append {
    Append {
        vote: to_vote(&request.vote),
        prev: request.prev_log_id.as_ref().map(pos),
        entries: request.entries.into_iter().map(to_entry).collect(),
        committed: request.leader_commit.as_ref().map(pos),
    }
}

/// Whether the member is known to have the entry preceding this request's entries, so that the
/// request can be answered locally. Each entry is used only once, so that openraft's search
/// terminates.
///
/// Such a response commits nothing, because the entry is already committed. Nor does it confirm
/// leadership (G2): for that, openraft requires a response that covers one of the request's
/// entries, or a response to an empty request.
fn is_answered_by(
    common: &mut RangeInclusive<LogIndex>,
    request: &AppendEntriesRequest<Engine>,
) -> bool {
    let prev = request.prev_log_id.map(|prev| prev.index);
    let known = prev.filter(|prev| common.contains(prev) && !request.entries.is_empty());
    known
        .inspect(|prev| *common = prev + 1..=*common.end())
        .is_some()
}

impl<S> Drop for AppendRun<'_, S> {
    fn drop(&mut self) {
        self.client.abandoned = (self.under_way.len(), self.client.due_in(0));
    }
}

impl RaftNetworkV2<Engine> for PeerClient {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Engine>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Engine>, RPCError<Engine>> {
        let last = request
            .entries
            .last()
            .map(|entry| entry.log_id)
            .or(request.prev_log_id);
        let mut answers = self
            .stream_append(futures::stream::iter([request]), option)
            .await?;
        match answers.next().await {
            Some(Ok(Ok(upto))) if upto == last => Ok(AppendEntriesResponse::Success),
            Some(Ok(Ok(upto))) => Ok(AppendEntriesResponse::PartialSuccess(upto)),
            Some(Ok(Err(StreamAppendError::Conflict(_)))) => Ok(AppendEntriesResponse::Conflict),
            Some(Ok(Err(StreamAppendError::HigherVote(vote)))) => {
                Ok(AppendEntriesResponse::HigherVote(vote))
            }
            Some(Err(error)) => Err(error),
            None => Err(unreachable(&"no response")),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> futures::future::BoxFuture<'s, Result<BoxStream<'s, AppendStep>, RPCError<Engine>>>
    where
        S: Stream<Item = AppendEntriesRequest<Engine>> + Send + Unpin + 'static,
    {
        async move {
            self.skip_abandoned().await;
            let run = AppendRun {
                answer_due: self.due_in(APPEND_TIMEOUT_MS),
                client: self,
                input,
                input_ended: false,
                has_begun: false,
                under_way: VecDeque::new(),
                notices: None,
            };
            let answers = unfold(run, |mut run| async move {
                run.step().await.map(|answer| (answer, run))
            });
            // openraft may poll the stream again after its end.
            Ok(answers.fuse().boxed())
        }
        .boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Engine>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Engine>, RPCError<Engine>> {
        self.ballot(PeerRequest::Vote(ballot(&request))).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Engine>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Engine>, RPCError<Engine>> {
        self.ballot(PeerRequest::PreVote(ballot(&request))).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Engine>,
        snapshot: SnapshotOf<Engine, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Engine>, StreamingError<Engine>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot.snapshot) => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(vote)),
                Err(error) => Err(StreamingError::Unreachable(Unreachable::from_string(error))),
            },
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Engine>,
        _option: RPCOption,
    ) -> Result<openraft::raft::TransferLeaderResponse<Engine>, RPCError<Engine>> {
        let call = Transfer {
            from: to_vote(request.from_leader()),
            to: *request.to_node_id(),
            last: request.last_log_id().map(pos),
        };
        match self
            .calls
            .ask(self.target, PeerRequest::Transfer(call), VOTE_TIMEOUT_MS)
            .await?
        {
            Answered::Transfer(Ok(())) => Ok(Ok(())),
            other => Err(unreachable(&format!("the transfer was refused: {other:?}"))),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(Duration::from_millis(
            BACKOFF_MS,
        ))))
    }
}

fn ballot(request: &VoteRequest<Engine>) -> VoteCall {
    VoteCall {
        vote: to_vote(&request.vote),
        last: request.last_log_id.as_ref().map(pos),
        leadership_transfer: request.leadership_transfer,
    }
}

impl PeerClient {
    /// The current address of the peer. openraft keeps its clients when a member changes its
    /// address.
    fn address(&self) -> String {
        self.local
            .member(self.target)
            .map_or_else(|| self.address.clone(), |member| member.peer)
    }

    /// The deadline for something that may take `ms` milliseconds within one LAN.
    fn due_in(&self, ms: u64) -> Deadline {
        let slack_ms = self.local.round_trips.slack_ms_to(self.target);
        Deadline::after(Duration::from_millis(ms + slack_ms))
    }

    async fn connect(&mut self) -> Result<(), WireError> {
        if self.appends.is_some() {
            return Ok(());
        }
        self.common = NO_ENTRIES;
        if let Some(spare) = self.local.spares.take(self.target) {
            self.common = 1..=spare.reported.min(self.local.view.read().last_applied());
            (self.appends, self.connecting) = (Some(spare.frames), None);
            return Ok(());
        }
        let (local, target, address) = (self.local.clone(), self.target, self.address());
        let connecting = self.connecting.get_or_insert_with(|| {
            tokio::spawn(async move {
                dial_member(&local, target, &address, ConnectionKind::Appends(())).await
            })
        });
        let connected = connecting.await;
        self.connecting = None;
        self.appends = Some(connected.unwrap_or(Err(WireError::Closed))?);
        Ok(())
    }

    /// Discards the responses to a cancelled call, or else the connection. They would count as responses
    /// to the next requests (G2, G3).
    async fn skip_abandoned(&mut self) {
        while self.abandoned.0 > 0
            && let Some(frames) = &mut self.appends
        {
            let next = async {
                SinkExt::<Bytes>::flush(frames).await?;
                receive::<Appended>(frames).await
            };
            match timeout_at(self.abandoned.1, next).await {
                Ok(Ok(Appended::Upto(_))) => self.abandoned.0 -= 1,
                _ => self.appends = None,
            }
        }
    }

    async fn ballot(&self, call: PeerRequest) -> Result<VoteResponse<Engine>, RPCError<Engine>> {
        let answered = self.calls.ask(self.target, call, VOTE_TIMEOUT_MS).await?;
        // This node may have learned only in the handshake for this request that its disk was
        // restored from an older copy.
        if self.local.disks.went_back() {
            return Err(unreachable(
                &"another member has a newer disk and must become the leader",
            ));
        }
        match answered {
            Answered::Vote(VoteAnswer {
                vote,
                granted,
                last,
            }) => Ok(VoteResponse::new(
                from_vote(vote),
                last.map(log_id),
                granted,
            )),
            other => Err(unreachable(&format!(
                "the vote request was refused: {other:?}"
            ))),
        }
    }

    async fn send_snapshot(
        &self,
        vote: VoteOf<Engine>,
        file: SnapshotFile,
    ) -> Result<VoteOf<Engine>, WireError> {
        const { assert!(SNAPSHOT_CHUNK_BYTES < FRAME_MAX_BYTES) };
        let mut frames = dial(
            &self.local,
            Some(self.target),
            &self.address(),
            ConnectionKind::Snapshot(()),
        )
        .await?
        .frames;
        // Register only after connecting, so that no log is retained for a member that is down.
        let _keeps_the_log = self
            .local
            .snapshot_receivers
            .enter(&self.local.clock, self.target);
        let bytes = file.len();
        let step_ms = snapshot_step_ms(bytes);
        send(
            &mut frames,
            &SnapshotOffer {
                vote: to_vote(&vote),
                meta: file.meta().clone(),
                bytes,
            },
        )
        .await?;
        tracing::info!(to = self.target, bytes, "sending a snapshot");
        let mut offset = 0;
        loop {
            match within(step_ms, receive::<SnapshotAnswer>(&mut frames)).await? {
                SnapshotAnswer::Installed(vote) => return Ok(from_vote(vote)),
                SnapshotAnswer::Failed(why) => return Err(WireError::Refused(why)),
                SnapshotAnswer::More(()) => {
                    let source = file.clone();
                    let read = machine::spawn_blocking(move || {
                        source.read_chunk(offset, SNAPSHOT_CHUNK_BYTES)
                    })
                    .await;
                    let piece = read
                        .map_err(|error| WireError::Refused(error.to_string()))?
                        .map_err(|error| WireError::Refused(error.to_string()))?;
                    let end = offset + piece.len() as u64;
                    within(
                        step_ms,
                        send(
                            &mut frames,
                            &SnapshotChunk {
                                offset,
                                bytes: Bytes::from(piece),
                                last: end >= bytes,
                            },
                        ),
                    )
                    .await?;
                    offset = end;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::engine::types::from_entry;
    use curfew_store::{LogEntry, LogPos, Payload, Vote};

    fn request(prev: LogIndex, entries: u64) -> AppendEntriesRequest<Engine> {
        let entry = |index| LogEntry {
            at: LogPos { term: 1, index },
            payload: Payload::Blank,
        };
        let entries = (prev + 1..=prev + entries).flat_map(|index| from_entry(entry(index)));
        AppendEntriesRequest {
            vote: from_vote(Vote {
                term: 2,
                node: 1,
                committed: true,
            }),
            prev_log_id: Some(log_id(entry(prev).at)),
            entries: entries.collect(),
            leader_commit: None,
        }
    }

    #[test]
    fn g2_only_steps_of_the_search_are_answered_here() {
        let mut common = 1..=1_000;
        let mut is_answered = |prev, entries| is_answered_by(&mut common, &request(prev, entries));
        assert!(!is_answered(500, 0), "it would confirm the leadership");
        assert!(is_answered(500, 3) && is_answered(752, 3));
        assert!(!is_answered(752, 3), "the search would never end");
        assert!(!is_answered(1_001, 3), "the member may lack it");
        assert!(is_answered(1_000, 3));
    }
}
