//! Proposes writes. A write has one of three results (G7): applied ([`AppliedWrite`]), unknown (a
//! [`Problem`] of kind [`Kind::OutcomeUnknown`]), or definitely not applied (any other
//! [`Problem`]).

use super::call::ServiceCall;
use super::lookup::SessionWithStatus;
use crate::actors::PatchError;
use crate::error::{Kind, Problem, problems};
use crate::fairness::WritePlace;
use curfew_consensus::propose::{CommittedWrite, NotApplied, ProposeError, WriteDeadline};
use curfew_consensus::raft::{CONFIRMS_MAX, Cluster, ConfirmPermit, ConfirmTarget};
use curfew_model::command::{
    Command, Outcome, Rebased, Rejection, ReplayedWrite, RequestGuard, Revoke, SaveOutcome,
    Selector,
};
use curfew_model::command_rules::Deadline;
use curfew_model::domain::{CommandId, Idempotency, LogIndex, Session, SessionStatus, Timestamp};
use curfew_platform::clock::wait;
use curfew_platform::random;
use curfew_state::{IdempotencyMatch, PUT_AGE_MAX_MS};
use curfew_telemetry::names;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// Timeout for a write to a stored key. `apply` starts rejecting the write before this elapses, so
/// a timed-out write cannot overwrite a later one.
const STORED_WRITE_TIMEOUT_MS: u64 = 2_000;

static SESSIONS_STARTED: LazyLock<metrics::Counter> =
    LazyLock::new(|| metrics::counter!(names::SESSIONS_STARTED_TOTAL));

/// Proposes a command on the node's own behalf, without a caller's deadline or idempotency key.
pub async fn propose_as_node(
    cluster: &Cluster,
    command: Command,
) -> Result<CommittedWrite, ProposeError> {
    cluster.propose(random::command_id(), command).await
}

