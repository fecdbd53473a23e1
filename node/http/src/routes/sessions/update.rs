//! Updates a session by applying merge patches (RFC 7396) to its attributes and claims, or by
//! adding a factor. A change that applies immediately also invalidates the session's older JWTs.

use super::change_receipt::ChangeReceipt;
use super::operations::{request_guard, validate_limits};
use super::response::SessionResponse;
use crate::format::etag;
use crate::request::call::{Call, HandlerResult, set_log_subject};
use crate::request::confirm::ConfirmLevel;
use crate::request::handler::{EarlyReturn, WriteRequest};
use actix_web::HttpResponse;
use actix_web::http::header::ETAG;
use curfew_crypto::tokens::{VerifiedJwt, hash_session_secret};
use curfew_model::domain::{SessionId, TAGS_MAX, Timestamp};
use curfew_service::error::Problem;
use curfew_service::lookup::{self, SessionWithStatus};
use curfew_service::sessions::fields::{FactorRequest, validate_factor, validate_tags};
use curfew_service::sessions::update::{ObjectUpdate, SessionUpdate};
use curfew_service::sessions::versions::ExpectedVersions;
use curfew_service::write::AppliedWrite;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

pub(crate) const PATCH_CONTENT_TYPES: &[&str] =
    &["application/json", "application/merge-patch+json"];

/// `PATCH /v1/sessions/{session_id}`
pub(crate) struct UpdateSession {
    id: SessionId,
    expected: ExpectedVersions,
    request: ChangeRequest,
    replaced_jwt: Option<VerifiedJwt>,
}

impl WriteRequest for UpdateSession {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let id = lookup::parse_session_id(&call.path_param("session_id")?)?;
        let expected = etag::if_match(call.headers())?;
        Ok(Self {
            id,
            expected,
            replaced_jwt: None,
            request: call
                .body_with_content_type(PATCH_CONTENT_TYPES)
                .await?
                .deserialize()?,
        })
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let now = call.shared.cluster.now();
        let mut change = validate_change(self.request.clone(), self.expected.clone(), now)?;
        change.request = request_guard(call)?;
        if let Some(jwt) = &self.request.replaces_jwt {
            self.replaced_jwt = Some(call.service().verify_replaced_jwt(self.id, jwt).await?);
        }
        let needs_confirmation = self.request.confirm.is_everywhere();
        Ok(call
            .service()
            .update_session(self.id, change, needs_confirmation)
            .await?)
    }

    /// Returns the updated session and its new token, if any. For an immediate change, the response
    /// also reports how far the change has propagated.
    async fn respond(&self, call: &Call, mut written: AppliedWrite) -> HandlerResult {
        let ChangeRequest { apply, confirm, .. } = self.request;
        let is_immediate = apply == Some(Apply::Now)
            || confirm.is_everywhere()
            || written.session()?.session.changed_at == written.index;
        let receipt = if is_immediate {
            Some(ChangeReceipt::wait(call, &mut written, confirm).await?)
        } else {
            None
        };
        let SessionWithStatus { session, status } = written.session()?;
        let secret = written.secret().filter(|secret| {
            hash_session_secret(secret, session.rotation.is_some()) == session.token
        });
        let jwt = match &self.replaced_jwt {
            Some(old) => call.service().replace_jwt(old, &written)?,
            None => None,
        };
        let mut body = SessionResponse::new(session, status)?;
        if let Some(jwt) = &jwt {
            body = body.with_jwt(jwt);
        }
        if let Some(secret) = secret {
            body = body.with_secret(secret);
        }
        if let Some(receipt) = receipt {
            body = body.with_receipt(receipt);
        }
        let mut response = body.respond(
            HttpResponse::Ok().insert_header((ETAG, etag::from_version(session.version))),
        )?;
        set_log_subject(&mut response, &session.id.0);
        Ok(response)
    }
}

/// Deserializes a merge patch. `null` clears all fields.
fn deserialize_merge<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ObjectUpdate, D::Error> {
    Option::deserialize(deserializer)
        .map(|patch| patch.map_or(ObjectUpdate::Replace(Map::new()), ObjectUpdate::Patch))
}

/// When services must see the new claims.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Apply {
    /// The next JWT contains the new claims. Services may accept an older JWT until it expires,
    /// which takes up to 5 minutes by default.
    NextJwt,
    /// Immediately. Within milliseconds, verifiers reject older JWTs with the code
    /// `session_changed`. The session remains active, and the client exchanges its JWT or session
    /// token for a new JWT.
    Now,
}

