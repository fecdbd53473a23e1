//! A benchmark round, which revokes one session and collects each verifier's verdict.

use super::subject::{JwtVerdict, SessionEnd, Subject};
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
    armed: Latch,
    heard: Latch,
    /// Indexed by verifier.
    said: Vec<OnceLock<TimedVerdict>>,
}

/// A countdown latch. Only the last verifier wakes the driver, because a thousand wakeups would
/// disturb the measurement.
struct Latch {
    left: AtomicUsize,
    open: SyncSender<()>,
}

impl Latch {
    fn new(all: usize) -> (Self, Receiver<()>) {
        let (open, opened) = sync_channel(1);
        (
            Self {
                left: AtomicUsize::new(all),
                open,
            },
            opened,
        )
    }

    fn count_down(&self) {
        if self.left.fetch_sub(1, Ordering::AcqRel) == 1 {
            // The driver may have stopped waiting.
            let _ = self.open.try_send(());
        }
    }
}

/// The events that the driver waits for.
pub(super) struct Gates {
    /// Every verifier is watching the session or has already given a verdict.
    pub(super) armed: Receiver<()>,
    /// Every verifier has given a verdict.
    pub(super) heard: Receiver<()>,
}

impl BenchRound {
    pub(super) fn new(jwt: String, verifiers: usize, clock: Clock) -> (Arc<Self>, Gates) {
        let ((armed, armed_opened), (heard, heard_opened)) =
            (Latch::new(verifiers), Latch::new(verifiers));
        let said = (0..verifiers).map(|_| OnceLock::new()).collect();
        (
            Arc::new(Self {
                jwt,
                clock,
                armed,
                heard,
                said,
            }),
            Gates {
                armed: armed_opened,
                heard: heard_opened,
            },
        )
    }

    /// Returns `None` until the verifier has applied the revocation.
    pub(super) fn said(&self, verifier: usize) -> Option<&TimedVerdict> {
        self.said[verifier].get()
    }

    fn begin(&self, verifier: usize, subject: &impl Subject) -> Option<SessionEnd> {
        let ended = subject.watch(&self.jwt);
        let ended = ended
            .map_err(|verdict| self.say(verifier, too_early(verdict)))
            .ok();
        self.armed.count_down();
        ended
    }

    fn finish(&self, verifier: usize, subject: &impl Subject) {
        self.say(verifier, subject.verdict(&self.jwt));
    }

    fn say(&self, verifier: usize, verdict: JwtVerdict) {
        let heard = TimedVerdict {
            at: self.clock.boot(),
            verdict,
        };
        self.said[verifier]
            .set(heard)
            .expect("each verifier speaks once in a round");
        self.heard.count_down();
    }
}

/// Treats a rejection that precedes the revocation as an error.
fn too_early(verdict: JwtVerdict) -> JwtVerdict {
    if verdict == JwtVerdict::Refuses {
        JwtVerdict::Otherwise("rejected the JWT before the session was revoked".to_owned())
    } else {
        verdict
    }
}

/// Runs one verifier through every round, until the driver drops the channel.
pub(super) async fn attend(
    verifier: usize,
    subject: Arc<impl Subject>,
    mut rounds: watch::Receiver<Option<Arc<BenchRound>>>,
) {
    while rounds.changed().await.is_ok() {
        let Some(round) = rounds.borrow_and_update().clone() else {
            continue;
        };
        let Some(ended) = round.begin(verifier, &*subject) else {
            continue;
        };
        let mut next = rounds.clone();
        tokio::select! {
            biased;
            () = ended => round.finish(verifier, &*subject),
            // The driver has started the next round without this verdict.
            _ = next.changed() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;
    use tokio::sync::oneshot;

    /// A verifier with fixed verdicts; the test ends its session.
    struct Puppet {
        before: JwtVerdict,
        after: JwtVerdict,
        ends: Mutex<Option<oneshot::Receiver<()>>>,
    }

    impl Puppet {
        fn new(before: JwtVerdict, after: JwtVerdict) -> (Arc<Self>, oneshot::Sender<()>) {
            let (hand, ends) = oneshot::channel();
            (
                Arc::new(Self {
                    before,
                    after,
                    ends: Mutex::new(Some(ends)),
                }),
                hand,
            )
        }
    }

    impl Subject for Puppet {
        fn verdict(&self, _: &str) -> JwtVerdict {
            self.after.clone()
        }

        fn watch(&self, _: &str) -> Result<SessionEnd, JwtVerdict> {
            if self.before != JwtVerdict::Accepts {
                return Err(self.before.clone());
            }
            let ends = self.ends.lock().unwrap().take().unwrap();
            Ok(Box::pin(async {
                ends.await.unwrap();
            }))
        }
    }

    #[tokio::test]
    async fn last_verdict_opens_the_gate() {
        let (clock, hands) = Clock::manual();
        let (rounds, seat) = watch::channel(None);
        let (first, first_hand) = Puppet::new(JwtVerdict::Accepts, JwtVerdict::Refuses);
        let (second, second_hand) = Puppet::new(JwtVerdict::Accepts, JwtVerdict::Accepts);
        let (third, _third_hand) = Puppet::new(JwtVerdict::Stale, JwtVerdict::Stale);
        let attending: Vec<_> = [first, second, third]
            .into_iter()
            .enumerate()
            .map(|(nth, it)| tokio::spawn(attend(nth, it, seat.clone())))
            .collect();
        let (round, gates) = BenchRound::new("jwt".to_owned(), 3, clock.clone());
        rounds.send_replace(Some(round.clone()));
        while gates.armed.try_recv().is_err() {
            tokio::task::yield_now().await;
        }
        assert_eq!(
            round.said(2).map(|it| &it.verdict),
            Some(&JwtVerdict::Stale),
            "who does not accept says so at once"
        );
        assert!(round.said(0).is_none() && round.said(1).is_none());
        for (nth, hand) in [first_hand, second_hand].into_iter().enumerate() {
            assert!(gates.heard.try_recv().is_err(), "not all have been asked");
            hands.advance_ms(3);
            hand.send(()).unwrap();
            while round.said(nth).is_none() {
                tokio::task::yield_now().await;
            }
        }
        assert!(gates.heard.try_recv().is_ok());
        let verdicts: Vec<_> = (0..3)
            .map(|nth| round.said(nth).unwrap().verdict.clone())
            .collect();
        assert_eq!(
            verdicts,
            [JwtVerdict::Refuses, JwtVerdict::Accepts, JwtVerdict::Stale]
        );
        assert_eq!(
            round
                .said(1)
                .unwrap()
                .at
                .ms_since(round.said(0).unwrap().at),
            3
        );
        drop(rounds);
        for one in attending {
            one.await.unwrap();
        }
    }

    #[tokio::test]
    async fn silent_verifier_takes_part_in_next_round() {
        let (clock, _hands) = Clock::manual();
        let (rounds, seat) = watch::channel(None);
        let (deaf, _hand) = Puppet::new(JwtVerdict::Accepts, JwtVerdict::Refuses);
        let attending = tokio::spawn(attend(0, deaf, seat));
        let (round, gates) = BenchRound::new("jwt".to_owned(), 1, clock);
        rounds.send_replace(Some(round.clone()));
        while gates.armed.try_recv().is_err() {
            tokio::task::yield_now().await;
        }
        rounds.send_replace(None);
        drop(rounds);
        attending.await.unwrap();
        assert!(round.said(0).is_none());
    }
}
