//! Converts the errors of other modules into [`Problem`]s. Each one states whether the request was
//! definitely not applied or its outcome is unknown (G7).
//!
//! This module chooses the [`Kind`]. Only `error` maps a kind to its HTTP status.

use crate::actors::ActError;
use crate::error::{Kind, Problem, RefusedBy};
use curfew_consensus::feed::{AckError, SubscribeError};
use curfew_consensus::propose::{NotDone, ProposeError};
use curfew_consensus::raft::{BarrierError, CatchUpError, InitError, MembershipError, RewrapError};
use curfew_crypto::tokens::{MINTED_MAX_BYTES, MintError};
use curfew_model::command::Refusal;
use curfew_model::command::ValueFault;
use curfew_model::domain::{Cause, SessionId, SessionStatus, StateLimit, Timestamp};
use curfew_platform::clock::ACCEPT_COMMAND;

const LOG_TARGET: &str = "curfew_api::error::problems";

impl From<ProposeError> for Problem {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotDone(cause) => cause.into(),
            ProposeError::Unknown => Self::new(
                Kind::OutcomeUnknown,
                "timed out; the write may or may not have been applied. Retry with the same Idempotency-Key",
            ),
        }
    }
}

impl From<NotDone> for Problem {
    fn from(cause: NotDone) -> Self {
        match cause {
            NotDone::NoLeader => Self::new(
                Kind::NoLeader,
                "no leader could be reached; no changes were made. Retry, or try another node",
            ),
            NotDone::NotFormed => not_formed(),
            NotDone::Overloaded(bound) => Self::new(
                Kind::Overloaded,
                format!("the limit {bound} has been reached; no changes were made. Retry later"),
            ),
            NotDone::DiskFull => Self::new(
                Kind::DiskFull,
                "the leader's disk is full; no changes were made. Free up space on the leader, then retry",
            ),
            NotDone::Removed => Self::new(
                Kind::NoLeader,
                "this node was removed from the cluster; no changes were made. Try another node",
            ),
            NotDone::MixedReleases => {
                let why = "a member runs an earlier release that cannot read this write, or the leader has never heard from that member";
                Self::new(
                    Kind::Conflict,
                    format!(
                        "{why}; no changes were made. Upgrade and start all nodes first, or remove the member"
                    ),
                )
            }
            NotDone::TooOld => too_old(),
            NotDone::Draining => Self::new(
                Kind::Draining,
                "this node is shutting down; no changes were made. Try another node",
            ),
        }
    }
}

impl From<BarrierError> for Problem {
    fn from(error: BarrierError) -> Self {
        match error {
            BarrierError::Stale => Self::new(
                Kind::NodeStale,
                "a majority of the nodes did not respond in time; no changes were made. Retry, or try another node",
            ),
            BarrierError::Overloaded => Self::new(
                Kind::Overloaded,
                "too many requests are waiting for a majority of the nodes; no changes were made. Retry later",
            ),
            BarrierError::ClockUnconfirmed => clock_unconfirmed(),
            BarrierError::Stopped => Self::new(
                Kind::NodeStale,
                "this node has stopped serving requests, and `curfew health` on its machine shows why; no changes were made. Try another node",
            ),
        }
    }
}

impl From<CatchUpError> for Problem {
    fn from(error: CatchUpError) -> Self {
        match error {
            CatchUpError::Ahead => Self::new(
                Kind::PositionAhead,
                "the position is ahead of the cluster's log; send the request without it",
            ),
            CatchUpError::TimedOut => Self::new(
                Kind::NodeStale,
                "this node did not reach the position in time; retry, or try another node",
            ),
        }
    }
}

impl From<SubscribeError> for Problem {
    fn from(error: SubscribeError) -> Self {
        match error {
            SubscribeError::NotFormed => not_formed(),
            SubscribeError::Draining => NotDone::Draining.into(),
            SubscribeError::TooMany(max) => Self::new(
                Kind::Overloaded,
                format!(
                    "this node has reached its limit of {max} streams; connect to another node"
                ),
            ),
            SubscribeError::TooManyOfApiKey(max) => Self::new(
                Kind::TooManyStreams,
                format!(
                    "the API key has reached its limit of {max} streams on this node; use another node"
                ),
            ),
        }
    }
}

