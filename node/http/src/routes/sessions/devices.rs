//! Device routes, which let a session list and revoke the same user's other sessions. The
//! application sends the user's session token and does not need an API key.
//!
//! A session can see only sessions created by its own application, so these routes do not let an
//! API key with `own_sessions` access any additional sessions.

use super::device_info::{Attributes, DeviceActor};
use super::operations::request_guard;
use super::revoke::{finish_revocation, log_subject};
use super::revoke_response::{RevocationSummary, confirm_and_respond};
use super::user_agent::device_name;
use crate::format::cursor::CursorKind;
use crate::format::display::display;
use crate::format::pagination::parse_page_params;
use crate::request::call::{Call, HandlerResult, set_log_subject};
use crate::request::confirm::ConfirmLevel;
use crate::request::handler::{EarlyReturn, ReadRequest, WriteRequest};
use actix_web::HttpResponse;
use curfew_model::domain::{Session, SessionId, Timestamp};
use curfew_service::error::Problem;
use curfew_service::fairness::LISTING_BYTES;
use curfew_service::sessions::revoke::RevokeOptions;
use curfew_service::sessions::selector::{Criteria, SessionSelector, not_null};
use curfew_service::write::AppliedWrite;
use curfew_state::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const REVOCATION_REASON: &str = "ended by the user";

/// `GET /v1/devices`
pub(crate) struct ListDevices {
    limit: usize,
}

/// A user's devices. The calling device comes first, followed by the others in order of most recent
/// use.
#[derive(Serialize, JsonSchema)]
pub(crate) struct DeviceList {
    devices: Vec<DeviceView>,
}

/// An active session, as shown to its user. `device`, `place`, and `ip_address` come from the
/// attributes that your application stored with the session. Each is `null` if its attribute is not
/// a string. Escape these values before displaying them in a web page.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "DeviceShape")]
struct DeviceView {
    #[serde(serialize_with = "display")]
    #[schemars(with = "String")]
    session_id: SessionId,
    /// `true` for the session that sent the request.
    current: bool,
    /// The browser and operating system, derived from the `user_agent` attribute.
    device: Option<String>,
    /// The `place` attribute.
    place: Option<String>,
    /// The `ip_address` attribute.
    ip_address: Option<String>,
    #[serde(serialize_with = "display")]
    #[schemars(with = "String")]
    started_at: Timestamp,
    #[serde(serialize_with = "display")]
    #[schemars(with = "String")]
    last_seen_at: Timestamp,
    /// The staff member who is impersonating the user. If set, this session is not one of the
    /// user's own devices.
    #[serde(skip_serializing_if = "Option::is_none")]
    actor: Option<DeviceActor>,
}

impl DeviceView {
    fn new(session: &Session, current: bool) -> Self {
        let attributes = Attributes::parse(&session.attributes);
        Self {
            session_id: session.id,
            current,
            device: attributes.get_str("user_agent").and_then(device_name),
            place: attributes.get_str("place").map(str::to_owned),
            ip_address: attributes.get_str("ip_address").map(str::to_owned),
            started_at: session.started_at,
            last_seen_at: session.last_seen_at,
            actor: DeviceActor::from_session(session),
        }
    }
}

impl ReadRequest for ListDevices {
    type Output = Vec<Arc<Session>>;
    const RESPONSE_BYTES: usize = LISTING_BYTES;

    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let (limit, _) = parse_page_params(&call.query, CursorKind::Sessions)?;
        Ok(Self { limit })
    }

    fn evaluate(
        &self,
        call: &Call,
        state: &State,
        now: Timestamp,
    ) -> Result<Self::Output, Problem> {
        let mut sessions = call.service().devices(state, now)?;
        sessions.truncate(self.limit);
        Ok(sessions)
    }

    fn respond(&self, _: &Call, sessions: Self::Output) -> HandlerResult {
        let devices = sessions
            .iter()
            .enumerate()
            .map(|(i, session)| DeviceView::new(session, i == 0))
            .collect();
        let mut response = HttpResponse::Ok().json(DeviceList { devices });
        if let Some(current) = sessions.first() {
            set_log_subject(&mut response, current.user().as_bytes());
        }
        Ok(response)
    }
}

/// `POST /v1/devices/end`
pub(crate) struct RevokeDevices {
    selector: SessionSelector,
    options: RevokeOptions,
}

/// The devices to log out. Send `session_id` for one device, or `others` for all other devices.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct EndDevicesRequest {
    /// A session ID from `GET /v1/devices`.
    #[serde(
        default,
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    session_id: Option<String>,
    /// If `true`, logs out every device except the caller's.
    others: Option<bool>,
    /// With `others`, also replaces the caller's token, so that no copy of it survives. Store the
    /// new token from the response. Not allowed for a stored session.
    replace_token: Option<bool>,
}

impl WriteRequest for RevokeDevices {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let EndDevicesRequest {
            session_id,
            others,
            replace_token,
        } = call.body().await?.deserialize()?;
        let replace_token = replace_token == Some(true);
        if replace_token && others != Some(true) {
            return Err(Problem::invalid_field(
                "replace_token is allowed only with others",
            ));
        }
        let selector = match (session_id, others) {
            (Some(id), None | Some(false)) => SessionSelector::Id(id.parse().map_err(|error| {
                Problem::invalid_field(format!(
                    "session_id: {error}; send a session ID from the list of devices"
                ))
            })?),
            (None, Some(true)) => {
                let service = call.service();
                let now = call.shared.cluster.now();
                let current = service.calling_session(&service.state(), now)?;
                SessionSelector::Matching(Criteria::other_devices(&current))
            }
            _ => {
                return Err(Problem::invalid_field(
                    "send either session_id, or others set to true",
                ));
            }
        };
        let description = selector.describe(&call.service().state());
        call.set_audit_target(Some(description), None);
        let options = RevokeOptions {
            reason: Some(REVOCATION_REASON.to_owned()),
            request: request_guard(call)?,
            replace_token,
        };
        Ok(Self { selector, options })
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        Ok(call
            .service()
            .revoke_sessions(&self.selector, &self.options)
            .await?)
    }

    async fn respond(&self, call: &Call, mut written: AppliedWrite) -> HandlerResult {
        let totals = finish_revocation(call, &self.selector, &mut written).await?;
        let summary = RevocationSummary {
            revoked: totals.revoked,
            ..RevocationSummary::default()
        };
        confirm_and_respond(
            call,
            written,
            summary,
            ConfirmLevel::Quorum,
            &log_subject(&self.selector),
            None,
        )
        .await
    }
}