/// The changes to a session.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChangeRequest {
    /// A merge patch (RFC 7396), in which `null` removes a field.
    #[serde(default, deserialize_with = "deserialize_merge")]
    #[schemars(with = "Option<Map<String, Value>>")]
    attributes: ObjectUpdate,
    /// A merge patch, like `attributes`.
    #[serde(default, deserialize_with = "deserialize_merge")]
    #[schemars(with = "Option<Map<String, Value>>")]
    claims: ObjectUpdate,
    /// If `true`, `claims` replaces all of the session's claims instead of being merged. Use it to switch
    /// organizations. Requires both `claims` and `tags`.
    replace_claims: Option<bool>,
    /// Replaces all of the session's tags. Like the next two fields, it applies immediately.
    #[schemars(length(max = TAGS_MAX))]
    tags: Option<Vec<String>>,
    /// Lowers the idle timeout. If the session is already past it, the session is revoked, and the
    /// node returns 409 `session_ended`. Requires the additional scope `sessions:revoke`.
    #[schemars(range(min = 1))]
    idle_timeout_seconds: Option<u64>,
    /// Lowers the maximum age, in the same way as `idle_timeout_seconds`.
    #[schemars(range(min = 1))]
    max_age_seconds: Option<u64>,
    /// Adding a factor also replaces the session token, so store the new token in the cookie. Earlier
    /// JWTs are then rejected and can't be exchanged. The policy's `rotate_on_reauthentication`
    /// setting can disable both.
    ///
    /// A session stored through the Redis-compatible endpoint keeps its key. An anonymous session
    /// cannot have factors.
    add_factor: Option<FactorRequest>,
    /// A JWT of this session. Unless it has expired, the response contains a JWT with the new
    /// claims and no later expiry. Not allowed with `add_factor`.
    replaces_jwt: Option<String>,
    /// When the change takes effect for JWTs. The default is `now` if the update adds, changes, or
    /// removes a claim, or if `confirm` is `everywhere`. Otherwise, it is `next_jwt`.
    apply: Option<Apply>,
    /// How far the change must propagate before the node responds. The default is `quorum`, which
    /// is the only value that `"apply": "next_jwt"` allows.
    #[serde(default, skip_serializing_if = "is_default")]
    confirm: ConfirmLevel,
}

