//! Checks that each increment is applied exactly once and that a lock has at most one holder (G1,
//! G7).

use crate::history::{Call, History, Request, Response};
use crate::report::Report;
use crate::rules::*;

pub(crate) fn check_counter(history: &History, report: &mut Report) {
    let counted = acknowledged(history, Request::Count);
    for pair in counted.windows(2) {
        report.require(
            pair[0].1 < pair[1].1,
            INCREMENT_LOST,
            &[pair[0].0, pair[1].0],
        );
    }
    let possible: Vec<_> = may_be_applied(history, Request::Count).collect();
    for (call, count) in counted {
        let before = possible.partition_point(|it| it.began < call.ended);
        report.require(count <= before as u64, INCREMENT_DUPLICATED, &[call]);
    }
}

pub(crate) fn check_lock(history: &History, report: &mut Report) {
    let mut holders = acknowledged(history, Request::Lock);
    holders.retain(|(_, is_taken)| *is_taken == 1);
    let unlocks: Vec<_> = may_be_applied(history, Request::Unlock).collect();
    for pair in holders.windows(2) {
        let (first, second) = (pair[0].0, pair[1].0);
        let is_between = |unlock: &&Call| match unlock.index() {
            None => unlock.began < second.ended,
            index => first.index() < index && index < second.index(),
        };
        report.require(
            unlocks.iter().any(is_between),
            LOCK_SHARED,
            &[first, second],
        );
    }
}

fn may_be_applied(history: &History, request: Request) -> impl Iterator<Item = &Call> {
    (history.calls.iter()).filter(move |it| it.request == request && it.may_be_applied())
}

/// Returns the acknowledged calls and their counts, in log order.
fn acknowledged(history: &History, request: Request) -> Vec<(&Call, u64)> {
    let done = may_be_applied(history, request).filter_map(|call| match call.response {
        Response::Done { count, .. } => Some((call, count)),
        _ => None,
    });
    let mut done: Vec<_> = done.collect();
    done.sort_by_key(|(call, _)| call.index());
    done
}
