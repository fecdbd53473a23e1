//! P10: kills the leader repeatedly.

use super::{BenchContext, RowResults, caught, ms, question};
use crate::bench::NoFigure;
use crate::bench::figure::{RowTarget, percentile};
use crate::bench::options::RowId;
use crate::bench::progress::grouped;
use crate::bench::report::{RowQuestion, TableLine, Unit};
use crate::cluster::TestCluster;
use crate::failover::{self, LeaderLoss};

const TO_WRITE: RowQuestion = question(
    RowId::P10,
    "leader killed: to the next acknowledged write, p99",
    Unit::Milliseconds,
    None,
    RowTarget::AtMost(700.0),
);
const TO_FRESH: RowQuestion = question(
    RowId::P10,
    "the same: to freshness on the others, p99",
    Unit::Milliseconds,
    None,
    RowTarget::AtMost(700.0),
);
const READS: RowQuestion = question(
    RowId::P10,
    "the same: local reads on the others that failed",
    Unit::Count,
    None,
    RowTarget::AtMost(0.0),
);

pub(super) fn measure(bench: &BenchContext, told: &mut RowResults) {
    let cluster = caught(|| Ok(bench.site.formed(3)));
    let mut note = None;
    bench.row(&[TO_WRITE, TO_FRESH, READS], told, &cluster, |cluster| {
        let losses = kill(bench, cluster)?;
        note = Some(words(&losses));
        let failed = losses.iter().map(|it| it.interrupted).sum();
        Ok(vec![
            p99(TO_WRITE, &losses, |it| it.to_write_us),
            p99(TO_FRESH, &losses, |it| it.to_fresh_us),
            count(READS, failed),
        ])
    });
    told.notes.extend(note);
}

fn kill(bench: &BenchContext, cluster: &TestCluster) -> Result<Vec<LeaderLoss>, NoFigure> {
    let kills = bench.plan.kills;
    let losses = failover::measure(cluster, kills, bench.plan.kills_within(), |round, loss| {
        let LeaderLoss {
            to_write_us,
            to_fresh_us,
            to_whole_us,
            ..
        } = *loss;
        let [write, fresh, whole] = [to_write_us, to_fresh_us, to_whole_us].map(ms);
        bench
            .progress
            .say(&format!("P10 leader {} of {kills} killed: write after {write:.0} ms, fresh {fresh:.0} ms, whole {whole:.0} ms", round + 1));
    });
    if losses.len() == kills {
        Ok(losses)
    } else {
        Err(NoFigure::because(format!(
            "only {} of {kills} leaders were killed in time",
            losses.len()
        )))
    }
}

fn words(losses: &[LeaderLoss]) -> String {
    let median =
        |of: fn(&LeaderLoss) -> u64| ms(percentile(&sorted(losses, of), 50).unwrap_or_default());
    let reads: u64 = losses.iter().map(|it| it.reads).sum();
    format!(
        "P10: {} leaders killed; medians {:.0} and {:.0} ms, the killed one back and all three fresh after {:.0} ms; {} local reads on the others meanwhile.",
        losses.len(),
        median(|it| it.to_write_us),
        median(|it| it.to_fresh_us),
        median(|it| it.to_whole_us),
        grouped(reads)
    )
}

fn sorted(losses: &[LeaderLoss], of: impl Fn(&LeaderLoss) -> u64) -> Vec<u64> {
    let mut all: Vec<u64> = losses.iter().map(of).collect();
    all.sort_unstable();
    all
}

fn p99(question: RowQuestion, losses: &[LeaderLoss], of: impl Fn(&LeaderLoss) -> u64) -> TableLine {
    let figure = percentile(&sorted(losses, &of), 99)
        .map(ms)
        .into_iter()
        .collect();
    TableLine::measured(question, figure, Vec::new())
        .with_values(losses.iter().map(|it| ms(of(it))).collect())
}

#[expect(clippy::cast_precision_loss, reason = "a number of reads")]
fn count(question: RowQuestion, number: u64) -> TableLine {
    TableLine::measured(question, vec![number as f64], Vec::new())
}
