//! Requests to other nodes. One connection per node multiplexes many requests, and responses can
//! arrive in any order. Large writes use a second connection so that they do not delay votes.

use super::handshake::dial_with_backoff;
use super::holders::RemoteProcess;
use super::local_node::LocalNode;
use super::wire::{
    ConnectionKind, Envelope, PeerRequest, PeerResponse, Pong, WireError, write_queued,
};
use bytes::{Bytes, BytesMut};
use curfew_model::codec;
use curfew_model::domain::NodeId;
use curfew_platform::clock::wait::{Deadline, timeout, timeout_at};
use curfew_telemetry::names;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, mpsc, oneshot};
use tokio_util::codec::{Framed, LengthDelimitedCodec};

/// The maximum number of requests queued for sending on one connection.
const OUTBOX_MAX: usize = 1024;
/// The ping timeout on a LAN.
const PING_TIMEOUT_MS: u64 = 1_000;

#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerCallError {
    /// The request was not sent, so the peer definitely did not handle it.
    #[error("node {0} cannot be reached: {1}")]
    NotSent(NodeId, WireError),
    /// The request was sent, so the peer may have handled it.
    #[error("node {0} did not answer; it may have handled the request")]
    NoResponse(NodeId),
}

type PendingCalls = Arc<Mutex<BTreeMap<u64, oneshot::Sender<PeerResponse>>>>;

struct PeerConnection {
    process: Arc<RemoteProcess>,
    outbox: mpsc::Sender<Bytes>,
    pending: PendingCalls,
    /// Counts the responses, to distinguish a dead connection from a slow response.
    response_count: Arc<AtomicU64>,
}

/// A request awaiting its response. Dropping it removes its entry from `pending`, so that a late
/// response is discarded.
struct InFlightRequest {
    process: Arc<RemoteProcess>,
    request_id: u64,
    response: oneshot::Receiver<PeerResponse>,
    response_count: u64,
    pending: PendingCalls,
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        remove_pending(&self.pending, self.request_id);
    }
}

/// Sends requests to peers. Channels are keyed by node and by whether they carry large writes.
pub(crate) struct PeerCalls {
    local: Arc<LocalNode>,
    channels: Mutex<BTreeMap<(NodeId, bool), Arc<Channel>>>,
}

struct Channel {
    /// The lock is held while connecting.
    connection: Arc<AsyncMutex<Option<PeerConnection>>>,
    next_request_id: AtomicU64,
    /// Incremented for each new connection.
    generation: Arc<AtomicU64>,
}

impl Channel {
    /// Drops the connection if no response has arrived since `response_count` was read.
    fn close_if_unresponsive(&self, response_count: u64) {
        let Ok(mut connection) = self.connection.try_lock() else {
            return;
        };
        let Some(current) = connection.as_ref() else {
            return;
        };
        if current.response_count.load(Ordering::Relaxed) == response_count {
            *connection = None;
        }
    }
}

impl PeerCalls {
    pub(crate) fn new(local: Arc<LocalNode>) -> Self {
        Self {
            local,
            channels: Mutex::default(),
        }
    }

    /// Sends a request to a member and waits for the response. The timeout is extended to allow for
    /// the latency to that member.
    ///
    /// # Errors
    /// See [`PeerCallError`]. After [`PeerCallError::NotSent`], a write was definitely not applied.
    pub(crate) async fn request(
        &self,
        target: NodeId,
        request: PeerRequest,
        timeout_ms: u64,
    ) -> Result<PeerResponse, PeerCallError> {
        let not_sent =
            |reason: &str| PeerCallError::NotSent(target, WireError::Rejected(reason.to_owned()));
        let address = self.local.member(target).map(|member| member.peer);
        let address = address.ok_or_else(|| not_sent("it is not a member"))?;
        let timeout_ms = timeout_ms + self.local.round_trips.extra_timeout_ms(target);
        let channel = self.channel(target, request.is_large());
        let pinged_at = matches!(request, PeerRequest::Ping).then(|| self.local.clock.boot());
        let generation = channel.generation.load(Ordering::Relaxed);
        let deadline = Deadline::after(Duration::from_millis(timeout_ms));
        let result = timeout(
            Duration::from_millis(timeout_ms),
            self.send(&channel, target, address, request),
        )
        .await;
        let result = result.map_err(|_| not_sent("connecting took too long"))?;
        let mut in_flight = result.map_err(|error| PeerCallError::NotSent(target, error))?;
        match timeout_at(deadline, &mut in_flight.response).await {
            Ok(Ok(response)) => {
                if let (Some(sent_at), PeerResponse::Pong(_)) = (pinged_at, &response) {
                    self.local
                        .holders
                        .record_answer(target, in_flight.process.clone(), sent_at);
                }
                Ok(response)
            }
            Ok(Err(_)) => Err(PeerCallError::NoResponse(target)),
            Err(_) => {
                // Keep a connection opened after the request began, because it hasn't had the full
                // timeout to respond.
                if channel.generation.load(Ordering::Relaxed) == generation {
                    channel.close_if_unresponsive(in_flight.response_count);
                }
                Err(PeerCallError::NoResponse(target))
            }
        }
    }

