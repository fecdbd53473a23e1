//! Converts an error to an HTTP response: either a problem document (RFC 9457) or the format that
//! OAuth clients and proxies expect.

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use actix_web::http::header::{ALLOW, CACHE_CONTROL, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use curfew_service::error::document::problem_document;
use curfew_service::error::{Kind, Problem, RejectionCause};
use schemars::JsonSchema;
use serde::Serialize;

/// The realm of every challenge (RFC 6750, section 3).
const REALM: &str = "Bearer realm=\"curfew\"";

/// The `Retry-After` value, in seconds, for a request that is known not to have been applied.
const RETRY_AFTER_SECONDS: u64 = 1;

/// The response header with the error code, for proxies that cannot read a body.
pub const CURFEW_ERROR: &str = "curfew-error";

/// The kind of client that receives an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ErrorRecipient {
    /// An API client, which receives a problem document.
    Caller,
    /// An API client that sent a user's session token instead of an API key.
    User,
    /// An OAuth client, which expects the format of RFC 6749, section 5.2.
    OAuth {
        /// Whether the API key was sent as a bearer token.
        uses_bearer: bool,
    },
    /// An identity provider. The error combines the back-channel logout and RFC 8935 formats.
    Provider,
    /// A reverse proxy that uses forward-auth. It receives 401 if the user must log in, and
    /// `unavailable_status` otherwise.
    Proxy {
        /// 403 by default, or 503 if the proxy requests it.
        unavailable_status: u16,
    },
}

/// An error from an OAuth route.
#[derive(Serialize, JsonSchema)]
pub(crate) struct OAuthError<'a> {
    error: &'static str,
    error_description: &'a str,
    code: &'static str,
    request_id: &'a str,
}

/// An error returned to an identity provider. `err` and `description` are defined by RFC 8935.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ProviderError<'a> {
    #[serde(flatten)]
    oauth: OAuthError<'a>,
    err: &'static str,
    description: &'a str,
}

/// Builds the error response for an API client.
pub fn problem_response(problem: &Problem, request_id: &str) -> HttpResponse {
    build_error_response(problem, ErrorRecipient::Caller, request_id)
}

/// Builds the error response in the format that `recipient` expects.
pub(crate) fn build_error_response(
    problem: &Problem,
    recipient: ErrorRecipient,
    request_id: &str,
) -> HttpResponse {
    let status = match recipient {
        ErrorRecipient::Proxy { .. } if requires_login(problem) => 401,
        ErrorRecipient::Proxy { unavailable_status } => unavailable_status,
        ErrorRecipient::Caller
        | ErrorRecipient::User
        | ErrorRecipient::Provider
        | ErrorRecipient::OAuth { .. } => problem.kind().status(),
    };
    let is_oauth = matches!(
        recipient,
        ErrorRecipient::OAuth { .. } | ErrorRecipient::Provider
    );
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = HttpResponse::build(status);
    response.content_type(if is_oauth {
        "application/json"
    } else {
        "application/problem+json"
    });
    response.insert_header((CACHE_CONTROL, "no-store"));
    if matches!(status.as_u16(), 503 | 429) {
        response.insert_header((RETRY_AFTER, RETRY_AFTER_SECONDS));
    }
    if let Some(challenge) = challenge(problem, recipient) {
        response.insert_header((WWW_AUTHENTICATE, challenge));
    }
    if matches!(recipient, ErrorRecipient::Proxy { .. }) {
        response.insert_header((CURFEW_ERROR, problem.kind().code()));
    }
    if let Some(RejectionCause::MethodNotAllowed(allow)) = problem.cause()
        && let Ok(allow) = HeaderValue::from_str(allow)
    {
        response.insert_header((ALLOW, allow));
    }
    if matches!(problem.kind(), Kind::BodyTooLarge | Kind::BodyTimeout) {
        // The rest of the body is unread, so the connection can't be reused.
        response.force_close();
    }
    let body = if is_oauth {
        oauth_error(problem, recipient, request_id)
    } else if recipient == ErrorRecipient::Caller {
        problem_document(problem, status.as_u16(), request_id)
    } else {
        // The user may see this response, and must not learn the reason for a revocation.
        let problem = problem.clone().with_ended(None);
        problem_document(&problem, status.as_u16(), request_id)
    };
    response.body(body)
}

