//! Formats the messages that bypass the log filter: fatal errors, panics, and warnings about
//! dropped log lines.
//!
//! They use the same format as regular log lines.

use super::LogFormat;
use curfew_model::domain::Timestamp;
use curfew_platform::clock::Clock;
use serde_json::{Map, Value, json};
use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::PanicHookInfo;

pub(crate) fn format_fatal_error(format: LogFormat, reason: &str) -> String {
    match format {
        LogFormat::Human => format!("curfew: {reason}\n"),
        LogFormat::Json => format_json_event("ERROR", reason, []),
    }
}

/// Formats the warning that takes the place of dropped log lines.
pub(crate) fn format_dropped_lines(format: LogFormat, lines: u64) -> String {
    let message = "log lines were dropped because standard error was not read in time or could not be written to";
    match format {
        LogFormat::Human => format!("{}  WARN {TARGET}: {message} lines={lines}\n", now()),
        LogFormat::Json => format_json_event("WARN", message, [("lines", json!(lines))]),
    }
}

pub(crate) fn format_panic(format: LogFormat, panic: &PanicHookInfo<'_>) -> String {
    let thread = std::thread::current()
        .name()
        .unwrap_or("<unnamed>")
        .to_owned();
    let location = panic
        .location()
        .map(ToString::to_string)
        .unwrap_or_default();
    let message = panic
        .payload_as_str()
        .unwrap_or("a value that is not a string");
    let backtrace = Backtrace::capture();
    let backtrace =
        (backtrace.status() == BacktraceStatus::Captured).then(|| backtrace.to_string());
    match format {
        LogFormat::Human => {
            let backtrace = backtrace
                .map(|text| format!("{}\n", text.trim_end()))
                .unwrap_or_default();
            format!("thread '{thread}' panicked at {location}:\n{message}\n{backtrace}")
        }
        LogFormat::Json => {
            let fields = [
                ("panic", json!(message)),
                ("thread", json!(thread)),
                ("location", json!(location)),
                ("backtrace", json!(backtrace)),
            ];
            format_json_event(
                "ERROR",
                "a thread panicked",
                fields.into_iter().filter(|(_, value)| !value.is_null()),
            )
        }
    }
}

const TARGET: &str = "curfew_base::telemetry";

/// Formats a JSON log line with the standard fields plus `fields`.
fn format_json_event(
    level: &str,
    message: &str,
    fields: impl IntoIterator<Item = (&'static str, Value)>,
) -> String {
    let common = [
        ("timestamp", json!(now().to_string())),
        ("level", json!(level)),
        ("message", json!(message)),
        ("target", json!(TARGET)),
    ];
    let object: Map<String, Value> = common
        .into_iter()
        .chain(fields)
        .map(|(name, value)| (name.to_owned(), value))
        .collect();
    format!("{}\n", Value::Object(object))
}

fn now() -> Timestamp {
    Timestamp(Clock::system().wall_ms())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_lines_have_standard_fields() {
        for line in [
            format_fatal_error(LogFormat::Json, "two\nlines"),
            format_dropped_lines(LogFormat::Json, 7),
        ] {
            assert_eq!(line.matches('\n').count(), 1, "{line}");
            let event: Value = serde_json::from_str(&line).unwrap();
            assert!(
                ["timestamp", "level", "message", "target"]
                    .iter()
                    .all(|field| event[*field].is_string()),
                "{line}"
            );
        }
        assert_eq!(
            serde_json::from_str::<Value>(&format_dropped_lines(LogFormat::Json, 7)).unwrap()["lines"],
            7
        );
    }

    #[test]
    fn human_format_is_plain_text() {
        assert_eq!(
            format_fatal_error(LogFormat::Human, "the disk is gone"),
            "curfew: the disk is gone\n"
        );
        assert!(format_dropped_lines(LogFormat::Human, 7).ends_with(" lines=7\n"));
    }
}
