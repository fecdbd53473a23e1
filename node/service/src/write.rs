//! Proposes writes. A write has one of three results (G7): applied ([`AppliedWrite`]), unknown (a
//! [`Problem`] of kind [`Kind::OutcomeUnknown`]), or definitely not applied (any other
//! [`Problem`]).

use super::call::ServiceCall;
use super::find::FoundSession;
use crate::error::{Kind, Problem, problems};
use curfew_consensus::propose::{Done, NotDone, ProposeError, WriteDeadline};
use curfew_consensus::raft::{CONFIRMS_MAX, Cluster, ConfirmPlace, Confirmable};
use curfew_model::command::{Command, Outcome, Replayed, Revoke, Selector};
use curfew_model::domain::{CommandId, Idempotency, LogIndex, SessionStatus, Timestamp};
use curfew_platform::random;
use curfew_state::{IdempotentEnding, PUT_AGE_MAX_MS};
use curfew_telemetry::names;

const LOG_TARGET: &str = "curfew_api::service::write";

/// After how long a write under a key is given up, milliseconds. `apply` refuses it before that, so
/// it cannot overtake the next one.
const STORED_WAIT_MAX_MS: u64 = 2_000;

/// Proposes a command that no caller's deadline or idempotency key applies to.
///
/// # Errors
/// When the command was not applied, or its outcome is unknown.
pub async fn propose_as_node(cluster: &Cluster, command: Command) -> Result<Done, ProposeError> {
    cluster.propose(random::command_id(), command).await
}

