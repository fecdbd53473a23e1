//! Framework-independent responses to rejected requests.

use super::Malformed;
use super::credential::SESSION_TOKEN_PREFIX;
use crate::Refused;
use serde::Serialize;

/// The realm of every challenge (RFC 6750, section 3). The nodes use the same one.
const REALM: &str = "Bearer realm=\"curfew\"";
/// Maximum length of an error code forwarded from a node.
const CODE_MAX_BYTES: usize = 64;

/// The response to a rejected request: a status, headers, and a problem document (RFC 9457) in the
/// same format that nodes use. It contains no part of the token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer {
    status: u16,
    code: String,
    title: &'static str,
    detail: String,
    challenge: Option<String>,
    retry_after_seconds: Option<u64>,
    request_id: Option<String>,
}

#[derive(Serialize)]
struct ProblemDocument<'a> {
    r#type: String,
    title: &'a str,
    status: u16,
    detail: &'a str,
    code: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    request_id: Option<&'a str>,
}

impl Answer {
    /// The response to a request without a token. The challenge has no error code because the
    /// client sent no credentials (RFC 6750, section 3.1).
    pub fn missing() -> Self {
        Self::unauthorized(
            "token_missing",
            "A token is required",
            "send a JWT as Authorization: Bearer <JWT>",
            REALM.to_owned(),
        )
    }

    /// The response to a request whose token is malformed or ambiguous.
    pub fn malformed(reason: Malformed) -> Self {
        Self::ambiguous(&reason.to_string())
    }

    /// The response to a request that contains valid tokens for two different users.
    pub fn two_users() -> Self {
        Self::ambiguous(
            "the request has valid tokens of two users; log out one of them, or delete its cookie",
        )
    }

    /// The response to a cross-site request that carries the cookie.
    pub fn cross_site() -> Self {
        let detail = "another site sent this request; if you trust that site, add its origin to CrossSite::refuse_except";
        Self {
            status: 403,
            challenge: None,
            ..Self::unauthorized(
                "cross_site_request",
                "The request may be forged",
                detail,
                String::new(),
            )
        }
    }

    fn ambiguous(reason: &str) -> Self {
        let challenge = format!("{REALM}, error=\"invalid_request\"");
        let response = Self::unauthorized(
            "invalid_request",
            "The request is malformed",
            reason,
            challenge,
        );
        Self {
            status: 400,
            ..response
        }
    }

    /// The response when the verifier rejects the token or is stale. A stale verifier returns 503,
    /// never 401, because 401 would log out every user at each leader election.
    pub fn refused(reason: &Refused) -> Self {
        let (title, detail) = title_and_detail(reason);
        let code = sanitized_code(reason);
        match reason {
            Refused::Stale {
                retry_after_seconds,
            } => Self {
                status: 503,
                code,
                title,
                detail: detail.to_owned(),
                challenge: None,
                retry_after_seconds: Some((*retry_after_seconds).max(1)),
                request_id: None,
            },
            _ => {
                let challenge =
                    format!("{REALM}, error=\"invalid_token\", error_description=\"{code}\"");
                Self::unauthorized(&code, title, detail, challenge)
            }
        }
    }

    /// If the client sent a session token instead of a JWT, adds a hint on where to exchange it.
    #[must_use]
    pub fn to_token(self, token: &str) -> Self {
        if self.code != "token_invalid" || !token.starts_with(SESSION_TOKEN_PREFIX) {
            return self;
        }
        Self { detail: "this is a session token: exchange it for a JWT with POST /v1/sessions/authenticate on a node".to_owned(), ..self }
    }

    /// Adapts the response for forward-auth: 403 if the verifier is stale, and 401 otherwise. nginx
    /// converts any other status to 500.
    #[must_use]
    pub fn for_proxy(self) -> Self {
        let status = if self.status == 503 { 403 } else { 401 };
        Self {
            status,
            retry_after_seconds: None,
            ..self
        }
    }

    /// Adds the request ID to the body.
    #[must_use]
    pub fn to_request(self, request_id: &str) -> Self {
        Self {
            request_id: Some(request_id.to_owned()),
            ..self
        }
    }

