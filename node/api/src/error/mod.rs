//! The errors of the HTTP API. Only this module knows which status each cause has.
//!
//! The caller gets a problem document (RFC 9457). The log has the details for the operator.

pub(crate) mod problems;

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use actix_web::http::header::{ALLOW, CACHE_CONTROL, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use curfew_core::domain::SecretHash;
use schemars::JsonSchema;
use serde::Serialize;

/// `Retry-After`: seconds after which a request that was certainly not done may be sent again.
const RETRY_AFTER_SECONDS: u64 = 1;

/// The response header with the error code, for proxies that cannot read a body.
pub const CURFEW_ERROR: &str = "curfew-error";

/// The realm of every challenge (RFC 6750, section 3).
const REALM: &str = "Bearer realm=\"curfew\"";

macro_rules! kinds {
    ($( $(#[$meta:meta])* $kind:ident = $status:literal $code:literal $title:literal; )+) => {
        /// Every cause that a caller can branch on; the codes are stable.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Kind { $( $(#[$meta])* $kind ),+ }

        impl Kind {
            /// All kinds, for tests.
            pub const ALL: &'static [Self] = &[$( Self::$kind ),+];

            fn facts(self) -> (u16, &'static str, &'static str) {
                match self { $( Self::$kind => ($status, $code, $title) ),+ }
            }
        }
    };
}

kinds! {
    /// A header or parameter is malformed, or two of them contradict each other.
    InvalidRequest = 400 "invalid_request" "The request is malformed";
    /// The body is not a valid JSON object.
    InvalidJson = 400 "invalid_json" "The body is not a well-formed JSON object";
    /// A member of the body, a parameter or a part of the path has an invalid value.
    InvalidField = 400 "invalid_field" "A value is not allowed";
    /// A member or parameter that this release does not know.
    UnknownField = 400 "unknown_field" "A member or parameter is not known";
    /// The query string contains a credential. Logs and proxies store query strings.
    CredentialInQuery = 400 "credential_in_query" "The query string contains a credential";
    /// A value is above a cap of the policy.
    AbovePolicyCap = 400 "above_policy_cap" "The value is above a cap of the policy";
    /// The position is ahead of the cluster's log.
    PositionAhead = 400 "position_ahead" "The position is ahead of the cluster";
    /// No API key was sent.
    ApiKeyMissing = 401 "api_key_missing" "An API key is required";
    /// The API key is unknown, has expired or was replaced.
    ApiKeyInvalid = 401 "api_key_invalid" "The API key is not valid";
    /// The request that a proxy wants checked has no credential.
    TokenMissing = 401 "token_missing" "A token is required";
    /// The JWT has expired, and this route does not exchange it.
    TokenExpired = 401 "token_expired" "The token has expired";
    /// The credential is malformed, forged or from another cluster.
    TokenInvalid = 401 "token_invalid" "The credential is not valid";
    /// No stored session has this credential.
    SessionNotFound = 401 "session_not_found" "No such session";
    /// The session was revoked, or ended to make room for a newer one.
    SessionRevoked = 401 "session_revoked" "The session was revoked";
    /// The session has reached its idle timeout or its absolute lifetime.
    SessionExpired = 401 "session_expired" "The session has expired";
    /// The session continues, but this JWT is from before a change that applies at once.
    SessionChanged = 401 "session_changed" "The session has changed";
    /// The JWT expired too long ago to be exchanged.
    JwtTooOld = 401 "jwt_too_old_to_refresh" "The JWT expired too long ago to be exchanged";
    /// The user must authenticate again, or with another factor.
    Reauthenticate = 401 "reauthentication_required" "The user must authenticate again";
    /// The session belongs to another application.
    ForeignToken = 400 "unauthorized_client" "The token belongs to another client";
    /// The API key lacks a scope.
    InsufficientScope = 403 "insufficient_scope" "The API key lacks a scope";
    /// No such route on this listener.
    NoRoute = 404 "not_found" "There is no such resource";
    /// No stored session has the id in the path.
    UnknownSession = 404 "session_not_found" "No such session";
    /// No data is stored beside the session, or the session has ended.
    NoData = 404 "data_not_found" "The session has no data";
    /// The subscriber is not connected to this node.
    UnknownSubscriber = 404 "subscriber_not_found" "No such subscriber on this node";
    /// The request names a node that is not a member.
    UnknownMember = 404 "member_not_found" "No such member of the cluster";
    /// No signing key on the keyring has the key id in the path.
    UnknownSigningKey = 404 "key_not_found" "No such signing key";
    /// No API key has the id in the path.
    UnknownApiKey = 404 "api_key_not_found" "No such API key";
    /// No invitation has the id in the path.
    UnknownInvitation = 404 "invitation_not_found" "No such invitation";
    /// No receipt is kept for the position in the path.
    UnknownReceipt = 404 "receipt_not_found" "No such receipt";
    /// The path exists, but does not take this method.
    MethodNotAllowed = 405 "method_not_allowed" "The method is not allowed here";
    /// The body did not arrive in time.
    BodyTimeout = 408 "request_timeout" "The body did not arrive in time";
    /// The user has as many sessions as the policy allows.
    SessionLimit = 409 "session_limit_reached" "The user has as many active sessions as the policy allows";
    /// The application has chosen a token that another active session has.
    TokenTaken = 409 "session_token_taken" "Another session has this token";
    /// The session has ended and can no longer be changed.
    SessionEnded = 409 "session_ended" "The session has ended";
    /// The current state does not allow the request.
    Conflict = 409 "conflict" "The current state does not allow the request";
    /// The next signing key has not been published for its lead time.
    NextKeyTooYoung = 409 "next_key_too_young" "The next signing key is too young to sign";
    /// A member lacks the cluster secret that is to encrypt the signing keys.
    SecretLacking = 409 "cluster_secret_lacking" "A node lacks the cluster secret";
    /// The request was already done under this `Idempotency-Key`, but its response cannot be built
    /// again.
    FirstAnswerGone = 410 "first_answer_gone" "The request was already applied, and its response is no longer available";
    /// `If-Match` names another version.
    VersionMismatch = 412 "version_mismatch" "The version does not match";
    /// The body is too large.
    BodyTooLarge = 413 "body_too_large" "The body is too large";
    /// The route does not take bodies of this content type.
    UnsupportedMediaType = 415 "unsupported_media_type" "The content type of the body is not supported";
    /// The `Idempotency-Key` was used with another body.
    IdempotencyKeyReused = 422 "idempotency_key_reused" "The Idempotency-Key was used for another request";
    /// The cluster cannot remember one more write with an `Idempotency-Key`.
    TooManyIdempotentWrites = 429 "too_many_keyed_writes" "The cluster cannot record more writes with an Idempotency-Key";
    /// The API key has as many streams on this node as it may have.
    TooManyStreams = 429 "too_many_streams" "The API key has too many streams on this node";
    /// A bug of this node.
    Internal = 500 "internal" "The node has an internal error";
    /// Certainly not done: no leader could be reached.
    NoLeader = 503 "no_leader" "The cluster has no leader";
    /// The node belongs to no cluster yet.
    NotFormed = 503 "not_formed" "The node belongs to no cluster yet";
    /// The node's cluster secrets cannot decrypt the signing keys.
    SigningKeysClosed = 503 "signing_keys_closed" "The node cannot decrypt the signing keys";
    /// The node cannot prove that its state is recent enough.
    NodeStale = 503 "node_stale" "The node cannot prove that it is up to date";
    /// Certainly not done: a limit of the node or the cluster is reached.
    Overloaded = 503 "overloaded" "A limit of the node or the cluster is reached";
    /// Certainly not done: the disk is full.
    DiskFull = 503 "disk_full" "The disk is full";
    /// Certainly not done: the node is shutting down.
    Draining = 503 "draining" "The node is shutting down";
    /// The request may or may not have been done.
    OutcomeUnknown = 504 "outcome_unknown" "The outcome is unknown";
}

impl Kind {
    /// The HTTP status.
    #[must_use]
    pub fn status(self) -> u16 {
        self.facts().0
    }

    /// The stable name that callers branch on.
    #[must_use]
    pub fn code(self) -> &'static str {
        self.facts().1
    }

    pub(crate) fn title(self) -> &'static str {
        self.facts().2
    }
}

/// The kind of client that gets an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ErrorRecipient {
    /// An API client. It gets a problem document.
    Caller,
    /// The same, but the request has a user's session token in place of an API key.
    User,
    /// An OAuth client. It gets the errors of RFC 6749, section 5.2.
    OAuth {
        /// Whether it has sent its API key as a bearer token.
        by_bearer: bool,
    },
    /// A proxy that asks about each request of a user. It gets 401 if the user must log in, else
    /// `unavailable`.
    Proxy {
        /// 403, or 503 if the proxy asks for that.
        unavailable: u16,
    },
}

