//! Checks that sessions and values expire exactly when their TTL elapses. These rules compare
//! cluster times, so they need no tolerance for clock skew.

use crate::history::{Call, CallNumber, History, Request, Response, Verdict};
use crate::probes::TtlRead;
use crate::report::{Report, Violation};
use crate::rules::*;
use std::ops::RangeInclusive;

pub(crate) fn check_sessions(history: &History, report: &mut Report) {
    for (number, cluster_ms) in &history.probes.verdict_times_ms {
        let read = &history.calls[*number];
        if let Request::Read { session, .. } = read.request
            && let Response::Verdict(verdict, Some(record)) = read.response
            && let Request::Start(params) = history.calls[session].request
            && let Some(ttl_ms) = params.ttl_ms
            && let policy_deadline = history.probes.default_deadlines_ms.get(number).copied()
            && let Some(deadline_ms) = policy_deadline.unwrap_or(Some(record.started_at + ttl_ms))
        {
            let is_expired = *cluster_ms >= deadline_ms;
            let calls = [&history.calls[session], read];
            match verdict {
                Verdict::Active => report.require(!is_expired, EXPIRED_LATE, &calls),
                Verdict::Expired => report.require(is_expired, EXPIRED_EARLY, &calls),
                _ => {}
            }
        }
    }
}

pub(crate) fn check_values(history: &History, report: &mut Report) {
    let is_conversion = |call: &&Call| call.request == Request::Other("MoveKeys");
    let conversions: Vec<_> = history.calls.iter().filter(is_conversion).collect();
    for read in &history.probes.ttl_reads {
        let Some(write) = read
            .value
            .or_else(|| last_write(history, read, &conversions))
        else {
            continue;
        };
        let Some(expiry_ms) = expiry_bounds_ms(history, write) else {
            continue;
        };
        let rule = match read.value {
            Some(_) if read.cluster_ms >= *expiry_ms.end() => VALUE_EXPIRED_LATE,
            None if read.cluster_ms < *expiry_ms.start() => VALUE_EXPIRED_EARLY,
            _ => continue,
        };
        let evidence = vec![
            history.calls[write].to_string(),
            format!("its value expires at a cluster time in {expiry_ms:?}"),
            format!("{read:?}"),
        ];
        report.violations.push(Violation { rule, evidence });
    }
}

/// Returns the last write or conversion before a read, or `None` if an unknown outcome makes that
/// ambiguous. A conversion can turn a value into an anonymous session, which may be evicted at any
/// time.
fn last_write(history: &History, read: &TtlRead, conversions: &[&Call]) -> Option<CallNumber> {
    let candidates = (history.probes.ttl_writes.iter())
        .filter(|(_, write)| write.key == read.key)
        .map(|(number, _)| &history.calls[*number])
        .chain(conversions.iter().copied())
        .filter(|call| call.may_be_applied() && call.index() <= Some(read.index));
    let last = candidates.max_by_key(|call| call.index().unwrap_or(u64::MAX))?;
    last.index().map(|_| last.number)
}

/// Returns bounds on a value's expiry time, or `None` if the call is not an acknowledged write with
/// a TTL. Log timestamps never decrease, so an unrecorded one lies between its recorded neighbors.
fn expiry_bounds_ms(history: &History, write: CallNumber) -> Option<RangeInclusive<u64>> {
    let probes = &history.probes;
    let index = history.calls[write].index()?;
    let ttl_ms = probes.ttl_writes.get(&write)?.ttl_ms;
    let (_, earliest_ms) = probes.timestamps_ms.range(..=index).next_back()?;
    let (_, latest_ms) = probes.timestamps_ms.range(index..).next()?;
    Some(earliest_ms + ttl_ms..=latest_ms + ttl_ms)
}
