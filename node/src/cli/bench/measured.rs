//! Collects latencies and failures across benchmark rounds.

use super::figures::Delays;
use super::subject::JwtVerdict;
use curfew_platform::clock::BootTime;
use serde::Serialize;

/// Further failures are counted but not listed.
const FAILURES_TOLD_MAX: usize = 20;

#[derive(Clone, Copy, Debug)]
pub(super) struct Moments {
    pub(super) sent: BootTime,
    pub(super) acknowledged: BootTime,
}

/// The result of one verifier in one round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum VerifierOutcome {
    /// The verifier rejected the JWT at this time.
    Refused(BootTime),
    /// The verifier was stale, so it rejected every JWT.
    Stale,
    /// Verification failed for a reason unrelated to the revocation.
    Otherwise(String),
    /// The verifier accepted the JWT after it had applied the revocation, or after the time limit.
    /// This must never happen.
    Accepted,
}

impl From<(JwtVerdict, BootTime)> for VerifierOutcome {
    fn from((verdict, at): (JwtVerdict, BootTime)) -> Self {
        match verdict {
            JwtVerdict::Refuses => Self::Refused(at),
            JwtVerdict::Accepts => Self::Accepted,
            JwtVerdict::Stale => Self::Stale,
            JwtVerdict::Otherwise(why) => Self::Otherwise(why),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) struct RoundTimes {
    /// The latency of the revocation request.
    pub(super) acknowledged_us: u64,
    /// The time from the response to the last verifier's rejection, or 0 if all rejections came
    /// first.
    pub(super) last_refused_us: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Measurements {
    pub(super) rounds: Vec<RoundTimes>,
    pub(super) acknowledgement: Delays,
    /// From the acknowledgment to the last verifier's rejection.
    pub(super) last: Delays,
    /// From sending the request to the last verifier's rejection.
    pub(super) last_since_sent: Delays,
    /// From the acknowledgment to each verifier's rejection.
    pub(super) each: Delays,
    /// How often a verifier was stale.
    pub(super) stale: u64,
    pub(super) unasked: u64,
    /// How often a verifier accepted a revoked JWT.
    pub(super) accepted: u64,
    /// Descriptions of the first few failures.
    pub(super) reported: Vec<String>,
}

impl Measurements {
    /// Records a round, given one outcome per verifier in index order.
    pub(super) fn note(
        &mut self,
        moments: Moments,
        session_id: &str,
        outcomes: impl IntoIterator<Item = VerifierOutcome>,
    ) {
        let (mut last, mut all) = (None, true);
        for (verifier, outcome) in outcomes.into_iter().enumerate() {
            all &= matches!(outcome, VerifierOutcome::Refused(_));
            match outcome {
                VerifierOutcome::Refused(at) => {
                    self.each.note(at.us_since(moments.acknowledged));
                    last = last.max(Some(at));
                }
                VerifierOutcome::Stale => self.stale += 1,
                VerifierOutcome::Otherwise(why) => {
                    self.unasked += 1;
                    self.tell(format!("verifier {verifier}: {why}"));
                }
                VerifierOutcome::Accepted => {
                    self.accepted += 1;
                    self.tell(format!(
                        "verifier {verifier} accepted a JWT of the revoked session {session_id}"
                    ));
                }
            }
        }
        let acknowledged_us = moments.acknowledged.us_since(moments.sent);
        self.acknowledgement.note(acknowledged_us);
        // The time of the last rejection is known only if every verifier rejected the JWT.
        let Some(last) = last.filter(|_| all) else {
            return;
        };
        let last_refused_us = last.us_since(moments.acknowledged);
        self.last.note(last_refused_us);
        self.last_since_sent.note(last.us_since(moments.sent));
        self.rounds.push(RoundTimes {
            acknowledged_us,
            last_refused_us,
        });
    }

    /// Discards the latencies of the warm-up rounds but keeps their failures.
    pub(super) fn warmed_up(self) -> Self {
        let Self {
            stale,
            unasked,
            accepted,
            reported,
            ..
        } = self;
        Self {
            stale,
            unasked,
            accepted,
            reported,
            ..Self::default()
        }
    }

    fn tell(&mut self, what: String) {
        if self.reported.len() < FAILURES_TOLD_MAX {
            self.reported.push(what);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOMENTS: Moments = Moments {
        sent: BootTime(1_000),
        acknowledged: BootTime(3_000),
    };

    #[test]
    fn last_refusal_counts_and_early_ones_are_zero() {
        let mut measured = Measurements::default();
        measured.note(
            MOMENTS,
            "ses_a",
            [4_500, 2_000, 3_040].map(|at| VerifierOutcome::Refused(BootTime(at))),
        );
        assert_eq!(
            measured.rounds,
            [RoundTimes {
                acknowledged_us: 2_000,
                last_refused_us: 1_500
            }]
        );
        assert_eq!(
            (
                measured.each.count(),
                measured.each.percentile_us(1),
                measured.each.percentile_us(50)
            ),
            (3, 0, 40)
        );
        assert_eq!(
            (
                measured.last_since_sent.percentile_us(50),
                measured.last.percentile_us(50)
            ),
            (3_500, 1_500)
        );
        assert_eq!((measured.stale, measured.accepted), (0, 0));
    }

    #[test]
    fn accepting_is_a_failure_and_stale_is_not() {
        let mut measured = Measurements::default();
        measured.note(
            MOMENTS,
            "ses_a",
            [
                VerifierOutcome::Stale,
                VerifierOutcome::Accepted,
                VerifierOutcome::Otherwise("no key".to_owned()),
            ],
        );
        assert_eq!(
            (
                measured.stale,
                measured.accepted,
                measured.unasked,
                measured.rounds.len()
            ),
            (1, 1, 1, 0)
        );
        assert_eq!(
            measured.reported,
            [
                "verifier 1 accepted a JWT of the revoked session ses_a",
                "verifier 2: no key"
            ]
        );
        for _ in 0..100 {
            measured.note(MOMENTS, "ses_b", [VerifierOutcome::Accepted]);
        }
        assert_eq!(
            (measured.accepted, measured.reported.len()),
            (101, FAILURES_TOLD_MAX)
        );
    }

    #[test]
    fn warm_up_failures_are_kept() {
        let mut measured = Measurements::default();
        measured.note(
            MOMENTS,
            "ses_a",
            [
                VerifierOutcome::Refused(BootTime(4_500)),
                VerifierOutcome::Stale,
                VerifierOutcome::Accepted,
            ],
        );
        let measured = measured.warmed_up();
        assert_eq!(
            (measured.stale, measured.accepted, measured.reported.len()),
            (1, 1, 1)
        );
        assert_eq!(
            (
                measured.rounds.len(),
                measured.each.count(),
                measured.last.count(),
                measured.acknowledgement.count()
            ),
            (0, 0, 0, 0)
        );
    }
}
