//! The log's representation of an `Idempotency-Key`: two hashes, and the secret, if any, that a
//! replayed response must include.

use super::SealedSecret;
use crate::codec::{ByteArray, Since};
use serde::{Deserialize, Serialize};

/// Identifies a write that the caller may retry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Idempotency {
    /// The SHA-256 hash of the API key, method, path, and `Idempotency-Key`.
    #[serde(with = "ByteArray")]
    pub scope: [u8; 32],
    /// The SHA-256 hash of the request body. A retry with a different body is rejected.
    #[serde(with = "ByteArray")]
    pub body: [u8; 32],
    /// The secret in the original response, stored so that a retry can return it too.
    pub sealed: Option<SealedSecret>,
    /// The application whose share of the capacity the record uses. Empty if it is unknown.
    #[serde(with = "Since::<25>")]
    pub application: String,
}
