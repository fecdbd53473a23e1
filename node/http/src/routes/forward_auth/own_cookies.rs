//! Extracts application-generated session tokens from cookies.
//!
//! A web framework stores each session under a key. The cookie contains the last part of that key,
//! often with a signature. The signature doesn't need to be verified here, because a random ID
//! cannot be guessed.

use crate::format::query::decode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_model::domain::SESSION_TOKEN_PREFIX;
use curfew_service::json::is_jwt;
use curfew_service::own_token::hash_of_own;

/// The maximum number of tokens per request. Any more are ignored.
const OWN_TOKENS_MAX: usize = 16;
const SIGNED_BY_EXPRESS: &str = "s:";

/// Returns the candidate tokens in the cookies named `name`, each prepended with the key `prefix`.
/// Cookies that contain a Curfew-issued credential are skipped.
pub(crate) fn own_tokens<'a>(
    name: &str,
    prefix: &str,
    cookies: impl Iterator<Item = &'a [u8]>,
) -> Vec<String> {
    let values = cookies
        .filter_map(|header| std::str::from_utf8(header).ok())
        .flat_map(|header| header.split(';'))
        .filter_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
        .filter_map(|value| decode(value.trim_matches('"'), false))
        .filter(|value| !value.starts_with(SESSION_TOKEN_PREFIX) && !is_jwt(value));
    let mut tokens = Vec::new();
    for value in values {
        let decoded = id_of_spring(&value);
        for id in [
            Some(value.as_str()),
            without_signature(&value),
            decoded.as_deref(),
        ] {
            let token = id.map(|id| format!("{prefix}{id}"));
            let token = token.filter(|token| hash_of_own(token).is_ok());
            tokens.extend(token.filter(|token| !tokens.contains(token)));
        }
    }
    tokens.truncate(OWN_TOKENS_MAX);
    tokens
}

/// Decodes a Spring session cookie, which is a Base64-encoded UUID.
fn id_of_spring(value: &str) -> Option<String> {
    let id = String::from_utf8(STANDARD.decode(value).ok()?).ok()?;
    (id.len() == 36 && id.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-')).then_some(id)
}

/// Extracts the ID from `<id>.<signature>` or Express's `s:<id>.<signature>`.
fn without_signature(value: &str) -> Option<&str> {
    let (id, _) = value.rsplit_once('.')?;
    Some(id.strip_prefix(SIGNED_BY_EXPRESS).unwrap_or(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ID: &str = "GzQoI0jwk7Qm2xZp9LwR4tYv";

    fn found(prefix: &str, cookies: &[&str]) -> Vec<String> {
        own_tokens("sid", prefix, cookies.iter().map(|it| it.as_bytes()))
    }

    #[test]
    fn cookie_stands_for_the_key_of_its_session() {
        let key = format!("sess:{ID}");
        for cookie in [
            format!("sid={ID}"),
            format!("a=b; sid=\"{ID}\""),
            format!("sid={ID}; sid={ID}"),
        ] {
            assert_eq!(found("sess:", &[&cookie]), [key.as_str()], "{cookie}");
        }
        for signed in [format!("sid=s%3A{ID}.c2ln"), format!("sid={ID}.c2ln")] {
            assert_eq!(found("sess:", &[&signed]).last(), Some(&key), "{signed}");
        }
        assert_eq!(found("", &[&format!("sid={ID}")]), [ID]);
        let uuid = "0b9f6f0e-6a43-4c57-9d0b-2f6f3c1d8a11";
        let spring = format!("sid={}", STANDARD.encode(uuid));
        assert_eq!(found("s:", &[&spring]).last(), Some(&format!("s:{uuid}")));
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
            assert_eq!(found("", &[&cookie]), [""; 0], "{cookie}");
        }
        let many: Vec<String> = (0..99).map(|n| format!("sid={ID}{n}")).collect();
        assert_eq!(found("", &[&many.join(";")]).len(), OWN_TOKENS_MAX);
    }

    proptest! {
        #[test]
        fn no_cookie_makes_reading_panic(cookie: Vec<u8>, prefix in ".*") {
            let _ = own_tokens("sid", &prefix, [cookie.as_slice()].into_iter());
        }
    }
}