/// Keeps a default out of the schema, because client generators treat a `$ref` with a default as a
/// required field.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn validate_change(
    request: ChangeRequest,
    expected: ExpectedVersions,
    now: Timestamp,
) -> Result<SessionUpdate, Problem> {
    let ChangeRequest {
        attributes,
        claims,
        replace_claims,
        tags,
        idle_timeout_seconds,
        max_age_seconds,
        add_factor,
        replaces_jwt,
        apply,
        confirm,
    } = request;
    if replaces_jwt.is_some() && add_factor.is_some() {
        return Err(Problem::invalid_field(
            "replaces_jwt is not allowed with add_factor; use the new token to get a JWT",
        ));
    }
    let claims = match (claims, replace_claims) {
        (claims, None | Some(false)) => claims,
        (ObjectUpdate::Patch(claims), Some(true)) if tags.is_some() => {
            ObjectUpdate::Replace(claims)
        }
        _ => {
            return Err(Problem::invalid_field(
                "send replace_claims with both claims and tags",
            ));
        }
    };
    let limits = validate_limits(idle_timeout_seconds, max_age_seconds)?;
    let must_apply_now = tags.is_some() || !limits.is_empty();
    if must_apply_now && apply == Some(Apply::NextJwt) {
        return Err(Problem::invalid_field(
            "tags, idle_timeout_seconds, and max_age_seconds always apply now; omit apply",
        ));
    }
    let apply = apply.or((must_apply_now || confirm.is_everywhere()).then_some(Apply::Now));
    if apply == Some(Apply::NextJwt) && confirm.is_everywhere() {
        return Err(Problem::invalid_field(
            "confirm is allowed only with \"apply\": \"now\"; other changes reach a service with the next JWT",
        ));
    }
    let add_factor = add_factor
        .map(|factor| validate_factor("add_factor", factor, now))
        .transpose()?;
    Ok(SessionUpdate {
        expected,
        attributes,
        claims,
        add_factor,
        tags: tags.map(validate_tags).transpose()?,
        limits,
        request: None,
        revoke_old_jwts: apply.map(|apply| apply == Apply::Now),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_fixtures::session;
    use curfew_model::command::Patch;
    use curfew_model::domain::{Policy, Session};
    use curfew_service::error::Kind;
    use curfew_service::json;
    use serde_json::json;

    const NOW: Timestamp = Timestamp(1_767_261_600_000);

    fn parse(body: &Value, version: Option<u64>) -> Result<SessionUpdate, Problem> {
        let expected = version.map_or_else(ExpectedVersions::default, ExpectedVersions::only);
        validate_change(
            json::parse_object(body.to_string().as_bytes())?.deserialize()?,
            expected,
            NOW,
        )
    }

    fn compute_patch(body: &Value, current: &Session) -> Result<Patch, Problem> {
        parse(body, None)?.to_patch(current, None)
    }

    #[test]
    fn patch_keeps_omitted_fields_and_removes_null_fields() {
        let current = Session {
            claims: r#"{"a":1,"b":{"c":2,"d":3}}"#.to_owned(),
            ..session()
        };
        let patch = compute_patch(&json!({"claims": {"b": {"c": null}, "e": 4}}), &current)
            .expect("valid change");
        assert_eq!(
            (
                patch.claims.as_deref(),
                patch.attributes,
                patch.expected_version
            ),
            (Some(r#"{"a":1,"b":{"d":3},"e":4}"#), None, 1)
        );
        let patch = compute_patch(&json!({"attributes": null}), &current).expect("valid change");
        assert_eq!(
            (patch.attributes.as_deref(), patch.claims),
            (Some("{}"), None)
        );
    }

    #[test]
    fn limits_apply_to_the_merged_result() {
        let current = Session {
            claims: json!({"a": "x".repeat(2_000)}).to_string(),
            ..session()
        };
        assert!(compute_patch(&json!({"claims": {"b": "x".repeat(2_000)}}), &current).is_ok());
        assert!(
            compute_patch(&json!({"claims": {"b": "x".repeat(3_000)}}), &current)
                .expect_err("too large")
                .detail()
                .contains("4096")
        );
        assert!(
            compute_patch(
                &json!({"claims": {"a": null, "b": "x".repeat(3_000)}}),
                &current
            )
            .is_ok(),
            "removed claims don't count toward the limit"
        );
        assert!(
            compute_patch(&json!({"claims": {"sub": "me"}}), &current)
                .expect_err("reserved")
                .detail()
                .contains("sub")
        );
        let full = Session {
            factors: vec![session().factors[0].clone(); 16],
            ..session()
        };
        let factor =
            |method| json!({"add_factor": {"method": method, "at": "2026-01-01T10:00:00.000Z"}});
        assert!(
            compute_patch(&factor("otp"), &full)
                .expect_err("too many factors")
                .detail()
                .contains("16")
        );
        assert!(
            compute_patch(&factor("pwd"), &full).is_ok(),
            "a factor replaces an earlier one with the same method"
        );
    }

    #[test]
    fn new_factor_rotates_the_token_by_default() {
        let change = parse(
            &json!({"add_factor": {"method": "otp", "at": "2026-01-01T10:00:00.000Z"}}),
            None,
        )
        .expect("valid change");
        assert!(change.rotates_token(&Policy::default(), &session()));
        let no_rotation = Policy {
            rotate_on_reauthentication: false,
            ..Policy::default()
        };
        assert!(!change.rotates_token(&no_rotation, &session()));
        assert!(
            !parse(&json!({"claims": {}}), None)
                .expect("valid change")
                .rotates_token(&Policy::default(), &session())
        );
    }

    #[test]
    fn version_mismatch_is_rejected() {
        let patch_if_version = |version| {
            parse(&json!({"claims": {}}), version)
                .expect("valid change")
                .to_patch(&session(), None)
        };
        assert!(patch_if_version(Some(1)).is_ok() && patch_if_version(None).is_ok());
        assert_eq!(
            patch_if_version(Some(2))
                .expect_err("version mismatch")
                .kind(),
            Kind::VersionMismatch
        );
    }

    #[test]
    fn error_mentions_invalid_field() {
        for (body, field) in [
            (json!({"attributes": []}), "attributes"),
            (
                json!({"add_factor": {"method": "pwd", "at": 7}}),
                "add_factor.at",
            ),
            (
                json!({"add_factor": {"method": "pwd", "at": "2026-01-01T10:00:00.000Z", "x": 1}}),
                "add_factor.x",
            ),
            (json!({"user_id": "u"}), "user_id"),
        ] {
            assert!(
                parse(&body, None)
                    .expect_err("invalid request")
                    .detail()
                    .contains(field),
                "{body}"
            );
        }
    }
}
