//! Findings about Redis commands that Curfew rejected.

use super::check::{Check, Finding};
use super::formatting::pluralize;
use curfew_consensus::raft::MemberStatus;
use curfew_model::domain::{RejectedCommands, RejectionKind};
use std::collections::{BTreeMap, BTreeSet};

pub fn recent_rejections(members: &[MemberStatus]) -> impl Iterator<Item = &RejectedCommands> {
    let reports = members.iter().filter_map(|member| member.health.as_ref());
    reports.flat_map(|health| &health.rejected_commands)
}

/// Returns one finding per application and rejection kind.
pub(super) fn check_rejections(
    members: &[MemberStatus],
    is_shown: impl Fn(&str) -> bool,
) -> Vec<Finding> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for rejection in recent_rejections(members).filter(|rejection| is_shown(&rejection.application))
    {
        groups
            .entry((&rejection.application, rejection.kind))
            .or_default()
            .push(rejection);
    }
    groups
        .values()
        .filter_map(|group| build_finding(group))
        .collect()
}

fn build_finding(group: &[&RejectedCommands]) -> Option<Finding> {
    let last = group.iter().max_by_key(|rejection| rejection.last_at)?;
    let sum = group
        .iter()
        .map(|rejection| rejection.count)
        .fold(0, u64::saturating_add);
    let name = &last.application;
    let (reason, remedy) = match last.kind {
        RejectionKind::Command => (
            "that Curfew does not support for the given keys",
            format!("For counters, declare non-session keys with `curfew applications fields {name} --plain PATTERN`. Use a separate Redis server for lists, sets, and channels."),
        ),
        RejectionKind::Script => (
            "with an unsupported script",
            "Use a separate Redis server for the library that sends the script, or disable that feature. Redisson, including its Tomcat session manager, is unsupported: use Spring Session with Lettuce instead.".to_owned(),
        ),
        RejectionKind::Size => (
            "that exceeded the size limit",
            "Raise the limit with `curfew policy set session_data_max_bytes=N`, or store less data in each session. The limit on decompressed data is fixed.".to_owned(),
        ),
        RejectionKind::Quota => ("because a limit was reached", "Raise the limit mentioned in the error, or free up space if the disk is full.".to_owned()),
        RejectionKind::OldKey => (
            "that saved a login under the key of an ended session",
            format!("Check that a revoked user can log in again in the same browser and gets a new session ID. If so, these were late saves, and this finding clears within a day. Otherwise, users are locked out or can't be revoked: run `curfew applications fields {name} --new-key-at-login=false`."),
        ),
        RejectionKind::Lock => return Some(abandoned_lock_finding(last)),
        // Other checks report these, and `Copy` no longer needs a fix.
        RejectionKind::Copy | RejectionKind::Logout | RejectionKind::Signal | RejectionKind::Password => return None,
        RejectionKind::Permission => (
            "that the API key does not permit",
            "Configure the application with the API key from `curfew applications add` and with a key prefix that no other application uses.".to_owned(),
        ),
    };
    let commands = pluralize(usize::try_from(sum).unwrap_or(usize::MAX), "Redis command");
    let title = format!("`{name}`: Curfew rejected {commands} {reason}");
    let mut effect = format!(
        "Pages may fail to load, or sessions may not be saved. The most recent error was at {}: {}.",
        last.last_at, last.last_error
    );
    let errors = group.iter().map(|rejection| &*rejection.last_error);
    let others = errors.filter(|error| last.kind.is_unsupported() && *error != last.last_error);
    for error in others.collect::<BTreeSet<_>>() {
        effect.extend([" Also: ", error, "."]);
    }
    let finding = Check::ApplicationRefused.finding(title, effect);
    Some(
        finding
            .with_summary("Redis commands are rejected")
            .step(remedy),
    )
}

/// Reports clients without a password. Anyone who can reach the listener can cause this finding, so
/// it is not part of the cluster's health.
pub(super) fn check_missing_passwords(
    members: &[MemberStatus],
    has_details: bool,
) -> Option<Finding> {
    let last = recent_rejections(members)
        .filter(|rejection| rejection.kind == RejectionKind::Password)
        .max_by_key(|rejection| rejection.last_at)?;
    let command = if has_details {
        &last.last_error
    } else {
        "a command"
    };
    let title = format!(
        "A Redis client without a password sent {command} at {}",
        last.last_at
    );
    let effect = "Curfew can't tell which application it belongs to. That application may fail, or keep its sessions where Curfew cannot revoke them.";
    let fix = "Set the application's API key as the password of each of its Redis connections. This finding clears a day after the last such command.";
    Some(Check::ApplicationRefused.finding(title, effect).step(fix))
}

fn abandoned_lock_finding(last: &RejectedCommands) -> Finding {
    let title = format!(
        "`{}` left a session locked at {}",
        last.application, last.last_at
    );
    Check::ApplicationRefused
        .finding(title, "The session ended during a request, which exited without releasing its lock, and Curfew couldn't release it either. That browser can't load a page until the lock expires, which takes five minutes in CodeIgniter.")
        .with_summary("Session locks are not released")
        .step("Check that the application's API key has the `sessions:revoke` scope. This finding clears within a day.")
}
