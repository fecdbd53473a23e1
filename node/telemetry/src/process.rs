//! Standard output and standard error of this process. A slow reader delays no caller.

use super::logs::{self, LogFormat, LogSettings};
use super::output::{Output, Unlocked};
use super::{TelemetryError, direct};
use std::fmt::Display;
use std::io::{self, Write as _};
use std::sync::OnceLock;
use std::time::Duration;

/// Maximum time to write the last lines of a process, per stream.
const FLUSH_MAX: Duration = Duration::from_secs(1);

static FORMAT: OnceLock<LogFormat> = OnceLock::new();
static STREAMS: OnceLock<Streams> = OnceLock::new();

struct Streams {
    stdout: Output,
    stderr: Output,
}

impl Streams {
    fn start(format: LogFormat) -> io::Result<Self> {
        let report = move |lines| direct::dropped(format, lines);
        Ok(Self {
            stdout: Output::start("stdout", Unlocked(io::stdout()), report)?,
            stderr: Output::start("stderr", Unlocked(io::stderr()), report)?,
        })
    }
}

/// Starts the streams, and sends log events and panics to standard error. Later calls keep the
/// first setup.
pub(crate) fn install(settings: &LogSettings) -> Result<(), TelemetryError> {
    write_panics(settings.format);
    if STREAMS.get().is_none() {
        let streams = Streams::start(log_format())
            .map_err(|error| TelemetryError::Thread(error.to_string()))?;
        let _first = STREAMS.set(streams);
    }
    let Some(Streams { stderr, .. }) = STREAMS.get() else {
        return Ok(());
    };
    logs::subscribe(settings, stderr)
}

/// Sets the format of panic messages, unless the process already has a log format.
fn write_panics(format: LogFormat) {
    let format = *FORMAT.get_or_init(|| format);
    std::panic::set_hook(Box::new(move |panic| {
        write(&direct::panicked(format, panic))
    }));
}

/// Writes complete lines to standard error.
fn write(lines: &str) {
    match STREAMS.get() {
        Some(streams) => streams.stderr.push(lines.as_bytes()),
        // The node does not serve yet, so this blocking write delays no request.
        None => drop(io::stderr().write_all(lines.as_bytes())),
    }
}

/// The format of this process's log lines.
#[must_use]
pub fn log_format() -> LogFormat {
    FORMAT.get().copied().unwrap_or(LogFormat::Human)
}

/// Prints a human-readable message to standard output.
pub fn print(text: &str) {
    if let Some(streams) = STREAMS.get() {
        streams.stdout.push(text.as_bytes());
    }
}

/// Formats the reason why the process ends.
#[must_use]
pub fn fatal_line(format: LogFormat, why: &str) -> String {
    direct::fatal(format, why)
}

/// Writes to standard error why the process ends, at any log level.
pub fn fatal(why: &dyn Display) {
    write(&fatal_line(log_format(), &why.to_string()));
}

/// As [`fatal`], but no line follows it. For a failure that makes other threads fail too, whose lines
/// would hide the cause.
pub fn fatal_and_last(why: &dyn Display) {
    let line = fatal_line(log_format(), &why.to_string());
    match STREAMS.get() {
        Some(streams) => streams.stderr.close_with(line.as_bytes()),
        None => write(&line),
    }
}

/// Number of log lines dropped since the start of the process.
pub(crate) fn dropped_log_lines() -> u64 {
    STREAMS.get().map_or(0, |streams| streams.stderr.dropped())
}

/// A process that serves holds this value. Dropping it, also after a panic, waits briefly until the
/// last lines are written.
#[derive(Debug)]
pub struct FlushOnDrop(());

impl FlushOnDrop {
    /// Sets the log format for the last messages of the process, including panics.
    #[must_use]
    pub fn new(format: LogFormat) -> Self {
        write_panics(format);
        Self(())
    }
}

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        if let Some(streams) = STREAMS.get() {
            streams.stdout.flush(FLUSH_MAX);
            streams.stderr.flush(FLUSH_MAX);
        }
    }
}
