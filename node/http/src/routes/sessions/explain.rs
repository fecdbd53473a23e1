//! Explains why a session or one of its credentials is accepted or rejected, by reporting the
//! deciding rule.
//!
//! This module makes no decisions itself. It only describes the session's status in the state and
//! the result of verifying a JWT.

use super::response::{RevocationDetailsView, revocation_from_status, status_name};
use crate::request::call::{Call, HandlerResult, set_log_subject};
use crate::request::context::ApiContext;
use crate::request::handler::ReadRequest;
use actix_web::HttpResponse;
use curfew_crypto::tokens::{
    JwtError, RefreshToken, VerifiedJwt, VerifyError, unverified_session_id,
};
use curfew_model::domain::{
    EndCause, Policy, SESSION_TOKEN_PREFIX, Session, SessionDeadline, SessionId, SessionStatus,
    Timestamp, TokenHash,
};
use curfew_model::serde_string::AsText;
use curfew_service::credential::{
    JWT_IN_TOKEN_FIELD, MALFORMED_TOKEN, SessionCredential, TOKEN_IN_JWT_FIELD,
    ensure_exchangeable, is_jwt_superseded,
};
use curfew_service::error::Problem;
use curfew_service::json::{JsonObject, is_jwt};
use curfew_service::lookup::SessionWithStatus;
use curfew_service::{jwt, lookup};
use curfew_state::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;

/// `GET /v1/sessions/{session_id}/explain` and `POST /v1/sessions/explain`
pub(crate) struct ExplainSession {
    subject: ExplainSubject,
    /// The audience that a JWT must have.
    audience: Option<String>,
}

impl ReadRequest for ExplainSession {
    type Output = (SessionWithStatus, Arc<Policy>, Timestamp);

    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        if call.has_path_param("session_id") {
            return Ok(Self {
                subject: ExplainSubject::Id(lookup::parse_session_id(
                    &call.path_param("session_id")?,
                )?),
                audience: None,
            });
        }
        Self::from_body(call.body().await?)
    }

    fn evaluate(
        &self,
        call: &Call,
        state: &State,
        now: Timestamp,
    ) -> Result<Self::Output, Problem> {
        let found = match &self.subject {
            ExplainSubject::Token(token) => call.service().session_by_token(state, token, now)?,
            ExplainSubject::Id(id) | ExplainSubject::Jwt(_, id) => {
                call.service().session(state, *id, now)?
            }
        };
        Ok((found, state.policy().clone(), now))
    }

    fn respond(&self, call: &Call, (found, policy, now): Self::Output) -> HandlerResult {
        // Verify the JWT here rather than earlier, now that this node has caught up on the keys,
        // policy, and cluster time.
        let verification = match &self.subject {
            ExplainSubject::Jwt(jwt, _) => Some(jwt::verify_detailed(
                &call.shared,
                jwt,
                self.audience.as_deref(),
            )?),
            ExplainSubject::Id(_) | ExplainSubject::Token(_) => None,
        };
        let session_rule = DecidingRule::from_status(&found.session, &found.status);
        let jwt_rule = verification
            .and_then(|verification| DecidingRule::from_jwt(&verification, &found, &policy, now));
        let rule = jwt_rule.unwrap_or(session_rule);
        let mut response =
            HttpResponse::Ok().json(ExplainResponse::new(&call.shared, &found, &rule, now));
        set_log_subject(&mut response, &found.session.id.0);
        Ok(response)
    }
}

#[derive(Debug)]
enum ExplainSubject {
    Id(SessionId),
    Token(TokenHash),
    /// A JWT and its unverified session ID.
    Jwt(String, SessionId),
}

/// The session or the credential to explain. Send one of `session_id`, `session_token` and
/// `session_jwt`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExplainRequest {
    /// The ID of the session to explain.
    pub session_id: Option<String>,
    /// The session token to explain.
    pub session_token: Option<String>,
    /// The JWT to explain.
    pub session_jwt: Option<String>,
    /// The audience to check. Allowed only with `session_jwt`.
    pub audience: Option<String>,
}

