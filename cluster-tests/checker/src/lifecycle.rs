//! Groups a history by session. A session only moves from absent to active to ended, so it is
//! enough to track which calls may have ended it and which call first proves that it ended.

use crate::history::{
    Call, CallNumber, History, NewSession, Reach, Request, Response, SeenSession, Verdict,
};
use std::collections::BTreeMap;

/// The earliest calls that prove that a revocation or a change had taken effect.
#[derive(Clone, Copy, Default)]
pub(crate) struct Proof<'a> {
    /// The write was committed by the time this call returned.
    pub(crate) committed: Option<&'a Call>,
    /// The write was in effect everywhere by the time this call returned.
    pub(crate) confirmed: Option<&'a Call>,
}

impl<'a> Proof<'a> {
    /// Merges two proofs, keeping the earlier call for each field.
    pub(crate) fn merge(&mut self, other: Self) {
        self.committed = earliest(self.committed.into_iter().chain(other.committed));
        self.confirmed = earliest(self.confirmed.into_iter().chain(other.confirmed));
    }
}

/// Returns the call that finished first.
pub(crate) fn earliest<'a>(calls: impl Iterator<Item = &'a Call>) -> Option<&'a Call> {
    calls.min_by_key(|call| call.ended)
}

/// All calls in the history that concern one session.
pub(crate) struct Lifecycle<'a> {
    pub(crate) start: &'a Call,
    pub(crate) new: NewSession,
    /// The session's record, if the start or a read returned it.
    seen: Option<SeenSession>,
    /// The earliest call that proves that the session exists.
    pub(crate) created: Option<&'a Call>,
    /// The calls that may have revoked or evicted the session.
    pub(crate) causes: Vec<&'a Call>,
    pub(crate) ended: Proof<'a>,
    /// The changes that may have been applied.
    pub(crate) changes: Vec<&'a Call>,
    /// The reads and verifications that returned a verdict.
    pub(crate) verdicts: Vec<(Verdict, &'a Call)>,
    /// The reads and verifications that reported the session as permanently ended.
    pub(crate) rejections: Vec<&'a Call>,
}

/// The sessions and key withdrawals of a history.
#[derive(Default)]
pub(crate) struct Lifecycles<'a> {
    pub(crate) sessions: BTreeMap<CallNumber, Lifecycle<'a>>,
    /// The withdrawals that may have been applied, by signing key.
    pub(crate) withdrawals: BTreeMap<usize, Vec<&'a Call>>,
    confirmations: BTreeMap<CallNumber, &'a Call>,
    /// The writes that may revoke or evict sessions, indexed by target because a history can
    /// contain thousands.
    endings: BTreeMap<Target, Vec<&'a Call>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Session(CallNumber),
    User(u64),
    All,
}

impl<'a> Lifecycles<'a> {
    pub(crate) fn new(history: &'a History) -> Self {
        let mut all = Self::default();
        for call in &history.calls {
            if let Request::Start(new) = call.request {
                all.sessions.insert(call.number, Lifecycle::new(call, new));
            }
        }
        for call in &history.calls {
            all.add_response(call, history);
            if call.may_be_applied() {
                all.add_write(call, history);
            }
        }
        // Impersonation sessions end with their actor's session, which has a lower number and so is
        // processed first.
        for session in all.sessions.keys().copied().collect::<Vec<_>>() {
            let (causes, ended) = all.find_end(&all.sessions[&session], history);
            let session = all.session(session);
            (session.causes, session.ended) = (causes, ended);
        }
        all
    }

    /// Returns the calls that prove that a write took effect.
    pub(crate) fn proof(&self, write: &'a Call) -> Proof<'a> {
        Proof {
            committed: write.is_acknowledged().then_some(write),
            confirmed: self.confirmations.get(&write.number).copied(),
        }
    }

    fn session(&mut self, session: CallNumber) -> &mut Lifecycle<'a> {
        let session = self.sessions.get_mut(&session);
        session.expect("a session's number is that of its start")
    }

    fn add_response(&mut self, call: &'a Call, history: &History) {
        let (session, verdict, seen) = match (call.request, call.response) {
            (Request::Confirm(write), Response::Confirmed) => {
                self.confirmations.insert(write, call);
                return;
            }
            (Request::Read { session, .. }, Response::Verdict(verdict, seen)) => {
                (session, verdict, seen)
            }
            (Request::Verify(jwt), Response::Verdict(verdict, _)) => (jwt.session, verdict, None),
            _ => return,
        };
        let session = self.session(session);
        session.seen = session.seen.or(seen);
        session.created = earliest(session.created.into_iter().chain(seen.map(|_| call)));
        session.verdicts.push((verdict, call));
        if verdict == Verdict::Revoked || verdict == Verdict::Expired && history.lacks_lifetimes {
            session.rejections.push(call);
        }
    }

