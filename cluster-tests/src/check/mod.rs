//! Checks whether the guarantees allow what the clients saw. It does not read any log of a node.

mod feeds;
mod sessions;
mod values;

pub use feeds::feeds;
pub use sessions::history;

use crate::history::HistoryLine;
use std::fmt;

/// A broken rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The number of the rule. [`history()`] and [`feeds()`] list the rules.
    pub rule: u8,
    /// What happened, and the lines of the history that show it.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rule {}: {}", self.rule, self.what)
    }
}

fn broken(rule: u8, what: &str, lines: &[&HistoryLine]) -> Violation {
    let told: Vec<String> = lines.iter().map(|it| format!("    {it:?}")).collect();
    Violation {
        rule,
        what: format!("{what}:\n{}", told.join("\n")),
    }
}

/// Fails if there are violations, and lists them all.
///
/// # Panics
/// When there is a violation.
#[track_caller]
pub fn none_of(violations: &[Violation]) {
    let told: Vec<String> = violations.iter().map(Violation::to_string).collect();
    assert!(
        told.is_empty(),
        "{} promises were broken:\n{}",
        told.len(),
        told.join("\n")
    );
}
