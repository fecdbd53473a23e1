//! Non-blocking standard output and standard error for the process.

use super::logs::{self, LogFormat, LogSettings};
use super::output::{Output, UnlockedWriter};
use super::{TelemetryError, messages};
use std::fmt::Display;
use std::io::{self, Write as _};
use std::sync::OnceLock;
use std::time::Duration;

/// How long to wait for each stream to flush on exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static FORMAT: OnceLock<LogFormat> = OnceLock::new();
static STREAMS: OnceLock<Streams> = OnceLock::new();

struct Streams {
    stdout: Output,
    stderr: Output,
}

impl Streams {
    fn start(format: LogFormat) -> io::Result<Self> {
        let format_dropped = move |lines| messages::format_dropped_lines(format, lines);
        Ok(Self {
            stdout: Output::start("stdout", UnlockedWriter(io::stdout()), format_dropped)?,
            stderr: Output::start("stderr", UnlockedWriter(io::stderr()), format_dropped)?,
        })
    }
}

/// Starts the writer threads and routes log events and panics to standard error. Only the first
/// call changes the configuration.
pub(crate) fn install(settings: &LogSettings) -> Result<(), TelemetryError> {
    install_panic_hook(settings.format);
    if STREAMS.get().is_none() {
        let streams = Streams::start(log_format())
            .map_err(|error| TelemetryError::Thread(error.to_string()))?;
        let _already_set = STREAMS.set(streams);
    }
    let Some(Streams { stderr, .. }) = STREAMS.get() else {
        return Ok(());
    };
    logs::init_subscriber(settings, stderr)
}

/// Installs a hook that logs panics. `format` is ignored if the process already has a log format.
fn install_panic_hook(format: LogFormat) {
    let format = *FORMAT.get_or_init(|| format);
    std::panic::set_hook(Box::new(move |panic| {
        write_stderr(&messages::format_panic(format, panic))
    }));
}

fn write_stderr(lines: &str) {
    match STREAMS.get() {
        Some(streams) => streams.stderr.push(lines.as_bytes()),
        // A blocking write is fine here, because the node is not serving requests yet.
        None => drop(io::stderr().write_all(lines.as_bytes())),
    }
}

pub fn log_format() -> LogFormat {
    FORMAT.get().copied().unwrap_or(LogFormat::Human)
}

/// Prints a human-readable message to standard output.
pub fn print(text: &str) {
    if let Some(streams) = STREAMS.get() {
        streams.stdout.push(text.as_bytes());
    }
}

pub fn format_fatal(format: LogFormat, reason: &str) -> String {
    messages::format_fatal_error(format, reason)
}

/// Writes a fatal error to standard error, regardless of the log level.
pub fn log_fatal(reason: &dyn Display) {
    write_stderr(&format_fatal(log_format(), &reason.to_string()));
}

/// Like [`log_fatal`], but discards all later log lines, so that follow-on failures in other
/// threads do not hide the root cause.
pub fn log_fatal_and_close(reason: &dyn Display) {
    let line = format_fatal(log_format(), &reason.to_string());
    match STREAMS.get() {
        Some(streams) => streams.stderr.close_with(line.as_bytes()),
        None => write_stderr(&line),
    }
}

pub(crate) fn dropped_log_lines() -> u64 {
    STREAMS
        .get()
        .map_or(0, |streams| streams.stderr.dropped_count())
}

/// A guard that waits briefly for queued output to be written when it is dropped, including during
/// a panic. Server processes hold it until they exit.
#[derive(Debug)]
pub struct FlushOnDrop(());

impl FlushOnDrop {
    /// Creates the guard and sets the format for fatal errors and panics.
    pub fn new(format: LogFormat) -> Self {
        install_panic_hook(format);
        Self(())
    }
}

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        if let Some(streams) = STREAMS.get() {
            streams.stdout.flush(FLUSH_TIMEOUT);
            streams.stderr.flush(FLUSH_TIMEOUT);
        }
    }
}