impl ServiceCall<'_> {
    /// Authorizes a command, and proposes it with the caller's idempotency key. If the response will contain a
    /// `secret`, it is stored encrypted so that a retry can return it again.
    pub(crate) async fn propose(
        self,
        command: Command,
        secret: Option<&[u8; 32]>,
    ) -> Result<CommittedWrite, Problem> {
        let rules = command.rules();
        self.authorize(rules.permission)?;
        let deadline = self.deadline(rules.deadline);
        let id = match &command {
            Command::Start(start) => CommandId(start.session_id.0),
            Command::StoreSession(put) => CommandId(put.session_id.0),
            _ => random::command_id(),
        };
        let is_start = matches!(command, Command::Start(_) | Command::StoreSession(_));
        let is_revocation = matches!(
            command,
            Command::Revoke(_) | Command::EndStoredSession(_) | Command::Refresh(_)
        );
        let idempotency = self.idempotency_with_secret(secret);
        let is_logout = || rules.is_urgent || self.state().may_use_reserve(&command, self.now());
        let _place = self.wait_for_place(deadline, is_logout).await?;
        let applied = self
            .service
            .cluster
            .propose_with_deadline(deadline, id, command, idempotency)
            .await?;
        match applied.outcome {
            Outcome::Session(_) if is_start => SESSIONS_STARTED.increment(1),
            Outcome::Count(number)
                if is_start && SaveOutcome::decode(number) == SaveOutcome::Saved(1) =>
            {
                SESSIONS_STARTED.increment(1);
            }
            Outcome::Count(count) if is_revocation => {
                metrics::counter!(names::SESSIONS_REVOKED_TOTAL).increment(count);
            }
            _ => {}
        }
        Ok(self.with_current_overlap(applied))
    }

    /// Brings the age of a superseding operation up to date. The caller compares it with the age of
    /// its request, which includes the time that the rejection took to commit.
    fn with_current_overlap(self, mut applied: CommittedWrite) -> CommittedWrite {
        if let Outcome::Rejected(Rejection::Superseded(overlap)) = &mut applied.outcome {
            overlap.checked_at = overlap.checked_at.max(self.service.cluster.leader_time());
        }
        applied
    }

    /// Like [`Self::propose`], but also treats a rejection by `apply` as an error.
    pub async fn write(
        self,
        command: Command,
        secret: Option<[u8; 32]>,
    ) -> Result<AppliedWrite, Problem> {
        let applied = self.propose(command, secret.as_ref()).await?;
        Ok(AppliedWrite::from_applied(applied)?.with_secret(secret))
    }

    /// Like [`Self::propose`], for a command that is built from a session's latest record. This
    /// node's other updates to the session wait until it completes.
    pub(crate) async fn propose_update(
        self,
        session: &Arc<Session>,
        secret: Option<&[u8; 32]>,
        build: impl Fn(&Session) -> Result<Command, Problem> + Send + 'static,
    ) -> Result<CommittedWrite, Problem> {
        let (caller, view) = (self.caller.clone(), self.service.cluster.view().clone());
        let build_authorized = move |current: &Session| {
            let command = build(current)?;
            caller.authorize(command.rules().permission, || view.read())?;
            Ok(command)
        };
        let idempotency = self.idempotency_with_secret(secret);
        let deadline = self.deadline(Deadline::FromArrival);
        let _place = self.wait_for_place(deadline, || false).await?;
        let actors = &self.service.actors;
        let result = actors.update(session, idempotency, build_authorized).await;
        let result = result.map(|applied| self.with_current_overlap(applied));
        result.map_err(|error| match error {
            PatchError::Aborted(problem) => problem,
            PatchError::Propose(error) => error.into(),
        })
    }

    /// Waits until the caller's application may have another write in flight. A logout never waits.
    async fn wait_for_place(
        self,
        deadline: WriteDeadline,
        is_logout: impl FnOnce() -> bool,
    ) -> Result<Option<WritePlace>, Problem> {
        let next_place = match self.service.fairness.begin_write(self.caller) {
            Ok(place) => return Ok(Some(place)),
            Err(_) if is_logout() => return Ok(None),
            Err(next_place) => next_place,
        };
        let age_ms = self.service.clock.boot().ms_since(deadline.started_at);
        let wait_max = Duration::from_millis(deadline.submit_timeout_ms.saturating_sub(age_ms));
        let Ok(Ok(place)) = Box::pin(wait::timeout(wait_max, next_place)).await else {
            let detail = "this application sends more writes than its share of the node; no changes were made. Retry later";
            return Err(Problem::new(Kind::Overloaded, detail));
        };
        self.revalidate_caller()?;
        Ok(Some(place))
    }

    /// Proposes a revocation. The calling operation must have checked access to the sessions.
    pub async fn revoke(
        self,
        selector: Selector,
        reason: Option<&str>,
    ) -> Result<AppliedWrite, Problem> {
        self.revoke_for_request(selector, reason, None).await
    }

    /// Like [`Self::revoke`], for a revocation that stops the logins in flight of all other requests.
    pub(crate) async fn revoke_for_request(
        self,
        selector: Selector,
        reason: Option<&str>,
        request: Option<RequestGuard>,
    ) -> Result<AppliedWrite, Problem> {
        let revoke = Revoke {
            request_id: request.map(|request| request.id),
            selector,
            reason: reason.map(str::to_owned),
            revoked_by: self.caller.name().to_owned(),
        };
        self.write(Command::Revoke(revoke), None).await
    }

    fn deadline(self, rule: Deadline) -> WriteDeadline {
        let standard = WriteDeadline::starting_at(self.arrival.since());
        match rule {
            Deadline::FromArrival => standard,
            Deadline::Data => WriteDeadline {
                submit_timeout_ms: PUT_AGE_MAX_MS,
                ..standard
            },
            Deadline::StoredKey => WriteDeadline {
                submit_timeout_ms: PUT_AGE_MAX_MS,
                total_timeout_ms: STORED_WRITE_TIMEOUT_MS,
                ..standard
            },
            Deadline::FromProposal => WriteDeadline::starting_at(self.service.clock.boot()),
        }
    }

    /// Rejects a call that has been queued too long. Used before work that is not a single
    /// [`Self::propose`].
    pub fn ensure_within_deadline(self) -> Result<(), Problem> {
        let deadline = WriteDeadline::starting_at(self.arrival.since());
        if self.service.clock.boot().ms_since(deadline.started_at) > deadline.submit_timeout_ms {
            return Err(NotApplied::TooOld.into());
        }
        Ok(())
    }

    pub fn without_idempotency(self) -> Self {
        Self {
            idempotency: None,
            ..self
        }
    }

    /// Returns the caller's idempotency key with the encrypted `secret` attached.
    fn idempotency_with_secret(self, secret: Option<&[u8; 32]>) -> Option<Idempotency> {
        let Idempotency { scope, body, .. } = *self.idempotency?;
        let seal = |secret| {
            self.service
                .secrets
                .seal(&scope, &body, secret, random::bytes())
        };
        Some(Idempotency {
            application: self.caller.application().to_owned(),
            scope,
            body,
            sealed: secret.map(seal),
        })
    }

    /// Records `value` under the caller's idempotency key, for an operation that has no log entry
    /// of its own. Errors are only logged, because the operation has already succeeded and is safe
    /// to retry.
    pub(crate) async fn record_idempotent_result(self, value: u64) {
        if self.idempotency.is_some()
            && let Err(problem) = self.propose(Command::Note(value), None).await
        {
            let error = problem.detail();
            tracing::debug!(error, "a write with an Idempotency-Key was not recorded");
        }
    }

    /// Records a change outside the replicated state, so that a retry with the same
    /// `Idempotency-Key` finds it.
    pub async fn record_for_retries(self, index: LogIndex) -> AppliedWrite {
        self.record_idempotent_result(index).await;
        AppliedWrite::at_index(index)
    }

    /// Looks up an earlier write with the caller's idempotency key in the local state.
    pub fn find_previous_write(self) -> Result<Option<AppliedWrite>, Problem> {
        let Some(idempotency) = self.idempotency else {
            return Ok(None);
        };
        let now = self.now();
        let state = self.state();
        let ReplayedWrite {
            index,
            session,
            count,
            sealed,
        } = match state.check_idempotency(idempotency, now) {
            None => return Ok(None),
            Some(IdempotencyMatch::BodyMismatch) => return Err(problems::idempotency_key_reused()),
            Some(IdempotencyMatch::Replay(replayed)) => replayed,
        };
        let decrypt = |sealed| {
            self.service
                .secrets
                .unseal(&idempotency.scope, &idempotency.body, sealed)
        };
        let secret = sealed.as_ref().map(decrypt).transpose().map_err(|error| {
            tracing::error!(%error, "a stored secret could not be decrypted");
            replay_unavailable_error("this node cannot decrypt the secret in that response")
        })?;
        Ok(Some(AppliedWrite {
            count,
            now,
            is_replay: true,
            session: session.map(|session| SessionWithStatus::new(&state, session, now)),
            secret,
            ..AppliedWrite::at_index(index)
        }))
    }

    /// Acquires a confirmation permit (G4) if `confirm` is set. Call this before proposing the
    /// write.
    pub async fn acquire_confirm_permit(
        self,
        confirm: bool,
    ) -> Result<Option<ConfirmPermit>, Problem> {
        if !confirm {
            return Ok(None);
        }
        let permit = self.service.cluster.acquire_confirm_permit().await.ok_or_else(|| {
            let detail = format!(
                "this node is already waiting for {CONFIRMS_MAX} confirmations, its limit; no changes were made. Retry later"
            );
            Problem::new(Kind::Overloaded, detail)
        })?;
        self.revalidate_caller()?;
        Ok(Some(permit))
    }
}