impl ExplainSession {
    fn from_body(body: JsonObject) -> Result<Self, Problem> {
        let ExplainRequest {
            session_id: id,
            session_token: token,
            session_jwt: jwt,
            audience,
        } = body.deserialize()?;
        if audience.is_some() && jwt.is_none() {
            return Err(Problem::invalid_field(
                "audience is allowed only with session_jwt",
            ));
        }
        let subject = match (id, token, jwt) {
            (Some(id), None, None) => ExplainSubject::Id(lookup::parse_session_id(&id)?),
            (None, Some(token), None) if is_jwt(&token) => {
                return Err(Problem::invalid_field(JWT_IN_TOKEN_FIELD));
            }
            (None, None, Some(jwt)) if jwt.starts_with(SESSION_TOKEN_PREFIX) => {
                return Err(Problem::invalid_field(TOKEN_IN_JWT_FIELD));
            }
            (None, Some(token), None) => match SessionCredential::parse_token(&token) {
                Ok(SessionCredential::Token(token)) => ExplainSubject::Token(token),
                _ => RefreshToken::session_hash(&token)
                    .map(ExplainSubject::Token)
                    .ok_or_else(|| Problem::invalid_field(MALFORMED_TOKEN))?,
            },
            (None, None, Some(jwt)) => {
                let id = unverified_session_id(&jwt).ok_or_else(|| {
                    Problem::invalid_field("session_jwt is not a JWT of a session")
                })?;
                ExplainSubject::Jwt(jwt, id)
            }
            _ => {
                return Err(Problem::invalid_field(
                    "send exactly one of session_id, session_token and session_jwt",
                ));
            }
        };
        Ok(Self { subject, audience })
    }
}

#[derive(PartialEq, Eq, Debug)]
struct DecidingRule {
    name: &'static str,
    /// When the rule ended the session or the JWT, or when it will.
    at: Option<Timestamp>,
    detail: String,
}

impl DecidingRule {
    /// Returns the rule that ended the session, or that will end it if it is not used again.
    fn from_status(session: &Session, status: &SessionStatus) -> Self {
        match status {
            SessionStatus::Active => Self::from_deadline(
                session.deadline(),
                "will end the session, unless something changes, at",
            ),
            SessionStatus::Expired(deadline) => {
                Self::from_deadline(*deadline, "ended the session at")
            }
            SessionStatus::Ended(end) => {
                let at = Some(end.at);
                match &end.cause {
                    EndCause::Expired(cause) => Self::from_deadline(
                        SessionDeadline {
                            at: end.at,
                            idle: cause.idle,
                        },
                        "ended the session at",
                    ),
                    EndCause::Revoked(revocation) => {
                        let reason = revocation
                            .reason
                            .as_deref()
                            .map(|reason| format!(", reason: {reason}"))
                            .unwrap_or_default();
                        Self {
                            name: "revoked",
                            at,
                            detail: format!(
                                "the session was revoked by {} at {}, log entry {}{reason}",
                                revocation.by, end.at, end.index
                            ),
                        }
                    }
                    EndCause::Evicted(eviction) => {
                        let detail = format!(
                            "the session was evicted to make room for session {} at {}: the policy limits the number of active sessions per user",
                            eviction.replaced_by, end.at
                        );
                        Self {
                            name: "limit_eviction",
                            at,
                            detail,
                        }
                    }
                }
            }
        }
    }

    fn from_deadline(deadline: SessionDeadline, phrase: &str) -> Self {
        let (name, rule) = if deadline.idle {
            ("idle", "the idle timeout")
        } else {
            ("absolute", "the lifetime or maximum age")
        };
        Self {
            name,
            at: Some(deadline.at),
            detail: format!("{rule} {phrase} {}", deadline.at),
        }
    }

    /// Returns the rule that rejects the JWT itself, if any.
    fn from_jwt(
        verification: &Result<VerifiedJwt, VerifyError>,
        found: &SessionWithStatus,
        policy: &Policy,
        now: Timestamp,
    ) -> Option<Self> {
        let reject = |name, detail: String| {
            Some(Self {
                name,
                at: None,
                detail,
            })
        };
        match verification {
            Err(error) => reject(rule_name(error), format!("the JWT is rejected: {error}. Its session may still be active")),
            // If the session has ended, that is the reason to report, whatever else is wrong with
            // the JWT.
            Ok(_) if found.status != SessionStatus::Active => None,
            Ok(jwt) if jwt.rev != found.session.rev || jwt.user_id != found.session.user() => reject(
                "jwt_invalid",
                "the JWT belongs to a different session with the same ID, possibly from before the cluster was restored from a copy".to_owned(),
            ),
            Ok(jwt) if is_jwt_superseded(jwt, &found.session) => reject(
                "session_changed",
                "the session has changed since the JWT was issued, so services reject the JWT and the client needs a new one".to_owned(),
            ),
            Ok(jwt) if jwt.expired => {
                let problem = ensure_exchangeable(jwt.expires_at, &found.session, policy, now).err()?;
                Some(Self {
                    name: "jwt_expired",
                    at: Some(Timestamp(0).plus_ms(jwt.expires_at.saturating_mul(1000))),
                    detail: problem.detail().to_owned(),
                })
            }
            Ok(_) => None,
        }
    }
}

