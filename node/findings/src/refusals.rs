//! Findings about Redis commands that Curfew rejected.

use super::application::quarantine_flag;
use super::check::{Check, Finding};
use super::words::count;
use curfew_consensus::raft::MemberStatus;
use curfew_model::domain::{RefusalKind, RefusedCommands};
use std::collections::{BTreeMap, BTreeSet};

pub fn rejected(members: &[MemberStatus]) -> impl Iterator<Item = &RefusedCommands> {
    let healths = members.iter().filter_map(|member| member.health.as_ref());
    healths.flat_map(|health| &health.refused)
}

/// Returns one finding per application and rejection kind.
pub(super) fn refusals(members: &[MemberStatus], is_shown: impl Fn(&str) -> bool) -> Vec<Finding> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for refused in rejected(members).filter(|refused| is_shown(&refused.application)) {
        groups
            .entry((&refused.application, refused.kind))
            .or_default()
            .push(refused);
    }
    groups.values().filter_map(|group| finding(group)).collect()
}

fn finding(group: &[&RefusedCommands]) -> Option<Finding> {
    let last = group.iter().max_by_key(|refused| refused.last_at)?;
    let sum = group
        .iter()
        .map(|refused| refused.count)
        .fold(0, u64::saturating_add);
    let name = &last.application;
    let (why, remedy) = match last.kind {
        RefusalKind::Command => (
            "that Curfew does not support for the given keys",
            format!("For counters, declare non-session keys with `curfew applications fields {name} --plain PATTERN`. Use a separate Redis server for lists, sets, and channels."),
        ),
        RefusalKind::Script => (
            "with an unsupported script",
            "Use a separate Redis server for the library that sends the script, or disable that feature. Redisson, including its Tomcat session manager, is unsupported: use Spring Session with Lettuce instead.".to_owned(),
        ),
        RefusalKind::Size => (
            "that exceeded the size limit",
            "Raise the limit with `curfew policy set session_data_max_bytes=N`, or store less data in each session.".to_owned(),
        ),
        RefusalKind::Quota => ("because a limit was reached", "Raise the limit mentioned in the error, or free up space if the disk is full.".to_owned()),
        RefusalKind::OldKey => (
            "that saved a login under the key of an ended session",
            format!("Check that a revoked user can log in again in the same browser and gets a new session ID. If so, these were late saves, and this finding clears within a day. Otherwise, users are locked out or can't be revoked: run `curfew applications fields {name} --new-key-at-login=false {}`.", quarantine_flag()),
        ),
        RefusalKind::Copy => {
            let title = format!("`{name}` restored an ended session from its database at {}", last.last_at);
            return Some(copied_sessions(name, title));
        }
        // The provider checks report these.
        RefusalKind::Logout | RefusalKind::Signal => return None,
        RefusalKind::Right => (
            "that the API key does not permit",
            "Configure the application with the API key from `curfew applications add` and with a key prefix that no other application uses.".to_owned(),
        ),
    };
    let commands = count(usize::try_from(sum).unwrap_or(usize::MAX), "Redis command");
    let title = format!("`{name}`: Curfew rejected {commands} {why}");
    let mut effect = format!(
        "Pages may fail to load, or sessions may not be saved. The most recent error was at {}: {}.",
        last.last_at, last.last_error
    );
    let errors = group.iter().map(|refused| &*refused.last_error);
    let others = errors.filter(|error| last.kind.is_unsupported() && *error != last.last_error);
    for error in others.collect::<BTreeSet<_>>() {
        effect.extend([" Also: ", error, "."]);
    }
    let finding = Check::ApplicationRefused.found(title, effect);
    Some(finding.in_short("Redis commands are rejected").step(remedy))
}

pub fn copied_sessions(application: &str, title: String) -> Finding {
    Check::SessionsCopied
        .found(title, "With the `cached_db` engine, Django serves a revoked session from its database, so the user stays logged in.")
        .in_short("Sessions outlive revocations")
        .step("Set `SESSION_ENGINE = \"django.contrib.sessions.backends.cache\"` on each instance. All users must then log in again.")
        .step(format!("Run `curfew session revoke --application {application}`. This finding clears within a day."))
}
