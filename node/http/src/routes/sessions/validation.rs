//! Validates the contents and size of a session. Errors identify the field and the limit.

use super::data_encoding::{self, DataChanges};
use super::impersonation::ActorRequest;
use curfew_crypto::tokens::RefreshToken;
use curfew_model::domain::{Acr, Factor, Policy, TAGS_MAX, Timestamp, TokenHash, check_user_id};
use curfew_service::credential::SessionCredential;
use curfew_service::custom_token::{
    CUSTOM_TOKEN_CHARS_MAX, CUSTOM_TOKEN_CHARS_MIN, hash_custom_token,
};
use curfew_service::error::{Kind, Problem};
use curfew_service::json::{self, JsonObject};
use curfew_service::sessions::browser::BrowserId;
use curfew_service::sessions::fields::{
    FactorRequest, validate_attributes, validate_claims, validate_factors, validate_lifetime,
    validate_tags,
};
use curfew_service::sessions::selector::not_null;
use curfew_service::sessions::start::NewSession;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Maximum number of audiences per session.
const AUDIENCE_MAX: usize = 16;
const AUDIENCE_ENTRY_MAX_BYTES: usize = 255;

/// Validates a session creation request, reporting the first invalid field.
pub(crate) fn validate_create_request(
    mut request: StartRequest,
    policy: &Policy,
    now: Timestamp,
) -> Result<NewSession, Problem> {
    validate_replacement(&request)?;
    validate_provisional(&request)?;
    if request.cap_lifetimes == Some(true) {
        cap_lifetime(&mut request.ttl_seconds, Some(policy.session_ttl_max_ms));
        cap_lifetime(
            &mut request.idle_timeout_seconds,
            policy.idle_timeout_max_ms,
        );
    }
    if let Some(Err(error)) = request.user_id.as_deref().map(check_user_id) {
        return Err(Problem::new(Kind::UserIdInvalid, error.to_string()));
    }
    let factors = validate_factors(request.factors.unwrap_or_default(), now)?;
    if let Some(actor) = &request.actor {
        actor.validate(request.user_id.is_some(), !factors.is_empty())?;
    }
    if request.user_id.is_none() {
        validate_anonymous(&factors, request.visitor_token.is_some())?;
    }
    if request.id_token.is_some() && request.user_id.is_none() {
        return Err(Problem::invalid_field(
            "id_token is for a login; send it with user_id",
        ));
    }
    let rotation = request.rotation == Some(true);
    if rotation
        && (request.user_id.is_none() || request.session_token.is_some() || request.actor.is_some())
    {
        return Err(Problem::invalid_field(
            "rotation applies only to a login; send it with user_id and without session_token or actor",
        ));
    }
    let is_limited = request.user_id.is_some() && request.actor.is_none();
    if request
        .sessions_per_user_max
        .is_some_and(|max| max == 0 || !is_limited)
    {
        return Err(Problem::invalid_field(
            "sessions_per_user_max must be at least 1, and applies only to a login; send it with user_id and without actor",
        ));
    }
    let tags = validate_tags(request.tags.unwrap_or_default())?;
    if request.user_id.is_none() && (!tags.is_empty() || request.max_age_seconds.is_some()) {
        return Err(Problem::invalid_field(
            "tags and max_age_seconds apply only to a login; send them with user_id",
        ));
    }
    if let Some(tag) = &request.sessions_per_user_tag
        && !tags.contains(tag)
    {
        return Err(Problem::invalid_field(
            "sessions_per_user_tag must be one of the login's tags",
        ));
    }
    let session = NewSession {
        sessions_per_user_tag: request.sessions_per_user_tag,
        tags,
        max_age_ms: validate_lifetime("max_age_seconds", request.max_age_seconds, None)?,
        request: None,
        sessions_per_user_max: request.sessions_per_user_max,
        browser: BrowserId::parse(request.browser_id.as_deref())?,
        inherit_data: request.inherit_data == Some(true),
        rotation,
        id_token: request.id_token,
        user_id: request.user_id,
        is_provisional: request.provisional == Some(true),
        custom_token: request
            .session_token
            .map(|text| parse_custom_token(&text))
            .transpose()?,
        anonymous_token: request
            .visitor_token
            .map(|text| parse_token_field("visitor_token", "the anonymous session", &text))
            .transpose()?,
        replaced_token: request
            .replaces_token
            .map(|text| match RefreshToken::session_hash(&text) {
                Some(hash) => Ok(hash),
                None => parse_token_field("replaces_token", "the earlier session", &text),
            })
            .transpose()?,
        data: request
            .data
            .map(|text| data_encoding::decode("data", &text, policy))
            .transpose()?,
        data_changes: request.data_changes.map(Into::into),
        ttl_ms: validate_lifetime(
            "ttl_seconds",
            request.ttl_seconds,
            Some(policy.session_ttl_max_ms),
        )?,
        idle_timeout_ms: validate_lifetime(
            "idle_timeout_seconds",
            request.idle_timeout_seconds,
            policy.idle_timeout_max_ms,
        )?,
        attributes: validate_attributes(&request.attributes.unwrap_or_default())?,
        claims: validate_claims(&request.claims.unwrap_or_default())?,
        factors,
        audience: request.audience.map(validate_audience).transpose()?,
    };
    request.rounding_error.map_or(Ok(session), Err)
}

