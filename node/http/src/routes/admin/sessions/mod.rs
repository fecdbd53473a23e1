//! Returns sessions with their devices, selected by session ID, user, or IP address.

pub(super) mod scan;
pub(crate) mod search;

use self::scan::SessionScan;
use crate::format::cursor::CursorKind;
use crate::format::pagination::{parse_page_params, truncate_to_page};
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::ReadRequest;
use crate::routes::sessions::device_info::{DeviceRecord, SessionDevice};
use crate::routes::sessions::validation;
use actix_web::HttpResponse;
use curfew_model::domain::{LogIndex, Session, SessionId, SessionStatus, Timestamp};
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::Problem;
use curfew_service::lookup;
use curfew_service::scope::ApiScope;
use curfew_state::{SessionCounts, State};
use schemars::JsonSchema;
use search::ADDRESS_SESSIONS_MAX;
use serde::Serialize;
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Number of sessions to read before releasing the state lock.
const BATCH_SIZE: usize = 256;

/// `GET /admin/v1/sessions/{session_id}`
pub(crate) struct ShowDevice(SessionId);

/// One session with its device.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "DeviceAnswer")]
pub(crate) struct DeviceResponse<'a> {
    session: SessionDevice<'a>,
}

impl ReadRequest for ShowDevice {
    type Output = DeviceRecord;

    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        call.caller.require_scope(ApiScope::SessionsRead)?;
        lookup::parse_session_id(&call.path_param("session_id")?).map(Self)
    }

    fn evaluate(
        &self,
        call: &Call,
        state: &State,
        now: Timestamp,
    ) -> Result<DeviceRecord, Problem> {
        let found = call.service().session(state, self.0, now)?;
        Ok(DeviceRecord::new(state, found.session, now))
    }

    fn respond(&self, _: &Call, device: DeviceRecord) -> HandlerResult {
        let session = SessionDevice::new(&device);
        Ok(HttpResponse::Ok().json(DeviceResponse { session }))
    }
}

/// A page of sessions with their devices, newest first.
#[derive(Serialize, JsonSchema)]
pub(crate) struct DevicePage<'a> {
    sessions: Vec<SessionDevice<'a>>,
    /// The `cursor` for the next page, or `null` on the last page.
    next_cursor: Option<String>,
    /// This field and `ended_sessions` are totals across all pages, regardless of `status`. As in a
    /// search, counting stops at 100,000 sessions for an address and 100,000 ended sessions for a
    /// user.
    active_sessions: u64,
    ended_sessions: u64,
}

enum SessionFilter {
    User(String),
    Address(IpAddr),
}

/// Collects a page of sessions, plus one extra to detect whether another page follows.
struct PageCollector {
    select_active: bool,
    limit: usize,
    cursor: LogIndex,
    now: Timestamp,
    devices: Vec<DeviceRecord>,
    counts: SessionCounts,
}

/// `GET /admin/v1/sessions`
pub(crate) async fn list(call: Call) -> HandlerResult {
    call.caller.require_scope(ApiScope::SessionsRead)?;
    let filter = parse_filter(&call)?;
    let select_active = match call.query.get("status") {
        None | Some("active") => true,
        Some("ended") => false,
        Some(_) => return Err(Problem::invalid_field("status must be active or ended")),
    };
    let (limit, cursor) = parse_page_params(&call.query, CursorKind::NewestSessions)?;
    let consistency =
        ReadConsistency::parse(call.query.get("consistency"), ReadConsistency::PreferStrict)?;
    let collector = PageCollector {
        select_active,
        limit,
        cursor: cursor.unwrap_or(LogIndex::MAX),
        now: consistency.ensure_readable(call.service()).await?,
        devices: Vec::new(),
        counts: SessionCounts::default(),
    };
    let PageCollector {
        mut devices,
        counts,
        ..
    } = match filter {
        SessionFilter::User(user) => collector.collect_by_user(&call, &user).await,
        SessionFilter::Address(address) => {
            scan::run(&call, move |scan| {
                collector.collect_by_address(scan, address)
            })
            .await?
        }
    };
    let next_cursor = truncate_to_page(&mut devices, limit, CursorKind::NewestSessions, |device| {
        device.session.rev
    });
    Ok(HttpResponse::Ok().json(DevicePage {
        sessions: devices.iter().map(SessionDevice::new).collect(),
        next_cursor,
        active_sessions: counts.active,
        ended_sessions: counts.ended,
    }))
}

fn parse_filter(call: &Call) -> Result<SessionFilter, Problem> {
    match (call.query.get("user_id"), call.query.get("ip_address")) {
        (Some(user), None) => {
            validation::validate_user_id(user.to_owned()).map(SessionFilter::User)
        }
        (None, Some(text)) => scan::parse_ip(text)
            .map(SessionFilter::Address)
            .ok_or_else(|| Problem::invalid_field("ip_address must be an IPv4 or IPv6 address")),
        _ => Err(Problem::invalid_field(
            "send exactly one of user_id and ip_address",
        )),
    }
}

impl PageCollector {
    async fn collect_by_user(mut self, call: &Call, user: &str) -> Self {
        let view = call.shared.cluster.view();
        self.counts = view.read().count_user_sessions(user, self.now);
        while self.add_batch(&view.read(), user) {
            tokio::task::yield_now().await;
        }
        self
    }

    /// Processes the user's next batch of sessions. Returns whether to continue.
    fn add_batch(&mut self, state: &State, user: &str) -> bool {
        let revs = state.newest_user_revs(user, !self.select_active, self.cursor, BATCH_SIZE);
        for session in revs.iter().filter_map(|rev| state.session_by_rev(*rev)) {
            if self.is_full() {
                return false;
            }
            let rev = session.rev;
            self.push_if_matching(state, session);
            self.cursor = rev;
        }
        revs.len() == BATCH_SIZE
    }

    fn collect_by_address(mut self, scan: &SessionScan, address: IpAddr) -> Self {
        scan.for_each_with_address(address, |state, session| {
            let is_counting = self.counts.active + self.counts.ended < ADDRESS_SESSIONS_MAX;
            if is_counting {
                self.counts
                    .add(&session, &state.session_status(&session, self.now));
            }
            self.push_if_matching(state, session);
            if is_counting || !self.is_full() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        self
    }

    fn is_full(&self) -> bool {
        self.devices.len() > self.limit
    }

    fn push_if_matching(&mut self, state: &State, session: Arc<Session>) {
        let is_active = || state.session_status(&session, self.now) == SessionStatus::Active;
        if !self.is_full() && session.rev < self.cursor && is_active() == self.select_active {
            self.devices
                .push(DeviceRecord::new(state, session, self.now));
        }
    }
}
