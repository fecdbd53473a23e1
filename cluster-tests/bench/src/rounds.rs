//! Alternates between Curfew and a peer so that both run under the same machine conditions.

use super::BenchError;
use super::options::BenchOptions;
use super::progress::ProgressPrinter;
use super::report_line::{ReportLine, Unit};
use super::stats::Summary;
use crate::machine::procfs::wait_until_idle;
use crate::throughput::{CpuMeter, Load, Throughput};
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
pub(crate) struct Trial {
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
    /// The costs of checkpoints, snapshots, and compaction appear only under load this long.
    pub(crate) fn sustained_seconds(&self) -> u64 {
        self.options.size(60, 3)
    }

    /// Returns a long warm-up trial for Curfew's side of a write benchmark.
    pub(crate) fn sustained_trial(&self) -> Trial {
        let seconds = self.sustained_seconds();
        self.progress.print(&format!("  {seconds} s of load"));
        Trial {
            side: Side::Curfew,
            round: 0,
            seconds,
        }
    }

    /// Like [`Self::alternate`], but also measures CPU time. `servers` lists Curfew's processes and
    /// then the peer's.
    pub(crate) fn alternate_load<L: Load>(
        &self,
        peer_name: &'static str,
        servers: &[Vec<u32>; 2],
        mut run: impl FnMut(Trial) -> Result<L, BenchError>,
    ) -> Result<Rounds<Throughput<L>>, BenchError> {
        self.alternate(peer_name, &servers.concat(), |trial| {
            let meter = CpuMeter::start(&servers[trial.side as usize])?;
            meter.finish(run(trial)?)
        })
    }

    /// Measures the two sides alternately, waiting for `pids` to become idle before each trial.
    pub(crate) fn alternate<T>(
        &self,
        peer_name: &'static str,
        pids: &[u32],
        mut measure: impl FnMut(Trial) -> Result<T, BenchError>,
    ) -> Result<Rounds<T>, BenchError> {
        self.progress
            .print(&format!("  taking turns with {peer_name}"));
        let mut curfew = Vec::new();
        let mut peer = Vec::new();
        for round in 0..=self.options.rounds() {
            let seconds = match round {
                0 => WARM_UP_SECONDS,
                _ => self.options.size(3, 1),
            };
            for (side, name, results) in [
                (Side::Curfew, "Curfew", &mut curfew),
                (Side::Peer, peer_name, &mut peer),
            ] {
                wait_until_idle(pids);
                let trial = Trial {
                    side,
                    round,
                    seconds,
                };
                let result = measure(trial).map_err(|error| match error {
                    BenchError::Failed(reason) => BenchError::failed(format!("{name}: {reason}")),
                    skipped @ BenchError::Skipped(_) => skipped,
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

impl<L: Load> Rounds<Throughput<L>> {
    pub(crate) fn throughput_line(&self, label: &str) -> ReportLine {
        let cpu = |trials: &[Throughput<L>]| {
            trials
                .iter()
                .map(|trial| trial.cpu_us_per_operation)
                .collect()
        };
        self.line(label, Unit::PerSecond, |trial| trial.load.per_second())
            .with_cpu(cpu(&self.curfew), cpu(&self.peer))
    }
}

impl<T> Rounds<T> {
    pub(crate) fn new(peer_name: &'static str) -> Self {
        Self {
            peer_name,
            curfew: Vec::new(),
            peer: Vec::new(),
        }
    }

    pub(crate) fn push(&mut self, curfew: T, peer: T) {
        self.curfew.push(curfew);
        self.peer.push(peer);
    }

    pub(crate) fn line(&self, label: &str, unit: Unit, metric: impl Fn(&T) -> f64) -> ReportLine {
        let values = |results: &[T]| results.iter().map(&metric).collect();
        ReportLine::new(label, unit, values(&self.curfew))
            .with_peer(self.peer_name, values(&self.peer))
    }
}

/// Sends requests sequentially until the trial ends or none remain, and returns the median latency.
pub(crate) fn median_ms<R>(
    trial: Trial,
    requests: impl IntoIterator<Item = R>,
    mut send: impl FnMut(R) -> Result<(), BenchError>,
) -> Result<f64, BenchError> {
    let deadline_us = now_us() + trial.seconds * 1_000_000;
    let mut times_ms = Vec::new();
    for request in requests.into_iter().take_while(|_| now_us() < deadline_us) {
        let start_us = now_us();
        send(request)?;
        times_ms.push(ms_since(start_us));
    }
    let times = Summary::from_values(times_ms);
    Ok(times
        .ok_or(BenchError::failed("no request was sent"))?
        .median)
}

pub(crate) fn ms_since(start_us: u64) -> f64 {
    (now_us() - start_us) as f64 / 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alternate<T>(
        measure: impl FnMut(Trial) -> Result<T, BenchError>,
    ) -> Result<Rounds<T>, BenchError> {
        let bench = Bench {
            options: &BenchOptions::from_args(&["--rounds", "2"]).unwrap(),
            progress: ProgressPrinter::start(),
        };
        bench.alternate("etcd", &[], measure)
    }

    #[test]
    fn sides_alternate_and_warm_up_is_dropped() {
        let mut counter = 0..;
        let rounds = alternate(|_| Ok(counter.next().unwrap())).unwrap();
        assert_eq!((rounds.curfew, rounds.peer), (vec![2, 4], vec![3, 5]));
    }

    #[test]
    fn error_identifies_the_failing_side() {
        let rounds = alternate(|trial| match trial.side {
            Side::Curfew => Ok(()),
            Side::Peer => Err(BenchError::failed("refused")),
        });
        assert_eq!(rounds.unwrap_err(), BenchError::failed("etcd: refused"));
    }
}
