//! The reasons for rejecting a JWT, as reported to clients and operators.

use crate::jwt::JwtError;

/// Why the verifier rejected a JWT. It contains no part of the token.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refused {
    /// The verifier cannot prove that it knows every revocation, or it has not fetched the key yet.
    /// The JWT may still be valid. Over HTTP, return 503 with `Retry-After`. Never return 401,
    /// because that would log out every user at each leader election.
    #[error("the verifier cannot prove that it knows every revocation")]
    Stale {
        /// The number of seconds until the client may retry; at least 1.
        retry_after_seconds: u64,
    },
    /// The token is not a JWT issued by this cluster for this service.
    #[error("the JWT is not valid: {0}")]
    Invalid(#[from] JwtError),
    /// The cluster has no key that matches the token's `kid`.
    #[error("the JWT specifies a key that the cluster does not have")]
    UnknownKey,
    /// The JWT has expired. The client can exchange it, or its session token, for a new JWT.
    #[error("the JWT has expired")]
    Expired,
    /// The session was revoked, either individually or by a cutoff for its user or for all users.
    #[error("the session was revoked")]
    Revoked,
    /// The key that signed the token was withdrawn. The session token is still valid.
    #[error("the key that signed the JWT was withdrawn")]
    KeyWithdrawn,
    /// A node was consulted and rejected the token with this error code. The verifier also uses
    /// this variant itself, with the code [`SESSION_CHANGED`](Self::SESSION_CHANGED).
    #[error("the JWT was rejected: {0}")]
    ByNode(String),
}

impl Refused {
    /// The code for a JWT that predates a session change that applies immediately, such as a change
    /// to the user's role. The session is still active, so the client can exchange the JWT, or its
    /// session token, for a new JWT.
    pub const SESSION_CHANGED: &'static str = "session_changed";

    pub(crate) fn session_changed() -> Self {
        Self::ByNode(Self::SESSION_CHANGED.to_owned())
    }

    /// Returns the stable error code used in the `code` field of error responses.
    pub fn code(&self) -> &str {
        match self {
            Self::Stale { .. } => "verifier_stale",
            Self::Invalid(_) | Self::UnknownKey | Self::KeyWithdrawn => "token_invalid",
            Self::Expired => "token_expired",
            Self::Revoked => "session_revoked",
            Self::ByNode(code) => code,
        }
    }
}
