//! Aborts a streaming response when its session ends, or when no node can confirm that session.

use crate::{BoxFuture, Error, User};
use curfew_verifier::sleep;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// The time for a page to finish, or for a handler to close its WebSocket.
const GRACE_PERIOD: Duration = Duration::from_secs(1);
/// The time for the last chunk to be sent, because an abort discards buffered data.
const FLUSH_DELAY: Duration = Duration::from_millis(100);
/// A WebSocket close frame with the code 1008.
const POLICY_VIOLATION: &[u8] = b"\x88\x02\x03\xf0";
/// A WebSocket close frame with the code 1013.
const TRY_AGAIN_LATER: &[u8] = b"\x88\x02\x03\xf5";

pub(crate) type Chunk<T, E> = Poll<Option<Result<T, E>>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BodyKind {
    /// A page or a download. Compression makes them indistinguishable.
    Document,
    EventStream,
    /// Only actix-web sends a WebSocket's frames through the body.
    WebSocket,
}

impl BodyKind {
    pub(crate) fn of_stream<'a>(header: impl Fn(&str) -> Option<&'a [u8]>) -> Self {
        if header("sec-websocket-accept").is_some() {
            Self::WebSocket
        } else if header("content-type")
            .is_some_and(|value| value.starts_with(b"text/event-stream"))
        {
            Self::EventStream
        } else {
            Self::Document
        }
    }
}

/// A response body that fails when the session ends, so that it doesn't appear complete.
#[cfg_attr(
    not(feature = "actix-web"),
    allow(unreachable_pub, reason = "only the actix module exports it")
)]
pub struct WatchedBody<B> {
    pub(crate) inner: B,
    user: Option<User>,
    ended: Option<BoxFuture<'static, Error>>,
    kind: BodyKind,
    has_started: bool,
    has_ended: bool,
    pub(crate) is_truncated: bool,
}

impl<B: Unpin> WatchedBody<B> {
    pub(crate) fn new(inner: B, user: Option<User>, kind: BodyKind) -> Self {
        Self {
            inner,
            user,
            ended: None,
            kind,
            has_started: false,
            has_ended: false,
            is_truncated: false,
        }
    }

    pub(crate) fn poll_chunk<T, E>(
        &mut self,
        context: &mut Context<'_>,
        poll_inner: impl FnOnce(Pin<&mut B>, &mut Context<'_>) -> Chunk<T, E>,
        convert_bytes: impl FnOnce(&'static [u8]) -> T,
        convert_error: impl FnOnce(Error) -> E,
    ) -> Chunk<T, E> {
        let chunk = if self.is_truncated {
            Poll::Pending
        } else {
            poll_inner(Pin::new(&mut self.inner), context)
        };
        let is_first = !std::mem::replace(&mut self.has_started, true);
        // An ordinary page is a single chunk, which needs no watch.
        if matches!(chunk, Poll::Ready(None)) || (is_first && chunk.is_ready()) {
            return chunk;
        }
        if let Some(user) = self.user.take() {
            self.ended = Some(Box::pin(wait_for_abort(user, self.kind)));
        }
        let Some(Poll::Ready(error)) = self
            .ended
            .as_mut()
            .map(|ended| ended.as_mut().poll(context))
        else {
            return chunk;
        };
        // Keep failing if the body is polled again.
        self.ended = Some(Box::pin(std::future::ready(error.clone())));
        let has_just_ended = !std::mem::replace(&mut self.has_ended, true);
        // A slow client may still need the trailer of a compressed page.
        if has_just_ended && self.kind == BodyKind::Document && chunk.is_ready() {
            return chunk;
        }
        self.is_truncated = true;
        if has_just_ended && self.kind == BodyKind::WebSocket {
            let frame = if error.requires_login() {
                POLICY_VIOLATION
            } else {
                TRY_AGAIN_LATER
            };
            self.ended = Some(Box::pin(async {
                sleep(FLUSH_DELAY).await;
                error
            }));
            return Poll::Ready(Some(Ok(convert_bytes(frame))));
        }
        Poll::Ready(Some(Err(convert_error(error))))
    }
}

async fn wait_for_abort(user: User, kind: BodyKind) -> Error {
    if kind == BodyKind::Document {
        // The handler may have revoked its own user, for example to close the account.
        sleep(GRACE_PERIOD).await;
    }
    let error = user.ended().await;
    if kind == BodyKind::WebSocket {
        sleep(GRACE_PERIOD).await;
    }
    error
}
