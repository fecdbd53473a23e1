//! Logging to standard error, in a human-readable or machine-readable format.

use super::TelemetryError;
use super::output::Output;
use serde::{Deserialize, Serialize};
use std::io::IsTerminal as _;
use std::sync::OnceLock;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{Registry, fmt, reload};

/// `[log]`: the log on standard error.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogSettings {
    /// The format of the lines.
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

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// One readable line per event.
    Human,
    /// One JSON object per line.
    Json,
}

/// Default log levels for dependencies. At `info` and `warn`, they write thousands of lines per
/// second while a peer is down, which Curfew reports once. A level set for a dependency in the
/// settings overrides this.
const QUIET: &str = "openraft=error,sled=warn,actix_server=warn,actix_http=off,mio=warn,h2=warn,rustls_platform_verifier=off";

/// The target of the spans that follow a write, and of their lines. They are at the level `debug`.
pub const WRITES: &str = "curfew_writes";

const RAFT_LIBRARY: &str = "openraft";
/// The filter of the log, if [`silence`] may change it.
static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();

const LEVELS: &[&str] = &["off", "error", "warn", "info", "debug", "trace"];

/// Checks a log level: one word, or several levels for modules, separated by commas.
///
/// # Errors
/// The part that is not valid, with the allowed values.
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

/// Writes the log events of this process to `stderr`, unless it already has a subscriber.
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
    // An error only means that there is a subscriber, from a test or from the first node in this
    // process.
    let _already_set = match settings.format {
        LogFormat::Human => {
            let colours = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
            tracing_subscriber::registry()
                .with(lines.with_ansi(colours).with_filter(filter))
                .try_init()
        }
        LogFormat::Json => {
            // Spans are nested only at these levels. At the others, the list would repeat `span`.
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

/// Writes no more log lines of openraft, unless the settings have a level for it. Call this before
/// openraft stops: it reports every later call as an error. If the store fails meanwhile, the store
/// itself logs it.
pub fn silence_raft() {
    silence(RAFT_LIBRARY);
}

/// The same for the threads of actix-server that accept connections. Call this before a listener
/// stops: they report a connection that arrives at that moment as the error "No workers".
pub fn silence_accepting() {
    silence("actix_server::accept");
}

fn silence(target: &str) {
    if let Some(filter) = FILTER.get() {
        // An error only means that the process has another subscriber, for example in a test.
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
        // The modules of the API are at the root of their crate.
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
