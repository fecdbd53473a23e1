//! `--growth`: P3, P5 and S1 to S3 with more and fewer sessions, nodes and verifiers. Only P5 has a
//! peer. Filling a cluster takes the place of the warm-up.

use super::everywhere::{bare_sockets, p99s};
use super::sessions::{self, CLIENTS};
use super::{BenchContext, RowResults, caught, ms, watching_noise};
use crate::bench::NoFigure;
use crate::bench::figure::RoundSpread;
use crate::bench::growth::{Axis, GrowthPlan, Measure, PointFigures, Scale, Series};
use crate::bench::options::RowId;
use crate::bench::ours;
use crate::bench::process::calm;
use crate::bench::progress::grouped;
use crate::bench::redis::{Load, RedisBenchmark};
use crate::bench::report::Unit;
use crate::bench::revocations::{self, Lapses, RunSizes};
use crate::cluster::TestCluster;

const CLUSTER: &[Axis] = &[Axis::Sessions, Axis::Nodes];
const ALL: &[Axis] = &[Axis::Sessions, Axis::Nodes, Axis::Verifiers];
const STARTS: Measure = measure_for(RowId::P3, "starts, 256 clients", Unit::PerSecond, CLUSTER);
const STARTS_P99: Measure = measure_for(
    RowId::P3,
    "starts, 256 clients: p99",
    Unit::Milliseconds,
    CLUSTER,
);
const REFUSAL: Measure = measure_for(
    RowId::P5,
    "last verifier refuses: p99",
    Unit::Milliseconds,
    ALL,
);
const MEMORY: Measure = measure_for(
    RowId::S3,
    "memory of a session",
    Unit::Bytes,
    &[Axis::Sessions],
);
const READS: Measure = measure_for(RowId::S1, "reads, 64 clients", Unit::PerSecond, CLUSTER);
const READ_P50: Measure = measure_for(
    RowId::S1,
    "read, 1 client: p50",
    Unit::Milliseconds,
    CLUSTER,
);
const WRITES: Measure = measure_for(RowId::S2, "writes, 64 clients", Unit::PerSecond, CLUSTER);
const WRITE_P50: Measure = measure_for(
    RowId::S2,
    "write, 1 client: p50",
    Unit::Milliseconds,
    CLUSTER,
);
/// In the order of the table and the picture.
const MEASURES: [Measure; 8] = [
    STARTS, STARTS_P99, REFUSAL, MEMORY, READS, READ_P50, WRITES, WRITE_P50,
];

/// The starts of a round of P3, at most.
const STARTS_MAX: u64 = 50_000;
/// The seconds of a run of P5.
const REVOCATION_SECONDS: u64 = 4;
/// The requests of a run of S1 and of S2, by the number of clients.
const READ_REQUESTS: [u64; 2] = [2_000, 50_000];
const WRITE_REQUESTS: [u64; 2] = [300, 15_000];

const fn measure_for(row: RowId, what: &'static str, unit: Unit, axes: &'static [Axis]) -> Measure {
    Measure {
        row,
        what,
        unit,
        axes,
    }
}

/// The measurements so far.
struct GrowthRun<'a> {
    bench: &'a BenchContext,
    plan: &'a GrowthPlan,
    told: &'a mut RowResults,
    points: Vec<(Measure, Scale, Result<PointFigures, NoFigure>)>,
}

pub(super) fn measure(bench: &BenchContext, plan: &GrowthPlan, told: &mut RowResults) {
    let mut run = GrowthRun {
        bench,
        plan,
        told,
        points: Vec::new(),
    };
    for scale in plan.clusters() {
        run.with_sessions_of_users(scale);
        run.with_stored_data(scale);
    }
    let measures = MEASURES.iter().filter(|it| plan.rows.contains(&it.row));
    let series = measures.flat_map(|it| it.axes.iter().map(|axis| run.series(*it, *axis)));
    told.growth = series.collect();
    told.notes.push(format!(
        "Growth: one size changes at a time; the others are {} sessions, {} nodes and {} verifiers. All requests go to the leader. A round of \
         P3 starts as many sessions as are named, {} at most, in a cluster that is filled so that it has the named number in the middle of \
         its rounds, and never less than half or more than one and a half times as many. P5 is idle, in runs of {REVOCATION_SECONDS} s that \
         alternate with bare sockets. S1 and S2 read and overwrite sessions that exist, chosen from all of them. S3 is what a node needs more \
         than when it was empty, caches included; its spread is that of the nodes.",
        grouped(plan.base.sessions),
        plan.base.nodes,
        grouped(plan.base.verifiers),
        grouped(STARTS_MAX)
    ));
}

