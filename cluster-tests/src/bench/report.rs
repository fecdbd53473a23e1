//! The results as a table and as JSON.

use super::NoFigure;
use super::cost::Costs;
use super::figure::{RoundSpread, RowTarget, TargetVerdict};
use super::growth::Series;
use super::noise::{self, RowNoise};
use super::options::{BenchSizes, ROUNDS_SENSIBLE, RowId};
use super::picture;
use super::progress::grouped;
use super::revocations::Lapses;
use comfy_table::{ContentArrangement, Table};
use serde::Serialize;
use serde_json::{Value, json};

/// The width of the table. Longer cells are wrapped.
const WIDTH: u16 = 190;

/// The unit of a figure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Unit {
    /// Requests per second; more is better.
    #[serde(rename = "requests/s")]
    PerSecond,
    /// Milliseconds; less is better.
    #[serde(rename = "ms")]
    Milliseconds,
    /// Microseconds; less is better.
    #[serde(rename = "us")]
    Microseconds,
    /// How often something happens for one request; less is better.
    #[serde(rename = "per request")]
    PerRequest,
    /// A number without a unit.
    #[serde(rename = "count")]
    Count,
    /// Bytes; less is better.
    #[serde(rename = "bytes")]
    Bytes,
}

/// What one line of the table measures.
#[derive(Debug, Clone, Copy)]
pub struct RowQuestion {
    /// The row to which the line belongs.
    pub row: RowId,
    /// What is measured, in a few words.
    pub what: &'static str,
    /// The unit of the figures.
    pub unit: Unit,
    /// The name of the peer; `None` if the line has no peer.
    pub peer: Option<&'static str>,
    /// The target of the line.
    pub target: RowTarget,
}

/// One line of the table, with its result.
#[derive(Debug, Clone)]
pub struct TableLine {
    question: RowQuestion,
    /// The figures of both sides, or the reason why there are none.
    result: Result<ComparedRounds, NoFigure>,
    /// The single values, if the figure is a percentile of them.
    of: Vec<f64>,
    costs: Option<Costs>,
    lapses: Option<Lapses>,
    /// Why the line misses its target, whatever its figures are.
    short_because: Option<String>,
}

#[derive(Debug, Clone)]
struct ComparedRounds {
    ours: RoundSpread,
    peer: Option<RoundSpread>,
    ratio: Option<RoundSpread>,
    verdict: TargetVerdict,
}

impl TableLine {
    /// A line with the rounds of both sides.
    #[must_use]
    pub fn measured(question: RowQuestion, ours: Vec<f64>, peer: Vec<f64>) -> Self {
        let whole = || {
            let ours = RoundSpread::from_rounds(ours)?;
            let peer = RoundSpread::from_rounds(peer);
            let ratio = peer.as_ref().and_then(|it| ours.over(it));
            let verdict = question.target.judge(&ours, ratio.as_ref())?;
            Some(ComparedRounds {
                ours,
                peer,
                ratio,
                verdict,
            })
        };
        Self {
            question,
            result: whole()
                .ok_or_else(|| NoFigure::because("there are not as many rounds of both sides")),
            of: Vec::new(),
            costs: None,
            lapses: None,
            short_because: None,
        }
    }

    /// A line that was not measured, with the reason.
    #[must_use]
    pub fn skipped(question: RowQuestion, why: NoFigure) -> Self {
        Self {
            question,
            result: Err(why),
            of: Vec::new(),
            costs: None,
            lapses: None,
            short_because: None,
        }
    }

    /// Adds the single values of which the figure is a percentile.
    #[must_use]
    pub fn with_values(mut self, values: Vec<f64>) -> Self {
        self.of = values;
        self
    }

    /// Adds what a request cost on both sides.
    #[must_use]
    pub fn costing(mut self, costs: Option<Costs>) -> Self {
        self.costs = costs;
        self
    }

    /// Adds the lost streams and stale verifiers of all rounds. With any, the line is short.
    #[must_use]
    pub fn with_lapses(mut self, lapses: Lapses) -> Self {
        self.lapses = Some(lapses);
        if lapses.any() { self.short() } else { self }
    }

    /// Makes the line short, whatever its figures are.
    #[must_use]
    pub fn short_because(mut self, why: String) -> Self {
        self.short_because = Some(why);
        self.short()
    }

    fn short(mut self) -> Self {
        if let Ok(rounds) = &mut self.result {
            rounds.verdict = TargetVerdict::Short;
        }
        self
    }