    /// Measures the round-trip time to a member, connecting first if necessary.
    pub(crate) async fn ping(&self, target: NodeId) -> Option<Pong> {
        let channel = self.channel(target, false);
        let address = self.local.member(target)?.peer;
        drop(self.get_or_connect(&channel, target, address).await.ok()?);
        let sent_at = self.local.clock.boot();
        let response = self
            .request(target, PeerRequest::Ping, PING_TIMEOUT_MS)
            .await;
        let Ok(PeerResponse::Pong(pong)) = response else {
            return None;
        };
        let rtt_us = self.local.clock.boot().us_since(sent_at);
        self.local.round_trips.record(target, rtt_us);
        metrics::histogram!(names::RAFT_ROUND_TRIP_SECONDS, "peer" => target.to_string())
            .record(Duration::from_micros(rtt_us));
        Some(pong)
    }

    fn channel(&self, target: NodeId, is_large: bool) -> Arc<Channel> {
        let mut channels = self.channels.lock();
        channels
            .entry((target, is_large))
            .or_insert_with(|| {
                Arc::new(Channel {
                    connection: Arc::default(),
                    next_request_id: 0.into(),
                    generation: Arc::default(),
                })
            })
            .clone()
    }

    async fn send(
        &self,
        channel: &Channel,
        target: NodeId,
        address: String,
        request: PeerRequest,
    ) -> Result<InFlightRequest, WireError> {
        let request_id = channel.next_request_id.fetch_add(1, Ordering::Relaxed);
        let frame = Bytes::from(codec::encode(&Envelope {
            request_id,
            body: request,
        }));
        let connection = self.get_or_connect(channel, target, address).await?;
        let connection = connection.as_ref().ok_or(WireError::Closed)?;
        connection.enqueue(request_id, frame)
    }

    /// Returns the channel's connection. Connecting happens in a separate task, because on a slow
    /// link it can outlast the request's timeout.
    async fn get_or_connect(
        &self,
        channel: &Channel,
        target: NodeId,
        address: String,
    ) -> Result<OwnedMutexGuard<Option<PeerConnection>>, WireError> {
        let mut connection = channel.connection.clone().lock_owned().await;
        if connection
            .as_ref()
            .is_some_and(|connection| !connection.outbox.is_closed())
        {
            return Ok(connection);
        }
        let local = self.local.clone();
        let generation = channel.generation.clone();
        let connect_task = tokio::spawn(async move {
            let dialed_at = local.clock.boot();
            let peer = dial_with_backoff(&local, target, &address, ConnectionKind::Calls).await?;
            let process = Arc::new(RemoteProcess {
                id: peer.hello.process(),
                ..RemoteProcess::default()
            });
            local
                .holders
                .record_answer(target, process.clone(), dialed_at);
            generation.fetch_add(1, Ordering::Relaxed);
            *connection = Some(PeerConnection::spawn(peer.frames, process));
            Ok(connection)
        });
        connect_task.await.unwrap_or(Err(WireError::Closed))
    }
}

