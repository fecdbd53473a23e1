//! Routes to create, list, rotate, resume, and revoke API keys. A secret is returned only when it is
//! created, or in a retry with the same `Idempotency-Key`.

use crate::format::cursor::CursorKind;
use crate::format::pagination::{parse_page_params, truncate_to_page};
use crate::request::call::{Call, HandlerResult, set_log_subject};
use crate::request::handler::{EarlyReturn, ReadRequest, WriteRequest};
use crate::request::position::WritePosition;
use actix_web::http::header::{CACHE_CONTROL, LOCATION};
use actix_web::{HttpResponse, HttpResponseBuilder};
use curfew_crypto::tokens;
use curfew_model::command::Rejection;
use curfew_model::domain::{ApiKey, ApiKeyId, LogIndex, Timestamp, check_name};
use curfew_model::serde_string::AsText;
use curfew_service::admin::api_keys::NewApiKey;
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::json::{DateTime, JsonObject, check_count, contains_credential, sanitize_name};
use curfew_service::scope::{ApiScope, ApiScopes};
use curfew_service::write::{AppliedWrite, require_for_replay};
use curfew_state::{API_KEY_OVERLAP_MAX_MS, State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Maximum number of scopes in a request.
const SCOPES_MAX: usize = 32;
/// Ten years. Callers can use `expires_at` for a longer lifetime.
const EXPIRES_IN_MAX_SECONDS: u64 = 10 * 365 * 86_400;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct KeyPage {
    pub api_keys: Vec<ApiKeyView>,
    /// The `cursor` for the next page, or `null` on the last page.
    pub next_cursor: Option<String>,
}

/// `GET /admin/v1/api-keys`
pub(crate) struct ListApiKeys {
    limit: usize,
    after: Option<LogIndex>,
}

impl ReadRequest for ListApiKeys {
    type Output = (Vec<Arc<ApiKey>>, Timestamp);

    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        parse_page_params(&call.query, CursorKind::ApiKeys)
            .map(|(limit, after)| Self { limit, after })
    }

    fn evaluate(&self, _: &Call, state: &State, now: Timestamp) -> Result<Self::Output, Problem> {
        Ok((state.api_keys_after(self.after, self.limit + 1), now))
    }

    fn respond(&self, _: &Call, (mut keys, now): Self::Output) -> HandlerResult {
        let next_cursor =
            truncate_to_page(&mut keys, self.limit, CursorKind::ApiKeys, |key| key.index);
        Ok(HttpResponse::Ok().json(KeyPage {
            api_keys: keys.iter().map(|key| ApiKeyView::new(key, now)).collect(),
            next_cursor,
        }))
    }
}

/// `GET /admin/v1/api-keys/{key_id}`
pub(crate) struct ShowApiKey(String);

impl ReadRequest for ShowApiKey {
    type Output = (Arc<ApiKey>, Timestamp);

    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        call.path_param("key_id").map(Self)
    }

    fn evaluate(&self, _: &Call, state: &State, now: Timestamp) -> Result<Self::Output, Problem> {
        let key = match self.0.parse() {
            Ok(id) => state.api_key(id),
            Err(_) => state.api_key_by_name(&self.0),
        };
        Ok((key.cloned().ok_or_else(unknown_key_error)?, now))
    }

    fn respond(&self, _: &Call, (key, now): Self::Output) -> HandlerResult {
        Ok(HttpResponse::Ok().json(ApiKeySecretResponse {
            api_key: ApiKeyView::new(&key, now),
            key: None,
        }))
    }
}

/// `POST /admin/v1/api-keys`
pub(crate) struct CreateKey {
    request: NewKeyRequest,
    created_key: Option<ApiKey>,
}

impl WriteRequest for CreateKey {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let request: NewKeyRequest = call.body().await?.deserialize()?;
        // Validate at time 0 to skip the expiry check, because a retry may arrive after the key has
        // expired.
        call.caller
            .require_scopes(validate_key(request.clone(), Timestamp::default())?.scopes)?;
        Ok(Self {
            request,
            created_key: None,
        })
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let new_key = validate_key(self.request.clone(), call.shared.cluster.now())?;
        let (write, key) = call.service().create_api_key(new_key).await?;
        self.created_key = Some(key);
        Ok(write)
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        let rows = call
            .shared
            .cluster
            .view()
            .read()
            .api_keys_after(write.index.checked_sub(1), 1);
        let row = rows
            .first()
            .map(|row| &**row)
            .filter(|row| row.index == write.index);
        // If this node hasn't applied the entry yet, use the key built from the request. Otherwise,
        // the secret would be lost.
        let row = require_for_replay("the API key", row.or(self.created_key.as_ref()))?;
        let mut builder = HttpResponse::Created();
        builder.insert_header((LOCATION, format!("/admin/v1/api-keys/{}", row.id)));
        respond_with_secret(call, builder, &write, row)
    }
}

