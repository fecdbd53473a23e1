//! Application-supplied session tokens, such as a web framework's session IDs.

use crate::json::is_jwt;
use curfew_crypto::tokens::{API_KEY_PREFIX, hash_presented_token};
use curfew_model::domain::{SESSION_ID_PREFIX, SESSION_TOKEN_PREFIX, TokenHash};

/// A random token of this length cannot be guessed.
pub const CUSTOM_TOKEN_CHARS_MIN: usize = 20;
pub const CUSTOM_TOKEN_CHARS_MAX: usize = 256;

/// Prefixes of Curfew's own credentials and IDs. A custom token with one of these was sent by
/// mistake.
const RESERVED_PREFIXES: [&str; 3] = [SESSION_TOKEN_PREFIX, API_KEY_PREFIX, SESSION_ID_PREFIX];

pub const MALFORMED_TOKEN: &str = "the session token is malformed; it must be cft_ followed by 43 base64url characters, or the 20 to 256 visible characters that your application has chosen";

/// Why a string is not a valid application-supplied token. The error never quotes the string.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidCustomToken {
    #[error(
        "must have {CUSTOM_TOKEN_CHARS_MIN} to {CUSTOM_TOKEN_CHARS_MAX} visible ASCII characters; generate them randomly"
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
pub fn hash_custom_token(text: &str) -> Result<TokenHash, InvalidCustomToken> {
    if !(CUSTOM_TOKEN_CHARS_MIN..=CUSTOM_TOKEN_CHARS_MAX).contains(&text.len())
        || !text.bytes().all(|byte| byte.is_ascii_graphic())
    {
        return Err(InvalidCustomToken::Characters);
    }
    if let Some(prefix) = RESERVED_PREFIXES
        .into_iter()
        .find(|prefix| text.starts_with(prefix))
    {
        return Err(InvalidCustomToken::Reserved(prefix));
    }
    if is_jwt(text) {
        return Err(InvalidCustomToken::Jwt);
    }
    Ok(hash_presented_token(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_custom_tokens_are_rejected() {
        let validate = |text: &str| hash_custom_token(text).map(|_| ());
        let token = "k7Qm2xZp9LwR4tYv8BnC";
        assert_eq!(validate(token), Ok(()));
        assert_eq!(validate(&"x".repeat(256)), Ok(()));
        assert_eq!(validate(&token[1..]), Err(InvalidCustomToken::Characters));
        assert_eq!(
            validate(&"x".repeat(257)),
            Err(InvalidCustomToken::Characters)
        );
        assert_eq!(
            validate("k7Qm2xZp9Lw R4tYv8BnC"),
            Err(InvalidCustomToken::Characters)
        );
        assert_eq!(
            validate("k7Qm2xZp9LwR4tYv8Bnü"),
            Err(InvalidCustomToken::Characters)
        );
        for prefix in RESERVED_PREFIXES {
            assert_eq!(
                validate(&format!("{prefix}{token}")),
                Err(InvalidCustomToken::Reserved(prefix))
            );
        }
        assert_eq!(
            validate("eyJhbGciOiJFUzI1NiJ9.e30.c2ln"),
            Err(InvalidCustomToken::Jwt)
        );
        assert_eq!(validate("sess:eyJhbGciOiJFUzI1.x.y"), Ok(()));
    }
}
