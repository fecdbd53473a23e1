//! Converts recorded entries to the checker's model. Entry `n` becomes call `n`.

use crate::history::{HistoryEntry, Operation, OperationOutcome};
use history_checker::history::{
    Call, CallNumber, Endpoint, History, NewSession, ObservedSession, Request, Response,
    RevokeScope, StoredKey, Time, Verdict,
};
use std::collections::HashMap;

pub(super) struct Conversion<'a> {
    pub(super) history: History,
    entries: &'a [HistoryEntry],
    /// Calls that were inferred instead of recorded, with their descriptions. They are numbered
    /// after the entries.
    implied_calls: Vec<(Call, String)>,
    users: HashMap<&'a str, u64>,
    /// Maps each session ID to the call that started the session and its user.
    sessions: HashMap<&'a str, (CallNumber, Option<u64>)>,
    saves: HashMap<(&'a str, u64), CallNumber>,
}

impl<'a> Conversion<'a> {
    pub(super) fn new(entries: &'a [HistoryEntry], max_staleness_ms: u64) -> Self {
        let mut this = Self {
            history: History::default(),
            entries,
            implied_calls: Vec::new(),
            users: HashMap::new(),
            sessions: HashMap::new(),
            saves: HashMap::new(),
        };
        // A read that begins exactly `max_staleness` after a write must already see it.
        this.history.max_staleness_us = (max_staleness_ms * 1_000).saturating_sub(1);
        this.history.has_response_delay = true;
        this.history.has_unknown_ttls = true;
        for (number, entry) in entries.iter().enumerate() {
            if let Operation::Start {
                user,
                session: Some(session),
            } = &entry.operation
            {
                let user = this.intern_user(user);
                this.sessions.insert(session, (number, Some(user)));
            } else if let Operation::Save { session, save } = &entry.operation {
                this.saves.insert((session, *save), number);
            }
        }
        for (number, entry) in entries.iter().enumerate() {
            this.add(number, entry);
        }
        let implied = this.implied_calls.iter().map(|(call, _)| call);
        this.history.calls.extend(implied);
        this
    }

    /// Formats a call as it was recorded, with the real IDs and error codes.
    pub(super) fn describe(&self, call: &Call) -> String {
        match self.entries.get(call.number) {
            Some(entry) => entry.to_string(),
            None => self.implied_calls[call.number - self.entries.len()]
                .1
                .clone(),
        }
    }

    fn add(&mut self, number: CallNumber, entry: &'a HistoryEntry) {
        let request = self.convert_request(&entry.operation);
        let response = self.convert_response(entry);
        let time = |us| Time { us, step: 0 };
        let call = Call {
            number,
            endpoint: Endpoint::Node(entry.node),
            request,
            response,
            started_at: time(entry.t0),
            ended_at: if response == Response::Unknown {
                Time::NEVER
            } else {
                time(entry.t1)
            },
        };
        self.history.calls.push(call);
        if let OperationOutcome::Everywhere { .. } = entry.ending {
            let request = Request::Confirm(number);
            let response = Response::Confirmed;
            self.add_implied_call(
                Call {
                    request,
                    response,
                    ..call
                },
                format!("{entry} (the confirmation)"),
            );
        }
    }

    fn convert_request(&mut self, operation: &'a Operation) -> Request {
        match operation {
            Operation::Start { user, session } => Request::Start(NewSession {
                user: Some(self.intern_user(user)),
                is_unidentified: session.is_none(),
                ..NewSession::default()
            }),
            Operation::Read { session, strict } => Request::Read {
                session: self.resolve_session(session).0,
                is_strict: *strict,
            },
            Operation::List { user, .. } => Request::List(self.intern_user(user)),
            Operation::Save { session, .. } => Request::Save(self.stored_key(session)),
            Operation::Load { session, .. } => Request::Load(self.stored_key(session)),
            Operation::RevokeSession { session } => {
                Request::Revoke(RevokeScope::Session(self.resolve_session(session).0))
            }
            Operation::RevokeUser { user, except } => {
                let except = except
                    .as_ref()
                    .map(|session| self.resolve_session(session).0);
                Request::Revoke(RevokeScope::User(self.intern_user(user), except))
            }
            Operation::RevokeBefore { below } => Request::Revoke(RevokeScope::Before(*below)),
        }
    }

    fn convert_response(&self, entry: &HistoryEntry) -> Response {
        match (&entry.operation, &entry.ending) {
            (_, OperationOutcome::Unknown) => Response::Unknown,
            (_, OperationOutcome::Acknowledged) => Response::Acknowledged,
            (_, &(OperationOutcome::Done { index } | OperationOutcome::Everywhere { index })) => {
                // `RevokeBefore` has a log index as its cutoff, so the index is also the start time.
                let record = ObservedSession {
                    rev: index,
                    started_at: index,
                    ..ObservedSession::default()
                };
                Response::Applied {
                    index,
                    count: 1,
                    session: Some(record),
                }
            }
            (Operation::Read { .. }, OperationOutcome::Refused { code }) => match code.as_str() {
                "session_revoked" => Response::Verdict(Verdict::Revoked, None),
                "session_expired" => Response::Verdict(Verdict::Expired, None),
                "session_not_found" => Response::Verdict(Verdict::NotFound, None),
                _ => Response::Unavailable,
            },
            (_, OperationOutcome::Refused { .. }) => Response::Rejected,
            (Operation::Load { session, save }, OperationOutcome::Accepted) => {
                let save = self.saves.get(&(session.as_str(), *save));
                Response::Value(Some(save.copied().unwrap_or(CallNumber::MAX)))
            }
            (Operation::List { user, sessions }, OperationOutcome::Accepted) => {
                let user = self.users.get(user.as_str()).copied();
                let is_identified = |id: &&String| {
                    self.sessions
                        .get(id.as_str())
                        .is_some_and(|(start, owner)| {
                            *owner == user && self.entries[*start].t0 < entry.t1
                        })
                };
                Response::Unidentified(
                    sessions.len() - sessions.iter().filter(is_identified).count(),
                )
            }
            (_, OperationOutcome::Accepted) => Response::Verdict(Verdict::Active, None),
        }
    }

    fn intern_user(&mut self, name: &'a str) -> u64 {
        let next = self.users.len() as u64;
        *self.users.entry(name).or_insert(next)
    }

    /// Returns a session's start call and user. If the start was not recorded, adds one with an
    /// unknown user and time.
    fn resolve_session(&mut self, id: &'a str) -> (CallNumber, Option<u64>) {
        if !self.sessions.contains_key(id) {
            let start = Call {
                number: 0,
                endpoint: Endpoint::Node(0),
                request: Request::Start(NewSession::default()),
                response: Response::Unknown,
                started_at: Time::default(),
                ended_at: Time::NEVER,
            };
            let number =
                self.add_implied_call(start, format!("the start of session {id} was not recorded"));
            self.sessions.insert(id, (number, None));
        }
        self.sessions[id]
    }

    fn stored_key(&mut self, id: &'a str) -> StoredKey {
        let (start, user) = self.resolve_session(id);
        StoredKey {
            number: start as u64,
            user: user.unwrap_or(u64::MAX),
            session: Some(start),
        }
    }

    fn add_implied_call(&mut self, call: Call, description: String) -> CallNumber {
        let number = self.entries.len() + self.implied_calls.len();
        self.implied_calls
            .push((Call { number, ..call }, description));
        number
    }
}
