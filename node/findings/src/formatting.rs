//! Shared phrases and formatting helpers for findings.

use curfew_model::domain::Timestamp;
use std::fmt::Display;

/// Replaces a message that the caller is not allowed to see.
pub(super) const SEE_STATUS: &str = "For details, run `curfew cluster status` on a node's machine.";

pub(super) const CONFIGURE_BACKUP_HINT: &str = "On each node's machine, run `sudo curfew service install \
    --backup DESTINATION`, where DESTINATION is a directory on another disk or machine, or \
    `s3://bucket/prefix`. Without systemd, set `backup.directory`.";

/// Formats a list, such as "2, 3 and 5".
pub(super) fn format_list(items: &[impl Display]) -> String {
    let items: Vec<_> = items.iter().map(ToString::to_string).collect();
    match items.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
        _ => items.concat(),
    }
}

/// Formats a count, such as "1 node" or "3 nodes".
pub(super) fn pluralize(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Formats a subject and verb, such as "Node 3 is" or "Nodes 2 and 3 are".
pub(super) fn format_nodes(ids: &[impl Display], singular: &str, plural: &str) -> String {
    match ids {
        [id] => format!("Node {id} {singular}"),
        _ => format!("Nodes {} {plural}", format_list(ids)),
    }
}

pub(super) fn format_since(timestamp: Option<Timestamp>) -> String {
    timestamp.map_or_else(String::new, |at| format!(" since {at}"))
}

/// Quotes text for a shell if necessary.
pub fn shell_quote(text: &str) -> String {
    if text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