/// `POST /admin/v1/api-keys/{key_id}/rotate`
pub(crate) struct RotateKey {
    id: ApiKeyId,
    overlap_ms: u64,
    rotated_key: Option<ApiKey>,
}

impl WriteRequest for RotateKey {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let id = parse_key_id(call)?;
        Ok(Self {
            id,
            overlap_ms: parse_overlap_ms(call.optional_body().await?)?,
            rotated_key: None,
        })
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let service = call.service();
        let (write, key) = service.rotate_api_key(self.id, self.overlap_ms).await?;
        self.rotated_key = Some(key);
        Ok(write)
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        let current_key = call.service().state().api_key(self.id).cloned();
        let has_new_secret = |row: &&ApiKey| {
            self.rotated_key
                .as_ref()
                .is_none_or(|rotated| row.hash == rotated.hash)
        };
        let row = require_for_replay(
            "the API key",
            current_key
                .as_deref()
                .filter(has_new_secret)
                .or(self.rotated_key.as_ref()),
        )?;
        respond_with_secret(call, HttpResponse::Ok(), &write, row)
    }
}

/// `POST /admin/v1/api-keys/{key_id}/resume` or `DELETE /admin/v1/api-keys/{key_id}`
pub(crate) struct ResumeOrRevokeKey<const RESUMES: bool>(ApiKeyId);

impl<const RESUMES: bool> WriteRequest for ResumeOrRevokeKey<RESUMES> {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        if RESUMES {
            call.require_empty_body().await?;
        }
        parse_key_id(call).map(Self)
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        Ok(match RESUMES {
            true => call.service().resume_api_key(self.0).await?,
            false => call.service().revoke_api_key(self.0).await?,
        })
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        let mut response = WritePosition::response(call, write.index)?;
        set_log_subject(&mut response, &self.0.0);
        Ok(response)
    }
}

fn parse_key_id(call: &Call) -> Result<ApiKeyId, Problem> {
    call.path_param("key_id")?.parse().map_err(|error| {
        Problem::new(
            Kind::UnknownApiKey,
            format!("there is no such API key: {error}"),
        )
    })
}

fn unknown_key_error() -> Problem {
    problems::from_rejection(Rejection::UnknownApiKey)
}

