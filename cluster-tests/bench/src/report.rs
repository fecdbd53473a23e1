//! The results of a run, as a Markdown table and as JSON.

use super::BenchError;
use super::options::Benchmark;
use super::report_line::ReportLine;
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
    pub(crate) rows: Vec<BenchmarkResult>,
}

#[derive(Debug, Serialize)]
pub(crate) struct BenchmarkResult {
    pub(crate) row: Benchmark,
    pub(crate) lines: Vec<ReportLine>,
    pub(crate) no_figure: Option<BenchError>,
    pub(crate) steal_percent: Option<f64>,
}

impl BenchReport {
    /// Skipped benchmarks don't count as failures.
    pub fn has_failed(&self) -> bool {
        let mut reasons = self
            .rows
            .iter()
            .filter_map(|result| result.no_figure.as_ref());
        reasons.any(|error| matches!(error, BenchError::Failed(_)))
    }

    fn high_steal_warnings(&self) -> Vec<String> {
        let describe = |result: &BenchmarkResult| {
            let percent = result
                .steal_percent
                .filter(|percent| *percent > STEAL_PERCENT_MAX)?;
            Some(format!("`{}` {percent:.0} %", result.row))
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
                writeln!(f, "{}", line.to_markdown())?;
            }
            if let Some(error) = &result.no_figure {
                let error = error.to_string().replace(['|', '\n'], " ");
                writeln!(f, "| `{}` | {error} | | |", result.row)?;
            }
        }
        let warnings = self.high_steal_warnings().join(", ");
        if !warnings.is_empty() {
            writeln!(f, "\nThe host took processor time (steal): {warnings}.")?;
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

    fn report(error: BenchError, steal_percent: f64) -> BenchReport {
        BenchReport {
            machine: "2 cores".to_owned(),
            programs: vec!["curfew 1.0.0".to_owned()],
            driver_commit: String::new(),
            rounds: 5,
            is_quick: false,
            rows: vec![BenchmarkResult {
                row: Benchmark::Login,
                lines: Vec::new(),
                no_figure: Some(error),
                steal_percent: Some(steal_percent),
            }],
        }
    }

    #[test]
    fn skipped_benchmark_does_not_fail_the_run() {
        let report = report(BenchError::Skipped("no etcd".to_owned()), 5.0);
        assert!(!report.has_failed());
        let text = report.to_string();
        assert!(
            text.ends_with("| `login` | skipped: no etcd | | |\n"),
            "{text}"
        );
    }

    #[test]
    fn failure_and_steal_time_are_reported() {
        let report = report(BenchError::failed("a|b\nc"), 12.0);
        assert!(report.has_failed());
        let text = report.to_string();
        assert!(text.contains("| `login` | failed: a b c | | |\n"), "{text}");
        assert!(text.ends_with("(steal): `login` 12 %.\n"), "{text}");
    }
}