    /// The median of Curfew's rounds, if they were measured.
    #[must_use]
    pub fn our_median(&self) -> Option<f64> {
        self.result.as_ref().ok().map(|it| it.ours.median)
    }

    /// The costs of this line in words: the CPU time, and the bytes written to disk if the peer
    /// writes any.
    fn costs_in_words(&self) -> Option<String> {
        let Costs {
            cpu_us,
            written_bytes,
            ..
        } = self.costs.as_ref()?;
        let mut words = format!(
            "{:?} {:.0} and {:.0} us",
            self.question.row, cpu_us.ours.median, cpu_us.peer.median
        );
        if written_bytes.peer.median >= 1.0 {
            words += &format!(
                ", {:.0} and {:.0} bytes written",
                written_bytes.ours.median, written_bytes.peer.median
            );
        }
        Some(words)
    }

    /// Why the figure is missing, if it is.
    #[must_use]
    pub fn why_skipped(&self) -> Option<&NoFigure> {
        self.result.as_ref().err()
    }

    /// What the line measures.
    #[must_use]
    pub fn question(&self) -> &RowQuestion {
        &self.question
    }

    fn cells(&self) -> [String; 7] {
        let RowQuestion {
            row,
            what,
            unit,
            peer,
            target,
        } = self.question;
        let name = format!("{row:?}");
        let target = self.question.target_words(target);
        match &self.result {
            Err(why) => [
                name,
                what.to_owned(),
                "-".to_owned(),
                peer.unwrap_or("-").to_owned(),
                "-".to_owned(),
                target,
                format!("skipped ({why})"),
            ],
            Ok(it) => {
                let mut ours = unit.with_spread(&it.ours);
                if let Some(lapses) = self.lapses {
                    ours += &format!("; {lapses}");
                }
                let beside = it.peer.as_ref().map_or_else(
                    || "-".to_owned(),
                    |spread| format!("{} {}", peer.unwrap_or("-"), unit.with_spread(spread)),
                );
                let ratio = it.ratio.as_ref().map_or_else(
                    || "-".to_owned(),
                    |it| format!("{:.2} ({:.2}..{:.2})", it.median, it.min, it.max),
                );
                let verdict = match it.verdict {
                    TargetVerdict::Pass => "pass",
                    TargetVerdict::Short => "short",
                    TargetVerdict::NoTarget => "-",
                };
                let why = self.short_because.as_ref();
                [
                    name,
                    what.to_owned(),
                    ours,
                    beside,
                    ratio,
                    target,
                    why.map_or_else(|| verdict.to_owned(), |why| format!("{verdict} ({why})")),
                ]
            }
        }
    }

    fn json(&self) -> Value {
        let RowQuestion {
            row,
            what,
            unit,
            peer,
            target,
        } = self.question;
        let mut line =
            json!({"row": row, "what": what, "unit": unit, "target": target, "peer_name": peer});
        if !self.of.is_empty() {
            line["of"] = json!(self.of);
        }
        if let Some(costs) = &self.costs {
            line["cost_of_a_request"] = json!(costs);
        }
        if let Some(lapses) = &self.lapses {
            line["lapses"] = json!(lapses);
        }
        if let Some(why) = &self.short_because {
            line["short_because"] = json!(why);
        }
        match &self.result {
            Ok(it) => {
                line["ours"] = json!(it.ours);
                line["peer"] = json!(it.peer);
                line["ratio"] = json!(it.ratio);
                line["verdict"] = json!(it.verdict);
            }
            Err(why) => {
                line["verdict"] = json!("skipped");
                line["why"] = json!(why.to_string());
            }
        }
        line
    }
}

impl RowQuestion {
    fn target_words(&self, target: RowTarget) -> String {
        match target {
            RowTarget::RatioAtLeast(least) => format!(">= {least} x"),
            RowTarget::RatioAtMost(most) => format!("<= {most} x"),
            RowTarget::AtMost(most) => format!("<= {}", self.unit.words(most)),
            RowTarget::AtLeast(least) => format!(">= {}", self.unit.words(least)),
            RowTarget::None => "-".to_owned(),
        }
    }
}

impl Unit {
    /// The median, and the smallest and the largest value if there are several rounds.
    pub(super) fn with_spread(self, of: &RoundSpread) -> String {
        let median = self.words(of.median);
        if of.rounds.len() > 1 {
            format!(
                "{median} ({}..{})",
                self.number(of.min),
                self.number(of.max)
            )
        } else {
            median
        }
    }

