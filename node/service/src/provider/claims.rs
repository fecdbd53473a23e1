//! Pure functions that validate the claims in an identity provider's tokens. Errors never quote the
//! token.

use crate::audit::redact_credential;
use crate::error::Problem;
use curfew_crypto::tokens::ProviderJwt;
use curfew_model::domain::{PROVIDER_LEEWAY_MS, Provider, Subject, Timestamp};
use serde_json::{Map, Value};

const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";
/// How long a logout token without `exp` is valid.
const LOGOUT_TOKEN_TTL_MS: u64 = 600_000;
/// Timestamps at or above this are treated as milliseconds, which Okta sometimes sends. In seconds,
/// it would be the year 5138.
const MILLISECONDS_THRESHOLD: f64 = 1e11;

pub(super) type Claims = Map<String, Value>;

/// A logout as reported by the provider. At least one of `sub` and `sid` is set.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ReportedLogout {
    pub(super) sub: Option<String>,
    pub(super) sid: Option<String>,
    pub(super) at: Timestamp,
    /// The event name used in the revocation reason, such as "logout".
    pub(super) cause: &'static str,
}

impl ReportedLogout {
    /// Formats `sub` and `sid` for logging, truncated to OpenID Connect's 255-character limit for
    /// `sub`.
    pub(super) fn format_ids(&self) -> String {
        let ids = [("sub", &self.sub), ("sid", &self.sid)].into_iter();
        let ids = ids.filter_map(|(name, id)| {
            let id = redact_credential(id.as_ref()?);
            let ellipsis = if id.chars().count() > 255 { "..." } else { "" };
            Some(format!("{name} {id:.255}{ellipsis}"))
        });
        ids.collect::<Vec<_>>().join(" ")
    }
}

/// Parses an OpenID Connect Back-Channel Logout token.
pub(super) fn parse_logout(
    provider: &Provider,
    jwt: &ProviderJwt,
    now: Timestamp,
) -> Result<ReportedLogout, Problem> {
    let claims = jwt.claims();
    if jwt
        .typ()
        .is_some_and(|typ| typ != "logout+jwt" && typ != "jwt")
    {
        return Err(invalid_request("typ must be logout+jwt or JWT"));
    }
    let at = validate_standard_claims(claims, (&provider.issuer, &provider.client_id), now)?;
    if claims
        .get("events")
        .and_then(|events| events.get(LOGOUT_EVENT))
        .is_none()
    {
        return Err(invalid_request(&format!(
            "events must contain {LOGOUT_EVENT}"
        )));
    }
    if claims.get("nonce").is_some_and(|nonce| !nonce.is_null()) {
        return Err(invalid_request("a logout token must not contain a nonce"));
    }
    if parse_timestamp(claims, "exp")?.is_none() && now.ms_since(at) > LOGOUT_TOKEN_TTL_MS {
        return Err(invalid_request(
            "it has no exp, and is older than 10 minutes",
        ));
    }
    let sub = parse_id(claims.get("sub"));
    let sid = parse_id(claims.get("sid"));
    if sub.is_none() && sid.is_none() {
        return Err(invalid_request("it must have sub or sid"));
    }
    let cause = "logout";
    Ok(ReportedLogout {
        sub,
        sid,
        at,
        cause,
    })
}

/// Returns the subjects that a logout token would revoke if it were valid.
pub(super) fn logout_subjects(provider: &Provider, claims: &Claims) -> Vec<Subject> {
    let matches_provider = claims.get("iss").is_some_and(|iss| *iss == provider.issuer)
        && has_audience(claims, &provider.client_id)
        && claims.contains_key("events");
    if matches_provider {
        provider.logout_subjects(
            parse_id(claims.get("sub")).as_deref(),
            parse_id(claims.get("sid")).as_deref(),
        )
    } else {
        Vec::new()
    }
}

/// Validates `iss`, `aud`, and the timestamps, and returns `iat`.
pub(super) fn validate_standard_claims(
    claims: &Claims,
    (issuer, audience): (&str, &str),
    now: Timestamp,
) -> Result<Timestamp, Problem> {
    if claims.get("iss").is_none_or(|iss| iss != issuer) {
        return Err(token_error(
            "invalid_issuer",
            "iss is not the issuer that `curfew providers list` shows",
        ));
    }
    if !has_audience(claims, audience) {
        return Err(token_error(
            "invalid_audience",
            "aud is not the client ID or audience that `curfew providers list` shows",
        ));
    }
    if parse_timestamp(claims, "exp")?.is_some_and(|exp| now.ms_since(exp) > PROVIDER_LEEWAY_MS) {
        return Err(invalid_request(
            "it has expired; compare the clocks of the provider and the cluster",
        ));
    }
    parse_past_timestamp(claims, "nbf", now)?;
    parse_past_timestamp(claims, "iat", now)?.ok_or_else(|| invalid_request("it must have iat"))
}

pub(super) fn has_audience(claims: &Claims, audience: &str) -> bool {
    match claims.get("aud") {
        Some(Value::Array(audiences)) => audiences.iter().any(|aud| aud == audience),
        claim => claim.is_some_and(|aud| aud == audience),
    }
}

/// Parses a timestamp that must not be in the future, because a future-dated logout would block the
/// user's logins until then.
pub(super) fn parse_past_timestamp(
    claims: &Claims,
    name: &str,
    now: Timestamp,
) -> Result<Option<Timestamp>, Problem> {
    match parse_timestamp(claims, name)? {
        Some(at) if at.ms_since(now) > PROVIDER_LEEWAY_MS => Err(invalid_request(&format!(
            "{name} is more than 60 s in the future; compare the clocks of the provider and the cluster"
        ))),
        at => Ok(at),
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast saturates"
)]
pub(super) fn parse_timestamp(claims: &Claims, name: &str) -> Result<Option<Timestamp>, Problem> {
    let Some(value) = claims.get(name).filter(|value| !value.is_null()) else {
        return Ok(None);
    };
    let number = value.as_f64().filter(|number| *number >= 0.0);
    let number =
        number.ok_or_else(|| invalid_request(&format!("{name} must be a number of seconds")))?;
    let ms = if number < MILLISECONDS_THRESHOLD {
        number * 1000.0
    } else {
        number
    };
    Ok(Some(Timestamp(0).plus_ms(ms as u64)))
}

/// Parses an ID. Some providers send user IDs as numbers.
pub(super) fn parse_id(value: Option<&Value>) -> Option<String> {
    match value? {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Number(number) if !number.is_f64() => Some(number.to_string()),
        _ => None,
    }
}

pub(super) fn invalid_request(reason: &str) -> Problem {
    token_error("invalid_request", reason)
}

/// Builds a rejection with an RFC 8935 error `code`.
pub(super) fn token_error(code: &'static str, reason: &str) -> Problem {
    Problem::invalid_provider_token(code, format!("the token was rejected: {reason}"))
}
