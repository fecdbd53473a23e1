//! Converts the errors of other modules into [`Problem`]s. Each one states whether the request was
//! definitely not applied or its outcome is unknown (G7).
//!
//! This module chooses the [`Kind`]. Only `error` maps a kind to its HTTP status.

use crate::actors::ActorError;
use crate::error::{Kind, Problem, RejectionCause};
use crate::scope::ApiScope;
use curfew_consensus::feed::{AckError, SubscribeError};
use curfew_consensus::propose::{NotApplied, ProposeError};
use curfew_consensus::raft::{BarrierError, CatchUpError, InitError, MembershipError, RewrapError};
use curfew_crypto::tokens::{MINTED_JWT_MAX_BYTES, MintError};
use curfew_model::command::Rejection;
use curfew_model::command::ValueError;
use curfew_model::domain::{EndCause, SessionId, SessionStatus, StateLimit, Timestamp};
use curfew_platform::clock::ACCEPT_COMMAND;

impl From<ProposeError> for Problem {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotApplied(cause) => cause.into(),
            ProposeError::Unknown => Self::new(
                Kind::OutcomeUnknown,
                "timed out; the write may or may not have been applied. Retry with the same Idempotency-Key",
            ),
        }
    }
}

impl From<NotApplied> for Problem {
    fn from(cause: NotApplied) -> Self {
        match cause {
            NotApplied::NoLeader => Self::new(
                Kind::NoLeader,
                "no leader could be reached; no changes were made. Retry, or try another node",
            ),
            NotApplied::NotFormed => not_formed(),
            NotApplied::Overloaded(limit) => Self::new(
                Kind::Overloaded,
                format!("the limit {limit} has been reached; no changes were made. Retry later"),
            ),
            NotApplied::DiskFull => Self::new(
                Kind::DiskFull,
                "the leader's disk is full; no changes were made. Free up space on the leader, then retry",
            ),
            NotApplied::Removed => Self::new(
                Kind::NoLeader,
                "this node was removed from the cluster; no changes were made. Try another node",
            ),
            NotApplied::MixedReleases => {
                let reason = "a member runs an earlier release that cannot read this write, or the leader has never heard from that member";
                Self::new(
                    Kind::Conflict,
                    format!(
                        "{reason}; no changes were made. Upgrade and start all nodes first, or remove the member"
                    ),
                )
            }
            NotApplied::TooOld => write_too_old(),
            NotApplied::Draining => Self::new(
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

/// The error for a request or a reply that the node's memory budget has no room for.
pub fn low_memory() -> Problem {
    Problem::new(
        Kind::Overloaded,
        "this node is low on memory for requests in progress; no changes were made. Retry later, or with a smaller request",
    )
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
            SubscribeError::Draining => NotApplied::Draining.into(),
            SubscribeError::NodeLimitReached(max) => Self::new(
                Kind::Overloaded,
                format!(
                    "this node has reached its limit of {max} streams; connect to another node"
                ),
            ),
            SubscribeError::ApiKeyLimitReached(max) => Self::new(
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
            AckError::UnknownSubscriber => Self::new(
                Kind::UnknownSubscriber,
                "this API key has no open stream with this subscriber ID; use the ID from the stream's hello event",
            ),
            AckError::UnpublishedIndex { last_published, .. } => Self::invalid_field(format!(
                "index must be at most {last_published}, the last index that was published"
            )),
        }
    }
}

impl From<InitError> for Problem {
    fn from(error: InitError) -> Self {
        match error {
            InitError::AlreadyFormed | InitError::NotReady(_) => {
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
            MembershipError::Rejected(_)
            | MembershipError::LocalNodeRemoved(_)
            | MembershipError::InProgress
            | MembershipError::IsLeader => Kind::Conflict,
        };
        Self::new(kind, error.to_string())
    }
}

/// Reports a failed snapshot. The reason is included because the caller is an operator.
pub fn snapshot_failed(reason: &str) -> Problem {
    tracing::warn!(reason, "no snapshot was built");
    Problem::new(Kind::Internal, format!("no snapshot was built: {reason}"))
}

impl From<RewrapError> for Problem {
    fn from(error: RewrapError) -> Self {
        match error {
            RewrapError::MissingSecret { .. } | RewrapError::SecretNotFirst { .. } => Self::new(
                Kind::ClusterSecretMissing,
                format!("no changes were made: {error}"),
            ),
            RewrapError::NoLeader => {
                Self::new(Kind::NoLeader, format!("no changes were made: {error}"))
            }
            RewrapError::Barrier(cause) => cause.into(),
            RewrapError::Unwrap { .. } => Self::new(
                Kind::Conflict,
                format!("no changes were made, because this node cannot decrypt {error}"),
            ),
        }
    }
}

impl From<ActorError> for Problem {
    fn from(error: ActorError) -> Self {
        match error {
            ActorError::SessionEnded => Self::new(
                Kind::SessionExpired,
                "the session ended during the request; the user must log in again",
            ),
            ActorError::NoSigningKeys => signing_keys_unavailable(),
            ActorError::Mint(error) => mint_failed(error),
            ActorError::Propose(error) => error.into(),
        }
    }
}

/// Reports that a write was applied but its JWT could not be issued. The message must not suggest
/// that no changes were made.
pub(crate) fn mint_failed_after_write(summary: &str, error: ActorError) -> Problem {
    let problem = Problem::from(error);
    let cause = extract_cause(&problem);
    Problem::new(
        Kind::OutcomeUnknown,
        format!(
            "{summary}, but the JWT could not be issued: {cause}. Retry with the same Idempotency-Key"
        ),
    )
}

/// Returns the message up to its first semicolon, for embedding in another error. The rest is
/// dropped because it may claim that no changes were made.
pub fn extract_cause(problem: &Problem) -> &str {
    problem.detail().split("; ").next().unwrap_or_default()
}

fn signing_keys_unavailable() -> Problem {
    Problem::new(
        Kind::SigningKeysUnavailable,
        "this node lacks the cluster secret that encrypts the signing keys: add that secret to the node and restart it",
    )
}

pub fn mint_failed(error: MintError) -> Problem {
    match error {
        MintError::NoSigningKey => signing_keys_unavailable(),
        MintError::Expired => Problem::new(
            Kind::SessionExpired,
            "the session has reached its lifetime or maximum age",
        ),
        MintError::TooLarge(bytes) => Problem::new(
            Kind::ClaimsTooLarge,
            format!(
                "user_id, claims, and audience are too large combined: the JWT would have {bytes} bytes, and at most {MINTED_JWT_MAX_BYTES} are allowed"
            ),
        ),
        MintError::Claims(_) | MintError::NoUser | MintError::NoAudience | MintError::Signing => {
            tracing::error!(%error, "failed to issue a JWT");
            Problem::new(
                Kind::Internal,
                "this node could not issue the JWT; see its log for the reason",
            )
        }
    }
}

/// Reports that the cluster cannot determine the time after an outage.
pub(crate) fn clock_unconfirmed() -> Problem {
    let reason = "the cluster was down and cannot determine from its clocks for how long";
    Problem::new(
        Kind::NodeStale,
        format!(
            "{reason}; no changes were made. Start all members and synchronize their clocks, or run `{ACCEPT_COMMAND}` on a member whose clock is correct"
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
pub(crate) fn ensure_active(status: &SessionStatus) -> Result<(), Problem> {
    match status {
        SessionStatus::Active => Ok(()),
        SessionStatus::Expired(deadline) => Err(session_expired(deadline.idle, deadline.at)),
        SessionStatus::Ended(end) => match &end.cause {
            EndCause::Expired(cause) => Err(session_expired(cause.idle, end.at).mark_final()),
            EndCause::Revoked(_) => Err(Problem::new(
                Kind::SessionRevoked,
                format!("the session was revoked at {}", end.at),
            )),
            EndCause::Evicted(_) => Err(Problem::new(
                Kind::SessionRevoked,
                format!(
                    "the session was evicted at {} to make room for a newer session of the same user",
                    end.at
                ),
            )),
        },
    }
}

fn session_expired(idle: bool, at: Timestamp) -> Problem {
    let limit = if idle {
        "idle timeout"
    } else {
        "lifetime or maximum age"
    };
    Problem::new(
        Kind::SessionExpired,
        format!("the session expired at {at} ({limit})"),
    )
}

pub fn not_formed() -> Problem {
    Problem::new(
        Kind::NotFormed,
        "this node does not belong to a cluster yet; /readyz?verbose shows what it is waiting for",
    )
}

/// Lists names in a message, omitting any after the first twenty.
pub fn list_names(names: &[impl AsRef<str>]) -> String {
    const LISTED_MAX: usize = 20;
    let listed: Vec<&str> = names.iter().take(LISTED_MAX).map(AsRef::as_ref).collect();
    match names.len() - listed.len() {
        0 => listed.join(", "),
        more => format!("{}, and {more} more", listed.join(", ")),
    }
}

/// Reports an application name that nothing has, without repeating it.
pub(crate) fn unknown_application(known: &[String], remedy: &str) -> Problem {
    let known = match known {
        [] => "the cluster has no applications yet".to_owned(),
        _ => format!("the known ones are {}", list_names(known)),
    };
    let detail = format!("there is no application with this name; {known}. {remedy}");
    Problem::new(Kind::UnknownApplication, detail)
}

/// The error for a change to the keys of session data.
pub(crate) fn key_change_failed(error: ValueError) -> Problem {
    let ValueError::TooLarge((bytes, max)) = error else {
        return data_has_no_keys();
    };
    let detail =
        format!("the data would be {bytes} bytes, but session_data_max_bytes allows only {max}");
    Problem::new(Kind::BodyTooLarge, detail)
}

/// The error for session data that doesn't have keys.
pub fn data_has_no_keys() -> Problem {
    let detail = "the session's data is not a JSON object of strings; replace it with PUT /v1/sessions/{session_id}/data";
    Problem::new(Kind::Conflict, detail)
}

/// Converts a rejection from `apply` into an error.
pub fn from_rejection(rejection: Rejection) -> Problem {
    let cause = match rejection {
        Rejection::Overloaded(_) | Rejection::ShareExceeded(_) => Some(RejectionCause::Capacity),
        Rejection::AlreadyInUse => Some(RejectionCause::TokenInUse),
        Rejection::Superseded(overlap) => Some(RejectionCause::Superseded(overlap)),
        _ => return describe_rejection(rejection),
    };
    Problem {
        cause,
        ..describe_rejection(rejection)
    }
}

/// The error for a save that changed the user of a stored session while the cluster was full.
pub fn ended_without_saving() -> Problem {
    let detail = "the previous user was logged out, but the new login exceeds session_data_max_bytes or a capacity limit; run `curfew doctor`";
    Problem {
        cause: Some(RejectionCause::Capacity),
        ..Problem::new(Kind::Overloaded, detail)
    }
}

pub fn late_save() -> Problem {
    let detail = "the session was not saved, because this user's login has just ended and the request may have begun before that; if this is a new login, repeat it in a few seconds";
    Problem {
        cause: Some(RejectionCause::LateSave),
        ..Problem::new(Kind::Conflict, detail)
    }
}

pub fn late_deletion() -> Problem {
    let detail = "the session is already gone, because it was revoked; this request may have read it before that, so it must not continue under a new session ID. To log a user out everywhere, delete the session first, and then revoke the user";
    Problem {
        cause: Some(RejectionCause::LateSave),
        ..Problem::new(Kind::Conflict, detail)
    }
}

/// Builds the error for a command that raced with a change to the way that its key is stored.
pub fn key_moved() -> Problem {
    let detail =
        "the key or the application's fields have just changed; no changes were made. Retry";
    Problem {
        cause: Some(RejectionCause::KeyMoved),
        ..Problem::new(Kind::Overloaded, detail)
    }
}

fn write_too_old() -> Problem {
    Problem::new(
        Kind::Overloaded,
        "the write took too long to reach the log, because a node is overloaded or was paused; no changes were made. Retry",
    )
}

fn describe_rejection(rejection: Rejection) -> Problem {
    match rejection {
        Rejection::SessionNotFound => Problem::new(
            Kind::UnknownSession,
            "there is no such session, or its record has been deleted",
        ),
        Rejection::SessionEnded(session) => session_ended(session.id),
        Rejection::Superseded(overlap) if overlap.is_change => Problem::new(
            Kind::Superseded,
            "another request has changed the sessions of this user, tag, or provider; no changes were made. Retry with Curfew-After if superseded_by.age_ms exceeds the age of your request, and with Curfew-Started otherwise",
        ),
        Rejection::Superseded(_) => Problem::new(
            Kind::Superseded,
            "another request has revoked sessions that include this one; no changes were made. If superseded_by.age_ms exceeds the age of your request, retry with its position in Curfew-After. Otherwise, the user must log in again",
        ),
        Rejection::ClaimsTooLarge => Problem::new(
            Kind::ClaimsTooLarge,
            "the claims are too large together with those that another request has just changed; no changes were made",
        ),
        Rejection::ImportExpired(ran_at) => Problem::new(
            Kind::Conflict,
            format!(
                "the last import for this application ran at {ran_at}, and the cluster no longer has a record of the logouts since then, so another run could restore logged-out sessions; to accept that risk, run `curfew import --anew`"
            ),
        ),
        Rejection::VersionConflict(version) => Problem::new(
            Kind::VersionMismatch,
            format!("the session has version {version}; read it again, then retry"),
        ),
        Rejection::SessionLimit(max) => Problem::new(
            Kind::SessionLimit,
            format!(
                "the user has {max} active sessions, the maximum that sessions_per_user_max allows; revoke one first"
            ),
        ),
        Rejection::Overloaded(StateLimit::Sessions) => Problem::new(
            Kind::Overloaded,
            "the limit sessions_max has been reached; no changes were made. Retry later, or raise that policy setting",
        ),
        Rejection::Overloaded(StateLimit::SessionBytes) => Problem::new(
            Kind::Overloaded,
            "the sessions have reached session_bytes_max, which grows with sessions_max; no changes were made. Revoke sessions, or raise sessions_max",
        ),
        Rejection::Overloaded(StateLimit::ApplicationBytes) => Problem::new(
            Kind::Overloaded,
            "the application's sessions have reached application_bytes_max, three quarters of the \
             limit for all sessions; no changes were made. Revoke some of them, or raise \
             sessions_max",
        ),
        Rejection::Overloaded(StateLimit::DataBytes) => Problem::new(
            Kind::Overloaded,
            "session data has reached data_total_max_bytes; no changes were made. Revoke sessions, or raise that policy setting",
        ),
        Rejection::Overloaded(StateLimit::NonSessionBytes) => Problem::new(
            Kind::Overloaded,
            "the application's non-session keys, which include records without a TTL, have reached their quota; no changes were made. Raise it with `curfew applications fields NAME --quota-mib N`",
        ),
        // Clients compare these messages with the ones that Redis returns.
        Rejection::BadValue(ValueError::NotAnInteger) => {
            Problem::invalid_field("value is not an integer or out of range")
        }
        Rejection::BadValue(ValueError::NotAFloat) => {
            Problem::invalid_field("value is not a valid float")
        }
        Rejection::BadValue(ValueError::FieldNotAFloat) => {
            Problem::invalid_field("hash value is not a float")
        }
        Rejection::BadValue(ValueError::NotFinite) => {
            Problem::invalid_field("increment would produce NaN or Infinity")
        }
        Rejection::BadValue(ValueError::NotAHash) => Problem::wrong_type(),
        Rejection::BadValue(ValueError::FieldNotAnInteger) => {
            Problem::invalid_field("hash value is not an integer")
        }
        Rejection::BadValue(ValueError::TooLarge((bytes, max))) => {
            Problem::value_too_large(format!(
                "the value has {bytes} bytes, and session_data_max_bytes allows {max}; store less in the session, or raise the setting"
            ))
        }
        Rejection::BadValue(ValueError::Overflow) => {
            Problem::invalid_field("increment or decrement would overflow")
        }
        Rejection::Overloaded(StateLimit::AnonymousSessions) => Problem::new(
            Kind::Overloaded,
            "the policy does not allow anonymous sessions; no changes were made. Send user_id, or raise visitors_max",
        ),
        Rejection::Overloaded(StateLimit::PendingCompromise) => Problem::new(
            Kind::Overloaded,
            "the cluster is still revoking stored sessions after a compromise; no changes were made. Retry later",
        ),
        Rejection::Overloaded(limit @ (StateLimit::Providers | StateLimit::Webhooks)) => {
            Problem::new(
                Kind::Conflict,
                format!("the limit {limit} has been reached; remove one first"),
            )
        }
        Rejection::Overloaded(StateLimit::Owners) => Problem::new(
            Kind::Conflict,
            "the limit owners_max has been reached; name an owner that the cluster already knows",
        ),
        Rejection::Overloaded(StateLimit::UsedSecrets) => Problem::new(
            Kind::Conflict,
            "the limit used_secrets_max has been reached; use the create and rotate commands, which generate secrets",
        ),
        Rejection::SecretReused => Problem::new(
            Kind::Conflict,
            "this secret has been used before; supply a new secret",
        ),
        Rejection::PreviousSecretValid => Problem::new(
            Kind::Conflict,
            "a key cannot gain permissions while its previous secret is valid; set overlap_seconds to 0",
        ),
        Rejection::EvictionDenied => {
            let scope = ApiScope::SessionsRevoke.name();
            Problem::insufficient_scope(scope).with_detail(format!(
                "this login would end another one, because of sessions_per_user_max or browser_id, which requires the scope {scope}; no changes were made"
            ))
        }
        Rejection::BrowserLoggedOut => Problem::new(
            Kind::BrowserLoggedOut,
            "this browser logged out less than a minute ago; try again",
        ),
        Rejection::BrowserLoggedIn => Problem::new(
            Kind::BrowserLoggedIn,
            "this browser logged in less than a minute ago, but the request lacks that login's token; try again",
        ),
        Rejection::Overloaded(limit @ StateLimit::Memory) => Problem::new(
            Kind::Overloaded,
            format!(
                "the limit {limit} has been reached; no changes were made. Add memory to the nodes, or run `curfew doctor` for other remedies"
            ),
        ),
        Rejection::Overloaded(limit) => Problem::new(
            Kind::Overloaded,
            format!("the limit {limit} has been reached; no changes were made. Retry later"),
        ),
        Rejection::ShareExceeded(limit) => Problem::new(
            Kind::Overloaded,
            format!(
                "this application has used its share of {limit}, and the rest is reserved for other applications; no changes were made. Run `curfew doctor` for the remedy"
            ),
        ),
        Rejection::CommandTooOld => write_too_old(),
        Rejection::SequenceIdClosed => ProposeError::Unknown.into(),
        Rejection::UnknownApplication => Problem::new(
            Kind::UnknownApplication,
            "there is no such application; `curfew applications list` shows the applications that have been added",
        ),
        Rejection::ApplicationExists => Problem::new(
            Kind::Conflict,
            "an application with this name already exists; to create another API key for it, run `curfew api-keys create` with --application",
        ),
        Rejection::AudienceTaken => audience_taken(),
        Rejection::ApplicationHasApiKeys => Problem::new(
            Kind::Conflict,
            "the application still has API keys; revoke them first",
        ),
        Rejection::ApplicationInUse => Problem::new(
            Kind::Conflict,
            "the application still has an identity provider, a webhook, or non-session keys; remove them first. `curfew applications fields NAME --clear-plain` converts non-session keys into sessions, which you can then revoke",
        ),
        Rejection::UnknownProvider => Problem::new(
            Kind::UnknownProvider,
            "there is no such provider; `curfew providers list` shows the providers",
        ),
        Rejection::ProviderExists(name) => Problem::new(
            Kind::Conflict,
            format!(
                "the provider {name} has the same name, or the same issuer, client ID, and application; to change one of these, remove it first"
            ),
        ),
        Rejection::LoggedOut => Problem::new(
            Kind::LoggedOut,
            "the identity provider has already logged out this ID token's login; no session was started. The user must log in again",
        ),
        Rejection::UnknownWebhook => Problem::new(
            Kind::UnknownWebhook,
            "there is no such webhook; `curfew webhooks list` shows the webhooks",
        ),
        Rejection::WebhookExists => Problem::new(
            Kind::Conflict,
            "a webhook with this name already exists; choose a different name",
        ),
        Rejection::WebhookSecretMissing => Problem::new(
            Kind::Conflict,
            "the webhook's secret was removed after a compromise; run `curfew webhooks rotate` first",
        ),
        Rejection::WrongPhase => not_formed(),
        Rejection::AboveCap(cap) => Problem::new(
            Kind::AbovePolicyCap,
            format!("a value may be at most {cap}"),
        ),
        Rejection::KeyringChanged(_) => Problem::new(
            Kind::Conflict,
            "the signing keys changed during the request; no changes were made. List them before you retry",
        ),
        Rejection::CaChanged => Problem::new(
            Kind::Conflict,
            "the CAs changed during the request; no changes were made. Run `curfew ca show` before you retry",
        ),
        Rejection::NextKeyTooYoung(at) => Problem::new(
            Kind::NextKeyTooYoung,
            format!(
                "verifiers may not have the next signing key yet; it can sign starting at {at}. Wait, or send \"force\": true in the body"
            ),
        ),
        Rejection::UnknownSigningKey => Problem::new(
            Kind::UnknownSigningKey,
            "there is no signing key with this kid",
        ),
        Rejection::PolicyChanged(version) => Problem::new(
            Kind::VersionMismatch,
            format!("the policy has version {version}; read it again, then retry"),
        ),
        Rejection::UnknownApiKey => Problem::new(Kind::UnknownApiKey, "there is no such API key"),
        Rejection::NameTaken => Problem::new(
            Kind::Conflict,
            "another API key has this name; choose a different one",
        ),
        Rejection::InFuture(now) => Problem::invalid_field(format!(
            "issued_before must not be in the future; cluster time is {now}"
        )),
        Rejection::BodyMismatch => idempotency_key_reused(),
        Rejection::TooManyIdempotentWrites => Problem::new(
            Kind::TooManyIdempotentWrites,
            "the cluster cannot record more writes with an Idempotency-Key from this application (idempotency_records_max); no changes were made. Retry later, or raise sessions_max",
        ),
        Rejection::UnknownInvitation => {
            Problem::new(Kind::UnknownInvitation, "there is no such invitation")
        }
        Rejection::InvitationClosed => Problem::new(
            Kind::Conflict,
            "the invitation has expired or was used; create a new one",
        ),
        Rejection::ClockNotAhead(at) => Problem::new(
            Kind::Conflict,
            format!("cluster time is {at}, which is not ahead of the clock; no changes were made"),
        ),
        Rejection::AlreadyInUse => Problem::new(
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

pub(crate) fn idempotency_key_reused() -> Problem {
    Problem::new(
        Kind::IdempotencyKeyReused,
        "the Idempotency-Key was used with a different body or query; no changes were made. Use a new key",
    )
}

/// Reports that an idempotent write was already applied but its response cannot currently be
/// replayed.
pub(crate) fn already_applied() -> Problem {
    Problem::new(
        Kind::OutcomeUnknown,
        "an earlier request with this Idempotency-Key was applied, but its response is not available now. Retry with the same key",
    )
}

pub fn session_ended(id: SessionId) -> Problem {
    Problem::new(
        Kind::SessionEnded,
        format!("the session {id} has ended and can no longer be changed"),
    )
}

/// Reports an outcome that `command` should never produce, which indicates a bug.
pub fn unexpected_outcome(command: &'static str) -> Problem {
    tracing::error!(command, "a command had an unexpected outcome");
    Problem::new(
        Kind::OutcomeUnknown,
        "the write was applied, but with an unexpected outcome; see this node's log for the command",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_fixtures::session;
    use curfew_model::domain::{ExpiryDetails, SessionEnd, Timestamp};
    use std::sync::Arc;

    fn status_and_code(problem: impl Into<Problem>) -> (u16, &'static str) {
        let kind = problem.into().kind();
        (kind.status(), kind.code())
    }

    #[test]
    fn unapplied_write_is_503_and_unknown_outcome_is_504() {
        for (cause, code) in [
            (NotApplied::NoLeader, "no_leader"),
            (NotApplied::NotFormed, "not_formed"),
            (NotApplied::Overloaded("proposals_max"), "overloaded"),
            (NotApplied::DiskFull, "disk_full"),
            (NotApplied::Draining, "draining"),
        ] {
            assert_eq!(
                status_and_code(ProposeError::NotApplied(cause)),
                (503, code)
            );
        }
        for problem in [
            Problem::from(ProposeError::Unknown),
            MembershipError::Unknown.into(),
            InitError::Failed(String::new()).into(),
        ] {
            assert_eq!(status_and_code(problem), (504, "outcome_unknown"));
        }
        assert_eq!(
            status_and_code(ActorError::NoSigningKeys),
            (503, "signing_keys_closed"),
            "a session exists, so the cluster must have formed"
        );
        assert_eq!(
            status_and_code(mint_failed_after_write(
                "the session was started",
                ActorError::NoSigningKeys
            )),
            (504, "outcome_unknown"),
            "an applied write is never reported as rejected"
        );
        let problem =
            mint_failed_after_write("the session was started", NotApplied::Draining.into());
        assert!(
            problem.detail().contains("shutting down")
                && !problem.detail().contains("no changes were made"),
            "{problem:?}"
        );
        assert_eq!(
            status_and_code(MembershipError::NoLeader),
            (503, "no_leader")
        );
        assert_eq!(
            status_and_code(MembershipError::from(ProposeError::NotApplied(
                NotApplied::DiskFull
            ))),
            (503, "disk_full")
        );
    }

    #[test]
    fn read_errors_map_to_status_and_code() {
        assert_eq!(status_and_code(BarrierError::Stale), (503, "node_stale"));
        assert_eq!(
            status_and_code(BarrierError::Overloaded),
            (503, "overloaded")
        );
        assert_eq!(
            status_and_code(BarrierError::ClockUnconfirmed),
            (503, "node_stale")
        );
        assert_eq!(status_and_code(CatchUpError::TimedOut), (503, "node_stale"));
        assert_eq!(
            status_and_code(CatchUpError::Ahead),
            (400, "position_ahead")
        );
    }

    #[test]
    fn rejections_map_to_status_and_code() {
        let ended_session = || {
            Arc::new(curfew_model::domain::Session {
                ended: Some(session_end()),
                ..session()
            })
        };
        for (rejection, expected) in [
            (Rejection::SessionNotFound, (404, "session_not_found")),
            (
                Rejection::SessionEnded(ended_session()),
                (409, "session_ended"),
            ),
            (Rejection::VersionConflict(3), (412, "version_mismatch")),
            (Rejection::SessionLimit(5), (409, "session_limit_reached")),
            (
                Rejection::Overloaded(StateLimit::Sessions),
                (503, "overloaded"),
            ),
            (Rejection::CommandTooOld, (503, "overloaded")),
            (Rejection::WrongPhase, (503, "not_formed")),
            (Rejection::AboveCap(16), (400, "above_policy_cap")),
            (Rejection::AlreadyInUse, (409, "conflict")),
            (Rejection::BodyMismatch, (422, "idempotency_key_reused")),
            (
                Rejection::TooManyIdempotentWrites,
                (429, "too_many_keyed_writes"),
            ),
        ] {
            assert_eq!(status_and_code(from_rejection(rejection)), expected);
        }
    }

    fn session_end() -> SessionEnd {
        SessionEnd {
            at: Timestamp(0),
            index: 9,
            cause: curfew_model::domain::EndCause::Expired(ExpiryDetails { idle: false }),
        }
    }
}
