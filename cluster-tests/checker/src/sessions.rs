//! The rules for what nodes and verifiers say about a session.

use super::lives::{Holds, Life, Lives};
use super::{Violation, require};
use crate::history::{Call, History, JwtFacts, Reach, Request, Response, SeenSession, Verdict};
use std::collections::BTreeMap;

/// How far the cluster time of a node may be from true time, milliseconds: a node follows a step of its
/// clock of up to 5 s, and an entry may have passed on the step of another.
pub(crate) const CLOCK_ERROR_MS: u64 = 11_000;
/// A node keeps the record of an ended session at least this long, by true time.
const RECORD_LIFE_MS: u64 = 60_000 - CLOCK_ERROR_MS;

pub(super) fn check(history: &History) -> Result<(), Violation> {
    let judge = SessionJudge {
        history,
        lives: Lives::new(history),
    };
    judge.check_retries()?;
    for life in judge.lives.sessions.values() {
        if let Some((_, read)) = life.seen {
            let rule = "G7: a session exists although its start was refused";
            require(life.start.may_be_done(), rule, &[life.start, read])?;
        }
        let mut first_refusal_at = BTreeMap::new();
        let mut verdicts = life.verdicts.clone();
        verdicts.sort_by_key(|(_, call)| call.ended);
        for (verdict, call) in verdicts {
            judge.check_verdict(life, verdict, call)?;
            if verdict == Verdict::Revoked {
                first_refusal_at.entry(call.place).or_insert(call);
            } else if let Some(refusal) = first_refusal_at.get(&call.place) {
                let rule = "G5: a node or a verifier accepts what it has refused";
                require(verdict != Verdict::Active, rule, &[refusal, call])?;
            }
        }
    }
    Ok(())
}

struct SessionJudge<'a> {
    history: &'a History,
    lives: Lives<'a>,
}

