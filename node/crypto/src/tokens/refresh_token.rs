//! Refresh tokens for rotating sessions. See `curfew_model::domain::Rotation` for the rotation
//! rules.

use super::session_token::sha256;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_model::domain::{
    HashedRefreshToken, SESSION_TOKEN_PREFIX, Timestamp, TokenHash, decode_exact,
};

/// A session's secret, plus the nonces that identify this token and its parent.
pub struct RefreshToken {
    secret: [u8; 32],
    parent: [u8; 16],
    nonce: [u8; 16],
    issued_at: Timestamp,
}

impl RefreshToken {
    /// Creates a session's initial token. It is deterministic, so an idempotent retry can rebuild
    /// it.
    pub fn first(secret: [u8; 32], started_at: Timestamp) -> Self {
        Self {
            secret,
            parent: [0; 16],
            nonce: [0; 16],
            issued_at: started_at,
        }
    }

    /// Creates the next token in the chain. `nonce` must be random, so that two holders of the same
    /// token get different successors.
    pub fn successor(&self, nonce: [u8; 16], now: Timestamp) -> Self {
        Self {
            secret: self.secret,
            parent: self.nonce,
            nonce,
            issued_at: now,
        }
    }

    /// Parses `cft_` followed by 96 base64url characters.
    pub fn parse(text: &str) -> Option<Self> {
        let bytes: [u8; 72] = decode_exact(text.strip_prefix(SESSION_TOKEN_PREFIX)?)?;
        let (&secret, rest) = bytes.split_first_chunk()?;
        let (&parent, rest) = rest.split_first_chunk()?;
        let (&nonce, rest) = rest.split_first_chunk()?;
        let issued_at = Timestamp(u64::from_be_bytes(rest.try_into().ok()?));
        Some(Self {
            secret,
            parent,
            nonce,
            issued_at,
        })
    }

    /// Encodes the token. Call this only for the response that delivers it.
    pub fn reveal(&self) -> String {
        let issued_at = self.issued_at.0.to_be_bytes();
        let bytes = [&self.secret[..], &self.parent, &self.nonce, &issued_at].concat();
        format!("{SESSION_TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Returns the hashed token, which is safe to store in the log.
    pub fn hashed(&self) -> HashedRefreshToken {
        HashedRefreshToken {
            secret: hash_session_secret(&self.secret, true),
            parent: TokenHash(sha256(&self.parent)),
            nonce: TokenHash(sha256(&self.nonce)),
            issued_at: self.issued_at,
        }
    }

    /// If `text` is a refresh token, returns the hash that identifies its session. This ignores the
    /// nonces, so it is suitable for revoking or explaining a session, but not for authenticating.
    pub fn session_hash(text: &str) -> Option<TokenHash> {
        Self::parse(text).map(|token| hash_session_secret(&token.secret, true))
    }
}

/// Hashes a generated session secret. A rotating session's secret is hashed with a prefix, so that
/// a secret extracted from a refresh token cannot be used as a session token.
pub fn hash_session_secret(secret: &[u8; 32], is_rotating: bool) -> TokenHash {
    TokenHash(if is_rotating {
        sha256(&[&[0], &secret[..]].concat())
    } else {
        sha256(secret)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tokens::SessionToken;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn refresh_tokens_round_trip(secret: [u8; 32], nonce: [u8; 16], issued_at: u64) {
            let first = RefreshToken::first(secret, Timestamp(1));
            let text = first.successor(nonce, Timestamp(issued_at)).reveal();
            let parsed = RefreshToken::parse(&text).unwrap();
            prop_assert_eq!((text.len(), &parsed.reveal()), (100, &text));
            prop_assert_eq!(parsed.hashed().parent, first.hashed().nonce);
            prop_assert_eq!(parsed.hashed().issued_at, Timestamp(issued_at));
            let session_token = SessionToken::from_bytes(secret).hash();
            prop_assert_eq!(hash_session_secret(&secret, false), session_token);
            prop_assert_ne!(parsed.hashed().secret, session_token);
        }

        #[test]
        fn parse_requires_exact_format(body in "[A-Za-z0-9_-]{93,97}\\PC?") {
            let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
            let is_exact = body.len() == 96 && body.bytes().all(is_base64);
            prop_assert_eq!(RefreshToken::parse(&format!("cft_{body}")).is_some(), is_exact);
        }
    }
}