/// Builds the error for a partially applied call. It must not claim that no changes were made.
pub fn partial_write_error(summary: &str, problem: &Problem) -> Problem {
    let cause = problems::extract_cause(problem);
    Problem::new(
        Kind::OutcomeUnknown,
        format!("{summary}: {cause}. Send the request again"),
    )
}

/// The result of a write, possibly replayed from an earlier request with the same
/// `Idempotency-Key`.
pub struct AppliedWrite {
    pub index: LogIndex,
    /// The index of the first log entry, if the write spans several.
    pub first_index: Option<LogIndex>,
    /// The number of revoked sessions, or the index passed to [`ServiceCall::record_for_retries`].
    pub count: Option<u64>,
    /// Replaces `count` if a transaction differed from its draft.
    pub rebased: Option<Box<Rebased>>,
    /// The start of the lifetime of any JWT in the response.
    pub now: Timestamp,
    pub is_replay: bool,
    pub session: Option<SessionWithStatus>,
    pub secret: Option<[u8; 32]>,
    pub confirm_permit: Option<ConfirmPermit>,
    pub(crate) confirmable: Option<ConfirmTarget>,
}

impl AppliedWrite {
    pub fn at_index(index: LogIndex) -> Self {
        Self {
            index,
            first_index: None,
            count: None,
            rebased: None,
            now: Timestamp::default(),
            is_replay: false,
            session: None,
            secret: None,
            confirm_permit: None,
            confirmable: None,
        }
    }