impl GrowthRun<'_> {
    fn has(&self, row: RowId) -> bool {
        self.plan.rows.contains(&row)
    }

    /// P3 and P5.
    fn with_sessions_of_users(&mut self, scale: Scale) {
        let (bench, mut left) = (self.bench, None);
        self.note([STARTS, STARTS_P99], scale, || {
            starts(bench, scale, &mut left)
        });
        if self.has(RowId::P5) {
            // Filling the largest cluster again would take long.
            let near = left.take_if(|it| it.sessions * 10 <= scale.sessions * 11);
            discard(left.take());
            let filled =
                near.map_or_else(|| caught(|| Filled::new(bench, scale, scale.sessions)), Ok);
            let scales = if scale == self.plan.base {
                self.plan.along(Axis::Verifiers)
            } else {
                vec![scale]
            };
            for scale in scales {
                self.note([REFUSAL], scale, || {
                    refusals(
                        bench,
                        &filled.as_ref().map_err(NoFigure::clone)?.cluster,
                        scale,
                    )
                });
            }
            left = filled.ok();
        }
        discard(left);
    }

    /// S1 to S3.
    fn with_stored_data(&mut self, scale: Scale) {
        let is_for_memory = self.has(RowId::S3) && scale.nodes == self.plan.base.nodes;
        if !(is_for_memory || self.has(RowId::S1) || self.has(RowId::S2)) {
            return;
        }
        let (bench, keys) = (self.bench, scale.sessions.min(sessions::VISITORS_MAX));
        let filled = caught(|| {
            let cluster = sessions::formed(bench, scale.nodes);
            let bytes = sessions::fill_and_weigh(&cluster, keys)?;
            Ok((cluster, bytes))
        });
        let arranged = || filled.as_ref().map_err(NoFigure::clone);
        self.note([MEMORY], scale, || Ok([alone(arranged()?.1.clone())?]));
        self.note([READ_P50, READS], scale, || {
            commands(
                bench,
                &arranged()?.0,
                keys,
                &sessions::read(),
                READ_REQUESTS,
            )
        });
        self.note([WRITE_P50, WRITES], scale, || {
            commands(
                bench,
                &arranged()?.0,
                keys,
                &sessions::write(),
                WRITE_REQUESTS,
            )
        });
        if let Ok((cluster, _)) = filled {
            ours::discard(cluster);
        }
    }

    /// Measures one row at one scale, if the plan has that row.
    fn note<const N: usize>(
        &mut self,
        measures: [Measure; N],
        scale: Scale,
        measure: impl FnOnce() -> Result<[PointFigures; N], NoFigure>,
    ) {
        if !self.has(measures[0].row) {
            return;
        }
        let mut sizes = format!(
            "sessions {}, nodes {}",
            grouped(scale.sessions),
            scale.nodes
        );
        if measures[0].row == RowId::P5 {
            sizes += &format!(", verifiers {}", grouped(scale.verifiers));
        }
        let figures = watching_noise(measures[0].row, &mut self.told.noise, || caught(measure));
        for (nth, measure) in measures.into_iter().enumerate() {
            let figures = figures.clone().map(|all| all[nth].clone());
            let words = figures
                .as_ref()
                .map_or_else(NoFigure::to_string, |it| measure.unit.with_spread(&it.ours));
            let Measure { row, what, .. } = measure;
            self.bench
                .progress
                .say(&format!("{row:?} {what}, {sizes}: {words}"));
            self.points.push((measure, scale, figures));
        }
    }

    fn series(&self, measure: Measure, axis: Axis) -> Series {
        let point = |scale| {
            let found = self
                .points
                .iter()
                .find(|it| (it.0, it.1) == (measure, scale));
            (
                scale,
                found
                    .expect("each scale of the plan was measured")
                    .2
                    .clone(),
            )
        };
        let points = self.plan.along(axis).into_iter().map(point).collect();
        Series {
            measure,
            axis,
            points,
        }
    }
}

/// A cluster with sessions of users.
struct Filled {
    cluster: TestCluster,
    sessions: u64,
}

impl Filled {
    fn new(bench: &BenchContext, scale: Scale, sessions: u64) -> Result<Self, NoFigure> {
        let cluster = bench.site.formed(scale.nodes);
        ours::start_many(&cluster, 0..sessions)?;
        Ok(Self { cluster, sessions })
    }
}

fn discard(filled: Option<Filled>) {
    if let Some(filled) = filled {
        ours::discard(filled.cluster);
    }
}

