//! Implements openraft's network interface with the peer protocol.

use super::calls::{Calls, PeerCallError};
use super::local::Local;
use super::replication::append_sender::AppendSender;
use super::replication::snapshot_sender::SnapshotSender;
use super::wire::{Answered, PeerRequest, Transfer, VoteAnswer, VoteCall};
use crate::raft::engine::types::{Engine, Member, from_vote, log_id, pos, to_vote};
use curfew_model::domain::NodeId;
use curfew_store::SnapshotFile;
use futures::future::{BoxFuture, ready};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, TryStreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use std::sync::Arc;
use std::time::Duration;

/// How long a vote may take on a LAN.
const VOTE_TIMEOUT_MS: u64 = 300;
/// The delay before the next attempt to reach an unreachable peer.
const BACKOFF_MS: u64 = 100;

/// Creates a client for each peer.
pub(crate) struct Network {
    pub(crate) local: Arc<Local>,
    pub(crate) calls: Arc<Calls>,
}

pub(crate) struct PeerClient {
    local: Arc<Local>,
    calls: Arc<Calls>,
    target: NodeId,
    address: String,
    appends: AppendSender,
    snapshots: SnapshotSender,
}

impl RaftNetworkFactory<Engine> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: NodeId, node: &Member) -> PeerClient {
        PeerClient {
            local: self.local.clone(),
            calls: self.calls.clone(),
            target,
            address: node.peer.clone(),
            appends: AppendSender::new(self.local.clone(), target),
            snapshots: SnapshotSender::new(self.local.clone(), self.calls.clone(), target),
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

type AppendStep = Result<AppendResult<Engine>, RPCError<Engine>>;

impl RaftNetworkV2<Engine> for PeerClient {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Engine>,
        option: RPCOption,
    ) -> AppendStep {
        let requests = futures::stream::iter([request]);
        let response = self.stream_append(requests, option).await?.next().await;
        response.unwrap_or_else(|| Err(unreachable(&"no response")))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendStep>, RPCError<Engine>>>
    where
        S: Stream<Item = AppendEntriesRequest<Engine>> + Send + Unpin + 'static,
    {
        let address = self.address();
        let responses = self.appends.stream(address, input);
        let responses = responses.map_err(|error| unreachable(&error));
        ready(Ok(responses.fuse().boxed())).boxed()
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
        let address = self.address();
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.snapshots.send(&address, to_vote(&vote), &snapshot.snapshot) => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(from_vote(vote))),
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
        leadership_transfer: request.leadership_transfer_from.is_some(),
    }
}

impl PeerClient {
    /// Returns the peer's current address. openraft reuses a client when the member's address
    /// changes.
    fn address(&self) -> String {
        self.local
            .member(self.target)
            .map_or_else(|| self.address.clone(), |member| member.peer)
    }

    async fn ballot(&self, call: PeerRequest) -> Result<VoteResponse<Engine>, RPCError<Engine>> {
        let answered = self.calls.ask(self.target, call, VOTE_TIMEOUT_MS).await?;
        // The handshake for this request may have just revealed that this node's disk was rolled
        // back.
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
}