    /// Converts the outcome of an applied command.
    pub(crate) fn from_applied(applied: CommittedWrite) -> Result<Self, Problem> {
        let write = Self {
            confirmable: Some(ConfirmTarget::from_write(&applied)),
            ..Self::at_index(applied.index)
        };
        match applied.outcome {
            Outcome::Done => Ok(write),
            Outcome::Count(count) => Ok(Self {
                count: Some(count),
                ..write
            }),
            Outcome::Rebased(rebased) => Ok(Self {
                rebased: Some(rebased),
                ..write
            }),
            Outcome::Session(session) => Ok(write.with_session(
                SessionWithStatus {
                    session,
                    status: SessionStatus::Active,
                },
                Timestamp::default(),
            )),
            Outcome::Rejected(rejection) => Err(problems::from_rejection(rejection).mark_final()),
            Outcome::Replayed(_) => Err(problems::already_applied()),
        }
    }

    /// Attaches the written session. A JWT in the response measures its lifetime from `now`.
    pub(crate) fn with_session(self, session: SessionWithStatus, now: Timestamp) -> Self {
        Self {
            session: Some(session),
            now,
            ..self
        }
    }

    /// Attaches the secret to return in the response.
    pub fn with_secret(self, secret: Option<[u8; 32]>) -> Self {
        Self { secret, ..self }
    }

    pub fn with_confirm_permit(self, permit: Option<ConfirmPermit>) -> Self {
        Self {
            confirm_permit: permit,
            ..self
        }
    }

    /// Takes the confirmation permit and the write to confirm.
    pub fn take_pending_confirmation(&mut self) -> (Option<ConfirmPermit>, Option<ConfirmTarget>) {
        (self.confirm_permit.take(), self.confirmable.take())
    }

    /// Returns the index passed to [`ServiceCall::record_for_retries`], falling back to the
    /// log index.
    pub fn recorded_result(&self) -> LogIndex {
        self.count.unwrap_or(self.index)
    }

    /// Returns the written session.
    pub fn session(&self) -> Result<&SessionWithStatus, Problem> {
        require_for_replay("the record of the session", self.session.as_ref())
    }

    pub fn secret(&self) -> Option<[u8; 32]> {
        self.secret
    }

    /// Returns the secret that the write issued.
    pub fn issued_secret(&self) -> Result<[u8; 32], Problem> {
        self.secret
            .ok_or_else(|| replay_unavailable_error("the secret in that response was not stored"))
    }
}

/// Unwraps a value that a replayed response needs.
pub fn require_for_replay<T>(description: &str, value: Option<T>) -> Result<T, Problem> {
    value.ok_or_else(|| replay_unavailable_error(&format!("{description} no longer exists")))
}

pub(crate) fn replay_unavailable_error(reason: &str) -> Problem {
    Problem::new(
        Kind::FirstResponseGone,
        format!(
            "the request was already applied, and its response is no longer available: {reason}"
        ),
    )
}
