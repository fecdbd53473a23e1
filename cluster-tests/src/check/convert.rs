//! Converts recorded entries to the checker's model. Entry `n` becomes call `n`.

use crate::history::{HistoryLine, Operation, OperationOutcome};
use history_checker::history::{
    Call, CallNumber, History, NewSession, Place, Reach, Request, Response, SeenSession, StoredKey,
    Time, Verdict,
};
use std::collections::HashMap;

pub(super) struct Conversion<'a> {
    pub(super) history: History,
    lines: &'a [HistoryLine],
    /// Calls that were inferred instead of recorded, with their descriptions. They are numbered
    /// after the entries.
    implied: Vec<(Call, String)>,
    users: HashMap<&'a str, u64>,
    /// Maps each session ID to the call that started the session and its user.
    sessions: HashMap<&'a str, (CallNumber, Option<u64>)>,
    saves: HashMap<(&'a str, u64), CallNumber>,
}

impl<'a> Conversion<'a> {
    pub(super) fn new(lines: &'a [HistoryLine], max_staleness_ms: u64) -> Self {
        let mut this = Self {
            history: History::default(),
            lines,
            implied: Vec::new(),
            users: HashMap::new(),
            sessions: HashMap::new(),
            saves: HashMap::new(),
        };
        // A read that begins exactly `max_staleness` after a write must already see it.
        this.history.max_staleness_us = (max_staleness_ms * 1_000).saturating_sub(1);
        this.history.delays_responses = true;
        this.history.lacks_lifetimes = true;
        for (number, line) in lines.iter().enumerate() {
            if let Operation::Start {
                user,
                session: Some(session),
            } = &line.operation
            {
                let user = this.user(user);
                this.sessions.insert(session, (number, Some(user)));
            } else if let Operation::Save { session, save } = &line.operation {
                this.saves.insert((session, *save), number);
            }
        }
        for (number, line) in lines.iter().enumerate() {
            this.add(number, line);
        }
        let implied = this.implied.iter().map(|(call, _)| call);
        this.history.calls.extend(implied);
        this
    }

    /// Formats a call as it was recorded, with the real IDs and error codes.
    pub(super) fn describe(&self, call: &Call) -> String {
        match self.lines.get(call.number) {
            Some(line) => line.to_string(),
            None => self.implied[call.number - self.lines.len()].1.clone(),
        }
    }

    fn add(&mut self, number: CallNumber, line: &'a HistoryLine) {
        let (request, response) = (self.request(&line.operation), self.response(line));
        let time = |us| Time { us, step: 0 };
        let call = Call {
            number,
            place: Place::Node(line.node),
            request,
            response,
            began: time(line.t0),
            ended: if response == Response::Unknown {
                Time::NEVER
            } else {
                time(line.t1)
            },
        };
        self.history.calls.push(call);
        if let OperationOutcome::Everywhere { .. } = line.ending {
            let (request, response) = (Request::Confirm(number), Response::Confirmed);
            self.imply(
                Call {
                    request,
                    response,
                    ..call
                },
                format!("{line} (the confirmation)"),
            );
        }
    }

    fn request(&mut self, operation: &'a Operation) -> Request {
        match operation {
            Operation::Start { user, session } => Request::Start(NewSession {
                user: Some(self.user(user)),
                is_unidentified: session.is_none(),
                ..NewSession::default()
            }),
            Operation::Read { session, strict } => Request::Read {
                session: self.session(session).0,
                is_strict: *strict,
            },
            Operation::List { user, .. } => Request::List(self.user(user)),
            Operation::Save { session, .. } => Request::Save(self.key(session)),
            Operation::Load { session, .. } => Request::Load(self.key(session)),
            Operation::RevokeSession { session } => {
                Request::Revoke(Reach::Session(self.session(session).0))
            }
            Operation::RevokeUser { user, except } => {
                let except = except.as_ref().map(|session| self.session(session).0);
                Request::Revoke(Reach::User(self.user(user), except))
            }
            Operation::RevokeBefore { below } => Request::Revoke(Reach::Before(*below)),
        }
    }

    fn response(&self, line: &HistoryLine) -> Response {
        match (&line.operation, &line.ending) {
            (_, OperationOutcome::Unknown) => Response::Unknown,
            (_, OperationOutcome::Acknowledged) => Response::Acknowledged,
            (_, &(OperationOutcome::Done { index } | OperationOutcome::Everywhere { index })) => {
                // `RevokeBefore` has a log index as its cutoff, so the index is also the start time.
                let seen = SeenSession {
                    rev: index,
                    started_at: index,
                    ..SeenSession::default()
                };
                Response::Done {
                    index,
                    count: 1,
                    session: Some(seen),
                }
            }
            (Operation::Read { .. }, OperationOutcome::Refused { code }) => match code.as_str() {
                "session_revoked" => Response::Verdict(Verdict::Revoked, None),
                "session_expired" => Response::Verdict(Verdict::Expired, None),
                "session_not_found" => Response::Verdict(Verdict::NotFound, None),
                _ => Response::Unavailable,
            },
            (_, OperationOutcome::Refused { .. }) => Response::Refused,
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
                            *owner == user && self.lines[*start].t0 < line.t1
                        })
                };
                Response::Unidentified(
                    sessions.len() - sessions.iter().filter(is_identified).count(),
                )
            }
            (_, OperationOutcome::Accepted) => Response::Verdict(Verdict::Active, None),
        }
    }

    fn user(&mut self, name: &'a str) -> u64 {
        let next = self.users.len() as u64;
        *self.users.entry(name).or_insert(next)
    }

    /// Returns a session's start call and user. If the start was not recorded, adds one with an
    /// unknown user and time.
    fn session(&mut self, id: &'a str) -> (CallNumber, Option<u64>) {
        if !self.sessions.contains_key(id) {
            let start = Call {
                number: 0,
                place: Place::Node(0),
                request: Request::Start(NewSession::default()),
                response: Response::Unknown,
                began: Time::default(),
                ended: Time::NEVER,
            };
            let number = self.imply(start, format!("the start of session {id} was not recorded"));
            self.sessions.insert(id, (number, None));
        }
        self.sessions[id]
    }

    fn key(&mut self, id: &'a str) -> StoredKey {
        let (start, user) = self.session(id);
        StoredKey {
            number: start as u64,
            user: user.unwrap_or(u64::MAX),
            session: Some(start),
        }
    }

    fn imply(&mut self, call: Call, description: String) -> CallNumber {
        let number = self.lines.len() + self.implied.len();
        self.implied.push((Call { number, ..call }, description));
        number
    }
}