/// Builds the `WWW-Authenticate` value, which every 401 response must include. `Bearer` refers to
/// the credential in `Authorization`: the user's credential for forward-auth and device routes, and
/// the API key otherwise. An OAuth client receives the scheme that it used (RFC 6749, section 5.2).
fn challenge(problem: &Problem, recipient: ErrorRecipient) -> Option<HeaderValue> {
    let is_proxy = matches!(recipient, ErrorRecipient::Proxy { .. });
    let invalid_token = |scheme: &str| {
        format!(
            "{scheme} realm=\"curfew\", error=\"invalid_token\", error_description=\"{}\"",
            problem.kind().code()
        )
    };
    let text = match (problem.cause(), problem.kind()) {
        (Some(RejectionCause::InsufficientFactors(requirements)), _) => {
            format!("{REALM}, error=\"insufficient_user_authentication\"{requirements}")
        }
        // An unknown scope has a description instead of a name, which is not valid in `scope`.
        (Some(RejectionCause::MissingScope(scope)), _) if scope.contains(' ') => {
            format!("{REALM}, error=\"insufficient_scope\"")
        }
        (Some(RejectionCause::MissingScope(scope)), _) => {
            format!("{REALM}, error=\"insufficient_scope\", scope=\"{scope}\"")
        }
        (_, Kind::InvalidRequest) if is_proxy => {
            format!("{REALM}, error=\"invalid_request\"")
        }
        (_, kind) if kind.status() != 401 => return None,
        (_, Kind::ApiKeyMissing | Kind::ApiKeyInvalid) if is_proxy => return None,
        (_, Kind::ApiKeyMissing | Kind::ApiKeyInvalid)
            if recipient == (ErrorRecipient::OAuth { uses_bearer: false }) =>
        {
            "Basic realm=\"curfew\"".to_owned()
        }
        (_, Kind::ApiKeyMissing | Kind::TokenMissing) => REALM.to_owned(),
        (_, Kind::ApiKeyInvalid) => invalid_token("Bearer"),
        _ if is_proxy || recipient == ErrorRecipient::User => invalid_token("Bearer"),
        _ => invalid_token("Session"),
    };
    HeaderValue::from_str(&text).ok()
}

/// Returns whether the user must log in. That doesn't help if the proxy or the node is at fault.
fn requires_login(problem: &Problem) -> bool {
    let is_proxy_error = matches!(problem.kind(), Kind::ApiKeyMissing | Kind::ApiKeyInvalid);
    problem.kind() == Kind::InvalidRequest || (problem.kind().status() == 401 && !is_proxy_error)
}

