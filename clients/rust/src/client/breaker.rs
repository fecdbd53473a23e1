//! A circuit breaker, which makes calls fail fast during a known outage.

use crate::Error;
use crate::error::warn;
use curfew_verifier::timeout;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, MutexGuard};

/// How long a failure counts as evidence of an outage.
const OUTAGE_TTL: Duration = Duration::from_secs(10);
/// The pause after a failure that kept its caller waiting. It matches `Retry-After`.
const COOLDOWN: Duration = Duration::from_secs(1);
/// How long a call waits for another call's probe.
const PROBE_WAIT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Breaker {
    last_failure: Mutex<Option<Failure>>,
    probe: AsyncMutex<()>,
    probe_count: AtomicU64,
}

struct Failure {
    at: Duration,
    was_slow: bool,
    reason: String,
}

impl Breaker {
    /// During an outage, admits one call at a time as a probe, and returns a guard for it.
    ///
    /// If probes fail quickly, other calls wait for one that started after they arrived. Otherwise,
    /// an open stream's background check could make a request fail after the nodes have recovered.
    pub(super) async fn admit(&self, now: Duration) -> Result<Option<MutexGuard<'_, ()>>, Error> {
        let count_at_arrival = self.probe_count.load(Ordering::Relaxed);
        let was_slow = match &*self.last_failure.lock() {
            Some(failure) if now < failure.at + OUTAGE_TTL => failure.was_slow,
            _ => return Ok(None),
        };
        let probe = if was_slow {
            self.probe.try_lock().ok()
        } else {
            timeout(PROBE_WAIT, self.probe.lock()).await
        };
        let last_failure = self.last_failure.lock();
        let Some(failure) = &*last_failure else {
            return Ok(None);
        };
        if probe.is_none()
            || self.probe_count.load(Ordering::Relaxed) != count_at_arrival
            || (failure.was_slow && now < failure.at + COOLDOWN)
        {
            return Err(Error::unavailable(&failure.reason));
        }
        self.probe_count.fetch_add(1, Ordering::Relaxed);
        Ok(probe)
    }

    pub(super) fn record_response(&self) {
        *self.last_failure.lock() = None;
    }

    pub(super) fn record_failure(&self, at: Duration, was_slow: bool, error: &Error) {
        let reason = format!("no node is available: {error}");
        let mut last_failure = self.last_failure.lock();
        if last_failure.is_none() {
            warn(&reason);
        }
        *last_failure = Some(Failure {
            at,
            was_slow,
            reason,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[tokio::test]
    async fn outage_admits_one_probe_at_a_time() {
        let breaker = Breaker::default();
        breaker.record_failure(Duration::ZERO, true, &Error::unavailable("timeout"));
        assert!(breaker.admit(COOLDOWN / 2).await.is_err());
        let probe = breaker.admit(COOLDOWN).await.unwrap();
        assert!(breaker.admit(COOLDOWN).await.is_err());
        assert!(breaker.admit(OUTAGE_TTL).await.unwrap().is_none());
        drop(probe);
        assert!(breaker.admit(COOLDOWN).await.unwrap().is_some());
        breaker.record_response();
        assert!(breaker.admit(COOLDOWN).await.unwrap().is_none());
    }

    #[tokio::test]
    async fn call_is_not_rejected_because_of_an_earlier_probe() {
        for has_recovered in [true, false] {
            let breaker = Breaker::default();
            breaker.record_failure(Duration::ZERO, false, &Error::unavailable("closed"));
            let probe = breaker.admit(COOLDOWN).await.unwrap();
            let mut waiting = Box::pin(breaker.admit(COOLDOWN));
            assert!(waiting.as_mut().now_or_never().is_none());
            if has_recovered {
                breaker.record_response();
            }
            drop(probe);
            assert_eq!(waiting.await.unwrap().is_none(), has_recovered);
        }
    }
}
