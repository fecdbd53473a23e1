//! Reports on an application's stored sessions and suggests fixes for any problems.

use crate::findings::check::{Check, Finding};
use curfew_model::domain::StoredLifetime;
use curfew_state::{State, StoredCounts};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The most numbers of databases in a report.
const DATABASES_MAX: usize = 16;

/// A report on the sessions that an application stores through the Redis-compatible endpoint.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct StoreReport {
    pub application: String,
    pub sessions: u64,
    /// The number of sessions in which Curfew has identified a user.
    pub with_user: u64,
    /// The number of values that Curfew cannot read.
    pub unreadable: u64,
    /// The number of sessions whose TTL is shorter than the application requested.
    pub cut: u64,
    /// The number of values that may be permanent records, because they have no TTL and are not
    /// logins from a known framework. The policy will expire them.
    #[serde(default)]
    #[schemars(!default)]
    pub without_lifetime: u64,
    /// The number of logins created under the key of a revoked login by the same user.
    #[serde(default)]
    #[schemars(!default)]
    pub returned: u64,
    /// The number of non-session keys that the application has.
    #[serde(default)]
    #[schemars(!default)]
    pub plain_values: u64,
    /// The numbers of the Redis databases that the sessions were written to.
    pub databases: Vec<u16>,
    /// Whether the leader is reindexing the sessions, in which case the counts may change.
    pub reading_again: bool,
    /// A one-line summary of the counts.
    pub summary: String,
    /// Any problems, with their fixes.
    pub warnings: Vec<String>,
}

impl StoreReport {
    /// One report for each application that has stored sessions, by name.
    pub(crate) fn all(state: &State) -> impl Iterator<Item = Self> {
        let names = (state.stored_counts().keys()).chain(state.plain_counts().keys());
        let names: BTreeSet<_> = names.collect();
        names.into_iter().map(|name| Self::new(state, name))
    }

    pub(crate) fn new(state: &State, application: &str) -> Self {
        let databases = state.stored_counts().get(application).into_iter().flatten();
        let counts = state.stored_in(application);
        let plain_values = state.plain_in(application).values;
        let plain = match plain_values {
            0 => String::new(),
            1 => "; 1 non-session key".to_owned(),
            _ => format!("; {} non-session keys", with_commas(plain_values)),
        };
        let mut report = Self {
            application: application.to_owned(),
            sessions: counts.sessions,
            with_user: counts.with_user,
            unreadable: counts.unreadable,
            cut: counts.cut_logins + counts.cut_visitors,
            without_lifetime: counts.without_lifetime,
            returned: counts.returned,
            plain_values,
            databases: databases
                .map(|(number, _)| *number)
                .take(DATABASES_MAX)
                .collect(),
            reading_again: state.reindex().is_some()
                || state.store_of(application).is_some_and(|it| it.is_moving()),
            summary: format!(
                "{application}: {}, {} with a user{plain}",
                sessions(counts.sessions),
                with_commas(counts.with_user)
            ),
            warnings: Vec::new(),
        };
        report.warnings = report.warnings(counts);
        let further = report
            .returned_warning()
            .into_iter()
            .chain(report.lifetime_warning());
        report.warnings.extend(further.collect::<Vec<_>>());
        report
    }

    /// What `curfew doctor` says. `unmatched` are the paths of the application that find nothing.
    pub(crate) fn findings(&self, unmatched: &[String]) -> Vec<Finding> {
        let (name, returned, ending) = (
            &self.application,
            self.returned_warning(),
            self.lifetime_warning(),
        );
        let is_general = |it: &&String| {
            ![&returned, &ending]
                .iter()
                .any(|own| own.as_ref() == Some(it))
        };
        let general: Vec<_> = self.warnings.iter().filter(is_general).collect();
        let (check, effect) = match (self.sees_no_user(), general.is_empty()) {
            _ if self.sessions == 0 => return Vec::new(),
            (true, _) => (
                Check::UsersNotSeen,
                "Revoking a user's sessions won't affect any of these sessions.",
            ),
            (false, false) => (
                Check::StoredSessionsDoubtful,
                "Some sessions may end early or survive a logout.",
            ),
            (false, true) => (Check::UsersSeen, ""),
        };
        let steps = general.iter().map(|it| format!("{it}."));
        let first = steps.fold(check.found(&self.summary, effect), Finding::step);
        let returned = returned.map(|remedy| {
            let title = format!("{name}: a login has reappeared under its revoked key");
            let effect = "A revoked cookie works again. Either the user logged in again, or a late save restored the login.";
            Check::LoginReturned.found(title, effect).step(format!("{remedy}."))
        });
        let ending = ending.map(|remedy| {
            let title = format!("{name}: values without a TTL will expire");
            let effect = "`TTL` returns -1, but Curfew treats these values as sessions. The policy will expire them, and values without a user can be evicted.";
            Check::ValuesWillEnd.found(title, effect).step(format!("{remedy}."))
        });
        let unmatched = (!unmatched.is_empty()).then(|| {
            let title = format!(
                "{name}: no sampled session contains `{}`",
                unmatched.join("`, `")
            );
            let effect =
                "If the path is wrong, revocations will miss the logins that it was meant to identify.";
            Check::FieldUnmatched.found(title, effect).step(format!(
                "Compare the path with the output of `curfew applications fields {name}`."
            ))
        });
        [Some(first), returned, ending, unmatched]
            .into_iter()
            .flatten()
            .collect()
    }

