//! Session tokens: opaque secrets that are valid for the lifetime of a session.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::{digest, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_model::domain::{InvalidId, SESSION_TOKEN_PREFIX, SecretHash, TokenHash, decode_exact};
use std::fmt;

/// A random 256-bit token. It is returned to the client once, and only its hash is stored or
/// compared.
pub struct SessionToken([u8; 32]);

impl SessionToken {
    #[must_use]
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Creates a token bound to an API key. The token consists of `random` followed by an HMAC of
    /// the key's hash, keyed with `random`. Rotating the API key invalidates the token, so the
    /// state need not record which secret was used to log in to the console.
    #[must_use]
    pub fn standing_for(random: [u8; 16], key: &SecretHash) -> Self {
        let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &random), &key.0);
        let mut bytes = [0; 32];
        bytes[..16].copy_from_slice(&random);
        bytes[16..].copy_from_slice(&mac.as_ref()[..16]);
        Self(bytes)
    }

    /// Returns true if the token was created by [`Self::for_api_key`] with this key.
    #[must_use]
    pub fn stands_for(&self, key: &SecretHash) -> bool {
        let random = std::array::from_fn(|at| self.0[at]);
        verify_slices_are_equal(&Self::standing_for(random, key).0, &self.0).is_ok()
    }

    /// Returns the raw bytes, so that a retried request can receive the same token.
    #[must_use]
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
    #[must_use]
    pub fn reveal(&self) -> String {
        format!("{SESSION_TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(self.0))
    }

    /// Returns the SHA-256 hash used to look up the session. The token has 256 bits of entropy, so
    /// it needs neither a salt nor a slow hash.
    #[must_use]
    pub fn hash(&self) -> TokenHash {
        TokenHash(sha256(&self.0))
    }
}

/// Returns the lookup hash for a token presented by a client. A malformed token is hashed verbatim
/// instead of being rejected.
#[must_use]
pub fn hash_of_presented(text: &str) -> TokenHash {
    SessionToken::parse(text)
        .map_or_else(|_| TokenHash(sha256(text.as_bytes())), |token| token.hash())
}

/// Returns the lookup hash for a session key chosen by an application.
#[must_use]
pub fn hash_of_key(key: &[u8]) -> TokenHash {
    std::str::from_utf8(key).map_or_else(|_| TokenHash(sha256(key)), hash_of_presented)
}

/// Deterministically maps a malformed session ID to a well-formed ID that matches no session.
#[must_use]
pub fn nobodys_id(text: &str) -> [u8; 16] {
    let hash = sha256(text.as_bytes());
    std::array::from_fn(|at| hash[at])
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
        .expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn token_survives_the_trip_through_text(bytes: [u8; 32]) {
            let token = SessionToken::from_bytes(bytes);
            let text = token.reveal();
            prop_assert_eq!(text.len(), 47);
            let read = SessionToken::parse(&text).unwrap();
            prop_assert_eq!(read.reveal(), text);
            prop_assert_eq!(read.hash(), token.hash());
        }

        #[test]
        fn two_tokens_have_two_hashes(one: [u8; 32], two: [u8; 32]) {
            prop_assume!(one != two);
            prop_assert_ne!(SessionToken::from_bytes(one).hash(), SessionToken::from_bytes(two).hash());
        }

        #[test]
        fn no_text_makes_parsing_panic(text in ".*") {
            let _ = SessionToken::parse(&text);
        }
    }

    #[test]
    fn malformed_token_is_refused_and_not_repeated() {
        let good = SessionToken::from_bytes([0xff; 32]).reveal();
        let body = good.strip_prefix("cft_").unwrap();
        let wrong = [
            String::new(),
            "cft_".to_owned(),
            body.to_owned(),
            format!("CFT_{body}"),
            format!("{good}="),
            format!(" {good}"),
            format!("{good}A"),
            good[..46].to_owned(),
            // Encoding 32 bytes leaves two unused bits in the last character, which must be zero.
            format!("{}9", &good[..46]),
            good.replace('_', "/"),
        ];
        for text in wrong {
            let error = SessionToken::parse(&text).expect_err(&text);
            assert_eq!(
                error.to_string(),
                "a session token is cft_ and 43 characters of base64url"
            );
        }
    }

    #[test]
    fn token_stands_for_one_key_only() {
        let (key, other) = (SecretHash([1; 32]), SecretHash([2; 32]));
        let token = SessionToken::standing_for([3; 16], &key);
        assert!(token.stands_for(&key) && !token.stands_for(&other));
        assert!(
            !SessionToken::from_bytes([3; 32]).stands_for(&key),
            "a token of an application stands for no key"
        );
    }

    #[test]
    fn token_is_stored_as_sha256_and_never_printed() {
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
