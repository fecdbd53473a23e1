//! Application-supplied session tokens, such as a web framework's session IDs.

use crate::json::is_jwt;
use curfew_crypto::tokens::{API_KEY_PREFIX, hash_of_presented};
use curfew_model::domain::{SESSION_ID_PREFIX, SESSION_TOKEN_PREFIX, TokenHash};

/// A random token of this length cannot be guessed.
pub const OWN_TOKEN_CHARS_MIN: usize = 20;
pub const OWN_TOKEN_CHARS_MAX: usize = 256;

/// Prefixes of Curfew's own credentials and IDs. A custom token with one of these was sent by
/// mistake.
const RESERVED: [&str; 3] = [SESSION_TOKEN_PREFIX, API_KEY_PREFIX, SESSION_ID_PREFIX];

pub const MALFORMED_TOKEN: &str = "the session token is malformed; it must be cft_ followed by 43 base64url characters, or the 20 to 256 visible characters that your application has chosen";

/// Why a string is not a valid application-supplied token. The error never quotes the string.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidOwnToken {
    #[error(
        "must have {OWN_TOKEN_CHARS_MIN} to {OWN_TOKEN_CHARS_MAX} visible ASCII characters; generate them randomly"
    )]
    Characters,
    #[error(
        "must not begin with {0}, because Curfew reserves that prefix for the values it generates; choose a different token"
    )]
    Reserved(&'static str),
    #[error("must not be a JWT; choose random characters")]
    Jwt,
}

/// Validates and hashes an application-supplied session token.
pub fn hash_of_own(text: &str) -> Result<TokenHash, InvalidOwnToken> {
    if !(OWN_TOKEN_CHARS_MIN..=OWN_TOKEN_CHARS_MAX).contains(&text.len())
        || !text.bytes().all(|byte| byte.is_ascii_graphic())
    {
        return Err(InvalidOwnToken::Characters);
    }
    if let Some(prefix) = RESERVED.into_iter().find(|prefix| text.starts_with(prefix)) {
        return Err(InvalidOwnToken::Reserved(prefix));
    }
    if is_jwt(text) {
        return Err(InvalidOwnToken::Jwt);
    }
    Ok(hash_of_presented(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_has_its_error() {
        let of = |text: &str| hash_of_own(text).map(|_| ());
        let random = "k7Qm2xZp9LwR4tYv8BnC";
        assert_eq!(of(random), Ok(()));
        assert_eq!(of(&"x".repeat(256)), Ok(()));
        assert_eq!(of(&random[1..]), Err(InvalidOwnToken::Characters));
        assert_eq!(of(&"x".repeat(257)), Err(InvalidOwnToken::Characters));
        assert_eq!(
            of("k7Qm2xZp9Lw R4tYv8BnC"),
            Err(InvalidOwnToken::Characters)
        );
        assert_eq!(of("k7Qm2xZp9LwR4tYv8Bnü"), Err(InvalidOwnToken::Characters));
        for prefix in RESERVED {
            assert_eq!(
                of(&format!("{prefix}{random}")),
                Err(InvalidOwnToken::Reserved(prefix))
            );
        }
        assert_eq!(
            of("eyJhbGciOiJFUzI1NiJ9.e30.c2ln"),
            Err(InvalidOwnToken::Jwt)
        );
        assert_eq!(of("sess:eyJhbGciOiJFUzI1.x.y"), Ok(()));
    }
}
