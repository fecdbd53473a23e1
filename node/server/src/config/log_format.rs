//! Reads only the log format, so that a process with broken settings can report them in that
//! format.

use super::settings_file::read_config_file;
use super::{Config, Flags, LogFormat, load};
use figment::providers::{Format as _, Toml};
use figment::{Figment, Provider as _};
use std::ffi::OsString;
use std::path::Path;

impl Config {
    /// Reads the log format from the environment or configuration file, falling back to the
    /// default.
    pub fn log_format(flags: &Flags) -> LogFormat {
        let environment: Vec<_> = std::env::vars_os().collect();
        log_format(
            load::config_file(flags, &environment).as_deref(),
            environment.into_iter(),
        )
    }
}

fn log_format(
    path: Option<&Path>,
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> LogFormat {
    let text = path
        .and_then(|path| read_config_file(path).ok())
        .unwrap_or_default();
    let candidates = [Toml::string(&text), Toml::string(&log_table(&text))];
    let file = candidates
        .into_iter()
        .find(|toml| toml.data().is_ok())
        .map_or_else(Figment::new, Figment::from);
    let variables = environment
        .filter_map(|variable| load::env_overrides(std::iter::once(variable)).ok())
        .flatten();
    variables
        .fold(file, Figment::merge)
        .extract_inner("log.format")
        .unwrap_or(LogFormat::Human)
}

/// Extracts the `[log]` table, even if the rest of the file is invalid TOML.
fn log_table(text: &str) -> String {
    let table = text
        .split("\n[")
        .find_map(|table| table.trim_start_matches('[').strip_prefix("log]"));
    format!("[log]{}", table.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_is_read_despite_broken_settings() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("curfew.toml");
        let format = |text: &str, variables: &[(&str, &str)]| {
            std::fs::write(&file, text).unwrap();
            log_format(
                Some(&file),
                variables
                    .iter()
                    .map(|(name, value)| (name.into(), value.into())),
            )
        };
        let json = "[node]\nid = 'one'\n[log]\nformat = 'json'";
        assert_eq!(format(json, &[]), LogFormat::Json);
        assert_eq!(
            format(&format!("\u{feff}{json}"), &[("CURFEW____", "x")]),
            LogFormat::Json
        );
        assert_eq!(
            format(json, &[("CURFEW__LOG__FORMAT", "human")]),
            LogFormat::Human,
            "the environment wins"
        );
        assert_eq!(
            format("[node\nid = 1", &[("CURFEW__LOG__FORMAT", "json")]),
            LogFormat::Json
        );
        assert_eq!(
            format(
                "[node\nid = 1\n[log] # for Loki\nformat = 'json'\n[raft",
                &[]
            ),
            LogFormat::Json,
            "invalid TOML in other tables is ignored"
        );
        assert_eq!(format("", &[]), LogFormat::Human);
        assert_eq!(
            log_format(Some(dir.path()), std::iter::empty()),
            LogFormat::Human
        );
    }
}
