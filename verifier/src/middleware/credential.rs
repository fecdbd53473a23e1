//! Recognizes Curfew credentials, and resolves requests that contain more than one.

use crate::SessionId;
use crate::jwt::JWT_MAX_BYTES;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The prefix of every session token.
pub(super) const SESSION_TOKEN_PREFIX: &str = "cft_";

/// Every Curfew JWT has a `sid` claim.
#[derive(Deserialize)]
struct ClaimsWithSid {
    #[serde(default)]
    sid: Value,
}

/// Every JWT header has an `alg` parameter.
#[derive(Deserialize)]
struct HeaderWithAlg {
    #[serde(rename = "alg")]
    _alg: String,
}

/// Whether a string looks like a Curfew session token or JWT. It may still be forged, revoked, or
/// expired.
pub(super) fn is_credential(text: &str) -> bool {
    text.starts_with(SESSION_TOKEN_PREFIX) || has_session_id(text).unwrap_or(false)
}

/// Whether a JWT contains a session ID, or `None` if the string is not a JWT. If the claims are
/// unreadable, returns whether the header contains `alg`.
fn has_session_id(text: &str) -> Option<bool> {
    let mut parts = text.split('.');
    let header = parts.next()?;
    let payload = parts.next()?;
    let signature = parts.next()?;
    if header.is_empty()
        || signature.is_empty()
        || parts.next().is_some()
        || text.len() > JWT_MAX_BYTES
    {
        return None;
    }
    match decode_segment::<ClaimsWithSid>(payload) {
        Some(claims) => Some(
            claims
                .sid
                .as_str()
                .is_some_and(|sid| sid.parse::<SessionId>().is_ok()),
        ),
        None => Some(decode_segment::<HeaderWithAlg>(header).is_some()),
    }
}

fn decode_segment<T: DeserializeOwned>(segment: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(segment).ok()?).ok()
}

/// Combines the verification results for a request's tokens, given in the order of
/// [`Carrier::find_all`](super::Carrier::find_all). The first accepted token is used, and any
/// rejected tokens are then ignored. Returns `None` if there are no results.
///
/// `user` returns the user of an accepted token. `may_be_valid` returns `true` for an error that is
/// not the token's fault, such as a stale verifier.
///
/// # Errors
/// Returns `two_users` if tokens for two different users are accepted, because the sender is then
/// ambiguous. If no token is accepted, returns the first error for which `may_be_valid` is true, or
/// otherwise the first error.
pub fn one_user<T, E>(
    verdicts: Vec<Result<T, E>>,
    user: impl Fn(&T) -> &str,
    may_be_valid: impl Fn(&E) -> bool,
    two_users: impl FnOnce() -> E,
) -> Result<Option<T>, E> {
    let mut accepted: Option<T> = None;
    let mut rejection: Option<E> = None;
    for verdict in verdicts {
        match verdict {
            Ok(token) => match &accepted {
                Some(first) if user(first) != user(&token) => return Err(two_users()),
                Some(_) => {}
                None => accepted = Some(token),
            },
            Err(error) => {
                if rejection
                    .as_ref()
                    .is_none_or(|first| may_be_valid(&error) && !may_be_valid(first))
                {
                    rejection = Some(error);
                }
            }
        }
    }
    match (accepted, rejection) {
        (None, Some(rejection)) => Err(rejection),
        (accepted, _) => Ok(accepted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_only_curfew_credentials() {
        let jwt = |payload: &str| {
            format!(
                "{}.{}.c2ln",
                URL_SAFE_NO_PAD.encode("{}"),
                URL_SAFE_NO_PAD.encode(payload)
            )
        };
        let session = SessionId([7; 16]);
        assert!(is_credential("cft_x"));
        assert!(is_credential(&jwt(&format!(
            "{{\"iss\":\"http://x\",\"sid\":\"{session}\",\"n\":[{{}}]}}"
        ))));
        let header = URL_SAFE_NO_PAD.encode("{\"alg\":\"ES256\"}");
        assert!(
            is_credential(&format!("{header}.xe30.c2ln")),
            "a corrupt JWT may still come from Curfew"
        );
        for foreign in [
            "",
            "a.b.c",
            "xcft_",
            &jwt("{\"sid\":\"08a5019c-17e1-4977-8f42-65a12843ea02\"}"),
            &jwt("{\"sid\":7}"),
            &jwt("{}"),
            &format!("{}.x", jwt(&format!("{{\"sid\":\"{session}\"}}"))),
        ] {
            assert!(!is_credential(foreign), "{foreign}");
        }
    }

    #[test]
    fn accepted_token_takes_precedence_over_rejected_ones() {
        let decide = |verdicts: &[Result<&'static str, &'static str>]| {
            one_user(
                verdicts.to_vec(),
                |user| user,
                |error| *error == "stale",
                || "two users",
            )
        };
        assert_eq!(decide(&[]), Ok(None));
        for verdicts in [
            &[Ok("ann")][..],
            &[Ok("ann"), Err("revoked")],
            &[Err("revoked"), Err("stale"), Ok("ann")],
            &[Ok("ann"), Ok("ann")],
        ] {
            assert_eq!(decide(verdicts), Ok(Some("ann")), "{verdicts:?}");
        }
        assert_eq!(
            decide(&[Ok("ann"), Err("revoked"), Ok("bob")]),
            Err("two users")
        );
        assert_eq!(decide(&[Err("revoked"), Err("invalid")]), Err("revoked"));
        assert_eq!(
            decide(&[Err("revoked"), Err("stale")]),
            Err("stale"),
            "the second token may be valid"
        );
    }
}
