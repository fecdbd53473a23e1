//! Serves peer requests. Pings, archive checks, and elections are handled here, and all other
//! requests go to the cluster's handler.

use super::handshake::lookup_member;
use super::join::AdmissionResponse;
use super::local_node::LocalNode;
use super::wire::{
    CallRejection, Envelope, FramedStream, Hello, InvitedNode, PeerRequest, PeerResponse,
    PeerVoteRequest, PeerVoteResponse, Pong, REJECTED_NOT_MEMBER, REJECTED_UNAVAILABLE,
    TransferRequest, WireError, write_queued,
};
use crate::raft::engine::types::{to_log_id, to_log_pos, to_raft_vote, to_store_vote};
use bytes::Bytes;
use curfew_model::codec;
use curfew_platform::budget;
use futures::StreamExt;
use futures::stream::SplitStream;
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};

/// The maximum number of concurrent requests per connection. Additional requests wait in the
/// connection's buffer.
const REQUESTS_MAX: usize = 512;

/// Handles the requests that need cluster-level logic.
pub(crate) trait Handler: Send + Sync + 'static {
    /// Responds to a member's request.
    fn respond(
        &self,
        from: &Hello,
        request: PeerRequest,
    ) -> impl Future<Output = PeerResponse> + Send;
    /// Whether a node that is not a member may still send this request.
    fn allows_non_member(&self, from: &Hello, request: &PeerRequest) -> bool;
    /// Decides whether to admit a new node that has presented a valid invitation secret.
    fn admit(&self, node: InvitedNode) -> impl Future<Output = AdmissionResponse> + Send;
}

/// Whether openraft may handle messages from this peer: both nodes must be in the same cluster
/// (G1).
pub(crate) fn in_same_cluster(local: &LocalNode, hello: &Hello) -> bool {
    let cluster = local.cluster_id();
    cluster.is_some() && hello.cluster == cluster
}

/// Serves requests concurrently until the connection closes.
pub(crate) async fn serve<H: Handler>(
    local: &Arc<LocalNode>,
    handler: &Arc<H>,
    frames: FramedStream,
    hello: Hello,
) -> Result<(), WireError> {
    let (sink, source) = frames.split();
    let (responses, responses_rx) = mpsc::channel::<Bytes>(REQUESTS_MAX);
    tokio::select! {
        result = write_queued(sink, responses_rx) => result,
        result = read_requests(local, handler, source, Arc::new(hello), responses) => result,
    }
}

async fn read_requests<H: Handler>(
    local: &Arc<LocalNode>,
    handler: &Arc<H>,
    mut source: SplitStream<FramedStream>,
    hello: Arc<Hello>,
    responses: mpsc::Sender<Bytes>,
) -> Result<(), WireError> {
    let permits = Arc::new(Semaphore::new(REQUESTS_MAX));
    loop {
        let Ok(permit) = permits.clone().acquire_owned().await else {
            return Ok(());
        };
        let Some(frame) = source.next().await else {
            return Ok(());
        };
        let Envelope { request_id, body } = codec::decode::<Envelope<PeerRequest>>(&frame?)?;
        let local = local.clone();
        let handler = handler.clone();
        let hello = hello.clone();
        let responses = responses.clone();
        tokio::spawn(async move {
            let body = respond(&local, &*handler, &hello, body).await;
            let _ = responses
                .send(Bytes::from(codec::encode(&Envelope { request_id, body })))
                .await;
            drop(permit);
        });
    }
}

/// Builds a rejection with one of the `REJECTED_*` codes.
pub(crate) fn reject(code: u8, detail: impl Into<String>) -> PeerResponse {
    PeerResponse::Rejected(CallRejection {
        code,
        detail: detail.into(),
    })
}

