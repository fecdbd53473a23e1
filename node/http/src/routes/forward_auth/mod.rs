//! `/v1/forward-auth` tells a reverse proxy whether to allow a request and which user sent it.
//!
//! `Authorization` and `Cookie` belong to the user's request, so the proxy sends its own API key in
//! `Curfew-Api-Key`. Nothing else in the user's request is trusted.

mod cookie_names;
mod framework_cookies;

use crate::format::header::single_header;
use crate::format::percent::percent_encode;
use crate::request::call::{Call, HandlerResult, set_debug_log_subject};
use crate::request::context::ApiContext;
use actix_web::HttpResponse;
use actix_web::http::header::{AUTHORIZATION, COOKIE, HeaderMap, HeaderName, HeaderValue};
use cookie_names::cookie_names;
use curfew_crypto::tokens::unverified_session_id;
use curfew_model::domain::{Session, SessionStatus};
use curfew_service::caller::Access;
use curfew_service::consistency::ReadConsistency;
use curfew_service::credential::SessionCredential;
use curfew_service::error::{Kind, Problem};
use curfew_verifier::middleware::{Carrier, Malformed, one_user};
use framework_cookies::extract_custom_tokens;
use std::sync::Arc;

/// The prefix of the key under which the application stores a session. The cookie contains the rest
/// of the key.
static KEY_PREFIX: HeaderName = HeaderName::from_static("curfew-key-prefix");
/// The audience that the session must have. Without this header, any audience is accepted.
static AUDIENCE: HeaderName = HeaderName::from_static("curfew-audience");

/// Handles a proxy's auth request. Any method is accepted, because some proxies preserve the
/// original request's method.
pub(crate) async fn authorize(call: Call) -> HandlerResult {
    let tokens = extract_tokens(call.headers())?;
    let token_missing = || {
        Problem::new(
            Kind::TokenMissing,
            "send a JWT or a session token as Authorization: Bearer <token>",
        )
    };
    let session = resolve_session(&call, tokens)
        .await?
        .ok_or_else(token_missing)?;
    call.shared
        .actors
        .touch(&session, call.shared.cluster.now())
        .await
        .map_err(Problem::from)?;
    let mut response = allow_response(session.user(), &session.id.to_string());
    set_debug_log_subject(&mut response, &session.id.0);
    Ok(response)
}

/// Extracts the candidate tokens from a request.
fn extract_tokens(headers: &HeaderMap) -> Result<Vec<String>, Problem> {
    let names = cookie_names(headers)?;
    let mut tokens = extract_with_cookie(headers, names.first().copied())?;
    for name in names.into_iter().skip(1) {
        let mut more = extract_with_cookie(headers, Some(name))?;
        more.retain(|token| !tokens.contains(token));
        tokens.extend(more);
    }
    Ok(tokens)
}

/// Extracts the tokens in `Authorization` and in one cookie, with Curfew-issued tokens first.
fn extract_with_cookie(headers: &HeaderMap, name: Option<&str>) -> Result<Vec<String>, Problem> {
    let (carrier, custom_tokens) = match name {
        Some(name) => {
            let carrier = Carrier::bearer_or_cookie(name)
                .map_err(|error| Problem::invalid_field(format!("Curfew-Cookie: {error}")))?;
            let prefix = single_header(headers, &KEY_PREFIX)?.unwrap_or_default();
            (
                carrier,
                extract_custom_tokens(name, prefix, header_values(headers, &COOKIE)),
            )
        }
        None => (Carrier::bearer(), Vec::new()),
    };
    let issued_tokens = match carrier.find_all(
        header_values(headers, &AUTHORIZATION),
        header_values(headers, &COOKIE),
    ) {
        Ok(tokens) => tokens,
        // If the application's session cookie is present, the `Authorization` header may be meant
        // for the application too.
        Err(Malformed::Header) if !custom_tokens.is_empty() => Vec::new(),
        Err(malformed) => return Err(Problem::new(Kind::InvalidRequest, malformed.to_string())),
    };
    Ok(issued_tokens
        .into_iter()
        .map(str::to_owned)
        .chain(custom_tokens)
        .collect())
}

/// Validates the tokens and returns their active session, or `None` if there are no tokens.
async fn resolve_session(
    call: &Call,
    tokens: Vec<String>,
) -> Result<Option<Arc<Session>>, Problem> {
    let audience = single_header(call.headers(), &AUDIENCE)?;
    let mut results = Vec::with_capacity(tokens.len());
    // Try tokens that look active first. Rejecting an unknown or expired token requires a quorum
    // read, which would otherwise slow down every request that also carries an old cookie.
    let (active, others) = if tokens.len() > 1 {
        tokens
            .into_iter()
            .partition(|token| is_likely_active(&call.shared, token))
    } else {
        (tokens, Vec::new())
    };
    for token in active {
        results.push(validate_token(call, &token, audience).await);
    }
    if !results.iter().any(Result::is_ok) {
        for token in others {
            results.push(validate_token(call, &token, audience).await);
        }
    }
    let conflicting_users = || {
        Problem::new(
            Kind::InvalidRequest,
            "the request contains valid tokens for two users; log out one of them, or delete that user's cookie",
        )
    };
    one_user(
        results,
        |session| session.user(),
        |problem| problem.kind().status() >= 500,
        conflicting_users,
    )
}

/// Returns the token's session if it is active and has the required audience.
async fn validate_token(
    call: &Call,
    token: &str,
    audience: Option<&str>,
) -> Result<Arc<Session>, Problem> {
    let credential = SessionCredential::parse(token)?;
    let login = call
        .service()
        .check_login(Access::Sessions, ReadConsistency::Local, &credential);
    let (validated, _) = login.await?;
    if audience.is_some_and(|audience| {
        !validated
            .session
            .audience
            .iter()
            .any(|candidate| candidate == audience)
    }) {
        return Err(Problem::new(
            Kind::TokenInvalid,
            "the session is for another audience",
        ));
    }
    Ok(validated.session)
}

fn header_values<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a [u8]> {
    headers.get_all(name).map(HeaderValue::as_bytes)
}

/// Builds the response that allows a request. Envoy requires the status to be exactly 200.
pub fn allow_response(user_id: &str, session_id: &str) -> HttpResponse {
    let user = percent_encode(user_id);
    let session = percent_encode(session_id);
    HttpResponse::Ok()
        .insert_header(("X-Session-User", user))
        .insert_header(("X-Session-Id", session))
        .finish()
}

/// Returns whether the credential's session is active in the local state. This is only a hint,
/// because the credential is not verified.
fn is_likely_active(shared: &ApiContext, credential: &str) -> bool {
    let state = shared.cluster.view().read();
    let now = shared.cluster.now();
    let session = match SessionCredential::parse(credential) {
        Ok(SessionCredential::Token(token)) => state.session_by_token(&token),
        Ok(SessionCredential::Jwt(jwt)) => {
            unverified_session_id(&jwt).and_then(|id| state.session(&id))
        }
        Err(_) => None,
    };
    session.is_some_and(|session| state.session_status(&session, now) == SessionStatus::Active)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_user_id_is_valid_header_value() {
        assert_eq!(percent_encode("user-1_a.b~c"), "user-1_a.b~c");
        assert_eq!(
            percent_encode("ü@x\r\nX: y%"),
            "%C3%BC%40x%0D%0AX%3A%20y%25"
        );
        assert!(HeaderValue::from_str(&percent_encode("\u{1f980}\0")).is_ok());
    }
}
