//! Aborts a streaming response when its session ends.

use crate::{BoxFuture, Error, User};
use std::pin::Pin;
use std::task::{Context, Poll};

pub(crate) type Chunk<T, E> = Poll<Option<Result<T, E>>>;

/// A response body that fails when the session ends, so that it doesn't appear complete.
pub struct WatchedBody<B> {
    pub(crate) inner: B,
    user: Option<User>,
    ended: Option<BoxFuture<'static, Error>>,
    has_started: bool,
}

impl<B: Unpin> WatchedBody<B> {
    pub(crate) fn new(inner: B, user: Option<User>) -> Self {
        Self {
            inner,
            user,
            ended: None,
            has_started: false,
        }
    }

    pub(crate) fn poll_chunk<T, E>(
        &mut self,
        context: &mut Context<'_>,
        poll_inner: impl FnOnce(Pin<&mut B>, &mut Context<'_>) -> Chunk<T, E>,
        convert_error: impl FnOnce(Error) -> E,
    ) -> Chunk<T, E> {
        let chunk = poll_inner(Pin::new(&mut self.inner), context);
        let is_first = !std::mem::replace(&mut self.has_started, true);
        // An ordinary page is a single chunk, which needs no watch.
        if matches!(chunk, Poll::Ready(None)) || (is_first && chunk.is_ready()) {
            return chunk;
        }
        if let Some(user) = self.user.take() {
            self.ended = Some(Box::pin(async move { user.ended().await }));
        }
        match self
            .ended
            .as_mut()
            .map(|ended| ended.as_mut().poll(context))
        {
            Some(Poll::Ready(error)) => {
                // Keep failing if the body is polled again.
                self.ended = Some(Box::pin(std::future::ready(error.clone())));
                Poll::Ready(Some(Err(convert_error(error))))
            }
            _ => chunk,
        }
    }
}