/// Builds the response that contains the secret. A retry fails if the secret has since been
/// replaced.
fn respond_with_secret(
    call: &Call,
    mut builder: HttpResponseBuilder,
    write: &AppliedWrite,
    row: &ApiKey,
) -> HandlerResult {
    let key = tokens::encode_api_key(write.issued_secret()?);
    let hash = tokens::hash_api_key(&key);
    let is_valid = row.hashes().any(|known| known == hash);
    require_for_replay("the secret in that response", is_valid.then_some(()))?;
    call.set_audit_target(Some(format!("key_id {} ({})", row.id, row.name)), None);
    let api_key = ApiKeyView::new(row, call.shared.cluster.now());
    let mut response =
        builder
            .insert_header((CACHE_CONTROL, "no-store"))
            .json(ApiKeySecretResponse {
                api_key,
                key: Some(key),
            });
    set_log_subject(&mut response, &row.id.0);
    Ok(response)
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ApiKeyShown")]
pub struct ApiKeySecretResponse {
    pub api_key: ApiKeyView,
    /// The secret. It is returned only when the key is created or rotated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// An API key, without its secret.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ApiKeyShape")]
pub struct ApiKeyView {
    pub id: AsText<ApiKeyId>,
    pub name: String,
    /// The `client_id` of the sessions that the key creates.
    pub application: String,
    pub scopes: Vec<String>,
    /// Whether the key can access only sessions created by its own application.
    pub own_sessions: bool,
    /// Whether the application generates a new session ID at each login.
    pub new_key_at_login: bool,
    /// Whether a restore has suspended the key. It is rejected until you resume it.
    #[serde(default)]
    #[schemars(!default)]
    pub suspended: bool,
    pub created_at: AsText<Timestamp>,
    /// The name of the API key that created this one.
    pub created_by: String,
    /// When the key expires, or `null` if it never does.
    pub expires_at: Option<AsText<Timestamp>>,
    /// When the key was last rotated, or `null` if it has never been rotated.
    pub rotated_at: Option<AsText<Timestamp>>,
    /// When the last of the replaced secrets stops being valid, or `null` if none is valid.
    pub overlap_until: Option<AsText<Timestamp>>,
    /// When the key was last used, accurate to about a minute, or `null` if no use is recorded.
    pub last_used_at: Option<AsText<Timestamp>>,
}

impl ApiKeyView {
    pub(super) fn new(key: &ApiKey, now: Timestamp) -> Self {
        Self {
            id: AsText(key.id),
            name: key.name.clone(),
            application: key.application.clone(),
            scopes: ApiScopes::from_bits(key.scopes)
                .names()
                .into_iter()
                .map(str::to_owned)
                .collect(),
            own_sessions: key.is_limited_to_own_sessions(),
            new_key_at_login: key.uses_new_key_at_login(),
            suspended: key.is_suspended,
            created_at: AsText(key.created_at),
            created_by: key.created_by.clone(),
            expires_at: key.expires_at.map(AsText),
            rotated_at: key.rotated_at.map(AsText),
            overlap_until: key.previous_secret_expiry(now).map(AsText),
            last_used_at: key.last_used_at.map(AsText),
        }
    }
}

pub(super) fn validate_key(body: NewKeyRequest, now: Timestamp) -> Result<NewApiKey, Problem> {
    let name = validate_name("name", body.name)?;
    let application = body
        .application
        .map(|text| validate_name("application", text))
        .transpose()?;
    let scopes = parse_scopes(body.scopes)?;
    let own_sessions = body.own_sessions.unwrap_or(false);
    if own_sessions && scopes.has_admin() {
        return Err(Problem::invalid_field(
            "own_sessions cannot be combined with admin scopes; remove one or the other",
        ));
    }
    Ok(NewApiKey {
        expires_at: resolve_expiry(body.expires_in_seconds, body.expires_at, now)?,
        application: application.unwrap_or_else(|| name.clone()),
        name,
        scopes,
        own_sessions,
        all_applications: body.all_applications,
        new_key_at_login: body.new_key_at_login.unwrap_or(false),
    })
}

/// The API key to create.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewKeyRequest {
    /// A unique name of up to 64 bytes. It appears in records, such as the audit log.
    pub name: String,
    /// The key's application, which becomes the `client_id` of its sessions. It defaults to the
    /// key's name, and any other value must be an existing application. A key for a registered
    /// application always has `own_sessions` and cannot have any `admin` scope.
    pub application: Option<String>,
    /// Once the cluster has an application, this must be `true` for a key whose `sessions` scopes
    /// apply to all applications.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub all_applications: Option<bool>,
    /// One or more of `sessions:read`, `sessions:write`, `sessions:revoke`, `revocations:read`,
    /// `admin:read`, `admin:write`, `admin:members`, and `admin:keys`.
    pub scopes: Vec<String>,
    /// If `true`, the key can access only sessions created by its own application, and all other
    /// sessions appear not to exist. The revocation feed still includes the revocations of all
    /// sessions. The key cannot have any `admin` scope.
    pub own_sessions: Option<bool>,
    /// Set to `true` if your application generates a new session ID at each login. An in-flight
    /// request then cannot restore an ended login. Applies to applications that use the
    /// Redis-compatible endpoint.
    pub new_key_at_login: Option<bool>,
    /// The time until the key expires. Send either this field or `expires_at`. By default, the key
    /// never expires.
    pub expires_in_seconds: Option<u64>,
    /// When the key expires (RFC 3339), at most 10 years in the future.
    pub expires_at: Option<DateTime>,
}

/// How long the old secret remains valid after the rotation. Defaults to 0.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateKeyRequest {
    /// The time during which both the old and the new secret are accepted.
    pub overlap_seconds: Option<u64>,
}

pub(super) fn validate_name(field: &str, text: String) -> Result<String, Problem> {
    if contains_credential(&text) {
        return Err(Problem::invalid_field(format!(
            "{field} contains a credential, and names appear in logs; choose a different name"
        )));
    }
    check_name(field, &text).map_err(|error| Problem::invalid_field(error.to_string()))?;
    Ok(text)
}

