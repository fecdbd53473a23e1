//! Routes to create, list, rotate, and revoke API keys. A secret is returned only when it is
//! created, or in a retry with the same `Idempotency-Key`.
//!
//! A caller can grant only scopes that its own key has. This also applies to rotation, because the
//! response contains a secret.

use crate::format::cursor::List;
use crate::format::page::{cut, page};
use crate::request::call::{Call, HandlerResult, about};
use crate::request::handler::{ReadRequest, Unwritten, WriteRequest};
use crate::request::position::WritePosition;
use actix_web::http::header::{CACHE_CONTROL, LOCATION};
use actix_web::{HttpResponse, HttpResponseBuilder};
use curfew_crypto::tokens;
use curfew_model::as_text::AsText;
use curfew_model::command::{Command, CreateApiKey, Refusal, RevokeApiKey, RotateApiKey};
use curfew_model::domain::{
    ApiKey, ApiKeyId, LogIndex, NEW_KEY_AT_LOGIN, OWN_SESSIONS, Timestamp, check_name,
};
use curfew_platform::random;
use curfew_service::caller::Caller;
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::json::{DateTime, JsonObject, check_count, holds_credential, printable};
use curfew_service::scope::{ApiScope, ApiScopes};
use curfew_service::write::{AppliedWrite, still_there};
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
    pub api_keys: Vec<ApiKeyShape>,
    pub next_cursor: Option<String>,
}

/// `GET /admin/v1/api-keys`
pub(crate) struct ListApiKeys {
    limit: usize,
    after: Option<LogIndex>,
}

impl ReadRequest for ListApiKeys {
    type Found = (Vec<Arc<ApiKey>>, Timestamp);

    async fn read(call: &mut Call) -> Result<Self, Problem> {
        page(&call.query, List::ApiKeys).map(|(limit, after)| Self { limit, after })
    }

    fn decide(&self, _: &Call, state: &State, now: Timestamp) -> Result<Self::Found, Problem> {
        Ok((state.api_keys_after(self.after, self.limit + 1), now))
    }

    fn answer(&self, _: &Call, (mut found, now): Self::Found) -> HandlerResult {
        let next_cursor = cut(&mut found, self.limit, List::ApiKeys, |key| key.index);
        Ok(HttpResponse::Ok().json(KeyPage {
            api_keys: found.iter().map(|key| ApiKeyShape::new(key, now)).collect(),
            next_cursor,
        }))
    }
}

/// `GET /admin/v1/api-keys/{key_id}`
pub(crate) struct ShowApiKey(ApiKeyId);

impl ReadRequest for ShowApiKey {
    type Found = (Arc<ApiKey>, Timestamp);

    async fn read(call: &mut Call) -> Result<Self, Problem> {
        id_of(call).map(Self)
    }

    fn decide(&self, _: &Call, state: &State, now: Timestamp) -> Result<Self::Found, Problem> {
        Ok((state.api_key(self.0).cloned().ok_or_else(unknown)?, now))
    }

    fn answer(&self, _: &Call, (key, now): Self::Found) -> HandlerResult {
        Ok(HttpResponse::Ok().json(ApiKeyShown {
            api_key: ApiKeyShape::new(&key, now),
            key: None,
        }))
    }
}

/// `POST /admin/v1/api-keys`
pub(crate) struct ApiKeyCreation {
    request: NewKeyRequest,
    made: Option<ApiKey>,
}

