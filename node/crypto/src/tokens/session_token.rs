//! The session token: an opaque secret that lives as long as its session.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::{digest, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_model::domain::{InvalidId, SESSION_TOKEN_PREFIX, SecretHash, TokenHash, decode_exact};
use std::fmt;

/// 256 random bits. The token is shown once and stored only as a hash. Compare tokens by that hash.
pub struct SessionToken([u8; 32]);

impl SessionToken {
    /// Creates a token from random bytes that the caller has generated.
    #[must_use]
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// A session token that is bound to an API key: random bytes, and the MAC of the key's hash
    /// under them. The token fits no other API key. After a rotation, it does not fit the new
    /// secret either. So the state need not store which secret opened a console.
    #[must_use]
    pub fn standing_for(random: [u8; 16], key: &SecretHash) -> Self {
        let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &random), &key.0);
        let mut bytes = [0; 32];
        bytes[..16].copy_from_slice(&random);
        bytes[16..].copy_from_slice(&mac.as_ref()[..16]);
        Self(bytes)
    }

    /// Whether the token was made by [`Self::standing_for`] with this API key.
    #[must_use]
    pub fn stands_for(&self, key: &SecretHash) -> bool {
        let random = std::array::from_fn(|at| self.0[at]);
        verify_slices_are_equal(&Self::standing_for(random, key).0, &self.0).is_ok()
    }

    /// Its bytes, to show the token again in the response to a retry.
    #[must_use]
    pub fn into_bytes(self) -> [u8; 32] {
        self.0
    }

    /// Reads `cft_` and 43 characters of base64url.
    ///
    /// # Errors
    /// Says what a session token looks like. Repeats nothing of `text`.
    pub fn parse(text: &str) -> Result<Self, InvalidId> {
        let body = text.strip_prefix(SESSION_TOKEN_PREFIX);
        body.and_then(decode_exact).map(Self).ok_or(InvalidId(
            "a session token is cft_ and 43 characters of base64url",
        ))
    }

    /// The text of the token. Call this only for the response that hands the token out.
    #[must_use]
    pub fn reveal(&self) -> String {
        format!("{SESSION_TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(self.0))
    }

    /// SHA-256 of the token's 32 bytes; the state finds the session by it. 256 random bits need no
    /// salt and no slow hash.
    #[must_use]
    pub fn hash(&self) -> TokenHash {
        TokenHash(sha256(&self.0))
    }
}

/// The hash for finding the session of a presented token. If the text is not a valid token, the
/// hash belongs to no session.
#[must_use]
pub fn hash_of_presented(text: &str) -> TokenHash {
    SessionToken::parse(text)
        .map_or_else(|_| TokenHash(sha256(text.as_bytes())), |token| token.hash())
}

/// The hash for finding the session under a key that an application has chosen.
#[must_use]
pub fn hash_of_key(key: &[u8]) -> TokenHash {
    std::str::from_utf8(key).map_or_else(|_| TokenHash(sha256(key)), hash_of_presented)
}

/// Derives a session ID that belongs to no session from a string that is not a valid session ID.
/// The same string always produces the same bytes.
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
            // The last character of 32 bytes in base64url has two unused bits, which must be zero.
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
