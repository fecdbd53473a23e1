//! Logging to standard error, in a human-readable or machine-readable format.

use super::TelemetryError;
use super::fields::HumanFields;
use super::output::Output;
use serde::{Deserialize, Serialize};
use std::io::IsTerminal as _;
use std::sync::OnceLock;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{Registry, fmt, reload};

/// The `[log]` configuration section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogSettings {
    pub format: LogFormat,
    /// `off`, `error`, `warn`, `info`, `debug` or `trace`, optionally per module:
    /// `info,curfew_consensus::raft=debug`.
    pub level: String,
}

impl Default for LogSettings {
    fn default() -> Self {
        Self {
            format: LogFormat::Human,
            level: "info".to_owned(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// One human-readable line per event.
    Human,
    /// One JSON object per line.
    Json,
}

/// Default log levels for dependencies. At `info` and `warn`, they write thousands of lines per
/// second while a peer is down, which Curfew reports once. A level set for a dependency in the
/// settings overrides this.
const DEPENDENCY_LEVELS: &str = "openraft=error,sled=warn,actix_server=warn,actix_http=off,mio=warn,h2=warn,rustls_platform_verifier=off";

/// The log target for the `debug`-level spans and events that trace a write.
pub const WRITES_TARGET: &str = "curfew_writes";

const OPENRAFT_TARGET: &str = "openraft";
/// The handle that [`silence`] uses to change the log filter. It is unset if the settings specify a
/// level for openraft.
static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();

const LEVELS: &[&str] = &["off", "error", "warn", "info", "debug", "trace"];

/// Validates a log filter: a comma-separated list of `level` or `module=level` directives.
pub fn validate_log_level(level: &str) -> Result<(), String> {
    let is_valid_target = |target: &str| {
        !target.is_empty()
            && target
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b':')
    };
    for directive in level.split(',').map(str::trim) {
        let (target, level_name) = directive
            .split_once('=')
            .map_or((None, directive), |(target, level_name)| {
                (Some(target), level_name)
            });
        if !LEVELS.contains(&level_name) || target.is_some_and(|target| !is_valid_target(target)) {
            return Err(format!(
                "{directive:?} is not one of {}, or module=level",
                LEVELS.join(", ")
            ));
        }
    }
    Ok(())
}

/// Installs a subscriber that writes log events to `stderr`, unless the process already has one.
pub(crate) fn init_subscriber(
    settings: &LogSettings,
    stderr: &'static Output,
) -> Result<(), TelemetryError> {
    let (filter, handle) =
        reload::Layer::new(build_filter(&settings.level).map_err(TelemetryError::Level)?);
    if !settings.level.contains(OPENRAFT_TARGET) {
        let _already_set = FILTER.set(handle);
    }
    let layer = fmt::layer().with_writer(move || stderr);
    // This fails only if a test or another node in this process has already installed a subscriber.
    let _already_set = match settings.format {
        LogFormat::Human => {
            let use_color =
                std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
            let layer = layer.with_ansi(use_color).fmt_fields(HumanFields);
            tracing_subscriber::registry()
                .with(layer.with_filter(filter))
                .try_init()
        }
        LogFormat::Json => {
            // Spans are nested only at these levels. At other levels, the span list would duplicate
            // the `span` field.
            let has_nested_spans = ["debug", "trace"]
                .iter()
                .any(|level_name| settings.level.contains(level_name));
            let layer = layer
                .json()
                .flatten_event(true)
                .with_current_span(true)
                .with_span_list(has_nested_spans);
            tracing_subscriber::registry()
                .with(layer.with_filter(filter))
                .try_init()
        }
    };
    Ok(())
}

/// Disables openraft's logging, unless a level is configured for it. Call this before shutting down
/// openraft, which logs every later call as an error. Storage failures are still logged by the
/// store.
pub fn silence_raft() {
    silence(OPENRAFT_TARGET);
}

/// Disables logging from actix-server's accept loop. Call this before stopping a listener, because
/// a connection that arrives during shutdown is logged as a "No workers" error.
pub fn silence_accept_loop() {
    silence("actix_server::accept");
}

fn silence(target: &str) {
    if let Some(filter) = FILTER.get() {
        // This fails only if a different subscriber is installed, for example in a test.
        let _ = filter.modify(|filter| *filter = without_target(std::mem::take(filter), target));
    }
}

fn without_target(filter: Targets, target: &str) -> Targets {
    filter.with_target(target, LevelFilter::OFF)
}

fn build_filter(level: &str) -> Result<Targets, String> {
    validate_log_level(level)?;
    let level = level.replace(' ', "");
    format!("{DEPENDENCY_LEVELS},{level}")
        .parse()
        .map_err(|error| format!("{level:?}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;

    #[test]
    fn accepts_only_valid_level_directives() {
        for valid in [
            "info",
            "off",
            "warn,curfew_consensus::raft=debug",
            "info, openraft=info",
        ] {
            assert_eq!(validate_log_level(valid), Ok(()), "{valid}");
            assert!(build_filter(valid).is_ok(), "{valid}");
        }
        for invalid in [
            "",
            "verbose",
            "curfew_node",
            "=info",
            "a=b=info",
            "info,",
            "curfew_node=loud",
            "a b=info",
        ] {
            assert!(
                validate_log_level(invalid).is_err(),
                "{invalid:?} should be rejected"
            );
        }
    }

    #[test]
    fn dependency_logs_are_suppressed_by_default() {
        let default_filter = build_filter("debug").unwrap();
        assert!(default_filter.would_enable("curfew_consensus::raft", &Level::DEBUG));
        assert!(!default_filter.would_enable("openraft::core", &Level::WARN));
        assert!(
            build_filter("info,openraft=debug")
                .unwrap()
                .would_enable("openraft::core", &Level::DEBUG)
        );
        assert!(default_filter.would_enable("openraft::core", &Level::ERROR));
        let silenced = without_target(default_filter, OPENRAFT_TARGET);
        assert!(
            !silenced.would_enable("openraft::core", &Level::ERROR)
                && silenced.would_enable("curfew_consensus::raft", &Level::DEBUG)
        );
    }
}
