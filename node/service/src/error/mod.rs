//! Protocol-independent errors. This is the only module that maps a cause to its status and code.
//!
//! [`Kind::OutcomeUnknown`] means that a write may have been applied; every other kind means that
//! it was not. Only an identity provider's logout is retried after an error, because it is
//! idempotent and must not be lost.

pub mod document;
pub mod ended;
pub mod problems;

use curfew_model::command::Overlap;
use curfew_model::domain::SecretHash;
use ended::EndedSession;

macro_rules! kinds {
    ($( $(#[$meta:meta])* $kind:ident = $status:literal $code:literal $title:literal; )+) => {
        /// The error kinds that callers can branch on. Their codes are stable.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Kind { $( $(#[$meta])* $kind ),+ }

        impl Kind {
            /// All kinds, for tests.
            pub const ALL: &'static [Self] = &[$( Self::$kind ),+];

            fn status_code_title(self) -> (u16, &'static str, &'static str) {
                match self { $( Self::$kind => ($status, $code, $title) ),+ }
            }
        }
    };
}

kinds! {
    /// A header or parameter is malformed, or two of them contradict each other.
    InvalidRequest = 400 "invalid_request" "The request is malformed";
    InvalidJson = 400 "invalid_json" "The body is not a well-formed JSON object";
    /// A body field, a parameter, or a path segment has an invalid value.
    InvalidField = 400 "invalid_field" "A value is not allowed";
    /// This release does not recognize a field or parameter.
    UnknownField = 400 "unknown_field" "Unknown field or parameter";
    /// The query string contains a credential. Logs and proxies store query strings.
    CredentialInQuery = 400 "credential_in_query" "The query string contains a credential";
    AbovePolicyCap = 400 "above_policy_cap" "The value exceeds a policy limit";
    // The next five depend on one user's data, so a correct application can encounter them.
    UserIdInvalid = 400 "user_id_invalid" "The user ID is not allowed";
    /// The claims, or the JWT that would contain them, are too large.
    ClaimsTooLarge = 400 "claims_too_large" "The claims are too large";
    AttributesTooLarge = 400 "attributes_too_large" "The attributes are too large";
    DataTooLarge = 400 "session_data_too_large" "The session's data is too large";
    /// A login's newest factor or its ID token is too old to start a session.
    AuthenticationTooOld = 400 "authentication_too_old" "The user authenticated too long ago";
    /// The position is ahead of the cluster's log.
    PositionAhead = 400 "position_ahead" "The position is ahead of the cluster";
    /// A logout token or a signal is malformed, forged, or meant for another client.
    ProviderTokenInvalid = 400 "provider_token_invalid" "The identity provider's token was rejected";
    ApiKeyMissing = 401 "api_key_missing" "An API key is required";
    /// The API key is unknown, has expired or was replaced.
    ApiKeyInvalid = 401 "api_key_invalid" "The API key is not valid";
    /// A forward-auth request contains no credential.
    TokenMissing = 401 "token_missing" "A token is required";
    /// The JWT has expired, and this route does not exchange it.
    TokenExpired = 401 "token_expired" "The token has expired";
    /// The credential is malformed, forged or from another cluster.
    TokenInvalid = 401 "token_invalid" "The credential is not valid";
    /// No stored session has this credential.
    SessionNotFound = 401 "session_not_found" "No such session";
    /// The session was revoked, or evicted by a newer one.
    SessionRevoked = 401 "session_revoked" "The session was revoked";
    /// The session has reached its idle timeout, lifetime, or maximum age.
    SessionExpired = 401 "session_expired" "The session has expired";
    /// The session is active, but an update has invalidated this JWT.
    SessionChanged = 401 "session_changed" "The session has changed";
    JwtTooOld = 401 "jwt_too_old_to_refresh" "The JWT expired too long ago to be exchanged";
    /// A retired refresh token was presented, so its session was revoked.
    RefreshTokenReused = 401 "refresh_token_reused" "The refresh token was reused";
    /// The user must authenticate again, or with another factor.
    Reauthenticate = 401 "reauthentication_required" "The user must authenticate again";
    /// The session belongs to another application.
    ForeignToken = 400 "unauthorized_client" "The token belongs to another client";
    InsufficientScope = 403 "insufficient_scope" "The API key lacks a scope";
    /// No such route on this listener.
    NoRoute = 404 "not_found" "There is no such resource";
    /// No stored session has the requested ID.
    UnknownSession = 404 "session_not_found" "No such session";
    /// The session has no data, or it has ended.
    NoData = 404 "data_not_found" "The session has no data";
    UnknownSubscriber = 404 "subscriber_not_found" "No such subscriber on this node";
    UnknownMember = 404 "member_not_found" "No such cluster member";
    UnknownSigningKey = 404 "key_not_found" "No such signing key";
    NoCa = 404 "ca_not_found" "The cluster has no CA";
    UnknownApiKey = 404 "api_key_not_found" "No such API key";
    UnknownApplication = 404 "application_not_found" "No such application";
    UnknownProvider = 404 "provider_not_found" "No such identity provider";
    UnknownWebhook = 404 "webhook_not_found" "No such webhook";
    UnknownInvitation = 404 "invitation_not_found" "No such invitation";
    UnknownReceipt = 404 "receipt_not_found" "No such receipt";
    MethodNotAllowed = 405 "method_not_allowed" "The method is not allowed here";
    BodyTimeout = 408 "request_timeout" "The body did not arrive in time";
    SessionLimit = 409 "session_limit_reached" "The user has reached the maximum number of active sessions";
    /// Another active session already uses the application-supplied token.
    TokenTaken = 409 "session_token_taken" "Another session has this token";
    /// The session has ended and can no longer be changed.
    SessionEnded = 409 "session_ended" "The session has ended";
    /// The provider reported the logout before the session could start.
    LoggedOut = 409 "logged_out_at_provider" "The user has logged out at the identity provider";
    BrowserLoggedOut = 409 "browser_logged_out" "The browser has just logged out";
    BrowserLoggedIn = 409 "browser_logged_in" "The browser has just logged in";
    /// Another request has just revoked or changed the sessions that this write would belong to.
    Superseded = 409 "request_superseded" "Another request has revoked or changed these sessions";
    Conflict = 409 "conflict" "The current state does not allow the request";
    AmbiguousUser = 409 "user_ambiguous" "The user ID has sessions in unrelated applications";
    /// The revocation took effect, but it can't have reached the logins of an application in whose
    /// stored sessions Curfew has never found a user.
    UsersUnknown = 409 "users_unknown" "An application's users are unknown";
    NextKeyTooYoung = 409 "next_key_too_young" "The next signing key was published too recently to sign";
    /// A member is missing the cluster secret needed to encrypt the signing keys.
    ClusterSecretMissing = 409 "cluster_secret_lacking" "A node is missing the cluster secret";
    /// The request was already applied with this `Idempotency-Key`, but its response cannot be
    /// rebuilt.
    FirstResponseGone = 410 "first_answer_gone" "The request was already applied, and its response is no longer available";
    /// `If-Match` specifies a different version.
    VersionMismatch = 412 "version_mismatch" "The version does not match";
    BodyTooLarge = 413 "body_too_large" "The body is too large";
    UnsupportedMediaType = 415 "unsupported_media_type" "The content type of the body is not supported";
    IdempotencyKeyReused = 422 "idempotency_key_reused" "The Idempotency-Key was used for a different request";
    TooManyIdempotentWrites = 429 "too_many_keyed_writes" "The cluster cannot record more writes with an Idempotency-Key";
    TooManyStreams = 429 "too_many_streams" "The API key has too many streams on this node";
    Internal = 500 "internal" "The node encountered an internal error";
    /// Definitely not applied: no leader could be reached.
    NoLeader = 503 "no_leader" "The cluster has no leader";
    NotFormed = 503 "not_formed" "The node does not belong to a cluster yet";
    SigningKeysUnavailable = 503 "signing_keys_closed" "The node cannot decrypt the signing keys";
    ProviderKeysMissing = 503 "provider_keys_missing" "The node cannot fetch the identity provider's keys";
    /// A provider's logout was not committed in time. Uses 503, the status that providers are most
    /// likely to retry.
    LogoutUnconfirmed = 503 "logout_unconfirmed" "The logout may not have been stored";
    NodeStale = 503 "node_stale" "The node cannot prove that it is up to date";
    /// Definitely not applied: a node or cluster limit has been reached.
    Overloaded = 503 "overloaded" "A node or cluster limit has been reached";
    /// Definitely not applied: the disk is full.
    DiskFull = 503 "disk_full" "The disk is full";
    /// Definitely not applied: the node is shutting down.
    Draining = 503 "draining" "The node is shutting down";
    /// The request may or may not have been applied.
    OutcomeUnknown = 504 "outcome_unknown" "The outcome is unknown";
}

impl Kind {
    /// Returns the HTTP status.
    pub fn status(self) -> u16 {
        self.status_code_title().0
    }

    /// Returns the stable error code.
    pub fn code(self) -> &'static str {
        self.status_code_title().1
    }

    pub fn title(self) -> &'static str {
        self.status_code_title().2
    }
}