    fn words(self, figure: f64) -> String {
        let unit = match self {
            Self::PerSecond => "/s",
            Self::Milliseconds => " ms",
            Self::Microseconds => " us",
            Self::PerRequest | Self::Count => "",
            Self::Bytes => " bytes",
        };
        self.number(figure) + unit
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "figures are positive and far below 2^53"
    )]
    pub(super) fn number(self, figure: f64) -> String {
        match self {
            Self::Milliseconds if figure > 0.0 && figure < 0.1 => format!("{figure:.3}"),
            Self::Milliseconds | Self::PerRequest if figure < 10.0 => format!("{figure:.2}"),
            Self::Bytes if figure < 100.0 => format!("{figure:.1}"),
            _ => grouped(figure.round() as u64),
        }
    }
}

/// The whole report.
#[derive(Debug, Clone)]
pub struct BenchReport {
    /// The sizes of the run.
    pub plan: BenchSizes,
    /// The machine, the disk and the versions: one sentence each.
    pub setting: Vec<String>,
    /// The lines of the table.
    pub lines: Vec<TableLine>,
    /// Notes, and figures without a target: one sentence each.
    pub context: Vec<String>,
    /// The figures of `--growth`.
    pub growth: Vec<Series>,
    /// What disturbed each measurement.
    pub noise: Vec<RowNoise>,
    /// The duration of the whole run, seconds.
    pub seconds: u64,
}

impl BenchReport {
    /// The table, with the lines above and below it.
    #[must_use]
    pub fn table(&self) -> String {
        let header = [
            "row",
            "what",
            "ours",
            "peer",
            "ratio (min..max)",
            "target",
            "verdict",
        ];
        let table = table(header, self.lines.iter().map(TableLine::cells))
            + &table(Series::HEADER, self.growth.iter().flat_map(Series::cells));
        let mut above = self.setting.clone();
        above.push(self.noise_in_words());
        above.extend(self.caution());
        let below: Vec<String> = self
            .costs()
            .iter()
            .chain(&self.context)
            .map(|it| format!("- {it}"))
            .collect();
        format!("{}\n\n{table}{}\n", above.join("\n"), below.join("\n"))
    }

    /// The picture of the growth, if that was measured.
    #[must_use]
    pub fn picture(&self) -> Option<String> {
        let base = self.plan.growth.as_ref()?.base;
        let caution = if self.plan.quick {
            Some("A quick run: not to be quoted.")
        } else {
            noise::is_noisy(&self.noise).then_some("The machine had other work.")
        };
        Some(picture::draw(&self.growth, base, self.plan.rounds, caution))
    }

    /// Whether a measurement failed. A program that is not installed is no failure.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        let points = self.growth.iter().flat_map(|series| &series.points);
        let lines = self.lines.iter().filter_map(TableLine::why_skipped);
        lines
            .chain(points.filter_map(|it| it.1.as_ref().err()))
            .any(|why| matches!(why, NoFigure::Failed(_)))
    }

    /// What else ran on the machine, and the line whose rounds differ most.
    fn noise_in_words(&self) -> String {
        let lines = self.lines.iter().filter_map(|line| {
            let rounds = line.result.as_ref().ok()?;
            Some((
                line.question.row,
                rounds.ratio.as_ref().unwrap_or(&rounds.ours),
            ))
        });
        // The spread of S3 is that of the nodes, not of rounds.
        let with_rounds = self.growth.iter().filter(|it| it.measure.row != RowId::S3);
        let points = with_rounds.flat_map(|series| {
            let figures = series.points.iter().filter_map(|it| it.1.as_ref().ok());
            figures.map(|it| (series.measure.row, &it.ours))
        });
        let widths = lines.chain(points).filter_map(|(row, rounds)| {
            Some((row, rounds.width_percent().filter(|it| *it > 0.0)?))
        });
        let widest = widths.max_by(|a, b| a.1.total_cmp(&b.1));
        let spread = widest.map_or_else(String::new, |(row, width)| {
            format!(" The rounds differ most in {row:?}: by {width:.0} % of their median.")
        });
        noise::in_words(&self.noise) + &spread
    }

    fn costs(&self) -> Option<String> {
        let each: Vec<String> = self
            .lines
            .iter()
            .filter_map(TableLine::costs_in_words)
            .collect();
        let words = || {
            format!(
                "CPU time of a request, ours and the peer's, all nodes together until they rest: {}.",
                each.join("; ")
            )
        };
        (!each.is_empty()).then(words)
    }

    /// Why these figures must not be quoted, if there is a reason.
    fn caution(&self) -> Option<String> {
        let mut why = Vec::new();
        if self.plan.quick {
            let BenchSizes {
                sessions,
                run_seconds,
                ..
            } = self.plan;
            why.push(format!(
                "quick: {} sessions, runs of {run_seconds} s",
                grouped(sessions)
            ));
        }
        if self.plan.rounds < ROUNDS_SENSIBLE {
            why.push(format!("fewer than {ROUNDS_SENSIBLE} rounds"));
        }
        (!why.is_empty()).then(|| format!("NOT TO BE QUOTED: {}.", why.join("; ")))
    }

    /// The report as JSON, with the values of all rounds.
    #[must_use]
    pub fn json(&self) -> Value {
        json!({
            "plan": self.plan,
            "setting": self.setting,
            "lines": self.lines.iter().map(TableLine::json).collect::<Vec<_>>(),
            "growth": self.growth.iter().map(Series::json).collect::<Vec<_>>(),
            "context": self.context,
            "noise": {"noisy": noise::is_noisy(&self.noise), "rows": self.noise, "words": self.noise_in_words()},
            "quotable": self.caution().is_none(),
            "seconds": self.seconds,
        })
    }
}

