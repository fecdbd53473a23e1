//! Collects violations, each with the operations needed to diagnose it.

use crate::history::{Call, CallNumber, History, Request, RevokeScope, StoredKey};
use std::collections::BTreeSet;
use std::fmt;

/// A rule violation and its evidence.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The violated rule, usually one of [`crate::rules`].
    pub rule: &'static str,
    /// The calls or observations that violate the rule. The first violation for a session, user, or
    /// key also lists all related operations in time order.
    pub evidence: Vec<String>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.rule)?;
        let mut lines = self.evidence.iter();
        lines.try_for_each(|line| write!(f, "\n  {line}"))
    }
}

pub(crate) struct Report<'a> {
    pub(crate) violations: Vec<Violation>,
    history: &'a History,
    describe: &'a dyn Fn(&Call) -> String,
    /// One bug can fail thousands of reads, so each timeline is printed only once.
    printed_subjects: BTreeSet<Subject>,
}

/// The entity that a call operates on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Session(CallNumber),
    Key(StoredKey),
    User(u64),
    AllUsers,
    Counter,
    Lock,
    Other,
}

impl<'a> Report<'a> {
    pub(crate) fn new(history: &'a History, describe: &'a dyn Fn(&Call) -> String) -> Self {
        Self {
            violations: Vec::new(),
            history,
            describe,
            printed_subjects: BTreeSet::new(),
        }
    }

    /// Reports a violation if `condition` is false, with a timeline for the subject of the last
    /// call in `calls`.
    pub(crate) fn require(&mut self, condition: bool, rule: &'static str, calls: &[&Call]) {
        if condition {
            return;
        }
        let mut evidence: Vec<_> = calls.iter().map(|call| (self.describe)(call)).collect();
        if let Some(subject) = calls.last().map(|call| self.subject(call))
            && self.printed_subjects.insert(subject)
        {
            evidence.push("all related operations, by start time:".to_owned());
            evidence.extend(self.timeline(subject).into_iter().map(|call| {
                let marker = if calls.contains(&call) { '>' } else { ' ' };
                format!("{marker} {}", (self.describe)(call))
            }));
        }
        self.violations.push(Violation { rule, evidence });
    }

    /// Returns all calls on `subject`, plus the writes that could affect it through its user or an
    /// impersonator.
    fn timeline(&self, subject: Subject) -> Vec<&'a Call> {
        let mut users = Vec::from_iter(self.user(subject));
        if let Subject::Session(session) = subject
            && let Request::Start(params) = self.history.calls[session].request
        {
            users.extend(
                params
                    .actor
                    .and_then(|actor| self.user(Subject::Session(actor))),
            );
        }
        let is_related = |call: &&Call| match (call.request, self.subject(call)) {
            (_, other) if other == subject => true,
            (Request::Read { .. } | Request::Verify(_) | Request::Load(_), _) => false,
            (Request::Move(from, _), _) if Subject::Key(from) == subject => true,
            (Request::Start(params), _)
                if params.replaces.map(Subject::Session) == Some(subject) =>
            {
                true
            }
            (_, Subject::AllUsers) => !matches!(subject, Subject::Counter | Subject::Lock),
            (_, other) => self.user(other).is_some_and(|user| users.contains(&user)),
        };
        let mut calls: Vec<_> = self.history.calls.iter().filter(is_related).collect();
        calls.sort_by_key(|call| call.started_at);
        calls
    }

    fn subject(&self, call: &Call) -> Subject {
        match call.request {
            Request::Start(_) => Subject::Session(call.number),
            Request::Change(session)
            | Request::Read { session, .. }
            | Request::Revoke(RevokeScope::Session(session)) => Subject::Session(session),
            Request::Verify(jwt) => Subject::Session(jwt.session),
            Request::Save(key)
            | Request::Remove(key)
            | Request::Move(_, key)
            | Request::Load(key) => key.session.map_or(Subject::Key(key), Subject::Session),
            Request::List(user)
            | Request::Revoke(RevokeScope::User(user, _) | RevokeScope::Linked(user, _)) => {
                Subject::User(user)
            }
            Request::Revoke(
                RevokeScope::Before(_) | RevokeScope::Tag(_) | RevokeScope::SigningKey(_),
            )
            | Request::ChangeTag(_)
            | Request::Other("RotateSigningKey") => Subject::AllUsers,
            Request::Confirm(write) => self.subject(&self.history.calls[write]),
            Request::Increment => Subject::Counter,
            Request::Lock | Request::Unlock => Subject::Lock,
            Request::Other(_) => Subject::Other,
        }
    }

    fn user(&self, subject: Subject) -> Option<u64> {
        match subject {
            Subject::Session(session) => match self.history.calls[session].request {
                Request::Start(params) => params.user,
                _ => None,
            },
            Subject::Key(StoredKey { user, .. }) | Subject::User(user) => Some(user),
            Subject::AllUsers | Subject::Counter | Subject::Lock | Subject::Other => None,
        }
    }
}