/// An error kind with a message for the caller. Never contains secrets.
#[derive(Clone, Debug)]
pub struct Problem {
    kind: Kind,
    detail: String,
    /// Whether the error would persist even if this node caught up.
    is_final: bool,
    cause: Option<RejectionCause>,
    /// The hash of the rejected API key, for the audit log.
    api_key_hash: Option<Box<SecretHash>>,
    ended: Option<Box<EndedSession>>,
}

/// A more specific cause than [`Kind`] provides.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RejectionCause {
    /// The sanitized name of a field or query parameter that the route does not accept.
    UnknownName(String),
    /// The replicated state is full until sessions end or the policy changes.
    Capacity,
    /// Another session has the same token.
    TokenInUse,
    ValueTooLarge,
    /// Whether a newer login or a step-up has replaced the rejected credential.
    Replaced(bool),
    /// The key holds a string where a hash is required, or vice versa.
    WrongType,
    /// A save was dropped as late, although it may have been a real login.
    LateSave,
    /// The key changed between a session key and a non-session key while the command ran.
    KeyMoved,
    Superseded(Overlap),
    /// An operation is still running. Contains the number of sessions that it has handled.
    InProgress(u64),
    MissingScope(&'static str),
    /// A provider's token is invalid. Contains the RFC 8935 error code.
    ProviderToken(&'static str),
    /// Contains the RFC 9470 challenge parameters.
    InsufficientFactors(String),
    /// Contains the allowed methods.
    MethodNotAllowed(String),
}

impl Problem {
    /// Returns whether the state or disk is full, as opposed to a transient overload.
    pub fn is_storage_full(&self) -> bool {
        self.cause == Some(RejectionCause::Capacity) || self.kind == Kind::DiskFull
    }

    pub fn missing_scope(&self) -> Option<&'static str> {
        match self.cause {
            Some(RejectionCause::MissingScope(scope)) => Some(scope),
            _ => None,
        }
    }

    pub fn is_token_in_use(&self) -> bool {
        self.cause == Some(RejectionCause::TokenInUse)
    }

    /// Creates an error. `detail` is shown to the caller.
    pub fn new(kind: Kind, detail: impl Into<String>) -> Self {
        Self {
            kind,
            detail: detail.into(),
            is_final: false,
            cause: None,
            api_key_hash: None,
            ended: None,
        }
    }

    /// Creates the error for a rejected provider token. `code` is the RFC 8935 error code.
    pub fn invalid_provider_token(code: &'static str, detail: impl Into<String>) -> Self {
        Self {
            cause: Some(RejectionCause::ProviderToken(code)),
            ..Self::new(Kind::ProviderTokenInvalid, detail)
        }
    }

    /// Creates the error for an invalid value in the body, query string, or path.
    pub fn invalid_field(detail: impl Into<String>) -> Self {
        Self::new(Kind::InvalidField, detail)
    }

    /// Rejects a field or a query parameter, as `noun` says, and lists the accepted ones.
    pub fn unknown_name(noun: &str, name: String, accepted: &[&str]) -> Self {
        let alternatives = match accepted {
            [] => format!("this request takes no {noun}s"),
            [only] => format!("the only accepted {noun} is {only}"),
            _ => format!("the accepted {noun}s are {}", accepted.join(", ")),
        };
        let detail = format!("the {noun} {name} is not recognized; {alternatives}");
        Self {
            cause: Some(RejectionCause::UnknownName(name)),
            ..Self::new(Kind::UnknownField, detail)
        }
    }

    /// Replaces the message for people.
    pub fn with_detail(self, detail: String) -> Self {
        Self { detail, ..self }
    }

    pub(crate) fn with_replaced(self, is_replaced: bool) -> Self {
        Self {
            cause: Some(RejectionCause::Replaced(is_replaced)),
            ..self
        }
    }

    /// Sets or removes the description of how the credential's session ended.
    pub fn with_ended(self, ended: Option<EndedSession>) -> Self {
        Self {
            ended: ended.map(Box::new),
            ..self
        }
    }

    pub(crate) fn in_progress(sessions: u64) -> Self {
        let detail = format!(
            "the operation has handled {sessions} sessions, and continues with the rest. To wait for it, retry with the same Idempotency-Key"
        );
        Self {
            cause: Some(RejectionCause::InProgress(sessions)),
            ..Self::new(Kind::OutcomeUnknown, detail)
        }
    }

    pub fn value_too_large(detail: impl Into<String>) -> Self {
        Self {
            cause: Some(RejectionCause::ValueTooLarge),
            ..Self::invalid_field(detail)
        }
    }

    /// Creates the error for a string/hash type mismatch. Redis clients match on this message.
    pub fn wrong_type() -> Self {
        Self {
            cause: Some(RejectionCause::WrongType),
            ..Self::invalid_field("Operation against a key holding the wrong kind of value")
        }
    }

    pub fn has_cause(&self, cause: &RejectionCause) -> bool {
        self.cause.as_ref() == Some(cause)
    }

    /// Creates an RFC 9470 step-up error for factors that are too weak or too old.
    pub(crate) fn reauthenticate(detail: impl Into<String>, challenge_params: &str) -> Self {
        Self {
            cause: Some(RejectionCause::InsufficientFactors(
                challenge_params.to_owned(),
            )),
            ..Self::new(Kind::Reauthenticate, detail)
        }
    }

    pub fn insufficient_scope(scope: &'static str) -> Self {
        Self {
            cause: Some(RejectionCause::MissingScope(scope)),
            ..Self::new(
                Kind::InsufficientScope,
                format!("the API key lacks the scope {scope}"),
            )
        }
    }

    /// Appends a warning that an earlier attempt with the same `Idempotency-Key` may have been
    /// applied, even though this one was not.
    #[must_use]
    pub fn with_earlier_attempt_warning(mut self) -> Self {
        if self.kind.status() == 503 {
            self.detail
                .push_str(". This applies only to this attempt: an earlier attempt with the same Idempotency-Key may have been applied, or may still be applied");
        }
        self
    }

    /// Marks the error as one that catching up cannot resolve.
    pub fn mark_final(self) -> Self {
        Self {
            is_final: true,
            ..self
        }
    }

    /// Returns whether stale state could have caused this error. If so, the node must catch up
    /// before returning it.
    pub fn may_be_outdated(&self) -> bool {
        let state_dependent_kinds = [
            Kind::AbovePolicyCap,
            Kind::SessionNotFound,
            Kind::SessionExpired,
            Kind::JwtTooOld,
            Kind::Reauthenticate,
            Kind::UnknownSession,
            Kind::NoData,
            Kind::SessionEnded,
            Kind::VersionMismatch,
            Kind::UnknownApiKey,
            Kind::UnknownApplication,
            Kind::UnknownReceipt,
        ];
        !self.is_final && state_dependent_kinds.contains(&self.kind)
    }

    /// Creates a 405 error. `allow` lists the supported methods.
    pub fn method_not_allowed(allow: String) -> Self {
        let detail = format!("this path accepts only {allow}");
        Self {
            cause: Some(RejectionCause::MethodNotAllowed(allow)),
            ..Self::new(Kind::MethodNotAllowed, detail)
        }
    }

    /// Attaches the rejected API key's hash for the audit log. It is not included in the response.
    pub fn with_api_key_hash(self, hash: Option<SecretHash>) -> Self {
        Self {
            api_key_hash: hash.map(Box::new).or(self.api_key_hash),
            ..self
        }
    }

    pub fn api_key_hash(&self) -> Option<SecretHash> {
        self.api_key_hash.as_deref().copied()
    }

    pub fn cause(&self) -> Option<&RejectionCause> {
        self.cause.as_ref()
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns the message for the caller.
    pub fn detail(&self) -> &str {
        &self.detail
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_503_errors_warn_about_earlier_attempts() {
        let with_warning =
            |kind| Problem::new(kind, "no changes were made").with_earlier_attempt_warning();
        assert!(with_warning(Kind::NoLeader).detail().starts_with(
            "no changes were made. This applies only to this attempt: an earlier attempt"
        ));
        assert_eq!(
            with_warning(Kind::Conflict).detail(),
            "no changes were made"
        );
    }

    #[test]
    fn error_codes_are_unique_and_snake_case() {
        for (index, kind) in Kind::ALL.iter().enumerate() {
            for other in &Kind::ALL[index + 1..] {
                // `session_not_found` has two meanings: 401 for an unknown credential, 404 for an
                // unknown session in the path.
                let is_distinct = kind.code() != other.code() || kind.code() == "session_not_found";
                assert!(is_distinct, "{kind:?} and {other:?} share a code");
            }
            assert!(
                kind.code()
                    .bytes()
                    .all(|b| b.is_ascii_lowercase() || b == b'_'),
                "{kind:?}"
            );
        }
    }
}
