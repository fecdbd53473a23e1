//! The measurements. Rows that share running processes are in the same file.

mod alone;
mod everywhere;
mod fleet;
mod growth;
mod logout;
mod loss;
mod sessions;
mod size;
mod trio;
mod verifier;

use super::NoFigure;
use super::cost::{CostedRun, Costs};
use super::figure::RowTarget;
use super::growth::Series;
use super::noise::{MachineTicks, RowNoise};
use super::options::{BenchSizes, RowId, WARM_UP_SECONDS};
use super::ours::Site;
use super::process::calm;
use super::progress::{ProgressPrinter, grouped};
use super::report::{RowQuestion, TableLine, Unit};
use super::wrk::Drive;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;

/// All that the rows need.
#[derive(Debug)]
pub struct BenchContext {
    /// The rows to measure, and their sizes.
    pub plan: BenchSizes,
    /// Curfew's program and the directory for its data.
    pub site: Site,
    /// The program of the bare server.
    pub bare: PathBuf,
    /// The program that measures a verifier alone.
    pub verify: PathBuf,
    /// Prints the progress.
    pub progress: ProgressPrinter,
}

/// The results of all rows.
#[derive(Debug, Default)]
pub struct RowResults {
    /// The lines of the table, in the order of the rows.
    pub lines: Vec<TableLine>,
    /// Notes for the end of the report.
    pub notes: Vec<String>,
    /// The figures of `--growth`.
    pub growth: Vec<Series>,
    /// What disturbed each measurement.
    pub noise: Vec<RowNoise>,
}

impl BenchContext {
    /// Measures every row of the plan. If a row cannot be measured, its lines say why, and the
    /// other rows are still measured.
    #[must_use]
    pub fn measure(&self) -> RowResults {
        let mut told = RowResults::default();
        let has = |rows: &[RowId]| rows.iter().any(|row| self.plan.has(*row));
        if has(&[RowId::P1, RowId::P2]) {
            alone::measure(self, &mut told);
        }
        if has(&[RowId::P3, RowId::P4, RowId::P6]) {
            trio::measure(self, &mut told);
        }
        if has(&[RowId::P5]) {
            everywhere::measure(self, &mut told);
        }
        if has(&[RowId::P7, RowId::P8, RowId::P9]) {
            size::measure(self, &mut told);
        }
        if has(&[RowId::P10]) {
            loss::measure(self, &mut told);
        }
        if has(&[RowId::L1]) {
            logout::measure(self, &mut told);
        }
        if has(&[RowId::F1]) {
            fleet::measure(self, &mut told);
        }
        if has(&[RowId::S1, RowId::S2, RowId::S3]) {
            sessions::measure(self, &mut told);
        }
        if has(&[RowId::V1, RowId::V2, RowId::V3, RowId::V4, RowId::V5]) {
            verifier::measure(self, &mut told);
        }
        if let Some(plan) = &self.plan.growth {
            growth::measure(self, plan, &mut told);
        }
        told.lines.sort_by_key(|line| line.question().row);
        told
    }

    /// Measures one row. If it fails or panics, its lines say why.
    fn row<'a, T>(
        &self,
        questions: &[RowQuestion],
        told: &mut RowResults,
        arranged: &'a Result<T, NoFigure>,
        measure: impl FnOnce(&'a T) -> Result<Vec<TableLine>, NoFigure>,
    ) {
        let Some(first) = questions.first().filter(|it| self.plan.has(it.row)) else {
            return;
        };
        let lines = watching_noise(first.row, &mut told.noise, || {
            let arranged = arranged.as_ref().map_err(NoFigure::clone)?;
            caught(|| measure(arranged))
        });
        told.lines.extend(lines.unwrap_or_else(|why| {
            self.progress
                .say(&format!("{:?} skipped: {why}", first.row));
            questions
                .iter()
                .map(|it| TableLine::skipped(*it, why.clone()))
                .collect()
        }));
    }

