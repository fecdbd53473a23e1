//! The API representation of sessions.

use super::change_receipt::ChangeReceipt;
use super::data_encoding;
use super::impersonation::ActorView;
use actix_web::http::header::ContentType;
use actix_web::{HttpResponse, HttpResponseBuilder};
use bytes::Bytes;
use curfew_crypto::tokens::{MintedJwt, RefreshToken, SessionToken};
use curfew_model::domain::{
    EndCause, Factor, LogIndex, Session, SessionEnd, SessionId, SessionStatus, Timestamp,
};
use curfew_model::serde_string::AsText;
use curfew_service::error::{Kind, Problem};
use curfew_state::SessionData;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::io::Write as _;

const EVICTION_REASON: &str = "session limit";

/// Initial buffer size, which fits most responses excluding the JWT.
const BODY_CAPACITY_BYTES: usize = 640;

/// A session, and its new credentials if there are any.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SessionAnswer")]
pub struct SessionResponse<'a> {
    pub session: SessionView<'a>,
    /// The secret to store in the user's cookie. Included only when the session is created or when
    /// a new factor replaces the token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_token: Option<String>,
    /// Takes the place of `session_token` in a session with rotation. A refresh includes it only if
    /// there is a successor; otherwise, keep the current token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refresh_token: Option<String>,
    /// A short-lived JWT to send to your services. Omitted for an anonymous or provisional session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_jwt: Option<Cow<'a, str>>,
    /// When `session_jwt` expires. Included only with that field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jwt_expires_at: Option<AsText<Timestamp>>,
    /// The session's data, encoded in Base64. Included only if requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<String>,
    /// The version of `data`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_version: Option<u64>,
    /// Included only for a change that applies immediately.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub receipt: Option<ChangeReceipt>,
}

impl<'a> SessionResponse<'a> {
    /// Creates a response without credentials.
    pub(crate) fn new(session: &'a Session, status: &'a SessionStatus) -> Result<Self, Problem> {
        Ok(Self {
            session: SessionView::new(session, status)?,
            session_token: None,
            refresh_token: None,
            session_jwt: None,
            jwt_expires_at: None,
            data: None,
            data_version: None,
            receipt: None,
        })
    }

    /// Creates the response to a login or to a credential. A caller that doesn't know about
    /// provisional sessions takes them for anonymous ones.
    pub(super) fn for_credential(
        session: &'a Session,
        status: &'a SessionStatus,
    ) -> Result<Self, Problem> {
        let mut response = Self::new(session, status)?;
        response.session.user_id = session.authenticated_user().map(Cow::from);
        Ok(response)
    }

    /// Adds the session token or first refresh token for a new secret. The token is returned again
    /// only if the request is retried.
    pub(crate) fn with_secret(mut self, secret: [u8; 32]) -> Self {
        if self.session.rotation {
            self.refresh_token =
                Some(RefreshToken::first(secret, self.session.started_at.0).reveal());
        } else {
            self.session_token = Some(SessionToken::from_bytes(secret).reveal());
        }
        self
    }

    pub(super) fn with_data(self, data: &SessionData) -> Self {
        Self {
            data: Some(data_encoding::encode(&data.data)),
            data_version: Some(data.version),
            ..self
        }
    }

    pub(super) fn with_receipt(self, receipt: ChangeReceipt) -> Self {
        Self {
            receipt: Some(receipt),
            ..self
        }
    }

    pub(crate) fn with_jwt(self, minted: &'a MintedJwt) -> Self {
        Self {
            session_jwt: Some(Cow::Borrowed(&minted.jwt)),
            jwt_expires_at: Some(AsText(minted.expires_at)),
            ..self
        }
    }

    pub(crate) fn respond(
        self,
        builder: &mut HttpResponseBuilder,
    ) -> Result<HttpResponse, Problem> {
        Ok(builder
            .content_type(ContentType::json())
            .body(self.into_json()?))
    }

