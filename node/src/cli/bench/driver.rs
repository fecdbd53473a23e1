//! Runs the rounds. In each round every verifier accepts a JWT, the driver revokes its session, and
//! every verifier verifies the JWT again.

use super::measured::{Measurements, Moments, VerifierOutcome};
use super::round::BenchRound;
use super::sessions::{BenchSession, Supply};
use super::subject::Subject;
use crate::cli::client::http::NodeClient;
use crate::cli::error::CliError;
use crate::cli::terminal::meter::Meter;
use curfew_http::types::SessionsEnded;
use curfew_platform::clock::{BootTime, Clock, wait};
use curfew_platform::random;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const REVOKE: &str = "/v1/sessions/revoke";
/// How long to wait for all verifiers to accept a round's JWT.
const ARM_WAIT_MAX: Duration = Duration::from_secs(30);
/// Delay between verifying a JWT and revoking it, so that the initial signature checks don't
/// inflate the measured latency.
const SETTLE_MS: u64 = 100;
/// Number of rounds at the start that are not measured.
const WARM_UP_ROUNDS: usize = 3;
const BATCH: usize = 25;
/// Unused sessions are replaced at this age, before their JWTs can expire.
const READY_MS: u64 = 30_000;
/// Grace period beyond `max_staleness` before accepting a revoked JWT counts as a failure.
const GRACE_MS: u64 = 1_000;

pub(super) struct Driver<'a, S> {
    pub(super) clock: Clock,
    pub(super) client: NodeClient,
    pub(super) supply: &'a Supply,
    pub(super) subjects: &'a [Arc<S>],
    /// Announces the next round to the verifiers.
    pub(super) rounds: &'a watch::Sender<Option<Arc<BenchRound>>>,
    pub(super) max_staleness_ms: u64,
}

impl<S: Subject> Driver<'_, S> {
    /// Revokes up to `rate` sessions per second for `seconds`. Slow rounds reduce the rate.
    ///
    /// # Errors
    /// A session could not be started or revoked.
    pub(super) fn drive(&self, seconds: u32, rate: u32) -> Result<Measurements, CliError> {
        let meter = Meter::new("revoking", u64::from(seconds));
        let mut measured = Measurements::default();
        let (mut ready, mut ready_at) = (self.supply.batch(BATCH)?, self.clock.boot());
        for session in ready.drain(..WARM_UP_ROUNDS.min(BATCH)) {
            self.round(&session, self.clock.boot(), &mut measured)?;
        }
        measured = measured.warmed_up();
        let (began, share_us) = (self.clock.boot(), 1_000_000 / u64::from(rate));
        let end = began.plus_ms(u64::from(seconds) * 1_000);
        let mut due = began;
        while due < end {
            if ready.is_empty() || self.clock.boot().ms_since(ready_at) > READY_MS {
                end_all(&self.client, &ready);
                (ready, ready_at) = (self.supply.batch(BATCH)?, self.clock.boot());
            }
            let Some(session) = ready.pop() else { break };
            self.round(&session, due, &mut measured)?;
            due = BootTime(due.0 + jittered_us(share_us)).max(self.clock.boot());
            meter.at(
                self.clock.boot().ms_since(began) / 1_000,
                format!("p99 {:.2} ms", measured.last.summary().p99_ms),
            );
        }
        end_all(&self.client, &ready);
        Ok(measured)
    }

    fn wait_until(&self, due: BootTime) {
        let early_us = due.us_since(self.clock.boot());
        if early_us > 0 {
            wait::sleep_thread(Duration::from_micros(early_us));
        }
    }

    /// Waits for every verifier to accept the JWT, then revokes the session no earlier than
    /// `revoke_at` and records the results.
    fn round(
        &self,
        session: &BenchSession,
        due: BootTime,
        measured: &mut Measurements,
    ) -> Result<(), CliError> {
        let (round, gates) =
            BenchRound::new(session.jwt.clone(), self.subjects.len(), self.clock.clone());
        self.rounds.send_replace(Some(round.clone()));
        wait::receive(&gates.armed, ARM_WAIT_MAX).map_err(|_| {
            CliError::Failed("not every verifier verified the JWT in time".to_owned())
        })?;
        self.wait_until(due.max(self.clock.boot().plus_ms(SETTLE_MS)));
        let sent = self.clock.boot();
        let answer = self.client.post(REVOKE, &session.revocation())?;
        let moments = Moments {
            sent,
            acknowledged: self.clock.boot(),
        };
        if answer.read::<SessionsEnded>()?.revoked != 1 {
            return Err(CliError::Failed(format!(
                "the session {} ended before the benchmark revoked it",
                session.id
            )));
        }
        // On timeout, the remaining verifiers are queried directly below.
        let _ = wait::receive(
            &gates.heard,
            Duration::from_millis(self.max_staleness_ms + GRACE_MS),
        );
        let outcomes =
            self.subjects
                .iter()
                .enumerate()
                .map(|(nth, subject)| match round.said(nth) {
                    Some(heard) => VerifierOutcome::from((heard.verdict.clone(), heard.at)),
                    None => {
                        VerifierOutcome::from((subject.verdict(&session.jwt), self.clock.boot()))
                    }
                });
        measured.note(moments, &session.id, outcomes);
        Ok(())
    }
}

/// Revokes leftover sessions. Errors are ignored, because the sessions expire anyway.
pub(super) fn end_all(client: &NodeClient, left: &[BenchSession]) {
    for session in left {
        let _ = client.post(REVOKE, &session.revocation());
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
    fn rounds_keep_their_rate_with_random_intervals() {
        let all: Vec<u64> = (0..1_000).map(|_| jittered_us(1_000)).collect();
        assert!(all.iter().all(|us| (500..1_500).contains(us)));
        assert!((900_000..1_100_000).contains(&all.iter().sum::<u64>()));
        assert_eq!(jittered_us(0), 0);
    }
}
