//! Rules for the session states that nodes and verifiers report.

use crate::history::{Call, History, JwtFacts, Reach, Request, Response, Verdict};
use crate::lifecycle::{Lifecycle, Lifecycles, Proof, earliest};
use crate::report::Report;
use crate::rules::*;
use std::collections::BTreeMap;

/// The maximum difference between cluster time and true time. A node follows clock jumps of up to 5
/// s, and can inherit another node's jump through the log.
pub const CLOCK_ERROR_MS: u64 = 11_000;
/// A node keeps the record of an ended session for at least this long, in true time.
const RECORD_RETENTION_MS: u64 = 60_000 - CLOCK_ERROR_MS;

pub(crate) fn check(history: &History, report: &mut Report) {
    let all = Lifecycles::new(history);
    check_retries(history, &all, report);
    check_starts(history, &all, report);
    for session in all.sessions.values() {
        for accept in session.with_verdict(Verdict::Active) {
            check_accept(history, &all, session, accept, report);
        }
        check_revocation_point(session, report);
        for (verdict, call) in &session.verdicts {
            check_rejection(history, &all, session, (*verdict, call), report);
        }
        check_no_revival(history, session, report);
    }
}

/// Checks that calls with the same idempotency key start at most one session.
fn check_retries(history: &History, all: &Lifecycles, report: &mut Report) {
    let mut started = BTreeMap::new();
    for session in all.sessions.values() {
        let number = match session.start.response {
            Response::Replayed(number) => Some(number),
            _ => session.created.map(|_| session.start.number),
        };
        if let Some((key, number)) = session.new.retries.zip(number) {
            let first = &history.calls[*started.entry(key).or_insert(number)];
            let is_once = first.number == number && first.may_be_applied();
            report.require(is_once, RETRY_DUPLICATED, &[first, session.start]);
        }
    }
}

/// Checks that every observed session comes from a start request that may have been applied. Each
/// request that returned no session ID can account for one unidentified session.
fn check_starts(history: &History, all: &Lifecycles, report: &mut Report) {
    let mut unidentified: BTreeMap<_, Vec<&Call>> = BTreeMap::new();
    for session in all.sessions.values() {
        let start = session.start;
        if let Some(read) = session.created {
            report.require(
                start.may_be_applied(),
                SESSION_WITHOUT_START,
                &[start, read],
            );
        }
        if session.new.is_unidentified && start.may_be_applied() {
            unidentified
                .entry(session.new.user)
                .or_default()
                .push(start);
        }
    }
    for list in &history.calls {
        if let (Request::List(user), Response::Unidentified(listed)) = (list.request, list.response)
        {
            let starts = unidentified.get(&Some(user)).into_iter().flatten();
            let possible = starts.filter(|start| start.began < list.ended).count();
            report.require(listed <= possible, SESSION_WITHOUT_START, &[list]);
        }
    }
}

/// Checks that a read that accepted a session did not miss a revocation, key withdrawal, or update.
fn check_accept(
    history: &History,
    all: &Lifecycles,
    session: &Lifecycle,
    accept: &Call,
    report: &mut Report,
) {
    let mut missed = session.ended;
    let mut version = u64::MAX;
    if let Request::Verify(jwt) = accept.request {
        version = jwt.version;
        withdrawals(all, jwt).for_each(|withdrawal| missed.merge(all.proof(withdrawal)));
    } else if let Response::Verdict(_, Some(seen)) = accept.response {
        version = seen.version;
        if let Some(change) = seen.change.map(|change| &history.calls[change]) {
            let is_possible = session.changes.contains(&change);
            report.require(is_possible, CLAIMS_WITHOUT_CHANGE, &[change, accept]);
        }
    }
    for change in &session.changes {
        if matches!(change.response, Response::Done { session: Some(new), .. } if new.version > version)
        {
            missed.merge(all.proof(change));
        }
    }
    check_in_time(history, missed, accept, report);
}

/// Checks that a read missed a write only within its staleness bound, and not after the write was
/// confirmed everywhere.
fn check_in_time(history: &History, missed: Proof, accept: &Call, report: &mut Report) {
    if let Some(committed) = missed.committed {
        let (is_in_time, rule) = if accept.is_strict() {
            (accept.began <= committed.ended, STRICT_READ_STALE)
        } else {
            let bound_us = committed.ended.us + history.max_staleness_us;
            (accept.began.us <= bound_us, STALENESS_EXCEEDED)
        };
        report.require(is_in_time, rule, &[committed, accept]);
    }
    if let Some(confirmed) = missed.confirmed {
        let is_in_time = accept.began <= confirmed.ended;
        report.require(
            is_in_time,
            ACCEPTED_AFTER_CONFIRMATION,
            &[confirmed, accept],
        );
    }
}

/// Checks that a revocation could have taken effect between the last strict read that accepted the
/// session and the first that rejected it. Other rules cover missing revocations and out-of-order
/// reads.
fn check_revocation_point(session: &Lifecycle, report: &mut Report) {
    let accepts = session
        .with_verdict(Verdict::Active)
        .filter(|call| call.is_strict());
    let rejections = session
        .rejections
        .iter()
        .copied()
        .filter(|call| call.is_strict());
    if let Some(accept) = accepts.max_by_key(|call| call.began)
        && let Some(rejection) = earliest(rejections)
        && matches!(rejection.response, Response::Verdict(Verdict::Revoked, _))
        && accept.began <= rejection.ended
        && !session.causes.is_empty()
    {
        let fits = |cause: &&Call| cause.began <= rejection.ended && accept.began <= cause.ended;
        let has_point = session.causes.iter().any(fits);
        report.require(has_point, NO_REVOCATION_POINT, &[accept, rejection]);
    }
}

