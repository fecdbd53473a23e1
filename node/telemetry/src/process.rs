//! Non-blocking standard output and standard error for the process.

use super::logs::{self, LogFormat, LogSettings};
use super::output::{Output, Unlocked};
use super::{TelemetryError, direct};
use std::fmt::Display;
use std::io::{self, Write as _};
use std::sync::OnceLock;
use std::time::Duration;

/// How long to wait for each stream to flush on exit.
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

/// Starts the writer threads and routes log events and panics to standard error. Only the first
/// call changes the configuration.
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

/// Installs a hook that logs panics. `format` is ignored if the process already has a log format.
fn write_panics(format: LogFormat) {
    let format = *FORMAT.get_or_init(|| format);
    std::panic::set_hook(Box::new(move |panic| {
        write(&direct::panicked(format, panic))
    }));
}

fn write(lines: &str) {
    match STREAMS.get() {
        Some(streams) => streams.stderr.push(lines.as_bytes()),
        // A blocking write is fine here, because the node is not serving requests yet.
        None => drop(io::stderr().write_all(lines.as_bytes())),
    }
}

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

#[must_use]
pub fn fatal_line(format: LogFormat, why: &str) -> String {
    direct::fatal(format, why)
}

/// Writes a fatal error to standard error, regardless of the log level.
pub fn fatal(why: &dyn Display) {
    write(&fatal_line(log_format(), &why.to_string()));
}

/// Like [`log_fatal`], but discards all later log lines, so that follow-on failures in other
/// threads do not hide the root cause.
pub fn fatal_and_last(why: &dyn Display) {
    let line = fatal_line(log_format(), &why.to_string());
    match STREAMS.get() {
        Some(streams) => streams.stderr.close_with(line.as_bytes()),
        None => write(&line),
    }
}

pub(crate) fn dropped_log_lines() -> u64 {
    STREAMS.get().map_or(0, |streams| streams.stderr.dropped())
}

/// A guard that waits briefly for queued output to be written when it is dropped, including during
/// a panic. Server processes hold it until they exit.
#[derive(Debug)]
pub struct FlushOnDrop(());

impl FlushOnDrop {
    /// Creates the guard and sets the format for fatal errors and panics.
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
