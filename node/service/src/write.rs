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

/// Timeout for a write to a stored key. `apply` starts rejecting the write before this elapses, so
/// a timed-out write cannot overwrite a later one.
const STORED_WAIT_MAX_MS: u64 = 2_000;

/// Proposes a command on the node's own behalf, without a caller's deadline or idempotency key.
///
/// # Errors
/// Fails if the command was not applied or its outcome is unknown.
pub async fn propose_as_node(cluster: &Cluster, command: Command) -> Result<Done, ProposeError> {
    cluster.propose(random::command_id(), command).await
}

impl ServiceCall<'_> {
    /// Proposes a command with the caller's idempotency key. If the response will contain a
    /// `secret`, it is stored encrypted so that a retry can return it again.
    ///
    /// # Errors
    /// Fails if the command was not applied or its outcome is unknown.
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
            // Version 1 of a stored value means that a new session started.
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

    /// Like [`Self::propose`], but also treats a rejection by `apply` as an error.
    pub async fn write(
        self,
        command: Command,
        shown: Option<[u8; 32]>,
    ) -> Result<AppliedWrite, Problem> {
        let done = self.propose(command, shown.as_ref()).await?;
        Ok(AppliedWrite::from_done(done)?.showing(shown))
    }

    /// Proposes a revocation. The calling operation must have checked access to the sessions.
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

    /// Returns the deadline for `command`, normally measured from the request's arrival. It is
    /// measured from now for admin commands, which may follow slow work in the same call, and for
    /// revocations of listed sessions, which are safe to reorder.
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

    /// Rejects a call that has been queued too long. Used before work that is not a single
    /// [`Self::propose`].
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
    /// Fails if a member still runs an earlier release or this node cannot catch up.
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

    pub(crate) fn without_idempotency(self) -> Self {
        Self {
            idempotency: None,
            ..self
        }
    }

    /// Returns the caller's idempotency key with the encrypted `secret` attached.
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

    /// Records `value` under the caller's idempotency key, for an operation that has no log entry
    /// of its own. Errors are only logged, because the operation has already succeeded and is safe
    /// to retry.
    pub async fn note(self, number: u64) {
        if self.idempotency.is_some()
            && let Err(problem) = self.propose(Command::Note(number), None).await
        {
            let error = problem.detail();
            tracing::debug!(target: LOG_TARGET, error, "a write with an Idempotency-Key was not recorded");
        }
    }

    /// Looks up an earlier write with the caller's idempotency key in the local state.
    ///
    /// # Errors
    /// [`Kind::IdempotencyKeyReused`], or [`Kind::FirstResponseGone`] if this node cannot decrypt
    /// the stored secret.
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

    /// Acquires a confirmation permit (G4) if `confirm` is set. Call this before proposing the
    /// write.
    ///
    /// # Errors
    /// Fails if no permit is available or the caller's API key was revoked while waiting.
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

/// Builds the error for a partially applied call. It must not claim that no changes were made.
pub(crate) fn in_part(what: &str, problem: &Problem) -> Problem {
    let cause = problems::cause_in(problem);
    Problem::new(
        Kind::OutcomeUnknown,
        format!("{what}: {cause}. Send the request again"),
    )
}

/// The result of a write, possibly replayed from an earlier request with the same
/// `Idempotency-Key`.
pub struct AppliedWrite {
    pub index: LogIndex,
    /// The index of the first log entry, if the write spans several.
    pub first_index: Option<LogIndex>,
    /// The number of revoked sessions, or the value passed to
    /// [`ServiceCall::record_idempotent_result`].
    pub count: Option<u64>,
    /// The start of the lifetime of any JWT in the response.
    pub now: Timestamp,
    pub is_repeated: bool,
    pub session: Option<FoundSession>,
    pub shown: Option<[u8; 32]>,
    pub place: Option<ConfirmPlace>,
    pub(crate) confirmable: Option<Confirmable>,
}

impl AppliedWrite {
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

    /// Converts the outcome of an applied command.
    ///
    /// # Errors
    /// Fails if the command was rejected or had already been applied.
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

    /// Attaches the written session. A JWT in the response measures its lifetime from `now`.
    pub(crate) fn with_session(self, session: FoundSession, now: Timestamp) -> Self {
        Self {
            session: Some(session),
            now,
            ..self
        }
    }

    /// Attaches the secret to return in the response.
    pub fn showing(self, shown: Option<[u8; 32]>) -> Self {
        Self { shown, ..self }
    }

    pub fn confirmed_in(self, place: Option<ConfirmPlace>) -> Self {
        Self { place, ..self }
    }

    /// Takes the confirmation permit and the write to confirm.
    pub fn take_to_confirm(&mut self) -> (Option<ConfirmPlace>, Option<Confirmable>) {
        (self.place.take(), self.confirmable.take())
    }

    /// Returns the value passed to [`ServiceCall::record_idempotent_result`], falling back to the
    /// log index.
    pub fn noted(&self) -> LogIndex {
        self.count.unwrap_or(self.index)
    }

    /// Returns the written session.
    ///
    /// # Errors
    /// [`Kind::FirstResponseGone`] if the session's record has been deleted.
    pub fn session(&self) -> Result<&FoundSession, Problem> {
        still_there("the record of the session", self.session.as_ref())
    }

    pub fn shown(&self) -> Option<[u8; 32]> {
        self.shown
    }

    /// Returns the secret that the write issued.
    ///
    /// # Errors
    /// [`Kind::FirstResponseGone`] if the write was made by another release that did not store it.
    pub fn must_have_shown(&self) -> Result<[u8; 32], Problem> {
        self.shown
            .ok_or_else(|| gone("the secret in that response was not stored"))
    }
}

/// Unwraps a value that a replayed response needs.
///
/// # Errors
/// [`Kind::FirstResponseGone`] if the value has been deleted since the write.
pub fn still_there<T>(what: &str, found: Option<T>) -> Result<T, Problem> {
    found.ok_or_else(|| gone(&format!("{what} no longer exists")))
}

pub(crate) fn gone(why: &str) -> Problem {
    Problem::new(
        Kind::FirstAnswerGone,
        format!("the request was already applied, and its response is no longer available: {why}"),
    )
}
