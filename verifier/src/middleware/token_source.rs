//! Extracts JWTs from a request's headers and cookies.

use super::credential::is_credential;
use std::sync::Arc;

const COOKIE_NAME_MAX_BYTES: usize = 256;
/// Maximum number of tokens to verify per request.
const TOKENS_MAX: usize = 8;

/// Where a request carries its JWT: in `Authorization: Bearer` (RFC 6750, section 2.1) and, if
/// configured, in a cookie.
///
/// Another application on the same domain may use a cookie of the same name, or `Authorization` for
/// its own purpose. A cookie is therefore used only if it looks like a Curfew session token or JWT.
/// A bearer token that doesn't look like one is used only if there is no such cookie.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Carrier {
    cookie: Option<Arc<str>>,
}

/// The string is not a valid cookie name (RFC 6265, section 4.1.1).
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a cookie name must have 1 to 256 characters: letters, digits and !#$%&'*+-.^_`|~")]
pub struct InvalidCookieName;

/// The request's token is malformed or ambiguous. The error contains no part of the request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Malformed {
    /// There are two `Authorization` headers, which may hold two tokens (RFC 6750, section 2).
    #[error("there are two Authorization headers; send one")]
    TwoHeaders,
    /// The header has the scheme `Bearer`, but no token follows.
    #[error("the Authorization header must be Bearer, one space and the token")]
    Header,
    /// Several cookies with the configured name contain a token. Another site may have set one of
    /// them.
    #[error("there are several session cookies; send one")]
    TwoCookies,
}

impl Carrier {
    /// Reads the header only.
    pub fn bearer() -> Self {
        Self::default()
    }

    /// Reads the header, falling back to the cookie with this name. `__Host-session` is a good
    /// choice because browsers don't let sibling hosts set such a cookie.
    ///
    /// # Errors
    /// Returns [`InvalidCookieName`] if `name` is not a valid cookie name.
    pub fn bearer_or_cookie(name: &str) -> Result<Self, InvalidCookieName> {
        let is_valid =
            (1..=COOKIE_NAME_MAX_BYTES).contains(&name.len()) && name.bytes().all(is_token_byte);
        if is_valid {
            Ok(Self {
                cookie: Some(name.into()),
            })
        } else {
            Err(InvalidCookieName)
        }
    }

    #[cfg(any(feature = "actix-web", feature = "tower"))]
    pub(super) fn reads_cookie(&self) -> bool {
        self.cookie.is_some()
    }

    /// Extracts a single token, if any, from the `Authorization` and `Cookie` header values.
    /// `Authorization` takes precedence because the client set it explicitly.
    ///
    /// # Errors
    /// Returns [`Malformed`] if the token is malformed or ambiguous.
    pub fn find<'a>(
        &self,
        authorization: impl IntoIterator<Item = &'a [u8]>,
        cookies: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<Option<&'a str>, Malformed> {
        let candidates = self.find_candidates(authorization, cookies)?;
        match (candidates.bearer, candidates.cookies.as_slice()) {
            (Some(bearer), _) => Ok(Some(bearer)),
            (None, []) => Ok(None),
            (None, [cookie]) => Ok(Some(cookie)),
            (None, _) => Err(Malformed::TwoCookies),
        }
    }

    /// Extracts all tokens, starting with the bearer token. Verify each one and pass the results to
    /// [`one_user`](super::one_user).
    ///
    /// # Errors
    /// Returns [`Malformed`] if the tokens are malformed or ambiguous.
    pub fn find_all<'a>(
        &self,
        authorization: impl IntoIterator<Item = &'a [u8]>,
        cookies: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<Vec<&'a str>, Malformed> {
        let mut candidates = self.find_candidates(authorization, cookies)?;
        if let Some(bearer) = candidates.bearer {
            candidates.cookies.retain(|cookie| *cookie != bearer);
            candidates.cookies.insert(0, bearer);
        }
        if candidates.cookies.len() > TOKENS_MAX {
            Err(Malformed::TwoCookies)
        } else {
            Ok(candidates.cookies)
        }
    }

    fn find_candidates<'a>(
        &self,
        authorization: impl IntoIterator<Item = &'a [u8]>,
        cookies: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<CandidateTokens<'a>, Malformed> {
        let bearer = parse_bearer(authorization);
        if bearer == Err(Malformed::TwoHeaders) {
            return Err(Malformed::TwoHeaders);
        }
        let cookies = self
            .cookie
            .as_deref()
            .map_or_else(Vec::new, |name| find_cookie_tokens(name, cookies));
        if cookies.is_empty() {
            return Ok(CandidateTokens {
                bearer: bearer?,
                cookies,
            });
        }
        Ok(CandidateTokens {
            bearer: bearer.ok().flatten().filter(|bearer| is_credential(bearer)),
            cookies,
        })
    }
}