/// An error: its cause, and a sentence for the caller. It contains no secret.
#[derive(Clone, Debug)]
pub struct Problem {
    kind: Kind,
    detail: String,
    /// Whether the error is final: no newer write can remove its cause.
    is_final: bool,
    challenge: Option<String>,
    allow: Option<String>,
    /// The hash of the API key that was refused, for the audit log.
    key: Option<Box<SecretHash>>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Problem")]
pub(crate) struct ProblemDocument<'a> {
    r#type: String,
    title: &'static str,
    status: u16,
    detail: &'a str,
    code: &'static str,
    request_id: &'a str,
}

/// An error of the OAuth routes.
#[derive(Serialize, JsonSchema)]
pub(crate) struct OAuthError<'a> {
    error: &'static str,
    error_description: &'a str,
    code: &'static str,
    request_id: &'a str,
}

impl Problem {
    /// A problem of this kind; `detail` is a sentence for the caller.
    pub fn new(kind: Kind, detail: impl Into<String>) -> Self {
        Self {
            kind,
            detail: detail.into(),
            is_final: false,
            challenge: None,
            allow: None,
            key: None,
        }
    }

    /// An invalid value in the body, the query string or the path. `detail` names it.
    pub(crate) fn field(detail: impl Into<String>) -> Self {
        Self::new(Kind::InvalidField, detail)
    }

