//! Runs a scenario against this crate's verifier: the tracker receives the messages, and the core
//! verifies the JWTs.

use super::scenario::{Act, Scenario, Step, Verdict};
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

struct Run<'a> {
    scenario: &'a Scenario,
    clocks: Arc<ScenarioClock>,
    core: Arc<Core>,
    tracker: Tracker,
    /// Set after a parse error. The rest of the stream is then ignored.
    broken: bool,
    at_a_time: usize,
}

/// Runs a scenario, delivering the stream in chunks of `chunk_size` bytes.
pub(crate) fn run(scenario: &Scenario, at_a_time: usize) {
    let clocks = Arc::<ScenarioClock>::default();
    let settings = curfew_verifier::Settings {
        issuer: Some(scenario.settings.issuer.clone()),
        audience: Some(scenario.settings.audience.clone()),
        leeway: Duration::from_secs(scenario.settings.leeway_seconds),
        ..curfew_verifier::Settings::default()
    };
    let core = Arc::new(Core::new(settings, clocks.clone()));
    let mut run = Run {
        scenario,
        clocks,
        tracker: Tracker::new(core.clone()),
        core,
        broken: false,
        at_a_time,
    };
    for (number, step) in scenario.steps.iter().enumerate() {
        run.step(step).unwrap_or_else(|wrong| {
            panic!(
                "{}, step {number} in pieces of {at_a_time}: {wrong}\n{step:?}",
                scenario.name
            )
        });
    }
}

impl Run<'_> {
    fn step(&mut self, step: &Step) -> Result<(), String> {
        self.clocks.boot_us.store(step.boot_us, Ordering::SeqCst);
        self.clocks.wall_ms.store(step.wall_ms, Ordering::SeqCst);
        // Read the clocks at every step to detect wall clock jumps.
        let _ = self.core.reading();
        match &step.act {
            Act::Ask(nonce) => self.tracker.asked(nonce),
            // Later steps check that an invalid response had no effect.
            Act::List(body) => drop(self.tracker.list(body.as_bytes())),
            Act::Ack(body) => drop(self.tracker.acknowledged(body.as_bytes())),
            Act::Jwks(name) => {
                let _ = self.core.keys_wanted();
                drop(self.tracker.jwks(self.scenario.jwks[name].as_bytes()));
            }
            Act::Opened(_) => {
                self.tracker.opened();
                self.broken = false;
            }
            Act::Stream { text, due } => return self.stream(text.as_bytes(), due.as_deref()),
            Act::Verify { jwt, verdict } => {
                return is(
                    "the verdict",
                    self.verdict(&self.scenario.jwts[jwt])?,
                    *verdict,
                );
            }
            Act::Position(position) => {
                return is(
                    "the position",
                    self.tracker.position().map(ToString::to_string).as_deref(),
                    Some(position.as_str()),
                );
            }
            Act::Remembered(count) => {
                self.forget_what_is_over();
                return is("what is remembered", self.core.memory().len(), *count);
            }
        }
        Ok(())
    }

    fn stream(&mut self, bytes: &[u8], due: Option<&[String]>) -> Result<(), String> {
        let (left, owed, asked) = (
            self.broken,
            self.tracker.owes_list(),
            self.tracker.ack_due(),
        );
        let mut keys = false;
        for piece in bytes.chunks(self.at_a_time) {
            if self.broken {
                break;
            }
            match self.tracker.stream(piece) {
                Ok(due) => keys |= due.keys,
                Err(_) => {
                    // Close the stream, as the real client would.
                    self.tracker.closed();
                    self.broken = true;
                }
            }
        }
        let Some(due) = due else {
            return is(
                "whether the stream must be left",
                self.broken && !left,
                false,
            );
        };
        let says = |what: &str| due.iter().any(|it| it == what);
        is(
            "whether the stream must be left",
            self.broken,
            says("reconnect"),
        )?;
        is("whether keys are due", keys, says("keys"))?;
        if says("resync") || !owed {
            is(
                "whether the list is due",
                self.tracker.owes_list(),
                says("resync"),
            )?;
        }
        let mut confirms = due.iter().filter_map(|what| what.strip_prefix("confirm "));
        match confirms.next() {
            Some(index) => self.confirm(index.parse().map_err(|_| "no index".to_owned())?),
            None if asked == AckDue::Now => Ok(()),
            None => is(
                "whether an acknowledgement is due at once",
                self.tracker.ack_due() == AckDue::Now,
                false,
            ),
        }
    }

    fn confirm(&mut self, index: u64) -> Result<(), String> {
        is(
            "how urgent an acknowledgement is",
            self.tracker.ack_due(),
            AckDue::Now,
        )?;
        let acknowledged = self.tracker.acknowledge().map(|it| it.index);
        self.tracker.not_acknowledged();
        is(
            "whether it says enough",
            acknowledged.is_some_and(|acknowledged| acknowledged >= index),
            true,
        )
    }

    /// Renews the lease until every shard has been swept.
    fn forget_what_is_over(&self) {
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

fn is<T: PartialEq + std::fmt::Debug>(what: &str, is: T, should: T) -> Result<(), String> {
    if is == should {
        Ok(())
    } else {
        Err(format!("{what} is {is:?}, and should be {should:?}"))
    }
}