impl PeerConnection {
    fn spawn<T: AsyncRead + AsyncWrite + Send + 'static>(
        frames: Framed<T, LengthDelimitedCodec>,
        process: Arc<RemoteProcess>,
    ) -> Self {
        let (sink, source) = frames.split();
        let (outbox, outbox_rx) = mpsc::channel::<Bytes>(OUTBOX_MAX);
        let pending = PendingCalls::default();
        let response_count = Arc::new(AtomicU64::new(0));
        let callers = pending.clone();
        let count = response_count.clone();
        let remote = process.clone();
        tokio::spawn(async move {
            // The outbox closes when either branch finishes, so later requests are reported as not
            // sent.
            let has_disconnected = tokio::select! {
                result = write_queued(sink, outbox_rx) => result.is_err(),
                () = dispatch_responses(source, &callers, &count) => true,
            };
            remote
                .has_disconnected
                .store(has_disconnected, Ordering::Relaxed);
            // Dropping the senders fails all pending requests immediately.
            callers.lock().clear();
        });
        Self {
            process,
            outbox,
            pending,
            response_count,
        }
    }

    fn enqueue(&self, request_id: u64, frame: Bytes) -> Result<InFlightRequest, WireError> {
        let (sender, response) = oneshot::channel();
        self.pending.lock().insert(request_id, sender);
        let in_flight = InFlightRequest {
            process: self.process.clone(),
            request_id,
            response,
            response_count: self.response_count.load(Ordering::Relaxed),
            pending: self.pending.clone(),
        };
        match self.outbox.try_send(frame) {
            Ok(()) => Ok(in_flight),
            Err(_) => Err(WireError::Rejected(
                "too many requests wait to be sent".to_owned(),
            )),
        }
    }
}

fn remove_pending(pending: &PendingCalls, request_id: u64) {
    pending.lock().remove(&request_id);
}

/// Routes each response to its caller until the connection closes.
async fn dispatch_responses(
    mut source: impl Stream<Item = Result<BytesMut, std::io::Error>> + Unpin,
    pending: &PendingCalls,
    response_count: &AtomicU64,
) {
    while let Some(Ok(frame)) = source.next().await {
        response_count.fetch_add(1, Ordering::Relaxed);
        let Ok(Envelope { request_id, body }) = codec::decode::<Envelope<PeerResponse>>(&frame)
        else {
            return;
        };
        if let Some(sender) = pending.lock().remove(&request_id) {
            let _ = sender.send(body);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::HANG_TIMEOUT;
    use futures::SinkExt as _;

    const LARGE: usize = 1 << 20;

    fn framed(
        io: tokio::io::DuplexStream,
    ) -> Framed<tokio::io::DuplexStream, LengthDelimitedCodec> {
        LengthDelimitedCodec::builder()
            .max_frame_length(2 * LARGE)
            .new_framed(io)
    }

    /// Both nodes send more than the connection can buffer, and the peer does not read the second
    /// request before it has sent its first response.
    #[tokio::test]
    async fn large_request_and_large_response_do_not_deadlock() {
        let (client, server) = tokio::io::duplex(4_096);
        let connection = PeerConnection::spawn(framed(client), Arc::default());
        let mut first = connection.enqueue(1, Bytes::from_static(b"first")).unwrap();
        let mut second = connection.enqueue(2, Bytes::from(vec![0; LARGE])).unwrap();
        let serve = async move {
            let mut server = framed(server);
            assert_eq!(server.next().await.expect("a frame").unwrap(), "first");
            let response = |request_id, len| Envelope {
                request_id,
                body: PeerResponse::Transfer(Err("x".repeat(len))),
            };
            server
                .send(Bytes::from(codec::encode(&response(1, LARGE))))
                .await
                .expect("sent");
            assert_eq!(server.next().await.expect("a frame").unwrap().len(), LARGE);
            server
                .send(Bytes::from(codec::encode(&response(2, 1))))
                .await
                .expect("sent");
        };
        let exchange = async { tokio::join!(serve, &mut first.response, &mut second.response) };
        let ((), first, second) = timeout(HANG_TIMEOUT, exchange).await.expect("no deadlock");
        assert!(first.is_ok() && second.is_ok());
        assert!(connection.pending.lock().is_empty());
    }

    #[tokio::test]
    async fn request_fails_when_outbox_is_full() {
        let (client, _server) = tokio::io::duplex(64);
        let connection = PeerConnection::spawn(framed(client), Arc::default());
        let results: Vec<_> = (0..=OUTBOX_MAX as u64)
            .map(|request_id| connection.enqueue(request_id, Bytes::from_static(b"q")))
            .collect();
        assert_eq!(
            results.iter().filter(|result| result.is_err()).count(),
            1,
            "only the last request fails"
        );
        assert_eq!(connection.pending.lock().len(), OUTBOX_MAX);
        drop(results);
        assert!(
            connection.pending.lock().is_empty(),
            "dropped requests are no longer pending"
        );
    }
}