/// Checks that a rejection is explained by something that started before the read returned.
fn check_rejection(
    history: &History,
    all: &Lifecycles,
    session: &Lifecycle,
    (verdict, call): (Verdict, &Call),
    report: &mut Report,
) {
    let has_begun = |cause: &Call| cause.began <= call.ended;
    let any_has_begun = |causes: &[&Call]| causes.iter().copied().any(has_begun);
    let (has_cause, rule) = match (verdict, call.request) {
        (Verdict::Active, _) => return,
        (Verdict::Revoked, _) => (any_has_begun(&session.causes), REVOKED_WITHOUT_CAUSE),
        (Verdict::NotFound, _) => (may_be_absent(history, session, call), SESSION_LOST),
        (Verdict::Changed, _) => (any_has_begun(&session.changes), CHANGED_WITHOUT_CAUSE),
        (Verdict::KeyWithdrawn, Request::Verify(jwt)) => (
            withdrawals(all, jwt).any(has_begun),
            WITHDRAWN_WITHOUT_CAUSE,
        ),
        (Verdict::Invalid, Request::Verify(jwt)) => (
            !jwt.is_young || withdrawals(all, jwt).any(has_begun) || may_lack_signer(history, call),
            VALID_JWT_REJECTED,
        ),
        // A verifier's wall clock may be wrong.
        (_, Request::Verify(_)) => return,
        (_, _) => (
            history.lacks_lifetimes
                || may_have_expired(session, call.ended.ms() + history.frozen_ms),
            EXPIRED_EARLY,
        ),
    };
    report.require(has_cause, rule, &[session.start, call]);
}

/// Checks that no node or verifier accepts a session after rejecting it, and that no one accepts a
/// session more than `CLOCK_ERROR_MS` after a node reported it as expired.
fn check_no_revival(history: &History, session: &Lifecycle, report: &mut Report) {
    let mut first_at = BTreeMap::new();
    for rejection in &session.rejections {
        let first = first_at.entry(rejection.place).or_insert(*rejection);
        if rejection.ended < first.ended {
            *first = rejection;
        }
    }
    let expiries = session.with_verdict(Verdict::Expired);
    let expiry = earliest(expiries.filter(|call| matches!(call.request, Request::Read { .. })));
    for accept in session.with_verdict(Verdict::Active) {
        if let Some(rejection) = first_at.get(&accept.place) {
            let decided = if history.delays_responses {
                accept.began
            } else {
                accept.ended
            };
            let is_earlier = decided <= rejection.ended;
            report.require(is_earlier, ACCEPTED_AFTER_REJECTION, &[rejection, accept]);
        }
        if let Some(expiry) = expiry {
            let is_soon = accept.began.ms() <= expiry.ended.ms() + CLOCK_ERROR_MS;
            report.require(is_soon, EXPIRY_UNDONE, &[expiry, accept]);
        }
    }
}

/// Returns whether a fresh verifier may not know the signing key yet. This can happen when a
/// withdrawal immediately activates a key that was only just published.
fn may_lack_signer(history: &History, verify: &Call) -> bool {
    let is_withdrawal = |call: &Call| matches!(call.request, Request::Revoke(Reach::SigningKey(_)));
    let changes = history.calls.iter().filter(|call| {
        (is_withdrawal(call)
            || matches!(
                call.request,
                Request::Other("RotateSigningKey" | "ReplaceNextKey")
            ))
            && call.may_be_applied()
            && call.began < verify.ended
            && verify.began.us <= call.ended.us + history.max_staleness_us
    });
    let changes: Vec<_> = changes.collect();
    changes.len() > 1 && changes.into_iter().any(is_withdrawal)
}

fn withdrawals<'a>(all: &Lifecycles<'a>, jwt: JwtFacts) -> impl Iterator<Item = &'a Call> {
    all.withdrawals.get(&jwt.key).into_iter().flatten().copied()
}

/// Returns whether "not found" is a valid result. Anonymous sessions can be evicted without a
/// trace, and ended sessions are eventually purged.
fn may_be_absent(history: &History, session: &Lifecycle, read: &Call) -> bool {
    let existed = session.created.is_some_and(|call| call.ended <= read.began);
    let purge_ms = read.ended.ms().saturating_sub(RECORD_RETENTION_MS);
    let may_be_purged = may_have_expired(session, purge_ms)
        || session
            .causes
            .iter()
            .any(|cause| cause.began.ms() < purge_ms);
    !existed || session.new.user.is_none() || may_be_purged && !history.lacks_lifetimes
}

fn may_have_expired(session: &Lifecycle, at_ms: u64) -> bool {
    let expires_ms = session
        .new
        .ttl_ms
        .map(|ttl_ms| session.start.began.ms() + ttl_ms);
    expires_ms.is_some_and(|expires_ms| expires_ms <= at_ms + CLOCK_ERROR_MS)
}
