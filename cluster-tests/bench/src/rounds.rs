//! Alternates between Curfew and a peer so that both run under the same machine conditions.

use super::NoFigure;
use super::line::{Line, Unit};
use super::options::BenchOptions;
use super::progress::ProgressPrinter;
use super::spread::RoundSpread;
use crate::machine::usage::wait_until_idle;
use cluster_tests::clock::now_us;

const WARM_UP_SECONDS: u64 = 1;

/// Context shared by all benchmarks.
#[derive(Debug)]
pub(crate) struct Bench<'a> {
    pub(crate) options: &'a BenchOptions,
    pub(crate) progress: ProgressPrinter,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Curfew,
    Peer,
}

/// A single measurement of either Curfew or the peer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Turn {
    pub(crate) side: Side,
    /// Round 0 is the warm-up.
    pub(crate) round: u64,
    pub(crate) seconds: u64,
}

/// Results for both sides, excluding the warm-up.
#[derive(Debug)]
pub(crate) struct Rounds<T> {
    peer_name: &'static str,
    curfew: Vec<T>,
    peer: Vec<T>,
}

impl Bench<'_> {
    /// Returns a long warm-up trial for write benchmarks, because snapshot and compaction costs
    /// appear only under sustained load.
    pub(crate) fn lasting_turn(&self) -> Turn {
        let seconds = self.options.size(60, 3);
        self.progress.say(&format!("  {seconds} s of load"));
        Turn {
            side: Side::Curfew,
            round: 0,
            seconds,
        }
    }

    /// Measures the two sides alternately, waiting for `pids` to become idle before each trial.
    pub(crate) fn alternate<T>(
        &self,
        peer_name: &'static str,
        pids: &[u32],
        mut measure: impl FnMut(Turn) -> Result<T, NoFigure>,
    ) -> Result<Rounds<T>, NoFigure> {
        self.progress
            .say(&format!("  taking turns with {peer_name}"));
        let (mut curfew, mut peer) = (Vec::new(), Vec::new());
        for round in 0..=self.options.rounds() {
            let seconds = match round {
                0 => WARM_UP_SECONDS,
                _ => self.options.size(4, 1),
            };
            for (side, name, results) in [
                (Side::Curfew, "Curfew", &mut curfew),
                (Side::Peer, peer_name, &mut peer),
            ] {
                wait_until_idle(pids);
                let turn = Turn {
                    side,
                    round,
                    seconds,
                };
                let result = measure(turn).map_err(|why| match why {
                    NoFigure::Failed(why) => NoFigure::because(format!("{name}: {why}")),
                    skipped @ NoFigure::Skipped(_) => skipped,
                })?;
                if round > 0 {
                    results.push(result);
                }
            }
        }
        Ok(Rounds {
            peer_name,
            curfew,
            peer,
        })
    }
}

impl<T> Rounds<T> {
    pub(crate) fn line(&self, what: &str, unit: Unit, figure: impl Fn(&T) -> f64) -> Line {
        let figures = |results: &[T]| results.iter().map(&figure).collect();
        Line::new(what, unit, figures(&self.curfew)).beside(self.peer_name, figures(&self.peer))
    }
}

/// Sends requests sequentially until the trial ends or none remain, and returns the median latency.
pub(crate) fn median_ms<R>(
    turn: Turn,
    requests: impl IntoIterator<Item = R>,
    mut send: impl FnMut(R) -> Result<(), NoFigure>,
) -> Result<f64, NoFigure> {
    let until_us = now_us() + turn.seconds * 1_000_000;
    let mut times_ms = Vec::new();
    for request in requests.into_iter().take_while(|_| now_us() < until_us) {
        let began_us = now_us();
        send(request)?;
        times_ms.push(ms_since(began_us));
    }
    let times = RoundSpread::from_rounds(times_ms);
    Ok(times
        .ok_or(NoFigure::because("no request was sent"))?
        .median)
}

pub(crate) fn ms_since(began_us: u64) -> f64 {
    (now_us() - began_us) as f64 / 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alternate<T>(
        measure: impl FnMut(Turn) -> Result<T, NoFigure>,
    ) -> Result<Rounds<T>, NoFigure> {
        let bench = Bench {
            options: &BenchOptions::with(&["--rounds", "2"]).unwrap(),
            progress: ProgressPrinter::begin(),
        };
        bench.alternate("etcd", &[], measure)
    }

    #[test]
    fn sides_alternate_and_warm_up_is_dropped() {
        let mut turns = 0..;
        let rounds = alternate(|_| Ok(turns.next().unwrap())).unwrap();
        assert_eq!((rounds.curfew, rounds.peer), (vec![2, 4], vec![3, 5]));
    }

    #[test]
    fn failed_turn_names_its_side() {
        let rounds = alternate(|turn| match turn.side {
            Side::Curfew => Ok(()),
            Side::Peer => Err(NoFigure::because("refused")),
        });
        assert_eq!(rounds.unwrap_err(), NoFigure::because("etcd: refused"));
    }
}
