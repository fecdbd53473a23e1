//! Credential fingerprints, which show whether a credential was replaced without revealing its
//! hash.

use super::basic::ids::public_id;
use super::{ApiKey, Session};
use aws_lc_rs::digest::{SHA256, digest};

/// The SHA-256 hash of a credential and its claims, truncated to 16 bytes.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Fingerprint(pub [u8; 16]);

public_id!(
    Fingerprint,
    "",
    "a fingerprint must be 22 base64url characters"
);

impl Fingerprint {
    /// Computes a fingerprint that changes with the session's token, claims, tags, or limits.
    pub fn from_session(session: &Session) -> Self {
        let mut bytes = [&session.token.0[..], session.claims.as_bytes()].concat();
        // Any other session keeps the fingerprint that earlier releases exported.
        if !session.tags.is_empty() || !session.limits.is_empty() {
            bytes.extend(crate::codec::encode(&(&session.tags, session.limits)));
        }
        Self::from_bytes(&bytes)
    }

    /// Computes a fingerprint that changes with the API key's secret.
    pub fn from_api_key(key: &ApiKey) -> Self {
        Self::from_bytes(&key.hash.0)
    }

    fn from_bytes(bytes: &[u8]) -> Self {
        let mut fingerprint = [0; 16];
        fingerprint.copy_from_slice(&digest(&SHA256, bytes).as_ref()[..16]);
        Self(fingerprint)
    }
}
