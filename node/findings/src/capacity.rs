//! Findings about the capacity limits.

use super::check::{Check, Finding, Level};
use curfew_state::{CAPACITY_WARNING_PERCENT, Capacity, Resource};

/// Writes have different sizes, so a limit in bytes is never used up exactly.
const FULL_PERCENT: u64 = 99;

/// Reports a limit that is nearly or completely used. `remaining_logins` is set only near
/// `sessions_max`, and `is_shown` says whether the caller may see an application's name.
pub(super) fn check_capacity(
    capacity: &Capacity,
    remaining_logins: Option<u64>,
    is_shown: impl Fn(&str) -> bool,
) -> Option<Finding> {
    let Capacity {
        resource,
        used,
        max,
        ..
    } = *capacity;
    let percent = capacity.percent();
    let check = match (resource, remaining_logins) {
        (Resource::Sessions, Some(0)) => Check::SessionsFull,
        (Resource::Sessions, Some(_)) => Check::SessionsAlmostFull,
        _ if percent >= CAPACITY_WARNING_PERCENT => Check::CapacityLow,
        _ => return None,
    };
    let (unit, rejected, remedy) = describe(resource);
    let limit = resource.limit_name();
    let mut effect = format!(
        "At the limit, {rejected} fail. If several applications share the cluster, the largest one is stopped earlier."
    );
    let mut is_full = check == Check::CapacityLow && percent >= FULL_PERCENT;
    if let Some(largest) = &capacity.largest_consumer {
        let name = if is_shown(&largest.application) {
            format!("`{}`", largest.application)
        } else {
            "another application".to_owned()
        };
        effect += &format!(
            " The largest consumer is {name}, with {} {unit}.",
            largest.used
        );
        if largest.has_reached_share {
            is_full |= is_shown(&largest.application);
            effect += " It has reached its share, so its writes are being rejected to keep room for other applications.";
        }
    }
    let title = format!("The cluster has used {percent}% of {limit} ({used} of {max} {unit})");
    let mut finding = check.finding(title, effect).step(remedy);
    if is_full {
        finding.level = Level::Failure;
    }
    Some(finding.with_summary(match resource {
        Resource::Sessions => "Too many sessions",
        Resource::Memory => "Low memory",
        _ => "Low capacity",
    }))
}

/// Returns the unit, the operations that fail at the limit, and the remedy.
fn describe(resource: Resource) -> (&'static str, &'static str, &'static str) {
    match resource {
        Resource::Sessions => (
            "sessions",
            "new logins and moves to a new session key",
            "Raise the limit with `curfew policy set sessions_max=N`. An ended session counts toward \
             the limit for one more minute, or for an hour if it was stored through the \
             Redis-compatible endpoint. Revoking a whole application doesn't free capacity right away.",
        ),
        Resource::SessionBytes => (
            "bytes",
            "new logins and moves to a new session key",
            "Store smaller attributes and claims, or run `curfew policy set sessions_max=N`, which \
             allows 1 KiB per session.",
        ),
        Resource::DataBytes => (
            "bytes",
            "logins and saves that add data",
            "Raise the limit with `curfew policy set data_total_max_bytes=N`, or make the \
             application store less data or use shorter lifetimes.",
        ),
        Resource::IdempotencyRecords => (
            "records",
            "logins and updates with an `Idempotency-Key`",
            "Reduce the application's write rate, or run `curfew policy set sessions_max=N`, which \
             allows N writes per 10 minutes.",
        ),
        Resource::Revocations => (
            "records",
            "logouts",
            "Pause any job that revokes sessions one at a time, and use `curfew session revoke \
             --application NAME` instead. Each record expires shortly after the JWT lifetime.",
        ),
        Resource::Memory => (
            "bytes",
            "new logins and writes that add data",
            "Add memory to every voter, because the smallest one sets the limit. Otherwise, store \
             less data, use shorter lifetimes, or lower `audit_entries_max`.",
        ),
    }
}
