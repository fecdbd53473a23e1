//! Extracts application-generated session tokens from cookies.
//!
//! A web framework stores each session under a key. The cookie contains the last part of that key,
//! often with a signature. The signature doesn't need to be verified here, because a random ID
//! cannot be guessed.

use crate::format::percent::percent_decode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_model::domain::SESSION_TOKEN_PREFIX;
use curfew_service::custom_token::hash_custom_token;
use curfew_service::json::is_jwt;

/// The maximum number of tokens per request. Any more are ignored.
const TOKENS_MAX: usize = 16;
const EXPRESS_SIGNED_PREFIX: &str = "s:";

/// Returns the candidate tokens in the cookies named `name`, each prepended with the key `prefix`.
/// Cookies that contain a Curfew-issued credential are skipped.
pub(crate) fn extract_custom_tokens<'a>(
    name: &str,
    prefix: &str,
    cookies: impl Iterator<Item = &'a [u8]>,
) -> Vec<String> {
    let values = cookies
        .filter_map(|header| std::str::from_utf8(header).ok())
        .flat_map(|header| header.split(';'))
        .filter_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
        .filter_map(|value| percent_decode(value.trim_matches('"'), false))
        .filter(|value| !value.starts_with(SESSION_TOKEN_PREFIX) && !is_jwt(value));
    let mut tokens = Vec::new();
    for value in values {
        let spring_id = decode_spring_id(&value);
        for id in [
            Some(value.as_str()),
            strip_signature(&value),
            spring_id.as_deref(),
        ] {
            let token = id.map(|id| format!("{prefix}{id}"));
            let token = token.filter(|token| hash_custom_token(token).is_ok());
            tokens.extend(token.filter(|token| !tokens.contains(token)));
        }
    }
    tokens.truncate(TOKENS_MAX);
    tokens
}

/// Decodes a Spring session cookie, which is a Base64-encoded UUID.
fn decode_spring_id(value: &str) -> Option<String> {
    let id = String::from_utf8(STANDARD.decode(value).ok()?).ok()?;
    (id.len() == 36
        && id
            .bytes()
            .all(|byte| byte.is_ascii_hexdigit() || byte == b'-'))
    .then_some(id)
}

/// Extracts the ID from `<id>.<signature>` or Express's `s:<id>.<signature>`.
fn strip_signature(value: &str) -> Option<&str> {
    let (id, _) = value.rsplit_once('.')?;
    Some(id.strip_prefix(EXPRESS_SIGNED_PREFIX).unwrap_or(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ID: &str = "GzQoI0jwk7Qm2xZp9LwR4tYv";

    fn extract(prefix: &str, cookies: &[&str]) -> Vec<String> {
        extract_custom_tokens(
            "sid",
            prefix,
            cookies.iter().map(|cookie| cookie.as_bytes()),
        )
    }

    #[test]
    fn cookie_maps_to_session_key() {
        let key = format!("sess:{ID}");
        for cookie in [
            format!("sid={ID}"),
            format!("a=b; sid=\"{ID}\""),
            format!("sid={ID}; sid={ID}"),
        ] {
            assert_eq!(extract("sess:", &[&cookie]), [key.as_str()], "{cookie}");
        }
        for signed in [format!("sid=s%3A{ID}.c2ln"), format!("sid={ID}.c2ln")] {
            assert_eq!(extract("sess:", &[&signed]).last(), Some(&key), "{signed}");
        }
        assert_eq!(extract("", &[&format!("sid={ID}")]), [ID]);
        let uuid = "0b9f6f0e-6a43-4c57-9d0b-2f6f3c1d8a11";
        let spring = format!("sid={}", STANDARD.encode(uuid));
        assert_eq!(extract("s:", &[&spring]).last(), Some(&format!("s:{uuid}")));
    }

    #[test]
    fn other_cookies_are_ignored() {
        for cookie in [
            format!("xsid={ID}"),
            format!("sid=cft_{ID}"),
            "sid=eyJfZnJlc2giOmZhbHNlfQ.aUvVxQ.k0x".to_owned(),
            "sid=short".to_owned(),
            "sid=%zz".to_owned(),
            "sid".to_owned(),
        ] {
            assert_eq!(extract("", &[&cookie]), [""; 0], "{cookie}");
        }
        let cookies: Vec<String> = (0..99).map(|n| format!("sid={ID}{n}")).collect();
        assert_eq!(extract("", &[&cookies.join(";")]).len(), TOKENS_MAX);
    }

    proptest! {
        #[test]
        fn arbitrary_cookie_does_not_panic(cookie: Vec<u8>, prefix in ".*") {
            let _ = extract_custom_tokens("sid", &prefix, [cookie.as_slice()].into_iter());
        }
    }
}