fn validate_provisional(request: &StartRequest) -> Result<(), Problem> {
    let needs_authentication = request.factors.iter().any(|factors| !factors.is_empty())
        || request.claims.iter().any(|claims| !claims.is_empty())
        || request.rotation == Some(true)
        || request.actor.is_some();
    if request.provisional == Some(true) && (request.user_id.is_none() || needs_authentication) {
        return Err(Problem::invalid_field(
            "send provisional with user_id, and without factors, claims, rotation, or actor",
        ));
    }
    Ok(())
}

fn validate_replacement(request: &StartRequest) -> Result<(), Problem> {
    let inherits_data = request.inherit_data == Some(true);
    let message = match request.replaces_token {
        _ if request.browser_id.is_some() && (request.user_id.is_none() || inherits_data) => {
            "browser_id applies only to a login; send it with user_id and without inherit_data"
        }
        None if inherits_data => "inherit_data requires replaces_token",
        Some(_) if request.user_id.is_none() || request.actor.is_some() => {
            "replaces_token applies only to a login; send it with user_id and without actor"
        }
        Some(_)
            if request.visitor_token.is_some()
                && !inherits_data
                && request.browser_id.is_none() =>
        {
            "replaces_token and visitor_token can be combined only with inherit_data or browser_id"
        }
        _ => return Ok(()),
    };
    Err(Problem::invalid_field(message))
}

