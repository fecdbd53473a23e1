//! Collects for each session when it may have ended at the earliest, and when it had certainly ended.

use crate::history::{
    Call, CallNumber, History, NewSession, Reach, Request, Response, SeenSession, Verdict,
};
use std::collections::BTreeMap;

/// The first calls after which a revocation or a change certainly held.
#[derive(Clone, Copy, Default)]
pub(super) struct Holds<'a> {
    /// After this call, it was committed.
    pub(super) committed: Option<&'a Call>,
    /// After this call, it held everywhere.
    pub(super) confirmed: Option<&'a Call>,
}

impl<'a> Holds<'a> {
    /// Keeps the earlier calls of both.
    pub(super) fn add(&mut self, other: Self) {
        let first = |one: Option<&'a Call>, other| {
            let both = one.into_iter().chain(other);
            both.min_by_key(|call: &&Call| call.ended)
        };
        self.committed = first(self.committed, other.committed);
        self.confirmed = first(self.confirmed, other.confirmed);
    }
}

/// All that the history says about one session.
pub(super) struct Life<'a> {
    pub(super) start: &'a Call,
    pub(super) new: NewSession,
    /// What the start or a read has shown, and the call that has shown it.
    pub(super) seen: Option<(SeenSession, &'a Call)>,
    /// The first call that may have revoked it.
    pub(super) first_cause: Option<&'a Call>,
    pub(super) ending: Holds<'a>,
    /// The changes that may have been done.
    pub(super) changes: Vec<&'a Call>,
    /// The reads and verifications that got a verdict.
    pub(super) verdicts: Vec<(Verdict, &'a Call)>,
}

/// The sessions and the withdrawals of a history.
#[derive(Default)]
pub(super) struct Lives<'a> {
    pub(super) sessions: BTreeMap<CallNumber, Life<'a>>,
    /// The withdrawals that may have been done, by their signing key.
    pub(super) withdrawals: BTreeMap<usize, Vec<&'a Call>>,
    confirmations: BTreeMap<CallNumber, &'a Call>,
}

impl<'a> Lives<'a> {
    pub(super) fn new(history: &'a History) -> Self {
        let mut lives = Self::default();
        history.calls.iter().for_each(|call| lives.note(call));
        let may_end = |call: &&Call| match call.request {
            Request::Start(new) => history.evicts || new.earlier.is_some(),
            Request::Save(_) | Request::Move(..) => history.evicts,
            Request::Revoke(_) => true,
            _ => false,
        };
        let possible = history.calls.iter().filter(|call| call.may_be_done());
        let endings: Vec<&Call> = possible.filter(may_end).collect();
        // The session of an actor comes before those in which the actor acts.
        for session in lives.sessions.keys().copied().collect::<Vec<_>>() {
            let (first_cause, ending) = lives.find_ending(session, &endings, history.evicts);
            let life = lives.life(session);
            (life.first_cause, life.ending) = (first_cause, ending);
        }
        lives
    }

    /// When a write certainly held.
    pub(super) fn holds(&self, write: &'a Call) -> Holds<'a> {
        Holds {
            committed: write.index().map(|_| write),
            confirmed: self.confirmations.get(&write.number).copied(),
        }
    }

    fn life(&mut self, session: CallNumber) -> &mut Life<'a> {
        let life = self.sessions.get_mut(&session);
        life.expect("a call names only sessions that an earlier one has tried to start")
    }

    fn note(&mut self, call: &'a Call) {
        match (call.request, call.response) {
            (Request::Start(new), response) => {
                let seen = match response {
                    Response::Done { session, .. } => session.map(|seen| (seen, call)),
                    _ => None,
                };
                let life = Life {
                    start: call,
                    new,
                    seen,
                    first_cause: None,
                    ending: Holds::default(),
                    changes: Vec::new(),
                    verdicts: Vec::new(),
                };
                self.sessions.insert(call.number, life);
            }
            (Request::Change(session), _) if call.may_be_done() => {
                self.life(session).changes.push(call);
            }
            (Request::Revoke(Reach::SigningKey(key)), _) if call.may_be_done() => {
                self.withdrawals.entry(key).or_default().push(call);
            }
            (Request::Confirm(write), Response::Confirmed) => {
                self.confirmations.insert(write, call);
            }
            (Request::Read { session, .. }, Response::Judged(verdict, seen)) => {
                let life = self.life(session);
                life.seen = life.seen.or(seen.map(|seen| (seen, call)));
                life.verdicts.push((verdict, call));
            }
            (Request::Verify(jwt), Response::Judged(verdict, _)) => {
                self.life(jwt.session).verdicts.push((verdict, call));
            }
            _ => {}
        }
    }

    fn find_ending(
        &self,
        session: CallNumber,
        endings: &[&'a Call],
        evicts: bool,
    ) -> (Option<&'a Call>, Holds<'a>) {
        let life = &self.sessions[&session];
        let Some((seen, _)) = life.seen else {
            return (None, Holds::default());
        };
        let actor = life.new.actor.map(|actor| &self.sessions[&actor]);
        let mut first_cause = actor.and_then(|actor| actor.first_cause);
        let mut ending = actor.map(|actor| actor.ending).unwrap_or_default();
        let later = endings.iter().copied();
        for call in later.filter(|call| call.index().is_none_or(|index| index > seen.rev)) {
            let is_meant = life.is_meant_by(call, seen);
            if is_meant {
                ending.add(self.holds(call));
            }
            let is_cause = is_meant || evicts && life.may_give_way_to(call);
            if is_cause && first_cause.is_none_or(|first| call.began < first.began) {
                first_cause = Some(call);
            }
        }
        for (_, refusal) in life.verdicts.iter().filter(|it| it.0 == Verdict::Revoked) {
            ending.add(Holds {
                committed: Some(refusal),
                confirmed: None,
            });
        }
        (first_cause, ending)
    }
}

impl Life<'_> {
    fn is_meant_by(&self, call: &Call, seen: SeenSession) -> bool {
        let own = self.start.number;
        match call.request {
            Request::Start(new) => new.earlier == Some(own) && self.new.user.is_some(),
            Request::Revoke(Reach::Session(session)) => session == own,
            Request::Revoke(Reach::User(user, except)) => {
                self.new.user == Some(user) && except != Some(own)
            }
            Request::Revoke(Reach::Before(moment)) => seen.started_at < moment,
            Request::Revoke(Reach::Linked(user, second)) => {
                self.new.user == Some(user) && self.new.linked_at.is_some_and(|at| at <= second)
            }
            _ => false,
        }
    }

    fn may_give_way_to(&self, call: &Call) -> bool {
        let user = match call.request {
            Request::Start(new) if call.number != self.start.number => new.user,
            Request::Save(key) | Request::Move(_, key) => Some(key.user),
            _ => None,
        };
        user.is_some() && user == self.new.user
    }
}