impl ServiceCall<'_> {
    /// Proposes a command under the caller's idempotency key. `shown` is the secret that the response
    /// shows. It is stored encrypted, so that the response to a retry can show it again.
    ///
    /// # Errors
    /// When the command was not applied, or its outcome is unknown.
    pub async fn propose(
        self,
        command: Command,
        shown: Option<&[u8; 32]>,
    ) -> Result<Done, Problem> {
        let id = match &command {
            Command::Start(start) => CommandId(start.session_id.0),
            Command::StoreSession(put) => CommandId(put.session_id.0),
            _ => random::command_id(),
        };
        let is_start = matches!(command, Command::Start(_) | Command::StoreSession(_));
        let is_end = matches!(
            command,
            Command::Revoke(_) | Command::EndStoredSession(_) | Command::Refresh(_)
        );
        let (deadline, name) = (self.deadline(&command), self.name_showing(shown));
        let done = self
            .service
            .cluster
            .propose_until(deadline, id, command, name)
            .await?;
        match done.outcome {
            // The first version of a stored value is that of a new session.
            Outcome::Session(_) | Outcome::Count(1) if is_start => {
                metrics::counter!(names::SESSIONS_STARTED_TOTAL).increment(1);
            }
            Outcome::Count(count) if is_end => {
                metrics::counter!(names::SESSIONS_REVOKED_TOTAL).increment(count);
            }
            _ => {}
        }
        Ok(done)
    }

    /// Like [`Self::propose`]; a refusal by `apply` is an error too.
    ///
    /// # Errors
    /// When the command changed nothing, or its outcome is unknown.
    pub async fn write(
        self,
        command: Command,
        shown: Option<[u8; 32]>,
    ) -> Result<AppliedWrite, Problem> {
        let done = self.propose(command, shown.as_ref()).await?;
        Ok(AppliedWrite::from_done(done)?.showing(shown))
    }

    /// Proposes a revocation. The operation has checked that the caller may end these sessions.
    pub(crate) async fn revoke(
        self,
        selector: Selector,
        reason: Option<&str>,
    ) -> Result<AppliedWrite, Problem> {
        let revoke = Revoke {
            selector,
            reason: reason.map(str::to_owned),
            by: self.caller.name().to_owned(),
        };
        self.write(Command::Revoke(revoke), None).await
    }

    /// The time that a command has. Commands of operators may follow long work of the same call, and
    /// those that list their sessions cannot overtake anything: both count from now.
    fn deadline(self, command: &Command) -> WriteDeadline {
        let usual = WriteDeadline::usual(self.arrival.since());
        match command {
            Command::StoreSession(_)
            | Command::EndStoredSession(_)
            | Command::RenewStoredSession(_)
            | Command::NoteSessionRead(_)
            | Command::NoteApplicationRead(_)
            | Command::WritePlain(_)
            | Command::Transaction(_) => WriteDeadline {
                begin_ms: PUT_AGE_MAX_MS,
                end_ms: STORED_WAIT_MAX_MS,
                ..usual
            },
            Command::PutData(_) => WriteDeadline {
                begin_ms: PUT_AGE_MAX_MS,
                ..usual
            },
            Command::Revoke(revoke) if !matches!(revoke.selector, Selector::Listed(_)) => usual,
            Command::Start(_) | Command::Extend(_) | Command::Refresh(_) => usual,
            _ => WriteDeadline::usual(self.service.clock.boot()),
        }
    }

    /// Refuses a call that has waited too long, before work that does not end in one [`Self::propose`].
    ///
    /// # Errors
    /// [`NotDone::TooOld`].
    pub(crate) fn must_be_recent(self) -> Result<(), Problem> {
        let deadline = WriteDeadline::usual(self.arrival.since());
        if self.service.clock.boot().ms_since(deadline.since) > deadline.begin_ms {
            return Err(NotDone::TooOld.into());
        }
        Ok(())
    }

    /// Rejects a request field that needs a newer format level than the cluster has.
    ///
    /// # Errors
    /// If a member still runs an earlier release, or this node cannot catch up.
    pub async fn need_level(self, level: u32, field: &str) -> Result<(), Problem> {
        if !self.state().has_level(level) {
            self.catch_up().await?;
        }
        self.state().has_level(level).then_some(()).ok_or_else(|| {
            Problem::field(format!(
                "{field}: a member runs an earlier release; finish the upgrade first"
            ))
        })
    }

    /// The same call for a write that the idempotency key does not stand for.
    pub(crate) fn without_idempotency(self) -> Self {
        Self {
            idempotency: None,
            ..self
        }
    }

    /// The caller's idempotency key, with the secret that the response shows.
    pub(crate) fn name_showing(self, shown: Option<&[u8; 32]>) -> Option<Idempotency> {
        let Idempotency { scope, body, .. } = *self.idempotency?;
        let seal = |shown| {
            self.service
                .secrets
                .seal(&scope, &body, shown, random::bytes())
        };
        Some(Idempotency {
            scope,
            body,
            sealed: shown.map(seal),
        })
    }

    /// Records under the caller's idempotency key, if there is one, that something was done without
    /// a log entry of its own. The response shows `number`. An error is only logged, because the
    /// change itself is done: a retry that finds no record makes the change again, or finds it done.
    pub async fn note(self, number: u64) {
        if self.idempotency.is_some()
            && let Err(problem) = self.propose(Command::Note(number), None).await
        {
            let error = problem.detail();
            tracing::debug!(target: LOG_TARGET, error, "a write with an Idempotency-Key was not recorded");
        }
    }

    /// The recorded write of the caller's idempotency key, by this node's state.
    ///
    /// # Errors
    /// [`Kind::IdempotencyKeyReused`], or [`Kind::FirstAnswerGone`] when this node cannot decrypt the
    /// secret to show.
    pub fn done_before(self) -> Result<Option<AppliedWrite>, Problem> {
        let Some(name) = self.idempotency else {
            return Ok(None);
        };
        let (now, state) = (self.now(), self.state());
        let Replayed {
            index,
            session,
            count,
            sealed,
        } = match state.done_before(name, now) {
            None => return Ok(None),
            Some(IdempotentEnding::OtherBody) => return Err(problems::other_body()),
            Some(IdempotentEnding::Same(replayed)) => replayed,
        };
        let open = |sealed| self.service.secrets.unseal(&name.scope, &name.body, sealed);
        let shown = sealed.as_ref().map(open).transpose().map_err(|error| {
            tracing::error!(target: LOG_TARGET, %error, "a stored secret could not be decrypted");
            gone("this node cannot decrypt the secret in that response")
        })?;
        Ok(Some(AppliedWrite {
            count,
            now,
            is_repeated: true,
            session: session.map(|session| FoundSession::new(&state, session, now)),
            shown,
            ..AppliedWrite::at(index)
        }))
    }

    /// Reserves one of the places for concurrent confirmations (G4), if the caller wants one. To be
    /// called before the write is proposed.
    ///
    /// # Errors
    /// [`Kind::Overloaded`] when all places are taken, or the caller's key was revoked during the wait.
    pub async fn confirm_place(self, confirms: bool) -> Result<Option<ConfirmPlace>, Problem> {
        if !confirms {
            return Ok(None);
        }
        let place = self.service.cluster.admit_confirm().await.ok_or_else(|| {
            let detail = format!(
                "this node is already waiting for {CONFIRMS_MAX} confirmations, its limit; no changes were made. Retry later"
            );
            Problem::new(Kind::Overloaded, detail)
        })?;
        self.check_caller()?;
        Ok(Some(place))
    }
}

