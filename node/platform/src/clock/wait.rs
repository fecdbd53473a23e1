//! All of the node's waiting primitives: sleeps, timeouts, and periodic ticks.
//!
//! A wait does not measure time. It uses the runtime's timer, which may fire late and which pauses
//! while the machine is suspended. To measure elapsed time, read the [`Clock`](super::Clock). A
//! rule that must hold after a suspension must not depend on a wait alone.

#![allow(clippy::disallowed_methods, reason = "this is the door")]

use std::future::{Future, IntoFuture};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;
use tokio::time::{Instant, Interval, MissedTickBehavior};

/// The time ended before the work was done. The work was dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("timed out")]
pub struct TimedOut;

/// The moment at which a wait ends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Deadline(Instant);

impl Deadline {
    /// The moment `time` from now.
    #[must_use]
    pub fn after(time: Duration) -> Self {
        Self(Instant::now() + time)
    }

    /// Whether the moment has passed.
    #[must_use]
    pub fn has_passed(self) -> bool {
        Instant::now() >= self.0
    }
}

/// Returns after `time`.
pub fn sleep(time: Duration) -> impl Future<Output = ()> + Send {
    tokio::time::sleep(time)
}

/// Blocks this thread for `time`. Do not call it on a thread of an async runtime.
pub fn sleep_thread(time: Duration) {
    std::thread::sleep(time);
}

/// Receives the next message of a channel. Blocks this thread for at most `time`.
///
/// # Errors
/// When no message came in time, or all senders are gone.
pub fn receive<T>(from: &Receiver<T>, time: Duration) -> Result<T, RecvTimeoutError> {
    from.recv_timeout(time)
}

/// Runs `work` for at most `time`.
///
/// # Errors
/// When the time ended first.
pub async fn timeout<W: IntoFuture>(time: Duration, work: W) -> Result<W::Output, TimedOut> {
    tokio::time::timeout(time, work).await.map_err(|_| TimedOut)
}

/// Runs `work` until `deadline` at most.
///
/// # Errors
/// When the deadline passed first.
pub async fn timeout_at<W: IntoFuture>(deadline: Deadline, work: W) -> Result<W::Output, TimedOut> {
    tokio::time::timeout_at(deadline.0, work)
        .await
        .map_err(|_| TimedOut)
}

/// A periodic timer.
#[derive(Debug)]
pub struct Ticks(Interval);

/// Ticks at once, and then every `period`, which must not be zero. Missed ticks are not made up
/// for.
#[must_use]
pub fn ticks(period: Duration) -> Ticks {
    let mut interval = tokio::time::interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    Ticks(interval)
}

impl Ticks {
    /// Waits for the next tick. If this future is dropped before the tick, no tick is lost.
    pub async fn next(&mut self) {
        self.0.tick().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unfinished_work_is_dropped_at_the_deadline() {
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
