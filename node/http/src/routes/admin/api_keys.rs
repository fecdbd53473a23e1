//! Routes to create, list, rotate, resume, and revoke API keys. A secret is returned only when it is
//! created, or in a retry with the same `Idempotency-Key`.

use super::configuration::{Done, Translation, query};
use crate::format::cursor::CursorKind;
use crate::format::pagination::{parse_page_params, truncate_to_page};
use crate::request::call::{Call, HandlerResult, set_log_subject};
use actix_web::HttpResponse;
use actix_web::http::header::LOCATION;
use curfew_crypto::tokens;
use curfew_model::command::Rejection;
use curfew_model::domain::{ApiKey, ApiKeyId, Timestamp};
use curfew_model::serde_string::AsText;
use curfew_service::configuration::{Change, Configuration, DeclaredApiKey, Method};
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::json::DateTime;
use curfew_service::scope::ApiScopes;
use curfew_service::write::require_for_replay;
use curfew_state::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Ten years. Callers can use `expires_at` for a longer lifetime.
const EXPIRES_IN_MAX_SECONDS: u64 = 10 * 365 * 86_400;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct KeyPage {
    pub api_keys: Vec<ApiKeyView>,
    /// The `cursor` for the next page, or `null` on the last page.
    pub next_cursor: Option<String>,
}

/// `GET /admin/v1/api-keys`
pub(crate) async fn list(call: Call) -> HandlerResult {
    let (limit, after) = parse_page_params(&call.query, CursorKind::ApiKeys)?;
    let read = |state: &State, now| Ok((state.api_keys_after(after, limit + 1), now));
    let (mut keys, now) = query(&call, read).await?;
    let next_cursor = truncate_to_page(&mut keys, limit, CursorKind::ApiKeys, |key| key.index);
    Ok(HttpResponse::Ok().json(KeyPage {
        api_keys: keys.iter().map(|key| ApiKeyView::new(key, now)).collect(),
        next_cursor,
    }))
}

/// `GET /admin/v1/api-keys/{key_id}`
pub(crate) async fn show(call: Call) -> HandlerResult {
    let id_or_name = call.path_param("key_id")?;
    let read = |state: &State, now| {
        let key = match id_or_name.parse() {
            Ok(id) => state.api_key(id),
            Err(_) => state.api_key_by_name(&id_or_name),
        };
        let key = key.ok_or_else(|| problems::from_rejection(Rejection::UnknownApiKey))?;
        Ok(ApiKeyView::new(key, now))
    };
    let api_key = query(&call, read).await?;
    Ok(HttpResponse::Ok().json(ApiKeySecretResponse { api_key, key: None }))
}

/// `POST /admin/v1/api-keys` or `POST /admin/v1/api-keys/{key_id}/rotate`
pub(crate) struct IssueKey;

impl Translation for IssueKey {
    async fn parse(call: &mut Call) -> Result<(Self, Change), Problem> {
        if call.has_path_param("key_id") {
            let id = parse_key_id(call)?;
            let RotateKeyRequest { overlap_seconds } = call.optional_body().await?.deserialize()?;
            return Ok((Self, Change::RotateApiKey(id, overlap_seconds.unwrap_or(0))));
        }
        let request: NewKeyRequest = call.body().await?.deserialize()?;
        let key = DeclaredApiKey {
            expires_at: Some(resolve_expiry(&request, call.service().now())?),
            application: request.application,
            all_applications: request.all_applications,
            scopes: request.scopes,
            own_sessions: request.own_sessions,
            new_key_at_login: request.new_key_at_login,
            ..DeclaredApiKey::default()
        };
        let declared = Configuration {
            api_keys: Some([(request.name, key)].into()),
            ..Configuration::default()
        };
        Ok((Self, Change::Declare(Method::Create, declared.into())))
    }

    async fn respond(&self, call: &Call, done: Done<'_>) -> HandlerResult {
        let (api_key, key) = find_issued_key(call, &done)?;
        let (id, mut builder) = (api_key.id.0, HttpResponse::Ok());
        if !call.has_path_param("key_id") {
            builder = HttpResponse::Created();
            builder.insert_header((LOCATION, format!("/admin/v1/api-keys/{id}")));
        }
        let key = Some(key);
        let mut response = done.respond(builder, ApiKeySecretResponse { api_key, key });
        set_log_subject(&mut response, &id.0);
        Ok(response)
    }
}

