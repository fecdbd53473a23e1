//! Runs a scenario against this crate's verifier: the tracker receives the messages, and the core
//! verifies the JWTs.

use super::scenario::{Action, Scenario, Step, Verdict};
use curfew_verifier::Refused;
use curfew_verifier::clock::Clock;
use curfew_verifier::core::Core;
use curfew_verifier::feed::{AckDue, Tracker};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Enough renewals to sweep every shard, at one shard per renewal.
const RENEWALS: usize = 1_000;

/// Clocks that the scenario controls.
#[derive(Default)]
struct ScenarioClock {
    boot_us: AtomicU64,
    wall_ms: AtomicU64,
}

impl Clock for ScenarioClock {
    fn boot_us(&self) -> u64 {
        self.boot_us.load(Ordering::SeqCst)
    }

    fn wall_ms(&self) -> u64 {
        self.wall_ms.load(Ordering::SeqCst)
    }
}

struct Runner<'a> {
    scenario: &'a Scenario,
    clocks: Arc<ScenarioClock>,
    core: Arc<Core>,
    tracker: Tracker,
    /// Set after a parse error. The rest of the stream is then ignored.
    is_stream_broken: bool,
    chunk_size: usize,
}

/// Runs a scenario, delivering the stream in chunks of `chunk_size` bytes.
pub(crate) fn run(scenario: &Scenario, chunk_size: usize) {
    let clocks = Arc::<ScenarioClock>::default();
    let settings = curfew_verifier::Settings {
        issuer: Some(scenario.settings.issuer.clone()),
        audience: Some(scenario.settings.audience.clone()),
        leeway: Duration::from_secs(scenario.settings.leeway_seconds),
        ..curfew_verifier::Settings::default()
    };
    let core = Arc::new(Core::new(settings, clocks.clone()));
    let mut runner = Runner {
        scenario,
        clocks,
        tracker: Tracker::new(core.clone()),
        core,
        is_stream_broken: false,
        chunk_size,
    };
    for (number, step) in scenario.steps.iter().enumerate() {
        runner.step(step).unwrap_or_else(|error| {
            panic!(
                "{}, step {number} with chunk size {chunk_size}: {error}\n{step:?}",
                scenario.name
            )
        });
    }
}

impl Runner<'_> {
    fn step(&mut self, step: &Step) -> Result<(), String> {
        self.clocks.boot_us.store(step.boot_us, Ordering::SeqCst);
        self.clocks.wall_ms.store(step.wall_ms, Ordering::SeqCst);
        // Read the clocks at every step to detect wall clock jumps.
        let _ = self.core.reading();
        match &step.action {
            Action::Ask(nonce) => self.tracker.asked(nonce),
            // Later steps check that an invalid response had no effect.
            Action::List(body) => drop(self.tracker.list(body.as_bytes())),
            Action::Ack(body) => drop(self.tracker.acknowledged(body.as_bytes())),
            Action::Jwks(name) => {
                let _ = self.core.keys_wanted();
                drop(self.tracker.jwks(self.scenario.jwks[name].as_bytes()));
            }
            Action::Opened(_) => {
                self.tracker.opened();
                self.is_stream_broken = false;
            }
            Action::Stream { text, due } => {
                return self.feed_stream(text.as_bytes(), due.as_deref());
            }
            Action::Verify { jwt, verdict } => {
                return check_eq(
                    "the verdict",
                    self.verdict(&self.scenario.jwts[jwt])?,
                    *verdict,
                );
            }
            Action::Position(position) => {
                return check_eq(
                    "the position",
                    self.tracker.position().map(ToString::to_string).as_deref(),
                    Some(position.as_str()),
                );
            }
            Action::Remembered(count) => {
                self.sweep_expired();
                return check_eq("the revocation count", self.core.memory().len(), *count);
            }
        }
        Ok(())
    }

    fn feed_stream(&mut self, bytes: &[u8], due: Option<&[String]>) -> Result<(), String> {
        let was_broken = self.is_stream_broken;
        let needed_list = self.tracker.owes_list();
        let previous_ack_due = self.tracker.ack_due();
        let mut keys_due = false;
        for chunk in bytes.chunks(self.chunk_size) {
            if self.is_stream_broken {
                break;
            }
            match self.tracker.stream(chunk) {
                Ok(due) => keys_due |= due.keys,
                Err(_) => {
                    // Close the stream, as the real client would.
                    self.tracker.closed();
                    self.is_stream_broken = true;
                }
            }
        }
        let Some(due) = due else {
            return check_eq(
                "reconnect needed",
                self.is_stream_broken && !was_broken,
                false,
            );
        };
        let expects = |action: &str| due.iter().any(|expected| expected == action);
        check_eq(
            "reconnect needed",
            self.is_stream_broken,
            expects("reconnect"),
        )?;
        check_eq("whether keys are due", keys_due, expects("keys"))?;
        if expects("resync") || !needed_list {
            check_eq(
                "whether the list is due",
                self.tracker.owes_list(),
                expects("resync"),
            )?;
        }
        let mut confirms = due
            .iter()
            .filter_map(|action| action.strip_prefix("confirm "));
        match confirms.next() {
            Some(index) => self.check_ack(index.parse().map_err(|_| "no index".to_owned())?),
            None if previous_ack_due == AckDue::Now => Ok(()),
            None => check_eq(
                "whether an acknowledgement is due at once",
                self.tracker.ack_due() == AckDue::Now,
                false,
            ),
        }
    }

    fn check_ack(&mut self, index: u64) -> Result<(), String> {
        check_eq("the ack urgency", self.tracker.ack_due(), AckDue::Now)?;
        let acked_index = self.tracker.acknowledge().map(|ack| ack.index);
        self.tracker.not_acknowledged();
        check_eq(
            "whether the ack covers the index",
            acked_index.is_some_and(|acked_index| acked_index >= index),
            true,
        )
    }

    /// Renews the lease until every shard has been swept.
    fn sweep_expired(&self) {
        let lease = self.core.lease();
        (0..RENEWALS).for_each(|_| lease.into_iter().for_each(|lease| self.core.renew(lease)));
    }

    fn verdict(&self, jwt: &str) -> Result<Verdict, String> {
        match self.core.verify(jwt).as_ref().map_err(Refused::code) {
            Ok(_) => Ok(Verdict::Accepted),
            Err("verifier_stale") => Ok(Verdict::VerifierStale),
            Err("token_invalid") => Ok(Verdict::TokenInvalid),
            Err("token_expired") => Ok(Verdict::TokenExpired),
            Err("session_revoked") => Ok(Verdict::SessionRevoked),
            Err("session_changed") => Ok(Verdict::SessionChanged),
            Err(other) => Err(format!("the verdict is {other}")),
        }
    }
}

fn check_eq<T: PartialEq + std::fmt::Debug>(
    label: &str,
    actual: T,
    expected: T,
) -> Result<(), String> {
    if actual == expected {
        Ok(())
    } else {
        Err(format!("{label} is {actual:?}, and should be {expected:?}"))
    }
}