fn oauth_error(problem: &Problem, recipient: ErrorRecipient, request_id: &str) -> String {
    let error = match (problem.kind(), problem.kind().status()) {
        (Kind::ApiKeyMissing | Kind::ApiKeyInvalid, _) => "invalid_client",
        (Kind::ForeignToken, _) => "unauthorized_client",
        (Kind::InsufficientScope, _) => "insufficient_scope",
        (_, 503 | 429) => "temporarily_unavailable",
        (_, 500..) => "server_error",
        _ => "invalid_request",
    };
    let error = OAuthError {
        error,
        error_description: problem.detail(),
        code: problem.kind().code(),
        request_id,
    };
    let json = match (recipient, problem.cause()) {
        (ErrorRecipient::Provider, cause) => serde_json::to_string(&ProviderError {
            err: match cause {
                Some(RejectionCause::ProviderToken(err)) => err,
                _ => error.error,
            },
            description: problem.detail(),
            oauth: error,
        }),
        _ => serde_json::to_string(&error),
    };
    json.expect("strings always serialize")
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::body::to_bytes;

    async fn render(problem: &Problem) -> (HttpResponse<()>, serde_json::Value) {
        let (head, body) = problem_response(problem, "req-1").into_parts();
        let bytes = to_bytes(body).await.expect("the body is in memory");
        (
            head,
            serde_json::from_slice(&bytes).expect("a problem document is JSON"),
        )
    }

    fn header<'a>(head: &'a HttpResponse<()>, name: &str) -> &'a str {
        head.headers()
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or("")
    }

    #[actix_web::test]
    async fn every_kind_becomes_a_problem_document() {
        for kind in Kind::ALL {
            let (head, body) = render(&Problem::new(*kind, "a sentence")).await;
            assert_eq!(
                header(&head, "content-type"),
                "application/problem+json",
                "{kind:?}"
            );
            assert_eq!(header(&head, "cache-control"), "no-store", "{kind:?}");
            assert_eq!(body["status"], head.status().as_u16(), "{kind:?}");
            assert_eq!(
                (&body["code"], &body["request_id"], &body["detail"]),
                (&kind.code().into(), &"req-1".into(), &"a sentence".into())
            );
            assert!(
                body["type"]
                    .as_str()
                    .is_some_and(|t| t.ends_with(kind.code()))
                    && body["title"].is_string(),
                "{kind:?}"
            );
        }
    }

    #[actix_web::test]
    async fn retry_after_and_challenge_match_the_status() {
        for kind in Kind::ALL {
            let (head, _) = render(&Problem::new(*kind, "a sentence")).await;
            assert_eq!(
                head.headers().contains_key("retry-after"),
                matches!(kind.status(), 429 | 503),
                "{kind:?}"
            );
            assert_eq!(
                head.headers().contains_key("www-authenticate"),
                kind.status() == 401,
                "{kind:?}"
            );
        }
        let challenge = |kind| async move {
            header(
                &render(&Problem::new(kind, "a sentence")).await.0,
                "www-authenticate",
            )
            .to_owned()
        };
        assert!(
            challenge(Kind::ApiKeyInvalid)
                .await
                .starts_with("Bearer realm=\"curfew\", error=\"invalid_token\"")
        );
        assert!(
            challenge(Kind::SessionRevoked)
                .await
                .starts_with("Session "),
            "the API key is valid"
        );
        let (head, _) = render(&Problem::insufficient_scope("sessions:write")).await;
        assert_eq!(
            header(&head, "www-authenticate"),
            "Bearer realm=\"curfew\", error=\"insufficient_scope\", scope=\"sessions:write\""
        );
        let (head, _) = render(&Problem::insufficient_scope("of a newer release")).await;
        assert_eq!(
            header(&head, "www-authenticate"),
            "Bearer realm=\"curfew\", error=\"insufficient_scope\""
        );
        let (head, _) = render(&Problem::method_not_allowed("GET, POST".to_owned())).await;
        assert_eq!(header(&head, "allow"), "GET, POST");
    }

    #[actix_web::test]
    async fn errors_are_adapted_for_proxies_and_oauth_clients() {
        for kind in Kind::ALL {
            let proxy_status = |unavailable_status| {
                build_error_response(
                    &Problem::new(*kind, "a sentence"),
                    ErrorRecipient::Proxy { unavailable_status },
                    "req-1",
                )
                .status()
                .as_u16()
            };
            let status = proxy_status(403);
            assert_eq!(
                proxy_status(503),
                if status == 401 { 401 } else { 503 },
                "{kind:?}"
            );
            let is_credential_error =
                kind.code().starts_with("session_") || kind.code().starts_with("token_");
            assert_eq!(
                status == 401,
                (is_credential_error && kind.status() == 401)
                    || matches!(
                        kind,
                        Kind::InvalidRequest
                            | Kind::JwtTooOld
                            | Kind::RefreshTokenReused
                            | Kind::Reauthenticate
                    )
            );
            assert!([401, 403].contains(&status), "{kind:?}");
        }
        let response = build_error_response(
            &Problem::new(Kind::ApiKeyInvalid, "a sentence"),
            ErrorRecipient::OAuth { uses_bearer: false },
            "req-1",
        );
        assert_eq!(
            (
                response.status().as_u16(),
                response
                    .headers()
                    .get("www-authenticate")
                    .map(HeaderValue::as_bytes)
            ),
            (401, Some(&b"Basic realm=\"curfew\""[..]))
        );
        let body = to_bytes(response.into_body())
            .await
            .expect("the body is in memory");
        let body: serde_json::Value = serde_json::from_slice(&body).expect("JSON");
        assert_eq!(body["error"], "invalid_client");
    }
}