    pub(super) fn into_json(mut self) -> Result<Vec<u8>, Problem> {
        // The JWT is by far the longest field and never needs escaping, so append it directly
        // instead of running it through the serializer.
        let jwt = self.session_jwt.take().zip(self.jwt_expires_at.take());
        let mut body =
            Vec::with_capacity(BODY_CAPACITY_BYTES + jwt.as_ref().map_or(0, |(jwt, _)| jwt.len()));
        serde_json::to_writer(&mut body, &self).map_err(|_| serialization_error())?;
        if let Some((jwt, AsText(expires_at))) = jwt {
            body.pop();
            body.extend_from_slice(b",\"session_jwt\":\"");
            body.extend_from_slice(jwt.as_bytes());
            write!(body, "\",\"jwt_expires_at\":\"{expires_at}\"}}")
                .map_err(|_| serialization_error())?;
        }
        Ok(body)
    }
}

/// Returns a copy of a [`SessionResponse`] body with the `session_token` field added.
pub(super) fn with_session_token(body: &[u8], token: &str) -> Vec<u8> {
    const FIELD_PREFIX: &[u8] = b",\"session_token\":";
    let mut output = Vec::with_capacity(body.len() + FIELD_PREFIX.len() + token.len() + 2);
    output.extend_from_slice(body.strip_suffix(b"}").expect("the body is a JSON object"));
    output.extend_from_slice(FIELD_PREFIX);
    serde_json::to_writer(&mut output, token).expect("writing a string to memory cannot fail");
    output.push(b'}');
    output
}

/// Serializes a successful `authenticate` response. `minted` is `None` for an anonymous session.
pub(super) fn serialize_auth_response(
    session: &Session,
    minted: Option<&MintedJwt>,
    data: Option<&SessionData>,
) -> Result<Bytes, Problem> {
    let mut response = SessionResponse::for_credential(session, &SessionStatus::Active)?;
    if let Some(minted) = minted {
        response = response.with_jwt(minted);
    }
    if let Some(data) = data {
        response = response.with_data(data);
    }
    response.into_json().map(Bytes::from)
}

fn serialization_error() -> Problem {
    Problem::new(
        Kind::Internal,
        "the session record cannot be serialized as JSON",
    )
}

/// A session.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SessionShape")]
pub struct SessionView<'a> {
    pub session_id: AsText<SessionId>,
    /// `null` for an anonymous session, and when you create or authenticate a provisional one.
    pub user_id: Option<Cow<'a, str>>,
    /// The user of a provisional session, who has not been authenticated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provisional_user_id: Option<Cow<'a, str>>,
    /// `active`, `expired` or `revoked`.
    pub status: Cow<'static, str>,
    pub started_at: AsText<Timestamp>,
    /// When the session was last used. Use is recorded at intervals, so this time can lag.
    pub last_seen_at: AsText<Timestamp>,
    /// When the session expires, even if it is in use.
    pub expires_at: AsText<Timestamp>,
    /// When the session expires if it is not used again, or `null` if it has no idle timeout.
    pub idle_expires_at: Option<AsText<Timestamp>>,
    /// Details that the application stores with the session, such as `ip_address`.
    #[schemars(with = "Map<String, Value>")]
    pub attributes: Cow<'a, RawValue>,
    /// The authentication factors that the user has completed.
    pub factors: Vec<FactorView<'a>>,
    /// The custom claims that are copied into the session's JWTs.
    #[schemars(with = "Map<String, Value>")]
    pub claims: Cow<'a, RawValue>,
    /// The names by which the session can be selected. Omitted if there are none.
    #[serde(default, skip_serializing_if = "<[String]>::is_empty")]
    pub tags: Cow<'a, [String]>,
    /// The session's own maximum age. Omitted if only the policy's applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age_seconds: Option<u64>,
    /// The `aud` claim of the session's JWTs.
    pub audience: Cow<'a, [String]>,
    /// The staff member who is impersonating the user in this session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub actor: Option<ActorView<'a>>,
    /// Whether the session uses refresh token rotation.
    #[serde(default)]
    pub rotation: bool,
    /// The version that is returned in `ETag`, for use with `If-Match`.
    pub version: u64,
    /// Included only after the session has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<AsText<Timestamp>>,
    /// Included only if the session was revoked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revoked: Option<RevocationDetailsView<'a>>,
}