    /// The session's factors are too few or too old (RFC 9470); `wanted` are the parameters of the
    /// challenge.
    pub(crate) fn reauthenticate(detail: impl Into<String>, wanted: &str) -> Self {
        let challenge = format!("{REALM}, error=\"insufficient_user_authentication\"{wanted}");
        Self {
            challenge: Some(challenge),
            ..Self::new(Kind::Reauthenticate, detail)
        }
    }

    /// The API key lacks this scope (RFC 6750, section 3.1). The description of a scope without a
    /// known name has spaces, and is left out of the challenge.
    pub(crate) fn scope(scope: &str) -> Self {
        let named = if scope.contains(' ') {
            String::new()
        } else {
            format!(", scope=\"{scope}\"")
        };
        let challenge = format!("{REALM}, error=\"insufficient_scope\"{named}");
        Self {
            challenge: Some(challenge),
            ..Self::new(
                Kind::InsufficientScope,
                format!("the API key lacks the scope {scope}"),
            )
        }
    }

    /// Adds a sentence for a write with an `Idempotency-Key`: only this attempt was certainly not
    /// done, and an earlier one may have succeeded.
    #[must_use]
    pub(crate) fn of_one_attempt(mut self) -> Self {
        if self.kind.status() == 503 {
            self.detail
                .push_str(". This is only about this attempt: an earlier one with the same Idempotency-Key may have been applied, or may still be");
        }
        self
    }

    /// Marks the error as final: no newer write can remove its cause.
    #[must_use]
    pub(crate) fn for_good(self) -> Self {
        Self {
            is_final: true,
            ..self
        }
    }

    /// Whether a write that this node has not applied yet may remove the cause. Such an error is
    /// sent only after the node has caught up.
    pub(crate) fn may_be_outdated(&self) -> bool {
        let lifted = [
            Kind::AbovePolicyCap,
            Kind::SessionNotFound,
            Kind::SessionExpired,
            Kind::JwtTooOld,
            Kind::Reauthenticate,
            Kind::UnknownSession,
            Kind::NoData,
            Kind::SessionEnded,
            Kind::VersionMismatch,
            Kind::UnknownApiKey,
            Kind::UnknownReceipt,
        ];
        !self.is_final && lifted.contains(&self.kind)
    }

    /// The path does not take this method. `allow` lists those that it takes.
    pub fn method(allow: String) -> Self {
        let detail = format!("this path accepts only {allow}");
        Self {
            allow: Some(allow),
            ..Self::new(Kind::MethodNotAllowed, detail)
        }
    }

    /// Names the API key that the error is about. The response does not show it.
    pub(crate) fn of_key(self, hash: Option<SecretHash>) -> Self {
        Self {
            key: hash.map(Box::new).or(self.key),
            ..self
        }
    }

    /// The hash of the API key that was refused, if one was.
    pub(crate) fn key(&self) -> Option<SecretHash> {
        self.key.as_deref().copied()
    }

    /// The cause.
    #[must_use]
    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    /// The sentence for the caller.
    #[must_use]
    pub(crate) fn detail(&self) -> &str {
        &self.detail
    }

