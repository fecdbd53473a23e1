//! Rules for the session states that nodes and verifiers report.

use crate::history::{Call, History, JwtInfo, Request, Response, RevokeScope, Verdict};
use crate::lifecycle::{CommitProof, Lifecycle, Lifecycles, earliest};
use crate::report::Report;
use crate::rules::*;
use std::collections::BTreeMap;

/// The maximum difference between cluster time and true time. A node follows clock jumps of up to 5
/// s, and can inherit another node's jump through the log.
pub const CLOCK_ERROR_MS: u64 = 11_000;
/// A node keeps the record of an ended session for at least this long, in true time.
const RECORD_RETENTION_MS: u64 = 60_000 - CLOCK_ERROR_MS;
/// A node keeps a finished operation for at least this long, in true time.
const OPERATION_RETENTION_MS: u64 = 300_000 - 2 * CLOCK_ERROR_MS;

pub(crate) fn check(history: &History, report: &mut Report) {
    let lifecycles = Lifecycles::new(history);
    check_retries(history, &lifecycles, report);
    check_starts(history, &lifecycles, report);
    for session in lifecycles.sessions.values() {
        for read in session.calls_with_verdict(Verdict::Active) {
            check_accepted_read(history, &lifecycles, session, read, report);
        }
        check_overlap(history, &lifecycles, session, report);
        check_selection(history, session, report);
        check_linearization_point(session, report);
        for (verdict, call) in &session.verdicts {
            check_rejection(history, &lifecycles, session, (*verdict, call), report);
        }
        check_rejection_is_final(history, session, report);
    }
}

/// Checks that calls with the same idempotency key start at most one session.
fn check_retries(history: &History, lifecycles: &Lifecycles, report: &mut Report) {
    let mut first_by_key = BTreeMap::new();
    for session in lifecycles.sessions.values() {
        let number = match session.start.response {
            Response::Replayed(number) => Some(number),
            _ => session.creation_proof.map(|_| session.start.number),
        };
        if let Some((key, number)) = session.params.first_attempt.zip(number) {
            let first = &history.calls[*first_by_key.entry(key).or_insert(number)];
            let is_unique = first.number == number && first.may_be_applied();
            report.require(is_unique, RETRY_DUPLICATED, &[first, session.start]);
        }
    }
}

/// Checks that every observed session comes from a start request that may have been applied. Each
/// request that returned no session ID can account for one unidentified session.
fn check_starts(history: &History, lifecycles: &Lifecycles, report: &mut Report) {
    let mut unidentified: BTreeMap<_, Vec<&Call>> = BTreeMap::new();
    for session in lifecycles.sessions.values() {
        let start = session.start;
        if let Some(read) = session.creation_proof {
            report.require(
                start.may_be_applied(),
                SESSION_WITHOUT_START,
                &[start, read],
            );
        }
        if session.params.is_unidentified && start.may_be_applied() {
            unidentified
                .entry(session.params.user)
                .or_default()
                .push(start);
        }
    }
    for list in &history.calls {
        if let (Request::List(user), Response::Unidentified(count)) = (list.request, list.response)
        {
            let starts = unidentified.get(&Some(user)).into_iter().flatten();
            let count_max = starts
                .filter(|start| start.started_at < list.ended_at)
                .count();
            report.require(count <= count_max, SESSION_WITHOUT_START, &[list]);
        }
    }
}

/// Checks that no operation on a login's tag lies between the start of its request and the login.
fn check_overlap(
    history: &History,
    lifecycles: &Lifecycles,
    session: &Lifecycle,
    report: &mut Report,
) {
    let (start, params) = (session.start, session.params);
    let (Some(tag), Some(follows), Some(index)) = (params.tag, params.follows, start.index())
    else {
        return;
    };
    for operation in lifecycles.tag_revocations(tag) {
        let is_between = (operation.index()).is_some_and(|at| follows < at && at < index);
        let retained_until_ms = operation.started_at.ms() + OPERATION_RETENTION_MS;
        let may_be_pruned = start.ended_at.ms() + history.frozen_ms > retained_until_ms;
        let is_allowed = !is_between || may_be_pruned;
        report.require(is_allowed, OPERATION_OVERTAKEN, &[operation, start]);
    }
}