    fn add_write(&mut self, call: &'a Call, history: &History) {
        let mut may_end = |target| self.endings.entry(target).or_default().push(call);
        match call.request {
            Request::Start(new) => {
                let evicted = new.user.filter(|_| history.evicts).map(Target::User);
                let replaced = new.earlier.map(Target::Session);
                replaced.into_iter().chain(evicted).for_each(may_end);
            }
            Request::Save(key) | Request::Move(_, key) if history.evicts => {
                may_end(Target::User(key.user))
            }
            Request::Revoke(Reach::Session(session)) => may_end(Target::Session(session)),
            Request::Revoke(Reach::User(user, _) | Reach::Linked(user, _)) => {
                may_end(Target::User(user))
            }
            Request::Revoke(Reach::Before(_)) => may_end(Target::All),
            Request::Revoke(Reach::SigningKey(key)) => {
                self.withdrawals.entry(key).or_default().push(call)
            }
            Request::Change(session) => self.session(session).changes.push(call),
            _ => {}
        }
    }

    fn find_end(&self, session: &Lifecycle<'a>, history: &History) -> (Vec<&'a Call>, Proof<'a>) {
        let actor = session.new.actor.map(|actor| &self.sessions[&actor]);
        let (mut causes, mut ended) = actor
            .map(|actor| (actor.causes.clone(), actor.ended))
            .unwrap_or_default();
        let targets = [Target::Session(session.start.number), Target::All];
        let targets = targets
            .into_iter()
            .chain(session.new.user.map(Target::User));
        let endings = targets
            .filter_map(|target| self.endings.get(&target))
            .flatten();
        for call in endings.filter(|call| session.may_precede(call)) {
            if session.is_revoked_by(call) {
                ended.merge(self.proof(call));
                causes.push(call);
            } else if history.evicts && session.may_be_evicted_by(call) {
                causes.push(call);
            }
        }
        let committed = earliest(session.rejections.iter().copied());
        ended.merge(Proof {
            committed,
            confirmed: None,
        });
        (causes, ended)
    }
}

impl<'a> Lifecycle<'a> {
    fn new(start: &'a Call, new: NewSession) -> Self {
        Self {
            start,
            new,
            seen: match start.response {
                Response::Done { session, .. } => session,
                _ => None,
            },
            created: start.is_acknowledged().then_some(start),
            causes: Vec::new(),
            ended: Proof::default(),
            changes: Vec::new(),
            verdicts: Vec::new(),
            rejections: Vec::new(),
        }
    }

    /// Returns the reads and verifications with the given verdict.
    pub(crate) fn with_verdict(&self, verdict: Verdict) -> impl Iterator<Item = &'a Call> {
        let matching = self
            .verdicts
            .iter()
            .filter(move |(other, _)| *other == verdict);
        matching.map(|(_, call)| *call)
    }

    /// Returns whether the session may have started before `write`. Compares log indexes if both
    /// are known, and real time otherwise.
    fn may_precede(&self, write: &Call) -> bool {
        match self.seen.zip(write.index()) {
            Some((seen, index)) => seen.rev < index,
            None => self.start.began <= write.ended,
        }
    }

    fn is_revoked_by(&self, call: &Call) -> bool {
        let own = self.start.number;
        match call.request {
            Request::Start(new) => new.earlier == Some(own) && self.new.user.is_some(),
            Request::Revoke(Reach::Session(session)) => session == own,
            Request::Revoke(Reach::User(user, except)) => {
                self.new.user == Some(user) && except != Some(own)
            }
            Request::Revoke(Reach::Before(time)) => {
                self.seen.is_none_or(|seen| seen.started_at < time)
            }
            Request::Revoke(Reach::Linked(user, second)) => {
                self.new.user == Some(user) && self.new.linked_at.is_some_and(|at| at <= second)
            }
            _ => false,
        }
    }

    fn may_be_evicted_by(&self, call: &Call) -> bool {
        let user = match call.request {
            Request::Start(new) if call.number != self.start.number => new.user,
            Request::Save(key) | Request::Move(_, key) => Some(key.user),
            _ => None,
        };
        user.is_some() && user == self.new.user
    }
}