/// The session to create.
// `Object` is generic so that a client can pass raw JSON without rounding large numbers.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StartRequest<Object = Map<String, Value>> {
    /// The user ID, up to 255 bytes. If omitted, the session is anonymous, which is useful for
    /// keeping a shopping cart until the visitor logs in.
    ///
    /// An anonymous session has no JWT. Its TTL is capped at the policy's `visitor_ttl_seconds`,
    /// even if you request more. `authenticate` accepts anonymous sessions, but `forward-auth` and
    /// `introspect` do not.
    #[schemars(length(min = 1, max = 255))]
    pub user_id: Option<String>,
    /// If `true`, the session is revoked with the user's other sessions, but doesn't authenticate
    /// the user. Use it if a second factor may still be missing. The session has no JWT,
    /// `authenticate` returns its user only as `provisional_user_id`, and `forward-auth` and
    /// `introspect` reject it. To complete the login, replace it with `replaces_token`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provisional: Option<bool>,
    /// A custom session token, such as your web framework's session ID. It must be randomly
    /// generated and consist of 20 to 256 visible ASCII characters. By default, Curfew generates
    /// the token.
    ///
    /// A custom token works wherever a session token is accepted. It must not begin with `cft_`,
    /// `cfk_`, or `ses_`. If another active session uses the same token, the node returns 409
    /// `session_token_taken`. You can reuse the token after that session ends.
    #[schemars(length(min = CUSTOM_TOKEN_CHARS_MIN, max = CUSTOM_TOKEN_CHARS_MAX))]
    pub session_token: Option<String>,
    /// The token of the anonymous session that the user had before logging in. That session ends in
    /// the same write, and the new session inherits its data unless you send `data`. If the
    /// anonymous session has already ended, the new session starts without its data.
    pub visitor_token: Option<String>,
    /// The session token or refresh token from the browser's previous login. That session is revoked
    /// in the same write and does not count toward the session limit. If the node rejects the request, that
    /// session remains active. An unknown or ended session is not an error.
    ///
    /// This field requires the additional scope `sessions:revoke`, and a logout is recorded in the
    /// audit log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces_token: Option<String>,
    /// If `true`, the new session inherits the latest data of the session in `replaces_token`, so
    /// that no concurrent write is lost. That session must be an active login of the same user and
    /// application, and the token must not predate a step-up. You can also send `visitor_token`,
    /// whose session takes precedence. If neither session qualifies, `data` applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherit_data: Option<bool>,
    /// The browser's random ID. The login replaces the browser's other sessions in the same write,
    /// and inherits their data unless you send `data`. Replacing a login requires `sessions:revoke`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = CUSTOM_TOKEN_CHARS_MIN, max = CUSTOM_TOKEN_CHARS_MAX))]
    pub browser_id: Option<String>,
    /// The ID token from the login at your identity provider, which your application must have
    /// verified. A logout at the provider then revokes the session. The node does not store the
    /// token.
    ///
    /// The node returns 400 if `iss` and `aud` do not match any of your application's providers or
    /// if the token is more than an hour old. It returns 409 `logged_out_at_provider` if the logout
    /// has already arrived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id_token: Option<String>,
    /// If `true`, the response contains `refresh_token` instead of `session_token`, and Curfew revokes
    /// the session if a retired refresh token is reused. Requires `user_id`, and cannot be combined
    /// with `session_token` or `actor`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<bool>,
    /// The session's lifetime. The policy sets the default and the maximum.
    #[schemars(range(min = 1))]
    pub ttl_seconds: Option<u64>,
    /// The idle timeout. The policy sets the default and the maximum.
    #[schemars(range(min = 1))]
    pub idle_timeout_seconds: Option<u64>,
    /// Lowers the policy's maximum age for this login. The session ends this long after its newest
    /// factor, or after it was created if it has none, even if you extend it.
    #[schemars(range(min = 1))]
    pub max_age_seconds: Option<u64>,
    /// Names by which you can list, revoke, or change sessions together, such as `org:acme`. Each has
    /// up to 128 bytes. JWTs contain only a digest of the tags, in `curfew_tags`.
    #[schemars(length(max = TAGS_MAX))]
    pub tags: Option<Vec<String>>,
    /// If `true`, `ttl_seconds` and `idle_timeout_seconds` are lowered to the policy's maximums
    /// instead of being rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cap_lifetimes: Option<bool>,
    /// Limits the user's concurrent sessions, including this one. It applies only to this login and
    /// can only lower the policy's limit. The oldest sessions are evicted, unless the policy's
    /// `sessions_per_user_mode` is `refuse`. Only the sessions that the API key could revoke are
    /// counted, and an eviction without `sessions:revoke` fails with 403.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub sessions_per_user_max: Option<u64>,
    /// One of `tags`. `sessions_per_user_max` then counts and evicts only this application's sessions
    /// that have this tag, such as those in one organization.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    pub sessions_per_user_tag: Option<String>,
    /// Data that your application stores with the session, up to 4,096 bytes. Attributes are not
    /// included in JWTs.
    pub attributes: Option<Object>,
    /// Custom claims to include in every JWT, up to 4,096 bytes. The node rejects reserved claim
    /// names.
    pub claims: Option<Object>,
    /// The factors that your application has verified, at most 16.
    pub factors: Option<Vec<FactorRequest>>,
    /// The services that the JWTs are intended for. Defaults to the cluster's audience. The
    /// sessions of a registered application always have exactly that application's audience.
    #[schemars(length(min = 1, max = AUDIENCE_MAX))]
    pub audience: Option<Vec<String>>,
    /// Base64-encoded data to store with the session. Its size is limited by the policy's
    /// `session_data_max_bytes`.
    #[schemars(extend("contentEncoding" = "base64"))]
    pub data: Option<String>,
    /// Changes keys of the data that the session starts with, including inherited data. No node ever
    /// serves the login without these changes, so use them for a value that restricts it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_changes: Option<DataChanges>,
    /// A staff member who impersonates the user in order to see what the user sees. Your
    /// application decides who is allowed to do this. Every response for the session includes
    /// `actor`. The session's JWTs contain the staff member's user ID as `act.sub` (RFC 8693), so
    /// your services can reject actions that only the user should perform.
    ///
    /// The session lasts at most one hour. It also ends when the staff member's own session ends
    /// for any reason: revocation, a newer login, expiration, or the idle timeout.
    ///
    /// The session does not count toward the per-user limit. It has no factors, so it cannot reach
    /// `aal2`. It cannot list or log out the user's devices, but it appears in the user's device
    /// list. The audit log records its creation and the reason. A cluster allows at most 1,000
    /// impersonation sessions at a time.
    pub actor: Option<ActorRequest>,
    /// The error for an integer that was rounded. It is reported after all other errors.
    #[serde(skip)]
    pub rounding_error: Option<Problem>,
}