impl WriteRequest for ApiKeyCreation {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let request: NewKeyRequest = call.body().await?.read()?;
        // Validate at time 0 to skip the expiry check, because a retry may arrive after the key has
        // expired.
        may_grant(
            &call.caller,
            CheckedApiKey::check(request.clone(), Timestamp::default())?.scopes,
        )?;
        Ok(Self {
            request,
            made: None,
        })
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let new = CheckedApiKey::check(self.request.clone(), call.shared.cluster.now())?;
        let is_of_application = call
            .service()
            .state()
            .application(&new.application)
            .is_some();
        if is_of_application && new.scopes.has_admin() {
            let detail = "the API key of a registered application cannot have admin scopes; specify a different application";
            return Err(Problem::field(detail).into());
        }
        let drawn = random::token_bytes();
        let scopes = new.bits();
        let command = CreateApiKey {
            id: random::api_key_id(),
            name: new.name,
            application: new.application,
            scopes,
            hash: tokens::hash_key(&tokens::api_key_of(drawn)),
            expires_at: new.expires_at,
            by: call.caller.name().to_owned(),
        };
        let written = AppliedWrite::from_done(
            call.service()
                .propose(Command::CreateApiKey(command.clone()), Some(&drawn))
                .await?,
        )?;
        self.made = Some(command.made(written.index, call.shared.cluster.now()));
        Ok(written.showing(Some(drawn)))
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let rows = call
            .shared
            .cluster
            .view()
            .read()
            .api_keys_after(written.index.checked_sub(1), 1);
        let row = rows
            .first()
            .map(|row| &**row)
            .filter(|row| row.index == written.index);
        // If this node hasn't applied the entry yet, use the key built from the request. Otherwise,
        // the secret would be lost.
        let row = still_there("the API key", row.or(self.made.as_ref()))?;
        let mut answer = HttpResponse::Created();
        answer.insert_header((LOCATION, format!("/admin/v1/api-keys/{}", row.id)));
        handed_over(call, answer, &written, row)
    }
}

/// `POST /admin/v1/api-keys/{key_id}/rotate`
pub(crate) struct ApiKeyRotation {
    id: ApiKeyId,
    overlap_ms: u64,
    rotated: Option<ApiKey>,
}

impl WriteRequest for ApiKeyRotation {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let id = id_of(call)?;
        Ok(Self {
            id,
            overlap_ms: overlap_ms(call.optional_body().await?)?,
            rotated: None,
        })
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let (old, now) = (
            row(call, self.id).ok_or_else(unknown)?,
            call.shared.cluster.now(),
        );
        may_grant(&call.caller, ApiScopes::of_bits(old.scopes))?;
        if let Some(at) = old.expires_at.filter(|at| now >= *at) {
            return Err(Problem::new(
                Kind::Conflict,
                format!("the API key expired at {at}; create a new one"),
            )
            .into());
        }
        let drawn = random::token_bytes();
        let command = RotateApiKey {
            id: self.id,
            hash: tokens::hash_key(&tokens::api_key_of(drawn)),
            overlap_ms: self.overlap_ms,
        };
        let written = AppliedWrite::from_done(
            call.service()
                .propose(Command::RotateApiKey(command.clone()), Some(&drawn))
                .await?,
        )?;
        self.rotated = Some(command.rotated(&old, now));
        Ok(written.showing(Some(drawn)))
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let present = row(call, self.id);
        let has_it = |row: &&ApiKey| {
            self.rotated
                .as_ref()
                .is_none_or(|rotated| row.hash == rotated.hash)
        };
        let row = still_there(
            "the API key",
            present.as_deref().filter(has_it).or(self.rotated.as_ref()),
        )?;
        handed_over(call, HttpResponse::Ok(), &written, row)
    }
}

/// `DELETE /admin/v1/api-keys/{key_id}`: revokes a key. The key may have scopes that the caller
/// lacks, because a revocation grants nothing.
pub(crate) struct ApiKeyRevocation(ApiKeyId);

impl WriteRequest for ApiKeyRevocation {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        id_of(call).map(Self)
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        if let Some(row) = row(call, self.0) {
            call.selects(Some(row.name.clone()), None);
        }
        Ok(call
            .service()
            .write(Command::RevokeApiKey(RevokeApiKey { id: self.0 }), None)
            .await?)
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let mut response = WritePosition::at(call, written.index)?;
        about(&mut response, &self.0.0);
        Ok(response)
    }
}

fn id_of(call: &Call) -> Result<ApiKeyId, Problem> {
    call.part("key_id")?.parse().map_err(|error| {
        Problem::new(
            Kind::UnknownApiKey,
            format!("there is no such API key: {error}"),
        )
    })
}

fn row(call: &Call, id: ApiKeyId) -> Option<Arc<ApiKey>> {
    call.shared.cluster.view().read().api_key(id).cloned()
}

fn unknown() -> Problem {
    problems::refused(Refusal::UnknownApiKey(()))
}