impl<'a> SessionView<'a> {
    /// Fails with [`Kind::Internal`] if the stored attributes or claims are not valid JSON.
    pub(crate) fn new(session: &'a Session, status: &'a SessionStatus) -> Result<Self, Problem> {
        Ok(Self {
            session_id: AsText(session.id),
            user_id: session.user_id.as_deref().map(Cow::from),
            provisional_user_id: session.is_provisional.then(|| session.user().into()),
            status: status_name(status).into(),
            started_at: AsText(session.started_at),
            last_seen_at: AsText(session.last_seen_at),
            expires_at: AsText(session.expires_at),
            idle_expires_at: session.idle_expires_at().map(AsText),
            attributes: Cow::Borrowed(raw_json(&session.attributes)?),
            factors: session.factors.iter().map(FactorView::new).collect(),
            claims: Cow::Borrowed(raw_json(&session.claims)?),
            tags: Cow::Borrowed(&session.tags),
            max_age_seconds: session.limits.max_age_ms.map(|ms| ms / 1000),
            audience: Cow::Borrowed(&session.audience),
            actor: session.actor.as_ref().map(ActorView::new),
            rotation: session.rotation.is_some(),
            version: session.version,
            ended_at: ended_at(status).map(AsText),
            revoked: revocation_from_status(status),
        })
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FactorShape")]
pub struct FactorView<'a> {
    /// The authentication method, such as `pwd`.
    pub method: Cow<'a, str>,
    /// When the user authenticated with this method.
    pub at: AsText<Timestamp>,
}

impl<'a> FactorView<'a> {
    fn new(factor: &'a Factor) -> Self {
        Self {
            method: Cow::Borrowed(&factor.method),
            at: AsText(factor.at),
        }
    }
}

/// Who revoked a session, and why.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RevokedShape")]
pub struct RevocationDetailsView<'a> {
    /// Why the session was revoked, or `null` if no reason was given.
    pub reason: Option<Cow<'a, str>>,
    /// The name of an API key or the ID of a session. A session ID identifies the newer session
    /// that replaced this one, the session from which the user logged this one out, or the staff
    /// member's session that this one ended with.
    pub by: String,
    /// When the session was revoked.
    pub at: AsText<Timestamp>,
    /// The index of the log entry.
    pub index: LogIndex,
}

pub(crate) fn status_name(status: &SessionStatus) -> &'static str {
    match status {
        SessionStatus::Active => "active",
        SessionStatus::Expired(_) => "expired",
        SessionStatus::Ended(end) => match end.cause {
            EndCause::Expired(_) => "expired",
            EndCause::Revoked(_) | EndCause::Evicted(_) => "revoked",
        },
    }
}

pub(super) fn ended_at(status: &SessionStatus) -> Option<Timestamp> {
    match status {
        SessionStatus::Active => None,
        SessionStatus::Expired(deadline) => Some(deadline.at),
        SessionStatus::Ended(end) => Some(end.at),
    }
}

/// Returns who revoked the session and why, or `None` if it was not revoked.
pub(crate) fn revocation_from_status(status: &SessionStatus) -> Option<RevocationDetailsView<'_>> {
    match status {
        SessionStatus::Ended(end) => revocation_from_end(end),
        SessionStatus::Active | SessionStatus::Expired(_) => None,
    }
}

/// Returns who revoked the session and why, or `None` if it expired.
pub(crate) fn revocation_from_end(
    SessionEnd { at, index, cause }: &SessionEnd,
) -> Option<RevocationDetailsView<'_>> {
    let (reason, by) = match cause {
        EndCause::Expired(_) => return None,
        EndCause::Revoked(revoked) => (revoked.reason.as_deref(), revoked.by.clone()),
        EndCause::Evicted(evicted) => (Some(EVICTION_REASON), evicted.replaced_by.to_string()),
    };
    Some(RevocationDetailsView {
        reason: reason.map(Cow::from),
        by,
        at: AsText(*at),
        index: *index,
    })
}