/// A table and an empty line; nothing if there are no rows.
fn table<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let mut table = Table::new();
    table
        .load_preset(comfy_table::presets::ASCII_MARKDOWN)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_width(WIDTH)
        .set_header(header)
        .add_rows(rows);
    if table.is_empty() {
        String::new()
    } else {
        format!("{table}\n\n")
    }
}

#[cfg(test)]
mod tests {
    use super::super::cost::BothSides;
    use super::super::growth;
    use super::*;

    const STARTS: RowQuestion = RowQuestion {
        row: RowId::P3,
        what: "sessions started",
        unit: Unit::PerSecond,
        peer: Some("etcd PUT"),
        target: RowTarget::RatioAtLeast(2.0),
    };
    const LOSS: RowQuestion = RowQuestion {
        row: RowId::P10,
        what: "to the next write, p99",
        unit: Unit::Milliseconds,
        peer: None,
        target: RowTarget::AtMost(700.0),
    };

    fn report(lines: Vec<TableLine>, quick: bool) -> BenchReport {
        let plan = BenchSizes {
            rows: vec![RowId::P3],
            rounds: 5,
            quick,
            sessions: 1_000,
            sample: 100,
            run_seconds: 2,
            writes: 3,
            kills: 4,
            everywhere_seconds: 1,
            growth: None,
        };
        BenchReport {
            plan,
            setting: vec!["2 cores".to_owned()],
            lines,
            context: vec!["Redis: quoted".to_owned()],
            growth: Vec::new(),
            noise: Vec::new(),
            seconds: 7,
        }
    }

    #[test]
    fn line_shows_figures_ratio_target_and_verdict() {
        let line = TableLine::measured(
            STARTS,
            vec![20_000.0, 21_000.0, 18_000.0],
            vec![9_000.0, 10_000.0, 10_000.0],
        );
        assert_eq!(
            line.cells(),
            [
                "P3",
                "sessions started",
                "20,000/s (18,000..21,000)",
                "etcd PUT 10,000/s (9,000..10,000)",
                "2.10 (1.80..2.22)",
                ">= 2 x",
                "pass"
            ]
        );
        let line = TableLine::measured(LOSS, vec![701.0], Vec::new());
        assert_eq!(
            line.cells(),
            [
                "P10",
                "to the next write, p99",
                "701 ms",
                "-",
                "-",
                "<= 700 ms",
                "short"
            ]
        );
    }

    #[test]
    fn lost_stream_makes_a_fast_line_short() {
        let line = |streams_lost| {
            TableLine::measured(LOSS, vec![12.0], Vec::new()).with_lapses(Lapses {
                streams_lost,
                stale: 0,
            })
        };
        assert_eq!(line(0).cells()[6], "pass");
        let [_, _, ours, .., verdict] = line(3).cells();
        assert_eq!([ours, verdict], ["12 ms; 3 streams lost, 0 stale", "short"]);
        assert_eq!(line(3).json()["lapses"]["streams_lost"], 3);
        let unloaded = line(0).short_because("no load".to_owned());
        assert_eq!(unloaded.cells()[6], "short (no load)");
        assert_eq!(unloaded.json()["verdict"], "short");
    }