pub(super) fn may_grant(caller: &Caller, wanted: ApiScopes) -> Result<(), Problem> {
    caller
        .scopes
        .first_lacking(wanted)
        .map_or(Ok(()), |lacking| Err(Problem::scope(lacking)))
}

/// Builds the response that contains the secret. A retry fails if the secret has since been
/// replaced.
fn handed_over(
    call: &Call,
    mut answer: HttpResponseBuilder,
    written: &AppliedWrite,
    row: &ApiKey,
) -> HandlerResult {
    let key = tokens::api_key_of(written.must_have_shown()?);
    let hash = tokens::hash_key(&key);
    let opens = row.hash == hash
        || row
            .previous
            .as_ref()
            .is_some_and(|previous| previous.hash == hash);
    still_there("the secret in that response", opens.then_some(()))?;
    call.selects(Some(format!("key_id {} ({})", row.id, row.name)), None);
    let api_key = ApiKeyShape::new(row, call.shared.cluster.now());
    let mut response = answer
        .insert_header((CACHE_CONTROL, "no-store"))
        .json(ApiKeyShown {
            api_key,
            key: Some(key),
        });
    about(&mut response, &row.id.0);
    Ok(response)
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ApiKeyShown {
    pub api_key: ApiKeyShape,
    /// The secret. It is returned only when the key is created or rotated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// An API key, without its secret.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ApiKeyShape {
    pub id: AsText<ApiKeyId>,
    pub name: String,
    pub application: String,
    pub scopes: Vec<String>,
    #[serde(default)]
    #[schemars(!default)]
    pub own_sessions: bool,
    #[serde(default)]
    #[schemars(!default)]
    pub new_key_at_login: bool,
    pub created_at: AsText<Timestamp>,
    pub created_by: String,
    pub expires_at: Option<AsText<Timestamp>>,
    pub rotated_at: Option<AsText<Timestamp>>,
    /// When the secret from before the last rotation stops being valid, or `null` if it is no
    /// longer valid.
    pub overlap_until: Option<AsText<Timestamp>>,
    pub last_used_at: Option<AsText<Timestamp>>,
}

impl ApiKeyShape {
    pub(super) fn new(key: &ApiKey, now: Timestamp) -> Self {
        Self {
            id: AsText(key.id),
            name: key.name.clone(),
            application: key.application.clone(),
            scopes: ApiScopes::of_bits(key.scopes)
                .names()
                .into_iter()
                .map(str::to_owned)
                .collect(),
            own_sessions: key.has_own_sessions_only(),
            new_key_at_login: key.gets_new_key_at_login(),
            created_at: AsText(key.created_at),
            created_by: key.created_by.clone(),
            expires_at: key.expires_at.map(AsText),
            rotated_at: key.rotated_at.map(AsText),
            overlap_until: key.overlap_until(now).map(AsText),
            last_used_at: key.last_used_at.map(AsText),
        }
    }
}

/// A validated [`NewKeyRequest`].
#[derive(Debug)]
struct CheckedApiKey {
    name: String,
    application: String,
    scopes: ApiScopes,
    /// Whether the key may act only on sessions of its own application.
    own_sessions: bool,
    /// Whether the application generates a new session key at each login.
    new_key_at_login: bool,
    expires_at: Option<Timestamp>,
}

impl CheckedApiKey {
    /// Returns the scopes and flags as the bit set that the state stores.
    fn bits(&self) -> u32 {
        let bit = |yes, bit| if yes { bit } else { 0 };
        self.scopes.bits()
            | bit(self.own_sessions, OWN_SESSIONS)
            | bit(self.new_key_at_login, NEW_KEY_AT_LOGIN)
    }

    fn check(body: NewKeyRequest, now: Timestamp) -> Result<Self, Problem> {
        let (name, application) = (
            name("name", body.name)?,
            body.application
                .map(|text| name("application", text))
                .transpose()?,
        );
        let (scopes, own_sessions) = (scopes_of(body.scopes)?, body.own_sessions.unwrap_or(false));
        if own_sessions && scopes.has_admin() {
            return Err(Problem::field(
                "own_sessions cannot be combined with admin scopes; remove one or the other",
            ));
        }
        let expires_at = expires_at(body.expires_in_seconds, body.expires_at, now)?;
        Ok(Self {
            application: application.unwrap_or_else(|| name.clone()),
            name,
            scopes,
            own_sessions,
            new_key_at_login: body.new_key_at_login.unwrap_or(false),
            expires_at,
        })
    }
}

/// The API key to create.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewKeyRequest {
    /// A unique name. It appears in records, such as the audit log.
    pub name: String,
    /// The `client_id` of the sessions that the key creates. Defaults to the name. A key for a
    /// registered application always has `own_sessions` and cannot have any `admin` scope.
    pub application: Option<String>,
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
    pub expires_at: Option<DateTime>,
}

