//! Revokes sessions, selected by ID, credential, user, tag, provider, application, or creation
//! time.

mod wrong_field;

use super::operations::{self, request_guard};
use super::revocation_receipt::ReceiptSubject;
use super::revoke_response::{
    RevocationSummary, confirm_and_respond, confirm_silently, respond_without_confirmation,
};
use super::store_report::StoreReport;
use crate::format::etag;
use crate::request::call::{Call, HandlerResult};
use crate::request::confirm::ConfirmLevel;
use crate::request::handler::{EarlyReturn, WriteRequest};
use curfew_crypto::tokens::unverified_session_id;
use curfew_model::domain::check_reason;
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::Problem;
use curfew_service::json::{DateTime, JsonObject};
use curfew_service::sessions::revoke::RevokeOptions;
use curfew_service::sessions::selector::{
    Purpose, SelectorFields, SessionSelector, not_null, parse_id,
};
use curfew_service::write::AppliedWrite;
use curfew_state::OperationTotals;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wrong_field::find_wrong_field;

/// `POST /v1/sessions/revoke`
pub(crate) struct RevokeSessions(RevokeParams);

impl WriteRequest for RevokeSessions {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let mut request = RevokeParams::parse(call.body().await?)?;
        request.options.request = request_guard(call)?;
        let description = request.selector.describe(&call.service().state());
        let suffix = if request.dry_run { " (dry run)" } else { "" };
        call.set_audit_target(Some(description + suffix), request.options.reason.as_ref());
        if request.dry_run {
            call.mark_read_only();
            call.service().omit_from_audit_if_unknown(&request.selector);
        }
        call.service().authorize_revocation(&request.selector)?;
        if !request.dry_run && call.query.get("consistency").is_some() {
            return Err(Problem::invalid_field(
                "consistency is allowed only with dry_run; a revocation is always strict",
            ));
        }
        Ok(Self(request))
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        self.0.execute(call).await
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        self.0.respond(call, written).await
    }
}

/// `DELETE /v1/sessions/{session_id}`
pub(crate) struct DeleteSession(RevokeParams);

impl WriteRequest for DeleteSession {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let id = call.path_param("session_id")?;
        let id =
            parse_id(&id).map_err(|error| find_wrong_field("session_id", &id).unwrap_or(error))?;
        let selector = match etag::if_match(call.headers())? {
            expected if expected.is_specified() => SessionSelector::Version(id, expected),
            _ => SessionSelector::Id(id),
        };
        let EndRequest {
            reason,
            confirm: body_confirm,
        } = call.optional_body().await?.deserialize()?;
        let query_confirm = call
            .query
            .get("confirm")
            .map(|text| ConfirmLevel::parse(Some(text)))
            .transpose()?;
        if body_confirm
            .zip(query_confirm)
            .is_some_and(|(body_confirm, query_confirm)| body_confirm != query_confirm)
        {
            return Err(Problem::invalid_field(
                "confirm has different values in the body and the query string; send only one of them",
            ));
        }
        let reason = validate_reason(reason)?;
        call.set_audit_target(None, reason.as_ref());
        Ok(Self(RevokeParams {
            selector,
            options: RevokeOptions {
                reason,
                ..RevokeOptions::default()
            },
            confirm: body_confirm.or(query_confirm).unwrap_or_default(),
            dry_run: false,
            wrong_field: None,
        }))
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        self.0.execute(call).await
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        self.0.respond(call, written).await
    }
}

impl RevokeParams {
    async fn execute(&self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let service = call.service();
        if let Some(problem) = &self.wrong_field {
            let count = Box::pin(service.count_revocable(&self.selector, ReadConsistency::Strict));
            if count.await?.0.revoked == 0 {
                return Err(problem.clone().into());
            }
        }
        if !self.dry_run {
            return Ok(service
                .revoke_sessions(&self.selector, &self.options)
                .await?);
        }
        call.wait_for_position().await?;
        let consistency =
            ReadConsistency::parse(call.query.get("consistency"), ReadConsistency::Strict)?;
        let (totals, index) = service.count_revocable(&self.selector, consistency).await?;
        Err(respond_without_confirmation(call, self.summarize(call, totals), index, true)?.into())
    }

