//! Requests to other nodes. One connection per node multiplexes many requests, and responses can
//! arrive in any order. Large writes use a second connection so that they do not delay votes.

use super::handshake::dial_member;
use super::local::Local;
use super::wire::{Answered, ConnectionKind, Numbered, PeerRequest, Pong, WireError, write_queued};
use bytes::{Bytes, BytesMut};
use curfew_model::codec;
use curfew_model::domain::NodeId;
use curfew_platform::clock::wait::{Deadline, timeout, timeout_at};
use futures::{Stream, StreamExt};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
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
    NoAnswer(NodeId),
}

type PendingCalls = Arc<Mutex<BTreeMap<u64, oneshot::Sender<Answered>>>>;

struct PeerConnection {
    outbox: mpsc::Sender<Bytes>,
    waiting: PendingCalls,
    /// Counts the responses, to distinguish a dead connection from a slow response.
    responses: Arc<AtomicU64>,
}

/// A request awaiting its response. Dropping it removes its entry from `pending`, so that a late
/// response is discarded.
struct Sent {
    number: u64,
    answer: oneshot::Receiver<Answered>,
    responses: u64,
    waiting: PendingCalls,
}

impl Drop for Sent {
    fn drop(&mut self) {
        forget(&self.waiting, self.number);
    }
}

/// Sends requests to peers. Channels are keyed by node and by whether they carry large writes.
pub(crate) struct Calls {
    local: Arc<Local>,
    lines: Mutex<BTreeMap<(NodeId, bool), Arc<CallLine>>>,
}

struct CallLine {
    /// The lock is held while connecting.
    connection: Arc<AsyncMutex<Option<PeerConnection>>>,
    number: AtomicU64,
    /// Incremented for each new connection.
    opened: Arc<AtomicU64>,
}

impl CallLine {
    /// Drops the connection if no response has arrived since `response_count` was read.
    fn give_up(&self, responses: u64) {
        let Ok(mut connection) = self.connection.try_lock() else {
            return;
        };
        let Some(open) = connection.as_ref() else {
            return;
        };
        if open.responses.load(Ordering::Relaxed) == responses {
            *connection = None;
        }
    }
}

impl Calls {
    pub(crate) fn new(local: Arc<Local>) -> Self {
        Self {
            local,
            lines: Mutex::default(),
        }
    }

    /// Sends a request to a member and waits for the response. The timeout is extended to allow for
    /// the latency to that member.
    ///
    /// # Errors
    /// See [`PeerCallError`]. After [`PeerCallError::NotSent`], a write was definitely not applied.
    pub(crate) async fn ask(
        &self,
        to: NodeId,
        call: PeerRequest,
        ms: u64,
    ) -> Result<Answered, PeerCallError> {
        let not_sent = |why: &str| PeerCallError::NotSent(to, WireError::Refused(why.to_owned()));
        let address = self.local.member(to).map(|member| member.peer);
        let address = address.ok_or_else(|| not_sent("it is not a member"))?;
        let ms = ms + self.local.round_trips.slack_ms_to(to);
        let line = self.line(to, call.is_large());
        let opened = line.opened.load(Ordering::Relaxed);
        let deadline = Deadline::after(Duration::from_millis(ms));
        let sent = timeout(
            Duration::from_millis(ms),
            self.send(&line, to, address, call),
        )
        .await;
        let sent = sent.map_err(|_| not_sent("connecting took too long"))?;
        let mut sent = sent.map_err(|error| PeerCallError::NotSent(to, error))?;
        match timeout_at(deadline, &mut sent.answer).await {
            Ok(Ok(answered)) => Ok(answered),
            Ok(Err(_)) => Err(PeerCallError::NoAnswer(to)),
            Err(_) => {
                // Keep a connection opened after the request began, because it hasn't had the full
                // timeout to respond.
                if line.opened.load(Ordering::Relaxed) == opened {
                    line.give_up(sent.responses);
                }
                Err(PeerCallError::NoAnswer(to))
            }
        }
    }

    /// Measures the round-trip time to a member, connecting first if necessary.
    pub(crate) async fn ping(&self, to: NodeId) -> Option<Pong> {
        let (line, address) = (self.line(to, false), self.local.member(to)?.peer);
        drop(self.connected(&line, to, address).await.ok()?);
        let sent = self.local.clock.boot();
        let answered = self.ask(to, PeerRequest::Ping(()), PING_TIMEOUT_MS).await;
        let Ok(Answered::Pong(pong)) = answered else {
            return None;
        };
        let took_us = self.local.clock.boot().us_since(sent);
        self.local.round_trips.note(to, took_us);
        Some(pong)
    }

    fn line(&self, to: NodeId, is_large: bool) -> Arc<CallLine> {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines
            .entry((to, is_large))
            .or_insert_with(|| {
                Arc::new(CallLine {
                    connection: Arc::default(),
                    number: 0.into(),
                    opened: Arc::default(),
                })
            })
            .clone()
    }

    async fn send(
        &self,
        line: &CallLine,
        to: NodeId,
        address: String,
        call: PeerRequest,
    ) -> Result<Sent, WireError> {
        let number = line.number.fetch_add(1, Ordering::Relaxed);
        let needs_protocol = call.needs_protocol();
        let frame = Bytes::from(codec::encode(&Numbered { number, body: call }));
        let connection = self.connected(line, to, address).await?;
        // A node closes the connection if it cannot decode a request, which would fail other
        // requests too.
        if needs_protocol
            .is_some_and(|protocol| self.local.known_peers.speaks_less_than(to, protocol))
        {
            return Err(WireError::Refused(
                "its release does not know this request".to_owned(),
            ));
        }
        let open = connection.as_ref().ok_or(WireError::Closed)?;
        open.post(number, frame)
    }

