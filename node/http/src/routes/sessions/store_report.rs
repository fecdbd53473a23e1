//! Reports on an application's stored sessions and suggests fixes for any problems.

use curfew_findings::application::{LogoutEvidence, fields_command};
use curfew_findings::check::{Check, Finding};
use curfew_findings::formatting::shell_quote;
use curfew_model::domain::StoredLifetime;
use curfew_state::{State, StoredCounts};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum number of Redis databases listed in a report.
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
    /// The number of logins created under the key of a revoked login by the same user.
    pub returned: u64,
    /// The number of non-session keys that the application has.
    pub plain_values: u64,
    /// The numbers of the Redis databases that the sessions were written to.
    pub databases: Vec<u16>,
    /// Whether the leader is reindexing the sessions, in which case the counts may change.
    pub reading_again: bool,
    /// A one-line summary of the counts.
    pub summary: String,
    /// Any problems, with their fixes.
    pub warnings: Vec<String>,
    /// Whether a user has been identified recently, even if nobody is logged in now.
    #[serde(default)]
    pub has_visible_users: bool,
    /// Whether the application is declared to have no logins.
    #[serde(default)]
    pub has_no_logins: bool,
}

impl StoreReport {
    /// Returns a report for each application that stores data, sorted by name.
    pub(crate) fn all(state: &State) -> impl Iterator<Item = Self> {
        let names = (state.stored_counts().keys()).chain(state.all_non_session_counts().keys());
        let names: BTreeSet<_> = names.collect();
        names.into_iter().map(|name| Self::new(state, name))
    }

    pub(crate) fn new(state: &State, application: &str) -> Self {
        let databases = state.stored_counts().get(application).into_iter().flatten();
        let counts = state.application_stored_counts(application);
        let plain_values = state.non_session_counts(application).values;
        let non_session_suffix = match plain_values {
            0 => String::new(),
            1 => "; 1 non-session key".to_owned(),
            _ => format!("; {} non-session keys", format_with_commas(plain_values)),
        };
        let mut report = Self {
            application: application.to_owned(),
            sessions: counts.sessions,
            with_user: counts.with_user,
            unreadable: counts.unreadable,
            cut: counts.capped_logins + counts.capped_anonymous,
            returned: counts.with_revoked_key,
            plain_values,
            databases: databases
                .map(|(number, _)| *number)
                .take(DATABASES_MAX)
                .collect(),
            reading_again: state.reindex().is_some()
                || state
                    .application_store(application)
                    .is_some_and(|store| store.is_migrating()),
            summary: format!(
                "{application}: {}, {} with a user{non_session_suffix}",
                format_session_count(counts.sessions),
                format_with_commas(counts.with_user)
            ),
            warnings: Vec::new(),
            has_visible_users: state.has_visible_users(application),
            has_no_logins: (state.application_store(application))
                .is_some_and(|store| store.has_no_logins),
        };
        report.warnings = report.warnings(counts);
        let reuse_warning = LogoutEvidence::new(state, application).fix_for_reappeared_logins().map(|fix| {
format!("{} started under the key of a revoked login of the same user, or from a remember-me cookie. {fix}", format_session_count(counts.with_revoked_key))
});
        report.warnings.extend(reuse_warning);
        report
    }

    /// Returns findings about the application's users and values. `unmatched` lists the configured
    /// paths that match nothing, and `suggested` lists the paths that appear to identify the user.
    pub(crate) fn findings(
        &self,
        counts: StoredCounts,
        unmatched: &[String],
        suggested: &[String],
    ) -> Vec<Finding> {
        let name = &self.application;
        let mut steps = self.warnings(counts);
        let no_users_identified =
            !self.reading_again && !self.has_visible_users && !self.has_no_logins;
        let (check, effect) = if no_users_identified {
            steps = [
                vec![self.user_detection_advice(suggested)],
                Self::setting_warnings(counts),
            ]
            .concat();
            (
                Check::UsersNotSeen,
                "Curfew cannot identify any users, so if these values include logins, revoking a user fails, and a request in flight may undo a logout.",
            )
        } else if steps.is_empty() {
            (Check::UsersSeen, "")
        } else {
            (
                Check::StoredSessionsDoubtful,
                match self.unreadable {
                    0 => "Some sessions may end early.",
                    _ => "Some sessions may end early or survive a logout.",
                },
            )
        };
        let steps = steps.iter().map(|step| format!("{step}."));
        let primary = steps.fold(check.finding(&self.summary, effect), Finding::step);
        let unmatched = (!unmatched.is_empty()).then(|| {
            let title = format!(
                "{name}: no sampled session contains `{}`",
                unmatched.join("`, `")
            );
if no_users_identified {
// Both findings describe one problem, so they share a fix, which is printed once.
let finding = Check::FieldUnmatched.finding(title, effect);
return primary.remedy.iter().fold(finding, Finding::step);
}
            let effect =
                "If the path is wrong, revocations will miss the logins that it was meant to identify.";
            Check::FieldUnmatched.finding(title, effect).step(format!(
                "Compare the path with the output of `curfew applications fields {name}`."
            ))
        });
        [Some(primary), unmatched].into_iter().flatten().collect()
    }