fn rule_name(error: &VerifyError) -> &'static str {
    match error {
        VerifyError::WithdrawnKey => "key_withdrawn",
        VerifyError::RetiredKey => "key_retired",
        VerifyError::Jwt(JwtError::Audience) => "wrong_audience",
        VerifyError::Jwt(JwtError::IssuedInFuture | JwtError::NotYet) => "clock",
        VerifyError::Jwt(JwtError::Expired) => "jwt_expired",
        _ => "jwt_invalid",
    }
}

/// Why a session or one of its credentials is accepted or rejected.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Explained")]
pub struct ExplainResponse<'a> {
    pub session_id: AsText<SessionId>,
    pub user_id: Option<Cow<'a, str>>,
    pub status: Cow<'static, str>,
    /// The deciding rule. For a session, this is `absolute`, `idle`, `revoked`, or
    /// `limit_eviction`. For a JWT, it can also be `jwt_expired`, `jwt_invalid`, `wrong_audience`,
    /// `clock`, `session_changed`, `key_withdrawn`, or `key_retired`.
    pub rule: Cow<'static, str>,
    /// When the rule ended or will end the session or JWT.
    pub at: Option<AsText<Timestamp>>,
    pub detail: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revoked: Option<RevocationDetailsView<'a>>,
    /// The number of late saves that the cluster dropped because they arrived after the session
    /// ended. For an active session, this describes an earlier session under the same key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dropped_writes: Option<u32>,
    /// When the most recent late save arrived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_dropped_at: Option<AsText<Timestamp>>,
    /// Why the most recent late save was dropped: `stale_read`, `old_key`, `new_key`, `not_read`, or
    /// `quarantine`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_dropped_reason: Option<Cow<'static, str>>,
    /// `true` if the session was created under the key of a revoked login by the same user, or from
    /// a remember-me cookie after a revocation. Omitted otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub returned: Option<bool>,
    pub clock: ClockView,
}

/// The responding node's clock, which time-based rules depend on.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ClockShape")]
pub struct ClockView {
    /// The current cluster time.
    pub now: AsText<Timestamp>,
    pub wall_offset_ms: i64,
    /// Whether the node is ignoring its wall clock, for example because the clock jumped.
    pub stepped: bool,
}

