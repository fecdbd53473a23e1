//! Cluster-wide logins and logouts in the last hour, as counted by this node.

use crate::format::display::{display, display_option};
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::ReadRequest;
use crate::routes::sessions::device_info::{DeviceRecord, SessionDevice};
use crate::routes::sessions::response::{RevocationDetailsView, revocation_from_end};
use actix_web::HttpResponse;
use curfew_model::domain::{Position, Timestamp};
use curfew_service::error::Problem;
use curfew_service::scope::ApiScope;
use curfew_state::{ACTIVITY_INTERVAL_MS, ActivityPoint, Logout, LogoutScope, State};
use schemars::JsonSchema;
use serde::Serialize;

/// `GET /admin/v1/activity`
pub(crate) struct ShowActivity;

pub(crate) struct ActivitySnapshot {
    now: Timestamp,
    since: Timestamp,
    points: Vec<ActivityPoint>,
    logins: Vec<DeviceRecord>,
    logouts: Vec<LogoutDetails>,
}

struct LogoutDetails {
    logout: Logout,
    device: Option<DeviceRecord>,
    receipt: Option<Position>,
}

impl ReadRequest for ShowActivity {
    type Output = ActivitySnapshot;

    async fn parse(_: &mut Call) -> Result<Self, Problem> {
        Ok(Self)
    }

    fn evaluate(
        &self,
        call: &Call,
        state: &State,
        now: Timestamp,
    ) -> Result<ActivitySnapshot, Problem> {
        let mut activity = ActivitySnapshot {
            now,
            since: state.activity_since().unwrap_or(now),
            points: state.activity(now),
            logins: Vec::new(),
            logouts: Vec::new(),
        };
        if call.caller.scopes.contains(ApiScope::SessionsRead) {
            let logins = state
                .recent_logins()
                .filter_map(|rev| state.session_by_rev(rev));
            activity.logins = logins
                .map(|session| DeviceRecord::new(state, session, now))
                .collect();
            activity.logouts = state
                .recent_logouts()
                .map(|logout| LogoutDetails::look_up(state, logout, now))
                .collect();
        }
        Ok(activity)
    }

    fn respond(&self, call: &Call, activity: ActivitySnapshot) -> HandlerResult {
        let to_view = |&ActivityPoint {
                           at,
                           active,
                           logins,
                           logouts,
                       }: &ActivityPoint| ActivityPointView {
            at,
            active: active.sessions,
            visitors: active.anonymous,
            logins,
            logouts,
            jwts: call.shared.actors.signed_jwt_count(at),
        };
        let active = activity
            .points
            .last()
            .map(|point| point.active)
            .unwrap_or_default();
        Ok(HttpResponse::Ok().json(ActivityView {
            now: activity.now,
            since: activity.since,
            active_sessions: active.sessions,
            active_visitors: active.anonymous,
            logins: activity.points.iter().map(|point| point.logins).sum(),
            logouts: activity.points.iter().map(|point| point.logouts).sum(),
            step_seconds: ACTIVITY_INTERVAL_MS / 1000,
            points: activity.points.iter().map(to_view).collect(),
            newest_logins: activity.logins.iter().map(SessionDevice::new).collect(),
            newest_logouts: activity
                .logouts
                .iter()
                .filter_map(LogoutView::new)
                .collect(),
        }))
    }
}

impl LogoutDetails {
    fn look_up(state: &State, logout: &Logout, now: Timestamp) -> Self {
        let session = match logout.scope {
            LogoutScope::Session(rev) => state.session_by_rev(rev),
            LogoutScope::User | LogoutScope::Application | LogoutScope::All => None,
        };
        let device = session.map(|session| DeviceRecord::new(state, session, now));
        let receipt = match &device {
            Some(device) => device.receipt,
            None => state
                .receipt_by_index(logout.end.index)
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
pub(crate) struct ActivityView<'a> {
    /// The current cluster time.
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
    /// The length of each interval in `points`, in seconds.
    step_seconds: u64,
    /// Up to 360 intervals, oldest first. The last interval is still in progress.
    points: Vec<ActivityPointView>,
    /// The most recent logins, up to 8.
    newest_logins: Vec<SessionDevice<'a>>,
    /// The most recent logouts, up to 8.
    newest_logouts: Vec<LogoutView<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "ActivityPoint")]
struct ActivityPointView {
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
struct LogoutView<'a> {
    #[serde(flatten)]
    revoked: RevocationDetailsView<'a>,
    /// `session`, `user`, `application`, or `all`.
    scope: &'static str,
    /// The number of sessions that were revoked.
    sessions: u64,
    user_id: Option<&'a str>,
    #[serde(serialize_with = "display_option")]
    #[schemars(with = "Option<String>")]
    receipt: Option<Position>,
    /// If the scope is `session`, the revoked session, as long as its record is retained.
    device: Option<SessionDevice<'a>>,
}

impl<'a> LogoutView<'a> {
    fn new(
        LogoutDetails {
            logout,
            device,
            receipt,
        }: &'a LogoutDetails,
    ) -> Option<Self> {
        Some(Self {
            revoked: revocation_from_end(&logout.end)?,
            scope: match logout.scope {
                LogoutScope::Session(_) => "session",
                LogoutScope::User => "user",
                LogoutScope::Application => "application",
                LogoutScope::All => "all",
            },
            sessions: logout.sessions,
            user_id: logout.user_id.as_deref(),
            receipt: *receipt,
            device: device.as_ref().map(SessionDevice::new),
        })
    }
}