fn raw_json(text: &str) -> Result<&RawValue, Problem> {
    serde_json::from_str(text)
        .map_err(|_| Problem::new(Kind::Internal, "the session record cannot be read"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_fixtures::session;
    use curfew_model::domain::{
        EvictionDetails, ExpiryDetails, RevocationDetails, SessionDeadline,
    };
    use serde_json::{Value, json};

    fn to_json(session: &Session, status: &SessionStatus) -> Value {
        serde_json::to_value(SessionResponse::new(session, status).expect("valid session"))
            .expect("response serializes")
    }

    #[test]
    fn active_session_serializes_as_documented() {
        let expected = json!({"session": {"session_id": "ses_AQEBAQEBAQEBAQEBAQEBAQ", "user_id": "user-123", "status": "active",
            "started_at": "1970-01-01T00:00:01.000Z", "last_seen_at": "1970-01-01T00:00:02.000Z", "expires_at": "1970-01-01T01:00:01.000Z",
            "idle_expires_at": "1970-01-01T00:10:02.000Z", "rotation": false, "attributes": {"ip_address": "203.0.113.9"},
            "factors": [{"method": "pwd", "at": "1970-01-01T00:00:00.500Z"}], "claims": {"role": "admin"}, "audience": ["billing"], "version": 1}});
        assert_eq!(to_json(&session(), &SessionStatus::Active), expected);
        let without_idle = Session {
            idle_timeout_ms: None,
            ..session()
        };
        assert_eq!(
            to_json(&without_idle, &SessionStatus::Active)["session"]["idle_expires_at"],
            Value::Null
        );
    }

    #[test]
    fn response_has_the_session_and_its_credentials() {
        let session = session();
        let token = SessionToken::from_bytes([7; 32]);
        let minted = MintedJwt {
            jwt: "e30.e30.AA".into(),
            issued_at: Timestamp(0),
            expires_at: Timestamp(300_000),
            kid: "k".into(),
            version: 1,
        };
        let render = |payload: SessionResponse<'_>| {
            let response = payload
                .respond(&mut HttpResponse::Created())
                .expect("response serializes");
            assert_eq!(
                (
                    response.status().as_u16(),
                    response
                        .headers()
                        .get("content-type")
                        .map(|value| value.as_bytes())
                ),
                (201, Some(&b"application/json"[..]))
            );
            let body = actix_web::body::MessageBody::try_into_bytes(response.into_body())
                .expect("body is not a stream");
            serde_json::from_slice::<Value>(&body).expect("JSON")
        };
        let new_response =
            || SessionResponse::new(&session, &SessionStatus::Active).expect("valid session");
        let mut expected = to_json(&session, &SessionStatus::Active);
        assert_eq!(render(new_response()), expected);
        expected["session_jwt"] = json!("e30.e30.AA");
        expected["jwt_expires_at"] = json!("1970-01-01T00:05:00.000Z");
        assert_eq!(render(new_response().with_jwt(&minted)), expected);
        expected = serde_json::to_value(new_response().with_jwt(&minted)).expect("JSON");
        expected["session_token"] = json!(token.reveal());
        assert_eq!(
            render(new_response().with_secret([7; 32]).with_jwt(&minted)),
            expected
        );
    }

    #[test]
    fn ended_session_includes_end_time_and_reason() {
        let ended = |cause| {
            SessionStatus::Ended(SessionEnd {
                at: Timestamp(9_000),
                index: 42,
                cause,
            })
        };
        let at = json!("1970-01-01T00:00:09.000Z");
        let end_fields = |status: &SessionStatus| {
            let session = to_json(&session(), status)["session"].take();
            (
                session["status"].clone(),
                session["ended_at"].clone(),
                session.get("revoked").cloned(),
            )
        };
        let revoked = ended(EndCause::Revoked(RevocationDetails {
            by: "root".to_owned(),
            reason: Some("logout".into()),
        }));
        assert_eq!(
            end_fields(&revoked),
            (
                json!("revoked"),
                at.clone(),
                Some(json!({"reason": "logout", "by": "root", "at": at, "index": 42}))
            )
        );
        let (status, _, revocation) = end_fields(&ended(EndCause::Evicted(EvictionDetails {
            replaced_by: SessionId([3; 16]),
        })));
        assert_eq!(
            (
                status,
                revocation.map(|revocation| revocation["reason"].clone())
            ),
            (json!("revoked"), Some(json!("session limit")))
        );
        assert_eq!(
            end_fields(&ended(EndCause::Expired(ExpiryDetails { idle: true }))),
            (json!("expired"), at.clone(), None)
        );
        assert_eq!(
            end_fields(&SessionStatus::Expired(SessionDeadline {
                at: Timestamp(9_000),
                idle: false
            })),
            (json!("expired"), at, None)
        );
    }
}