    fn unauthorized(code: &str, title: &'static str, detail: &str, challenge: String) -> Self {
        let code = code.to_owned();
        let detail = detail.to_owned();
        Self {
            status: 401,
            code,
            title,
            detail,
            challenge: Some(challenge),
            retry_after_seconds: None,
            request_id: None,
        }
    }

    /// Returns the HTTP status: 400, 401, 403, or 503. Proxy responses use only 401 and 403.
    pub fn status(&self) -> u16 {
        self.status
    }

    /// Returns the stable error code, which also appears in the body.
    pub fn code(&self) -> &str {
        &self.code
    }

    /// Returns the headers, including the content type, with lowercase names.
    pub fn headers(&self) -> impl Iterator<Item = (&'static str, String)> {
        let fixed = [
            ("content-type", "application/problem+json".to_owned()),
            ("cache-control", "no-store".to_owned()),
        ];
        let challenge = self
            .challenge
            .clone()
            .map(|challenge| ("www-authenticate", challenge));
        let retry_after = self
            .retry_after_seconds
            .map(|seconds| ("retry-after", seconds.to_string()));
        fixed.into_iter().chain(challenge).chain(retry_after)
    }

    /// Returns the problem document as JSON.
    pub fn body(&self) -> String {
        let Self {
            status,
            code,
            title,
            detail,
            request_id,
            ..
        } = self;
        let r#type = format!("urn:curfew:problem:{code}");
        let request_id = request_id.as_deref();
        let document = ProblemDocument {
            r#type,
            title,
            status: *status,
            detail,
            code,
            request_id,
        };
        serde_json::to_string(&document).expect("strings and a number always serialize")
    }
}

/// Deliberately doesn't reveal to the client why a token is invalid.
fn title_and_detail(reason: &Refused) -> (&'static str, &'static str) {
    match reason {
        Refused::Stale { .. } => (
            "The verifier cannot prove that it is up to date",
            "the token may be valid; try again",
        ),
        Refused::Invalid(_) | Refused::UnknownKey => (
            "The token is not valid",
            "the token is not a JWT of this cluster for this service",
        ),
        Refused::KeyWithdrawn => (
            "The token is not valid",
            "the key that signed the JWT was withdrawn; exchange the session token for a new JWT",
        ),
        Refused::Expired => (
            "The token has expired",
            "exchange the JWT or the session token for a new JWT",
        ),
        Refused::Revoked => (
            "The session was revoked",
            "the session was revoked before it expired",
        ),
        Refused::ByNode(code) if code == Refused::SESSION_CHANGED => (
            "The session has changed",
            "exchange the JWT or the session token for a new JWT",
        ),
        Refused::ByNode(_) => ("The token was rejected", "a node rejected the token"),
    }
}

