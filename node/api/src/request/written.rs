//! The result of a write: what its response is built from, or why nothing was written.

use crate::error::{Kind, Problem, problems};
use actix_web::HttpResponse;
use curfew_consensus::propose::Done;
use curfew_consensus::raft::{ConfirmPlace, Confirmable};
use curfew_core::command::Outcome;
use curfew_core::domain::{LogIndex, Moment, Session, SessionStatus};
use curfew_core::state::State;
use std::sync::Arc;

/// A session, and its status when it was read.
pub(crate) struct FoundSession {
    pub(crate) session: Arc<Session>,
    pub(crate) status: SessionStatus,
}

impl FoundSession {
    /// Reads the status from the state: a wide revocation ends a session before its record says so.
    pub(crate) fn of(state: &State, session: Arc<Session>, now: Moment) -> Self {
        let status = state.session_status(&session, now);
        Self { session, status }
    }
}

/// What a write did, now or in an earlier request with the same `Idempotency-Key`.
pub(crate) struct AppliedWrite {
    /// The log index of the write.
    pub(crate) index: LogIndex,
    /// The index of its first entry, if it has several.
    pub(crate) first_index: Option<LogIndex>,
    /// How many sessions the write ended, or the number that was passed to `Call::note`.
    pub(crate) count: Option<u64>,
    /// The time from which a JWT in the response counts its lifetime.
    pub(crate) now: Moment,
    /// Whether an earlier request made the write, so that this response is a replay.
    pub(crate) is_repeated: bool,
    pub(crate) session: Option<FoundSession>,
    pub(crate) shown: Option<[u8; 32]>,
    pub(crate) place: Option<ConfirmPlace>,
    pub(crate) confirmable: Option<Confirmable>,
}

/// Why nothing was written.
pub(crate) enum Unwritten {
    /// The request needed no write. This is its response.
    Answer(Box<HttpResponse>),
    /// An earlier request with the same `Idempotency-Key` made the write.
    Before,
    /// This node's state does not allow the write. That state may be outdated.
    Refused(Problem),
    /// All nodes refused the write when they applied it.
    RefusedByAll(Problem),
}

impl From<HttpResponse> for Unwritten {
    fn from(response: HttpResponse) -> Self {
        Self::Answer(Box::new(response))
    }
}

impl From<Problem> for Unwritten {
    fn from(problem: Problem) -> Self {
        Self::Refused(problem)
    }
}

impl AppliedWrite {
    /// A write at this index that has no further results.
    pub(crate) fn at(index: LogIndex) -> Self {
        Self {
            index,
            first_index: None,
            count: None,
            now: Moment::default(),
            is_repeated: false,
            session: None,
            shown: None,
            place: None,
            confirmable: None,
        }
    }

    /// The result of a command.
    ///
    /// # Errors
    /// When the command changed nothing.
    pub(crate) fn of(done: Done) -> Result<Self, Unwritten> {
        let written = Self {
            confirmable: Some(Confirmable::from_done(&done)),
            ..Self::at(done.index)
        };
        match done.outcome {
            Outcome::Done(()) => Ok(written),
            Outcome::Count(count) => Ok(Self {
                count: Some(count),
                ..written
            }),
            Outcome::Session(session) => Ok(written.with_session(
                FoundSession {
                    session,
                    status: SessionStatus::Active,
                },
                Moment::default(),
            )),
            Outcome::Refused(refusal) => Err(Unwritten::RefusedByAll(problems::refused(refusal))),
            Outcome::Replayed(_) => Err(Unwritten::Before),
        }
    }

    /// Adds the session that was written, and the time from which a JWT in the response counts its
    /// lifetime.
    pub(crate) fn with_session(self, session: FoundSession, now: Moment) -> Self {
        Self {
            session: Some(session),
            now,
            ..self
        }
    }

    /// Adds the secret that the response shows.
    pub(crate) fn showing(self, shown: Option<[u8; 32]>) -> Self {
        Self { shown, ..self }
    }

    /// Adds the place for the confirmation of the write, if the caller wants one.
    pub(crate) fn confirmed_in(self, place: Option<ConfirmPlace>) -> Self {
        Self { place, ..self }
    }

    /// Takes out the place for the confirmation, and the write to confirm.
    pub(crate) fn take_to_confirm(&mut self) -> (Option<ConfirmPlace>, Option<Confirmable>) {
        (self.place.take(), self.confirmable.take())
    }

    /// The number that was passed to `Call::note`, for a change that has no log entry of its own.
    pub(crate) fn noted(&self) -> LogIndex {
        self.count.unwrap_or(self.index)
    }

    /// The session that was written.
    ///
    /// # Errors
    /// [`Kind::FirstAnswerGone`] when the record of the session has been deleted.
    pub(crate) fn session(&self) -> Result<&FoundSession, Problem> {
        still_there("the record of the session", self.session.as_ref())
    }

    /// The secret that the response shows, if there is one.
    pub(crate) fn shown(&self) -> Option<[u8; 32]> {
        self.shown
    }

    /// The secret that the response must show.
    ///
    /// # Errors
    /// [`Kind::FirstAnswerGone`] when none was stored: a node with another release made the write.
    pub(crate) fn must_have_shown(&self) -> Result<[u8; 32], Problem> {
        self.shown
            .ok_or_else(|| gone("the secret in that response was not stored"))
    }
}

/// Something that a replayed response needs, and that may have been deleted since the write.
///
/// # Errors
/// [`Kind::FirstAnswerGone`] when it has been deleted.
pub(crate) fn still_there<T>(what: &str, found: Option<T>) -> Result<T, Problem> {
    found.ok_or_else(|| gone(&format!("{what} no longer exists")))
}

/// The error when the response to a recorded write cannot be built again.
pub(crate) fn gone(why: &str) -> Problem {
    Problem::new(
        Kind::FirstAnswerGone,
        format!("the request was already applied, and its response is no longer available: {why}"),
    )
}