    /// The HTTP response for an API client.
    #[must_use]
    pub fn response(&self, request_id: &str) -> HttpResponse {
        self.response_for(ErrorRecipient::Caller, request_id)
    }

    /// The HTTP response for this kind of client.
    pub(crate) fn response_for(&self, reader: ErrorRecipient, request_id: &str) -> HttpResponse {
        let status = match reader {
            ErrorRecipient::Proxy { .. } if self.is_of_user() => 401,
            ErrorRecipient::Proxy { unavailable } => unavailable,
            ErrorRecipient::Caller | ErrorRecipient::User | ErrorRecipient::OAuth { .. } => {
                self.kind.status()
            }
        };
        let is_oauth = matches!(reader, ErrorRecipient::OAuth { .. });
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut answer = HttpResponse::build(status);
        answer.content_type(if is_oauth {
            "application/json"
        } else {
            "application/problem+json"
        });
        answer.insert_header((CACHE_CONTROL, "no-store"));
        if matches!(status.as_u16(), 503 | 429) {
            answer.insert_header((RETRY_AFTER, RETRY_AFTER_SECONDS));
        }
        if let Some(challenge) = self.challenge(reader) {
            answer.insert_header((WWW_AUTHENTICATE, challenge));
        }
        if matches!(reader, ErrorRecipient::Proxy { .. }) {
            answer.insert_header((CURFEW_ERROR, self.kind.code()));
        }
        if let Some(allow) = self
            .allow
            .as_deref()
            .and_then(|allow| HeaderValue::from_str(allow).ok())
        {
            answer.insert_header((ALLOW, allow));
        }
        if matches!(self.kind, Kind::BodyTooLarge | Kind::BodyTimeout) {
            // The rest of the body is not read, so the connection cannot be used again.
            answer.force_close();
        }
        let body = if is_oauth {
            self.oauth_error(request_id)
        } else {
            self.document(status.as_u16(), request_id)
        };
        answer.body(body)
    }

    /// The value of `WWW-Authenticate`, which a 401 must have. `Bearer` refers to the credential in
    /// `Authorization`: to the user's if a proxy or the user's session asks, else to the API key. An
    /// OAuth client gets the scheme that it has used (RFC 6749, section 5.2).
    fn challenge(&self, reader: ErrorRecipient) -> Option<HeaderValue> {
        let is_proxy = matches!(reader, ErrorRecipient::Proxy { .. });
        let invalid = |scheme: &str| {
            format!(
                "{scheme} realm=\"curfew\", error=\"invalid_token\", error_description=\"{}\"",
                self.kind.code()
            )
        };
        let text = match (&self.challenge, self.kind) {
            (Some(challenge), _) => challenge.clone(),
            (None, Kind::InvalidRequest) if is_proxy => {
                format!("{REALM}, error=\"invalid_request\"")
            }
            (None, kind) if kind.status() != 401 => return None,
            (None, Kind::ApiKeyMissing | Kind::ApiKeyInvalid) if is_proxy => return None,
            (None, Kind::ApiKeyMissing | Kind::ApiKeyInvalid)
                if reader == (ErrorRecipient::OAuth { by_bearer: false }) =>
            {
                "Basic realm=\"curfew\"".to_owned()
            }
            (None, Kind::ApiKeyMissing | Kind::TokenMissing) => REALM.to_owned(),
            (None, Kind::ApiKeyInvalid) => invalid("Bearer"),
            (None, _) if is_proxy || reader == ErrorRecipient::User => invalid("Bearer"),
            (None, _) => invalid("Session"),
        };
        HeaderValue::from_str(&text).ok()
    }

    /// Whether the user must log in. A login does not help if the proxy or the node is at fault.
    fn is_of_user(&self) -> bool {
        let is_of_proxy = matches!(self.kind, Kind::ApiKeyMissing | Kind::ApiKeyInvalid);
        self.kind == Kind::InvalidRequest || (self.kind.status() == 401 && !is_of_proxy)
    }

    fn oauth_error(&self, request_id: &str) -> String {
        let error = match (self.kind, self.kind.status()) {
            (Kind::ApiKeyMissing | Kind::ApiKeyInvalid, _) => "invalid_client",
            (Kind::ForeignToken, _) => "unauthorized_client",
            (Kind::InsufficientScope, _) => "insufficient_scope",
            (_, 503 | 429) => "temporarily_unavailable",
            (_, 500..) => "server_error",
            _ => "invalid_request",
        };
        let error = OAuthError {
            error,
            error_description: &self.detail,
            code: self.kind.code(),
            request_id,
        };
        serde_json::to_string(&error).expect("texts always serialise")
    }