    #[test]
    fn line_without_a_target_has_no_verdict() {
        let question = RowQuestion {
            target: RowTarget::None,
            ..STARTS
        };
        let line = TableLine::measured(question, vec![1.0], vec![2.0]);
        assert_eq!(line.cells()[4..], ["0.50 (0.50..0.50)", "-", "-"]);
    }

    #[test]
    fn widest_spread_stands_above_the_table() {
        let lines = vec![
            TableLine::measured(STARTS, vec![10.0, 40.0], vec![5.0, 19.0]),
            TableLine::measured(LOSS, vec![90.0, 100.0, 120.0], Vec::new()),
        ];
        let table = report(lines, false).table();
        assert!(table.contains("differ most in P10: by 30 %"), "{table}");
    }

    #[test]
    fn growth_is_in_table_json_and_picture() {
        let mut report = report(Vec::new(), false);
        assert!(report.picture().is_none() && !report.has_failed());
        report.plan.growth = Some(growth::tests::plan());
        report.growth = vec![growth::tests::series()];
        let table = report.table();
        assert!(
            table.contains("| nodes: 5 ") && !table.contains("verdict"),
            "{table}"
        );
        assert_eq!(report.json()["growth"][0]["axis"], "nodes");
        assert!(report.picture().is_some() && report.has_failed());
    }

    #[test]
    fn what_was_not_measured_says_why() {
        let line = TableLine::skipped(STARTS, NoFigure::not_installed("etcd", "etcd-server"));
        assert_eq!(
            line.cells()[6],
            "skipped (etcd is not installed: apt-get install etcd-server)"
        );
        assert!(
            TableLine::measured(STARTS, vec![1.0, 2.0], vec![1.0])
                .why_skipped()
                .is_some(),
            "a round without its neighbour is no result"
        );
        assert!(
            TableLine::measured(STARTS, Vec::new(), Vec::new())
                .why_skipped()
                .is_some()
        );
    }

    #[test]
    fn request_costs_are_below_the_table() {
        let both = |ours, peer| BothSides {
            ours: RoundSpread::from_rounds(vec![ours]).expect("a round"),
            peer: RoundSpread::from_rounds(vec![peer]).expect("a round"),
        };
        let line = |written| {
            let costs = Costs {
                cpu_us: both(71.4, 120.0),
                written_bytes: both(1_900.0, written),
                node_written_bytes: both(700.0, written),
                wake_ups: both(1.0, 2.0),
                context_switches: both(2.0, 3.0),
            };
            TableLine::measured(STARTS, vec![1.0], vec![1.0]).costing(Some(costs))
        };
        assert!(
            report(vec![line(2_300.0)], false)
                .table()
                .contains("P3 71 and 120 us, 1900 and 2300 bytes written.")
        );
        assert!(
            report(vec![line(0.0)], false)
                .table()
                .contains("P3 71 and 120 us."),
            "where the peer writes nothing there is nothing to compare"
        );
        assert!(
            !report(
                vec![TableLine::skipped(STARTS, NoFigure::because("no"))],
                false
            )
            .table()
            .contains("CPU time")
        );
    }

    #[test]
    fn table_of_a_quick_run_warns_against_quoting() {
        let table = report(
            vec![TableLine::skipped(STARTS, NoFigure::because("no"))],
            true,
        )
        .table();
        assert!(
            table.contains("NOT TO BE QUOTED: quick: 1,000 sessions, runs of 2 s."),
            "{table}"
        );
        assert!(
            table.contains("| P3 ") && table.contains("- Redis: quoted"),
            "{table}"
        );
        assert!(!report(Vec::new(), false).table().contains("QUOTED"));
    }

    #[test]
    fn the_json_holds_the_raw_rounds() {
        let lines = vec![
            TableLine::measured(STARTS, vec![30.0, 20.0], vec![10.0, 10.0]),
            TableLine::skipped(LOSS, NoFigure::because("no time")),
        ];
        let json = report(lines, false).json();
        assert_eq!(json["lines"][0]["ours"]["rounds"], json!([30.0, 20.0]));
        assert_eq!(json["lines"][0]["ratio"]["median"], json!(2.5));
        assert_eq!(
            json["lines"][0]["target"],
            json!({"kind": "ratio_at_least", "value": 2.0})
        );
        assert_eq!(
            (&json["lines"][0]["verdict"], &json["lines"][0]["unit"]),
            (&json!("pass"), &json!("requests/s"))
        );
        assert_eq!(
            (&json["lines"][1]["verdict"], &json["lines"][1]["why"]),
            (&json!("skipped"), &json!("no time"))
        );
        assert_eq!(json["quotable"], json!(true));
    }
}