async fn respond(
    local: &LocalNode,
    handler: &impl Handler,
    hello: &Hello,
    request: PeerRequest,
) -> PeerResponse {
    if local.raft().is_none() || !in_same_cluster(local, hello) {
        return reject(REJECTED_UNAVAILABLE, "this node is not in the cluster");
    }
    match request {
        PeerRequest::Ping => PeerResponse::Pong(Pong {
            vote: local.reliable_vote(),
            leader_rank: (!local.report().is_stopping && !local.disks.is_rolled_back())
                .then(|| local.leader_rank()),
            pace: budget::pace().unwrap_or(0) as u64,
            report: Some(local.report()),
        }),
        PeerRequest::ArchiveCheck
            if local.settings.has_backup_destination && !local.consistency.is_archive_checked() =>
        {
            PeerResponse::ArchiveCheckPending
        }
        PeerRequest::ArchiveCheck => {
            PeerResponse::ArchiveChecked(local.consistency.required_history())
        }
        // Election requests don't require a committed membership. Removed nodes are still rejected
        // here, because a connection may predate the removal.
        PeerRequest::Vote(_) | PeerRequest::PreVote(_) | PeerRequest::Transfer(_)
            if lookup_member(local, hello.node_id).is_retired =>
        {
            reject(
                REJECTED_NOT_MEMBER,
                format!("node {} was removed from the cluster", hello.node_id),
            )
        }
        PeerRequest::Vote(request) => handle_vote(local, request, false).await,
        PeerRequest::PreVote(request) => handle_vote(local, request, true).await,
        PeerRequest::Transfer(request) => handle_transfer(local, request).await,
        _ if !local.is_member(hello.node_id, hello.store_uuid)
            && !handler.allows_non_member(hello, &request) =>
        {
            reject(
                REJECTED_NOT_MEMBER,
                format!("node {} is not a member", hello.node_id),
            )
        }
        other => handler.respond(hello, other).await,
    }
}

async fn handle_vote(
    local: &LocalNode,
    request: PeerVoteRequest,
    is_pre_vote: bool,
) -> PeerResponse {
    let Some(raft) = local.raft() else {
        return reject(REJECTED_UNAVAILABLE, "starting");
    };
    // The target of a transfer campaigns in the term after that of the leader that chose it. A term
    // has only one leader, so this identifies the leader whose lease the request may override.
    let mut leadership_transfer_from = None;
    if request.leadership_transfer {
        let local_vote = local
            .read_raft_state(|state| to_store_vote(state.vote_ref()))
            .await;
        leadership_transfer_from = local_vote
            .filter(|local_vote| local_vote.committed && local_vote.term + 1 == request.vote.term)
            .map(to_raft_vote);
    }
    let request = VoteRequest {
        vote: to_raft_vote(request.vote),
        last_log_id: request.last_log_pos.map(to_log_id),
        leadership_transfer_from,
    };
    let result = if is_pre_vote {
        raft.pre_vote(request).await
    } else {
        raft.vote(request).await
    };
    match result {
        Ok(response) => PeerResponse::Vote(PeerVoteResponse {
            vote: to_store_vote(&response.vote),
            granted: response.vote_granted,
            last_log_pos: response.last_log_id.as_ref().map(to_log_pos),
        }),
        Err(error) => reject(REJECTED_UNAVAILABLE, error.to_string()),
    }
}

async fn handle_transfer(local: &LocalNode, request: TransferRequest) -> PeerResponse {
    let Some(raft) = local.raft() else {
        return reject(REJECTED_UNAVAILABLE, "starting");
    };
    let request = TransferLeaderRequest::new(
        to_raft_vote(request.from),
        request.to,
        request.last_log_pos.map(to_log_id),
    );
    match raft.handle_transfer_leader(request).await {
        Ok(Ok(())) => PeerResponse::Transfer(Ok(())),
        Ok(Err(error)) => PeerResponse::Transfer(Err(error.to_string())),
        Err(error) => PeerResponse::Transfer(Err(error.to_string())),
    }
}
