//! The reasons to refuse a JWT, as a client and an operator see them.

use crate::jwt::JwtError;

/// Why the verifier refuses a JWT. Contains nothing of the token.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refused {
    /// The verifier cannot prove that it knows every revocation, or it does not have the key yet.
    /// This says nothing about the JWT. Over HTTP, answer with 503 and `Retry-After`, never with
    /// 401: that would log out all users at each change of the leader.
    #[error("the verifier cannot prove that it knows every revocation")]
    Stale {
        /// When the client may retry, seconds; at least 1.
        retry_after_seconds: u64,
    },
    /// The token is not a JWT of this cluster for this service.
    #[error("the JWT is not valid: {0}")]
    Invalid(#[from] JwtError),
    /// The cluster has no key with the `kid` of the token.
    #[error("the JWT specifies a key that the cluster does not have")]
    UnknownKey,
    /// The token has expired. The client exchanges it, or its session token, for a new JWT.
    #[error("the JWT has expired")]
    Expired,
    /// The session was revoked: alone, or with all sessions of its user or of the cluster that
    /// began before a moment.
    #[error("the session was revoked")]
    Revoked,
    /// The key that signed the token was withdrawn. The session token is still valid.
    #[error("the key that signed the JWT was withdrawn")]
    KeyWithdrawn,
    /// A node was asked, and refused the token with this error code. The verifier itself refuses
    /// with the code [`SESSION_CHANGED`](Self::SESSION_CHANGED).
    #[error("the JWT was rejected: {0}")]
    ByNode(String),
}

impl Refused {
    /// The code for a JWT from before a change of its session that applies at once, for example of
    /// the user's role. The session continues: the client exchanges the JWT, or its session token,
    /// for a new JWT.
    pub const SESSION_CHANGED: &'static str = "session_changed";

    pub(crate) fn changed() -> Self {
        Self::ByNode(Self::SESSION_CHANGED.to_owned())
    }

    /// The stable error code, as in the `code` of a response.
    #[must_use]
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
