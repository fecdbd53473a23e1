//! Pure functions that validate the claims in an identity provider's tokens. Errors never quote the
//! token.

use crate::audit::open;
use crate::error::Problem;
use curfew_crypto::tokens::ForeignJwt;
use curfew_model::domain::{PROVIDER_LEEWAY_MS, Provider, Subject, Timestamp};
use serde_json::{Map, Value};

const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";
/// How long a logout token without `exp` is valid.
const LOGOUT_LIFE_MS: u64 = 600_000;
/// Timestamps at or above this are treated as milliseconds, which Okta sometimes sends. In seconds,
/// it would be the year 5138.
const MILLISECONDS_FROM: f64 = 1e11;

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
    pub(super) fn ids(&self) -> String {
        let ids = [("sub", &self.sub), ("sid", &self.sid)].into_iter();
        let ids = ids.filter_map(|(name, id)| {
            let id = open(id.as_ref()?);
            let mark = if id.chars().count() > 255 { "..." } else { "" };
            Some(format!("{name} {id:.255}{mark}"))
        });
        ids.collect::<Vec<_>>().join(" ")
    }
}

/// Parses an OpenID Connect Back-Channel Logout token.
pub(super) fn logout(
    provider: &Provider,
    jwt: &ForeignJwt,
    now: Timestamp,
) -> Result<ReportedLogout, Problem> {
    let claims = jwt.claims();
    if jwt
        .typ()
        .is_some_and(|it| it != "logout+jwt" && it != "jwt")
    {
        return Err(invalid("typ must be logout+jwt or JWT"));
    }
    let at = issued(claims, (&provider.issuer, &provider.client_id), now)?;
    if claims
        .get("events")
        .and_then(|it| it.get(LOGOUT_EVENT))
        .is_none()
    {
        return Err(invalid(&format!("events must contain {LOGOUT_EVENT}")));
    }
    if claims.get("nonce").is_some_and(|it| !it.is_null()) {
        return Err(invalid("a logout token must not contain a nonce"));
    }
    if time(claims, "exp")?.is_none() && now.ms_since(at) > LOGOUT_LIFE_MS {
        return Err(invalid("it has no exp, and is older than 10 minutes"));
    }
    let (sub, sid) = (id(claims.get("sub")), id(claims.get("sid")));
    if sub.is_none() && sid.is_none() {
        return Err(invalid("it must have sub or sid"));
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
pub(super) fn subjects_for(provider: &Provider, claims: &Claims) -> Vec<Subject> {
    let is_meant = claims.get("iss").is_some_and(|it| *it == provider.issuer)
        && is_for(claims, &provider.client_id)
        && claims.contains_key("events");
    match is_meant {
        true => provider.logged_out(
            id(claims.get("sub")).as_deref(),
            id(claims.get("sid")).as_deref(),
        ),
        false => Vec::new(),
    }
}

/// Validates `iss`, `aud`, and the timestamps, and returns `iat`.
pub(super) fn issued(
    claims: &Claims,
    (issuer, audience): (&str, &str),
    now: Timestamp,
) -> Result<Timestamp, Problem> {
    if claims.get("iss").is_none_or(|it| it != issuer) {
        return Err(refused(
            "invalid_issuer",
            "iss is not the issuer that `curfew providers list` shows",
        ));
    }
    if !is_for(claims, audience) {
        return Err(refused(
            "invalid_audience",
            "aud is not the client ID or audience that `curfew providers list` shows",
        ));
    }
    if time(claims, "exp")?.is_some_and(|exp| now.ms_since(exp) > PROVIDER_LEEWAY_MS) {
        return Err(invalid(
            "it has expired; compare the clocks of the provider and the cluster",
        ));
    }
    past(claims, "nbf", now)?;
    past(claims, "iat", now)?.ok_or_else(|| invalid("it must have iat"))
}

pub(super) fn is_for(claims: &Claims, audience: &str) -> bool {
    match claims.get("aud") {
        Some(Value::Array(all)) => all.iter().any(|it| it == audience),
        one => one.is_some_and(|it| it == audience),
    }
}

/// Parses a timestamp that must not be in the future, because a future-dated logout would block the
/// user's logins until then.
pub(super) fn past(
    claims: &Claims,
    name: &str,
    now: Timestamp,
) -> Result<Option<Timestamp>, Problem> {
    match time(claims, name)? {
        Some(at) if at.ms_since(now) > PROVIDER_LEEWAY_MS => Err(invalid(&format!(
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
pub(super) fn time(claims: &Claims, name: &str) -> Result<Option<Timestamp>, Problem> {
    let Some(value) = claims.get(name).filter(|it| !it.is_null()) else {
        return Ok(None);
    };
    let number = value.as_f64().filter(|it| *it >= 0.0);
    let number = number.ok_or_else(|| invalid(&format!("{name} must be a number of seconds")))?;
    let ms = if number < MILLISECONDS_FROM {
        number * 1000.0
    } else {
        number
    };
    Ok(Some(Timestamp(0).plus_ms(ms as u64)))
}

/// Parses an ID. Some providers send user IDs as numbers.
pub(super) fn id(value: Option<&Value>) -> Option<String> {
    match value? {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Number(number) if !number.is_f64() => Some(number.to_string()),
        _ => None,
    }
}

pub(super) fn invalid(why: &str) -> Problem {
    refused("invalid_request", why)
}

/// Builds a rejection with an RFC 8935 error `code`.
pub(super) fn refused(err: &'static str, why: &str) -> Problem {
    Problem::provider_token(err, format!("the token was rejected: {why}"))
}