    /// The finding for a pattern that covers logins.
    pub(crate) fn plain_logins(&self, found: u64) -> Option<Finding> {
        let name = &self.application;
        (found > 0).then(|| {
            let title = format!("{name}: {found} of the sampled non-session keys contain logins");
            Check::LoginsArePlain.found(title, "These logins cannot be revoked.").step(format!(
                "Narrow the patterns shown by `curfew applications fields {name}`, or exclude the session keys with `--except`."
            ))
        })
    }

    fn returned_warning(&self) -> Option<String> {
        (self.returned > 0).then(|| format!(
            "{} started under the key of a revoked login of the same user; see `curfew audit list` for details. Change the application so that each login gets a new session ID. Only then run `curfew applications fields {} --new-key-at-login`, because that option locks out any browser that keeps its ID. Then revoke these users' sessions again",
            sessions(self.returned),
            self.application
        ))
    }

    fn lifetime_warning(&self) -> Option<String> {
        (self.without_lifetime > 0).then(|| format!(
            "the policy will expire {} for which the application has not set a TTL. If some of them are not sessions, declare them as non-session keys: `curfew applications fields {}` shows how",
            sessions(self.without_lifetime),
            self.application
        ))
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
            warnings.push("Curfew is reindexing the sessions. A revocation also applies to sessions whose user is identified later".to_owned());
        } else if self.sees_no_user() {
            warnings.push(format!(
                "Curfew cannot identify any users. If users are logged in, revocations will miss their sessions: run `curfew applications fields {}`",
                self.application
            ));
        }
        if counts.unreadable > 0 {
            warnings.push(format!(
                "Curfew cannot read the value or the user of {}: run `curfew applications fields {}`. If it shows no fields, the values are encrypted, in an unknown format, or cache entries",
                sessions(counts.unreadable),
                self.application
            ));
        }
        if self.databases.len() > 1 {
            warnings.push(format!(
                "the application writes to databases {:?}, which share one keyspace in Curfew. If one of them is a cache, move it to a separate Redis server",
                self.databases
            ));
        }
        for (cut, has_user) in [(counts.cut_logins, true), (counts.cut_visitors, false)] {
            if cut > 0 {
                let setting = StoredLifetime::limit_setting(has_user);
                warnings.push(format!(
                    "the policy has capped the TTL of {}: raise {setting} with `curfew policy set`",
                    sessions(cut)
                ));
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

    #[test]
    fn stored_sessions_get_their_warnings_as_remedy() {
        let found = |sessions, with_user, warnings: &[&str]| {
            let report = StoreReport {
                application: "shop".to_owned(),
                sessions,
                with_user,
                unreadable: 0,
                cut: 0,
                without_lifetime: 0,
                returned: 0,
                plain_values: 0,
                databases: vec![0],
                reading_again: false,
                summary: String::new(),
                warnings: warnings.iter().map(|it| (*it).to_owned()).collect(),
            };
            report
                .findings(&[])
                .pop()
                .map(|it| format!("{} {}", it.name, it.remedy.concat()))
        };
        assert_eq!(found(0, 0, &[]), None);
        assert_eq!(found(2, 1, &[]).unwrap(), "users_seen ");
        assert_eq!(found(2, 0, &["set it"]).unwrap(), "users_not_seen set it.");
        assert_eq!(
            found(2, 1, &["cut"]).unwrap(),
            "stored_sessions_doubtful cut."
        );
    }
}
