//! Groups a history by session. A session only moves from absent to active to ended, so it is
//! enough to track which calls may have ended it and which call first proves that it ended.

use crate::history::{
    Call, CallNumber, History, NewSession, ObservedSession, Request, Response, RevokeScope, Verdict,
};
use std::collections::BTreeMap;

/// The earliest calls that prove that a revocation or a change had taken effect.
#[derive(Clone, Copy, Default)]
pub(crate) struct CommitProof<'a> {
    /// The write was committed by the time this call returned.
    pub(crate) committed: Option<&'a Call>,
    /// The write was in effect everywhere by the time this call returned.
    pub(crate) confirmed: Option<&'a Call>,
}

impl<'a> CommitProof<'a> {
    /// Merges two proofs, keeping the earlier call for each field.
    pub(crate) fn merge(&mut self, actual: Self) {
        self.committed = earliest(self.committed.into_iter().chain(actual.committed));
        self.confirmed = earliest(self.confirmed.into_iter().chain(actual.confirmed));
    }
}

/// Returns the call that finished first.
pub(crate) fn earliest<'a>(calls: impl Iterator<Item = &'a Call>) -> Option<&'a Call> {
    calls.min_by_key(|call| call.ended_at)
}

/// All calls in the history that concern one session.
pub(crate) struct Lifecycle<'a> {
    pub(crate) start: &'a Call,
    pub(crate) params: NewSession,
    /// The session's record, if the start or a read returned it.
    record: Option<ObservedSession>,
    /// The earliest call that proves that the session exists.
    pub(crate) creation_proof: Option<&'a Call>,
    /// The calls that may have revoked or evicted the session.
    pub(crate) end_causes: Vec<&'a Call>,
    pub(crate) end_proof: CommitProof<'a>,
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
    revocations: BTreeMap<Target, Vec<&'a Call>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Session(CallNumber),
    User(u64),
    Tag(u64),
    All,
}

impl<'a> Lifecycles<'a> {
    pub(crate) fn new(history: &'a History) -> Self {
        let mut lifecycles = Self::default();
        for call in &history.calls {
            if let Request::Start(params) = call.request {
                lifecycles
                    .sessions
                    .insert(call.number, Lifecycle::new(call, params));
            }
        }
        for call in &history.calls {
            lifecycles.add_response(call, history);
        }
        for call in history.calls.iter().filter(|call| call.may_be_applied()) {
            lifecycles.add_write(call, history);
        }
        // Impersonation sessions end with their actor's session, which has a lower number and so is
        // processed first.
        for session in lifecycles.sessions.keys().copied().collect::<Vec<_>>() {
            let (end_causes, end_proof) =
                lifecycles.find_end_causes(&lifecycles.sessions[&session], history);
            let session = lifecycles.session_mut(session);
            session.end_causes = end_causes;
            session.end_proof = end_proof;
        }
        lifecycles
    }

    /// Returns the calls that prove that a write took effect.
    pub(crate) fn proof(&self, write: &'a Call) -> CommitProof<'a> {
        CommitProof {
            committed: write.is_acknowledged().then_some(write),
            confirmed: self.confirmations.get(&write.number).copied(),
        }
    }

    /// Returns the revocations of a tag that may have been applied.
    pub(crate) fn tag_revocations(&self, tag: u64) -> &[&'a Call] {
        (self.revocations.get(&Target::Tag(tag))).map_or(&[], Vec::as_slice)
    }

    fn session_mut(&mut self, session: CallNumber) -> &mut Lifecycle<'a> {
        let session = self.sessions.get_mut(&session);
        session.expect("every session has a start call")
    }

    fn add_response(&mut self, call: &'a Call, history: &History) {
        let (session, verdict, record) = match (call.request, call.response) {
            (Request::Confirm(write), Response::Confirmed) => {
                self.confirmations.insert(write, call);
                return;
            }
            (Request::Read { session, .. }, Response::Verdict(verdict, record)) => {
                (session, verdict, record)
            }
            (Request::Verify(jwt), Response::Verdict(verdict, _)) => (jwt.session, verdict, None),
            _ => return,
        };
        let session = self.session_mut(session);
        session.record = session.record.or(record);
        session.creation_proof = earliest(
            session
                .creation_proof
                .into_iter()
                .chain(record.map(|_| call)),
        );
        session.verdicts.push((verdict, call));
        if verdict == Verdict::Revoked || verdict == Verdict::Expired && history.has_unknown_ttls {
            session.rejections.push(call);
        }
    }

