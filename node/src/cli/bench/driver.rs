//! Runs the rounds. In each round every verifier accepts a JWT, the driver revokes its session, and
//! every verifier verifies the JWT again.

use super::measurements::{Measurements, RequestTiming, VerifierOutcome};
use super::round::BenchRound;
use super::sessions::{BenchSession, SessionFactory};
use super::verifier_under_test::VerifierUnderTest;
use crate::cli::client::http::NodeClient;
use crate::cli::error::CliError;
use crate::cli::terminal::progress_bar::ProgressMeter;
use curfew_http::types::RevokeResponse;
use curfew_platform::clock::{BootTime, Clock, wait};
use curfew_platform::random;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const REVOKE_PATH: &str = "/v1/sessions/revoke";
/// How long to wait for all verifiers to accept a round's JWT.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(30);
/// Delay between verifying a JWT and revoking it, so that the initial signature checks don't
/// inflate the measured latency.
const SETTLE_MS: u64 = 100;
/// Number of rounds at the start that are not measured.
const WARM_UP_ROUNDS: usize = 3;
const SESSION_BATCH_SIZE: usize = 25;
/// Unused sessions are replaced at this age, before their JWTs can expire.
const SESSION_AGE_MAX_MS: u64 = 30_000;
/// Grace period beyond `max_staleness` before accepting a revoked JWT counts as a failure.
const GRACE_MS: u64 = 1_000;

pub(super) struct Driver<'a, S> {
    pub(super) clock: Clock,
    pub(super) client: NodeClient,
    pub(super) session_factory: &'a SessionFactory,
    pub(super) verifiers: &'a [Arc<S>],
    /// Announces the next round to the verifiers.
    pub(super) rounds: &'a watch::Sender<Option<Arc<BenchRound>>>,
    pub(super) max_staleness_ms: u64,
}

impl<S: VerifierUnderTest> Driver<'_, S> {
    /// Revokes up to `rate` sessions per second for `seconds`. Slow rounds reduce the rate.
    pub(super) fn run(&self, seconds: u32, rate: u32) -> Result<Measurements, CliError> {
        let progress = ProgressMeter::new("revoking", u64::from(seconds));
        let mut measurements = Measurements::default();
        let mut sessions = self.session_factory.start_batch(SESSION_BATCH_SIZE)?;
        let mut created_at = self.clock.boot();
        for session in sessions.drain(..WARM_UP_ROUNDS.min(SESSION_BATCH_SIZE)) {
            self.run_round(&session, self.clock.boot(), &mut measurements)?;
        }
        measurements = measurements.finish_warmup();
        let start = self.clock.boot();
        let interval_us = 1_000_000 / u64::from(rate);
        let end = start.plus_ms(u64::from(seconds) * 1_000);
        let mut next_round_at = start;
        while next_round_at < end {
            if sessions.is_empty() || self.clock.boot().ms_since(created_at) > SESSION_AGE_MAX_MS {
                revoke_all(&self.client, &sessions);
                sessions = self.session_factory.start_batch(SESSION_BATCH_SIZE)?;
                created_at = self.clock.boot();
            }
            let Some(session) = sessions.pop() else { break };
            self.run_round(&session, next_round_at, &mut measurements)?;
            next_round_at =
                BootTime(next_round_at.0 + jittered_us(interval_us)).max(self.clock.boot());
            progress.update(
                self.clock.boot().ms_since(start) / 1_000,
                format!("p99 {:.2} ms", measurements.ack_to_last.summary().p99_ms),
            );
        }
        revoke_all(&self.client, &sessions);
        Ok(measurements)
    }

    fn wait_until(&self, deadline: BootTime) {
        let remaining_us = deadline.us_since(self.clock.boot());
        if remaining_us > 0 {
            wait::sleep_thread(Duration::from_micros(remaining_us));
        }
    }

    /// Waits for every verifier to accept the JWT, then revokes the session no earlier than
    /// `revoke_at` and records the results.
    fn run_round(
        &self,
        session: &BenchSession,
        revoke_at: BootTime,
        measurements: &mut Measurements,
    ) -> Result<(), CliError> {
        let (round, signals) = BenchRound::new(
            session.jwt.clone(),
            self.verifiers.len(),
            self.clock.clone(),
        );
        self.rounds.send_replace(Some(round.clone()));
        wait::recv_timeout(&signals.ready, ACCEPT_TIMEOUT).map_err(|_| {
            CliError::Failed("not every verifier verified the JWT in time".to_owned())
        })?;
        self.wait_until(revoke_at.max(self.clock.boot().plus_ms(SETTLE_MS)));
        let sent_at = self.clock.boot();
        let response = self.client.post(REVOKE_PATH, &session.revoke_request())?;
        let timestamps = RequestTiming {
            sent_at,
            acknowledged_at: self.clock.boot(),
        };
        if response.parse::<RevokeResponse>()?.revoked != 1 {
            return Err(CliError::Failed(format!(
                "the session {} ended before the benchmark revoked it",
                session.id
            )));
        }
        // On timeout, the remaining verifiers are queried directly below.
        let _ = wait::recv_timeout(
            &signals.finished,
            Duration::from_millis(self.max_staleness_ms + GRACE_MS),
        );
        let outcomes =
            self.verifiers
                .iter()
                .enumerate()
                .map(|(index, verifier)| match round.verdict(index) {
                    Some(observation) => {
                        VerifierOutcome::from((observation.verdict.clone(), observation.at))
                    }
                    None => {
                        VerifierOutcome::from((verifier.check_jwt(&session.jwt), self.clock.boot()))
                    }
                });
        measurements.record_round(timestamps, &session.id, outcomes);
        Ok(())
    }
}

/// Revokes leftover sessions. Errors are ignored, because the sessions expire anyway.
pub(super) fn revoke_all(client: &NodeClient, sessions: &[BenchSession]) {
    for session in sessions {
        let _ = client.post(REVOKE_PATH, &session.revoke_request());
    }
}

/// Applies up to 50% of jitter in either direction, so that rounds don't synchronize with the
/// nodes' heartbeats.
fn jittered_us(us: u64) -> u64 {
    us / 2 + u64::from_ne_bytes(random::bytes()) % us.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jitter_preserves_mean_interval() {
        let intervals: Vec<u64> = (0..1_000).map(|_| jittered_us(1_000)).collect();
        assert!(intervals.iter().all(|us| (500..1_500).contains(us)));
        assert!((900_000..1_100_000).contains(&intervals.iter().sum::<u64>()));
        assert_eq!(jittered_us(0), 0);
    }
}
