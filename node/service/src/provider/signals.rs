//! Reads the logouts in a Security Event Token (Shared Signals, CAEP and RISC). Pure functions.

use super::claims::{self, ReportedLogout, id, invalid};
use crate::error::Problem;
use curfew_crypto::tokens::ForeignJwt;
use curfew_model::domain::{Provider, SignalStream, StreamStatus, Timestamp};
use serde_json::Value;

const EVENT_PREFIX: &str = "https://schemas.openid.net/secevent/";
const SESSION_REVOKED: &str = "caep/event-type/session-revoked";
/// The events that end sessions. `credential-change` does not: it also comes for a new factor.
const EVENTS: [(&str, &str); 5] = [
    (SESSION_REVOKED, "session revoked"),
    ("risc/event-type/sessions-revoked", "sessions revoked"),
    ("risc/event-type/account-disabled", "account disabled"),
    ("risc/event-type/account-purged", "account purged"),
    (
        "risc/event-type/credential-compromise",
        "credential compromised",
    ),
];

/// The logouts that a token reports; none if it has only other events.
pub(super) fn logouts(
    provider: &Provider,
    stream: &SignalStream,
    jwt: &ForeignJwt,
    now: Timestamp,
) -> Result<Vec<ReportedLogout>, Problem> {
    let claims = jwt.claims();
    if jwt.typ().is_none_or(|it| it != "secevent+jwt") {
        return Err(invalid("typ must be secevent+jwt"));
    }
    let issued_at = claims::issued(claims, (&stream.issuer, &stream.audience), now)?;
    let events = claims.get("events").and_then(Value::as_object);
    let events = events.ok_or_else(|| invalid("it must have events"))?;
    let mut logouts = Vec::new();
    for (name, cause) in EVENTS {
        let Some(event) = events.get(&format!("{EVENT_PREFIX}{name}")) else {
            continue;
        };
        let event = event
            .as_object()
            .ok_or_else(|| invalid("an event must be an object"))?;
        let at = claims::past(event, "event_timestamp", now)?.unwrap_or(issued_at);
        let issuers = [&*provider.issuer, &stream.issuer];
        let subjects = claims.get("sub_id").into_iter().chain(event.get("subject"));
        let mut named = subjects.map(|it| subs_and_sids(it, &issuers, name == SESSION_REVOKED));
        let named = named.find(|it| !it.is_empty()).ok_or_else(|| {
            invalid(
                "its subject does not identify a user or session of this issuer by ID; an email address is not enough. At the provider, choose the format iss_sub with the iss of its ID tokens",
            )
        })?;
        let named = named.into_iter();
        logouts.extend(named.map(|(sub, sid)| ReportedLogout {
            sub,
            sid,
            at,
            cause,
        }));
    }
    Ok(logouts)
}

/// What a valid token says about its stream. Each other event shows that the stream runs.
pub(super) fn stream_status(jwt: &ForeignJwt) -> Option<StreamStatus> {
    let claims = jwt.claims();
    let updated = &claims.get("events")?[format!("{EVENT_PREFIX}ssf/event-type/stream-updated")];
    // Keycloak has the status inside an object of that name.
    let status = updated.pointer("/status/status").or(updated.get("status"));
    Some(StreamStatus {
        issued_at: claims::time(claims, "iat").ok()??,
        is_stopped: status.is_some_and(|it| it != "enabled"),
    })
}

/// The `sub` and the `sid` of what a subject names.
fn subs_and_sids(
    subject: &Value,
    issuers: &[&str],
    is_of_session: bool,
) -> Vec<(Option<String>, Option<String>)> {
    let member = |name: &str| simple_id(&subject[name], issuers);
    // Keycloak names all sessions of a user as `ALL`.
    let sid = member("session").filter(|sid| is_of_session && sid != "ALL");
    match (member("user"), sid, simple_id(subject, issuers)) {
        (None, None, None) => Vec::new(),
        // The format `opaque` does not say whether its id is that of a user or of a session.
        (None, None, Some(id)) if is_of_session && subject.get("id").is_some() => {
            vec![(Some(id.clone()), None), (None, Some(id))]
        }
        (None, None, user) => vec![(user, None)],
        (user, sid, _) => vec![(user, sid)],
    }
}

/// The id in the formats `iss_sub` and `opaque`, or in one of the `aliases`. Okta leaves out `format`.
fn simple_id(subject: &Value, issuers: &[&str]) -> Option<String> {
    let aliases = subject["identifiers"].as_array().into_iter().flatten();
    std::iter::once(subject)
        .chain(aliases)
        .find_map(|it| match it["iss"].as_str() {
            Some(issuer) => id(it.get("sub")).filter(|_| {
                issuers
                    .iter()
                    .any(|it| it.trim_end_matches('/') == issuer.trim_end_matches('/'))
            }),
            None => id(it.get("id")),
        })
}
