//! A benchmark round, which revokes one session and collects each verifier's verdict.

use super::verifier_under_test::{JwtVerdict, SessionEndFuture, VerifierUnderTest};
use curfew_platform::clock::{BootTime, Clock};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TimedVerdict {
    pub(super) at: BootTime,
    pub(super) verdict: JwtVerdict,
}

/// The state that the driver and the verifiers share in a round.
pub(super) struct BenchRound {
    pub(super) jwt: String,
    clock: Clock,
    ready: Latch,
    finished: Latch,
    /// Indexed by verifier.
    verdicts: Vec<OnceLock<TimedVerdict>>,
}

/// A countdown latch. Only the last verifier wakes the driver, because a thousand wakeups would
/// disturb the measurement.
struct Latch {
    remaining: AtomicUsize,
    sender: SyncSender<()>,
}

impl Latch {
    fn new(count: usize) -> (Self, Receiver<()>) {
        let (sender, receiver) = sync_channel(1);
        (
            Self {
                remaining: AtomicUsize::new(count),
                sender,
            },
            receiver,
        )
    }

    fn count_down(&self) {
        if self.remaining.fetch_sub(1, Ordering::AcqRel) == 1 {
            // The driver may have stopped waiting.
            let _ = self.sender.try_send(());
        }
    }
}

/// The events that the driver waits for.
pub(super) struct RoundSignals {
    /// Every verifier is watching the session or has already given a verdict.
    pub(super) ready: Receiver<()>,
    /// Every verifier has given a verdict.
    pub(super) finished: Receiver<()>,
}

impl BenchRound {
    pub(super) fn new(jwt: String, verifiers: usize, clock: Clock) -> (Arc<Self>, RoundSignals) {
        let (ready, ready_rx) = Latch::new(verifiers);
        let (finished, finished_rx) = Latch::new(verifiers);
        let verdicts = (0..verifiers).map(|_| OnceLock::new()).collect();
        (
            Arc::new(Self {
                jwt,
                clock,
                ready,
                finished,
                verdicts,
            }),
            RoundSignals {
                ready: ready_rx,
                finished: finished_rx,
            },
        )
    }

    /// Returns `None` until the verifier has applied the revocation.
    pub(super) fn verdict(&self, verifier: usize) -> Option<&TimedVerdict> {
        self.verdicts[verifier].get()
    }

    fn begin(&self, verifier: usize, subject: &impl VerifierUnderTest) -> Option<SessionEndFuture> {
        let session_end = subject.watch(&self.jwt);
        let session_end = session_end
            .map_err(|verdict| self.record_verdict(verifier, mark_rejection_inconclusive(verdict)))
            .ok();
        self.ready.count_down();
        session_end
    }

    fn finish(&self, verifier: usize, subject: &impl VerifierUnderTest) {
        self.record_verdict(verifier, subject.check_jwt(&self.jwt));
    }

    fn record_verdict(&self, verifier: usize, verdict: JwtVerdict) {
        let timed_verdict = TimedVerdict {
            at: self.clock.boot(),
            verdict,
        };
        self.verdicts[verifier]
            .set(timed_verdict)
            .expect("each verifier reports once per round");
        self.finished.count_down();
    }
}

/// Treats a rejection that precedes the revocation as an error.
fn mark_rejection_inconclusive(verdict: JwtVerdict) -> JwtVerdict {
    if verdict == JwtVerdict::Rejected {
        JwtVerdict::Inconclusive("rejected the JWT before the session was revoked".to_owned())
    } else {
        verdict
    }
}

