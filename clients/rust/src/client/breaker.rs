//! A circuit breaker, which makes calls fail fast during a known outage.

use crate::error::warn;
use crate::{Error, lock};
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, MutexGuard};

/// How long a failure counts as evidence of an outage.
const OUTAGE_TTL: Duration = Duration::from_secs(10);
/// The pause after a failure that kept its caller waiting. It matches `Retry-After`.
const COOLDOWN: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Breaker {
    last_failure: Mutex<Option<Failure>>,
    probe: AsyncMutex<()>,
}

struct Failure {
    at: Duration,
    was_slow: bool,
    reason: String,
}

impl Breaker {
    /// During an outage, admits one call at a time as a probe, and returns a guard for it.
    pub(super) fn admit(&self, now: Duration) -> Result<Option<MutexGuard<'_, ()>>, Error> {
        match &*lock(&self.last_failure) {
            Some(failure) if now < failure.at + OUTAGE_TTL => match self.probe.try_lock() {
                Ok(probe) if !failure.was_slow || now >= failure.at + COOLDOWN => Ok(Some(probe)),
                _ => Err(Error::unavailable(&failure.reason)),
            },
            _ => Ok(None),
        }
    }

    pub(super) fn record_response(&self) {
        *lock(&self.last_failure) = None;
    }

    pub(super) fn record_failure(&self, at: Duration, was_slow: bool, error: &Error) {
        let reason = format!("no node is available: {error}");
        let mut last_failure = lock(&self.last_failure);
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

    #[test]
    fn outage_admits_one_probe_at_a_time() {
        let breaker = Breaker::default();
        breaker.record_failure(Duration::ZERO, true, &Error::unavailable("timeout"));
        assert!(breaker.admit(COOLDOWN / 2).is_err());
        let probe = breaker.admit(COOLDOWN).unwrap();
        assert!(breaker.admit(COOLDOWN).is_err());
        assert!(breaker.admit(OUTAGE_TTL).unwrap().is_none());
        drop(probe);
        assert!(breaker.admit(COOLDOWN).unwrap().is_some());
        breaker.record_response();
        assert!(breaker.admit(COOLDOWN).unwrap().is_none());
    }
}
