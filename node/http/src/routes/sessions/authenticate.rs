//! Validates a session token, JWT, or refresh token and, if its session is active, returns the
//! session with a JWT.
//!
//! Simple requests are served from a response cache when possible. All others are passed to the
//! session service.

use super::response::{SessionResponse, serialize_auth_response};
use super::validation::{self, AcrName};
use crate::request::call::{Call, HandlerResult, set_debug_log_subject};
use crate::request::consistency::Consistency;
use crate::request::response_cache::{CacheCandidate, CachedResponse, ResponseDependencies};
use crate::request::{idempotency, position};
use actix_web::HttpResponse;
use actix_web::http::header::HeaderValue;
use bytes::Bytes;
use curfew_crypto::tokens::{MintedJwt, RefreshToken};
use curfew_model::domain::{Acr, SESSION_TOKEN_PREFIX, SessionStatus, Timestamp};
use curfew_service::caller::Access;
use curfew_service::consistency::ReadConsistency;
use curfew_service::credential::{
    SessionCredential, StepUp, TOKEN_IN_JWT_FIELD, VerifiedCredential, describe_credential,
};
use curfew_service::error::{Kind, Problem};
use curfew_service::scope::ApiScope;
use curfew_service::sessions::authenticate::{
    AuthenticateParams, Authentication, read_session_data,
};
use curfew_service::sessions::browser::BrowserId;
use curfew_service::sessions::fields;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// `POST /v1/sessions/authenticate`
pub(crate) async fn authenticate(mut call: Call) -> HandlerResult {
    let mut body: AuthenticateRequest = call.json().await?;
    if body.cap_lifetimes == Some(true) {
        let cap_ms = call
            .shared
            .cluster
            .view()
            .read()
            .policy()
            .session_ttl_max_ms;
        validation::cap_lifetime(&mut body.extend_seconds, Some(cap_ms));
    }
    if let Some(id) = BrowserId::parse(body.browser_id.as_deref())?
        && body.session_token.is_none()
        && body.session_jwt.is_none()
    {
        return Box::pin(authenticate_browser(&call, id, &body)).await;
    }
    if body.touch == Some(false) {
        return Box::pin(check_without_touch(&call, body)).await;
    }
    let request = validate_request(body)?;
    if request.extend_ms.is_some() {
        call.caller.require_scope(ApiScope::SessionsWrite)?;
        Box::pin(call.read_idempotency_key()).await?;
    }
    if is_cacheable(&request) {
        let mut cached = find_cached(&call, &request.credential);
        // On a miss, the session service waits for the barrier instead.
        if cached.is_some() && request.level != ReadConsistency::Local {
            Box::pin(request.level.ensure_readable(call.service())).await?;
            cached = find_cached(&call, &request.credential);
        }
        if let Some(entry) = cached {
            let mut response = json_response(entry.body.clone());
            set_debug_log_subject(&mut response, &entry.session_id.0);
            return Ok(response);
        }
    }
    Box::pin(authenticate_uncached(&call, &request)).await
}

/// Finds a browser's anonymous session. This always counts as activity.
async fn authenticate_browser(
    call: &Call,
    id: BrowserId,
    body: &AuthenticateRequest,
) -> HandlerResult {
    if body.extend_seconds.is_some() || step_up(body) != StepUp::default() {
        return Err(Problem::invalid_field(
            "with only browser_id, send no options other than with_data and consistency",
        ));
    }
    let request = AuthenticateParams {
        credential: call
            .service()
            .anonymous_credential(id, consistency(body))
            .await?,
        level: ReadConsistency::Local,
        extend_ms: None,
        step_up: StepUp::default(),
        with_data: body.with_data == Some(true),
        with_jwt: true,
    };
    authenticate_uncached(call, &request).await
}

async fn authenticate_uncached(call: &Call, request: &AuthenticateParams) -> HandlerResult {
    let terms = ResponseDependencies::capture(&call.shared.cluster.view().read());
    let Authentication {
        session,
        jwt,
        data,
        valid_until,
        extension,
    } = call.service().authenticate(request).await?;
    let body = serialize_auth_response(&session, jwt.as_ref(), data.as_ref())?;
    if is_cacheable(request) {
        let entry = CacheCandidate {
            credential: &request.credential,
            valid_until,
            session: &session,
            jwt: jwt.as_ref(),
            body: &body,
        };
        let state = call.shared.cluster.view().read();
        call.shared.response_cache.insert(&state, terms, &entry);
    }
    let mut response = json_response(body);
    if let Some(extended) = extension {
        position::set_header(
            &mut response,
            position::from_index(&call.shared, extended.index)?,
        );
        if extended.is_replay {
            idempotency::mark_replayed(&mut response);
        }
    }
    set_debug_log_subject(&mut response, &session.id.0);
    Ok(response)
}