fn parse_scopes(names: Vec<String>) -> Result<ApiScopes, Problem> {
    check_count("scopes", names.len(), SCOPES_MAX)?;
    let valid_names = || ApiScopes::ALL.names().join(", ");
    if names.is_empty() {
        return Err(Problem::invalid_field(format!(
            "scopes must include at least one of {}",
            valid_names()
        )));
    }
    let mut scopes = ApiScopes::NONE;
    for name in names {
        let unknown = || {
            Problem::invalid_field(format!(
                "scopes: {} is not a scope; choose from {}",
                sanitize_name(&name),
                valid_names()
            ))
        };
        scopes = scopes.with(ApiScope::from_name(&name).ok_or_else(unknown)?);
    }
    Ok(scopes)
}

fn resolve_expiry(
    in_seconds: Option<u64>,
    at: Option<DateTime>,
    now: Timestamp,
) -> Result<Option<Timestamp>, Problem> {
    match (in_seconds, at.map(|DateTime(at)| at)) {
        (Some(_), Some(_)) => Err(Problem::invalid_field(
            "expires_in_seconds and expires_at are mutually exclusive; send only one of them",
        )),
        (Some(seconds), None) if (1..=EXPIRES_IN_MAX_SECONDS).contains(&seconds) => {
            Ok(Some(now.plus_ms(seconds * 1000)))
        }
        (Some(_), None) => Err(Problem::invalid_field(format!(
            "expires_in_seconds must be 1 to {EXPIRES_IN_MAX_SECONDS}"
        ))),
        (None, Some(at)) if at <= now => Err(Problem::invalid_field(format!(
            "expires_at must be in the future; cluster time is {now}"
        ))),
        (None, at) => Ok(at),
    }
}

fn parse_overlap_ms(body: JsonObject) -> Result<u64, Problem> {
    validate_overlap(body.deserialize::<RotateKeyRequest>()?.overlap_seconds)
}

