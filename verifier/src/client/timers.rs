//! All of the crate's timers and blocking waits. A wait may end late, so it is never used to
//! measure time or to decide freshness.
#![allow(clippy::disallowed_methods, reason = "all waits go here")]

#[cfg(test)]
use super::tests::virtual_time as time;
use std::future::Future;
use std::pin::Pin;
use std::sync::mpsc::Receiver;
use std::time::Duration;
#[cfg(not(test))]
use tokio::time;

/// The maximum interval between freshness checks.
pub(super) const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Waits for at least `duration`.
pub async fn sleep(duration: Duration) {
    time::sleep(duration).await;
}

/// Returns the future's output, or `None` if it takes longer than `duration`.
pub async fn timeout<T>(duration: Duration, future: impl Future<Output = T>) -> Option<T> {
    time::timeout(duration, future).await.ok()
}

/// Blocks until a message arrives, or returns `None` after `duration`.
pub(super) fn recv_timeout<T>(receiver: &Receiver<T>, duration: Duration) -> Option<T> {
    receiver.recv_timeout(duration).ok()
}

/// A one-shot timer. Setting it again replaces the deadline.
#[derive(Default)]
pub(super) struct Timer(Option<Pin<Box<time::Sleep>>>);

impl Timer {
    pub(super) fn set(&mut self, duration: Duration) {
        let deadline = time::Instant::now() + duration;
        match &mut self.0 {
            Some(sleep) => sleep.as_mut().reset(deadline),
            slot => *slot = Some(Box::pin(time::sleep_until(deadline))),
        }
    }

    pub(super) fn clear(&mut self) {
        self.0 = None;
    }

    pub(super) fn is_set(&self) -> bool {
        self.0.is_some()
    }

    /// Waits until the timer fires, or forever if it is not set.
    pub(super) async fn wait(&mut self) {
        match &mut self.0 {
            Some(sleep) => sleep.as_mut().await,
            None => std::future::pending().await,
        }
        self.0 = None;
    }
}
