//! Response types. Timestamps are in RFC 3339 format.

use curfew_verifier::SessionId;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use std::fmt;

/// A session, and its new credentials if there are any.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct SessionResponse {
    /// The session.
    pub session: SessionInfo,
    /// The session token, if the session is new or a factor has replaced its token.
    pub session_token: Option<Secret>,
    /// A current JWT. Anonymous sessions have none.
    pub session_jwt: Option<Secret>,
    /// Takes the place of `session_token` in a session with refresh token rotation.
    pub refresh_token: Option<Secret>,
}

/// A session as the cluster stores it.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct SessionInfo {
    /// The session's ID, which is not a secret.
    #[serde(deserialize_with = "parse_session_id")]
    pub session_id: SessionId,
    /// The user, or `None` for an anonymous session.
    pub user_id: Option<String>,
    /// `active`, `expired`, or `revoked`.
    pub status: String,
    /// The services that accept the session's JWTs.
    pub audience: Vec<String>,
    /// The custom claims.
    pub claims: Map<String, Value>,
    /// The values that are stored with the session.
    pub attributes: Map<String, Value>,
    /// The tags, in sorted order.
    #[serde(default)]
    pub tags: Vec<String>,
    /// The factors with which the user has authenticated.
    pub factors: Vec<Factor>,
    /// When the session was created, in RFC 3339 format.
    pub started_at: String,
    /// When a node last recorded activity.
    pub last_seen_at: String,
    /// When the session expires.
    pub expires_at: String,
    /// When the session expires unless it is used again, if it has an idle timeout.
    pub idle_expires_at: Option<String>,
}

/// A verified authentication factor.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct Factor {
    /// The method, such as `pwd`.
    pub method: String,
    /// When it was verified, in RFC 3339 format.
    pub at: String,
}

/// The result of a revocation.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct Revoked {
    /// The number of sessions that were revoked.
    pub revoked: u64,
    /// After `confirm_everywhere`, the nodes and verifiers that acknowledged the revocation.
    pub confirmed: Option<Value>,
    pub(crate) session_token: Option<Secret>,
}

/// The result of a change to many sessions.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct Changed {
    /// The number of sessions that were changed.
    pub changed: u64,
    /// The number that were revoked, because they were past a new limit.
    pub revoked: u64,
    /// After `confirm_everywhere`, the nodes and verifiers that acknowledged the change.
    pub confirmed: Option<Value>,
}

/// A device on which a user is logged in.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Device {
    /// The ID of the device's session.
    pub session_id: String,
    /// Whether this device sent the current request.
    pub current: bool,
    /// A description such as `Chrome on macOS`.
    pub device: Option<String>,
    /// The IP address at login.
    pub ip_address: Option<String>,
    /// When the user logged in, in RFC 3339 format.
    pub started_at: String,
    /// When a node last recorded activity.
    pub last_seen_at: String,
    /// For an impersonation, the staff member's `user_id` and `reason`.
    pub actor: Option<Value>,
}

/// A credential, which `Debug` doesn't print.
#[derive(Clone, Deserialize)]
pub struct Secret(String);

impl Secret {
    /// Returns the credential.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

fn parse_session_id<'de, D: Deserializer<'de>>(input: D) -> Result<SessionId, D::Error> {
    String::deserialize(input)?
        .parse()
        .map_err(serde::de::Error::custom)
}
