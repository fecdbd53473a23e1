//! Derives device information from a session's attributes, and defines the operator's view of a
//! session.

use super::response::{RevocationDetailsView, ended_at, revocation_from_status, status_name};
use super::user_agent::{device_name, parse_browser, parse_model, parse_os};
use crate::format::display::{display, display_option};
use curfew_model::domain::{Position, Session, SessionId, SessionStatus, Timestamp};
use curfew_state::State;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};
use std::sync::Arc;

pub(crate) struct Attributes(Map<String, Value>);

impl Attributes {
    pub(crate) fn parse(json: &str) -> Self {
        Self(serde_json::from_str(json).unwrap_or_default())
    }

    /// Returns an attribute if it is a non-empty string.
    pub(super) fn get_str(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str().filter(|text| !text.is_empty())
    }

    pub(crate) fn ip_address(&self) -> Option<&str> {
        self.get_str("ip_address").or_else(|| self.get_str("ip"))
    }
}

/// The device of a session.
#[derive(Serialize, JsonSchema)]
pub(super) struct DeviceInfo {
    /// The `device_name` attribute, falling back to `device` and then to the model in `user_agent`.
    pub(super) name: Option<String>,
    /// Derived from the `user_agent` attribute.
    pub(super) browser: Option<String>,
    /// Derived from the `user_agent` attribute.
    pub(super) system: Option<String>,
    /// The `place` attribute.
    pub(super) place: Option<String>,
    /// The `ip_address` attribute, falling back to `ip`.
    pub(super) ip_address: Option<String>,
    /// All attributes, as sent by the application.
    attributes: Map<String, Value>,
}

impl DeviceInfo {
    pub(super) fn from_session(session: &Session) -> Self {
        Self::from_attributes(Attributes::parse(&session.attributes))
    }

    fn from_attributes(attributes: Attributes) -> Self {
        let user_agent = attributes.get_str("user_agent");
        let name = attributes
            .get_str("device_name")
            .or_else(|| attributes.get_str("device"));
        Self {
            name: name.or_else(|| parse_model(user_agent?)).map(str::to_owned),
            browser: user_agent.and_then(parse_browser),
            system: user_agent.and_then(parse_os).map(str::to_owned),
            place: attributes.get_str("place").map(str::to_owned),
            ip_address: attributes.ip_address().map(str::to_owned),
            attributes: attributes.0,
        }
    }
}

/// Summarizes the device in a session's JSON attributes, such as "Pixel 9, Chrome on Android,
/// 203.0.113.69, Lisbon". Returns `None` if there is no device information.
pub fn describe_device(attributes: &str) -> Option<String> {
    let attributes = Attributes::parse(attributes);
    let client = attributes.get_str("user_agent").and_then(device_name);
    let device = DeviceInfo::from_attributes(attributes);
    let parts = [device.name, client, device.ip_address, device.place];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    (!parts.is_empty()).then(|| parts.join(", "))
}

/// Who is impersonating the user, and why.
#[derive(Serialize, JsonSchema)]
pub(super) struct DeviceActor {
    /// The staff member's user ID.
    user_id: String,
    /// Why the staff member is impersonating the user.
    reason: String,
}

impl DeviceActor {
    pub(super) fn from_session(session: &Session) -> Option<Self> {
        session.actor.as_ref().map(|actor| Self {
            user_id: actor.user_id.clone(),
            reason: actor.reason.clone(),
        })
    }
}

/// The owned data that a [`SessionDevice`] borrows from.
pub(crate) struct DeviceRecord {
    pub(crate) session: Arc<Session>,
    pub(crate) status: SessionStatus,
    pub(crate) receipt: Option<Position>,
}

impl DeviceRecord {
    pub(crate) fn new(state: &State, session: Arc<Session>, now: Timestamp) -> Self {
        let status = state.session_status(&session, now);
        let receipt = match &status {
            SessionStatus::Ended(end) => state.find_session_receipt(&session, end),
            SessionStatus::Active | SessionStatus::Expired(_) => None,
        };
        let receipt = receipt.map(|receipt| receipt.position());
        Self {
            session,
            status,
            receipt,
        }
    }
}

/// A session with its device, as an operator sees it.
#[derive(Serialize, JsonSchema)]
pub(crate) struct SessionDevice<'a> {
    #[serde(serialize_with = "display")]
    #[schemars(with = "String")]
    session_id: SessionId,
    /// `null` for an anonymous session.
    user_id: Option<&'a str>,
    /// `active`, `expired` or `revoked`.
    status: &'static str,
    #[serde(flatten)]
    device: DeviceInfo,
    application: &'a str,
    /// Omitted if the session has no tags.
    #[serde(default, skip_serializing_if = "<[String]>::is_empty")]
    tags: &'a [String],
    #[serde(serialize_with = "display")]
    #[schemars(with = "String")]
    started_at: Timestamp,
    #[serde(serialize_with = "display")]
    #[schemars(with = "String")]
    last_seen_at: Timestamp,
    /// When the session ended, if it is no longer active.
    #[serde(serialize_with = "display_option")]
    #[schemars(with = "Option<String>")]
    ended_at: Option<Timestamp>,
    revoked: Option<RevocationDetailsView<'a>>,
    /// The staff member who is impersonating the user, if any.
    actor: Option<DeviceActor>,
    /// The position of the receipt for the session's revocation, if the receipt is retained.
    #[serde(serialize_with = "display_option")]
    #[schemars(with = "Option<String>")]
    receipt: Option<Position>,
}

impl<'a> SessionDevice<'a> {
    pub(crate) fn new(
        DeviceRecord {
            session,
            status,
            receipt,
        }: &'a DeviceRecord,
    ) -> Self {
        Self {
            session_id: session.id,
            user_id: session.user_id.as_deref(),
            status: status_name(status),
            device: DeviceInfo::from_session(session),
            application: &session.client_id,
            tags: &session.tags,
            started_at: session.started_at,
            last_seen_at: session.last_seen_at,
            ended_at: ended_at(status),
            revoked: revocation_from_status(status),
            actor: DeviceActor::from_session(session),
            receipt: *receipt,
        }
    }
}