/// How long the old secret remains valid after the rotation. Defaults to 0.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateKeyRequest {
    pub overlap_seconds: Option<u64>,
}

pub(super) fn name(member: &str, text: String) -> Result<String, Problem> {
    if holds_credential(&text) {
        return Err(Problem::field(format!(
            "{member} contains a credential, and names appear in logs; choose a different name"
        )));
    }
    check_name(member, &text).map_err(|error| Problem::field(error.to_string()))?;
    Ok(text)
}

fn scopes_of(names: Vec<String>) -> Result<ApiScopes, Problem> {
    check_count("scopes", names.len(), SCOPES_MAX)?;
    let known = || ApiScopes::ALL.names().join(", ");
    if names.is_empty() {
        return Err(Problem::field(format!(
            "scopes must include at least one of {}",
            known()
        )));
    }
    let mut scopes = ApiScopes::NONE;
    for name in names {
        let unknown = || {
            Problem::field(format!(
                "scopes: {} is not a scope; choose from {}",
                printable(&name),
                known()
            ))
        };
        scopes = scopes.with(ApiScope::of_name(&name).ok_or_else(unknown)?);
    }
    Ok(scopes)
}

fn expires_at(
    in_seconds: Option<u64>,
    at: Option<DateTime>,
    now: Timestamp,
) -> Result<Option<Timestamp>, Problem> {
    match (in_seconds, at.map(|DateTime(at)| at)) {
        (Some(_), Some(_)) => Err(Problem::field(
            "expires_in_seconds and expires_at are mutually exclusive; send only one of them",
        )),
        (Some(seconds), None) if (1..=EXPIRES_IN_MAX_SECONDS).contains(&seconds) => {
            Ok(Some(now.plus_ms(seconds * 1000)))
        }
        (Some(_), None) => Err(Problem::field(format!(
            "expires_in_seconds must be 1 to {EXPIRES_IN_MAX_SECONDS}"
        ))),
        (None, Some(at)) if at <= now => Err(Problem::field(format!(
            "expires_at must be in the future; cluster time is {now}"
        ))),
        (None, at) => Ok(at),
    }
}

