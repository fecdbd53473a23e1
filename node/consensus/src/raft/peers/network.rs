//! Implements openraft's network interface with the peer protocol.

use super::local_node::LocalNode;
use super::replication::append_sender::AppendSender;
use super::replication::snapshot_sender::SnapshotSender;
use super::rpc::{PeerCallError, PeerCalls};
use super::wire::{PeerRequest, PeerResponse, PeerVoteRequest, PeerVoteResponse, TransferRequest};
use crate::raft::engine::types::{
    Member, TypeConfig, to_log_id, to_log_pos, to_raft_vote, to_store_vote,
};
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
    pub(crate) local: Arc<LocalNode>,
    pub(crate) calls: Arc<PeerCalls>,
}

pub(crate) struct PeerClient {
    local: Arc<LocalNode>,
    calls: Arc<PeerCalls>,
    target: NodeId,
    address: String,
    appends: AppendSender,
    snapshots: SnapshotSender,
}

impl RaftNetworkFactory<TypeConfig> for Network {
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

fn unreachable(error: &dyn std::fmt::Display) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(error))
}

impl From<PeerCallError> for RPCError<TypeConfig> {
    fn from(error: PeerCallError) -> Self {
        match error {
            PeerCallError::NotSent(..) => unreachable(&error),
            PeerCallError::NoResponse(_) => RPCError::Network(NetworkError::from_string(error)),
        }
    }
}

type AppendRpcResult = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> AppendRpcResult {
        let requests = futures::stream::iter([request]);
        let response = self.stream_append(requests, option).await?.next().await;
        response.unwrap_or_else(|| Err(unreachable(&"no response")))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendRpcResult>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let address = self.address();
        let responses = self.appends.stream(address, input);
        let responses = responses.map_err(|error| unreachable(&error));
        ready(Ok(responses.fuse().boxed())).boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(PeerRequest::Vote(to_peer_vote_request(&request)))
            .await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(PeerRequest::PreVote(to_peer_vote_request(&request)))
            .await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let address = self.address();
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            result = self.snapshots.send(&address, to_store_vote(&vote), &snapshot.snapshot) => match result {
                Ok(vote) => Ok(SnapshotResponse::new(to_raft_vote(vote))),
                Err(error) => Err(StreamingError::Unreachable(Unreachable::from_string(error))),
            },
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<openraft::raft::TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let transfer = TransferRequest {
            from: to_store_vote(request.from_leader()),
            to: *request.to_node_id(),
            last_log_pos: request.last_log_id().map(to_log_pos),
        };
        match self
            .calls
            .request(
                self.target,
                PeerRequest::Transfer(transfer),
                VOTE_TIMEOUT_MS,
            )
            .await?
        {
            PeerResponse::Transfer(Ok(())) => Ok(Ok(())),
            other => Err(unreachable(&format!("the transfer was refused: {other:?}"))),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(Duration::from_millis(
            BACKOFF_MS,
        ))))
    }
}

fn to_peer_vote_request(request: &VoteRequest<TypeConfig>) -> PeerVoteRequest {
    PeerVoteRequest {
        vote: to_store_vote(&request.vote),
        last_log_pos: request.last_log_id.as_ref().map(to_log_pos),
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

    async fn request_vote(
        &self,
        request: PeerRequest,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let response = self
            .calls
            .request(self.target, request, VOTE_TIMEOUT_MS)
            .await?;
        // The handshake for this request may have just revealed that this node's disk was rolled
        // back.
        if self.local.disks.is_rolled_back() {
            return Err(unreachable(
                &"another member has a newer disk and must become the leader",
            ));
        }
        match response {
            PeerResponse::Vote(PeerVoteResponse {
                vote,
                granted,
                last_log_pos,
            }) => Ok(VoteResponse::new(
                to_raft_vote(vote),
                last_log_pos.map(to_log_id),
                granted,
            )),
            other => Err(unreachable(&format!(
                "the vote request was refused: {other:?}"
            ))),
        }
    }
}
