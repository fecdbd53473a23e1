//! The state that a verifier and its follower share.

use crate::clock::Reading;
use crate::core::Core;
use crate::fact::Observer;
use crate::memory::Revocation;
use crate::status::{Status, StatusBoard, Tally};
use crate::watch::Watches;
use crate::{Fact, Refused, Verified};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

pub(crate) struct Common {
    pub(crate) core: Arc<Core>,
    pub(crate) board: StatusBoard,
    pub(crate) tally: Tally,
    pub(crate) watches: Arc<Watches>,
    observer: Observer,
    /// Whether the verifier was fresh at the last check.
    was_fresh: AtomicBool,
    /// Whether the task that follows the feed is running.
    running: AtomicBool,
    /// Throttles reports of API key rejections during remote checks.
    api_key_refused: Seldom,
    /// Throttles reports of JWTs that have a valid signature but invalid claims.
    signed_refused: Seldom,
    key_unknown: Seldom,
    /// Notified whenever the follower has checked the lease or fetched the keys.
    looked: Notify,
    /// Wakes the follower before its next scheduled check.
    call: Notify,
}

/// The number of follower checks that verification waits for a missing key. This is long enough to
/// fetch the key from a healthy node.
const CHECKS_FOR_KEYS: usize = 8;

/// The minimum interval between reports triggered by incoming JWTs.
const AGAIN_US: u64 = 10_000_000;

/// Rate-limits an event. Holds the boot time of the last report in microseconds, or 0 if there was
/// none.
#[derive(Default)]
struct Seldom(AtomicU64);

impl Seldom {
    /// Returns whether a report is allowed now. Only one of several concurrent callers gets `true`.
    fn is_due(&self, now: Reading) -> bool {
        let (now_us, last_us) = (now.boot_us.max(1), self.0.load(Ordering::Relaxed));
        let due = last_us == 0 || now_us.saturating_sub(last_us) >= AGAIN_US;
        due && self
            .0
            .compare_exchange(last_us, now_us, Ordering::Relaxed, Ordering::Relaxed)
            .is_ok()
    }
}

impl Common {
    pub(crate) fn new(core: Arc<Core>, observer: Observer) -> Self {
        Self {
            core,
            board: StatusBoard::default(),
            tally: Tally::default(),
            watches: Arc::default(),
            observer,
            was_fresh: AtomicBool::new(false),
            running: AtomicBool::new(false),
            api_key_refused: Seldom::default(),
            signed_refused: Seldom::default(),
            key_unknown: Seldom::default(),
            looked: Notify::new(),
            call: Notify::new(),
        }
    }

    /// Wakes callers that are waiting for a lease check or a key fetch.
    pub(crate) fn has_looked(&self) {
        self.looked.notify_waiters();
    }

    pub(crate) async fn called(&self) {
        self.call.notified().await;
    }

    /// Returns how long the follower can wait before its next check, or `None` if the verifier is
    /// stale or waiting for keys.
    pub(crate) fn settled_for(&self) -> Option<Duration> {
        self.lease_left().filter(|_| !self.core.keys_are_to_come())
    }

    /// Returns the time until the lease expires, or `None` if the verifier is stale.
    pub(crate) fn lease_left(&self) -> Option<Duration> {
        let now = self.core.reading();
        let lease = self
            .core
            .lease()
            .filter(|lease| lease.check(now).is_some())?;
        Some(Duration::from_micros(lease.left_us(now)))
    }

    /// Wakes the follower so that it checks the lease and the keys immediately.
    pub(crate) fn call_follower(&self) {
        self.call.notify_one();
    }

    /// Verifies a JWT, and wakes the follower if the JWT's key must be fetched.
    pub(crate) fn evaluate(&self, jwt: &str) -> Result<Verified, Refused> {
        let verdict = self.core.verify(jwt);
        if matches!(verdict, Err(Refused::Stale { .. })) && self.core.keys_are_to_be_fetched() {
            self.call_follower();
        }
        verdict
    }

    /// Verifies a JWT, waiting briefly if its key is being fetched. The wait does not need a timer
    /// in the caller's runtime.
    pub(crate) async fn verdict(&self, jwt: &str) -> Result<Verified, Refused> {
        for _ in 0..CHECKS_FOR_KEYS {
            let looked = self.looked.notified();
            let verdict = self.evaluate(jwt);
            if !matches!(verdict, Err(Refused::Stale { .. }))
                || !self.is_running()
                || !self.is_fresh()
            {
                return verdict;
            }
            // If the keys have arrived in the meantime, retry without waiting.
            if self.core.keys_are_to_come() {
                looked.await;
            }
        }
        self.core.verify(jwt)
    }

