//! The sidecar's request handlers: JWT verification, forward-auth, and readiness.

use super::telemetry;
use actix_web::HttpResponse;
use actix_web::dev::Payload;
use actix_web::http::header::{AUTHORIZATION, COOKIE, HeaderMap, HeaderName, HeaderValue};
use curfew_http::{
    CURFEW_ERROR, Condition, allow_response, read_json_object, readiness_response,
    unavailable_status,
};
use curfew_service::error::Problem;
use curfew_telemetry::Telemetry;
use curfew_verifier::middleware::{Answer, Carrier, one_user};
use curfew_verifier::{Verified, Verifier};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::sync::atomic::{AtomicBool, Ordering};

const BODY_MAX_BYTES: usize = 64 * 1024;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct VerifyRequest {
    jwt: String,
}

/// The response for an accepted JWT. The claims are nested in a separate object, because a session
/// can have a claim named `active`.
#[derive(Serialize)]
struct AcceptedJwt<'a> {
    active: bool,
    session_id: String,
    user_id: &'a str,
    /// The `exp` claim, in Unix seconds.
    exp: u64,
    claims: &'a Map<String, Value>,
}

/// `POST /verify`: returns 200 with the JWT's claims, 401 if it is rejected, or 503 if the verifier
/// is stale.
pub(super) async fn verify(
    state: &SidecarState,
    headers: &HeaderMap,
    payload: Payload,
    request_id: &str,
) -> Result<HttpResponse, Problem> {
    let VerifyRequest { jwt } = read_json_object(headers, payload, BODY_MAX_BYTES)
        .await?
        .deserialize()?;
    let verdict = state.verifier.verify_async(&jwt).await;
    telemetry::record_verdict(&verdict);
    Ok(match verdict {
        Ok(verified) => success_response(&verified),
        Err(error) => HttpResponse::from(
            &Answer::refused(&error)
                .to_token(&jwt)
                .to_request(request_id),
        ),
    })
}

fn success_response(verified: &Verified) -> HttpResponse {
    let claims = verified.claims();
    let session_id = claims.session_id.to_string();
    let user_id = claims.user_id.as_str();
    HttpResponse::Ok().json(AcceptedJwt {
        active: true,
        session_id,
        user_id,
        exp: claims.expires_at,
        claims: &claims.all,
    })
}

/// `/forward-auth`: authenticates a request on behalf of a proxy, using the JWT in the forwarded
/// headers. Other session headers are ignored because any client can set them.
///
/// The status is always 200 with the session in headers, 401, or 403 if the verifier is stale (503
/// if the proxy opts in).
pub(super) async fn forward_auth(
    state: &SidecarState,
    headers: &HeaderMap,
    request_id: &str,
) -> HttpResponse {
    let rejection = match authenticate(state, headers).await {
        Ok(Some(verified)) => {
            return allow_response(
                &verified.claims().user_id,
                &verified.claims().session_id.to_string(),
            );
        }
        Ok(None) => Answer::missing(),
        Err(rejection) => *rejection,
    };
    let use_503 = unavailable_status(headers) == 503 && rejection.status() == 503;
    rejection_response(
        if use_503 {
            rejection
        } else {
            rejection.for_proxy()
        }
        .to_request(request_id),
    )
}

/// Verifies the JWTs of a request. Returns `None` if it has none.
async fn authenticate(
    state: &SidecarState,
    headers: &HeaderMap,
) -> Result<Option<Verified>, Box<Answer>> {
    let jwts = state
        .carrier
        .find_all(
            header_values(headers, AUTHORIZATION),
            header_values(headers, COOKIE),
        )
        .map_err(Answer::malformed)?;
    let mut verdicts = Vec::with_capacity(jwts.len());
    for jwt in jwts {
        let verdict = state.verifier.verify_async(jwt).await;
        telemetry::record_verdict(&verdict);
        verdicts.push(verdict.map_err(|error| Answer::refused(&error).to_token(jwt)));
    }
    one_user(
        verdicts,
        |verified| verified.claims().user_id.as_str(),
        |rejection| rejection.status() == 503,
        Answer::two_users,
    )
    .map_err(Box::new)
}

fn header_values(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    headers.get_all(name).map(HeaderValue::as_bytes)
}

fn rejection_response(rejection: Answer) -> HttpResponse {
    let mut response = HttpResponse::from(&rejection);
    if let Ok(code) = HeaderValue::from_str(rejection.code()) {
        response
            .headers_mut()
            .insert(HeaderName::from_static(CURFEW_ERROR), code);
    }
    response
}

/// `GET /readyz`: returns 200 if the verifier is fresh, has keys, and is accepting requests, and
/// 503 otherwise.
pub(super) fn readyz(state: &SidecarState, verbose: bool) -> HttpResponse {
    readiness_response(&readiness_conditions(state), verbose)
}

fn readiness_conditions(state: &SidecarState) -> Vec<Condition> {
    let status = state.verifier.status();
    let staleness = match (status.staleness_ms, status.max_staleness_ms) {
        (Some(ms), Some(max)) => format!("staleness {ms} ms of at most {max} ms"),
        _ => "the verifier has not been fresh since it started".to_owned(),
    };
    let node = status
        .node
        .as_deref()
        .map(str::to_owned)
        .ok_or_else(|| "the verifier is not connected to a node".to_owned());
    let keys = if status.keys > 0 {
        Ok(format!("{} keys", status.keys))
    } else {
        Err("the verifier has no public keys yet".to_owned())
    };
    let serving = if state.is_draining() {
        Err("this process is shutting down".to_owned())
    } else {
        Ok("this process is accepting requests".to_owned())
    };
    vec![
        Condition::required(
            "fresh",
            if status.fresh {
                Ok(staleness)
            } else {
                Err(staleness)
            },
        ),
        Condition::required("keys", keys),
        Condition::required("serving", serving),
        Condition::informational("node", node),
    ]
}

/// The state that all requests share.
pub(super) struct SidecarState {
    pub(super) verifier: Verifier,
    pub(super) carrier: Carrier,
    pub(super) telemetry: Telemetry,
    pub(super) draining: AtomicBool,
}

impl SidecarState {
    pub(super) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }
}
