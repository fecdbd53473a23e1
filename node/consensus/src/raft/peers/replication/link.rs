//! A replication connection that times out on lack of progress, not on total duration.
//!
//! A sender can't see whether a large message is moving, because socket buffers and proxies absorb
//! megabytes. The receiver therefore sends *progress reports*, which are empty frames.

use crate::raft::peers::wire::{FramedStream, WireError};
use bytes::Bytes;
use curfew_model::codec;
use curfew_platform::clock::wait::{Deadline, Ticker, ticker};
use futures::{FutureExt as _, SinkExt, StreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

/// How often a link reports its own progress and checks the peer's.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of times that a timeout is doubled.
const DOUBLINGS_MAX: u32 = 4;

/// Extends a timeout after failures, so that a link or disk with long stalls eventually succeeds.
pub(super) fn backoff_ms(base_ms: u64, failures: u32) -> u64 {
    base_ms << failures.min(DOUBLINGS_MAX)
}

pub(super) struct Link {
    frames: FramedStream,
    ticker: Ticker,
    /// How much of an incomplete message had arrived at the last check.
    partial_bytes: usize,
    /// `None` if there has been progress since the last wait began.
    deadline: Option<Deadline>,
}

impl Link {
    pub(super) fn new(frames: FramedStream) -> Self {
        Self {
            frames,
            ticker: ticker(CHECK_INTERVAL),
            partial_bytes: 0,
            deadline: None,
        }
    }

    /// Buffers a message to be written during [`Self::receive`]. The caller must limit the number
    /// of messages in flight.
    pub(super) fn queue(&mut self, message: &impl Serialize) -> Result<(), WireError> {
        let frame = Bytes::from(codec::encode(message));
        Ok(self.frames.start_send_unpin(frame)?)
    }

    /// Writes a short message immediately.
    pub(super) async fn send(&mut self, message: &impl Serialize) -> Result<(), WireError> {
        self.send_all([message]).await
    }

    /// Writes short messages immediately, in one system call.
    pub(super) async fn send_all(
        &mut self,
        messages: impl IntoIterator<Item: Serialize>,
    ) -> Result<(), WireError> {
        for message in messages {
            self.queue(&message)?;
        }
        Ok(SinkExt::<Bytes>::flush(&mut self.frames).await?)
    }

    /// Returns the next message, or fails after `stall_ms` without progress. Canceling this call
    /// neither loses data nor restarts the timeout.
    pub(super) async fn receive<T: DeserializeOwned>(
        &mut self,
        stall_ms: Option<u64>,
    ) -> Result<T, WireError> {
        loop {
            let start_timer = || stall_ms.map(|ms| Deadline::after(Duration::from_millis(ms)));
            self.deadline = self.deadline.or_else(start_timer);
            let next_frame = poll_fn(|context| {
                match SinkExt::<Bytes>::poll_flush_unpin(&mut self.frames, context) {
                    Poll::Ready(Err(error)) => Poll::Ready(Some(Err(error))),
                    _ => self.frames.poll_next_unpin(context),
                }
            });
            tokio::select! {
                biased;
                frame = next_frame => {
                    let frame = frame.ok_or(WireError::Closed)??;
                    self.partial_bytes = 0;
                    self.deadline = None;
                    if !frame.is_empty() {
                        return Ok(codec::decode(&frame)?);
                    }
                }
                () = self.ticker.next() => {
                    if self.frames.read_buffer().len() > self.partial_bytes {
                        self.partial_bytes = self.frames.read_buffer().len();
                        self.deadline = None;
                        self.report_progress();
                    } else if let Some(ms) = stall_ms && self.deadline.is_some_and(Deadline::has_passed) {
                        return Err(WireError::Stalled(ms));
                    }
                }
            }
        }
    }

    /// Keeps the peer from timing out during local work whose duration depends on the data's size.
    pub(super) async fn keep_alive<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                result = &mut work => return result,
                () = self.ticker.next() => self.report_progress(),
            }
        }
    }

    fn report_progress(&mut self) {
        // If the connection has failed, the next message reports the error.
        let _ = self.frames.send(Bytes::new()).now_or_never();
    }
}
