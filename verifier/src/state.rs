//! The state shared by a verifier and its follower, the task that reads the revocation feed.

use crate::clock::Reading;
use crate::core::Core;
use crate::events::Observer;
use crate::memory::Revocation;
use crate::status::{FeedStatus, Status, VerdictCounters};
use crate::watch::Watches;
use crate::{Fact, Refused, Verified};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

pub(crate) struct VerifierState {
    pub(crate) core: Arc<Core>,
    pub(crate) feed_status: FeedStatus,
    pub(crate) counters: VerdictCounters,
    pub(crate) watches: Arc<Watches>,
    observer: Observer,
    /// Whether the verifier was fresh at the last check.
    was_fresh: AtomicBool,
    /// Whether the task that follows the feed is running.
    running: AtomicBool,
    /// Throttles reports of API key rejections during remote checks.
    api_key_throttle: ReportThrottle,
    /// Throttles reports of JWTs that have a valid signature but invalid claims.
    invalid_claims_throttle: ReportThrottle,
    unknown_key_throttle: ReportThrottle,
    /// Notified whenever the follower has checked the lease or fetched the keys.
    check_completed: Notify,
    /// Wakes the follower before its next scheduled check.
    check_requested: Notify,
}

/// Verification waits for a missing key for at most this many of the feed task's periodic checks.
/// That is long enough to fetch the key from a healthy node.
const KEY_WAIT_CHECKS_MAX: usize = 8;

/// The minimum interval between reports triggered by incoming JWTs.
const REPORT_INTERVAL_US: u64 = 10_000_000;

/// Rate-limits an event. Holds the boot time of the last report in microseconds, or 0 if there was
/// none.
#[derive(Default)]
struct ReportThrottle(AtomicU64);

impl ReportThrottle {
    /// Returns whether a report is allowed now. Only one of several concurrent callers gets `true`.
    fn try_acquire(&self, now: Reading) -> bool {
        let now_us = now.boot_us.max(1);
        let last_us = self.0.load(Ordering::Relaxed);
        let is_due = last_us == 0 || now_us.saturating_sub(last_us) >= REPORT_INTERVAL_US;
        is_due
            && self
                .0
                .compare_exchange(last_us, now_us, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
    }
}

impl VerifierState {
    pub(crate) fn new(core: Arc<Core>, observer: Observer) -> Self {
        Self {
            core,
            feed_status: FeedStatus::default(),
            counters: VerdictCounters::default(),
            watches: Arc::default(),
            observer,
            was_fresh: AtomicBool::new(false),
            running: AtomicBool::new(false),
            api_key_throttle: ReportThrottle::default(),
            invalid_claims_throttle: ReportThrottle::default(),
            unknown_key_throttle: ReportThrottle::default(),
            check_completed: Notify::new(),
            check_requested: Notify::new(),
        }
    }

    /// Wakes callers that are waiting for a lease check or a key fetch.
    pub(crate) fn notify_check_completed(&self) {
        self.check_completed.notify_waiters();
    }

    pub(crate) async fn wait_for_check_request(&self) {
        self.check_requested.notified().await;
    }

    /// Returns how long the follower can wait before its next check, or `None` if the verifier is
    /// stale or waiting for keys.
    pub(crate) fn time_until_next_check(&self) -> Option<Duration> {
        self.lease_remaining()
            .filter(|_| !self.core.is_awaiting_keys())
    }

    /// Returns the time until the lease expires, or `None` if the verifier is stale.
    pub(crate) fn lease_remaining(&self) -> Option<Duration> {
        let now = self.core.reading();
        let lease = self
            .core
            .lease()
            .filter(|lease| lease.check(now).is_some())?;
        Some(Duration::from_micros(lease.left_us(now)))
    }

    /// Wakes the follower so that it checks the lease and the keys immediately.
    pub(crate) fn request_check(&self) {
        self.check_requested.notify_one();
    }

