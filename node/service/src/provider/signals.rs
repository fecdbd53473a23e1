//! Extracts logouts from Security Event Tokens (Shared Signals, CAEP, and RISC).

use super::claims::{self, ReportedLogout, invalid_request, parse_id};
use crate::error::Problem;
use crate::json::sanitize_name;
use curfew_crypto::tokens::ProviderJwt;
use curfew_model::domain::{Provider, SignalStream, StreamStatus, Timestamp};
use serde_json::Value;

const EVENT_PREFIX: &str = "https://schemas.openid.net/secevent/";
const SESSION_REVOKED: &str = "caep/event-type/session-revoked";
const SESSIONS_REVOKED: &str = "risc/event-type/sessions-revoked";
/// Keycloak's session ID for all of a user's sessions.
const ALL_SESSIONS: &str = "ALL";
/// The events that revoke sessions. `credential-change` is excluded because it also fires when a
/// factor is added.
const LOGOUT_EVENTS: [(&str, &str); 5] = [
    (SESSION_REVOKED, "session revoked"),
    (SESSIONS_REVOKED, "sessions revoked"),
    ("risc/event-type/account-disabled", "account disabled"),
    ("risc/event-type/account-purged", "account purged"),
    (
        "risc/event-type/credential-compromise",
        "credential compromised",
    ),
];

/// Returns the logouts in a token, ignoring other events.
pub(super) fn parse_logouts(
    provider: &Provider,
    stream: &SignalStream,
    jwt: &ProviderJwt,
    now: Timestamp,
) -> Result<Vec<ReportedLogout>, Problem> {
    let claims = jwt.claims();
    if jwt.typ().is_none_or(|typ| typ != "secevent+jwt") {
        return Err(invalid_request("typ must be secevent+jwt"));
    }
    let issued_at =
        claims::validate_standard_claims(claims, (&stream.issuer, &stream.audience), now)?;
    let events = claims.get("events").and_then(Value::as_object);
    let events = events.ok_or_else(|| invalid_request("it must have events"))?;
    let mut logouts = Vec::new();
    for (name, cause) in LOGOUT_EVENTS {
        let Some(event) = events.get(&format!("{EVENT_PREFIX}{name}")) else {
            continue;
        };
        let event = event
            .as_object()
            .ok_or_else(|| invalid_request("an event must be an object"))?;
        let at = claims::parse_past_timestamp(event, "event_timestamp", now)?.unwrap_or(issued_at);
        let issuers = [&*provider.issuer, &stream.issuer];
        let subjects = claims.get("sub_id").into_iter().chain(event.get("subject"));
        // The other events concern the whole account, however their subject describes it.
        if [SESSION_REVOKED, SESSIONS_REVOKED].contains(&name) {
            for subject in subjects.clone() {
                ensure_not_widened(subject, &issuers, name == SESSION_REVOKED)?;
            }
        }
        let mut candidates =
            subjects.map(|subject| parse_subject(subject, &issuers, name == SESSION_REVOKED));
        let ids = candidates.find(|ids| !ids.is_empty()).ok_or_else(|| {
            invalid_request(
                "its subject does not identify a user or session of this issuer by ID; an email address is not enough. At the provider, choose the format iss_sub with the iss of its ID tokens",
            )
        })?;
        let ids = ids.into_iter();
        logouts.extend(ids.map(|(sub, sid)| ReportedLogout {
            sub,
            sid,
            at,
            cause,
        }));
    }
    Ok(logouts)
}

/// Returns the stream status that a valid token implies. Any event other than `stream-updated`
/// shows that the stream is running.
pub(super) fn stream_status(jwt: &ProviderJwt) -> Option<StreamStatus> {
    let claims = jwt.claims();
    let updated = &claims.get("events")?[format!("{EVENT_PREFIX}ssf/event-type/stream-updated")];
    // Keycloak nests the status in a `status` object.
    let status = updated.pointer("/status/status").or(updated.get("status"));
    Some(StreamStatus {
        issued_at: claims::parse_timestamp(claims, "iat").ok()??,
        is_stopped: status.is_some_and(|status| status != "enabled"),
    })
}

/// A complex subject selects the sessions that match all of its members. Unless it identifies one
/// session, ignoring a member such as `device` would revoke the user's other sessions too.
fn ensure_not_widened(
    subject: &Value,
    issuers: &[&str],
    is_session_event: bool,
) -> Result<(), Problem> {
    let sid = parse_subject_id(&subject["session"], issuers);
    let is_all = sid.as_deref() == Some(ALL_SESSIONS);
    if !subject["user"].is_object() || is_session_event && sid.is_some() && !is_all {
        return Ok(());
    }
    let mut members = subject.as_object().into_iter().flatten();
    let unmatched = members.find(|(name, value)| match name.as_str() {
        "format" | "subject_type" | "user" => false,
        "session" if is_all => false,
        _ => !value.is_null(),
    });
    unmatched.map_or(Ok(()), |(name, _)| {
        Err(invalid_request(&format!(
            "its subject is limited by {}, which Curfew cannot match to sessions. At the provider, send a session ID, or only the user",
            sanitize_name(name)
        )))
    })
}

/// Returns the (`sub`, `sid`) pairs that a subject identifies.
fn parse_subject(
    subject: &Value,
    issuers: &[&str],
    is_session_event: bool,
) -> Vec<(Option<String>, Option<String>)> {
    let field_id = |name: &str| parse_subject_id(&subject[name], issuers);
    let sid = field_id("session").filter(|sid| is_session_event && sid != ALL_SESSIONS);
    match (field_id("user"), sid, parse_subject_id(subject, issuers)) {
        (None, None, None) => Vec::new(),
        // An `opaque` ID could refer to either a user or a session.
        (None, None, Some(id)) if is_session_event && subject.get("id").is_some() => {
            vec![(Some(id.clone()), None), (None, Some(id))]
        }
        (None, None, user) => vec![(user, None)],
        (user, sid, _) => vec![(user, sid)],
    }
}

/// Extracts the ID from an `iss_sub`, `opaque`, or `aliases` subject. Ignores `format`, which Okta
/// omits.
fn parse_subject_id(subject: &Value, issuers: &[&str]) -> Option<String> {
    let aliases = subject["identifiers"].as_array().into_iter().flatten();
    std::iter::once(subject)
        .chain(aliases)
        .find_map(|identifier| match identifier["iss"].as_str() {
            Some(issuer) => parse_id(identifier.get("sub")).filter(|_| {
                issuers
                    .iter()
                    .any(|expected| expected.trim_end_matches('/') == issuer.trim_end_matches('/'))
            }),
            None => parse_id(identifier.get("id")),
        })
}
