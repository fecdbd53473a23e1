//! Cluster-wide logins and logouts in the last hour, as counted by this node.

use crate::format::display::{display, display_if_there};
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::ReadRequest;
use crate::routes::sessions::device::{FoundDevice, SessionDevice};
use crate::routes::sessions::shape::{RevokedShape, revoked_by};
use actix_web::HttpResponse;
use curfew_model::domain::{Position, Timestamp};
use curfew_service::error::Problem;
use curfew_service::scope::ApiScope;
use curfew_state::{ACTIVITY_STEP_MS, ActivityPoint, Logout, LogoutScope, State};
use schemars::JsonSchema;
use serde::Serialize;

/// `GET /admin/v1/activity`
pub(crate) struct ShowActivity;

pub(crate) struct FoundActivity {
    now: Timestamp,
    since: Timestamp,
    points: Vec<ActivityPoint>,
    logins: Vec<FoundDevice>,
    logouts: Vec<FoundLogout>,
}

struct FoundLogout {
    logout: Logout,
    device: Option<FoundDevice>,
    receipt: Option<Position>,
}

impl ReadRequest for ShowActivity {
    type Found = FoundActivity;

    async fn read(_: &mut Call) -> Result<Self, Problem> {
        Ok(Self)
    }

    fn decide(&self, call: &Call, state: &State, now: Timestamp) -> Result<FoundActivity, Problem> {
        let mut found = FoundActivity {
            now,
            since: state.activity_since().unwrap_or(now),
            points: state.activity(now),
            logins: Vec::new(),
            logouts: Vec::new(),
        };
        if call.caller.scopes.has(ApiScope::SessionsRead) {
            let logins = state
                .newest_logins()
                .filter_map(|rev| state.session_by_rev(rev));
            found.logins = logins
                .map(|session| FoundDevice::new(state, session, now))
                .collect();
            found.logouts = state
                .newest_logouts()
                .map(|it| FoundLogout::look_up(state, it, now))
                .collect();
        }
        Ok(found)
    }

    fn answer(&self, call: &Call, found: FoundActivity) -> HandlerResult {
        let point = |&ActivityPoint {
                         at,
                         active,
                         logins,
                         logouts,
                     }: &ActivityPoint| PointShape {
            at,
            active: active.sessions,
            visitors: active.visitors,
            logins,
            logouts,
            jwts: call.shared.actors.signed_in_step(at),
        };
        let active = found.points.last().map(|it| it.active).unwrap_or_default();
        Ok(HttpResponse::Ok().json(ActivityShape {
            now: found.now,
            since: found.since,
            active_sessions: active.sessions,
            active_visitors: active.visitors,
            logins: found.points.iter().map(|point| point.logins).sum(),
            logouts: found.points.iter().map(|point| point.logouts).sum(),
            step_seconds: ACTIVITY_STEP_MS / 1000,
            points: found.points.iter().map(point).collect(),
            newest_logins: found.logins.iter().map(SessionDevice::new).collect(),
            newest_logouts: found.logouts.iter().filter_map(LogoutShape::new).collect(),
        }))
    }
}

impl FoundLogout {
    fn look_up(state: &State, logout: &Logout, now: Timestamp) -> Self {
        let session = match logout.scope {
            LogoutScope::Session(rev) => state.session_by_rev(rev),
            LogoutScope::User | LogoutScope::All => None,
        };
        let device = session.map(|session| FoundDevice::new(state, session, now));
        let receipt = match &device {
            Some(device) => device.receipt,
            None => state
                .receipt_at(logout.ending.index)
                .map(|receipt| receipt.position()),
        };
        Self {
            logout: logout.clone(),
            device,
            receipt,
        }
    }
}

/// The logins and logouts of the cluster in the last hour.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Activity")]
pub(crate) struct ActivityShape<'a> {
    #[serde(serialize_with = "display")]
    #[schemars(with = "String")]
    now: Timestamp,
    /// When this node started counting. The counts are kept in memory, so they reset when the node
    /// restarts or installs a snapshot.
    #[serde(serialize_with = "display")]
    #[schemars(with = "String")]
    since: Timestamp,
    /// Includes anonymous sessions. Console sessions are excluded from all counts.
    active_sessions: u64,
    /// The number of active sessions that are anonymous.
    active_visitors: u64,
    /// The number of sessions created for a user, excluding imported sessions.
    logins: u64,
    /// The number of sessions that ended as `revoked`, including those evicted by the per-user
    /// limit.
    logouts: u64,
    step_seconds: u64,
    /// Up to 360 intervals, oldest first. The last interval is still in progress.
    points: Vec<PointShape>,
    /// The most recent logins, up to 8.
    newest_logins: Vec<SessionDevice<'a>>,
    /// The most recent logouts, up to 8.
    newest_logouts: Vec<LogoutShape<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "ActivityPoint")]
struct PointShape {
    /// The start of the interval.
    #[serde(serialize_with = "display")]
    #[schemars(with = "String")]
    at: Timestamp,
    /// The number of active sessions at the end of the interval.
    active: u64,
    /// The number of those sessions that are anonymous.
    visitors: u64,
    logins: u64,
    logouts: u64,
    /// The number of JWTs that this node signed. All other counts are the same on every node.
    jwts: u64,
}

/// A revocation and the number of sessions that it revoked.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Logout")]
struct LogoutShape<'a> {
    #[serde(flatten)]
    revoked: RevokedShape<'a>,
    /// `session`, `user` or `all`.
    scope: &'static str,
    sessions: u64,
    user_id: Option<&'a str>,
    #[serde(serialize_with = "display_if_there")]
    #[schemars(with = "Option<String>")]
    receipt: Option<Position>,
    /// If the scope is `session`, the revoked session, as long as its record is retained.
    device: Option<SessionDevice<'a>>,
}

impl<'a> LogoutShape<'a> {
    fn new(
        FoundLogout {
            logout,
            device,
            receipt,
        }: &'a FoundLogout,
    ) -> Option<Self> {
        Some(Self {
            revoked: revoked_by(&logout.ending)?,
            scope: match logout.scope {
                LogoutScope::Session(_) => "session",
                LogoutScope::User => "user",
                LogoutScope::All => "all",
            },
            sessions: logout.sessions,
            user_id: logout.user_id.as_deref(),
            receipt: *receipt,
            device: device.as_ref().map(SessionDevice::new),
        })
    }
}