impl StartRequest {
    pub(crate) fn parse(mut body: JsonObject) -> Result<Self, Problem> {
        let rounding_error = body.take_rounding_error();
        Ok(Self {
            rounding_error,
            ..body.deserialize()?
        })
    }

    pub(super) fn custom_token(&self) -> Option<&str> {
        self.session_token.as_deref()
    }

    /// Returns the impersonator and the ID of the impersonated user.
    pub(super) fn actor(&self) -> Option<(&ActorRequest, &str)> {
        self.actor.as_ref().zip(self.user_id.as_deref())
    }
}

fn parse_custom_token(text: &str) -> Result<TokenHash, Problem> {
    hash_custom_token(text)
        .map_err(|error| Problem::invalid_field(format!("session_token {error}")))
}

fn parse_token_field(field: &str, description: &str, text: &str) -> Result<TokenHash, Problem> {
    match SessionCredential::parse_token(text) {
        Ok(SessionCredential::Token(token)) => Ok(token),
        _ => Err(Problem::invalid_field(format!(
            "{field} must be the session token of {description}"
        ))),
    }
}

/// Rejects fields that require a user.
fn validate_anonymous(factors: &[Factor], has_anonymous_token: bool) -> Result<(), Problem> {
    if has_anonymous_token {
        Err(Problem::invalid_field(
            "visitor_token applies only to a login; send user_id too, or omit visitor_token",
        ))
    } else if factors.is_empty() {
        Ok(())
    } else {
        Err(Problem::invalid_field(
            "factors require a user; send user_id too, or omit factors",
        ))
    }
}

/// An assurance level.
#[derive(Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AcrName {
    Aal1,
    Aal2,
    Aal3,
}

impl From<AcrName> for Acr {
    fn from(name: AcrName) -> Self {
        match name {
            AcrName::Aal1 => Self::Aal1,
            AcrName::Aal2 => Self::Aal2,
            AcrName::Aal3 => Self::Aal3,
        }
    }
}

pub(crate) fn validate_user_id(text: String) -> Result<String, Problem> {
    check_user_id(&text).map_err(|error| Problem::invalid_field(error.to_string()))?;
    Ok(text)
}

pub(super) fn cap_lifetime(seconds: &mut Option<u64>, cap_ms: Option<u64>) {
    if let (Some(seconds), Some(cap_ms)) = (seconds, cap_ms) {
        *seconds = (*seconds).min(cap_ms / 1000);
    }
}

