//! Changes the claims or limits of all sessions that match a selector.

use super::{log_subject, request_guard, validate_limits};
use crate::request::call::{Call, HandlerResult, set_log_subject};
use crate::request::confirm::ConfirmLevel;
use crate::request::handler::{EarlyReturn, WriteRequest};
use crate::request::position;
use crate::routes::sessions::change_receipt::ChangeReceipt;
use actix_web::HttpResponse;
use curfew_model::command::SessionChange;
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::Problem;
use curfew_service::json::DateTime;
use curfew_service::scope::ApiScope;
use curfew_service::sessions::fields::validate_claims;
use curfew_service::sessions::selector::{Criteria, Purpose, SelectorFields, not_null};
use curfew_service::write::AppliedWrite;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The sessions to change, and the change. Send at least one of `user_id`, `tag`, and `provider`, and
/// at least one of `claims`, `idle_timeout_seconds`, and `max_age_seconds`.
// `Object` is generic so that a client can pass raw JSON without rounding large numbers.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeSessionsRequest<Object = Map<String, Value>> {
    /// Selects this user's sessions.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    pub user_id: Option<String>,
    /// Selects the sessions with this tag.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    pub tag: Option<String>,
    /// Selects the sessions that are linked to the identity provider with this name.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    pub provider: Option<String>,
    /// Narrows the selection to this application and, if the API key may change their sessions, those
    /// that share its users.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    pub application: Option<String>,
    /// If `true`, the selection may span applications that don't share their users. Otherwise, that
    /// fails with 409 `user_ambiguous`.
    pub all_applications: Option<bool>,
    /// Narrows the selection to the sessions created before this time.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "DateTime")]
    pub issued_before: Option<DateTime>,
    /// A session to leave unchanged.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    pub except_session_id: Option<String>,
    /// A merge patch (RFC 7396) for each session's claims, in which `null` removes a claim. If
    /// the result would be too large for any of the sessions, the node changes none.
    pub claims: Option<Object>,
    /// Lowers the idle timeout. Requires the additional scope `sessions:revoke`.
    #[schemars(range(min = 1))]
    pub idle_timeout_seconds: Option<u64>,
    /// Lowers the maximum age. Requires the additional scope `sessions:revoke`.
    #[schemars(range(min = 1))]
    pub max_age_seconds: Option<u64>,
    /// How far the change must propagate before the node responds. The default is `quorum`.
    pub confirm: Option<ConfirmLevel>,
    /// If `true`, only counts the selected sessions. Requires the additional scope `sessions:read`.
    pub dry_run: Option<bool>,
}

/// The result of a change of many sessions.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SessionsChanged {
    /// The number of sessions that were changed or, in a dry run, are selected.
    pub changed: u64,
    /// The number of sessions that were revoked instead, because they were past a new limit.
    pub revoked: u64,
    #[serde(flatten)]
    pub receipt: ChangeReceipt,
    /// `true` for a dry run, which changes nothing. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// `POST /v1/sessions/change`
pub(crate) struct ChangeSessions {
    criteria: Criteria,
    change: SessionChange,
    confirm: ConfirmLevel,
    dry_run: bool,
}

impl WriteRequest for ChangeSessions {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let body: ChangeSessionsRequest = call.body().await?.deserialize()?;
        let fields = SelectorFields {
            user_id: body.user_id.as_deref(),
            tag: body.tag.as_deref(),
            provider: body.provider.as_deref(),
            application: body.application.as_deref(),
            all_applications: body.all_applications == Some(true),
            issued_before: body.issued_before.map(|DateTime(at)| at),
            except_session_id: body.except_session_id.as_deref(),
            ..SelectorFields::default()
        };
        let criteria = fields.parse_criteria()?;
        let change = SessionChange {
            claims: body.claims.as_ref().map(validate_claims).transpose()?,
            limits: validate_limits(body.idle_timeout_seconds, body.max_age_seconds)?,
        };
        if change.claims.is_none() && change.limits.is_empty() {
            return Err(Problem::invalid_field(
                "send at least one of claims, idle_timeout_seconds, and max_age_seconds",
            ));
        }
        let (confirm, dry_run) = (body.confirm.unwrap_or_default(), body.dry_run == Some(true));
        if dry_run && confirm.is_everywhere() {
            return Err(Problem::invalid_field(
                "confirm=everywhere is not allowed with dry_run, because a dry run changes nothing",
            ));
        }
        let suffix = if dry_run { " (dry run)" } else { "" };
        call.set_audit_target(Some(criteria.describe() + suffix), None);
        Ok(Self {
            criteria,
            change,
            confirm,
            dry_run,
        })
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let service = call.service();
        if !self.dry_run {
            let (change, request) = (self.change.clone(), request_guard(call)?);
            return Ok(service
                .change_sessions(&self.criteria, change, request)
                .await?);
        }
        call.mark_read_only();
        call.caller.require_scope(ApiScope::SessionsRead)?;
        let preview =
            service.preview_operation(&self.criteria, Purpose::Change, ReadConsistency::Strict);
        let (selected, index) = preview.await?;
        let body = SessionsChanged {
            changed: selected.sessions(),
            revoked: 0,
            receipt: ChangeReceipt::wait(call, &mut AppliedWrite::at_index(index), self.confirm)
                .await?,
            dry_run: true,
        };
        Err(HttpResponse::Ok().json(body).into())
    }

    async fn respond(&self, call: &Call, mut written: AppliedWrite) -> HandlerResult {
        let totals = call
            .service()
            .finish_operation(&mut written, Purpose::Change)
            .await?;
        let mut response = HttpResponse::Ok().json(SessionsChanged {
            changed: totals.changed,
            revoked: totals.revoked,
            receipt: ChangeReceipt::wait(call, &mut written, self.confirm).await?,
            dry_run: false,
        });
        position::set_header(
            &mut response,
            position::from_index(&call.shared, written.index)?,
        );
        set_log_subject(&mut response, log_subject(&self.criteria));
        Ok(response)
    }
}