    /// Returns the channel's connection. Connecting happens in a separate task, because on a slow
    /// link it can outlast the request's timeout.
    async fn connected(
        &self,
        line: &CallLine,
        to: NodeId,
        address: String,
    ) -> Result<OwnedMutexGuard<Option<PeerConnection>>, WireError> {
        let mut connection = line.connection.clone().lock_owned().await;
        if connection.as_ref().is_some_and(|it| !it.outbox.is_closed()) {
            return Ok(connection);
        }
        let (local, opened) = (self.local.clone(), line.opened.clone());
        let connecting = tokio::spawn(async move {
            let frames = dial_member(&local, to, &address, ConnectionKind::Calls(())).await?;
            opened.fetch_add(1, Ordering::Relaxed);
            *connection = Some(PeerConnection::over(frames));
            Ok(connection)
        });
        connecting.await.unwrap_or(Err(WireError::Closed))
    }
}

impl PeerConnection {
    fn over<T: AsyncRead + AsyncWrite + Send + 'static>(
        frames: Framed<T, LengthDelimitedCodec>,
    ) -> Self {
        let (sink, source) = frames.split();
        let (outbox, queued) = mpsc::channel::<Bytes>(OUTBOX_MAX);
        let waiting = PendingCalls::default();
        let responses = Arc::new(AtomicU64::new(0));
        let (answered, count) = (waiting.clone(), responses.clone());
        tokio::spawn(async move {
            // The outbox closes when either branch finishes, so later requests are reported as not
            // sent.
            tokio::select! {
                _ = write_queued(sink, queued) => {}
                () = deliver(source, &answered, &count) => {}
            }
            // Dropping the senders fails all pending requests immediately.
            answered
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .clear();
        });
        Self {
            outbox,
            waiting,
            responses,
        }
    }

    fn post(&self, number: u64, frame: Bytes) -> Result<Sent, WireError> {
        let (reply, answer) = oneshot::channel();
        self.waiting
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(number, reply);
        let sent = Sent {
            number,
            answer,
            responses: self.responses.load(Ordering::Relaxed),
            waiting: self.waiting.clone(),
        };
        match self.outbox.try_send(frame) {
            Ok(()) => Ok(sent),
            Err(_) => Err(WireError::Refused(
                "too many requests wait to be sent".to_owned(),
            )),
        }
    }
}

fn forget(waiting: &PendingCalls, number: u64) {
    waiting
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .remove(&number);
}

/// Routes each response to its caller until the connection closes.
async fn deliver(
    mut source: impl Stream<Item = Result<BytesMut, std::io::Error>> + Unpin,
    waiting: &PendingCalls,
    responses: &AtomicU64,
) {
    while let Some(Ok(frame)) = source.next().await {
        responses.fetch_add(1, Ordering::Relaxed);
        let Ok(Numbered { number, body }) = codec::decode::<Numbered<Answered>>(&frame) else {
            return;
        };
        if let Some(reply) = waiting
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .remove(&number)
        {
            let _ = reply.send(body);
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
        let (here, there) = tokio::io::duplex(4_096);
        let connection = PeerConnection::over(framed(here));
        let mut first = connection
            .post(1, Bytes::from_static(b"first"))
            .expect("room");
        let mut second = connection
            .post(2, Bytes::from(vec![0; LARGE]))
            .expect("room");
        let answerer = async move {
            let mut there = framed(there);
            assert_eq!(
                there.next().await.expect("a frame").expect("whole"),
                "first"
            );
            let answer = |number, code| Numbered {
                number,
                body: Answered::Transfer(Err("x".repeat(code))),
            };
            there
                .send(Bytes::from(codec::encode(&answer(1, LARGE))))
                .await
                .expect("sent");
            assert_eq!(
                there.next().await.expect("a frame").expect("whole").len(),
                LARGE
            );
            there
                .send(Bytes::from(codec::encode(&answer(2, 1))))
                .await
                .expect("sent");
        };
        let both = async { tokio::join!(answerer, &mut first.answer, &mut second.answer) };
        let ((), first, second) = timeout(HANG_TIMEOUT, both)
            .await
            .expect("nobody waits for ever");
        assert!(first.is_ok() && second.is_ok());
        assert!(connection.waiting.lock().expect("whole").is_empty());
    }

    #[tokio::test]
    async fn request_that_did_not_fit_is_dropped() {
        let (here, _there) = tokio::io::duplex(64);
        let connection = PeerConnection::over(framed(here));
        let posted: Vec<_> = (0..=OUTBOX_MAX as u64)
            .map(|number| connection.post(number, Bytes::from_static(b"q")))
            .collect();
        assert_eq!(
            posted.iter().filter(|posted| posted.is_err()).count(),
            1,
            "the last one"
        );
        assert_eq!(connection.waiting.lock().expect("whole").len(), OUTBOX_MAX);
        drop(posted);
        assert!(
            connection.waiting.lock().expect("whole").is_empty(),
            "nobody waits for the answers any more"
        );
    }
}