impl<'a> ExplainResponse<'a> {
    fn new(
        shared: &ApiContext,
        found: &'a SessionWithStatus,
        rule: &'a DecidingRule,
        now: Timestamp,
    ) -> Self {
        let clock = ClockView {
            now: AsText(now),
            wall_offset_ms: shared.cluster.clock_offset_ms(),
            stepped: shared.cluster.clock_rejection().is_some(),
        };
        // A save that is dropped while the key has a newer session is recorded in an older tombstone.
        let Session {
            stored_key,
            token,
            client_id,
            ..
        } = &*found.session;
        let key = stored_key.and_then(|key| match key.metadata.dropped_writes {
            0 if found.status == SessionStatus::Active => shared
                .cluster
                .view()
                .read()
                .last_dropped_save(token, client_id),
            count => (count > 0).then_some(key),
        });
        Self {
            dropped_writes: key.map(|key| key.metadata.dropped_writes),
            returned: found
                .session
                .stored_key
                .and_then(|key| key.metadata.reuses_revoked_key.then_some(true)),
            last_dropped_at: key.and_then(|key| key.rejected_at).map(AsText),
            last_dropped_reason: key.and_then(|key| Some(key.metadata.drop_reason?.name().into())),
            session_id: AsText(found.session.id),
            user_id: found.session.user_id.as_deref().map(Cow::from),
            status: status_name(&found.status).into(),
            rule: rule.name.into(),
            at: rule.at.map(AsText),
            detail: Cow::Borrowed(&rule.detail),
            revoked: revocation_from_status(&found.status),
            clock,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_fixtures::session;
    use curfew_model::domain::{EvictionDetails, ExpiryDetails, RevocationDetails, SessionEnd};
    use curfew_service::error::Kind;
    use curfew_service::json;
    use curfew_verifier::jwt::{AllClaims, Claims};
    use serde_json::json;

    fn explain(status: &SessionStatus) -> (&'static str, String) {
        let rule = DecidingRule::from_status(&session(), status);
        (rule.name, rule.detail)
    }

    #[test]
    fn each_end_cause_maps_to_a_rule() {
        let ended = |cause| {
            SessionStatus::Ended(SessionEnd {
                at: Timestamp(9_000),
                index: 42,
                cause,
            })
        };
        assert_eq!(
            explain(&SessionStatus::Active).0,
            "idle",
            "the idle timeout expires before the absolute lifetime"
        );
        let without_idle_timeout = Session {
            idle_timeout_ms: None,
            ..session()
        };
        assert_eq!(
            DecidingRule::from_status(&without_idle_timeout, &SessionStatus::Active).name,
            "absolute"
        );
        let (rule, detail) = explain(&ended(EndCause::Revoked(RevocationDetails {
            by: "shop".to_owned(),
            reason: Some("logout".into()),
        })));
        assert!(
            rule == "revoked"
                && ["shop", "logout", "42", "1970-01-01T00:00:09.000Z"]
                    .iter()
                    .all(|part| detail.contains(part)),
            "{detail}"
        );
        assert_eq!(
            explain(&ended(EndCause::Evicted(EvictionDetails {
                replaced_by: SessionId([3; 16])
            })))
            .0,
            "limit_eviction"
        );
        assert_eq!(
            explain(&ended(EndCause::Expired(ExpiryDetails { idle: false }))).0,
            "absolute"
        );
        assert_eq!(
            explain(&SessionStatus::Expired(SessionDeadline {
                at: Timestamp(9_000),
                idle: true
            }))
            .0,
            "idle"
        );
    }

    #[test]
    fn jwt_can_be_rejected_while_session_is_active() {
        let with_status = |status| SessionWithStatus {
            session: Arc::new(session()),
            status,
        };
        let jwt_rule = |verification: Result<VerifiedJwt, VerifyError>, status, now| {
            DecidingRule::from_jwt(
                &verification,
                &with_status(status),
                &Policy::default(),
                Timestamp(now),
            )
            .map(|rule| rule.name)
        };
        for (error, name) in [
            (VerifyError::WithdrawnKey, "key_withdrawn"),
            (JwtError::Audience.into(), "wrong_audience"),
            (JwtError::IssuedInFuture.into(), "clock"),
            (JwtError::Typ.into(), "jwt_invalid"),
        ] {
            assert_eq!(jwt_rule(Err(error), SessionStatus::Active, 0), Some(name));
        }
        let claims = |rev| Claims {
            session_id: curfew_verifier::SessionId(session().id.0),
            rev,
            user_id: "user-123".into(),
            kid: "kid".into(),
            issued_at: 2,
            not_before: None,
            expires_at: 302,
            audience: std::iter::once("billing".into()).collect(),
            jwt_id: "jti".into(),
            all: AllClaims::default(),
        };
        let jwt = |expired| VerifiedJwt::new(claims(7), expired);
        assert_eq!(jwt_rule(Ok(jwt(false)), SessionStatus::Active, 0), None);
        assert_eq!(
            jwt_rule(Ok(jwt(true)), SessionStatus::Active, 302_000 + 599_999),
            None,
            "it can still be exchanged"
        );
        assert_eq!(
            jwt_rule(Ok(jwt(true)), SessionStatus::Active, 302_000 + 600_000),
            Some("jwt_expired")
        );
        assert_eq!(
            jwt_rule(
                Ok(jwt(true)),
                SessionStatus::Expired(session().deadline()),
                u64::MAX
            ),
            None,
            "session expiry takes precedence"
        );
        assert_eq!(
            jwt_rule(
                Ok(VerifiedJwt::new(claims(8), false)),
                SessionStatus::Active,
                0
            ),
            Some("jwt_invalid")
        );
    }

    #[test]
    fn request_requires_exactly_one_session_selector() {
        let parse = |body: serde_json::Value| {
            ExplainSession::from_body(
                json::parse_object(body.to_string().as_bytes()).expect("an object"),
            )
        };
        let id = SessionId([1; 16]).to_string();
        assert!(
            parse(json!({"session_id": id})).is_ok()
                && parse(json!({"session_jwt": "x", "audience": "billing"}))
                    .is_err_and(|problem| problem.detail().contains("not a JWT"))
        );
        for body in [
            json!({}),
            json!({"session_id": id, "session_jwt": "x"}),
            json!({"session_id": id, "audience": "a"}),
            json!({"session_token": "cft_x"}),
        ] {
            assert_eq!(
                parse(body.clone()).err().map(|problem| problem.kind()),
                Some(Kind::InvalidField),
                "{body}"
            );
        }
    }
}
