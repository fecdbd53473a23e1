//! Checks that each increment is applied exactly once and that a lock has at most one holder (G1,
//! G7).

use crate::history::{Call, History, Request, Response};
use crate::report::Report;
use crate::rules::*;

pub(crate) fn check_counter(history: &History, report: &mut Report) {
    let increments = acknowledged_calls(history, Request::Increment);
    for pair in increments.windows(2) {
        report.require(
            pair[0].1 < pair[1].1,
            INCREMENT_LOST,
            &[pair[0].0, pair[1].0],
        );
    }
    let attempts: Vec<_> = possibly_applied_calls(history, Request::Increment).collect();
    for (call, count) in increments {
        let count_max = attempts.partition_point(|attempt| attempt.started_at < call.ended_at);
        report.require(count <= count_max as u64, INCREMENT_DUPLICATED, &[call]);
    }
}

pub(crate) fn check_lock(history: &History, report: &mut Report) {
    let mut holders = acknowledged_calls(history, Request::Lock);
    holders.retain(|(_, count)| *count == 1);
    let unlocks: Vec<_> = possibly_applied_calls(history, Request::Unlock).collect();
    for pair in holders.windows(2) {
        let first = pair[0].0;
        let second = pair[1].0;
        let is_between = |unlock: &&Call| match unlock.index() {
            None => unlock.started_at < second.ended_at,
            index => first.index() < index && index < second.index(),
        };
        report.require(
            unlocks.iter().any(is_between),
            LOCK_SHARED,
            &[first, second],
        );
    }
}

fn possibly_applied_calls(history: &History, request: Request) -> impl Iterator<Item = &Call> {
    (history.calls.iter()).filter(move |call| call.request == request && call.may_be_applied())
}

/// Returns the acknowledged calls and their counts, in log order.
fn acknowledged_calls(history: &History, request: Request) -> Vec<(&Call, u64)> {
    let calls = possibly_applied_calls(history, request).filter_map(|call| match call.response {
        Response::Applied { count, .. } => Some((call, count)),
        _ => None,
    });
    let mut calls: Vec<_> = calls.collect();
    calls.sort_by_key(|(call, _)| call.index());
    calls
}
