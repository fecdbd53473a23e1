//! Logging to standard error, in a human-readable or machine-readable format.

use super::TelemetryError;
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
const QUIET: &str = "openraft=error,sled=warn,actix_server=warn,actix_http=off,mio=warn,h2=warn,rustls_platform_verifier=off";

/// The log target for the `debug`-level spans and events that trace a write.
pub const WRITES: &str = "curfew_writes";

const RAFT_LIBRARY: &str = "openraft";
/// The handle that [`silence`] uses to change the log filter. It is unset if the settings specify a
/// level for openraft.
static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();

const LEVELS: &[&str] = &["off", "error", "warn", "info", "debug", "trace"];

/// Validates a log filter: a comma-separated list of `level` or `module=level` directives.
///
/// # Errors
/// The error identifies the invalid directive and lists the allowed levels.
pub fn check_level(level: &str) -> Result<(), String> {
    let is_target = |target: &str| {
        !target.is_empty()
            && target
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b':')
    };
    for part in level.split(',').map(str::trim) {
        let (target, word) = part
            .split_once('=')
            .map_or((None, part), |(target, word)| (Some(target), word));
        if !LEVELS.contains(&word) || target.is_some_and(|target| !is_target(target)) {
            return Err(format!(
                "{part:?} is not one of {}, or module=level",
                LEVELS.join(", ")
            ));
        }
    }
    Ok(())
}

/// Installs a subscriber that writes log events to `stderr`, unless the process already has one.
pub(crate) fn subscribe(
    settings: &LogSettings,
    stderr: &'static Output,
) -> Result<(), TelemetryError> {
    let (filter, handle) =
        reload::Layer::new(filter(&settings.level).map_err(TelemetryError::Level)?);
    if !settings.level.contains(RAFT_LIBRARY) {
        let _first = FILTER.set(handle);
    }
    let lines = fmt::layer().with_writer(move || stderr);
    // This fails only if a test or another node in this process has already installed a subscriber.
    let _already_set = match settings.format {
        LogFormat::Human => {
            let colours = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
            tracing_subscriber::registry()
                .with(lines.with_ansi(colours).with_filter(filter))
                .try_init()
        }
        LogFormat::Json => {
            // Spans are nested only at these levels. At other levels, the span list would duplicate
            // the `span` field.
            let has_nested_spans = ["debug", "trace"]
                .iter()
                .any(|word| settings.level.contains(word));
            let lines = lines
                .json()
                .flatten_event(true)
                .with_current_span(true)
                .with_span_list(has_nested_spans);
            tracing_subscriber::registry()
                .with(lines.with_filter(filter))
                .try_init()
        }
    };
    Ok(())
}

/// Disables openraft's logging, unless a level is configured for it. Call this before shutting down
/// openraft, which logs every later call as an error. Storage failures are still logged by the
/// store.
pub fn silence_raft() {
    silence(RAFT_LIBRARY);
}

/// Disables logging from actix-server's accept loop. Call this before stopping a listener, because
/// a connection that arrives during shutdown is logged as a "No workers" error.
pub fn silence_accepting() {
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

fn filter(level: &str) -> Result<Targets, String> {
    check_level(level)?;
    let level = in_all_crates(&level.replace(' ', ""));
    format!("{QUIET},{level}")
        .parse()
        .map_err(|error| format!("{level:?}: {error}"))
}

/// Applies each level for `curfew_node` to the other log target prefixes as well, so that
/// `curfew_node::raft=debug` also matches `curfew_consensus::raft`. The prefixes are released names
/// and do not follow the current crate names.
fn in_all_crates(level: &str) -> String {
    let mut levels = vec![level.to_owned()];
    for module in level
        .split(',')
        .filter_map(|part| part.strip_prefix("curfew_node"))
    {
        let others = [
            "curfew_core",
            "curfew_base",
            "curfew_consensus",
            "curfew_api",
        ];
        levels.extend(others.map(|krate| format!("{krate}{module}")));
        // `curfew_node::api::x` corresponds to `curfew_api::x`.
        levels.extend(
            module
                .strip_prefix("::api")
                .map(|module| format!("curfew_api{module}")),
        );
    }
    levels.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;

    #[test]
    fn level_is_a_word_or_words_per_module() {
        for good in [
            "info",
            "off",
            "warn,curfew_consensus::raft=debug",
            "info, openraft=info",
        ] {
            assert_eq!(check_level(good), Ok(()), "{good}");
            assert!(filter(good).is_ok(), "{good}");
        }
        for wrong in [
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
                check_level(wrong).is_err(),
                "{wrong:?} was taken for a level"
            );
        }
    }

    #[test]
    fn level_of_a_module_holds_in_its_crate() {
        let filter = filter("info, curfew_node::raft=debug,curfew_node::api::admin=trace").unwrap();
        assert!(filter.would_enable("curfew_consensus::raft::cluster", &Level::DEBUG));
        assert!(filter.would_enable("curfew_api::admin", &Level::TRACE));
        assert!(!filter.would_enable("curfew_consensus::store", &Level::DEBUG));
        assert!(!filter.would_enable("curfew_api::sessions", &Level::DEBUG));
    }

    #[test]
    fn libraries_are_quiet_unless_asked() {
        let quiet = filter("debug").unwrap();
        assert!(quiet.would_enable("curfew_consensus::raft", &Level::DEBUG));
        assert!(!quiet.would_enable("openraft::core", &Level::WARN));
        assert!(
            filter("info,openraft=debug")
                .unwrap()
                .would_enable("openraft::core", &Level::DEBUG)
        );
        assert!(quiet.would_enable("openraft::core", &Level::ERROR));
        let silenced = without_target(quiet, RAFT_LIBRARY);
        assert!(
            !silenced.would_enable("openraft::core", &Level::ERROR)
                && silenced.would_enable("curfew_consensus::raft", &Level::DEBUG)
        );
    }
}