    async fn respond(&self, call: &Call, mut written: AppliedWrite) -> HandlerResult {
        let subject = Some(ReceiptSubject {
            selector: self.selector.clone(),
            reason: self.options.reason.clone(),
        });
        let totals = finish_revocation(call, &self.selector, &mut written).await?;
        // The users were known when the token was replaced, and the caller must receive that token.
        if written.secret.is_none()
            && let Err(problem) = (call.service()).ensure_users_known(&self.selector, &totals)
        {
            confirm_silently(call, written, self.confirm).await?;
            return Err(problem);
        }
        confirm_and_respond(
            call,
            written,
            self.summarize(call, totals),
            self.confirm,
            &log_subject(&self.selector),
            subject,
        )
        .await
    }

    fn summarize(&self, call: &Call, totals: OperationTotals) -> RevocationSummary {
        let revoked = totals.revoked;
        let SessionSelector::Matching(criteria) = &self.selector else {
            return RevocationSummary {
                revoked,
                ..RevocationSummary::default()
            };
        };
        let service = call.service();
        let state = service.state();
        let covered = service.covered_stores(&state, criteria).into_iter();
        let affected_apps = covered.filter(|_| criteria.user_id.is_some());
        let may_have_missed_sessions = |report: &StoreReport| {
            state.lacks_users(&report.application) && state.may_store_logins(&report.application)
                || report.reading_again
                || report.unreadable > 0
                || revoked == 0 && report.may_have_unidentified_logins()
        };
        let reports = affected_apps.map(|application| StoreReport::new(&state, application));
        RevocationSummary {
            revoked,
            stored_sessions: reports.filter(may_have_missed_sessions).collect(),
            applications: Some(totals.applications),
            ..RevocationSummary::default()
        }
    }
}

/// Waits until the revocation has reached all of its sessions.
pub(super) async fn finish_revocation(
    call: &Call,
    selector: &SessionSelector,
    written: &mut AppliedWrite,
) -> Result<OperationTotals, Problem> {
    match selector {
        SessionSelector::Matching(_) => {
            call.service()
                .finish_operation(written, Purpose::Revoke)
                .await
        }
        _ => Ok(OperationTotals {
            revoked: written.count.unwrap_or(0),
            ..OperationTotals::default()
        }),
    }
}

/// Returns the bytes that identify the target in the request log, which records only their keyed
/// hash.
pub(super) fn log_subject(selector: &SessionSelector) -> Vec<u8> {
    match selector {
        SessionSelector::Id(id) | SessionSelector::Version(id, _) => id.0.to_vec(),
        SessionSelector::Token(hash) => hash.0.to_vec(),
        SessionSelector::Jwt(jwt) => unverified_session_id(jwt)
            .map(|id| id.0.to_vec())
            .unwrap_or_default(),
        SessionSelector::Matching(criteria) => operations::log_subject(criteria).to_vec(),
        SessionSelector::IssuedBefore(timestamp) => timestamp.0.to_be_bytes().to_vec(),
        SessionSelector::Application(application) => application.as_bytes().to_vec(),
        SessionSelector::Browser(_, presented) => {
            presented.as_deref().map(log_subject).unwrap_or_default()
        }
    }
}

/// Options for revoking a session.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct EndRequest {
    /// The reason for the revocation, which verifiers receive in the revocation feed.
    reason: Option<String>,
    /// How far the revocation must propagate before the node responds. The default is `quorum`.
    confirm: Option<ConfirmLevel>,
}