/// A request's tokens that may be Curfew credentials.
struct CandidateTokens<'a> {
    bearer: Option<&'a str>,
    /// Deduplicated, in request order.
    cookies: Vec<&'a str>,
}

fn parse_bearer<'a>(
    values: impl IntoIterator<Item = &'a [u8]>,
) -> Result<Option<&'a str>, Malformed> {
    let mut values = values.into_iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    if values.next().is_some() {
        return Err(Malformed::TwoHeaders);
    }
    let (scheme, token) = value
        .iter()
        .position(|byte| *byte == b' ')
        .map_or((value, &[][..]), |space| {
            (&value[..space], &value[space + 1..])
        });
    if !scheme.eq_ignore_ascii_case(b"bearer") {
        return Ok(None);
    }
    // RFC 6750, section 2.1 allows multiple spaces.
    let spaces = token.iter().take_while(|byte| **byte == b' ').count();
    parse_token(&token[spaces..])
        .map(Some)
        .ok_or(Malformed::Header)
}

/// Returns the values of cookie `name` that look like credentials. Empty (deleted) cookies are
/// skipped.
fn find_cookie_tokens<'a>(name: &str, values: impl IntoIterator<Item = &'a [u8]>) -> Vec<&'a str> {
    let pairs = values
        .into_iter()
        .flat_map(|value| value.split(|byte| *byte == b';'));
    let mut tokens = Vec::new();
    for token in pairs
        .filter_map(|pair| cookie_value(name.as_bytes(), pair.trim_ascii()))
        .filter_map(parse_token)
    {
        // One token over the limit is enough to reject the request, so skip the rest.
        if tokens.len() <= TOKENS_MAX && !tokens.contains(&token) && is_credential(token) {
            tokens.push(token);
        }
    }
    tokens
}

/// Returns the unquoted value of `pair` if its name matches.
fn cookie_value<'a>(name: &[u8], pair: &'a [u8]) -> Option<&'a [u8]> {
    let value = pair.strip_prefix(name)?.strip_prefix(b"=")?;
    Some(
        value
            .strip_prefix(b"\"")
            .and_then(|value| value.strip_suffix(b"\""))
            .unwrap_or(value),
    )
}

fn parse_token(bytes: &[u8]) -> Option<&str> {
    let is_valid = !bytes.is_empty()
        && bytes
            .iter()
            .all(|byte| byte.is_ascii_graphic() && *byte != b',');
    if is_valid {
        std::str::from_utf8(bytes).ok()
    } else {
        None
    }
}

