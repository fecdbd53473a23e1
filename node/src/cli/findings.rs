//! Prints findings, and turns them into an exit code.

use super::error::CliError;
use super::show::clean;
use curfew_api::types::{Finding, Level};

/// A line for each finding. The effect and the remedy follow below it.
pub(super) fn text(findings: &[Finding]) -> String {
    let mut lines = Vec::new();
    for finding in findings {
        let Finding { title, name, .. } = finding;
        lines.push(match finding.level {
            Level::Ok => format!("ok       {title}"),
            Level::Warning => format!("warning  {title} [{name}]"),
            Level::Failure => format!("failure  {title} [{name}]"),
        });
        if finding.level != Level::Ok {
            lines.push(format!("         {}", finding.effect));
        }
        lines.extend(
            finding
                .remedy
                .iter()
                .map(|step| format!("         - {step}")),
        );
    }
    lines.iter().map(|line| clean(line) + "\n").collect()
}

pub(super) fn worst(findings: &[Finding]) -> Level {
    let levels = findings.iter().map(|finding| finding.level);
    levels.min().unwrap_or(Level::Ok)
}

/// The result of a command that has printed these findings. A failure counts also if the reader of
/// the output has gone.
pub(super) fn conclude(
    printed: Result<(), CliError>,
    findings: &[Finding],
) -> Result<(), CliError> {
    match printed {
        Ok(()) | Err(CliError::ReaderGone) if worst(findings) == Level::Failure => {
            Err(CliError::Unhealthy)
        }
        printed => printed,
    }
}
