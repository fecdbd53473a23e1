//! Computes the CPU time, the context switches and the disk writing that a request cost the server.
//! On a machine that also runs other programs, this says more than the elapsed time.

use super::NoFigure;
use super::figure::RoundSpread;
use super::process::{Usage, calm, context_switches, usage};
use super::wrk::WrkResult;
use serde::Serialize;

/// One run, and the cost of a request if the system reports it.
#[derive(Debug, Clone)]
pub struct CostedRun {
    /// The result of wrk.
    pub outcome: WrkResult,
    cost: Option<Cost>,
}

/// The cost of one request, for all processes of one side together.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Cost {
    cpu_us: f64,
    written_bytes: f64,
    /// Of the process that wrote most.
    node_written_bytes: f64,
    wake_ups: f64,
    context_switches: f64,
}

/// Runs `drive`, and measures what these processes used until they were idle again.
///
/// # Errors
/// The errors of `drive`.
pub fn turn(
    pids: &[u32],
    drive: impl FnOnce() -> Result<WrkResult, NoFigure>,
) -> Result<CostedRun, NoFigure> {
    let before = Counters::read(pids);
    let outcome = drive()?;
    calm(pids);
    let cost = before
        .zip(Counters::read(pids))
        .map(|(before, after)| before.cost_until(&after, outcome.requests));
    Ok(CostedRun { outcome, cost })
}

/// What the processes of one side have used since they started.
struct Counters {
    each: Vec<Usage>,
    wake_ups: u64,
    context_switches: u64,
}

impl Counters {
    fn read(pids: &[u32]) -> Option<Self> {
        let (wake_ups, context_switches) = context_switches(pids)?;
        Some(Self {
            each: pids
                .iter()
                .map(|pid| usage(&[*pid]))
                .collect::<Option<_>>()?,
            wake_ups,
            context_switches,
        })
    }

    fn cost_until(&self, after: &Self, requests: u64) -> Cost {
        let each = |of: fn(&Usage) -> u64| {
            let both = self.each.iter().zip(&after.each);
            both.map(move |(before, after)| per_request(of(before), of(after), requests))
        };
        Cost {
            cpu_us: each(|it| it.cpu_us).sum(),
            written_bytes: each(|it| it.written_bytes).sum(),
            node_written_bytes: each(|it| it.written_bytes).fold(0.0, f64::max),
            wake_ups: per_request(self.wake_ups, after.wake_ups, requests),
            context_switches: per_request(self.context_switches, after.context_switches, requests),
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts of one run")]
fn per_request(before: u64, after: u64, requests: u64) -> f64 {
    after.saturating_sub(before) as f64 / requests.max(1) as f64
}

/// What a request cost on both sides, in all rounds.
#[derive(Debug, Clone, Serialize)]
pub struct Costs {
    /// User and system time, microseconds.
    pub cpu_us: BothSides,
    /// Bytes written to disk.
    pub written_bytes: BothSides,
    /// Bytes written to disk by the node that wrote most.
    pub node_written_bytes: BothSides,
    /// How often a thread waited and was woken.
    pub wake_ups: BothSides,
    /// The wake-ups, and how often a thread had to give up its processor.
    pub context_switches: BothSides,
}

/// The values of both sides.
#[derive(Debug, Clone, Serialize)]
pub struct BothSides {
    /// Curfew's values.
    pub ours: RoundSpread,
    /// The peer's values.
    pub peer: RoundSpread,
}

impl Costs {
    /// The costs of these runs; `None` if the system did not report them.
    #[must_use]
    pub fn from_runs(ours: &[CostedRun], peer: &[CostedRun]) -> Option<Self> {
        let spread = |turns: &[CostedRun], of: fn(&Cost) -> f64| {
            RoundSpread::from_rounds(
                turns
                    .iter()
                    .map(|it| it.cost.as_ref().map(of))
                    .collect::<Option<Vec<f64>>>()?,
            )
        };
        let both = |of: fn(&Cost) -> f64| {
            Some(BothSides {
                ours: spread(ours, of)?,
                peer: spread(peer, of)?,
            })
        };
        Some(Self {
            cpu_us: both(|it| it.cpu_us)?,
            written_bytes: both(|it| it.written_bytes)?,
            node_written_bytes: both(|it| it.node_written_bytes)?,
            wake_ups: both(|it| it.wake_ups)?,
            context_switches: both(|it| it.context_switches)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn turn_of(cpu_us: Option<f64>) -> CostedRun {
        let outcome = WrkResult {
            requests: 1,
            us: 1,
            p50_us: 1,
            p99_us: 1,
            connect: 0,
            read: 0,
            write: 0,
            timeout: 0,
            status: 0,
        };
        CostedRun {
            outcome,
            cost: cpu_us.map(|cpu_us| Cost {
                cpu_us,
                written_bytes: 2.0 * cpu_us,
                node_written_bytes: cpu_us,
                wake_ups: 1.0,
                context_switches: 2.0,
            }),
        }
    }

    #[test]
    fn costs_are_of_all_rounds_or_of_none() {
        let costs = Costs::from_runs(
            &[turn_of(Some(40.0)), turn_of(Some(42.0))],
            &[turn_of(Some(20.0)), turn_of(Some(20.0))],
        )
        .expect("all are known");
        assert_eq!(
            (
                costs.cpu_us.ours.median,
                costs.cpu_us.peer.median,
                costs.written_bytes.ours.max
            ),
            (41.0, 20.0, 84.0)
        );
        assert!(
            Costs::from_runs(&[turn_of(Some(1.0)), turn_of(None)], &[turn_of(Some(1.0))]).is_none()
        );
        assert!(Costs::from_runs(&[], &[]).is_none());
    }

    #[test]
    fn node_that_writes_most_stands_for_each() {
        let counters = |written: [u64; 2], count| Counters {
            each: written
                .map(|written_bytes| Usage {
                    cpu_us: count,
                    written_bytes,
                })
                .to_vec(),
            wake_ups: count,
            context_switches: 3 * count,
        };
        let cost = Cost {
            cpu_us: 4.0,
            written_bytes: 80.0,
            node_written_bytes: 70.0,
            wake_ups: 2.0,
            context_switches: 6.0,
        };
        assert_eq!(
            counters([900, 0], 10).cost_until(&counters([1_000, 700], 30), 10),
            cost
        );
    }

    #[test]
    fn a_counter_that_went_back_costs_nothing() {
        assert_eq!(per_request(100, 300, 100), 2.0);
        assert_eq!(per_request(300, 100, 100), 0.0);
        assert_eq!(per_request(0, 5, 0), 5.0);
    }
}