fn validate_audience(entries: Vec<String>) -> Result<Vec<String>, Problem> {
    json::check_count("audience", entries.len(), AUDIENCE_MAX)?;
    if entries.is_empty() {
        return Err(Problem::invalid_field(
            "audience must have at least one entry; leave it out to use the default",
        ));
    }
    for (i, entry) in entries.iter().enumerate() {
        if !(1..=AUDIENCE_ENTRY_MAX_BYTES).contains(&entry.len())
            || entry.chars().any(char::is_control)
        {
            return Err(Problem::invalid_field(format!(
                "audience[{i}] must be 1 to {AUDIENCE_ENTRY_MAX_BYTES} bytes without control characters"
            )));
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_crypto::tokens;
    use curfew_model::domain::Blob;
    use curfew_model::domain::Preset;
    use curfew_service::sessions::fields::*;
    use proptest::prelude::*;
    use serde_json::json;

    const NOW: Timestamp = Timestamp(1_767_261_600_000);

    fn parse_with_policy(policy: &Policy, body: &Value) -> Result<NewSession, Problem> {
        validate_create_request(
            StartRequest::parse(json::parse_object(body.to_string().as_bytes())?)?,
            policy,
            NOW,
        )
    }

    fn parse(body: &Value) -> Result<NewSession, Problem> {
        parse_with_policy(&Policy::default(), body)
    }

    fn parse_err(body: &Value) -> (Kind, String) {
        let problem = parse(body)
            .map(drop)
            .expect_err(&format!("{body} was accepted"));
        (problem.kind(), problem.detail().to_owned())
    }

    #[test]
    fn all_fields_are_optional() {
        let policy = Policy::from_preset(Preset::Aal2);
        let session =
            parse_with_policy(&policy, &json!({"user_id": "user-123"})).expect("minimal request");
        assert_eq!((session.ttl_ms, session.idle_timeout_ms), (None, None));
        assert_eq!(
            (
                session.attributes.as_str(),
                session.claims.as_str(),
                session.audience
            ),
            ("{}", "{}", None)
        );
        let anonymous = parse(&json!({})).expect("empty request");
        assert_eq!((anonymous.user_id, anonymous.custom_token), (None, None));
    }

    #[test]
    fn rejects_login_fields_without_user_and_malformed_values() {
        let token = "k7Qm2xZp9LwR4tYv8BnC";
        for (body, expected) in [
            (json!({"factors": [{"method": "pwd"}]}), "factors"),
            (json!({"visitor_token": token}), "user_id"),
            (json!({"replaces_token": token}), "user_id"),
            (
                json!({"user_id": "u", "inherit_data": true}),
                "replaces_token",
            ),
            (
                json!({"user_id": "u", "replaces_token": "short"}),
                "replaces_token",
            ),
            (
                json!({"user_id": "u", "visitor_token": "short"}),
                "visitor_token",
            ),
            (json!({"session_token": "short"}), "20 to 256"),
            (json!({"data": "?"}), "Base64"),
        ] {
            let (kind, detail) = parse_err(&body);
            assert!(
                kind == Kind::InvalidField && detail.contains(expected),
                "{body}: {detail}"
            );
        }
    }

    #[test]
    fn data_is_bounded_by_the_policy() {
        let policy = Policy {
            session_data_max_bytes: 4,
            ..Policy::default()
        };
        let data = |text: &str| {
            parse_with_policy(&policy, &json!({ "data": text })).map(|session| session.data)
        };
        assert_eq!(data("AAECAw").unwrap(), data("AAECAw==").unwrap());
        assert_eq!(data("").unwrap(), Some(Blob::default()));
        let problem = data("AAECAwQ=").unwrap_err();
        assert!(problem.detail().contains("session_data_max_bytes"));
    }

    #[test]
    fn fully_populated_request_is_accepted() {
        let session = parse(
            &json!({"user_id": "u", "ttl_seconds": 60, "idle_timeout_seconds": 30, "attributes": {"b": 1, "a": "x"},
            "factors": [{"method": "pwd", "at": "2026-01-01T10:00:05.000Z"}], "claims": {"role": "admin"}, "audience": ["billing"]}),
        );
        let session = session.expect("valid request");
        assert_eq!(
            (
                session.ttl_ms,
                session.idle_timeout_ms,
                session.attributes.as_str()
            ),
            (Some(60_000), Some(30_000), r#"{"a":"x","b":1}"#)
        );
        assert_eq!(
            session.factors,
            [Factor {
                method: "pwd".to_owned(),
                at: NOW
            }],
            "a future timestamp is clamped to now"
        );
        assert_eq!(
            (session.claims.as_str(), session.audience),
            (r#"{"role":"admin"}"#, Some(vec!["billing".to_owned()]))
        );
        let session = parse(&json!({"user_id": "u", "factors": [{"method": "otp"}]}))
            .expect("the timestamp is optional");
        assert_eq!(
            session.factors,
            [Factor {
                method: "otp".to_owned(),
                at: NOW
            }]
        );
    }

    #[test]
    fn limits_are_enforced_at_exact_boundaries() {
        // Each case is (value at the limit, value over the limit, expected error text).
        let body_with = |field: &str, value: Value| json!({"user_id": "u", field: value});
        let factor = |method: &str, at: &str| json!([{"method": method, "at": at}]);
        let past = "2026-01-01T00:00:00.000Z";
        let factors = |count: usize| Value::from(vec![json!({"method": "pwd", "at": past}); count]);
        let nested = |depth: usize| (1..depth).fold(json!({}), |inner, _| json!({"a": inner}));
        let cases = [
            (
                json!({"user_id": "u".repeat(255)}),
                json!({"user_id": "u".repeat(256)}),
                "255",
            ),
            (
                body_with("attributes", json!({"a": "x".repeat(4088)})),
                body_with("attributes", json!({"a": "x".repeat(4089)})),
                "4096",
            ),
            (
                body_with("claims", json!({"a": "x".repeat(4088)})),
                body_with("claims", json!({"a": "x".repeat(4089)})),
                "4096",
            ),
            (
                body_with("attributes", nested(16)),
                body_with("attributes", nested(17)),
                "16",
            ),
            (
                body_with("claims", nested(16)),
                body_with("claims", nested(17)),
                "16",
            ),
            (
                body_with("factors", factors(16)),
                body_with("factors", factors(17)),
                "16",
            ),
            (
                body_with("factors", factor(&"m".repeat(64), past)),
                body_with("factors", factor(&"m".repeat(65), past)),
                "64",
            ),
            (
                body_with("factors", factor("pwd", "2026-01-01T10:01:00.000Z")),
                body_with("factors", factor("pwd", "2026-01-01T10:01:00.001Z")),
                "future",
            ),
            (
                body_with("audience", json!(vec!["a"; 16])),
                body_with("audience", json!(vec!["a"; 17])),
                "16",
            ),
            (
                body_with("audience", json!(["a".repeat(255)])),
                body_with("audience", json!(["a".repeat(256)])),
                "255",
            ),
            (
                body_with("ttl_seconds", json!(2_592_000)),
                body_with("ttl_seconds", json!(2_592_001)),
                "2592000",
            ),
        ];
        for (at_limit, over_limit, expected) in cases {
            assert!(parse(&at_limit).is_ok(), "{at_limit} was rejected");
            let (_, detail) = parse_err(&over_limit);
            assert!(
                detail.contains(expected),
                "{detail:?} does not contain {expected}"
            );
        }
    }

    #[test]
    fn excessive_lifetime_returns_policy_cap_error() {
        let policy = Policy::from_preset(Preset::Aal3);
        let parse_field = |field: &str, value: u64| {
            parse_with_policy(&policy, &json!({"user_id": "u", field: value}))
                .map_err(|problem| (problem.kind(), problem.detail().to_owned()))
        };
        let (kind, detail) = parse_field("ttl_seconds", 43_201)
            .map(drop)
            .expect_err("over the cap");
        assert!(
            kind == Kind::AbovePolicyCap
                && detail.contains("ttl_seconds")
                && detail.contains("43200")
        );
        assert_eq!(
            parse_field("idle_timeout_seconds", 901)
                .map(drop)
                .expect_err("over the cap")
                .0,
            Kind::AbovePolicyCap
        );
        assert!(parse_field("idle_timeout_seconds", 900).is_ok());
        let body = json!({"ttl_seconds": 60, "idle_timeout_seconds": 901, "cap_lifetimes": true});
        let capped = parse_with_policy(&policy, &body).expect("the lifetimes are capped");
        assert_eq!(
            (capped.ttl_ms, capped.idle_timeout_ms),
            (Some(60_000), Some(900_000))
        );
        assert_eq!(
            parse_field("ttl_seconds", u64::MAX)
                .map(drop)
                .expect_err("over the cap")
                .0,
            Kind::AbovePolicyCap
        );
        assert_eq!(
            parse_field("ttl_seconds", 0)
                .map(drop)
                .expect_err("zero TTL")
                .0,
            Kind::InvalidField
        );
    }

    #[test]
    fn error_mentions_invalid_field() {
        let past = "2026-01-01T00:00:00.000Z";
        for (body, expected) in [
            (json!({"user_id": 7}), "user_id"),
            (json!({"provisional": true}), "user_id"),
            (
                json!({"user_id": "u", "provisional": true, "rotation": true}),
                "rotation",
            ),
            (
                json!({"user_id": "u", "provisional": true, "factors": [{"method": "pwd"}]}),
                "factors",
            ),
            (json!({"user_id": "u", "ttl_seconds": "1"}), "ttl_seconds"),
            (json!({"user_id": "u", "ttl_seconds": -1}), "ttl_seconds"),
            (json!({"user_id": "u", "ttl_seconds": 1.5}), "ttl_seconds"),
            (json!({"user_id": "u", "attributes": []}), "attributes"),
            (
                json!({"user_id": "u", "factors": [{"method": "pwd", "at": past}, {"at": past}]}),
                "factors[1].method",
            ),
            (
                json!({"user_id": "u", "factors": [{"method": "p w", "at": past}]}),
                "factors[0].method",
            ),
            (
                json!({"user_id": "u", "factors": [{"method": "pwd", "at": 7}]}),
                "factors[0].at",
            ),
            (json!({"user_id": "u", "factors": [7]}), "factors[0]"),
            (
                json!({"user_id": "u", "claims": {"iss": "me"}}),
                "claims.iss",
            ),
            (json!({"user_id": "u", "audience": []}), "audience"),
            (
                json!({"user_id": "u", "audience": ["a", ""]}),
                "audience[1]",
            ),
        ] {
            let (kind, detail) = parse_err(&body);
            assert!(
                kind == Kind::InvalidField && detail.contains(expected),
                "{body}: {detail:?} does not mention {expected}"
            );
        }
        let error = parse_err(&json!({"user_id": "u", "ttl": 1}));
        assert_eq!(error.0, Kind::UnknownField);
        assert!(
            error
                .1
                .starts_with("the field ttl is not recognized; the accepted fields are user_id, ")
        );
        let error = parse_err(
            &json!({"user_id": "u", "factors": [{"method": "pwd", "at": past, "id": 1}]}),
        );
        assert_eq!(
            error.1,
            "the field factors[0].id is not recognized; the accepted fields are method, at"
        );
    }

    #[test]
    fn reserved_claims_are_rejected() {
        for reserved in tokens::RESERVED_CLAIMS {
            assert!(
                parse_err(&json!({"user_id": "u", "claims": {*reserved: 1}}))
                    .1
                    .contains(reserved),
                "{reserved}"
            );
        }
    }

    /// The object-to-object examples from RFC 7396, appendix A.
    #[test]
    fn merge_patch_matches_rfc_7396_examples() {
        for (target, patch, expected) in [
            (json!({"a": "b"}), json!({"a": "c"}), json!({"a": "c"})),
            (
                json!({"a": "b"}),
                json!({"b": "c"}),
                json!({"a": "b", "b": "c"}),
            ),
            (json!({"a": "b"}), json!({"a": null}), json!({})),
            (
                json!({"a": "b", "b": "c"}),
                json!({"a": null}),
                json!({"b": "c"}),
            ),
            (json!({"a": ["b"]}), json!({"a": "c"}), json!({"a": "c"})),
            (json!({"a": "c"}), json!({"a": ["b"]}), json!({"a": ["b"]})),
            (
                json!({"a": {"b": "c"}}),
                json!({"a": {"b": "d", "c": null}}),
                json!({"a": {"b": "d"}}),
            ),
            (
                json!({"a": [{"b": "c"}]}),
                json!({"a": [1]}),
                json!({"a": [1]}),
            ),
            (
                json!({"e": null}),
                json!({"a": 1}),
                json!({"e": null, "a": 1}),
            ),
            (
                json!({}),
                json!({"a": {"bb": {"ccc": null}}}),
                json!({"a": {"bb": {}}}),
            ),
        ] {
            let (Value::Object(mut target), Value::Object(patch)) = (target, patch) else {
                panic!("expected objects")
            };
            curfew_model::domain::merge_patch(&mut target, patch);
            assert_eq!(Value::Object(target), expected);
        }
    }

    /// Validates a request with `number` in a nested claim and returns the serialized claims.
    fn claims_with_number(number: &str) -> Result<String, Problem> {
        let body = format!(r#"{{"user_id":"u","claims":{{"a":[{{"n":{number}}}]}}}}"#);
        validate_create_request(
            StartRequest::parse(json::parse_object(body.as_bytes())?)?,
            &Policy::default(),
            NOW,
        )
        .map(|session| session.claims)
    }

    #[test]
    fn other_errors_take_precedence_over_integer_overflow() {
        let error_kind = |body: &str| {
            json::parse_object(body.as_bytes())
                .and_then(StartRequest::parse)
                .and_then(|body| validate_create_request(body, &Policy::default(), NOW))
                .map(drop)
                .unwrap_err()
                .kind()
        };
        assert_eq!(
            error_kind(r#"{"user_id":"u","claims":{"n":12345678901234567890123}}"#),
            Kind::InvalidField
        );
        assert_eq!(
            error_kind(r#"{"user_id":"u","claims":{"n":12345678901234567890123},"ttl":1}"#),
            Kind::UnknownField
        );
        assert_eq!(
            error_kind(
                r#"{"user_id":"u","claims":{"n":12345678901234567890123},"ttl_seconds":99999999}"#
            ),
            Kind::AbovePolicyCap
        );
    }

    proptest! {
        #[test]
        fn arbitrary_request_does_not_panic(user in ".*", ttl: u64, method in ".*", at in ".*", audience in proptest::collection::vec(".*", 0..3)) {
            let _ = parse(&json!({"user_id": user, "ttl_seconds": ttl, "factors": [{"method": method, "at": at}], "audience": audience}));
        }

        /// Covers session creation, a patch to another claim, and JWT payload parsing.
        #[test]
        fn integer_claim_round_trips_or_is_rejected(number in "0|-?[1-9][0-9]{0,24}") {
            let claims = match claims_with_number(&number) {
                Ok(claims) => claims,
                Err(problem) => {
                    let message = format!("claims.a[0].n must not be {number}: an integer has at most 64 bits; send it as a string");
                    prop_assert_eq!(problem.detail(), message);
                    prop_assert!(number.parse::<i64>().is_err() && number.parse::<u64>().is_err());
                    return Ok(());
                }
            };
            prop_assert_eq!(&claims, &format!(r#"{{"a":[{{"n":{number}}}]}}"#));
            let mut patched: Map<String, Value> = serde_json::from_str(&claims).unwrap();
            curfew_model::domain::merge_patch(&mut patched, Map::from_iter([("b".to_owned(), json!(1))]));
            patched.remove("b");
            prop_assert_eq!(super::validate_claims(&patched).unwrap(), claims.clone());
            let signed = curfew_verifier::jwt::object(claims.as_bytes(), OBJECT_DEPTH_MAX).unwrap();
            prop_assert_eq!(Value::Object(signed).to_string(), claims);
        }
    }
}