/// How the rounds of P3 keep the stored sessions near a number.
#[derive(Debug, PartialEq, Eq)]
struct StartRounds {
    /// The starts of a round.
    starts: u64,
    /// The sessions of a new cluster.
    first: u64,
    /// A cluster with this many sessions is replaced.
    last: u64,
}

impl StartRounds {
    fn around(sessions: u64, rounds: usize) -> Self {
        let starts = sessions.min(STARTS_MAX);
        let added = starts * (sessions / (2 * starts)).clamp(1, rounds as u64);
        let first = sessions - added / 2;
        Self {
            starts,
            first,
            last: first + added,
        }
    }
}

/// Measures P3, and leaves the last cluster in `left`.
#[expect(clippy::cast_precision_loss, reason = "starts a second")]
fn starts(
    bench: &BenchContext,
    scale: Scale,
    left: &mut Option<Filled>,
) -> Result<[PointFigures; 2], NoFigure> {
    let plan = StartRounds::around(scale.sessions, bench.plan.rounds);
    let (mut rates, mut p99s) = (Vec::new(), Vec::new());
    for _ in 0..bench.plan.rounds {
        discard(left.take_if(|it| it.sessions >= plan.last));
        let mut filled = left
            .take()
            .map_or_else(|| Filled::new(bench, scale, plan.first), Ok)?;
        calm(&ours::pids(&filled.cluster));
        let run = ours::start_many(
            &filled.cluster,
            filled.sessions..filled.sessions + plan.starts,
        )?;
        filled.sessions += plan.starts;
        *left = Some(filled);
        if run.refused > 0 {
            return Err(NoFigure::because(format!(
                "{} starts were refused",
                run.refused
            )));
        }
        rates.push(run.per_second() as f64);
        p99s.push(ms(run.p99_us));
    }
    Ok([alone(rates)?, alone(p99s)?])
}

fn refusals(
    bench: &BenchContext,
    cluster: &TestCluster,
    scale: Scale,
) -> Result<[PointFigures; 1], NoFigure> {
    let sizes = RunSizes {
        verifiers: scale.verifiers,
        stalled: 0,
        seconds: REVOCATION_SECONDS.min(bench.plan.everywhere_seconds),
    };
    let (mut runs, mut sockets) = (Vec::new(), Vec::new());
    for _ in 0..bench.plan.rounds {
        calm(&ours::pids(cluster));
        runs.push(revocations::run(&bench.site, cluster, sizes)?);
        calm(&ours::pids(cluster));
        sockets.push(bare_sockets(scale.nodes, sizes)?);
    }
    Ok([PointFigures {
        sockets: RoundSpread::from_rounds(p99s(&sockets)),
        lapses: Some(Lapses::from_runs(&runs)),
        ..alone(p99s(&runs))?
    }])
}

/// The p50 of one client, and the rate of many.
fn commands(
    bench: &BenchContext,
    cluster: &TestCluster,
    keys: u64,
    command: &[String],
    requests: [u64; 2],
) -> Result<[PointFigures; 2], NoFigure> {
    let benchmark = RedisBenchmark::installed()?;
    let run = |at: usize| {
        let load = Load {
            clients: CLIENTS[at],
            requests: requests[at] / if bench.plan.quick { 5 } else { 1 },
            keys,
            command,
        };
        benchmark.load(
            cluster.redis(cluster.wait_leader()),
            Some(cluster.root_key()),
            &load,
        )
    };
    let (mut p50s, mut rates) = (Vec::new(), Vec::new());
    for _ in 0..bench.plan.rounds {
        calm(&ours::pids(cluster));
        p50s.push(run(0)?.p50_ms);
        rates.push(run(1)?.per_second);
    }
    Ok([alone(p50s)?, alone(rates)?])
}

fn alone(rounds: Vec<f64>) -> Result<PointFigures, NoFigure> {
    Ok(PointFigures {
        ours: RoundSpread::from_rounds(rounds)
            .ok_or_else(|| NoFigure::because("there was no round"))?,
        sockets: None,
        lapses: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_sessions_stay_near_the_named_number() {
        let around = |sessions, rounds| {
            let StartRounds {
                starts,
                first,
                last,
            } = StartRounds::around(sessions, rounds);
            (starts, first, last)
        };
        assert_eq!(around(10_000, 3), (10_000, 5_000, 15_000));
        assert_eq!(around(100_000, 3), (50_000, 75_000, 125_000));
        assert_eq!(around(1_000_000, 3), (50_000, 925_000, 1_075_000));
        assert_eq!(around(1_000_000, 100), (50_000, 750_000, 1_250_000));
        assert_eq!(around(1, 5), (1, 1, 2));
    }
}