    /// Measures Curfew and the peer alternately: one warm-up, then the rounds. Waits before each
    /// run until all processes are idle.
    fn alternate<T>(
        &self,
        row: RowId,
        pids: &[u32],
        words: impl Fn(&T) -> String,
        mut ours: impl FnMut(usize) -> Result<T, NoFigure>,
        mut peer: impl FnMut(usize) -> Result<T, NoFigure>,
    ) -> Result<(Vec<T>, Vec<T>), NoFigure> {
        let (mut all_ours, mut all_peers) = (Vec::new(), Vec::new());
        for round in 0..=self.plan.rounds {
            calm(pids);
            let our_turn = ours(round).map_err(|why| NoFigure::because(format!("ours: {why}")))?;
            calm(pids);
            let peers_turn =
                peer(round).map_err(|why| NoFigure::because(format!("peer: {why}")))?;
            let what = if round == 0 {
                "warm-up".to_owned()
            } else {
                format!("round {round} of {}", self.plan.rounds)
            };
            self.progress.say(&format!(
                "{row:?} {what}: ours {}, peer {}",
                words(&our_turn),
                words(&peers_turn)
            ));
            if round > 0 {
                all_ours.push(our_turn);
                all_peers.push(peers_turn);
            }
        }
        Ok((all_ours, all_peers))
    }

    /// The load of a throughput row. Round 0 is the warm-up.
    fn drive(&self, round: usize, connections: u64) -> Drive {
        Drive {
            threads: WRK_THREADS,
            connections,
            seconds: if round == 0 {
                WARM_UP_SECONDS
            } else {
                self.plan.run_seconds
            },
        }
    }
}

/// Threads of wrk, in every row and for both sides.
const WRK_THREADS: u64 = 2;

/// Calls `measure`. If that succeeds, adds to `noise` what disturbed it.
fn watching_noise<T>(
    row: RowId,
    noise: &mut Vec<RowNoise>,
    measure: impl FnOnce() -> Result<T, NoFigure>,
) -> Result<T, NoFigure> {
    let before = MachineTicks::now();
    let measured = measure()?;
    let ticks = before.zip(MachineTicks::now());
    noise.extend(ticks.and_then(|(before, after)| before.until(after, row)));
    Ok(measured)
}

/// Calls the test harness, which panics when something fails. Turns the panic into an error.
fn caught<T>(what: impl FnOnce() -> Result<T, NoFigure>) -> Result<T, NoFigure> {
    catch_unwind(AssertUnwindSafe(what)).unwrap_or_else(|panic| {
        let words = panic
            .downcast_ref::<String>()
            .map(String::as_str)
            .or_else(|| panic.downcast_ref::<&str>().copied());
        Err(NoFigure::because(
            words
                .and_then(|it| it.lines().next())
                .unwrap_or("the harness gave up"),
        ))
    })
}

fn throughput(turn: &CostedRun) -> String {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "requests a second"
    )]
    let per_second = turn.outcome.per_second().round() as u64;
    format!("{}/s", grouped(per_second))
}

/// A line in requests per second, with what a request cost.
fn per_second(question: RowQuestion, ours: &[CostedRun], peer: &[CostedRun]) -> TableLine {
    let of = |turns: &[CostedRun]| turns.iter().map(|it| it.outcome.per_second()).collect();
    TableLine::measured(question, of(ours), of(peer)).costing(Costs::from_runs(ours, peer))
}

#[expect(clippy::cast_precision_loss, reason = "microseconds of one run")]
fn ms(us: u64) -> f64 {
    us as f64 / 1_000.0
}

const fn question(
    row: RowId,
    what: &'static str,
    unit: Unit,
    peer: Option<&'static str>,
    target: RowTarget,
) -> RowQuestion {
    RowQuestion {
        row,
        what,
        unit,
        peer,
        target,
    }
}