/// `tchar` of RFC 9110, section 5.6.2.
fn is_token_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find_token<'a>(
        carrier: &Carrier,
        authorization: &[&'a str],
        cookies: &[&'a str],
    ) -> Result<Option<&'a str>, Malformed> {
        carrier.find(
            authorization.iter().map(|value| value.as_bytes()),
            cookies.iter().map(|value| value.as_bytes()),
        )
    }

    fn find_all_tokens<'a>(
        authorization: &[&'a str],
        cookies: &[&'a str],
    ) -> Result<Vec<&'a str>, Malformed> {
        let carrier = Carrier::bearer_or_cookie("session").unwrap();
        carrier.find_all(
            authorization.iter().map(|value| value.as_bytes()),
            cookies.iter().map(|value| value.as_bytes()),
        )
    }

    #[test]
    fn bearer_scheme_ignores_case() {
        for scheme in ["Bearer", "bearer", "BEARER", "bEaReR"] {
            assert_eq!(
                find_token(&Carrier::bearer(), &[&format!("{scheme} a.b.c")], &[]),
                Ok(Some("a.b.c"))
            );
        }
        assert_eq!(
            find_token(&Carrier::bearer(), &[], &["session=cft_a"]),
            Ok(None),
            "cookies are ignored by default"
        );
        for other_scheme in ["Basic dXNlcjpwYXNz", "Bearers a.b.c", "", "DPoP a.b.c"] {
            assert_eq!(
                find_token(&Carrier::bearer(), &[other_scheme], &[]),
                Ok(None),
                "{other_scheme}"
            );
        }
    }

    #[test]
    fn ambiguous_tokens_are_rejected() {
        let carrier = Carrier::bearer_or_cookie("session").unwrap();
        assert_eq!(
            find_token(&carrier, &["Bearer a", "Bearer a"], &[]),
            Err(Malformed::TwoHeaders)
        );
        assert_eq!(
            find_token(&carrier, &["Basic a", "Bearer a"], &["session=cft_a"]),
            Err(Malformed::TwoHeaders)
        );
        for invalid in [
            "Bearer",
            "Bearer ",
            "Bearer  ",
            "Bearer \ta",
            "Bearer a ",
            "Bearer a b",
            "Bearer a,b",
            "Bearer \u{e4}",
            "Bearer a\tb",
        ] {
            assert_eq!(
                find_token(&carrier, &[invalid], &["session=x"]),
                Err(Malformed::Header),
                "{invalid:?}"
            );
            assert_eq!(
                find_token(&carrier, &[invalid], &["session=cft_a"]),
                Ok(Some("cft_a")),
                "{invalid:?}"
            );
        }
        assert_eq!(
            find_token(&carrier, &[], &["session=cft_a; session=cft_b"]),
            Err(Malformed::TwoCookies)
        );
        let too_many: Vec<String> = (0..=TOKENS_MAX)
            .map(|n| format!("session=cft_{n}"))
            .collect();
        assert_eq!(
            find_all_tokens(&[], &[&too_many.join(";")]),
            Err(Malformed::TwoCookies)
        );
        assert_eq!(
            find_all_tokens(&[], &[&too_many[1..].join(";")]).map(|tokens| tokens.len()),
            Ok(TOKENS_MAX)
        );
    }

    #[test]
    fn tokens_from_other_applications_are_ignored() {
        // A Flask session cookie.
        let flask = "session=eyJfZnJlc2giOmZhbHNlfQ.aUvVxQ.k0x";
        for cookies in [
            &["session=cft_a"][..],
            &["session=cft_a", flask],
            &[flask, "session=cft_a"],
            &["session=; session=cft_a; session=cft_a"],
            &["session=\"cft_a\"; session=a b", "session"],
        ] {
            for authorization in [
                &[][..],
                &["Basic dXNlcjpwYXNz"],
                &["Bearer a.b.c"],
                &["Bearer"],
                &["Bearer cft_a"],
            ] {
                assert_eq!(
                    find_all_tokens(authorization, cookies),
                    Ok(vec!["cft_a"]),
                    "{authorization:?} {cookies:?}"
                );
                assert_eq!(
                    find_token(
                        &Carrier::bearer_or_cookie("session").unwrap(),
                        authorization,
                        cookies
                    ),
                    Ok(Some("cft_a"))
                );
            }
            assert_eq!(
                find_all_tokens(&["Bearer cft_b"], cookies),
                Ok(vec!["cft_b", "cft_a"])
            );
        }
        assert_eq!(find_all_tokens(&[], &[flask]), Ok(Vec::new()));
        assert_eq!(
            find_all_tokens(&["Bearer a.b.c"], &[flask]),
            Ok(vec!["a.b.c"]),
            "the bearer token is returned so that it gets rejected"
        );
    }

    #[test]
    fn cookie_name_must_match_exactly() {
        let carrier = Carrier::bearer_or_cookie("__Host-session").unwrap();
        for cookies in [
            "__Host-session=cft_a",
            "x=1; __Host-session=cft_a; y=2",
            "x=\u{e4};__Host-session=cft_a",
            "__Host-session=\"cft_a\"",
            "__Host-session2=cft_b; x__Host-session=cft_b; __host-session=cft_b; __Host-session=cft_a",
        ] {
            assert_eq!(
                find_token(&carrier, &[], &[cookies]),
                Ok(Some("cft_a")),
                "{cookies}"
            );
            assert_eq!(
                find_token(&carrier, &["Bearer cft_c"], &[cookies]),
                Ok(Some("cft_c")),
                "the bearer token takes precedence"
            );
        }
        for no_token in [
            "",
            "__Host-session",
            "__Host-session=",
            "__Host-session=\"\"",
            "session=cft_a",
            "__Host-session=cft_a b",
        ] {
            assert_eq!(
                find_token(&carrier, &[], &[no_token]),
                Ok(None),
                "{no_token}"
            );
        }
    }

    #[test]
    fn invalid_cookie_name_is_rejected() {
        for invalid in ["", "a b", "a=b", "a;b", "\u{e4}", "a\"", &"a".repeat(257)] {
            assert_eq!(
                Carrier::bearer_or_cookie(invalid),
                Err(InvalidCookieName),
                "{invalid:?}"
            );
        }
    }
}
