//! Validates the login field, with which a stored session describes its login. `state/src/rows/logins.rs`
//! has the rules.

use super::fields::{
    FactorRequest, validate_attributes, validate_claims, validate_factors, validate_lifetime,
    validate_tags,
};
use super::start::{REV_MAX, StartContext, check_data_size, check_factor_age, check_jwt_size};
use crate::call::ServiceCall;
use crate::error::Problem;
use crate::json::{self, JsonObject, sanitize_name};
use aws_lc_rs::digest::{Context, SHA256};
use curfew_crypto::tokens::JwtContent;
use curfew_model::command::{LoginField, StoreSession};
use curfew_model::domain::{
    Actor, LoginId, Session, SessionLimits, Timestamp, check_reason, check_user_id,
};
use curfew_values::LoginFieldText;
use serde::Deserialize;
use serde_json::{Map, Value};

/// A shorter ID is unlikely to be random, and two logins with the same ID would count as one.
const LOGIN_ID_BYTES: std::ops::RangeInclusive<usize> = 8..=255;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FieldRequest {
    user_id: Value,
    login_id: String,
    claims: Option<Value>,
    attributes: Option<Value>,
    tags: Option<Vec<String>>,
    factors: Option<Vec<FactorRequest>>,
    actor: Option<ActorRequest>,
    id_token: Option<String>,
    idle_timeout_seconds: Option<u64>,
    max_age_seconds: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ActorRequest {
    user_id: Value,
    reason: String,
}

#[derive(Clone)]
pub struct ValidField {
    pub field: LoginField,
    pub tags: Vec<String>,
    pub actor: Option<Actor>,
    pub id_token: Option<String>,
}

/// Returns `None` if the field belongs to someone other than `user`, so it is left over from an earlier
/// login.
pub fn parse_login_field(
    text: &LoginFieldText,
    (application, user): (&str, &str),
    now: Timestamp,
) -> Result<Option<ValidField>, Problem> {
    let Ok(Value::Object(members)) = json::parse_value(&text.json) else {
        let reason = "it must be a map, or a string of JSON with an object and no duplicate names; in Go and Java, store it as a string";
        return Err(invalid(reason));
    };
    let named_user = members
        .get("user_id")
        .map(|id| parse_user_id("user_id", id));
    if matches!(named_user, Some(Ok(other)) if other != user) {
        return Ok(None);
    }
    if let Some(path) = &text.unreadable {
        return Err(invalid(&format!(
            "{} is too large, or is not a string, number, Boolean, list, or map; write a time as an RFC 3339 string",
            sanitize_name(path)
        )));
    }
    let request = json::parse_object(&text.json).and_then(JsonObject::deserialize);
    let digest = u64::from_be_bytes(hash(&[&text.json]));
    let valid = request.and_then(|request| validate(request, (application, digest), now));
    valid.map(Some).map_err(|problem| invalid(problem.detail()))
}

fn validate(
    request: FieldRequest,
    (application, digest): (&str, u64),
    now: Timestamp,
) -> Result<ValidField, Problem> {
    let user = parse_user_id("user_id", &request.user_id)?;
    if !LOGIN_ID_BYTES.contains(&request.login_id.len()) {
        return Err(Problem::invalid_field(
            "login_id must be a random string of 8 to 255 bytes, which is new for each login",
        ));
    }
    let actor = request.actor.map(|actor| validate_actor(actor, &user));
    let actor = actor.transpose()?;
    let factors = request.factors.unwrap_or_default();
    if let Some(index) = factors.iter().position(|factor| factor.at.is_none()) {
        let detail = format!("factors[{index}].at is required");
        return Err(Problem::invalid_field(detail));
    }
    let mut factors = validate_factors(factors, now)?;
    // The staff member has proven these factors, and the user hasn't.
    factors.retain(|_| actor.is_none());
    let owner = actor.as_ref().map_or(&user, |actor| &actor.user_id);
    let attributes = parse_object("attributes", request.attributes)?;
    let idle_timeout = request.idle_timeout_seconds;
    let field = LoginField {
        id: LoginId(hash(
            &[application, owner, &request.login_id].map(str::as_bytes),
        )),
        digest,
        claims: validate_claims(&parse_object("claims", request.claims)?.unwrap_or_default())?,
        attributes: attributes.as_ref().map(validate_attributes).transpose()?,
        factors,
        limits: SessionLimits {
            idle_timeout_ms: validate_lifetime("idle_timeout_seconds", idle_timeout, None)?,
            max_age_ms: validate_lifetime("max_age_seconds", request.max_age_seconds, None)?,
        },
    };
    Ok(ValidField {
        field,
        tags: validate_tags(request.tags.unwrap_or_default())?,
        actor,
        id_token: request.id_token,
    })
}

fn validate_actor(actor: ActorRequest, user: &str) -> Result<Actor, Problem> {
    let staff = parse_user_id("actor.user_id", &actor.user_id)?;
    check_reason(&actor.reason)
        .map_err(|error| Problem::invalid_field(format!("actor.{error}")))?;
    if staff == user {
        return Err(Problem::invalid_field(
            "actor.user_id must differ from user_id",
        ));
    }
    Ok(Actor::within_login(staff, actor.reason))
}

/// Frameworks store integer IDs as they are, so those are accepted too.
fn parse_user_id(name: &str, id: &Value) -> Result<String, Problem> {
    match id {
        Value::String(id) if check_user_id(id).is_ok() => Ok(id.clone()),
        Value::Number(id) if !id.is_f64() => Ok(id.to_string()),
        _ => Err(Problem::invalid_field(format!(
            "{name} must be an integer, or a string of 1 to 255 bytes without control characters"
        ))),
    }
}

fn parse_object(name: &str, value: Option<Value>) -> Result<Option<Map<String, Value>>, Problem> {
    match value {
        None => Ok(None),
        Some(Value::Object(object)) => Ok(Some(object)),
        // PHP can't tell an empty map from an empty list.
        Some(Value::Array(items)) if items.is_empty() => Ok(Some(Map::new())),
        Some(_) => Err(Problem::invalid_field(format!("{name} must be a map"))),
    }
}

fn hash<const BYTES: usize>(parts: &[&[u8]]) -> [u8; BYTES] {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    *(context.finish().as_ref().first_chunk()).expect("the hash has 32 bytes")
}

fn invalid(reason: &str) -> Problem {
    Problem::invalid_field(format!(
        "the session was not saved, because its `curfew` field is invalid: {reason}"
    ))
}

impl ServiceCall<'_> {
    /// Checks a changed field against the policy. Its factors and its ID token must be recent only at
    /// the start of a login.
    pub async fn check_login_field(
        self,
        put: &StoreSession,
        id_token: Option<&str>,
    ) -> Result<(), Problem> {
        let Some(field) = put.login_field() else {
            return Ok(());
        };
        let context = StartContext::current(self.service)?;
        let audience = Vec::from_iter(self.state().audience(&put.client_id));
        let content = JwtContent {
            session_id: put.session_id,
            rev: REV_MAX,
            changed_at: REV_MAX,
            user_id: put.user_id.as_deref(),
            actor_id: put.actor().map(|actor| actor.user_id.as_str()),
            client_id: &put.client_id,
            audience: &audience,
            started_at: context.now,
            factors: &field.factors,
            claims: &field.claims,
            tags: put.metadata.tags.as_deref().unwrap_or_default(),
        };
        let attributes = field.attributes.as_deref().unwrap_or("{}");
        let is_known = self.state().knows_login(field.id);
        let checks = async {
            check_data_size(
                Session::data_bytes_of(attributes, &field.claims),
                &context.policy,
            )?;
            check_jwt_size(self.service, content, &context)?;
            if !is_known {
                check_factor_age(&field.factors, field.limits.max_age_ms, &context)?;
                if let Some(id_token) = id_token {
                    self.build_provider_link(id_token).await?;
                }
            }
            Ok(())
        };
        checks.await.map_err(|problem: Problem| {
            if problem.kind().status() < 500 {
                invalid(problem.detail())
            } else {
                problem
            }
        })
    }
}