    fn add_write(&mut self, call: &'a Call, history: &History) {
        let mut add_revocation = |target| self.revocations.entry(target).or_default().push(call);
        match call.request {
            Request::Start(params) => {
                let evicted = params
                    .user
                    .filter(|_| history.allows_eviction)
                    .map(Target::User);
                let replaced = params.replaces.map(Target::Session);
                replaced.into_iter().chain(evicted).for_each(add_revocation);
            }
            Request::Save(key) | Request::Move(_, key) if history.allows_eviction => {
                add_revocation(Target::User(key.user))
            }
            Request::Revoke(RevokeScope::Session(session)) => {
                add_revocation(Target::Session(session))
            }
            Request::Revoke(RevokeScope::User(user, _) | RevokeScope::Linked(user, _)) => {
                add_revocation(Target::User(user))
            }
            Request::Revoke(RevokeScope::Tag(tag)) => add_revocation(Target::Tag(tag)),
            Request::Revoke(RevokeScope::Before(_)) => add_revocation(Target::All),
            Request::Revoke(RevokeScope::SigningKey(key)) => {
                self.withdrawals.entry(key).or_default().push(call)
            }
            Request::Change(session) => self.session_mut(session).changes.push(call),
            Request::ChangeTag(tag) => (self.sessions.values_mut())
                .filter(|session| session.params.tag == Some(tag) && session.may_precede(call))
                .for_each(|session| session.changes.push(call)),
            _ => {}
        }
    }

    fn find_end_causes(
        &self,
        session: &Lifecycle<'a>,
        history: &History,
    ) -> (Vec<&'a Call>, CommitProof<'a>) {
        let actor = session.params.actor.map(|actor| &self.sessions[&actor]);
        let (mut end_causes, mut end_proof) = actor
            .map(|actor| (actor.end_causes.clone(), actor.end_proof))
            .unwrap_or_default();
        let targets = [Target::Session(session.start.number), Target::All];
        let targets = targets
            .into_iter()
            .chain(session.params.user.map(Target::User))
            .chain(session.params.tag.map(Target::Tag));
        let revocations = targets
            .filter_map(|target| self.revocations.get(&target))
            .flatten();
        for call in revocations.filter(|call| session.may_precede(call)) {
            if session.is_revoked_by(call) {
                end_proof.merge(self.proof(call));
                end_causes.push(call);
            } else if history.allows_eviction && session.may_be_evicted_by(call) {
                end_causes.push(call);
            }
        }
        let committed = earliest(session.rejections.iter().copied());
        end_proof.merge(CommitProof {
            committed,
            confirmed: None,
        });
        (end_causes, end_proof)
    }
}

impl<'a> Lifecycle<'a> {
    fn new(start: &'a Call, params: NewSession) -> Self {
        Self {
            start,
            params,
            record: match start.response {
                Response::Applied { session, .. } => session,
                _ => None,
            },
            creation_proof: start.is_acknowledged().then_some(start),
            end_causes: Vec::new(),
            end_proof: CommitProof::default(),
            changes: Vec::new(),
            verdicts: Vec::new(),
            rejections: Vec::new(),
        }
    }

    /// Returns the reads and verifications with the given verdict.
    pub(crate) fn calls_with_verdict(&self, verdict: Verdict) -> impl Iterator<Item = &'a Call> {
        let matching = self
            .verdicts
            .iter()
            .filter(move |(actual, _)| *actual == verdict);
        matching.map(|(_, call)| *call)
    }

    /// Returns whether the session may have started before `write`. Compares log indexes if both
    /// are known, and real time otherwise.
    fn may_precede(&self, write: &Call) -> bool {
        match self.record.zip(write.index()) {
            Some((record, index)) => record.rev < index,
            None => self.start.started_at <= write.ended_at,
        }
    }

    fn is_revoked_by(&self, call: &Call) -> bool {
        let session_id = self.start.number;
        match call.request {
            Request::Start(params) => {
                params.replaces == Some(session_id) && self.params.user.is_some()
            }
            Request::Revoke(RevokeScope::Session(session)) => session == session_id,
            Request::Revoke(RevokeScope::User(user, except)) => {
                self.params.user == Some(user) && except != Some(session_id)
            }
            Request::Revoke(RevokeScope::Tag(tag)) => self.params.tag == Some(tag),
            Request::Revoke(RevokeScope::Before(cutoff)) => {
                self.record.is_none_or(|record| record.started_at < cutoff)
            }
            Request::Revoke(RevokeScope::Linked(user, cutoff)) => {
                self.params.user == Some(user)
                    && self
                        .params
                        .linked_at
                        .is_some_and(|login_time| login_time <= cutoff)
            }
            _ => false,
        }
    }

    fn may_be_evicted_by(&self, call: &Call) -> bool {
        let user = match call.request {
            Request::Start(params) if call.number != self.start.number => params.user,
            Request::Save(key) | Request::Move(_, key) => Some(key.user),
            _ => None,
        };
        user.is_some() && user == self.params.user
    }
}