/// The sessions to revoke, and options.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeRequest {
    /// Revokes one session. Send exactly one of `session_id`, `session_token`, `session_jwt`,
    /// `application`, and `issued_before`. Alternatively, send any of `user_id`, `tag`, and `provider`,
    /// which you can narrow with the last two. A session must then meet every condition. Omit the fields
    /// that you don't use, because a null or empty one is an error.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    pub session_id: Option<String>,
    /// Revokes the session that this token belongs to.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    pub session_token: Option<String>,
    /// Revokes the session that this JWT belongs to.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    pub session_jwt: Option<String>,
    /// Logs a browser out: revokes all of its sessions, and rejects logins and data writes with this
    /// ID for a minute. Send it alone, or with the browser's `session_id`, `session_token`, or
    /// `session_jwt`.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    pub browser_id: Option<String>,
    /// Revokes all of this user's sessions. If your API key reaches several applications that don't
    /// share their users, and the ID has sessions in more than one of them, also send `application`
    /// or `all_applications`. Otherwise, the node returns 409 `user_ambiguous`.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    pub user_id: Option<String>,
    /// Revokes the sessions with this tag. As for `user_id`, the selection must be unambiguous.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    pub tag: Option<String>,
    /// Revokes the sessions that are linked to the identity provider with this name.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    pub provider: Option<String>,
    /// With `user_id`, `tag`, or `provider`, a session to keep active.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    pub except_session_id: Option<String>,
    /// If `true`, the same write replaces the token of the session in `except_session_id`, so that no
    /// copy of its token or JWTs survives. Store the new token from the response. Requires `user_id`
    /// and the additional scope `sessions:write`, and is not allowed for a stored session.
    pub replace_token: Option<bool>,
    /// Revokes all sessions created by this application's API keys. Use it after a key has leaked,
    /// and revoke the key first. To revoke the sessions of a different application, the API key
    /// also needs `admin:write`.
    ///
    /// When combined with `user_id`, `tag`, or `provider`, those sessions are revoked in that application and in the
    /// applications that share its users. If no application, API key, or session has this name, the
    /// node returns 400.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    pub application: Option<String>,
    /// With `user_id` or `tag`, revokes that name in every application that your API key reaches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub all_applications: Option<bool>,
    /// Revokes all sessions created before this time, which also requires `admin:write`. When
    /// combined with `user_id`, `tag`, or `provider`, it only narrows them and does not require
    /// `admin:write`.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "DateTime")]
    pub issued_before: Option<DateTime>,
    /// The reason for the revocation, which verifiers receive in the revocation feed.
    pub reason: Option<String>,
    /// How far the revocation must propagate before the node responds. The default is `quorum`.
    ///
    /// With `"confirm": "everywhere"` and the header `Accept: text/event-stream`, the response
    /// is a stream of Server-Sent Events. If `Accept` also allows JSON, the node returns the
    /// regular response. While the request is in progress, `progress` events report which nodes
    /// and verifiers have acknowledged the revocation. The last event is either `ended`, which
    /// contains the regular response, or `problem`, which contains `status`, `code`, and
    /// `detail`. If neither event arrives, the connection has failed, and you should retry with
    /// the same `Idempotency-Key`.
    ///
    /// A node confirms up to 256 revocations at a time. An additional one is still applied, and
    /// waits for up to a second. If it can't be confirmed, the status is 504, and you should retry
    /// with the same `Idempotency-Key`.
    pub confirm: Option<ConfirmLevel>,
    /// If `true`, only counts the sessions. With the `consistency=local` parameter, the node counts
    /// them from its local state.
    pub dry_run: Option<bool>,
}

/// A validated [`RevokeRequest`].
#[derive(Debug)]
pub(crate) struct RevokeParams {
    selector: SessionSelector,
    options: RevokeOptions,
    confirm: ConfirmLevel,
    dry_run: bool,
    /// The error to return if the selector matches nothing.
    wrong_field: Option<Problem>,
}

impl RevokeParams {
    fn parse(body: JsonObject) -> Result<Self, Problem> {
        let mut body: RevokeRequest = body.deserialize()?;
        let reason = validate_reason(body.reason.take())?;
        let confirm = body.confirm.unwrap_or_default();
        let dry_run = body.dry_run.unwrap_or(false);
        if dry_run && confirm == ConfirmLevel::Everywhere {
            return Err(Problem::invalid_field(
                "confirm=everywhere is not allowed with dry_run, because a dry run revokes nothing",
            ));
        }
        let replace_token = body.replace_token == Some(true);
        if replace_token && (dry_run || body.user_id.is_none() || body.except_session_id.is_none())
        {
            return Err(Problem::invalid_field(
                "send replace_token with user_id and except_session_id, and without dry_run",
            ));
        }
        let fields = SelectorFields {
            session_id: body.session_id.as_deref(),
            session_token: body.session_token.as_deref(),
            session_jwt: body.session_jwt.as_deref(),
            browser_id: body.browser_id.as_deref(),
            user_id: body.user_id.as_deref(),
            tag: body.tag.as_deref(),
            provider: body.provider.as_deref(),
            application: body.application.as_deref(),
            all_applications: body.all_applications == Some(true),
            issued_before: body.issued_before.map(|DateTime(at)| at),
            except_session_id: body.except_session_id.as_deref(),
        };
        let check = |field, value: Option<&str>| find_wrong_field(field, value?);
        if let Some(problem) = check("session_id", fields.session_id) {
            return Err(problem);
        }
        Ok(Self {
            selector: fields.parse()?,
            wrong_field: check("session_token", fields.session_token)
                .or_else(|| check("session_jwt", fields.session_jwt))
                .or_else(|| check("user_id", fields.user_id)),
            options: RevokeOptions {
                reason,
                request: None,
                replace_token,
            },
            confirm,
            dry_run,
        })
    }
}

