//! Collects latencies and failures across benchmark rounds.

use super::histogram::Histogram;
use super::verifier_under_test::JwtVerdict;
use curfew_platform::clock::BootTime;
use serde::Serialize;

/// Further failures are counted but not listed.
const LISTED_FAILURES_MAX: usize = 20;

#[derive(Clone, Copy, Debug)]
pub(super) struct RequestTiming {
    pub(super) sent_at: BootTime,
    pub(super) acknowledged_at: BootTime,
}

/// The result of one verifier in one round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum VerifierOutcome {
    /// The verifier rejected the JWT at this time.
    Rejected(BootTime),
    /// The verifier was stale, so it rejected every JWT.
    Stale,
    /// Verification failed for a reason unrelated to the revocation.
    Inconclusive(String),
    /// The verifier accepted the JWT after it had applied the revocation, or after the time limit.
    /// This must never happen.
    Accepted,
}

impl From<(JwtVerdict, BootTime)> for VerifierOutcome {
    fn from((verdict, at): (JwtVerdict, BootTime)) -> Self {
        match verdict {
            JwtVerdict::Rejected => Self::Rejected(at),
            JwtVerdict::Accepted => Self::Accepted,
            JwtVerdict::Stale => Self::Stale,
            JwtVerdict::Inconclusive(reason) => Self::Inconclusive(reason),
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
    pub(super) ack_latency: Histogram,
    /// From the acknowledgment to the last verifier's rejection.
    pub(super) ack_to_last: Histogram,
    /// From sending the request to the last verifier's rejection.
    pub(super) send_to_last: Histogram,
    /// From the acknowledgment to each verifier's rejection.
    pub(super) ack_to_each: Histogram,
    /// How often a verifier was stale.
    pub(super) stale: u64,
    pub(super) inconclusive: u64,
    /// How often a verifier accepted a revoked JWT.
    pub(super) accepted: u64,
    /// Descriptions of the first few failures.
    pub(super) failures: Vec<String>,
}

impl Measurements {
    /// Records a round, given one outcome per verifier in index order.
    pub(super) fn record_round(
        &mut self,
        timing: RequestTiming,
        session_id: &str,
        outcomes: impl IntoIterator<Item = VerifierOutcome>,
    ) {
        let mut last_rejection = None;
        let mut all_rejected = true;
        for (verifier, outcome) in outcomes.into_iter().enumerate() {
            all_rejected &= matches!(outcome, VerifierOutcome::Rejected(_));
            match outcome {
                VerifierOutcome::Rejected(at) => {
                    self.ack_to_each.record(at.us_since(timing.acknowledged_at));
                    last_rejection = last_rejection.max(Some(at));
                }
                VerifierOutcome::Stale => self.stale += 1,
                VerifierOutcome::Inconclusive(reason) => {
                    self.inconclusive += 1;
                    self.record_failure(format!("verifier {verifier}: {reason}"));
                }
                VerifierOutcome::Accepted => {
                    self.accepted += 1;
                    self.record_failure(format!(
                        "verifier {verifier} accepted a JWT of the revoked session {session_id}"
                    ));
                }
            }
        }
        let acknowledged_us = timing.acknowledged_at.us_since(timing.sent_at);
        self.ack_latency.record(acknowledged_us);
        // The time of the last rejection is known only if every verifier rejected the JWT.
        let Some(last) = last_rejection.filter(|_| all_rejected) else {
            return;
        };
        let last_refused_us = last.us_since(timing.acknowledged_at);
        self.ack_to_last.record(last_refused_us);
        self.send_to_last.record(last.us_since(timing.sent_at));
        self.rounds.push(RoundTimes {
            acknowledged_us,
            last_refused_us,
        });
    }

    /// Discards the latencies of the warm-up rounds but keeps their failures.
    pub(super) fn finish_warmup(self) -> Self {
        let Self {
            stale,
            inconclusive,
            accepted,
            failures,
            ..
        } = self;
        Self {
            stale,
            inconclusive,
            accepted,
            failures,
            ..Self::default()
        }
    }

    fn record_failure(&mut self, message: String) {
        if self.failures.len() < LISTED_FAILURES_MAX {
            self.failures.push(message);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMING: RequestTiming = RequestTiming {
        sent_at: BootTime(1_000),
        acknowledged_at: BootTime(3_000),
    };

    #[test]
    fn records_last_rejection_and_clamps_early_ones_to_zero() {
        let mut measurements = Measurements::default();
        measurements.record_round(
            TIMING,
            "ses_a",
            [4_500, 2_000, 3_040].map(|at| VerifierOutcome::Rejected(BootTime(at))),
        );
        assert_eq!(
            measurements.rounds,
            [RoundTimes {
                acknowledged_us: 2_000,
                last_refused_us: 1_500
            }]
        );
        assert_eq!(
            (
                measurements.ack_to_each.count(),
                measurements.ack_to_each.percentile_us(1),
                measurements.ack_to_each.percentile_us(50)
            ),
            (3, 0, 40)
        );
        assert_eq!(
            (
                measurements.send_to_last.percentile_us(50),
                measurements.ack_to_last.percentile_us(50)
            ),
            (3_500, 1_500)
        );
        assert_eq!((measurements.stale, measurements.accepted), (0, 0));
    }

    #[test]
    fn lists_accepted_jwts_as_failures_but_not_stale_verifiers() {
        let mut measurements = Measurements::default();
        measurements.record_round(
            TIMING,
            "ses_a",
            [
                VerifierOutcome::Stale,
                VerifierOutcome::Accepted,
                VerifierOutcome::Inconclusive("no key".to_owned()),
            ],
        );
        assert_eq!(
            (
                measurements.stale,
                measurements.accepted,
                measurements.inconclusive,
                measurements.rounds.len()
            ),
            (1, 1, 1, 0)
        );
        assert_eq!(
            measurements.failures,
            [
                "verifier 1 accepted a JWT of the revoked session ses_a",
                "verifier 2: no key"
            ]
        );
        for _ in 0..100 {
            measurements.record_round(TIMING, "ses_b", [VerifierOutcome::Accepted]);
        }
        assert_eq!(
            (measurements.accepted, measurements.failures.len()),
            (101, LISTED_FAILURES_MAX)
        );
    }

    #[test]
    fn warmup_discards_latencies_but_keeps_failures() {
        let mut measurements = Measurements::default();
        measurements.record_round(
            TIMING,
            "ses_a",
            [
                VerifierOutcome::Rejected(BootTime(4_500)),
                VerifierOutcome::Stale,
                VerifierOutcome::Accepted,
            ],
        );
        let measurements = measurements.finish_warmup();
        assert_eq!(
            (
                measurements.stale,
                measurements.accepted,
                measurements.failures.len()
            ),
            (1, 1, 1)
        );
        assert_eq!(
            (
                measurements.rounds.len(),
                measurements.ack_to_each.count(),
                measurements.ack_to_last.count(),
                measurements.ack_latency.count()
            ),
            (0, 0, 0, 0)
        );
    }
}