/// Checks a credential without resetting its session's idle timeout.
async fn check_without_touch(call: &Call, body: AuthenticateRequest) -> HandlerResult {
    let presented_jwt = body.session_jwt.clone().unwrap_or_default();
    let AuthenticateParams {
        credential,
        level,
        with_data,
        ..
    } = validate_request(body)?;
    let (validated, verified) = call
        .service()
        .check_user_session(Access::Sessions, level, &credential)
        .await?;
    let session = validated.session;
    let jwt = match verified {
        _ if session.is_provisional => None,
        VerifiedCredential::Token(_) => {
            let actors = &call.shared.actors;
            let jwt = actors.issue_jwt_without_touch(&session, validated.validated_at);
            Some(jwt.await.map_err(Problem::from)?)
        }
        VerifiedCredential::Jwt(claims) => Some(MintedJwt {
            jwt: presented_jwt.into(),
            issued_at: Timestamp(claims.issued_at.saturating_mul(1_000)),
            expires_at: Timestamp(claims.expires_at.saturating_mul(1_000)),
            kid: (*claims.kid).into(),
            version: session.version,
        }),
    };
    let data = with_data.then(|| read_session_data(&call.shared, &session));
    let data = data.transpose().map_err(Problem::from)?.flatten();
    let mut response = json_response(serialize_auth_response(
        &session,
        jwt.as_ref(),
        data.as_ref(),
    )?);
    set_debug_log_subject(&mut response, &session.id.0);
    Ok(response)
}

/// The refresh token to exchange.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RefreshRequest {
    /// The most recent refresh token that the client has received.
    refresh_token: String,
}

/// `POST /v1/sessions/refresh`
pub(crate) async fn refresh(mut call: Call) -> HandlerResult {
    let RefreshRequest { refresh_token } = call.json().await?;
    let refreshed = call.service().refresh(&refresh_token).await?;
    let body = SessionResponse {
        refresh_token: refreshed.successor.map(|token| token.reveal()),
        ..SessionResponse::new(&refreshed.session, &SessionStatus::Active)?
    };
    let mut response = json_response(body.with_jwt(&refreshed.jwt).into_json()?.into());
    set_debug_log_subject(&mut response, &refreshed.session.id.0);
    Ok(response)
}

/// Returns the cached response for a credential if it is still valid, this node is fresh, and the
/// caller can access the session.
fn find_cached(call: &Call, credential: &SessionCredential) -> Option<Arc<CachedResponse>> {
    call.shared.ensure_fresh().ok()?;
    let now = call.shared.cluster.now();
    let entry =
        call.shared
            .response_cache
            .get(&call.shared.cluster.view().read(), credential, now)?;
    call.caller
        .can_access(Access::Sessions, &entry.client_id, &[])
        .then_some(entry)
}

pub(super) fn json_response(body: Bytes) -> HttpResponse {
    HttpResponse::Ok()
        .content_type(HeaderValue::from_static("application/json"))
        .body(body)
}

/// The credential to validate: either `session_token` or `session_jwt`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AuthenticateRequest {
    /// The session token to authenticate. Send either this field or `session_jwt`.
    pub session_token: Option<String>,
    /// An expired JWT can be exchanged for as long as the policy's `refresh_by_expired_jwt` setting
    /// allows. The JWT of a session with rotation is validated, but never exchanged.
    pub session_jwt: Option<String>,
    /// Without a credential, returns this browser's anonymous session. It never finds a login.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub browser_id: Option<String>,
    /// The default is `local`.
    pub consistency: Option<Consistency>,
    /// Extends the session so that it expires this many seconds from now. This shortens the session
    /// only if `session_ttl_max_seconds` has been lowered. Requires the additional scope
    /// `sessions:write`.
    #[schemars(range(min = 1))]
    pub extend_seconds: Option<u64>,
    /// If `true`, `extend_seconds` is lowered to the policy's maximum instead of being rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cap_lifetimes: Option<bool>,
    /// The maximum age of the most recent factor. If no factor is recent enough, the node returns
    /// 401 `reauthentication_required`.
    pub max_factor_age_seconds: Option<u64>,
    /// The minimum assurance level. If the session has not reached it, the node returns 401
    /// `reauthentication_required`.
    pub required_acr: Option<AcrName>,
    /// If `true` and the session has data, the response includes `data` and `data_version`. The
    /// node then checks with a quorum first, unless you specify `consistency`.
    pub with_data: Option<bool>,
    /// If `false`, the check doesn't reset the idle timeout. Use it for checks that the user didn't
    /// cause, such as those of an open stream. The session must have a user, a JWT is validated but
    /// not exchanged, and the only other options allowed are `consistency` and `with_data`. The
    /// default is `true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub touch: Option<bool>,
}

/// Only validity checks with no other options use the response cache.
fn is_cacheable(request: &AuthenticateParams) -> bool {
    request.extend_ms.is_none() && request.step_up == StepUp::default() && !request.with_data
}