/// The error for a call with several writes, only some of which were applied. It must not state
/// that no changes were made.
pub(crate) fn in_part(what: &str, problem: &Problem) -> Problem {
    let cause = problems::cause_in(problem);
    Problem::new(
        Kind::OutcomeUnknown,
        format!("{what}: {cause}. Send the request again"),
    )
}

/// What a write did, now or in an earlier request with the same `Idempotency-Key`.
pub struct AppliedWrite {
    /// The log index of the write.
    pub index: LogIndex,
    /// The index of its first entry, if it has several.
    pub first_index: Option<LogIndex>,
    /// How many sessions the write ended, or the number that was passed to [`ServiceCall::note`].
    pub count: Option<u64>,
    /// The time from which a JWT in the response counts its lifetime.
    pub now: Timestamp,
    /// Whether an earlier request made the write, so that this response is a replay.
    pub is_repeated: bool,
    pub session: Option<FoundSession>,
    pub shown: Option<[u8; 32]>,
    pub place: Option<ConfirmPlace>,
    pub(crate) confirmable: Option<Confirmable>,
}

impl AppliedWrite {
    /// A write at this index that has no further results.
    pub fn at(index: LogIndex) -> Self {
        Self {
            index,
            first_index: None,
            count: None,
            now: Timestamp::default(),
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
    pub fn from_done(done: Done) -> Result<Self, Problem> {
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
                Timestamp::default(),
            )),
            Outcome::Refused(refusal) => Err(problems::refused(refusal).mark_final()),
            Outcome::Replayed(_) => Err(problems::done_before()),
        }
    }

    /// Adds the session that was written, and the time from which a JWT in the response counts its
    /// lifetime.
    pub(crate) fn with_session(self, session: FoundSession, now: Timestamp) -> Self {
        Self {
            session: Some(session),
            now,
            ..self
        }
    }

    /// Adds the secret that the response shows.
    pub fn showing(self, shown: Option<[u8; 32]>) -> Self {
        Self { shown, ..self }
    }

    /// Adds the place for the confirmation of the write, if the caller wants one.
    pub fn confirmed_in(self, place: Option<ConfirmPlace>) -> Self {
        Self { place, ..self }
    }

    /// Takes out the place for the confirmation, and the write to confirm.
    pub fn take_to_confirm(&mut self) -> (Option<ConfirmPlace>, Option<Confirmable>) {
        (self.place.take(), self.confirmable.take())
    }

    /// The number that was passed to [`ServiceCall::note`], for a change that has no log entry of its own.
    pub fn noted(&self) -> LogIndex {
        self.count.unwrap_or(self.index)
    }

    /// The session that was written.
    ///
    /// # Errors
    /// [`Kind::FirstAnswerGone`] when the record of the session has been deleted.
    pub fn session(&self) -> Result<&FoundSession, Problem> {
        still_there("the record of the session", self.session.as_ref())
    }

    /// The secret that the response shows, if there is one.
    pub fn shown(&self) -> Option<[u8; 32]> {
        self.shown
    }

    /// The secret that the response must show.
    ///
    /// # Errors
    /// [`Kind::FirstAnswerGone`] when none was stored: a node with another release made the write.
    pub fn must_have_shown(&self) -> Result<[u8; 32], Problem> {
        self.shown
            .ok_or_else(|| gone("the secret in that response was not stored"))
    }
}

/// Something that a replayed response needs, and that may have been deleted since the write.
///
/// # Errors
/// [`Kind::FirstAnswerGone`] when it has been deleted.
pub fn still_there<T>(what: &str, found: Option<T>) -> Result<T, Problem> {
    found.ok_or_else(|| gone(&format!("{what} no longer exists")))
}

/// The error when the response to a recorded write cannot be built again.
pub(crate) fn gone(why: &str) -> Problem {
    Problem::new(
        Kind::FirstAnswerGone,
        format!("the request was already applied, and its response is no longer available: {why}"),
    )
}