/// Checks that each operation that left its mark on the session selected it.
fn check_selection(history: &History, session: &Lifecycle, report: &mut Report) {
    for (_, read) in &session.verdicts {
        let Response::Verdict(_, Some(record)) = read.response else {
            continue;
        };
        for (mark, selecting) in [
            (record.ended_by, &session.end_causes),
            (record.change, &session.changes),
        ] {
            if let Some(call) = mark.map(|number| &history.calls[number])
                && matches!(call.request, Request::ChangeTag(_) | Request::Revoke(_))
            {
                report.require(
                    selecting.contains(&call),
                    OPERATION_TOO_WIDE,
                    &[session.start, call, read],
                );
            }
        }
    }
}

/// Checks that a read that accepted a session did not miss a revocation, key withdrawal, or update.
fn check_accepted_read(
    history: &History,
    lifecycles: &Lifecycles,
    session: &Lifecycle,
    read: &Call,
    report: &mut Report,
) {
    let mut missed_write = session.end_proof;
    let mut version = u64::MAX;
    if let Request::Verify(jwt) = read.request {
        version = jwt.version;
        withdrawals(lifecycles, jwt)
            .for_each(|withdrawal| missed_write.merge(lifecycles.proof(withdrawal)));
    } else if let Response::Verdict(_, Some(record)) = read.response {
        version = record.version;
        if let Some(change) = record.change.map(|change| &history.calls[change]) {
            let is_possible = session.changes.contains(&change);
            report.require(is_possible, CLAIMS_WITHOUT_CHANGE, &[change, read]);
        }
    }
    for change in &session.changes {
        if matches!(change.response, Response::Applied { session: Some(record), .. } if record.version > version)
        {
            missed_write.merge(lifecycles.proof(change));
        }
    }
    check_staleness(history, missed_write, read, report);
}

/// Checks that a read missed a write only within its staleness bound, and not after the write was
/// confirmed everywhere.
fn check_staleness(history: &History, missed_write: CommitProof, read: &Call, report: &mut Report) {
    if let Some(committed) = missed_write.committed {
        let (is_allowed, rule) = if read.is_strict_read() {
            (read.started_at <= committed.ended_at, STRICT_READ_STALE)
        } else {
            let bound_us = committed.ended_at.us + history.max_staleness_us;
            (read.started_at.us <= bound_us, STALENESS_EXCEEDED)
        };
        report.require(is_allowed, rule, &[committed, read]);
    }
    if let Some(confirmed) = missed_write.confirmed {
        let is_allowed = read.started_at <= confirmed.ended_at;
        report.require(is_allowed, ACCEPTED_AFTER_CONFIRMATION, &[confirmed, read]);
    }
}

/// Checks that a revocation could have taken effect between the last strict read that accepted the
/// session and the first that rejected it. Other rules cover missing revocations and out-of-order
/// reads.
fn check_linearization_point(session: &Lifecycle, report: &mut Report) {
    let reads = session
        .calls_with_verdict(Verdict::Active)
        .filter(|call| call.is_strict_read());
    let rejections = session
        .rejections
        .iter()
        .copied()
        .filter(|call| call.is_strict_read());
    if let Some(read) = reads.max_by_key(|call| call.started_at)
        && let Some(rejection) = earliest(rejections)
        && matches!(rejection.response, Response::Verdict(Verdict::Revoked, _))
        && read.started_at <= rejection.ended_at
        && !session.end_causes.is_empty()
    {
        let overlaps = |cause: &&Call| {
            cause.started_at <= rejection.ended_at && read.started_at <= cause.ended_at
        };
        let has_point = session.end_causes.iter().any(overlaps);
        report.require(has_point, NO_LINEARIZATION_POINT, &[read, rejection]);
    }
}