    /// Verifies a JWT, and wakes the follower if the JWT's key must be fetched.
    pub(crate) fn verify(&self, jwt: &str) -> Result<Verified, Refused> {
        let result = self.core.verify(jwt);
        if matches!(result, Err(Refused::Stale { .. })) && self.core.is_key_fetch_requested() {
            self.request_check();
        }
        result
    }

    /// Verifies a JWT, waiting briefly if its key is being fetched. The wait does not need a timer
    /// in the caller's runtime.
    pub(crate) async fn verify_async(&self, jwt: &str) -> Result<Verified, Refused> {
        for _ in 0..KEY_WAIT_CHECKS_MAX {
            let check_completed = self.check_completed.notified();
            let result = self.verify(jwt);
            if !matches!(result, Err(Refused::Stale { .. }))
                || !self.is_running()
                || !self.is_fresh()
            {
                return result;
            }
            // If the keys have arrived in the meantime, retry without waiting.
            if self.core.is_awaiting_keys() {
                check_completed.await;
            }
        }
        self.core.verify(jwt)
    }

    /// Sends an event to the observer. Panics are caught so that they cannot stop the follower.
    pub(crate) fn emit(&self, event: &Fact) {
        let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| (self.observer)(event)));
    }

    /// Emits a rate-limited event when a node rejects the API key.
    pub(crate) fn report_api_key_rejection(&self, node: &Arc<str>, status: u16) {
        if self.api_key_throttle.try_acquire(self.core.reading()) {
            self.emit(&Fact::KeyRefused {
                node: node.clone(),
                status,
            });
        }
    }

    /// Reports a rejection if it may be caused by a misconfigured verifier. Forged, expired, and
    /// revoked JWTs are not reported.
    pub(crate) fn report_jwt_rejection(&self, rejection: &Refused) {
        let throttle = match rejection {
            Refused::Invalid(error) if error.is_claims_error() => &self.invalid_claims_throttle,
            Refused::UnknownKey => &self.unknown_key_throttle,
            _ => return,
        };
        if throttle.try_acquire(self.core.reading()) {
            self.emit(&Fact::JwtRefused {
                why: rejection.clone(),
            });
        }
    }

    /// Ends the watches affected by `revocations`, which must already be stored.
    pub(crate) fn notify_watches(&self, revocations: &[Revocation]) {
        for revocation in revocations {
            self.watches.end_revoked(revocation);
        }
    }

    pub(crate) fn is_fresh(&self) -> bool {
        let now = self.core.reading();
        self.core
            .lease()
            .is_some_and(|lease| lease.check(now).is_some())
    }

    /// Returns whether the verifier is fresh, and emits an event if that has changed.
    pub(crate) fn update_freshness(&self) -> bool {
        let fresh = self.is_fresh();
        if self.was_fresh.swap(fresh, Ordering::SeqCst) != fresh {
            self.emit(if fresh { &Fact::Fresh } else { &Fact::Stale });
        }
        fresh
    }

    pub(crate) fn mark_running(&self) {
        self.running.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.load(Ordering::SeqCst)
    }

    pub(crate) fn shut_down(&self) {
        self.running.store(false, Ordering::SeqCst);
        self.feed_status
            .update(|snapshot| *snapshot = crate::status::StatusSnapshot::default());
        self.watches.stop();
        self.notify_check_completed();
        self.emit(&Fact::Stopped);
    }

    pub(crate) fn status(&self) -> Status {
        let now = self.core.reading();
        let lease = self.core.lease();
        let snapshot = self.feed_status.snapshot();
        let total = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
        Status {
            fresh: lease.is_some_and(|lease| lease.check(now).is_some()),
            staleness_ms: lease.map(|lease| lease.age_us(now).div_ceil(1000)),
            max_staleness_ms: lease.map(|lease| lease.max_staleness_ms()),
            listing: snapshot.listing,
            node: snapshot.node,
            subscriber: snapshot.subscriber,
            position: snapshot
                .position
                .map(|position| position.to_string().into()),
            revocations: self.core.memory().len(),
            keys: self.core.keys().len(),
            seen: self.core.seen_len(),
            watches: self.watches.len(),
            verdicts: self.counters.verdicts(),
            revoked_total: total(&self.feed_status.revoked),
            acknowledged_total: total(&self.feed_status.acknowledged),
            streams_total: total(&self.feed_status.streams),
            resyncs_total: total(&self.feed_status.resyncs),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;
    use crate::fixtures::{ManualClock, Signer, claims, fresh_core, session, settings};
    use crate::jwt::JwtError;
    use parking_lot::Mutex;
    use std::sync::atomic::AtomicUsize;

    #[test]
    fn observer_still_receives_events_after_panicking() {
        let core = Arc::new(fresh_core(
            &ManualClock::new(),
            &Signer::new("ES256", "k1"),
            settings(),
        ));
        let event_count = Arc::new(AtomicUsize::new(0));
        let counter = event_count.clone();
        let state = VerifierState::new(
            core,
            Arc::new(move |_: &Fact| {
                counter.fetch_add(1, Ordering::SeqCst);
                panic!("observer panicked");
            }),
        );
        state.emit(&Fact::Fresh);
        state.shut_down();
        assert_eq!(event_count.load(Ordering::SeqCst), 2);
    }

    #[test]
    fn rejections_of_signed_jwts_are_reported() {
        let clock = ManualClock::new();
        let signer = Signer::new("ES256", "k1");
        let events = Arc::new(Mutex::new(Vec::new()));
        let sink = events.clone();
        let wrong_settings = Settings {
            issuer: Some("https://wrong.example.com".to_owned()),
            ..settings()
        };
        let core = Arc::new(fresh_core(&clock, &signer, wrong_settings));
        let state = VerifierState::new(
            core,
            Arc::new(move |event: &Fact| sink.lock().push(event.clone())),
        );
        let signed_jwt = signer.jwt(&claims(session(1), "ada", 5));
        for _ in 0..3 {
            for (jwt, expected) in [
                ("a.b.c", None),
                (
                    &Signer::new("ES256", "k1").jwt(&claims(session(1), "ada", 5)),
                    None,
                ),
                (&signed_jwt, Some("another issuer")),
            ] {
                let rejection = state.core.verify(jwt).unwrap_err();
                state.report_jwt_rejection(&rejection);
                assert!(
                    expected.is_none_or(|expected| rejection.to_string().contains(expected)),
                    "{rejection}"
                );
            }
        }
        assert_eq!(
            *events.lock(),
            [Fact::JwtRefused {
                why: Refused::Invalid(JwtError::Issuer)
            }]
        );
        state.report_jwt_rejection(&Refused::UnknownKey);
        clock.advance_ms(10_000);
        state.report_jwt_rejection(&Refused::Invalid(JwtError::Audience));
        assert_eq!(events.lock().len(), 3);
    }

    #[test]
    fn api_key_rejection_reports_are_rate_limited() {
        let clock = ManualClock::new();
        let event_count = Arc::new(AtomicUsize::new(0));
        let counter = event_count.clone();
        let core = Arc::new(fresh_core(&clock, &Signer::new("ES256", "k1"), settings()));
        let state = VerifierState::new(
            core,
            Arc::new(move |_: &Fact| {
                counter.fetch_add(1, Ordering::SeqCst);
            }),
        );
        let mut totals = Vec::new();
        for elapsed_ms in [0, 1, 9_998, 1] {
            clock.advance_ms(elapsed_ms);
            state.report_api_key_rejection(&"http://node".into(), 403);
            totals.push(event_count.load(Ordering::SeqCst));
        }
        assert_eq!(totals, [1, 1, 1, 2]);
    }
}