fn step_up(body: &AuthenticateRequest) -> StepUp {
    StepUp {
        max_factor_age_seconds: body.max_factor_age_seconds,
        required_acr: body.required_acr.map(Acr::from),
    }
}

/// Prefers a strict read for data, because it may have just been written through another node.
fn consistency(body: &AuthenticateRequest) -> ReadConsistency {
    let default = match body.with_data {
        Some(true) => ReadConsistency::PreferStrict,
        _ => ReadConsistency::Local,
    };
    body.consistency.map_or(default, ReadConsistency::from)
}

fn validate_request(body: AuthenticateRequest) -> Result<AuthenticateParams, Problem> {
    let extend_ms = fields::validate_lifetime("extend_seconds", body.extend_seconds, None)?;
    let step_up = step_up(&body);
    if body.touch == Some(false) && (extend_ms.is_some() || step_up != StepUp::default()) {
        return Err(Problem::invalid_field(
            "if touch is false, send only the credential, consistency, and with_data",
        ));
    }
    Ok(AuthenticateParams {
        level: consistency(&body),
        with_data: body.with_data.unwrap_or(false),
        with_jwt: true,
        credential: parse_credential(body.session_token, body.session_jwt)?,
        extend_ms,
        step_up,
    })
}

pub(super) fn parse_credential(
    token: Option<String>,
    jwt: Option<String>,
) -> Result<SessionCredential, Problem> {
    match (token, jwt) {
        (Some(token), None) => SessionCredential::parse_token(&token),
        (None, Some(jwt))
            if jwt.starts_with(SESSION_TOKEN_PREFIX) && RefreshToken::parse(&jwt).is_none() =>
        {
            Err(Problem::new(Kind::TokenInvalid, TOKEN_IN_JWT_FIELD))
        }
        (None, Some(jwt))
            if !jwt.contains('.')
                && let Some(detail) = describe_credential(&jwt) =>
        {
            Err(Problem::new(Kind::TokenInvalid, detail))
        }
        (None, Some(jwt)) => Ok(SessionCredential::Jwt(jwt)),
        _ => Err(Problem::invalid_field(
            "send exactly one of session_token and session_jwt",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_crypto::tokens::SessionToken;
    use curfew_service::json;
    use serde_json::{Value, json};

    fn parse(body: &Value) -> Result<AuthenticateParams, Problem> {
        validate_request(json::parse_request(body.to_string().as_bytes())?)
    }

    #[test]
    fn only_a_credential_is_required() {
        let token = SessionToken::from_bytes([7; 32]).reveal();
        let request = parse(&json!({"session_token": token})).expect("minimal request");
        assert_eq!(
            (request.level, request.extend_ms, request.step_up),
            (ReadConsistency::Local, None, StepUp::default())
        );
        let request = parse(
            &json!({"session_jwt": "x", "consistency": "strict", "extend_seconds": 60, "max_factor_age_seconds": 0, "required_acr": "aal2"}),
        );
        let request = request.expect("valid request");
        assert_eq!(
            (request.level, request.extend_ms),
            (ReadConsistency::Strict, Some(60_000))
        );
        assert_eq!(
            request.step_up,
            StepUp {
                max_factor_age_seconds: Some(0),
                required_acr: Some(Acr::Aal2)
            }
        );
    }

    #[test]
    fn malformed_requests_return_descriptive_errors() {
        let token = SessionToken::from_bytes([7; 32]).reveal();
        for (body, kind, expected_detail) in [
            (json!({}), Kind::InvalidField, "exactly one"),
            (
                json!({"session_jwt": "x", "touch": false, "required_acr": "aal2"}),
                Kind::InvalidField,
                "touch",
            ),
            (
                json!({"session_token": token, "session_jwt": "x"}),
                Kind::InvalidField,
                "exactly one",
            ),
            (
                json!({"session_token": "cft_x"}),
                Kind::TokenInvalid,
                "cft_",
            ),
            (
                json!({"session_jwt": token}),
                Kind::TokenInvalid,
                "send it as session_token",
            ),
            (
                json!({"session_token": 7}),
                Kind::InvalidField,
                "session_token",
            ),
            (
                json!({"session_jwt": "x", "consistency": "eventual"}),
                Kind::InvalidField,
                "consistency",
            ),
            (
                json!({"session_jwt": "x", "extend_seconds": 0}),
                Kind::InvalidField,
                "extend_seconds",
            ),
            (
                json!({"session_jwt": "x", "required_acr": "aal4"}),
                Kind::InvalidField,
                "required_acr",
            ),
            (
                json!({"session_jwt": "x", "confirm": 1}),
                Kind::UnknownField,
                "confirm",
            ),
        ] {
            let problem = parse(&body)
                .err()
                .unwrap_or_else(|| panic!("{body} was accepted"));
            assert!(
                problem.kind() == kind && problem.detail().contains(expected_detail),
                "{body}: {problem:?}"
            );
            assert!(
                !problem.detail().contains(&token),
                "the error leaked a credential"
            );
        }
    }
}
