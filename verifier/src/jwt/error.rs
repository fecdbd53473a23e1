//! JWT validation errors and the size limit that they refer to.

use super::json::JsonError;

/// Why a JWT was rejected. The reason is intended for operators; clients are told only that the JWT
/// is invalid. It contains no part of the token.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JwtError {
    /// The token is not a JWS, or its key did not sign it.
    #[error(transparent)]
    Jws(#[from] JwsError),
    /// `typ` is missing or is neither `at+jwt` nor `JWT`, so this is a different kind of token.
    #[error("the type of the JWT is neither at+jwt nor JWT")]
    Typ,
    /// `kid` is missing, or is not 1 to 64 characters of base64url.
    #[error("the JWT has no valid kid")]
    Kid,
    /// The payload is not a JSON object, or is ambiguous.
    #[error("the claims of the JWT cannot be read: {0}")]
    Claims(JsonError),
    /// A claim is missing or has the wrong type.
    #[error("the claim {0} is missing or has the wrong type")]
    Claim(&'static str),
    /// `iss` does not match the expected issuer.
    #[error("the JWT is from another issuer")]
    Issuer,
    /// `aud` does not contain this service.
    #[error("the JWT is for another audience")]
    Audience,
    /// The token has a `cnf` claim, which cannot be checked here and must not be ignored.
    #[error("the JWT is bound to a key (cnf), which is not supported")]
    Bound,
    /// `exp` is not after `iat`, or the lifetime exceeds the cluster's maximum.
    #[error("exp must be after iat, by at most the longest lifetime that the cluster allows")]
    Life,
    /// `iat` is in the future.
    #[error("the JWT was issued in the future: check the clocks")]
    IssuedInFuture,
    /// `nbf` is in the future.
    #[error("the JWT is not valid yet")]
    NotYet,
    /// `exp` has passed.
    #[error("the JWT has expired")]
    Expired,
}

impl JwtError {
    /// Returns whether the error concerns the claims, which implies that the signature was valid.
    pub(crate) fn is_claims_error(&self) -> bool {
        !matches!(self, Self::Jws(_) | Self::Typ | Self::Kid)
    }
}

/// Why a string is not a JWS signed by the key. The reason is intended for operators; clients are
/// told only that the token is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JwsError {
    /// Longer than [`JWT_MAX_BYTES`].
    #[error("the JWT is longer than {JWT_MAX_BYTES} bytes")]
    TooLong,
    /// The token does not consist of three base64url parts, or its header or signature is empty.
    #[error("the JWT is not three parts of base64url, separated by dots")]
    NotCompact,
    /// A part is not canonical base64url.
    #[error("a part of the JWT is not canonical base64url")]
    Encoding,
    /// The header is not a JSON object, or is ambiguous.
    #[error("the header of the JWT cannot be read: {0}")]
    Header(JsonError),
    /// The header contains a forbidden field.
    #[error("the JWT header contains the field {0}, which is not allowed")]
    Forbidden(&'static str),
    /// A header field has the wrong type.
    #[error("the header field {0} is not a string")]
    Member(&'static str),
    /// `alg` is missing, or is not the algorithm of the key.
    #[error("the algorithm of the JWT does not match its key")]
    Alg,
    /// The signature was not made by this key.
    #[error("the signature of the JWT is invalid")]
    Signature,
}

/// The maximum length of a JWT.
pub const JWT_MAX_BYTES: usize = 8192;
