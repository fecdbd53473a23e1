//! Device routes, which let a session list and revoke the same user's other sessions. The
//! application sends the user's session token and does not need an API key.
//!
//! A session can see only sessions created by its own application, so these routes do not let an
//! API key with `own_sessions` access any additional sessions.

use super::device::{Attributes, DeviceActor};
use super::device_name::device_name;
use super::end::target_tag;
use super::ended::{EndedSessions, ended, session_id_warning};
use crate::format::cursor::List;
use crate::format::display::display;
use crate::format::page::page;
use crate::request::call::{Call, HandlerResult, about};
use crate::request::confirm::ConfirmLevel;
use crate::request::handler::{ReadRequest, Unwritten, WriteRequest};
use actix_web::HttpResponse;
use curfew_model::command::UserSelector;
use curfew_model::domain::{Session, SessionId, Timestamp};
use curfew_service::audit::open;
use curfew_service::error::Problem;
use curfew_service::find;
use curfew_service::sessions::end::RevokeTarget;
use curfew_service::sessions::search::UserFilter;
use curfew_service::write::AppliedWrite;
use curfew_state::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const REASON: &str = "ended by the user";

/// `GET /v1/devices`
pub(crate) struct ListDevices {
    limit: usize,
}

/// A user's devices. The calling device comes first, followed by the others in order of most recent
/// use.
#[derive(Serialize, JsonSchema)]
pub(crate) struct DeviceList {
    devices: Vec<DeviceShape>,
}

/// An active session, as shown to its user. `device`, `place`, and `ip_address` come from the
/// attributes that your application stored with the session. Each is `null` if its attribute is not
/// a string. Escape these values before displaying them in a web page.
#[derive(Serialize, JsonSchema)]
struct DeviceShape {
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

impl DeviceShape {
    fn new(session: &Session, current: bool) -> Self {
        let attributes = Attributes::parse(&session.attributes);
        Self {
            session_id: session.id,
            current,
            device: attributes.text("user_agent").and_then(device_name),
            place: attributes.text("place").map(str::to_owned),
            ip_address: attributes.text("ip_address").map(str::to_owned),
            started_at: session.started_at,
            last_seen_at: session.last_seen_at,
            actor: DeviceActor::from_session(session),
        }
    }
}

impl ReadRequest for ListDevices {
    type Found = Vec<Arc<Session>>;

    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let (limit, _) = page(&call.query, List::Sessions)?;
        Ok(Self { limit })
    }

    fn decide(&self, call: &Call, state: &State, now: Timestamp) -> Result<Self::Found, Problem> {
        let mut found = call.service().devices(state, now)?;
        found.truncate(self.limit);
        Ok(found)
    }

    fn answer(&self, _: &Call, found: Self::Found) -> HandlerResult {
        let devices = found
            .iter()
            .enumerate()
            .map(|(at, session)| DeviceShape::new(session, at == 0))
            .collect();
        let mut response = HttpResponse::Ok().json(DeviceList { devices });
        if let Some(own) = found.first() {
            about(&mut response, own.user().as_bytes());
        }
        Ok(response)
    }
}

/// `POST /v1/devices/end`
pub(crate) struct EndDevices {
    target: RevokeTarget,
    warning: Option<&'static str>,
}

/// The devices to log out. Send `session_id` for one device, or `others` for all other devices.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct EndDevicesRequest {
    session_id: Option<String>,
    others: Option<bool>,
}

impl WriteRequest for EndDevices {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let EndDevicesRequest { session_id, others } = call.body().await?.read()?;
        let warning = session_id.as_deref().and_then(session_id_warning);
        let (target, shown) = match (session_id, others) {
            (Some(id), None | Some(false)) if !id.is_empty() => {
                let id = find::id_or_nobodys(&id);
                (RevokeTarget::Id(id), format!("session_id {id}"))
            }
            (None, Some(true)) => {
                let (service, now) = (call.service(), call.shared.cluster.now());
                let own = service.calling_session(&service.state(), now)?;
                let others = UserSelector {
                    user_id: own.user().to_owned(),
                    except_session_id: Some(own.id),
                };
                let shown = format!("the other sessions of user_id {}", open(own.user()));
                (RevokeTarget::User(others, UserFilter::default()), shown)
            }
            _ => {
                return Err(Problem::field(
                    "send either session_id, or others set to true",
                ));
            }
        };
        call.selects(Some(shown), None);
        Ok(Self { target, warning })
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        Ok(call
            .service()
            .end(&self.target, Some(REASON), false)
            .await?)
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let counted = EndedSessions {
            revoked: written.count.unwrap_or(0),
            warning: self.warning,
            ..EndedSessions::default()
        };
        ended(
            call,
            written,
            counted,
            ConfirmLevel::Quorum,
            &target_tag(&self.target),
            None,
        )
        .await
    }
}