impl From<AckError> for Problem {
    fn from(error: AckError) -> Self {
        match error {
            AckError::NotHere => Self::new(
                Kind::UnknownSubscriber,
                "this API key has no open stream with this subscriber ID; use the ID from the stream's hello event",
            ),
            AckError::Ahead { reported, .. } => Self::field(format!(
                "index must be at most {reported}, the last index that was published"
            )),
        }
    }
}

impl From<InitError> for Problem {
    fn from(error: InitError) -> Self {
        match error {
            InitError::AlreadyFormed | InitError::NotYet(_) => {
                Self::new(Kind::Conflict, error.to_string())
            }
            InitError::Failed(_) => Self::new(Kind::OutcomeUnknown, error.to_string()),
        }
    }
}

impl From<MembershipError> for Problem {
    fn from(error: MembershipError) -> Self {
        let kind = match error {
            MembershipError::NoLeader => Kind::NoLeader,
            MembershipError::DiskFull => Kind::DiskFull,
            MembershipError::Unknown => Kind::OutcomeUnknown,
            MembershipError::NotAMember(_) => Kind::UnknownMember,
            MembershipError::Refused(_)
            | MembershipError::NotOurs(_)
            | MembershipError::UnderWay
            | MembershipError::IsLeader => Kind::Conflict,
        };
        Self::new(kind, error.to_string())
    }
}

/// Reports a failed snapshot. The reason is included because the caller is an operator.
pub fn no_snapshot(reason: &str) -> Problem {
    tracing::warn!(target: LOG_TARGET, reason, "no snapshot was built");
    Problem::new(Kind::Internal, format!("no snapshot was built: {reason}"))
}

impl From<RewrapError> for Problem {
    fn from(error: RewrapError) -> Self {
        match error {
            RewrapError::Lacking { .. } | RewrapError::NotFirst { .. } => {
                Self::new(Kind::SecretLacking, format!("nothing was done: {error}"))
            }
            RewrapError::NoLeader => {
                Self::new(Kind::NoLeader, format!("nothing was done: {error}"))
            }
            RewrapError::Barrier(cause) => cause.into(),
            RewrapError::Unwrap { .. } => Self::new(
                Kind::Conflict,
                format!("no changes were made, because this node cannot decrypt {error}"),
            ),
        }
    }
}

impl From<ActError> for Problem {
    fn from(error: ActError) -> Self {
        match error {
            ActError::Ended => Self::new(
                Kind::SessionExpired,
                "the session ended during the request; the user must log in again",
            ),
            ActError::NoSigningKeys => keys_closed(),
            ActError::Mint(error) => not_minted(error),
            ActError::Propose(error) => error.into(),
        }
    }
}

/// Reports that a write was applied but its JWT could not be issued. The message must not suggest
/// that no changes were made.
pub(crate) fn after_done(done: &str, error: ActError) -> Problem {
    let problem = Problem::from(error);
    let cause = cause_in(&problem);
    Problem::new(
        Kind::OutcomeUnknown,
        format!(
            "{done}, but the JWT could not be issued: {cause}. Retry with the same Idempotency-Key"
        ),
    )
}

/// Returns the message up to its first semicolon, for embedding in another error. The rest is
/// dropped because it may claim that no changes were made.
pub fn cause_in(problem: &Problem) -> &str {
    problem.detail().split("; ").next().unwrap_or_default()
}

fn keys_closed() -> Problem {
    Problem::new(
        Kind::SigningKeysClosed,
        "this node lacks the cluster secret that encrypts the signing keys: add that secret to the node and restart it",
    )
}

