//! The relaxed timers that test clusters use by default.
//!
//! With production timers, a node that gets no CPU time for half a second triggers an election, and
//! unoptimized nodes spend much of a test on heartbeats. Relaxed timers avoid both problems.

use toml_edit::DocumentMut;

/// `max_staleness_ms` with relaxed timers. It exceeds the duration of a failover by 500 ms. Without
/// that margin, a busy machine's round trips would raise the finding `leader_change_too_slow`.
pub const MAX_STALENESS_MS: u64 = 4_000;
/// The default `max_staleness_ms` in production.
pub const PRODUCTION_STALENESS_MS: u64 = 2_000;

pub(super) fn relaxed_settings() -> String {
    format!(
        "[raft]\nheartbeat_ms = 250\nrefresh_interval_ms = 250\n\
         election_min_ms = 1200\nelection_max_ms = 1450\n\
         [policy]\nmax_staleness_ms = {MAX_STALENESS_MS}\n"
    )
}

/// Returns the relaxed timers as environment variables, for nodes without a configuration file.
pub(crate) fn relaxed_environment() -> Vec<(String, String)> {
    let mut variables = Vec::new();
    for (name, table) in merge([relaxed_settings()].iter()).iter() {
        for (key, value) in table.as_table().expect("every setting is in a table") {
            let variable = format!("CURFEW__{name}__{key}").to_uppercase();
            variables.push((variable, value.to_string().trim().to_owned()));
        }
    }
    variables
}

/// Merges TOML documents that consist of tables. Later values override earlier ones.
pub(super) fn merge<'a>(documents: impl Iterator<Item = &'a String>) -> DocumentMut {
    let mut merged = DocumentMut::new();
    for text in documents {
        let document: DocumentMut = format!("{text}\n").parse().expect("the settings are TOML");
        for (name, table) in document.iter() {
            let target = merged.entry(name).or_insert_with(toml_edit::table);
            for (key, value) in table.as_table().expect("every setting is in a table") {
                target[key] = value.clone();
            }
        }
    }
    merged
}

pub(super) fn max_staleness_ms(settings: &DocumentMut) -> u64 {
    let policy = settings.get("policy");
    policy
        .and_then(|policy| policy.get("max_staleness_ms")?.as_integer())
        .map_or(PRODUCTION_STALENESS_MS, i64::unsigned_abs)
}