    /// The problem document.
    pub(crate) fn document(&self, status: u16, request_id: &str) -> String {
        let code = self.kind.code();
        let document = ProblemDocument {
            r#type: format!("urn:curfew:problem:{code}"),
            title: self.kind.title(),
            status,
            detail: &self.detail,
            code,
            request_id,
        };
        serde_json::to_string(&document).expect("texts and numbers always serialise")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::body::to_bytes;

    async fn read(problem: &Problem) -> (HttpResponse<()>, serde_json::Value) {
        let (head, body) = problem.response("req-1").into_parts();
        let bytes = to_bytes(body).await.expect("the body is in memory");
        (
            head,
            serde_json::from_slice(&bytes).expect("a problem document is JSON"),
        )
    }

    fn sent<'a>(head: &'a HttpResponse<()>, name: &str) -> &'a str {
        head.headers()
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or("")
    }

    #[actix_web::test]
    async fn every_kind_becomes_a_problem_document() {
        for kind in Kind::ALL {
            let (head, body) = read(&Problem::new(*kind, "a sentence")).await;
            assert_eq!(
                sent(&head, "content-type"),
                "application/problem+json",
                "{kind:?}"
            );
            assert_eq!(sent(&head, "cache-control"), "no-store", "{kind:?}");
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
            let (head, _) = read(&Problem::new(*kind, "a sentence")).await;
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
            sent(
                &read(&Problem::new(kind, "a sentence")).await.0,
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
            "the API key is good"
        );
        let (head, _) = read(&Problem::scope("sessions:write")).await;
        assert_eq!(
            sent(&head, "www-authenticate"),
            "Bearer realm=\"curfew\", error=\"insufficient_scope\", scope=\"sessions:write\""
        );
        let (head, _) = read(&Problem::scope("of a newer release")).await;
        assert_eq!(
            sent(&head, "www-authenticate"),
            "Bearer realm=\"curfew\", error=\"insufficient_scope\""
        );
        let (head, _) = read(&Problem::method("GET, POST".to_owned())).await;
        assert_eq!(sent(&head, "allow"), "GET, POST");
    }

    #[actix_web::test]
    async fn proxies_and_oauth_clients_get_own_errors() {
        for kind in Kind::ALL {
            let said = |unavailable| {
                Problem::new(*kind, "a sentence")
                    .response_for(ErrorRecipient::Proxy { unavailable }, "req-1")
                    .status()
                    .as_u16()
            };
            let status = said(403);
            assert_eq!(said(503), if status == 401 { 401 } else { 503 }, "{kind:?}");
            let logs_in = kind.code().starts_with("session_") || kind.code().starts_with("token_");
            assert_eq!(
                status == 401,
                (logs_in && kind.status() == 401)
                    || matches!(
                        kind,
                        Kind::InvalidRequest | Kind::JwtTooOld | Kind::Reauthenticate
                    )
            );
            assert!([401, 403].contains(&status), "{kind:?}");
        }
        let response = Problem::new(Kind::ApiKeyInvalid, "a sentence")
            .response_for(ErrorRecipient::OAuth { by_bearer: false }, "req-1");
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

    #[test]
    fn keyed_refusal_covers_only_this_attempt() {
        let keyed = |kind| Problem::new(kind, "nothing was done").of_one_attempt();
        assert!(
            keyed(Kind::NoLeader)
                .detail()
                .starts_with("nothing was done. This is only about this attempt: an earlier one")
        );
        assert_eq!(keyed(Kind::Conflict).detail(), "nothing was done");
    }

    #[test]
    fn a_code_has_one_meaning() {
        for (at, kind) in Kind::ALL.iter().enumerate() {
            for other in &Kind::ALL[at + 1..] {
                // `session_not_found` has two meanings: 401 for an unknown credential, 404 for an
                // unknown session in the path.
                let told_apart = kind.code() != other.code() || kind.code() == "session_not_found";
                assert!(told_apart, "{kind:?} and {other:?} share a code");
            }
            assert!(
                kind.code()
                    .bytes()
                    .all(|b| b.is_ascii_lowercase() || b == b'_'),
                "{kind:?}"
            );
        }
    }
}
