//! Updates a session by applying merge patches (RFC 7396) to its attributes and claims, or by
//! adding a factor. A change that applies immediately also invalidates the session's older JWTs.

use super::input::{self, FactorRequest};
use super::receipt::ChangeReceipt;
use super::shape::SessionAnswer;
use crate::format::etag;
use crate::request::call::{Call, HandlerResult, about};
use crate::request::confirm::ConfirmLevel;
use crate::request::handler::{Unwritten, WriteRequest};
use actix_web::HttpResponse;
use actix_web::http::header::ETAG;
use curfew_crypto::tokens::hash_of_secret;
use curfew_model::domain::{SessionId, Timestamp};
use curfew_service::error::Problem;
use curfew_service::find::{self, FoundSession};
use curfew_service::sessions::change::{CheckedChange, Merge};
use curfew_service::sessions::versions::Expected;
use curfew_service::write::AppliedWrite;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

pub(crate) const PATCH_TYPES: &[&str] = &["application/json", "application/merge-patch+json"];

/// `PATCH /v1/sessions/{session_id}`
pub(crate) struct ChangeSession {
    id: SessionId,
    expected: Expected,
    request: ChangeRequest,
}

impl WriteRequest for ChangeSession {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let (id, expected) = (
            find::id_of(&call.part("session_id")?)?,
            etag::if_match(call.headers())?,
        );
        Ok(Self {
            id,
            expected,
            request: call.body_of_type(PATCH_TYPES).await?.read()?,
        })
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let now = call.shared.cluster.now();
        let change = check_change(self.request.clone(), self.expected.clone(), now)?;
        let confirms = self.request.confirm.confirms();
        Ok(call.service().change(self.id, change, confirms).await?)
    }

    /// Returns the updated session and its new token, if any. For an immediate change, the response
    /// also reports how far the change has propagated.
    async fn answer(&self, call: &Call, mut written: AppliedWrite) -> HandlerResult {
        let receipt = match self.request.apply {
            Apply::NextJwt => None,
            Apply::Now => {
                Some(ChangeReceipt::wait(call, &mut written, self.request.confirm).await?)
            }
        };
        let FoundSession { session, status } = written.session()?;
        let secret = written
            .shown()
            .filter(|secret| hash_of_secret(secret, session.rotation.is_some()) == session.token);
        let mut answer = SessionAnswer::new(session, status)?;
        if let Some(secret) = secret {
            answer = answer.with_secret(secret);
        }
        if let Some(receipt) = receipt {
            answer = answer.with_receipt(receipt);
        }
        let mut response = answer
            .respond(HttpResponse::Ok().insert_header((ETAG, etag::of_version(session.version))))?;
        about(&mut response, &session.id.0);
        Ok(response)
    }
}

/// Deserializes a merge patch. `null` clears all fields.
fn read_merge<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Merge, D::Error> {
    Option::deserialize(deserializer).map(|patch| patch.map_or(Merge::Clear, Merge::Patch))
}

/// When services must see the new claims.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Apply {
    /// The next JWT contains the new claims. Services may accept an older JWT until it expires,
    /// which takes up to 5 minutes by default.
    #[default]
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
    #[serde(default, deserialize_with = "read_merge")]
    #[schemars(with = "Option<Map<String, Value>>")]
    attributes: Merge,
    /// A merge patch, like `attributes`.
    #[serde(default, deserialize_with = "read_merge")]
    #[schemars(with = "Option<Map<String, Value>>")]
    claims: Merge,
    /// Adding a factor also replaces the session token, so store the new token in the cookie. The
    /// policy's `rotate_on_reauthentication` setting can disable this.
    ///
    /// A session stored through the Redis-compatible endpoint keeps its key. An anonymous session
    /// cannot have factors.
    add_factor: Option<FactorRequest>,
    #[serde(default)]
    apply: Apply,
    /// How far the change must propagate before the node responds. Allowed only with
    /// `"apply": "now"`. The default is `quorum`.
    #[serde(default, skip_serializing_if = "is_default")]
    confirm: ConfirmLevel,
}