pub fn not_minted(error: MintError) -> Problem {
    match error {
        MintError::NoSigningKey => keys_closed(),
        MintError::Expired => Problem::new(
            Kind::SessionExpired,
            "the session has reached its absolute lifetime",
        ),
        MintError::TooLarge(bytes) => Problem::field(format!(
            "user_id, claims, and audience are too large combined: the JWT would have {bytes} bytes, and at most {MINTED_MAX_BYTES} are allowed"
        )),
        MintError::Claims(_) | MintError::NoUser | MintError::NoAudience | MintError::Signing => {
            tracing::error!(target: LOG_TARGET, %error, "failed to issue a JWT");
            Problem::new(
                Kind::Internal,
                "this node could not issue the JWT; see its log for the reason",
            )
        }
    }
}

/// Reports that the cluster cannot determine the time after an outage.
pub(crate) fn clock_unconfirmed() -> Problem {
    let why = "the cluster was down and cannot determine from its clocks for how long";
    Problem::new(
        Kind::NodeStale,
        format!(
            "{why}; no changes were made. Start all members and synchronize their clocks, or run `{ACCEPT_COMMAND}` on a member whose clock is correct"
        ),
    )
}

pub(crate) fn unknown_credential() -> Problem {
    Problem::new(
        Kind::SessionNotFound,
        "no session has this credential, or its record has been deleted; the user must log in",
    )
}

/// Checks that a session is active.
///
/// # Errors
/// [`Kind::SessionRevoked`] or [`Kind::SessionExpired`].
pub(crate) fn must_be_active(status: &SessionStatus) -> Result<(), Problem> {
    match status {
        SessionStatus::Active => Ok(()),
        SessionStatus::Expired(deadline) => Err(expired(deadline.idle, deadline.at)),
        SessionStatus::Ended(ending) => match &ending.cause {
            Cause::Expired(cause) => Err(expired(cause.idle, ending.at).mark_final()),
            Cause::Revoked(_) => Err(Problem::new(
                Kind::SessionRevoked,
                format!("the session was revoked at {}", ending.at),
            )),
            Cause::Evicted(_) => Err(Problem::new(
                Kind::SessionRevoked,
                format!(
                    "the session was evicted at {} to make room for a newer session of the same user",
                    ending.at
                ),
            )),
        },
    }
}

fn expired(idle: bool, at: Timestamp) -> Problem {
    let what = if idle {
        "idle timeout"
    } else {
        "absolute lifetime"
    };
    Problem::new(
        Kind::SessionExpired,
        format!("the session expired at {at} ({what})"),
    )
}

pub fn not_formed() -> Problem {
    Problem::new(
        Kind::NotFormed,
        "this node does not belong to a cluster yet; /readyz?verbose shows what it is waiting for",
    )
}

/// Converts a rejection from `apply` into an error.
pub fn refused(refusal: Refusal) -> Problem {
    let refused = match refusal {
        Refusal::Overloaded(_) => Some(RefusedBy::Capacity),
        Refusal::Taken(()) => Some(RefusedBy::Token),
        _ => return problem_of_refusal(refusal),
    };
    Problem {
        refused,
        ..problem_of_refusal(refusal)
    }
}

fn too_old() -> Problem {
    Problem::new(
        Kind::Overloaded,
        "the write took too long to reach the log; no changes were made. Retry",
    )
}

