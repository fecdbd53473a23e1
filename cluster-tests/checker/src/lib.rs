//! Checks a history of client operations against the guarantees G1 to G10.
//!
//! The simulator records a [`History`] directly, and the process harness converts its recording to
//! one. The [`rules`] are of two kinds: an acknowledged write must become visible in time, and
//! whatever is visible must come from a write that may have been applied.

mod conflicts;
mod counter_and_lock;
mod disk;
mod expiry;
mod feed;
pub mod history;
mod lifecycle;
mod log;
pub mod probes;
mod report;
pub mod rules;
mod sessions;
#[cfg(test)]
mod tests;
mod values;

pub use feed::check_feed;
pub use report::Violation;
pub use sessions::CLOCK_ERROR_MS;

use history::{Call, History};
use report::Report;

/// Returns all violations in a history.
pub fn check(history: &History) -> Vec<Violation> {
    check_with(history, &Call::to_string)
}

/// Like [`check`], but uses `describe` to format the calls in each violation.
pub fn check_with(history: &History, describe: &dyn Fn(&Call) -> String) -> Vec<Violation> {
    let mut report = Report::new(history, describe);
    log::check_digests(history, &mut report);
    log::check_order(history, &mut report);
    sessions::check(history, &mut report);
    values::check(history, &mut report);
    counter_and_lock::check_counter(history, &mut report);
    counter_and_lock::check_lock(history, &mut report);
    conflicts::check_late_saves(history, &mut report);
    conflicts::check_transactions(history, &mut report);
    expiry::check_sessions(history, &mut report);
    expiry::check_values(history, &mut report);
    disk::check(history, &mut report);
    let mut violations = report.violations;
    violations.extend(check_feed(
        &history.streams,
        feed::expected_indexes(history),
    ));
    violations
}
