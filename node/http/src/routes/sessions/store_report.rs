//! What Curfew sees in the stored sessions of an application, and what an operator should do about it.

use curfew_core::domain::StoredLifetime;
use curfew_state::{State, StoredCounts};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most numbers of databases in a report.
const DATABASES_MAX: usize = 16;

/// The sessions that one application keeps by the Redis protocol.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct StoreReport {
    pub application: String,
    pub sessions: u64,
    /// In how many of them Curfew sees a user.
    pub with_user: u64,
    /// How many values Curfew cannot read.
    pub unreadable: u64,
    /// How many have a shorter lifetime than the application has asked for.
    pub cut: u64,
    /// The numbers of the Redis databases in which they were written.
    pub databases: Vec<u16>,
    /// Whether the leader reads the sessions again, so that the numbers may change.
    pub reading_again: bool,
    /// The counts in one line.
    pub summary: String,
    /// What is wrong, and what to do.
    pub warnings: Vec<String>,
}

impl StoreReport {
    /// One report for each application that has stored sessions, by name.
    pub(crate) fn all(state: &State) -> impl Iterator<Item = Self> {
        state
            .stored_counts()
            .keys()
            .map(|name| Self::new(state, name))
    }

    pub(crate) fn new(state: &State, application: &str) -> Self {
        let databases = state.stored_counts().get(application).into_iter().flatten();
        let counts = state.stored_in(application);
        let mut report = Self {
            application: application.to_owned(),
            sessions: counts.sessions,
            with_user: counts.with_user,
            unreadable: counts.unreadable,
            cut: counts.cut_logins + counts.cut_visitors,
            databases: databases
                .map(|(number, _)| *number)
                .take(DATABASES_MAX)
                .collect(),
            reading_again: state.walk().is_some(),
            summary: format!(
                "{application}: {}, {} with a user",
                sessions(counts.sessions),
                with_commas(counts.with_user)
            ),
            warnings: Vec::new(),
        };
        report.warnings = report.warnings(counts);
        report
    }

    /// Whether a user in whom Curfew sees no session may be logged in all the same.
    pub(super) fn may_hide_a_login(&self) -> bool {
        self.reading_again || self.unreadable > 0 || self.with_user < self.sessions
    }

    pub(crate) fn sees_no_user(&self) -> bool {
        !self.reading_again && self.with_user == 0 && self.sessions > 0
    }

    fn warnings(&self, counts: StoredCounts) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.reading_again {
            warnings.push("Curfew reads the sessions again. A revocation also ends those in which it finds the user later".to_owned());
        } else if self.sees_no_user() {
            warnings.push(format!(
                "Curfew sees no user. If users are logged in, a revocation misses them: run `curfew applications fields {}`",
                self.application
            ));
        }
        if counts.unreadable > 0 {
            warnings.push(format!(
                "Curfew cannot read the values of {}, or their user: run `curfew applications fields {}`. If it shows no fields, they are encrypted, in an unknown format, or from a cache",
                sessions(counts.unreadable),
                self.application
            ));
        }
        if self.databases.len() > 1 {
            warnings.push(format!(
                "the application writes to the databases {:?}, which share their keys here. If one is a cache, give it a Redis of its own",
                self.databases
            ));
        }
        for (cut, has_user) in [(counts.cut_logins, true), (counts.cut_visitors, false)] {
            if cut > 0 {
                let setting = StoredLifetime::limit_setting(has_user);
                warnings.push(format!("the policy has cut the lifetime of {}: raise {setting} with `curfew policy set`", sessions(cut)));
            }
        }
        warnings
    }
}

fn sessions(count: u64) -> String {
    match count {
        1 => "1 session".to_owned(),
        _ => format!("{} sessions", with_commas(count)),
    }
}

/// A number with a comma between its thousands.
fn with_commas(number: u64) -> String {
    match number {
        ..1000 => number.to_string(),
        _ => format!("{},{:03}", with_commas(number / 1000), number % 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_are_grouped() {
        assert_eq!(
            [0, 999, 4_100, 1_000_020].map(with_commas),
            ["0", "999", "4,100", "1,000,020"]
        );
    }
}