fn problem_of_refusal(refusal: Refusal) -> Problem {
    match refusal {
        Refusal::SessionNotFound(()) => Problem::new(
            Kind::UnknownSession,
            "there is no such session, or its record has been deleted",
        ),
        Refusal::SessionEnded(session) => ended(session.id),
        Refusal::ImportForgotten(ran_at) => Problem::new(
            Kind::Conflict,
            format!(
                "the last import for this application ran at {ran_at}, and the cluster no longer has a record of the logouts since then, so another run could restore logged-out sessions; to accept that risk, run `curfew import --anew`"
            ),
        ),
        Refusal::VersionConflict(version) => Problem::new(
            Kind::VersionMismatch,
            format!("the session has version {version}; read it again, then retry"),
        ),
        Refusal::SessionLimit(max) => Problem::new(
            Kind::SessionLimit,
            format!(
                "the user has {max} active sessions, the maximum that sessions_per_user_max allows; revoke one first"
            ),
        ),
        Refusal::Overloaded(StateLimit::SessionBytes) => Problem::new(
            Kind::Overloaded,
            "the sessions have reached session_bytes_max, which grows with sessions_max; no changes were made. Revoke sessions, or raise sessions_max",
        ),
        Refusal::Overloaded(StateLimit::ApplicationBytes) => Problem::new(
            Kind::Overloaded,
            "the application's sessions have reached application_bytes_max, three quarters of the \
             limit for all sessions; no changes were made. Revoke some of them, or raise \
             sessions_max",
        ),
        Refusal::Overloaded(StateLimit::DataBytes) => Problem::new(
            Kind::Overloaded,
            "session data has reached data_total_max_bytes; no changes were made. Revoke sessions, or raise that policy setting",
        ),
        Refusal::Overloaded(StateLimit::PlainBytes) => Problem::new(
            Kind::Overloaded,
            "the application's non-session keys have reached their quota; no changes were made. Raise it with `curfew applications fields NAME --quota-mib N`",
        ),
        // Clients compare these two messages with the ones that Redis returns.
        Refusal::BadValue(ValueFault::NoInteger(())) => {
            Problem::field("value is not an integer or out of range")
        }
        Refusal::BadValue(ValueFault::NoHash(())) => Problem::wrong_type(),
        Refusal::BadValue(ValueFault::NoIntegerField(())) => {
            Problem::field("hash value is not an integer")
        }
        Refusal::BadValue(ValueFault::TooLarge((bytes, max))) => Problem::too_large(format!(
            "the value has {bytes} bytes, and session_data_max_bytes allows {max}; store less in the session, or raise the setting"
        )),
        Refusal::BadValue(ValueFault::Overflow(())) => {
            Problem::field("increment or decrement would overflow")
        }
        Refusal::Overloaded(StateLimit::Visitors) => Problem::new(
            Kind::Overloaded,
            "the policy does not allow anonymous sessions; no changes were made. Send user_id, or raise visitors_max",
        ),
        Refusal::Overloaded(StateLimit::PendingTheft) => Problem::new(
            Kind::Overloaded,
            "the cluster is still revoking stored sessions after a compromise; no changes were made. Retry later",
        ),
        Refusal::Overloaded(limit @ (StateLimit::Providers | StateLimit::Webhooks)) => {
            Problem::new(
                Kind::Conflict,
                format!("the limit {limit} has been reached; remove one first"),
            )
        }
        Refusal::Overloaded(bound) => Problem::new(
            Kind::Overloaded,
            format!("the limit {bound} has been reached; no changes were made. Retry later"),
        ),
        Refusal::CommandTooOld(()) => too_old(),
        Refusal::SequenceIdClosed(()) => ProposeError::Unknown.into(),
        Refusal::UnknownApplication(()) => Problem::new(
            Kind::UnknownApplication,
            "there is no such application; `curfew applications list` shows the applications that have been added",
        ),
        Refusal::ApplicationExists(()) => Problem::new(
            Kind::Conflict,
            "an application with this name already exists; to create another API key for it, run `curfew api-keys create` with --application",
        ),
        Refusal::AudienceTaken(()) => audience_taken(),
        Refusal::ApplicationHasApiKeys(()) => Problem::new(
            Kind::Conflict,
            "the application still has API keys; revoke them first",
        ),
        Refusal::ApplicationInUse(()) => Problem::new(
            Kind::Conflict,
            "the application still has an identity provider, a webhook, or non-session keys; remove them first. `curfew applications fields NAME --clear-plain` converts non-session keys into sessions, which you can then revoke",
        ),
        Refusal::UnknownProvider(()) => Problem::new(
            Kind::UnknownProvider,
            "there is no such provider; `curfew providers list` shows the providers",
        ),
        Refusal::ProviderExists(name) => Problem::new(
            Kind::Conflict,
            format!(
                "the provider {name} has the same name, or the same issuer, client ID, and application; to change one of these, remove it first"
            ),
        ),
        Refusal::LoggedOut(()) => Problem::new(
            Kind::LoggedOut,
            "the identity provider has already logged out this ID token's login; no session was started. The user must log in again",
        ),
        Refusal::UnknownWebhook(()) => Problem::new(
            Kind::UnknownWebhook,
            "there is no such webhook; `curfew webhooks list` shows the webhooks",
        ),
        Refusal::WebhookExists(()) => Problem::new(
            Kind::Conflict,
            "a webhook with this name already exists; choose a different name",
        ),
        Refusal::WebhookLacksSecret(()) => Problem::new(
            Kind::Conflict,
            "the webhook's secret was removed after a compromise; run `curfew webhooks rotate` first",
        ),
        Refusal::WrongPhase(()) => not_formed(),
        Refusal::AboveCap(cap) => Problem::new(
            Kind::AbovePolicyCap,
            format!("a value may be at most {cap}"),
        ),
        Refusal::KeyringChanged(_) => Problem::new(
            Kind::Conflict,
            "the signing keys changed during the request; no changes were made. List them before you retry",
        ),
        Refusal::CaChanged(()) => Problem::new(
            Kind::Conflict,
            "the CAs changed during the request; no changes were made. Run `curfew ca show` before you retry",
        ),
        Refusal::NextKeyTooYoung(at) => Problem::new(
            Kind::NextKeyTooYoung,
            format!(
                "verifiers may not have the next signing key yet; it can sign starting at {at}. Wait, or send force"
            ),
        ),
        Refusal::UnknownSigningKey(()) => Problem::new(
            Kind::UnknownSigningKey,
            "there is no signing key with this kid",
        ),
        Refusal::PolicyChanged(version) => Problem::new(
            Kind::VersionMismatch,
            format!("the policy has version {version}; read it again, then retry"),
        ),
        Refusal::UnknownApiKey(()) => Problem::new(Kind::UnknownApiKey, "there is no such API key"),
        Refusal::NameTaken(()) => Problem::new(
            Kind::Conflict,
            "another API key has this name; choose a different one",
        ),
        Refusal::InFuture(now) => Problem::field(format!(
            "issued_before must not be in the future; cluster time is {now}"
        )),
        Refusal::OtherBody(()) => other_body(),
        Refusal::TooManyIdempotentWrites(()) => Problem::new(
            Kind::TooManyIdempotentWrites,
            "the cluster cannot record more writes with an Idempotency-Key; no changes were made. Retry later",
        ),
        Refusal::UnknownInvitation(()) => {
            Problem::new(Kind::UnknownInvitation, "there is no such invitation")
        }
        Refusal::InvitationClosed(()) => Problem::new(
            Kind::Conflict,
            "the invitation has expired or was used; create a new one",
        ),
        Refusal::ClockIsSound(at) => Problem::new(
            Kind::Conflict,
            format!("cluster time is {at}, which is not ahead of the clock; no changes were made"),
        ),
        Refusal::Taken(()) => Problem::new(
            Kind::Conflict,
            "the generated ID or token is already in use; no changes were made. Retry",
        ),
    }
}

