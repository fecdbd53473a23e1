//! The results of a run, as a Markdown table and as JSON.

use super::NoFigure;
use super::line::Line;
use super::options::Row;
use serde::Serialize;
use std::fmt;

/// Benchmarks with more CPU steal time than this are flagged in the report.
const STEAL_PERCENT_MAX: f64 = 5.0;

/// The results of a run. `Display` writes them as Markdown.
#[derive(Debug, Serialize)]
pub struct BenchReport {
    pub(crate) machine: String,
    pub(crate) programs: Vec<String>,
    pub(crate) driver_commit: String,
    pub(crate) rounds: u64,
    pub(crate) is_quick: bool,
    pub(crate) rows: Vec<RowResult>,
}

#[derive(Debug, Serialize)]
pub(crate) struct RowResult {
    pub(crate) row: Row,
    pub(crate) lines: Vec<Line>,
    pub(crate) no_figure: Option<NoFigure>,
    pub(crate) steal_percent: Option<f64>,
}

impl BenchReport {
    /// Skipped benchmarks don't count as failures.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        let mut reasons = self.rows.iter().filter_map(|it| it.no_figure.as_ref());
        reasons.any(|it| matches!(it, NoFigure::Failed(_)))
    }

    fn disturbed_rows(&self) -> Vec<String> {
        let describe = |it: &RowResult| {
            let percent = it.steal_percent.filter(|it| *it > STEAL_PERCENT_MAX)?;
            Some(format!("`{}` {percent:.0} %", it.row))
        };
        self.rows.iter().filter_map(describe).collect()
    }
}

impl fmt::Display for BenchReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Measured on {}.", self.machine)?;
        let programs = self.programs.join(", ");
        writeln!(f, "Programs: {programs}. Rounds: {}.\n", self.rounds)?;
        writeln!(f, "| what | Curfew | other program | ratio (min to max) |")?;
        writeln!(f, "|---|---|---|---|")?;
        for result in &self.rows {
            for line in &result.lines {
                writeln!(f, "{}", line.markdown())?;
            }
            if let Some(why) = &result.no_figure {
                let why = why.to_string().replace(['|', '\n'], " ");
                writeln!(f, "| `{}` | {why} | | |", result.row)?;
            }
        }
        let disturbed = self.disturbed_rows().join(", ");
        if !disturbed.is_empty() {
            writeln!(f, "\nThe host took processor time (steal): {disturbed}.")?;
        }
        if self.is_quick {
            writeln!(f, "\nThis was a quick run. Do not quote its figures.")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(why: NoFigure, steal_percent: f64) -> BenchReport {
        BenchReport {
            machine: "2 cores".to_owned(),
            programs: vec!["curfew 1.0.0".to_owned()],
            driver_commit: String::new(),
            rounds: 5,
            is_quick: false,
            rows: vec![RowResult {
                row: Row::Login,
                lines: Vec::new(),
                no_figure: Some(why),
                steal_percent: Some(steal_percent),
            }],
        }
    }

    #[test]
    fn missing_peer_is_no_failure() {
        let report = report(NoFigure::Skipped("no etcd".to_owned()), 5.0);
        assert!(!report.has_failed());
        let text = report.to_string();
        assert!(
            text.ends_with("| `login` | skipped: no etcd | | |\n"),
            "{text}"
        );
    }

    #[test]
    fn failure_and_steal_time_are_reported() {
        let report = report(NoFigure::because("a|b\nc"), 12.0);
        assert!(report.has_failed());
        let text = report.to_string();
        assert!(text.contains("| `login` | failed: a b c | | |\n"), "{text}");
        assert!(text.ends_with("(steal): `login` 12 %.\n"), "{text}");
    }
}