    /// Returns a finding if any sampled non-session keys contain logins.
    pub(crate) fn misclassified_logins_finding(&self, count: u64) -> Option<Finding> {
        let name = &self.application;
        (count > 0).then(|| {
            let title = format!("{name}: {count} of the sampled non-session keys contain logins");
            Check::LoginsArePlain.finding(title, "These logins cannot be revoked.").step(format!(
                "Narrow the patterns shown by `curfew applications fields {name}`, or exclude the session keys with `--except`."
            ))
        })
    }

    fn user_detection_advice(&self, suggested: &[String]) -> String {
        let name = &self.application;
        let flags: Vec<_> = suggested
            .iter()
            .map(|path| format!("--user {}", shell_quote(path)))
            .collect();
        if !flags.is_empty() {
            let command = fields_command(name, &flags.join(" "));
            format!("Check that only a login sets this field, and run `{command}`")
        } else if self.unreadable > 0 && self.unreadable == self.sessions {
            format!(
                "The values are encrypted or in an unknown format, so `curfew applications fields {name}` has no fields to show. If the application can turn off session encryption or use a supported serializer, do that. Otherwise, only `curfew session revoke --application` works"
            )
        } else {
            format!(
                "Run this command again while a user is logged in. If it still suggests no field, run `curfew applications fields {name}` to list the fields, and choose one with `--user`. If the application has no logins, use `--no-logins`"
            )
        }
    }

    /// Returns whether some sessions could belong to users that Curfew has not identified.
    pub(super) fn may_have_unidentified_logins(&self) -> bool {
        !self.has_no_logins
            && (self.reading_again || self.unreadable > 0 || self.with_user < self.sessions)
    }

    fn has_only_unidentified_sessions(&self) -> bool {
        !self.reading_again && !self.has_visible_users && !self.has_no_logins && self.sessions > 0
    }

    fn warnings(&self, counts: StoredCounts) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.reading_again {
            warnings.push("Curfew is reindexing the sessions. A revocation also applies to sessions whose user is identified later".to_owned());
        } else if self.has_only_unidentified_sessions() {
            warnings.push(format!(
                "Curfew cannot identify any users. If users are logged in, their sessions can't be revoked: run `curfew applications fields {}`",
                self.application
            ));
        }
        if counts.unreadable > 0 && !self.has_no_logins {
            warnings.push(format!(
                "Curfew cannot read the value or the user of {}: run `curfew applications fields {}`. If it shows no fields, the values are encrypted, in an unknown format, or cache entries",
                format_session_count(counts.unreadable),
                self.application
            ));
        }
        warnings.extend(Self::setting_warnings(counts));
        warnings
    }

    fn setting_warnings(counts: StoredCounts) -> Vec<String> {
        let mut warnings = Vec::new();
        for (capped, has_user) in [
            (counts.capped_logins, true),
            (counts.capped_anonymous, false),
        ] {
            if capped > 0 {
                let setting = StoredLifetime::limit_setting(has_user);
                warnings.push(format!(
                    "the policy has capped the TTL of {}: raise {setting} with `curfew policy set`",
                    format_session_count(capped)
                ));
            }
        }
        warnings
    }
}

fn format_session_count(count: u64) -> String {
    match count {
        1 => "1 session".to_owned(),
        _ => format!("{} sessions", format_with_commas(count)),
    }
}

fn format_with_commas(number: u64) -> String {
    match number {
        ..1000 => number.to_string(),
        _ => format!("{},{:03}", format_with_commas(number / 1000), number % 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_are_grouped() {
        assert_eq!(
            [0, 999, 4_100, 1_000_020].map(format_with_commas),
            ["0", "999", "4,100", "1,000,020"]
        );
    }

    #[test]
    fn findings_include_warnings_as_remedy_steps() {
        let render_finding = |sessions, with_user, capped_logins, suggested: &[String]| {
            let report = StoreReport {
                sessions,
                with_user,
                has_visible_users: with_user > 0,
                ..StoreReport::new(&State::default(), "shop")
            };
            let counts = StoredCounts {
                capped_logins,
                ..StoredCounts::default()
            };
            let [finding] = &report.findings(counts, &[], suggested)[..] else {
                panic!("expected one finding")
            };
            format!("{} {}", finding.name, finding.remedy.concat())
        };
        assert!(render_finding(0, 0, 0, &[]).starts_with("users_not_seen Run this command again"));
        assert_eq!(render_finding(2, 1, 0, &[]), "users_seen ");
        let suggestion = render_finding(2, 0, 0, &["name if ok".to_owned()]);
        assert!(suggestion.ends_with("`curfew applications fields shop --user 'name if ok'`."));
        assert!(
            render_finding(2, 1, 1, &[])
                .starts_with("stored_sessions_doubtful the policy has capped")
        );
    }
}