/// Returns the key whose secret the write generated, and that secret. A retry fails if the secret
/// has since been replaced, or the caller has lost one of its scopes.
pub(super) fn find_issued_key(call: &Call, done: &Done) -> Result<(ApiKeyView, String), Problem> {
    let secret = tokens::encode_api_key(done.write.issued_secret()?);
    let hash = tokens::hash_api_key(&secret);
    let find = |state: &State| state.api_key_by_hash(&hash).cloned();
    let key = done
        .read(call, find)
        .or_else(|| find(&done.configured?.state));
    let key = require_for_replay("the secret in that response", key)?;
    call.caller
        .require_scopes(ApiScopes::from_bits(key.scopes))?;
    Ok((ApiKeyView::new(&key, call.service().now()), secret))
}

/// `POST /admin/v1/api-keys/{key_id}/resume` or `DELETE /admin/v1/api-keys/{key_id}`
pub(crate) struct ResumeOrRevokeKey<const RESUMES: bool>;

impl<const RESUMES: bool> Translation for ResumeOrRevokeKey<RESUMES> {
    async fn parse(call: &mut Call) -> Result<(Self, Change), Problem> {
        if !RESUMES {
            return Ok((Self, Change::RevokeApiKey(parse_key_id(call)?)));
        }
        call.require_empty_body().await?;
        Ok((Self, Change::ResumeApiKey(parse_key_id(call)?)))
    }
}

fn parse_key_id(call: &Call) -> Result<ApiKeyId, Problem> {
    call.path_param("key_id")?.parse().map_err(|error| {
        let detail = format!("there is no such API key: {error}");
        Problem::new(Kind::UnknownApiKey, detail)
    })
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
    /// Whether the file that created it no longer declares it. It is rejected until it is declared again.
    #[serde(default)]
    #[schemars(!default)]
    pub disabled: bool,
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
        let scopes = ApiScopes::from_bits(key.scopes).names();
        Self {
            id: AsText(key.id),
            name: key.name.clone(),
            application: key.application.clone(),
            scopes: scopes.into_iter().map(str::to_owned).collect(),
            own_sessions: key.is_limited_to_own_sessions(),
            new_key_at_login: key.uses_new_key_at_login(),
            suspended: key.is_suspended,
            disabled: key.is_disabled,
            created_at: AsText(key.created_at),
            created_by: key.created_by.clone(),
            expires_at: key.expires_at.map(AsText),
            rotated_at: key.rotated_at.map(AsText),
            overlap_until: key.previous_secret_expiry(now).map(AsText),
            last_used_at: key.last_used_at.map(AsText),
        }
    }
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

fn resolve_expiry(request: &NewKeyRequest, now: Timestamp) -> Result<Option<DateTime>, Problem> {
    match (request.expires_in_seconds, request.expires_at) {
        (None, at) => Ok(at),
        (Some(_), Some(_)) => Err(Problem::invalid_field(
            "expires_in_seconds and expires_at are mutually exclusive; send only one of them",
        )),
        (Some(seconds @ 1..=EXPIRES_IN_MAX_SECONDS), None) => {
            Ok(Some(DateTime(now.plus_ms(seconds * 1000))))
        }
        (Some(_), None) => Err(Problem::invalid_field(format!(
            "expires_in_seconds must be 1 to {EXPIRES_IN_MAX_SECONDS}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_model::domain::{PreviousApiKey, SecretHash};
    use curfew_service::caller::Caller;
    use curfew_service::scope::ApiScope;
    use serde_json::{Value, json};

    const NOW: Timestamp = Timestamp(1_767_261_600_000);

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
            is_disabled: false,
            created_at: Timestamp(0),
            rotated_at: Some(Timestamp(1)),
            expires_at: None,
            last_used_at: Some(Timestamp(2)),
            created_by: "root".to_owned(),
        };
        let to_json = |now| serde_json::to_value(ApiKeyView::new(&key, now)).expect("serializable");
        let expected = json!({"id": "key_AQEBAQEBAQEBAQEB", "name": "billing", "application": "shop", "scopes": ["sessions:read", "sessions:write"], "own_sessions": false, "new_key_at_login": false, "suspended": false, "disabled": false,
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
