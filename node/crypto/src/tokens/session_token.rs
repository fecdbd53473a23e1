//! Session tokens: opaque secrets that are valid for the lifetime of a session.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::{digest, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_model::domain::{
    BrowserHash, InvalidId, SESSION_TOKEN_PREFIX, SecretHash, TokenHash, decode_exact,
};
use std::fmt;

/// A random 256-bit token. It is returned to the client once, and only its hash is stored or
/// compared.
pub struct SessionToken([u8; 32]);

impl SessionToken {
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Creates a token bound to an API key. The token consists of `random` followed by an HMAC of
    /// the key's hash, keyed with `random`. Rotating the API key invalidates the token, so the
    /// state need not record which secret was used to log in to the console.
    pub fn for_api_key(random: [u8; 16], key: &SecretHash) -> Self {
        // The label rules out tokens from releases that put the whole token in the cookie.
        let message = [b"split console token".as_slice(), &key.0].concat();
        let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &random), &message);
        let mut bytes = [0; 32];
        bytes[..16].copy_from_slice(&random);
        bytes[16..].copy_from_slice(&mac.as_ref()[..16]);
        Self(bytes)
    }

    /// Returns true if the token was created by [`Self::for_api_key`] with this key.
    pub fn matches_api_key(&self, key: &SecretHash) -> bool {
        let random = std::array::from_fn(|index| self.0[index]);
        verify_slices_are_equal(&Self::for_api_key(random, key).0, &self.0).is_ok()
    }

    /// Returns the raw bytes, so that a retried request can receive the same token.
    pub fn into_bytes(self) -> [u8; 32] {
        self.0
    }

    /// Parses `cft_` followed by 43 base64url characters.
    ///
    /// # Errors
    /// The error describes the expected format and never includes the input.
    pub fn parse(text: &str) -> Result<Self, InvalidId> {
        let body = text.strip_prefix(SESSION_TOKEN_PREFIX);
        body.and_then(decode_exact).map(Self).ok_or(InvalidId(
            "a session token is cft_ and 43 characters of base64url",
        ))
    }

    /// Encodes the token. Call this only for the response that delivers it.
    pub fn reveal(&self) -> String {
        format!("{SESSION_TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(self.0))
    }

    /// Returns the SHA-256 hash used to look up the session. The token has 256 bits of entropy, so
    /// it needs neither a salt nor a slow hash.
    pub fn hash(&self) -> TokenHash {
        TokenHash(sha256(&self.0))
    }
}

/// Returns the lookup hash for a token presented by a client. A malformed token is hashed verbatim
/// instead of being rejected.
pub fn hash_presented_token(text: &str) -> TokenHash {
    SessionToken::parse(text)
        .map_or_else(|_| TokenHash(sha256(text.as_bytes())), |token| token.hash())
}

/// Returns the lookup hash for a browser ID. Different applications get different hashes.
pub fn hash_browser_id(application: &str, id: &TokenHash) -> BrowserHash {
    let hash = sha256(&[&id.0, application.as_bytes()].concat());
    BrowserHash(std::array::from_fn(|index| hash[index]))
}

/// Returns the lookup hash for a session key chosen by an application.
pub fn hash_session_key(key: &[u8]) -> TokenHash {
    std::str::from_utf8(key).map_or_else(|_| TokenHash(sha256(key)), hash_presented_token)
}

impl fmt::Debug for SessionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionToken(..)")
    }
}

pub(super) fn sha256(bytes: &[u8]) -> [u8; 32] {
    digest::digest(&digest::SHA256, bytes)
        .as_ref()
        .try_into()
        .expect("a SHA-256 hash is 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn token_round_trips(bytes: [u8; 32]) {
            let token = SessionToken::from_bytes(bytes);
            let text = token.reveal();
            prop_assert_eq!(text.len(), 47);
            let parsed = SessionToken::parse(&text).unwrap();
            prop_assert_eq!(parsed.reveal(), text);
            prop_assert_eq!(parsed.hash(), token.hash());
        }

        #[test]
        fn different_tokens_have_different_hashes(first: [u8; 32], second: [u8; 32]) {
            prop_assume!(first != second);
            prop_assert_ne!(SessionToken::from_bytes(first).hash(), SessionToken::from_bytes(second).hash());
        }

        #[test]
        fn parse_never_panics(text in ".*") {
            let _ = SessionToken::parse(&text);
        }
    }

    #[test]
    fn malformed_token_is_rejected_without_echoing_it() {
        let valid = SessionToken::from_bytes([0xff; 32]).reveal();
        let body = valid.strip_prefix("cft_").unwrap();
        let malformed = [
            String::new(),
            "cft_".to_owned(),
            body.to_owned(),
            format!("CFT_{body}"),
            format!("{valid}="),
            format!(" {valid}"),
            format!("{valid}A"),
            valid[..46].to_owned(),
            // Encoding 32 bytes leaves two unused bits in the last character, which must be zero.
            format!("{}9", &valid[..46]),
            valid.replace('_', "/"),
        ];
        for text in malformed {
            let error = SessionToken::parse(&text).expect_err(&text);
            assert_eq!(
                error.to_string(),
                "a session token is cft_ and 43 characters of base64url"
            );
        }
    }

    #[test]
    fn bound_token_matches_only_its_api_key() {
        let key = SecretHash([1; 32]);
        let other_key = SecretHash([2; 32]);
        let token = SessionToken::for_api_key([3; 16], &key);
        assert!(token.matches_api_key(&key) && !token.matches_api_key(&other_key));
        assert!(
            !SessionToken::from_bytes([3; 32]).matches_api_key(&key),
            "an ordinary token is not bound to any API key"
        );
    }

    #[test]
    fn token_hash_is_sha256_and_debug_output_is_redacted() {
        let token = SessionToken::from_bytes([0; 32]);
        assert_eq!(
            token.hash().0[..4],
            [0x66, 0x68, 0x7a, 0xad],
            "SHA-256 of 32 zero bytes"
        );
        assert_eq!(
            format!("{token:?} {:?}", token.hash()),
            "SessionToken(..) TokenHash(..)"
        );
    }
}