pub fn audience_taken() -> Problem {
    Problem::new(
        Kind::Conflict,
        "another application has this audience, or the cluster itself uses it, so other services would accept the JWTs; set a different audience (--audience)",
    )
}

pub(crate) fn other_body() -> Problem {
    Problem::new(
        Kind::IdempotencyKeyReused,
        "the Idempotency-Key was used with a different body or query; no changes were made. Use a new key",
    )
}

/// Reports that an idempotent write was already applied but its response cannot currently be
/// replayed.
pub(crate) fn done_before() -> Problem {
    Problem::new(
        Kind::OutcomeUnknown,
        "an earlier request with this Idempotency-Key was applied, but its response is not available now. Retry with the same key",
    )
}

pub fn ended(id: SessionId) -> Problem {
    Problem::new(
        Kind::SessionEnded,
        format!("the session {id} has ended and can no longer be changed"),
    )
}

/// Reports an outcome that `command` should never produce, which indicates a bug.
pub(crate) fn surprise(command: &'static str) -> Problem {
    tracing::error!(target: LOG_TARGET, command, "a command had an unexpected outcome");
    Problem::new(
        Kind::OutcomeUnknown,
        "the write was applied, but with an unexpected outcome; see this node's log for the command",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::session;
    use curfew_model::domain::{Ending, Expired, Timestamp};
    use std::sync::Arc;

    fn status(problem: impl Into<Problem>) -> (u16, &'static str) {
        let kind = problem.into().kind();
        (kind.status(), kind.code())
    }

    #[test]
    fn not_done_is_503_and_unknown_is_504() {
        for (cause, code) in [
            (NotDone::NoLeader, "no_leader"),
            (NotDone::NotFormed, "not_formed"),
            (NotDone::Overloaded("proposals_max"), "overloaded"),
            (NotDone::DiskFull, "disk_full"),
            (NotDone::Draining, "draining"),
        ] {
            assert_eq!(status(ProposeError::NotDone(cause)), (503, code));
        }
        for unknown in [
            Problem::from(ProposeError::Unknown),
            MembershipError::Unknown.into(),
            InitError::Failed(String::new()).into(),
        ] {
            assert_eq!(status(unknown), (504, "outcome_unknown"));
        }
        assert_eq!(
            status(ActError::NoSigningKeys),
            (503, "signing_keys_closed"),
            "without a cluster there is no session to make a JWT for"
        );
        assert_eq!(
            status(after_done(
                "the session was started",
                ActError::NoSigningKeys
            )),
            (504, "outcome_unknown"),
            "what is done is never called refused"
        );
        let in_part = after_done("the session was started", NotDone::Draining.into());
        assert!(
            in_part.detail().contains("shutting down")
                && !in_part.detail().contains("no changes were made"),
            "{in_part:?}"
        );
        assert_eq!(status(MembershipError::NoLeader), (503, "no_leader"));
        assert_eq!(
            status(MembershipError::from(ProposeError::NotDone(
                NotDone::DiskFull
            ))),
            (503, "disk_full")
        );
    }

    #[test]
    fn read_without_a_majority_is_refused() {
        assert_eq!(status(BarrierError::Stale), (503, "node_stale"));
        assert_eq!(status(BarrierError::Overloaded), (503, "overloaded"));
        assert_eq!(status(BarrierError::ClockUnconfirmed), (503, "node_stale"));
        assert_eq!(status(CatchUpError::TimedOut), (503, "node_stale"));
        assert_eq!(status(CatchUpError::Ahead), (400, "position_ahead"));
    }

    #[test]
    fn every_refusal_has_its_error() {
        let ended = || {
            Arc::new(curfew_model::domain::Session {
                ended: Some(ending()),
                ..session()
            })
        };
        for (refusal, answer) in [
            (Refusal::SessionNotFound(()), (404, "session_not_found")),
            (Refusal::SessionEnded(ended()), (409, "session_ended")),
            (Refusal::VersionConflict(3), (412, "version_mismatch")),
            (Refusal::SessionLimit(5), (409, "session_limit_reached")),
            (
                Refusal::Overloaded(StateLimit::Sessions),
                (503, "overloaded"),
            ),
            (Refusal::CommandTooOld(()), (503, "overloaded")),
            (Refusal::WrongPhase(()), (503, "not_formed")),
            (Refusal::AboveCap(16), (400, "above_policy_cap")),
            (Refusal::Taken(()), (409, "conflict")),
            (Refusal::OtherBody(()), (422, "idempotency_key_reused")),
            (
                Refusal::TooManyIdempotentWrites(()),
                (429, "too_many_keyed_writes"),
            ),
        ] {
            assert_eq!(status(refused(refusal)), answer);
        }
    }

    fn ending() -> Ending {
        Ending {
            at: Timestamp(0),
            index: 9,
            cause: curfew_model::domain::Cause::Expired(Expired { idle: false }),
        }
    }
}
