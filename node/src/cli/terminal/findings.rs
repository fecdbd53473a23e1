//! Prints findings, and turns them into an exit code.

use super::show::clean;
use crate::cli::error::CliError;
use curfew_http::types::{Finding, Level};

/// Renders each finding followed by its effect and remedy, which adjacent findings share if
/// identical.
pub(crate) fn text(findings: &[Finding]) -> String {
    let mut lines = Vec::new();
    for (at, finding) in findings.iter().enumerate() {
        let Finding { title, name, .. } = finding;
        lines.push(match finding.level {
            Level::Ok => format!("ok       {title}"),
            Level::Warning => format!("warning  {title} [{name}]"),
            Level::Failure => format!("failure  {title} [{name}]"),
        });
        let next = findings.get(at + 1);
        if next.is_some_and(|it| (&it.effect, &it.remedy) == (&finding.effect, &finding.remedy)) {
            continue;
        }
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

pub(crate) fn worst(findings: &[Finding]) -> Level {
    let levels = findings.iter().map(|finding| finding.level);
    levels.min().unwrap_or(Level::Ok)
}

/// Fails if any finding is a failure, even if the output pipe was closed.
pub(crate) fn conclude(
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

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_http::types::Check;

    #[test]
    fn neighbours_share_one_remedy() {
        let found = |title, step| Check::KeyRefused.found(title, "No sessions.").step(step);
        let printed = text(&[
            found("a", "Mend."),
            found("b", "Mend."),
            found("c", "Wait."),
        ]);
        let counts = ["[key_refused]", "Mend.", "Wait."].map(|it| printed.matches(it).count());
        assert_eq!(counts, [3, 1, 1], "{printed}");
    }
}
