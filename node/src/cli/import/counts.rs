//! Counts and prints the import result for each key.

use super::super::Console;
use super::super::error::CliError;
use crate::cli::terminal::render;
use curfew_http::types::ImportResult;
use serde_json::json;
use std::collections::BTreeMap;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct ImportCounts {
    pub(super) stored: u64,
    pub(super) unchanged: u64,
    pub(super) ended_in_curfew: u64,
    pub(super) changed_in_curfew: u64,
    pub(super) revoked: u64,
    pub(super) rejected: u64,
    pub(super) too_long: u64,
    pub(super) removed: u64,
    /// Previously imported sessions that this run could not check for a logout.
    pub(super) not_checked: u64,
    /// Counts of keys with unsupported types, by type name.
    pub(super) other_types: BTreeMap<String, u64>,
    /// The reason for a rejection, if any session was rejected.
    pub(super) error: Option<String>,
}

impl ImportCounts {
    pub(super) fn add(&mut self, result: ImportResult) {
        let count = match result {
            ImportResult::Stored => &mut self.stored,
            ImportResult::Unchanged => &mut self.unchanged,
            ImportResult::EndedHere => &mut self.ended_in_curfew,
            ImportResult::ChangedHere => &mut self.changed_in_curfew,
            ImportResult::Revoked => &mut self.revoked,
            ImportResult::Refused | ImportResult::Retry => &mut self.rejected,
        };
        *count += 1;
    }
}

pub(super) fn print_counts(
    console: &mut Console<'_>,
    counts: &ImportCounts,
    is_json: bool,
) -> Result<(), CliError> {
    let ImportCounts {
        stored,
        unchanged,
        ended_in_curfew,
        changed_in_curfew,
        revoked,
        rejected,
        too_long,
        removed,
        not_checked,
        other_types,
        error,
    } = counts;
    let others = other_types.iter();
    let others: Vec<_> = others
        .map(|(name, count)| format!("{count} of type {name}"))
        .collect();
    let seen = [
        stored,
        unchanged,
        ended_in_curfew,
        changed_in_curfew,
        revoked,
        rejected,
        too_long,
    ];
    if others.is_empty() && seen.iter().all(|count| **count == 0) {
        console.eprint(
            "warning: no key in Redis matches the pattern; check --match and the database number",
        );
    }
    if is_json {
        let output = json!({
            "stored": stored, "unchanged": unchanged, "ended_here": ended_in_curfew,
            "changed_here": changed_in_curfew, "revoked": revoked, "refused": rejected,
            "too_long": too_long, "removed": removed, "other_types": other_types,
            "not_checked": not_checked,
        });
        console.print(&output.to_string())?;
    } else {
        let rows = [
            ("stored", *stored),
            ("already stored", *unchanged),
            ("already ended in Curfew", *ended_in_curfew),
            ("since changed in Curfew", *changed_in_curfew),
            ("user revoked meanwhile", *revoked),
            ("logged out in Redis", *removed),
            ("not checked for a logout", *not_checked),
            ("rejected", *rejected),
            ("larger than one megabyte", *too_long),
        ];
        let rows = rows
            .into_iter()
            .filter(|(label, count)| *count > 0 || *label == "stored");
        let rows = rows.map(|(label, count)| (label, count.to_string()));
        let others = (!others.is_empty()).then(|| ("not sessions", others.join(", ")));
        console.print(&render::format_table(&render::named_values(
            rows.chain(others),
        )))?;
    }
    match error {
        None => Ok(()),
        Some(error) => Err(CliError::Rejected(format!(
            "{rejected} sessions were rejected, the first one because {error}; fix the cause and run the command again"
        ))),
    }
}