fn overlap_ms(body: JsonObject) -> Result<u64, Problem> {
    const MAX_SECONDS: u64 = API_KEY_OVERLAP_MAX_MS / 1000;
    match body.read::<RotateKeyRequest>()?.overlap_seconds {
        Some(seconds) if seconds > MAX_SECONDS => Err(Problem::field(format!(
            "overlap_seconds must be at most {MAX_SECONDS}"
        ))),
        seconds => Ok(seconds.unwrap_or(0) * 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_model::domain::{PreviousApiKey, SecretHash};
    use curfew_service::json;
    use serde_json::{Value, json};

    const NOW: Timestamp = Timestamp(1_767_261_600_000);

    fn fields(body: &Value) -> JsonObject {
        json::parse_object(body.to_string().as_bytes()).expect("an object")
    }

    fn read(body: &Value) -> Result<CheckedApiKey, Problem> {
        CheckedApiKey::check(fields(body).read()?, NOW)
    }

    #[test]
    fn a_new_key_is_read_with_its_defaults() {
        let new = read(&json!({"name": "billing", "scopes": ["sessions:read", "sessions:write", "sessions:read"]})).expect("a key");
        assert_eq!(
            (new.name.as_str(), new.application.as_str(), new.expires_at),
            ("billing", "billing", None)
        );
        assert_eq!(new.scopes.names(), ["sessions:read", "sessions:write"]);
        let with = |more: Value| {
            let mut body =
                json!({"name": "billing", "application": "shop", "scopes": ["admin:read"]});
            body.as_object_mut()
                .expect("an object")
                .extend(more.as_object().expect("an object").clone());
            read(&body).expect("a key")
        };
        assert_eq!(with(json!({})).application, "shop");
        assert_eq!(
            with(json!({"expires_in_seconds": 60})).expires_at,
            Some(NOW.plus_ms(60_000))
        );
        assert_eq!(
            with(json!({"expires_at": "2026-01-01T10:00:00.001Z"})).expires_at,
            Some(NOW.plus_ms(1))
        );
    }

    #[test]
    fn error_names_the_wrong_member() {
        let good = json!({"name": "billing", "scopes": ["sessions:read"]});
        for (member, wrong) in [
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
            let mut body = good.clone();
            body[member] = wrong.clone();
            assert!(
                read(&body).expect_err(member).detail().contains(member),
                "{member}: {wrong}"
            );
        }
        let unknown =
            read(&json!({"name": "n", "scopes": ["sessions:admin"]})).expect_err("no such scope");
        for scope in ApiScope::ALL {
            assert!(
                unknown.detail().contains(scope.name()),
                "{}",
                unknown.detail()
            );
        }
        let both = read(
            &json!({"name": "n", "scopes": ["admin:read"], "expires_in_seconds": 1, "expires_at": "2027-01-01T00:00:00.000Z"}),
        );
        assert!(both.expect_err("two").detail().contains("only one"));
    }

    #[test]
    fn overlap_is_bounded_and_defaults_to_zero() {
        let asked = |body: Value| overlap_ms(fields(&body));
        assert_eq!(asked(json!({})).expect("none"), 0);
        assert_eq!(
            asked(json!({"overlap_seconds": 3600})).expect("an hour"),
            3_600_000
        );
        assert_eq!(
            asked(json!({"overlap_seconds": 2_592_000})).expect("30 days"),
            API_KEY_OVERLAP_MAX_MS
        );
        assert!(
            asked(json!({"overlap_seconds": 2_592_001}))
                .expect_err("more")
                .detail()
                .contains("overlap_seconds")
        );
        assert!(asked(json!({"overlap_seconds": u64::MAX})).is_err());
    }

    #[test]
    fn api_key_is_shown_without_secret_or_hash() {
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
            }),
            created_at: Timestamp(0),
            rotated_at: Some(Timestamp(1)),
            expires_at: None,
            last_used_at: Some(Timestamp(2)),
            created_by: "root".to_owned(),
        };
        let shown =
            |now| serde_json::to_value(ApiKeyShape::new(&key, now)).expect("a shape is JSON");
        let expected = json!({"id": "key_AQEBAQEBAQEBAQEB", "name": "billing", "application": "shop", "scopes": ["sessions:read", "sessions:write"], "own_sessions": false, "new_key_at_login": false,
            "created_at": "1970-01-01T00:00:00.000Z", "created_by": "root", "expires_at": null, "rotated_at": "1970-01-01T00:00:00.001Z",
            "overlap_until": "2026-01-01T10:00:00.001Z", "last_used_at": "1970-01-01T00:00:00.002Z"});
        assert_eq!(shown(NOW), expected);
        assert_eq!(shown(NOW.plus_ms(1))["overlap_until"], Value::Null);
    }

    #[test]
    fn caller_cannot_grant_scopes_it_lacks() {
        let caller = Caller {
            scopes: ApiScopes::NONE
                .with(ApiScope::AdminWrite)
                .with(ApiScope::SessionsRead),
            ..Caller::ROOT
        };
        assert!(may_grant(&caller, ApiScopes::NONE.with(ApiScope::SessionsRead)).is_ok());
        let problem = may_grant(
            &caller,
            ApiScopes::NONE
                .with(ApiScope::SessionsRead)
                .with(ApiScope::AdminKeys),
        )
        .expect_err("too much");
        assert!(
            problem.kind() == Kind::InsufficientScope && problem.detail().contains("admin:keys")
        );
        assert!(may_grant(&Caller::ROOT, ApiScopes::of_bits(u32::MAX)).is_ok());
        assert!(
            may_grant(&caller, ApiScopes::of_bits(1 << 31)).is_err(),
            "what a newer release has granted is not given away either"
        );
    }
}
