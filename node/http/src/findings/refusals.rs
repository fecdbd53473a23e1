//! Findings about the Redis commands that applications were refused.

use super::check::{Check, Finding};
use super::words::count;
use curfew_consensus::raft::MemberStatus;
use curfew_model::domain::{RefusalKind, RefusedCommands};
use std::collections::BTreeMap;

/// One finding for each application and kind, over all members that answer.
pub(super) fn refusals(members: &[MemberStatus], is_shown: impl Fn(&str) -> bool) -> Vec<Finding> {
    let all = members.iter().filter_map(|it| it.health.as_ref());
    let mut merged = BTreeMap::<_, (u64, &RefusedCommands)>::new();
    for refused in all
        .flat_map(|it| &it.refused)
        .filter(|it| is_shown(&it.application))
    {
        let key = (&refused.application, refused.kind);
        let (sum, last) = merged.entry(key).or_insert((0, refused));
        *sum = sum.saturating_add(refused.count);
        if refused.last_at > last.last_at {
            *last = refused;
        }
    }
    merged
        .into_values()
        .filter_map(|(sum, last)| finding(sum, last))
        .collect()
}

fn finding(sum: u64, last: &RefusedCommands) -> Option<Finding> {
    let name = &last.application;
    let (why, remedy) = match last.kind {
        RefusalKind::Command => (
            "that Curfew does not have for their keys",
            format!("For a counter, name its keys: `curfew applications fields {name} --plain PATTERN`. Give lists, sets and channels a Redis of their own."),
        ),
        RefusalKind::Script => (
            "with a script that Curfew does not know",
            "Give the library that sends it a Redis of its own, or switch that feature off.".to_owned(),
        ),
        RefusalKind::Size => (
            "because of their size",
            "Raise the limit: `curfew policy set session_data_max_bytes=N`. Or store less in a session.".to_owned(),
        ),
        RefusalKind::Quota => ("because a limit is reached", "Raise the limit that the error names.".to_owned()),
        RefusalKind::OldKey => (
            "with a login under the key of an ended one",
            format!("If the application keeps its session id at a login, these users cannot log in, or stay in without a session that a revocation could end. Give each login a new id, or run `curfew applications fields {name} --new-key-at-login=false`."),
        ),
        RefusalKind::Copy => {
            let title = format!("`{name}` restored an ended session from its database at {}", last.last_at);
            return Some(copied_sessions(name, title));
        }
        // The findings about providers have these.
        RefusalKind::Logout | RefusalKind::Signal => return None,
        RefusalKind::Right => (
            "that its API key may not send",
            "Give it the key of `curfew applications add`, and a prefix for its keys that no other application has.".to_owned(),
        ),
    };
    let commands = count(usize::try_from(sum).unwrap_or(usize::MAX), "Redis command");
    let title = format!("`{name}` was refused {commands} {why}");
    let effect = format!(
        "Pages may fail, or sessions may not be saved. The last one got this at {}: {}.",
        last.last_at, last.last_error
    );
    let finding = Check::ApplicationRefused.found(title, effect);
    Some(finding.in_short("An application is refused").step(remedy))
}

pub(crate) fn copied_sessions(application: &str, title: String) -> Finding {
    Check::SessionsCopied
        .found(title, "With the engine `cached_db`, Django serves a revoked session from its database. The user stays logged in.")
        .in_short("Sessions outlive revocations")
        .step("Set `SESSION_ENGINE = \"django.contrib.sessions.backends.cache\"` on each instance. All users must then log in again.")
        .step(format!("Run `curfew session revoke --application {application}`. This finding ends within a day."))
}