pub(super) fn validate_overlap(seconds: Option<u64>) -> Result<u64, Problem> {
    const MAX_SECONDS: u64 = API_KEY_OVERLAP_MAX_MS / 1000;
    match seconds {
        Some(seconds) if seconds > MAX_SECONDS => Err(Problem::invalid_field(format!(
            "overlap_seconds must be at most {MAX_SECONDS}"
        ))),
        seconds => Ok(seconds.unwrap_or(0) * 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_model::domain::{PreviousApiKey, SecretHash};
    use curfew_service::caller::Caller;
    use curfew_service::json;
    use serde_json::{Value, json};

    const NOW: Timestamp = Timestamp(1_767_261_600_000);

    fn json_object(body: &Value) -> JsonObject {
        json::parse_object(body.to_string().as_bytes()).expect("an object")
    }

    fn parse_request(body: &Value) -> Result<NewApiKey, Problem> {
        validate_key(json_object(body).deserialize()?, NOW)
    }

    #[test]
    fn new_key_request_applies_defaults() {
        let new_key = parse_request(&json!({"name": "billing", "scopes": ["sessions:read", "sessions:write", "sessions:read"]})).expect("a key");
        assert_eq!(
            (
                new_key.name.as_str(),
                new_key.application.as_str(),
                new_key.expires_at
            ),
            ("billing", "billing", None)
        );
        assert_eq!(new_key.scopes.names(), ["sessions:read", "sessions:write"]);
        let parse_with = |extra_fields: Value| {
            let mut body =
                json!({"name": "billing", "application": "shop", "scopes": ["admin:read"]});
            body.as_object_mut()
                .expect("an object")
                .extend(extra_fields.as_object().expect("an object").clone());
            parse_request(&body).expect("a key")
        };
        assert_eq!(parse_with(json!({})).application, "shop");
        assert_eq!(
            parse_with(json!({"expires_in_seconds": 60})).expires_at,
            Some(NOW.plus_ms(60_000))
        );
        assert_eq!(
            parse_with(json!({"expires_at": "2026-01-01T10:00:00.001Z"})).expires_at,
            Some(NOW.plus_ms(1))
        );
    }

    #[test]
    fn error_identifies_the_invalid_field() {
        let valid = json!({"name": "billing", "scopes": ["sessions:read"]});
        for (field, invalid) in [
            ("name", Value::Null),
            ("name", json!("")),
            ("name", json!("n".repeat(65))),
            ("name", json!("a\nb")),
            ("own_sessions", json!(1)),
            ("application", json!("")),
            ("application", json!(7)),
            ("scopes", Value::Null),
            ("scopes", json!([])),
            ("scopes", json!("sessions:read")),
            ("scopes", json!(["admin:*"])),
            ("expires_in_seconds", json!(0)),
            ("expires_in_seconds", json!(EXPIRES_IN_MAX_SECONDS + 1)),
            ("expires_at", json!("2026-01-01T10:00:00.000Z")),
            ("expires_at", json!("tomorrow")),
            ("hash", json!("x")),
        ] {
            let mut body = valid.clone();
            body[field] = invalid.clone();
            assert!(
                parse_request(&body)
                    .expect_err(field)
                    .detail()
                    .contains(field),
                "{field}: {invalid}"
            );
        }
        let error = parse_request(&json!({"name": "n", "scopes": ["sessions:admin"]}))
            .expect_err("no such scope");
        for scope in ApiScope::ALL {
            assert!(error.detail().contains(scope.name()), "{}", error.detail());
        }
        let result = parse_request(
            &json!({"name": "n", "scopes": ["admin:read"], "expires_in_seconds": 1, "expires_at": "2027-01-01T00:00:00.000Z"}),
        );
        assert!(
            result
                .expect_err("conflicting fields")
                .detail()
                .contains("only one")
        );
    }

    #[test]
    fn overlap_is_bounded_and_defaults_to_zero() {
        let parse = |body: Value| parse_overlap_ms(json_object(&body));
        assert_eq!(parse(json!({})).expect("none"), 0);
        assert_eq!(
            parse(json!({"overlap_seconds": 3600})).expect("an hour"),
            3_600_000
        );
        assert_eq!(
            parse(json!({"overlap_seconds": 2_592_000})).expect("30 days"),
            API_KEY_OVERLAP_MAX_MS
        );
        assert!(
            parse(json!({"overlap_seconds": 2_592_001}))
                .expect_err("over the limit")
                .detail()
                .contains("overlap_seconds")
        );
        assert!(parse(json!({"overlap_seconds": u64::MAX})).is_err());
    }

    #[test]
    fn api_key_response_omits_secret_and_hash() {
        let key = ApiKey {
            index: 7,
            id: ApiKeyId([1; 12]),
            name: "billing".to_owned(),
            application: "shop".to_owned(),
            scopes: 0x8000_0003,
            hash: SecretHash([2; 32]),
            previous: Some(PreviousApiKey {
                hash: SecretHash([3; 32]),
                until: NOW.plus_ms(1),
                scopes: None,
            }),
            earlier: Vec::new(),
            is_suspended: false,
            created_at: Timestamp(0),
            rotated_at: Some(Timestamp(1)),
            expires_at: None,
            last_used_at: Some(Timestamp(2)),
            created_by: "root".to_owned(),
        };
        let to_json = |now| serde_json::to_value(ApiKeyView::new(&key, now)).expect("serializable");
        let expected = json!({"id": "key_AQEBAQEBAQEBAQEB", "name": "billing", "application": "shop", "scopes": ["sessions:read", "sessions:write"], "own_sessions": false, "new_key_at_login": false, "suspended": false,
            "created_at": "1970-01-01T00:00:00.000Z", "created_by": "root", "expires_at": null, "rotated_at": "1970-01-01T00:00:00.001Z",
            "overlap_until": "2026-01-01T10:00:00.001Z", "last_used_at": "1970-01-01T00:00:00.002Z"});
        assert_eq!(to_json(NOW), expected);
        assert_eq!(to_json(NOW.plus_ms(1))["overlap_until"], Value::Null);
    }

    #[test]
    fn caller_cannot_grant_scopes_it_lacks() {
        let caller = Caller {
            scopes: ApiScopes::NONE
                .with(ApiScope::AdminWrite)
                .with(ApiScope::SessionsRead),
            ..Caller::ROOT
        };
        assert!(
            caller
                .require_scopes(ApiScopes::NONE.with(ApiScope::SessionsRead))
                .is_ok()
        );
        let problem = caller
            .require_scopes(
                ApiScopes::NONE
                    .with(ApiScope::SessionsRead)
                    .with(ApiScope::AdminKeys),
            )
            .expect_err("missing scope");
        assert!(
            problem.kind() == Kind::InsufficientScope && problem.detail().contains("admin:keys")
        );
        assert!(
            Caller::ROOT
                .require_scopes(ApiScopes::from_bits(u32::MAX))
                .is_ok()
        );
        assert!(
            caller
                .require_scopes(ApiScopes::from_bits(1 << 31))
                .is_err(),
            "unknown scopes from a newer release can't be granted either"
        );
    }
}
