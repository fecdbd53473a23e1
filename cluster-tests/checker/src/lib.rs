//! Checks a history against the guarantees G1 to G10. It has two kinds of rules: whatever was acknowledged
//! must show in time, and whatever shows must come from a call that may have been done.

mod feed;
mod lives;
mod log;
mod plain;
mod sessions;
#[cfg(test)]
mod tests;
mod values;

pub(crate) use sessions::CLOCK_ERROR_MS;

use crate::history::{Call, History};
use std::fmt;

/// A rule that a history breaks, with the evidence.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The rule. It begins with the number of its guarantee, if it has one.
    pub rule: &'static str,
    /// One line for each call or fact that shows it.
    pub evidence: Vec<String>,
}

impl Violation {
    fn new(rule: &'static str, calls: &[&Call]) -> Self {
        let evidence = calls.iter().map(ToString::to_string).collect();
        Self { rule, evidence }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.rule)?;
        let mut lines = self.evidence.iter();
        lines.try_for_each(|line| write!(f, "\n  {line}"))
    }
}

/// Returns the first violation that it finds.
pub fn check(history: &History) -> Result<(), Violation> {
    log::check_digests(history)?;
    log::check_order(history)?;
    sessions::check(history)?;
    values::check(history)?;
    plain::check(history)?;
    feed::check(history)
}

fn require(holds: bool, rule: &'static str, calls: &[&Call]) -> Result<(), Violation> {
    if holds {
        Ok(())
    } else {
        Err(Violation::new(rule, calls))
    }
}