/// Keeps a default out of the schema, because client generators treat a `$ref` with a default as a
/// required field.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn check_change(
    request: ChangeRequest,
    expected: Expected,
    now: Timestamp,
) -> Result<CheckedChange, Problem> {
    let ChangeRequest {
        attributes,
        claims,
        add_factor,
        apply,
        confirm,
    } = request;
    if apply == Apply::NextJwt && confirm == ConfirmLevel::Everywhere {
        return Err(Problem::field(
            "confirm is allowed only with \"apply\": \"now\"; other changes reach a service with the next JWT",
        ));
    }
    let add_factor = add_factor
        .map(|factor| input::factor("add_factor", factor, now))
        .transpose()?;
    Ok(CheckedChange {
        expected,
        attributes,
        claims,
        add_factor,
        at_once: apply == Apply::Now,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::session;
    use curfew_model::command::Patch;
    use curfew_model::domain::{Policy, Session};
    use curfew_service::error::Kind;
    use curfew_service::json;
    use serde_json::json;

    const NOW: Timestamp = Timestamp(1_767_261_600_000);

    fn read(body: &Value, version: Option<u64>) -> Result<CheckedChange, Problem> {
        let expected = version.map_or_else(Expected::default, Expected::only);
        check_change(
            json::parse_object(body.to_string().as_bytes())?.read()?,
            expected,
            NOW,
        )
    }

    fn computed(body: &Value, present: &Session) -> Result<Patch, Problem> {
        read(body, None)?.computed_from(present, None)
    }

    #[test]
    fn omitted_members_stay_and_null_removes_them() {
        let present = Session {
            claims: r#"{"a":1,"b":{"c":2,"d":3}}"#.to_owned(),
            ..session()
        };
        let patch =
            computed(&json!({"claims": {"b": {"c": null}, "e": 4}}), &present).expect("a change");
        assert_eq!(
            (
                patch.claims.as_deref(),
                patch.attributes,
                patch.expected_version
            ),
            (Some(r#"{"a":1,"b":{"d":3},"e":4}"#), None, 1)
        );
        let patch = computed(&json!({"attributes": null}), &present).expect("a change");
        assert_eq!(
            (patch.attributes.as_deref(), patch.claims),
            (Some("{}"), None)
        );
    }

    #[test]
    fn limits_apply_to_the_merged_result() {
        let present = Session {
            claims: json!({"a": "x".repeat(2_000)}).to_string(),
            ..session()
        };
        assert!(computed(&json!({"claims": {"b": "x".repeat(2_000)}}), &present).is_ok());
        assert!(
            computed(&json!({"claims": {"b": "x".repeat(3_000)}}), &present)
                .expect_err("too large")
                .detail()
                .contains("4096")
        );
        assert!(
            computed(
                &json!({"claims": {"a": null, "b": "x".repeat(3_000)}}),
                &present
            )
            .is_ok(),
            "what goes makes room"
        );
        assert!(
            computed(&json!({"claims": {"sub": "me"}}), &present)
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
            computed(&factor("otp"), &full)
                .expect_err("seventeen")
                .detail()
                .contains("16")
        );
        assert!(
            computed(&factor("pwd"), &full).is_ok(),
            "an earlier one of the same method makes room"
        );
    }

    #[test]
    fn new_factor_rotates_the_token_by_default() {
        let factor = read(
            &json!({"add_factor": {"method": "otp", "at": "2026-01-01T10:00:00.000Z"}}),
            None,
        )
        .expect("a change");
        assert!(factor.rotates_token(&Policy::default(), &session()));
        let kept = Policy {
            rotate_on_reauthentication: false,
            ..Policy::default()
        };
        assert!(!factor.rotates_token(&kept, &session()));
        assert!(
            !read(&json!({"claims": {}}), None)
                .expect("a change")
                .rotates_token(&Policy::default(), &session())
        );
    }

    #[test]
    fn another_version_is_refused() {
        let wish = |version| {
            read(&json!({"claims": {}}), version)
                .expect("a change")
                .computed_from(&session(), None)
        };
        assert!(wish(Some(1)).is_ok() && wish(None).is_ok());
        assert_eq!(
            wish(Some(2)).expect_err("another").kind(),
            Kind::VersionMismatch
        );
    }

    #[test]
    fn error_names_the_field() {
        for (body, names) in [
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
                read(&body, None)
                    .expect_err("refused")
                    .detail()
                    .contains(names),
                "{body}"
            );
        }
    }
}
