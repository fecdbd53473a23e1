//! Arguments that several commands share.

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use curfew_http::types::ConfirmLevel;
use curfew_server::config::Interval;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

const CONNECTION_HEADING: &str = "Connection options";

/// The flags that select a node and the credentials to use with it.
#[derive(Debug, Args)]
pub(crate) struct TargetArgs {
    /// URL of a node's api listener, or several separated by commas, which are tried in order
    /// [default: CURFEW_URL, or the local node]
    #[arg(long, global = true, help_heading = CONNECTION_HEADING, value_name = "URL")]
    pub(crate) url: Vec<String>,
    /// URL of a node's admin listener, or several separated by commas, which are tried in order
    /// [default: CURFEW_ADMIN_URL, or the local node]
    #[arg(long, global = true, help_heading = CONNECTION_HEADING, value_name = "URL")]
    pub(crate) admin_url: Option<String>,
    /// File containing the API key [default: CURFEW_API_KEY, CURFEW_KEY_FILE, or the
    /// local node's root API key]
    #[arg(long, global = true, help_heading = CONNECTION_HEADING, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// PEM file containing the CA certificate to trust for HTTPS [default: CURFEW_CA_FILE, or the
    /// system trust store]
    #[arg(long, global = true, help_heading = CONNECTION_HEADING, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Configuration file of the local node, used to find its addresses [default: CURFEW_CONFIG, or
    /// /etc/curfew/curfew.toml if it exists]
    #[arg(long, global = true, help_heading = CONNECTION_HEADING, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Print the raw JSON response, and print errors as JSON on standard error
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

impl TargetArgs {
    /// Returns whether any connection or output flag other than `--config` is set.
    pub(crate) fn has_client_flags(&self) -> bool {
        !self.url.is_empty()
            || self.admin_url.is_some()
            || self.key_file.is_some()
            || self.ca_file.is_some()
            || self.json
    }
}

/// How far a revocation must propagate before the command returns.
#[derive(Debug, Args)]
pub(crate) struct ConfirmArgs {
    /// When to return: quorum returns once the revocation is durable, and everywhere returns once
    /// no node or verifier accepts the session or key. If a node or verifier doesn't respond,
    /// everywhere takes max_staleness plus one round trip [default: quorum]
    #[arg(long, value_name = "HOW", value_parser = confirm_level_parser())]
    pub(crate) confirm: Option<ConfirmLevel>,
}

fn confirm_level_parser() -> impl TypedValueParser<Value = ConfirmLevel> {
    PossibleValuesParser::new(["quorum", "everywhere"])
        .try_map(|name| serde_json::from_value(name.into()))
}

/// The destination of a key that is shown only once.
#[derive(Debug, Args)]
pub(crate) struct KeyOutputArgs {
    /// Write the key to this file instead of printing it. A new file is created with mode 0600.
    /// `rotate` also accepts an existing file and leaves it accessible only to its owner and group
    /// [default: print the key; when piped, `api-keys` prints only the key]
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

/// Parses a duration such as 3600, 90d or 12h into seconds.
pub(super) fn parse_seconds(text: &str) -> Result<u64, String> {
    text.parse::<Interval>()
        .map(Interval::seconds)
        .map_err(str::to_owned)
}

/// Parses a duration into a number of units that are `unit_ms` long, which is also what a bare
/// number means.
pub(in crate::cli) fn parse_duration(text: &str, unit_ms: u64) -> Result<u64, String> {
    if let Ok(units) = text.parse() {
        return Ok(units);
    }
    let ms = match text.strip_suffix("ms") {
        Some(number) => number.parse().ok(),
        None if matches!(text, "0s" | "0m" | "0h" | "0d") => Some(0),
        None => parse_seconds(text)
            .ok()
            .and_then(|seconds| seconds.checked_mul(1_000)),
    };
    match ms {
        Some(ms) if ms.is_multiple_of(unit_ms) => Ok(ms / unit_ms),
        Some(_) => Err(format!(
            "is not a multiple of {:?}",
            Duration::from_millis(unit_ms)
        )),
        None => Err("is not a whole number, or one followed by ms, s, m, h, or d".to_owned()),
    }
}

/// Returns a parser for a duration in seconds within `range`.
pub(super) fn seconds(range: RangeInclusive<u64>) -> impl TypedValueParser<Value = u64> {
    duration(1_000, range)
}

pub(super) fn duration(
    unit_ms: u64,
    range: RangeInclusive<u64>,
) -> impl TypedValueParser<Value = u64> {
    move |text: &str| match parse_duration(text, unit_ms)? {
        units if range.contains(&units) => Ok(units),
        units => Err(format!("{units} is not in {range:?}")),
    }
}
