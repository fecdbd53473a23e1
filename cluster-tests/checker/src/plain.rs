//! A counter counts each call once, and a lock has one holder (G1, G7).

use super::{Violation, require};
use crate::history::{Call, History, Request, Response};

pub(super) fn check(history: &History) -> Result<(), Violation> {
    check_counter(history)?;
    check_lock(history)
}

fn check_counter(history: &History) -> Result<(), Violation> {
    let counted = acknowledged(history, Request::Count);
    for pair in counted.windows(2) {
        let rule = "G1: a counter has lost an acknowledged count";
        require(pair[0].1 < pair[1].1, rule, &[pair[0].0, pair[1].0])?;
    }
    let possible: Vec<_> = may_be_done(history, Request::Count).collect();
    for (call, count) in counted {
        let before = possible.partition_point(|it| it.began < call.ended);
        let rule = "G7: a counter has counted a call twice, or one that was refused";
        require(count <= before as u64, rule, &[call])?;
    }
    Ok(())
}

fn check_lock(history: &History) -> Result<(), Violation> {
    let mut holders = acknowledged(history, Request::Lock);
    holders.retain(|(_, is_taken)| *is_taken == 1);
    let unlocks: Vec<_> = may_be_done(history, Request::Unlock).collect();
    for pair in holders.windows(2) {
        let (first, second) = (pair[0].0, pair[1].0);
        let is_between = |unlock: &&Call| match unlock.index() {
            None => unlock.began < second.ended,
            index => first.index() < index && index < second.index(),
        };
        let rule = "G1: a lock has two holders";
        require(unlocks.iter().any(is_between), rule, &[first, second])?;
    }
    Ok(())
}

fn may_be_done(history: &History, request: Request) -> impl Iterator<Item = &Call> {
    (history.calls.iter()).filter(move |it| it.request == request && it.may_be_done())
}

/// The calls with their counts, in the order of the log.
fn acknowledged(history: &History, request: Request) -> Vec<(&Call, u64)> {
    let done = may_be_done(history, request).filter_map(|call| match call.response {
        Response::Done { count, .. } => Some((call, count)),
        _ => None,
    });
    let mut done: Vec<_> = done.collect();
    done.sort_by_key(|(call, _)| call.index());
    done
}
