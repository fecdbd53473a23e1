//! All of the node's waiting primitives: sleeps, timeouts, and periodic ticks.
//!
//! A wait does not measure time. It uses the runtime's timer, which may fire late and which pauses
//! while the machine is suspended. To measure elapsed time, read the [`Clock`](super::Clock). A
//! rule that must hold after a suspension must not depend on a wait alone.

#![allow(
    clippy::disallowed_methods,
    reason = "this module wraps the timer APIs"
)]

use std::future::{Future, IntoFuture};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;
use tokio::time::{Instant, Interval, MissedTickBehavior};

/// The error returned when a future times out. The future is dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("timed out")]
pub struct TimedOut;

/// The instant at which a wait times out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Deadline(Instant);

impl Deadline {
    pub fn after(duration: Duration) -> Self {
        Self(Instant::now() + duration)
    }

    pub fn has_passed(self) -> bool {
        Instant::now() >= self.0
    }
}

pub fn sleep(duration: Duration) -> impl Future<Output = ()> + Send {
    tokio::time::sleep(duration)
}

/// Blocks the current thread. Do not call this on an async runtime thread.
pub fn sleep_thread(duration: Duration) {
    std::thread::sleep(duration);
}

/// Receives the next message from a channel, blocking for at most `duration`.
pub fn recv_timeout<T>(receiver: &Receiver<T>, duration: Duration) -> Result<T, RecvTimeoutError> {
    receiver.recv_timeout(duration)
}

/// Awaits `future` for at most `duration`.
pub async fn timeout<W: IntoFuture>(duration: Duration, future: W) -> Result<W::Output, TimedOut> {
    tokio::time::timeout(duration, future)
        .await
        .map_err(|_| TimedOut)
}

/// Awaits `future` until it completes or `deadline` passes.
pub async fn timeout_at<W: IntoFuture>(
    deadline: Deadline,
    future: W,
) -> Result<W::Output, TimedOut> {
    tokio::time::timeout_at(deadline.0, future)
        .await
        .map_err(|_| TimedOut)
}

/// A periodic timer.
#[derive(Debug)]
pub struct Ticker(Interval);

/// Creates a timer that ticks immediately and then every `period`, which must be nonzero. It does
/// not catch up on missed ticks.
pub fn ticker(period: Duration) -> Ticker {
    let mut interval = tokio::time::interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    Ticker(interval)
}

impl Ticker {
    /// Waits for the next tick. This method is cancel safe.
    pub async fn next(&mut self) {
        self.0.tick().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn pending_future_times_out_at_deadline() {
        let deadline = Deadline::after(Duration::from_millis(1));
        assert_eq!(
            timeout_at(deadline, std::future::pending::<()>()).await,
            Err(TimedOut)
        );
        assert!(deadline.has_passed());
        assert_eq!(timeout(Duration::from_secs(60), async { 7 }).await, Ok(7));
        assert!(!Deadline::after(Duration::from_secs(60)).has_passed());
    }
}
