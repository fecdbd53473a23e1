//! Prints findings, and turns them into an exit code.

use super::render::escape_text;
use crate::cli::error::CliError;
use curfew_http::types::{Finding, Level};

/// Renders each finding followed by its effect and remedy, which adjacent findings share if
/// identical.
pub(crate) fn render(findings: &[Finding]) -> String {
    let mut lines = Vec::new();
    for (index, finding) in findings.iter().enumerate() {
        let Finding { title, name, .. } = finding;
        lines.push(match finding.level {
            Level::Ok => format!("ok       {title}"),
            Level::Warning => format!("warning  {title} [{name}]"),
            Level::Failure => format!("failure  {title} [{name}]"),
        });
        let next = findings.get(index + 1);
        if next
            .is_some_and(|next| (&next.effect, &next.remedy) == (&finding.effect, &finding.remedy))
        {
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
    lines.iter().map(|line| escape_text(line) + "\n").collect()
}

pub(crate) fn worst_level(findings: &[Finding]) -> Level {
    let levels = findings.iter().map(|finding| finding.level);
    levels.min().unwrap_or(Level::Ok)
}

/// Fails if any finding is a failure, even if the output pipe was closed.
pub(crate) fn exit_result(
    print_result: Result<(), CliError>,
    findings: &[Finding],
) -> Result<(), CliError> {
    match print_result {
        Ok(()) | Err(CliError::BrokenPipe) if worst_level(findings) == Level::Failure => {
            Err(CliError::Unhealthy)
        }
        print_result => print_result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_http::types::Check;

    #[test]
    fn adjacent_findings_print_shared_remedy_once() {
        let finding = |title, step| Check::KeyRefused.finding(title, "No sessions.").step(step);
        let output = render(&[
            finding("a", "Mend."),
            finding("b", "Mend."),
            finding("c", "Wait."),
        ]);
        let counts =
            ["[key_refused]", "Mend.", "Wait."].map(|needle| output.matches(needle).count());
        assert_eq!(counts, [3, 1, 1], "{output}");
    }
}
