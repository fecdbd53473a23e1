//! The log's representation of an `Idempotency-Key`: two hashes, and the secret, if any, that a
//! replayed response must include.

use super::SealedSecret;
use serde::{Deserialize, Serialize};

/// Identifies a write that the caller may send again.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Idempotency {
    /// SHA-256 over API key, method, path and `Idempotency-Key`. It identifies the write.
    pub scope: [u8; 32],
    /// SHA-256 over the request body. A retry with another body is refused.
    pub body: [u8; 32],
    /// The secret that the response shows once. A retry gets it again.
    pub sealed: Option<SealedSecret>,
}
