//! Charges the HTTP library's buffers to the memory budget.
//!
//! The library doesn't reveal its buffers and doesn't shrink them. They grow to hold what a client
//! sends between two responses, and what is written at once, so this wrapper measures both. The library
//! also parses all of the pipelined requests and chunks that it has read, so the wrapper counts them first.

use super::connections::{charge, held_bytes, requests_begun, wake_soon};
use super::framing::Framing;
use curfew_platform::budget::{Charge, FREE_BYTES, Purpose};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The library enlarges its first buffers when they hold more than this.
const INITIAL_BYTES: usize = 7 << 10;
/// The library stops reading when this much is unprocessed.
const READ_BUFFER_MAX_BYTES: usize = 128 << 10;
/// The library doesn't copy larger bodies, which have their own charge.
const WRITE_BUFFER_MAX_BYTES: usize = 32 << 10;
/// The memory of a parsed request that waits for its turn.
const PARSED_REQUEST_BYTES: usize = 6 << 10;
/// The memory of a parsed chunk that waits for its handler.
const PARSED_CHUNK_BYTES: usize = 64;
/// The library stops reading before more chunks than this wait.
const PARSED_CHUNKS_MAX: usize = 64 << 10;

/// A stream that stops reading while the budget has no room for a larger buffer.
pub struct Metered<IO> {
    stream: IO,
    read_since_response: usize,
    largest_read: usize,
    largest_write: usize,
    buffers: Charge,
    framing: Framing,
    parsed_requests: Charge,
}

impl<IO> Metered<IO> {
    /// Must be called on the connection's task.
    pub fn new(stream: IO) -> Self {
        Self {
            stream,
            read_since_response: 0,
            largest_read: 0,
            largest_write: 0,
            buffers: charge(),
            framing: Framing::default(),
            parsed_requests: charge(),
        }
    }

    fn parsed_bytes(&self) -> usize {
        self.framing.requests.saturating_sub(requests_begun()) * PARSED_REQUEST_BYTES
            + self.framing.chunks.min(PARSED_CHUNKS_MAX) * PARSED_CHUNK_BYTES
    }

    /// Records that a response is being written from a buffer of `length` bytes.
    fn record_write(&mut self, cx: &Context<'_>, length: usize) {
        if length.min(WRITE_BUFFER_MAX_BYTES) > self.largest_write {
            self.largest_write = length.min(WRITE_BUFFER_MAX_BYTES);
            self.buffers.set(self.buffer_bytes());
        }
        if self.framing.requests <= requests_begun() {
            self.framing.chunks = 0;
        }
        if self.parsed_requests.bytes() > 0 {
            self.parsed_requests.set(self.parsed_bytes());
        }
        // The next request may be waiting for memory that it no longer needs.
        if std::mem::take(&mut self.read_since_response) > self.largest_read {
            cx.waker().wake_by_ref();
        }
    }

    /// A buffer doubles when it is full.
    fn buffer_bytes(&self) -> usize {
        let grown = [self.largest_read, self.largest_write].into_iter();
        let grown = grown.filter(|bytes| *bytes > INITIAL_BYTES);
        grown.map(|bytes| FREE_BYTES + 2 * bytes).sum()
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for Metered<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.read_since_response > self.largest_read {
            let previous = self.largest_read;
            self.largest_read = self.read_since_response.min(READ_BUFFER_MAX_BYTES);
            let bytes = self.buffer_bytes();
            if !self.buffers.try_raise(bytes, Purpose::Bulk) {
                // A request that has memory for its body must be able to receive it.
                if held_bytes() <= self.buffers.bytes() + self.parsed_requests.bytes() {
                    self.largest_read = previous;
                    wake_soon(cx);
                    return Poll::Pending;
                }
                self.buffers.set(bytes);
            }
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        let received = &buffer.filled()[before..];
        self.read_since_response += received.len();
        self.framing.advance(received);
        let bytes = self.parsed_bytes();
        if !self.parsed_requests.try_raise(bytes, Purpose::Bulk) {
            return Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()));
        }
        Poll::Ready(Ok(()))
    }
}

impl<IO: AsyncWrite + Unpin> AsyncWrite for Metered<IO> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.record_write(cx, bytes.len());
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.record_write(cx, parts.first().map_or(0, |head| head.len()));
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
