//! Serves peer requests. Pings and elections are handled here, and all other requests go to the
//! cluster's handler.

use super::handshake::known;
use super::join::Decision;
use super::local::Local;
use super::wire::{
    Answered, CallRefusal, Frames, Hello, Newcomer, Numbered, PeerRequest, Pong,
    REFUSED_NOT_MEMBER, REFUSED_UNAVAILABLE, Transfer, VoteAnswer, VoteCall, WireError,
    write_queued,
};
use crate::raft::engine::types::{from_vote, log_id, pos, to_vote};
use bytes::Bytes;
use curfew_model::codec;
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
    fn respond(&self, from: &Hello, call: PeerRequest) -> impl Future<Output = Answered> + Send;
    /// Whether a node that is not a member may still send this request.
    fn takes_from_removed(&self, from: &Hello, call: &PeerRequest) -> bool;
    /// Decides whether to admit a new node that has presented a valid invitation secret.
    fn admit(&self, new: Newcomer) -> impl Future<Output = Decision> + Send;
}

/// Whether openraft may handle messages from this peer: both nodes must be in the same cluster
/// (G1).
pub(crate) fn in_same_cluster(local: &Local, hello: &Hello) -> bool {
    let mine = local.cluster_id();
    mine.is_some() && hello.cluster == mine
}

/// Serves requests concurrently until the connection closes.
pub(crate) async fn serve<H: Handler>(
    local: &Arc<Local>,
    handler: &Arc<H>,
    frames: Frames,
    hello: Hello,
) -> Result<(), WireError> {
    let (sink, source) = frames.split();
    let (responses, queued) = mpsc::channel::<Bytes>(REQUESTS_MAX);
    tokio::select! {
        ended = write_queued(sink, queued) => ended,
        ended = take_requests(local, handler, source, Arc::new(hello), responses) => ended,
    }
}

async fn take_requests<H: Handler>(
    local: &Arc<Local>,
    handler: &Arc<H>,
    mut source: SplitStream<Frames>,
    hello: Arc<Hello>,
    responses: mpsc::Sender<Bytes>,
) -> Result<(), WireError> {
    let places = Arc::new(Semaphore::new(REQUESTS_MAX));
    loop {
        let Ok(place) = places.clone().acquire_owned().await else {
            return Ok(());
        };
        let Some(frame) = source.next().await else {
            return Ok(());
        };
        let Numbered { number, body } = codec::decode::<Numbered<PeerRequest>>(&frame?)?;
        let (local, handler, hello, responses) = (
            local.clone(),
            handler.clone(),
            hello.clone(),
            responses.clone(),
        );
        tokio::spawn(async move {
            let body = respond(&local, &*handler, &hello, body).await;
            let _ = responses
                .send(Bytes::from(codec::encode(&Numbered { number, body })))
                .await;
            drop(place);
        });
    }
}

/// Builds a rejection with one of the `REJECTED_*` codes.
pub(crate) fn refuse(code: u8, detail: impl Into<String>) -> Answered {
    Answered::Refused(CallRefusal {
        code,
        detail: detail.into(),
    })
}

async fn respond(
    local: &Local,
    handler: &impl Handler,
    hello: &Hello,
    call: PeerRequest,
) -> Answered {
    if local.raft().is_none() || !in_same_cluster(local, hello) {
        return refuse(REFUSED_UNAVAILABLE, "this node is not in the cluster");
    }
    match call {
        PeerRequest::Ping(()) => Answered::Pong(Pong {
            vote: local.reliable_vote().await,
            place: (!local.is_draining() && !local.disks.went_back()).then(|| local.place()),
            durable_index: local.durable_index(),
        }),
        // Election requests don't require a committed membership. Removed nodes are still rejected
        // here, because a connection may predate the removal.
        PeerRequest::Vote(_) | PeerRequest::PreVote(_) | PeerRequest::Transfer(_)
            if known(local, hello.node_id).retired =>
        {
            refuse(
                REFUSED_NOT_MEMBER,
                format!("node {} was removed from the cluster", hello.node_id),
            )
        }
        PeerRequest::Vote(ballot) => vote(local, ballot, false).await,
        PeerRequest::PreVote(ballot) => vote(local, ballot, true).await,
        PeerRequest::Transfer(request) => transfer(local, request).await,
        _ if !local.is_member(hello.node_id, hello.store_uuid)
            && !handler.takes_from_removed(hello, &call) =>
        {
            refuse(
                REFUSED_NOT_MEMBER,
                format!("node {} is not a member", hello.node_id),
            )
        }
        other => handler.respond(hello, other).await,
    }
}

async fn vote(local: &Local, ballot: VoteCall, pre: bool) -> Answered {
    let Some(raft) = local.raft() else {
        return refuse(REFUSED_UNAVAILABLE, "starting");
    };
    // The target of a transfer campaigns in the term after that of the leader that chose it. A term
    // has only one leader, so this identifies the leader whose lease the request may override.
    let mut leadership_transfer_from = None;
    if ballot.leadership_transfer {
        let own = local
            .read_raft_state(|state| to_vote(state.vote_ref()))
            .await;
        leadership_transfer_from = own
            .filter(|own| own.committed && own.term + 1 == ballot.vote.term)
            .map(from_vote);
    }
    let request = VoteRequest {
        vote: from_vote(ballot.vote),
        last_log_id: ballot.last.map(log_id),
        leadership_transfer_from,
    };
    let voted = if pre {
        raft.pre_vote(request).await
    } else {
        raft.vote(request).await
    };
    match voted {
        Ok(response) => Answered::Vote(VoteAnswer {
            vote: to_vote(&response.vote),
            granted: response.vote_granted,
            last: response.last_log_id.as_ref().map(pos),
        }),
        Err(error) => refuse(REFUSED_UNAVAILABLE, error.to_string()),
    }
}

async fn transfer(local: &Local, request: Transfer) -> Answered {
    let Some(raft) = local.raft() else {
        return refuse(REFUSED_UNAVAILABLE, "starting");
    };
    let request = TransferLeaderRequest::new(
        from_vote(request.from),
        request.to,
        request.last.map(log_id),
    );
    match raft.handle_transfer_leader(request).await {
        Ok(Ok(())) => Answered::Transfer(Ok(())),
        Ok(Err(error)) => Answered::Transfer(Err(error.to_string())),
        Err(error) => Answered::Transfer(Err(error.to_string())),
    }
}