/// Falls back to `token_invalid` if a node returned a malformed code.
fn sanitized_code(reason: &Refused) -> String {
    let code = reason.code();
    let is_well_formed = (1..=CODE_MAX_BYTES).contains(&code.len())
        && code
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    if is_well_formed {
        code
    } else {
        "token_invalid"
    }
    .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jwt::JwtError;
    use serde_json::Value;

    fn header(response: &Answer, name: &str) -> Option<String> {
        response
            .headers()
            .find(|header| header.0 == name)
            .map(|header| header.1)
    }

    fn rejection_reasons() -> Vec<Refused> {
        let by_node = |code: &str| Refused::ByNode(code.to_owned());
        let invalid = Refused::Invalid(JwtError::Typ);
        vec![
            invalid,
            Refused::UnknownKey,
            Refused::Expired,
            Refused::Revoked,
            Refused::KeyWithdrawn,
            by_node("session_expired"),
            by_node("<b>\r\n"),
        ]
    }

    #[test]
    fn every_response_is_an_uncached_problem_document() {
        let malformed = [
            Malformed::TwoHeaders,
            Malformed::Header,
            Malformed::TwoCookies,
        ]
        .map(Answer::malformed);
        let stale = Answer::refused(&Refused::Stale {
            retry_after_seconds: 0,
        });
        let responses = rejection_reasons()
            .iter()
            .map(Answer::refused)
            .chain(malformed)
            .chain([stale, Answer::missing(), Answer::two_users()])
            .collect::<Vec<_>>();
        for response in responses {
            let body: Value =
                serde_json::from_str(&response.body()).expect("a problem document is JSON");
            assert_eq!(
                (body["status"].as_u64(), body["code"].as_str()),
                (Some(u64::from(response.status())), Some(response.code()))
            );
            assert_eq!(
                body["type"],
                format!("urn:curfew:problem:{}", response.code())
            );
            assert!(
                ["title", "detail"]
                    .iter()
                    .all(|field| body[field].as_str().is_some_and(|text| !text.is_empty())),
                "{body}"
            );
            assert_eq!(
                header(&response, "content-type").as_deref(),
                Some("application/problem+json")
            );
            assert_eq!(
                header(&response, "cache-control").as_deref(),
                Some("no-store")
            );
            assert_eq!(
                header(&response, "www-authenticate").is_some(),
                response.status() != 503,
                "{response:?}"
            );
            assert_eq!(
                header(&response, "retry-after").is_some(),
                response.status() == 503,
                "{response:?}"
            );
        }
    }

    #[test]
    fn session_token_rejection_suggests_exchange() {
        let detail = |reason: &Refused, token| Answer::refused(reason).to_token(token).detail;
        assert!(
            detail(&Refused::Invalid(JwtError::Typ), "cft_x").contains("/v1/sessions/authenticate")
        );
        assert!(
            !detail(&Refused::Invalid(JwtError::Typ), "a.b.c").contains("authenticate")
                && !detail(&Refused::Expired, "cft_x").contains("session token: ")
        );
    }

    #[test]
    fn challenge_includes_error_only_if_token_was_sent() {
        for reason in rejection_reasons() {
            let response = Answer::refused(&reason);
            let challenge = header(&response, "www-authenticate").expect("a challenge");
            assert_eq!(response.status(), 401, "{reason:?}");
            assert_eq!(
                challenge,
                format!(
                    "Bearer realm=\"curfew\", error=\"invalid_token\", error_description=\"{}\"",
                    response.code()
                )
            );
        }
        assert_eq!(
            header(&Answer::missing(), "www-authenticate").as_deref(),
            Some("Bearer realm=\"curfew\"")
        );
        assert_eq!(Answer::malformed(Malformed::TwoHeaders).status(), 400);
        assert_eq!(
            Answer::refused(&Refused::ByNode("<b>\r\n".to_owned())).code(),
            "token_invalid"
        );
    }

    #[test]
    fn stale_verifier_returns_503_with_retry_after() {
        let response = Answer::refused(&Refused::Stale {
            retry_after_seconds: 3,
        });
        assert_eq!(
            (response.status(), response.code()),
            (503, "verifier_stale")
        );
        assert_eq!(header(&response, "retry-after").as_deref(), Some("3"));
        let zero_delay = Answer::refused(&Refused::Stale {
            retry_after_seconds: 0,
        });
        assert_eq!(header(&zero_delay, "retry-after").as_deref(), Some("1"));
    }

    #[test]
    fn proxy_gets_401_or_403() {
        let proxy_response = |response: Answer| {
            (
                response.clone().for_proxy().status(),
                response.for_proxy().code().to_owned(),
            )
        };
        assert_eq!(
            proxy_response(Answer::refused(&Refused::Stale {
                retry_after_seconds: 1
            })),
            (403, "verifier_stale".to_owned())
        );
        assert_eq!(
            proxy_response(Answer::malformed(Malformed::TwoHeaders)),
            (401, "invalid_request".to_owned())
        );
        assert_eq!(
            proxy_response(Answer::missing()),
            (401, "token_missing".to_owned())
        );
        assert!(
            rejection_reasons()
                .iter()
                .all(|reason| Answer::refused(reason).for_proxy().status() == 401)
        );
    }

    #[test]
    fn response_does_not_reveal_why_token_is_invalid() {
        assert_eq!(
            Answer::refused(&Refused::Invalid(JwtError::Typ)),
            Answer::refused(&Refused::UnknownKey)
        );
    }
}