    /// Sends an event to the observer. Panics are caught so that they cannot stop the follower.
    pub(crate) fn say(&self, fact: &Fact) {
        let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| (self.observer)(fact)));
    }

    /// Emits a rate-limited event when a node rejects the API key.
    pub(crate) fn say_refused(&self, node: &Arc<str>, status: u16) {
        if self.api_key_refused.is_due(self.core.reading()) {
            self.say(&Fact::KeyRefused {
                node: node.clone(),
                status,
            });
        }
    }

    /// Reports a rejection if it may be caused by a misconfigured verifier. Forged, expired, and
    /// revoked JWTs are not reported.
    pub(crate) fn say_why(&self, refused: &Refused) {
        let seldom = match refused {
            Refused::Invalid(why) if why.is_of_signed() => &self.signed_refused,
            Refused::UnknownKey => &self.key_unknown,
            _ => return,
        };
        if seldom.is_due(self.core.reading()) {
            self.say(&Fact::JwtRefused {
                why: refused.clone(),
            });
        }
    }

    /// Ends the watches affected by `revocations`, which must already be stored.
    pub(crate) fn revoked(&self, revocations: &[Revocation]) {
        for revocation in revocations {
            self.watches.revoked(revocation);
        }
    }

    pub(crate) fn is_fresh(&self) -> bool {
        let now = self.core.reading();
        self.core
            .lease()
            .is_some_and(|lease| lease.check(now).is_some())
    }

    /// Returns whether the verifier is fresh, and emits an event if that has changed.
    pub(crate) fn note_freshness(&self) -> bool {
        let fresh = self.is_fresh();
        if self.was_fresh.swap(fresh, Ordering::SeqCst) != fresh {
            self.say(if fresh { &Fact::Fresh } else { &Fact::Stale });
        }
        fresh
    }

    pub(crate) fn begin(&self) {
        self.running.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.load(Ordering::SeqCst)
    }

    pub(crate) fn end(&self) {
        self.running.store(false, Ordering::SeqCst);
        self.board
            .show(|shown| *shown = crate::status::StatusSnapshot::default());
        self.watches.stop();
        self.has_looked();
        self.say(&Fact::Stopped);
    }

    pub(crate) fn status(&self) -> Status {
        let (now, lease, shown) = (self.core.reading(), self.core.lease(), self.board.shown());
        let total = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
        Status {
            fresh: lease.is_some_and(|lease| lease.check(now).is_some()),
            staleness_ms: lease.map(|lease| lease.age_us(now).div_ceil(1000)),
            max_staleness_ms: lease.map(|lease| lease.max_staleness_ms()),
            listing: shown.listing,
            node: shown.node,
            subscriber: shown.subscriber,
            position: shown.position.map(|position| position.to_string().into()),
            revocations: self.core.memory().len(),
            keys: self.core.keys().len(),
            seen: self.core.seen_len(),
            watches: self.watches.len(),
            verdicts: self.tally.verdicts(),
            revoked_total: total(&self.board.revoked),
            acknowledged_total: total(&self.board.acknowledged),
            streams_total: total(&self.board.streams),
            resyncs_total: total(&self.board.resyncs),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;
    use crate::fixtures::{SetClock, Signer, claims, fresh_core, session, settings};
    use crate::jwt::JwtError;
    use std::sync::Mutex;
    use std::sync::atomic::AtomicUsize;

    #[test]
    fn panicking_observer_gets_the_next_fact() {
        let core = Arc::new(fresh_core(
            &SetClock::new(),
            &Signer::new("ES256", "k1"),
            settings(),
        ));
        let heard = Arc::new(AtomicUsize::new(0));
        let counts = heard.clone();
        let common = Common::new(
            core,
            Arc::new(move |_: &Fact| {
                counts.fetch_add(1, Ordering::SeqCst);
                panic!("as an observer may");
            }),
        );
        common.say(&Fact::Fresh);
        common.end();
        assert_eq!(heard.load(Ordering::SeqCst), 2);
    }

    #[test]
    fn refusals_of_signed_jwts_are_reported() {
        let (clock, signer, heard) = (
            SetClock::new(),
            Signer::new("ES256", "k1"),
            Arc::new(Mutex::new(Vec::new())),
        );
        let (tells, elsewhere) = (
            heard.clone(),
            Settings {
                issuer: Some("https://wrong.example.com".to_owned()),
                ..settings()
            },
        );
        let core = Arc::new(fresh_core(&clock, &signer, elsewhere));
        let common = Common::new(
            core,
            Arc::new(move |fact: &Fact| tells.lock().unwrap().push(fact.clone())),
        );
        let good = signer.jwt(&claims(session(1), "ada", 5));
        for _ in 0..3 {
            for (jwt, why) in [
                ("a.b.c", None),
                (
                    &Signer::new("ES256", "k1").jwt(&claims(session(1), "ada", 5)),
                    None,
                ),
                (&good, Some("another issuer")),
            ] {
                let refused = common.core.verify(jwt).unwrap_err();
                common.say_why(&refused);
                assert!(
                    why.is_none_or(|why| refused.to_string().contains(why)),
                    "{refused}"
                );
            }
        }
        assert_eq!(
            *heard.lock().unwrap(),
            [Fact::JwtRefused {
                why: Refused::Invalid(JwtError::Issuer)
            }]
        );
        common.say_why(&Refused::UnknownKey);
        clock.pass_ms(10_000);
        common.say_why(&Refused::Invalid(JwtError::Audience));
        assert_eq!(heard.lock().unwrap().len(), 3);
    }

    #[test]
    fn refused_api_key_is_reported_seldom() {
        let (clock, heard) = (SetClock::new(), Arc::new(AtomicUsize::new(0)));
        let counts = heard.clone();
        let core = Arc::new(fresh_core(&clock, &Signer::new("ES256", "k1"), settings()));
        let common = Common::new(
            core,
            Arc::new(move |_: &Fact| {
                counts.fetch_add(1, Ordering::SeqCst);
            }),
        );
        let mut said = Vec::new();
        for pass_ms in [0, 1, 9_998, 1] {
            clock.pass_ms(pass_ms);
            common.say_refused(&"http://node".into(), 403);
            said.push(heard.load(Ordering::SeqCst));
        }
        assert_eq!(said, [1, 1, 1, 2]);
    }
}
