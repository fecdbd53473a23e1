//! `/v1/forward-auth` tells a reverse proxy whether to allow a request and which user sent it.
//!
//! `Authorization` and `Cookie` belong to the user's request, so the proxy sends its own API key in
//! `Curfew-Api-Key`. Nothing else in the user's request is trusted.

mod own_cookies;

use crate::format::header::one_header;
use crate::request::call::{Call, HandlerResult, read_about};
use crate::request::context::ApiContext;
use actix_web::HttpResponse;
use actix_web::http::header::{AUTHORIZATION, COOKIE, HeaderMap, HeaderName, HeaderValue};
use curfew_crypto::tokens::claimed_session;
use curfew_model::domain::{Session, SessionStatus};
use curfew_service::caller::Access;
use curfew_service::consistency::ReadConsistency;
use curfew_service::credential::SessionCredential;
use curfew_service::error::{Kind, Problem};
use curfew_verifier::middleware::{Carrier, Malformed, one_user};
use own_cookies::own_tokens;
use std::sync::Arc;

/// The name of the cookie that may hold the credential. Without this header, cookies are ignored.
static COOKIE_NAME: HeaderName = HeaderName::from_static("curfew-cookie");
/// The prefix of the key under which the application stores a session. The cookie contains the rest
/// of the key.
static KEY_PREFIX: HeaderName = HeaderName::from_static("curfew-key-prefix");
/// The audience that the session must have. Without this header, any audience is accepted.
static AUDIENCE: HeaderName = HeaderName::from_static("curfew-audience");

/// Handles a proxy's auth request. Any method is accepted, because some proxies preserve the
/// original request's method.
pub(crate) async fn ask(call: Call) -> HandlerResult {
    let tokens = tokens_of(call.headers())?;
    let missing = || {
        Problem::new(
            Kind::TokenMissing,
            "send a JWT or a session token as Authorization: Bearer <token>",
        )
    };
    let session = evaluate(&call, tokens).await?.ok_or_else(missing)?;
    call.shared
        .actors
        .seen(&session, call.shared.cluster.now())
        .await
        .map_err(Problem::from)?;
    let mut response = passed(session.user(), &session.id.to_string());
    read_about(&mut response, &session.id.0);
    Ok(response)
}

/// Extracts the candidate tokens from a request, with Curfew-issued tokens first.
fn tokens_of(headers: &HeaderMap) -> Result<Vec<String>, Problem> {
    let (carrier, own) = match one_header(headers, &COOKIE_NAME)? {
        Some(name) => {
            let carrier = Carrier::bearer_or_cookie(name)
                .map_err(|error| Problem::field(format!("Curfew-Cookie: {error}")))?;
            let prefix = one_header(headers, &KEY_PREFIX)?.unwrap_or_default();
            (carrier, own_tokens(name, prefix, values(headers, &COOKIE)))
        }
        None => (Carrier::bearer(), Vec::new()),
    };
    let made = match carrier.find_all(values(headers, &AUTHORIZATION), values(headers, &COOKIE)) {
        Ok(made) => made,
        // If the application's session cookie is present, the `Authorization` header may be meant
        // for the application too.
        Err(Malformed::Header) if !own.is_empty() => Vec::new(),
        Err(malformed) => return Err(Problem::new(Kind::InvalidRequest, malformed.to_string())),
    };
    Ok(made.into_iter().map(str::to_owned).chain(own).collect())
}

/// Validates the tokens and returns their active session, or `None` if there are no tokens.
async fn evaluate(call: &Call, tokens: Vec<String>) -> Result<Option<Arc<Session>>, Problem> {
    let audience = one_header(call.headers(), &AUDIENCE)?;
    let mut verdicts = Vec::with_capacity(tokens.len());
    // Try tokens that look active first. Rejecting an unknown or expired token requires a quorum
    // read, which would otherwise slow down every request that also carries an old cookie.
    let (active, others) = if tokens.len() > 1 {
        tokens
            .into_iter()
            .partition(|token| seems_active(&call.shared, token))
    } else {
        (tokens, Vec::new())
    };
    for token in active {
        verdicts.push(find(call, &token, audience).await);
    }
    if !verdicts.iter().any(Result::is_ok) {
        for token in others {
            verdicts.push(find(call, &token, audience).await);
        }
    }
    let two_users = || {
        Problem::new(
            Kind::InvalidRequest,
            "the request contains valid tokens for two users; log out one of them, or delete that user's cookie",
        )
    };
    one_user(
        verdicts,
        |session| session.user(),
        |problem| problem.kind().status() >= 500,
        two_users,
    )
}

/// Returns the token's session if it is active and has the required audience.
async fn find(call: &Call, token: &str, audience: Option<&str>) -> Result<Arc<Session>, Problem> {
    let login = call
        .service()
        .check_login(Access::Sessions, ReadConsistency::Local, token);
    let (accepted, _) = login.await?;
    if audience.is_some_and(|audience| {
        !accepted
            .session
            .audience
            .iter()
            .any(|known| known == audience)
    }) {
        return Err(Problem::new(
            Kind::TokenInvalid,
            "the session is for another audience",
        ));
    }
    Ok(accepted.session)
}

fn values<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a [u8]> {
    headers.get_all(name).map(HeaderValue::as_bytes)
}

/// Builds the response that allows a request. Envoy requires the status to be exactly 200.
pub fn passed(user_id: &str, session_id: &str) -> HttpResponse {
    let (user, session) = (percent_encoded(user_id), percent_encoded(session_id));
    HttpResponse::Ok()
        .insert_header(("X-Session-User", user))
        .insert_header(("X-Session-Id", session))
        .finish()
}

/// Encodes all but the unreserved characters (RFC 3986, section 2.3), so that any user ID is a
/// valid header value.
fn percent_encoded(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            encoded.push_str(&format!("%{byte:02X}"));
        }
    }
    encoded
}

/// Returns whether the credential's session is active in the local state. This is only a hint,
/// because the credential is not verified.
fn seems_active(shared: &ApiContext, text: &str) -> bool {
    let (state, now) = (shared.cluster.view().read(), shared.cluster.now());
    let session = match SessionCredential::read(text) {
        Ok(SessionCredential::Token(token)) => state.session_by_token(&token),
        Ok(SessionCredential::Jwt(jwt)) => claimed_session(&jwt).and_then(|id| state.session(&id)),
        Err(_) => None,
    };
    session.is_some_and(|session| state.session_status(&session, now) == SessionStatus::Active)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_of_any_alphabet_fits_into_a_header() {
        assert_eq!(percent_encoded("user-1_a.b~c"), "user-1_a.b~c");
        assert_eq!(
            percent_encoded("ü@x\r\nX: y%"),
            "%C3%BC%40x%0D%0AX%3A%20y%25"
        );
        assert!(HeaderValue::from_str(&percent_encoded("\u{1f980}\0")).is_ok());
    }
}