impl SessionJudge<'_> {
    /// All calls with one idempotency key start at most one session.
    fn check_retries(&self) -> Result<(), Violation> {
        let mut started = BTreeMap::new();
        for life in self.lives.sessions.values() {
            let session = match life.start.response {
                Response::Replayed(session) => Some(session),
                _ => life.seen.map(|_| life.start.number),
            };
            if let Some((key, session)) = life.new.retries.zip(session) {
                let first = &self.history.calls[*started.entry(key).or_insert(session)];
                let rule = "G7: a retry has started a second session, or names a refused one";
                let is_once = first.number == session && first.may_be_done();
                require(is_once, rule, &[first, life.start])?;
            }
        }
        Ok(())
    }

    fn check_verdict(&self, life: &Life, verdict: Verdict, call: &Call) -> Result<(), Violation> {
        let has_begun = |cause: &Call| cause.began < call.ended;
        let evidence = [life.start, call];
        match (verdict, call.request) {
            (Verdict::Active, _) => self.check_acceptance(life, call),
            (Verdict::Revoked, _) => {
                let rule = "G7: a session is revoked although each revocation was refused";
                require(life.first_cause.is_some_and(has_begun), rule, &evidence)
            }
            (Verdict::NotFound, _) => {
                let rule = "G1, G10: an acknowledged session is not found";
                require(may_be_absent(life, call), rule, &evidence)
            }
            (Verdict::Changed, _) => {
                let rule = "G7: a session is changed although each change was refused";
                require(life.changes.iter().any(|it| has_begun(it)), rule, &evidence)
            }
            (Verdict::KeyWithdrawn, Request::Verify(jwt)) => {
                let rule = "G6: a key is withdrawn although each withdrawal was refused";
                require(self.withdrawals(jwt).any(has_begun), rule, &evidence)
            }
            (Verdict::Invalid, Request::Verify(jwt)) => {
                let is_valid = jwt.is_young
                    && !self.withdrawals(jwt).any(has_begun)
                    && !self.may_lack_signer(call);
                require(!is_valid, "G6: a valid JWT is called invalid", &evidence)
            }
            // The wall clock of a verifier may be wrong.
            (_, Request::Verify(_)) => Ok(()),
            (_, _) => {
                let rule = "G5: a session has expired before its time";
                let at_ms = call.ended.ms + self.history.frozen_ms;
                require(may_have_expired(life, at_ms), rule, &evidence)
            }
        }
    }

    fn check_acceptance(&self, life: &Life, call: &Call) -> Result<(), Violation> {
        self.check_in_time(life.ending, call)?;
        let version = match (call.request, call.response) {
            (Request::Verify(jwt), _) => {
                for withdrawal in self.withdrawals(jwt) {
                    self.check_in_time(self.lives.holds(withdrawal), call)?;
                }
                jwt.version
            }
            (_, Response::Judged(_, Some(seen))) => {
                self.check_claims(life, seen, call)?;
                seen.version
            }
            _ => return Ok(()),
        };
        for change in &life.changes {
            if matches!(change.response, Response::Done { session: Some(new), .. } if new.version > version)
            {
                self.check_in_time(self.lives.holds(change), call)?;
            }
        }
        let expiries = life.verdicts.iter().filter(|it| it.0 == Verdict::Expired);
        for (_, expiry) in expiries.filter(|it| matches!(it.1.request, Request::Read { .. })) {
            let rule = "G5: an expired session is active again";
            let is_soon = call.began.ms <= expiry.ended.ms + CLOCK_ERROR_MS;
            require(is_soon, rule, &[expiry, call])?;
        }
        Ok(())
    }

    fn check_claims(&self, life: &Life, seen: SeenSession, read: &Call) -> Result<(), Violation> {
        let Some(change) = seen.change.map(|change| &self.history.calls[change]) else {
            return Ok(());
        };
        let rule = "G7: a session shows a change that was refused";
        require(life.changes.contains(&change), rule, &[change, read])
    }

    /// Checks that an acceptance does not come too late after a revocation or a change.
    fn check_in_time(&self, holds: Holds, accept: &Call) -> Result<(), Violation> {
        if let Some(confirmed) = holds.confirmed {
            let rule = "G4: a session is accepted after the confirmation";
            require(accept.began < confirmed.ended, rule, &[confirmed, accept])?;
        }
        let Some(committed) = holds.committed else {
            return Ok(());
        };
        if let Request::Read {
            is_strict: true, ..
        } = accept.request
        {
            let rule = "G2: a strict read misses a write that was acknowledged before it";
            return require(accept.began < committed.ended, rule, &[committed, accept]);
        }
        let rule = "G3: a session is accepted for longer than max_staleness";
        let is_in_time = accept.began.ms <= committed.ended.ms + self.history.max_staleness_ms;
        require(is_in_time, rule, &[committed, accept])
    }

    /// A withdrawal makes the next key the signer at once. If that key is new itself, a fresh verifier
    /// need not know it yet.
    fn may_lack_signer(&self, verify: &Call) -> bool {
        let is_withdrawal = |it: &Call| matches!(it.request, Request::Revoke(Reach::SigningKey(_)));
        let changes = self.history.calls.iter().filter(|it| {
            (is_withdrawal(it) || it.request == Request::Other("RotateSigningKey"))
                && it.may_be_done()
                && it.began < verify.ended
                && verify.began.ms <= it.ended.ms.saturating_add(self.history.max_staleness_ms)
        });
        let changes: Vec<_> = changes.collect();
        changes.len() > 1 && changes.into_iter().any(is_withdrawal)
    }

    fn withdrawals(&self, jwt: JwtFacts) -> impl Iterator<Item = &Call> {
        let withdrawals = self.lives.withdrawals.get(&jwt.key);
        withdrawals.into_iter().flatten().copied()
    }
}

/// The session of a visitor is deleted when others need its room.
fn may_be_absent(life: &Life, read: &Call) -> bool {
    let was_shown = life.seen.is_some_and(|(_, shown)| shown.ended < read.began);
    let long_ago = read.ended.ms.saturating_sub(RECORD_LIFE_MS);
    !was_shown
        || life.new.user.is_none()
        || life.first_cause.is_some_and(|it| it.began.ms < long_ago)
        || may_have_expired(life, long_ago)
}

fn may_have_expired(life: &Life, at_ms: u64) -> bool {
    let expires_ms = life.new.ttl_ms.map(|ttl_ms| life.start.began.ms + ttl_ms);
    expires_ms.is_some_and(|expires_ms| expires_ms <= at_ms + CLOCK_ERROR_MS)
}