/// Checks that a rejection is explained by something that started before the read returned.
fn check_rejection(
    history: &History,
    lifecycles: &Lifecycles,
    session: &Lifecycle,
    (verdict, call): (Verdict, &Call),
    report: &mut Report,
) {
    let has_started = |cause: &Call| cause.started_at <= call.ended_at;
    let any_has_started = |causes: &[&Call]| causes.iter().copied().any(has_started);
    let (has_cause, rule) = match (verdict, call.request) {
        (Verdict::Active, _) => return,
        (Verdict::Revoked, _) => (any_has_started(&session.end_causes), REVOKED_WITHOUT_CAUSE),
        (Verdict::NotFound, _) => (may_be_absent(history, session, call), SESSION_LOST),
        (Verdict::Changed, _) => (any_has_started(&session.changes), CHANGED_WITHOUT_CAUSE),
        (Verdict::KeyWithdrawn, Request::Verify(jwt)) => (
            withdrawals(lifecycles, jwt).any(has_started),
            WITHDRAWN_WITHOUT_CAUSE,
        ),
        (Verdict::Invalid, Request::Verify(jwt)) => (
            !jwt.is_unexpired
                || withdrawals(lifecycles, jwt).any(has_started)
                || may_lack_signing_key(history, call),
            VALID_JWT_REJECTED,
        ),
        // A verifier's wall clock may be wrong.
        (_, Request::Verify(_)) => return,
        (_, _) => (
            history.has_unknown_ttls
                || may_have_expired(session, call.ended_at.ms() + history.frozen_ms),
            EXPIRED_EARLY,
        ),
    };
    report.require(has_cause, rule, &[session.start, call]);
}

/// Checks that no node or verifier accepts a session after rejecting it, and that no one accepts a
/// session more than `CLOCK_ERROR_MS` after a node reported it as expired.
fn check_rejection_is_final(history: &History, session: &Lifecycle, report: &mut Report) {
    let mut first_by_endpoint = BTreeMap::new();
    for rejection in &session.rejections {
        let first = first_by_endpoint
            .entry(rejection.endpoint)
            .or_insert(*rejection);
        if rejection.ended_at < first.ended_at {
            *first = rejection;
        }
    }
    let expiries = session.calls_with_verdict(Verdict::Expired);
    let expiry = earliest(expiries.filter(|call| matches!(call.request, Request::Read { .. })));
    for read in session.calls_with_verdict(Verdict::Active) {
        if let Some(rejection) = first_by_endpoint.get(&read.endpoint) {
            let decided_at = if history.has_response_delay {
                read.started_at
            } else {
                read.ended_at
            };
            let is_earlier = decided_at <= rejection.ended_at;
            report.require(is_earlier, ACCEPTED_AFTER_REJECTION, &[rejection, read]);
        }
        if let Some(expiry) = expiry {
            let is_within_skew = read.started_at.ms() <= expiry.ended_at.ms() + CLOCK_ERROR_MS;
            report.require(is_within_skew, EXPIRY_UNDONE, &[expiry, read]);
        }
    }
}

/// Returns whether a fresh verifier may not know the signing key yet. This can happen when a
/// withdrawal immediately activates a key that was only just published.
fn may_lack_signing_key(history: &History, verify: &Call) -> bool {
    let is_withdrawal =
        |call: &Call| matches!(call.request, Request::Revoke(RevokeScope::SigningKey(_)));
    let changes = history.calls.iter().filter(|call| {
        (is_withdrawal(call)
            || matches!(
                call.request,
                Request::Other("RotateSigningKey" | "ReplaceNextKey")
            ))
            && call.may_be_applied()
            && call.started_at < verify.ended_at
            && verify.started_at.us <= call.ended_at.us + history.max_staleness_us
    });
    let changes: Vec<_> = changes.collect();
    changes.len() > 1 && changes.into_iter().any(is_withdrawal)
}

fn withdrawals<'a>(lifecycles: &Lifecycles<'a>, jwt: JwtInfo) -> impl Iterator<Item = &'a Call> {
    lifecycles
        .withdrawals
        .get(&jwt.key)
        .into_iter()
        .flatten()
        .copied()
}

/// Returns whether "not found" is a valid result. Anonymous sessions can be evicted without a
/// trace, and ended sessions are eventually purged.
fn may_be_absent(history: &History, session: &Lifecycle, read: &Call) -> bool {
    let existed = session
        .creation_proof
        .is_some_and(|call| call.ended_at <= read.started_at);
    let purge_ms = read.ended_at.ms().saturating_sub(RECORD_RETENTION_MS);
    let may_be_purged = may_have_expired(session, purge_ms)
        || session
            .end_causes
            .iter()
            .any(|cause| cause.started_at.ms() < purge_ms);
    !existed || session.params.user.is_none() || may_be_purged && !history.has_unknown_ttls
}

fn may_have_expired(session: &Lifecycle, at_ms: u64) -> bool {
    let expires_ms = session
        .params
        .ttl_ms
        .map(|ttl_ms| session.start.started_at.ms() + ttl_ms);
    expires_ms.is_some_and(|expires_ms| expires_ms <= at_ms + CLOCK_ERROR_MS)
}