fn validate_reason(reason: Option<String>) -> Result<Option<String>, Problem> {
    // An empty form field is sent as an empty string.
    let reason = reason.filter(|reason| !reason.is_empty());
    reason
        .as_deref()
        .map_or(Ok(()), check_reason)
        .map_err(|error| Problem::invalid_field(error.to_string()))?;
    Ok(reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_crypto::tokens::SessionToken;
    use curfew_model::domain::SessionId;
    use curfew_service::error::Kind;
    use curfew_service::json;
    use serde_json::{Value, json};

    fn parse(body: &Value) -> Result<RevokeParams, Problem> {
        RevokeParams::parse(json::parse_object(body.to_string().as_bytes())?)
    }

    fn parse_err(body: &Value) -> (Kind, String) {
        let problem = parse(body).expect_err(&format!("{body} was accepted"));
        (problem.kind(), problem.detail().to_owned())
    }

    const TIMESTAMP: &str = "2026-01-01T00:00:00.000Z";

    #[test]
    fn exactly_one_selector_is_required() {
        let id = SessionId([1; 16]).to_string();
        let token = SessionToken::from_bytes([2; 32]).reveal();
        for body in [
            json!({"session_id": id}),
            json!({"session_token": token}),
            json!({"session_jwt": "x"}),
            json!({"user_id": "u"}),
            json!({"issued_before": TIMESTAMP}),
            json!({"user_id": "u", "issued_before": TIMESTAMP}),
        ] {
            assert!(parse(&body).is_ok(), "{body}");
        }
        for body in [
            json!({}),
            json!({"session_id": id, "user_id": "u"}),
            json!({"session_id": id, "session_token": token}),
            json!({"session_jwt": "x", "user_id": "u"}),
            json!({"application": "a", "issued_before": TIMESTAMP}),
        ] {
            assert!(parse_err(&body).1.contains("exactly one"), "{body}");
        }
    }

    #[test]
    fn malformed_session_id_is_rejected_but_unknown_token_is_not() {
        for id in ["ses_x", "ses_AAAAAAAAAAAAAAAAAAAAAB", "undefined", "7"] {
            assert!(
                parse_err(&json!({"session_id": id}))
                    .1
                    .starts_with("session_id"),
                "{id}"
            );
        }
        let request = parse(&json!({"session_token": "cft_x"})).expect("valid request");
        assert!(matches!(request.selector, SessionSelector::Token(_)));
    }

    #[test]
    fn except_session_id_requires_user_id() {
        let id = SessionId([1; 16]).to_string();
        let request =
            parse(&json!({"user_id": "u", "except_session_id": id, "reason": "logout", "confirm": "quorum", "dry_run": true})).expect("valid request");
        assert!(request.dry_run && request.options.reason.as_deref() == Some("logout"));
        assert!(
            matches!(request.selector, SessionSelector::Matching(user) if user.except_session_id == Some(SessionId([1; 16])))
        );
        assert!(
            parse_err(&json!({"session_id": id, "except_session_id": id}))
                .1
                .contains("user_id")
        );
    }

    #[test]
    fn conflicting_options_are_rejected() {
        assert_eq!(
            parse_err(&json!({"user_id": "u", "confirm": "everywhere", "dry_run": true})).0,
            Kind::InvalidField
        );
        assert_eq!(
            parse_err(&json!({"user_id": "u", "started_before": TIMESTAMP})).0,
            Kind::UnknownField
        );
        assert_eq!(parse_err(&json!({"issued_before": TIMESTAMP, "except_session_id": SessionId([1; 16]).to_string()})).0, Kind::InvalidField);
    }

    #[test]
    fn error_mentions_invalid_field() {
        let id = SessionId([1; 16]).to_string();
        for (body, field) in [
            (json!({"session_id": ""}), "session_id"),
            (json!({"session_id": 7}), "session_id"),
            (json!({"session_token": ""}), "session_token"),
            (json!({"user_id": ""}), "user_id"),
            (
                json!({"user_id": "u", "except_session_id": "x"}),
                "except_session_id",
            ),
            (json!({"issued_before": "yesterday"}), "issued_before"),
            (json!({"session_id": id, "reason": "a\nb"}), "reason"),
            (
                json!({"session_id": id, "reason": "r".repeat(256)}),
                "reason",
            ),
            (json!({"session_id": id, "confirm": "all"}), "confirm"),
            (json!({"session_id": id, "dry_run": "yes"}), "dry_run"),
        ] {
            assert!(parse_err(&body).1.contains(field), "{body}");
        }
    }
}
