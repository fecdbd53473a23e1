//! Checks that a strict read of a stored session returns the last value saved (G1, G2, G7). Each
//! save has a unique value, so a read identifies the save that it observed.

use crate::history::{Call, CallNumber, History, Request, Response, RevokeScope, StoredKey, Time};
use crate::report::Report;
use crate::rules;
use std::collections::BTreeMap;

type Load<'a> = (&'a Call, Option<CallNumber>);

pub(crate) fn check(history: &History, report: &mut Report) {
    let mut loads_by_key: BTreeMap<StoredKey, Vec<Load>> = BTreeMap::new();
    for call in &history.calls {
        if let (Request::Load(key), Response::Value(value)) = (call.request, call.response) {
            loads_by_key.entry(key).or_default().push((call, value));
        }
    }
    let all_writes: Vec<_> = history
        .calls
        .iter()
        .filter(|call| call.request.is_write())
        .collect();
    for (key, loads) in loads_by_key {
        let mut writes = all_writes.clone();
        writes.retain(|write| may_save(write, key) || may_remove(write, key));
        let apply_times = apply_time_bounds(&writes, &loads);
        for (load, value) in loads {
            let prior_writes = writes.iter().copied().filter(|write| {
                apply_times
                    .get(&write.number)
                    .is_some_and(|time| *time < load.started_at)
            });
            match value.map(|save| history.calls.get(save)) {
                Some(Some(save)) if may_save(save, key) && save.started_at <= load.ended_at => {
                    check_not_overwritten(
                        save,
                        load,
                        prior_writes,
                        apply_times[&save.number],
                        report,
                    );
                }
                Some(save) => {
                    let calls: Vec<_> = save.into_iter().chain([load]).collect();
                    report.require(false, rules::VALUE_WITHOUT_SAVE, &calls);
                }
                None if history.allows_eviction => {}
                None => check_absent(key, load, &writes, report),
            }
        }
    }
}

/// Returns the time by which each write is known to have taken effect, because it was acknowledged
/// or observed by a read.
fn apply_time_bounds(writes: &[&Call], loads: &[Load]) -> BTreeMap<CallNumber, Time> {
    let overwrites = writes.iter().filter(|write| is_definite_overwrite(write));
    let mut times: BTreeMap<_, _> = overwrites
        .map(|write| (write.number, write.ended_at))
        .collect();
    for (load, value) in loads {
        if let Some(save) = value {
            let time = times.entry(*save).or_insert(load.ended_at);
            *time = load.ended_at.min(*time);
        }
    }
    times
}

/// Checks that none of the writes applied before the load is newer than `save`, in log order or
/// real time.
fn check_not_overwritten<'a>(
    save: &Call,
    load: &Call,
    mut prior_writes: impl Iterator<Item = &'a Call>,
    save_time: Time,
    report: &mut Report,
) {
    let is_newer = |write: &&Call| {
        write.started_at > save_time || save.index().is_some() && write.index() > save.index()
    };
    if let Some(newer) = prior_writes.find(is_newer) {
        report.require(false, rules::VALUE_STALE, &[save, newer, load]);
    }
}

/// Checks a read that found no value. If the last acknowledged write was a save, a later write must
/// account for the removal.
fn check_absent(key: StoredKey, load: &Call, writes: &[&Call], report: &mut Report) {
    let acknowledged = writes
        .iter()
        .filter(|write| is_definite_overwrite(write) && write.ended_at < load.started_at);
    let last = acknowledged.max_by_key(|write| write.index());
    if let Some(save) = last.filter(|write| matches!(write.request, Request::Save(_))) {
        let has_cause = writes.iter().any(|write| {
            let may_follow = write.index().is_none() || write.index() > save.index();
            may_remove(write, key) && write.started_at <= load.ended_at && may_follow
        });
        report.require(has_cause, rules::VALUE_LOST, &[save, load]);
    }
}

/// Returns whether `call` may have stored a value under `key`. A count of 0 means that it was
/// dropped as a late save.
fn may_save(call: &Call, key: StoredKey) -> bool {
    let is_dropped = matches!(call.response, Response::Applied { count: 0, .. });
    matches!(call.request, Request::Save(to) | Request::Move(_, to) if to == key)
        && call.may_be_applied()
        && !is_dropped
}

pub(crate) fn may_remove(call: &Call, key: StoredKey) -> bool {
    let is_target = match call.request {
        Request::Remove(from) | Request::Move(from, _) => from == key,
        Request::Revoke(RevokeScope::User(user, except)) => {
            user == key.user && (except.is_none() || except != key.session)
        }
        Request::Revoke(RevokeScope::Before(_)) => true,
        _ => false,
    };
    is_target && call.may_be_applied()
}

/// Returns whether a write definitely replaced or removed the value. A transaction does not report
/// whether its save was dropped, and a cutoff may not cover the session.
fn is_definite_overwrite(write: &Call) -> bool {
    let is_unconditional = matches!(
        write.request,
        Request::Save(_) | Request::Remove(_) | Request::Revoke(RevokeScope::User(..))
    );
    is_unconditional && write.is_acknowledged()
}