/// Runs one verifier through every round, until the driver drops the channel.
pub(super) async fn run_verifier(
    verifier: usize,
    subject: Arc<impl VerifierUnderTest>,
    mut rounds: watch::Receiver<Option<Arc<BenchRound>>>,
) {
    while rounds.changed().await.is_ok() {
        let Some(round) = rounds.borrow_and_update().clone() else {
            continue;
        };
        let Some(session_end) = round.begin(verifier, &*subject) else {
            continue;
        };
        let mut next = rounds.clone();
        tokio::select! {
            biased;
            () = session_end => round.finish(verifier, &*subject),
            // The driver has started the next round without this verdict.
            _ = next.changed() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use tokio::sync::oneshot;

    /// A verifier with fixed verdicts; the test ends its session.
    struct FakeVerifier {
        before: JwtVerdict,
        after: JwtVerdict,
        end_rx: Mutex<Option<oneshot::Receiver<()>>>,
    }

    impl FakeVerifier {
        fn new(before: JwtVerdict, after: JwtVerdict) -> (Arc<Self>, oneshot::Sender<()>) {
            let (end_tx, end_rx) = oneshot::channel();
            (
                Arc::new(Self {
                    before,
                    after,
                    end_rx: Mutex::new(Some(end_rx)),
                }),
                end_tx,
            )
        }
    }

    impl VerifierUnderTest for FakeVerifier {
        fn check_jwt(&self, _: &str) -> JwtVerdict {
            self.after.clone()
        }

        fn watch(&self, _: &str) -> Result<SessionEndFuture, JwtVerdict> {
            if self.before != JwtVerdict::Accepted {
                return Err(self.before.clone());
            }
            let end_rx = self.end_rx.lock().take().unwrap();
            Ok(Box::pin(async {
                end_rx.await.unwrap();
            }))
        }
    }

    #[tokio::test]
    async fn round_finishes_after_last_verdict() {
        let (clock, clock_control) = Clock::manual();
        let (rounds, rounds_rx) = watch::channel(None);
        let (first, end_first) = FakeVerifier::new(JwtVerdict::Accepted, JwtVerdict::Rejected);
        let (second, end_second) = FakeVerifier::new(JwtVerdict::Accepted, JwtVerdict::Accepted);
        let (third, _end_third) = FakeVerifier::new(JwtVerdict::Stale, JwtVerdict::Stale);
        let tasks: Vec<_> = [first, second, third]
            .into_iter()
            .enumerate()
            .map(|(index, verifier)| tokio::spawn(run_verifier(index, verifier, rounds_rx.clone())))
            .collect();
        let (round, signals) = BenchRound::new("jwt".to_owned(), 3, clock.clone());
        rounds.send_replace(Some(round.clone()));
        while signals.ready.try_recv().is_err() {
            tokio::task::yield_now().await;
        }
        assert_eq!(
            round.verdict(2).map(|result| &result.verdict),
            Some(&JwtVerdict::Stale),
            "a verifier that does not accept the JWT reports immediately"
        );
        assert!(round.verdict(0).is_none() && round.verdict(1).is_none());
        for (index, end_tx) in [end_first, end_second].into_iter().enumerate() {
            assert!(
                signals.finished.try_recv().is_err(),
                "verdicts are still pending"
            );
            clock_control.advance_ms(3);
            end_tx.send(()).unwrap();
            while round.verdict(index).is_none() {
                tokio::task::yield_now().await;
            }
        }
        assert!(signals.finished.try_recv().is_ok());
        let verdicts: Vec<_> = (0..3)
            .map(|index| round.verdict(index).unwrap().verdict.clone())
            .collect();
        assert_eq!(
            verdicts,
            [
                JwtVerdict::Rejected,
                JwtVerdict::Accepted,
                JwtVerdict::Stale
            ]
        );
        assert_eq!(
            round
                .verdict(1)
                .unwrap()
                .at
                .ms_since(round.verdict(0).unwrap().at),
            3
        );
        drop(rounds);
        for task in tasks {
            task.await.unwrap();
        }
    }

    #[tokio::test]
    async fn verifier_stops_waiting_when_round_is_abandoned() {
        let (clock, _clock_control) = Clock::manual();
        let (rounds, rounds_rx) = watch::channel(None);
        let (verifier, _end_tx) = FakeVerifier::new(JwtVerdict::Accepted, JwtVerdict::Rejected);
        let task = tokio::spawn(run_verifier(0, verifier, rounds_rx));
        let (round, signals) = BenchRound::new("jwt".to_owned(), 1, clock);
        rounds.send_replace(Some(round.clone()));
        while signals.ready.try_recv().is_err() {
            tokio::task::yield_now().await;
        }
        rounds.send_replace(None);
        drop(rounds);
        task.await.unwrap();
        assert!(round.verdict(0).is_none());
    }
}
