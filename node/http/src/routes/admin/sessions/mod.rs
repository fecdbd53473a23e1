//! Returns sessions with their devices, selected by session ID, user, or IP address.

pub(crate) mod search;

use super::scan::{self, SessionScan};
use crate::format::cursor::List;
use crate::format::page::{cut, page};
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::ReadRequest;
use crate::routes::sessions::device::{FoundDevice, SessionDevice};
use crate::routes::sessions::input;
use actix_web::HttpResponse;
use curfew_model::domain::{LogIndex, Session, SessionId, SessionStatus, Timestamp};
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::Problem;
use curfew_service::find;
use curfew_service::scope::ApiScope;
use curfew_state::{SessionCounts, State};
use schemars::JsonSchema;
use search::ADDRESS_COUNTED_MAX;
use serde::Serialize;
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Number of sessions to read before releasing the state lock.
const SLICE: usize = 256;

/// `GET /admin/v1/sessions/{session_id}`
pub(crate) struct ShowDevice(SessionId);

/// One session with its device.
#[derive(Serialize, JsonSchema)]
pub(crate) struct DeviceAnswer<'a> {
    session: SessionDevice<'a>,
}

impl ReadRequest for ShowDevice {
    type Found = FoundDevice;

    async fn read(call: &mut Call) -> Result<Self, Problem> {
        call.caller.need(ApiScope::SessionsRead)?;
        find::id_of(&call.part("session_id")?).map(Self)
    }

    fn decide(&self, call: &Call, state: &State, now: Timestamp) -> Result<FoundDevice, Problem> {
        let found = call.service().session(state, self.0, now)?;
        Ok(FoundDevice::new(state, found.session, now))
    }

    fn answer(&self, _: &Call, found: FoundDevice) -> HandlerResult {
        let session = SessionDevice::new(&found);
        Ok(HttpResponse::Ok().json(DeviceAnswer { session }))
    }
}

/// A page of sessions with their devices, newest first.
#[derive(Serialize, JsonSchema)]
pub(crate) struct DevicePage<'a> {
    sessions: Vec<SessionDevice<'a>>,
    next_cursor: Option<String>,
    /// This field and `ended_sessions` are totals across all pages, regardless of `status`. As in a
    /// search, counting stops at 100,000 sessions for an address and 100,000 ended sessions for a
    /// user.
    active_sessions: u64,
    ended_sessions: u64,
}

enum SessionsOwner {
    User(String),
    Address(IpAddr),
}

/// Collects a page of sessions, plus one extra to detect whether another page follows.
struct Listing {
    wants_active: bool,
    limit: usize,
    below: LogIndex,
    now: Timestamp,
    found: Vec<FoundDevice>,
    counts: SessionCounts,
}

/// `GET /admin/v1/sessions`
pub(crate) async fn list(call: Call) -> HandlerResult {
    call.caller.need(ApiScope::SessionsRead)?;
    let owner = owner(&call)?;
    let wants_active = match call.query.get("status") {
        None | Some("active") => true,
        Some("ended") => false,
        Some(_) => return Err(Problem::field("status must be active or ended")),
    };
    let (limit, cursor) = page(&call.query, List::NewestSessions)?;
    let level =
        ReadConsistency::parse(call.query.get("consistency"), ReadConsistency::PreferStrict)?;
    let listing = Listing {
        wants_active,
        limit,
        below: cursor.unwrap_or(LogIndex::MAX),
        now: level.ready(call.service()).await?,
        found: Vec::new(),
        counts: SessionCounts::default(),
    };
    let Listing {
        mut found, counts, ..
    } = match owner {
        SessionsOwner::User(user) => listing.of_user(&call, &user).await,
        SessionsOwner::Address(address) => {
            scan::run(&call, move |scan| listing.of_address(scan, address)).await?
        }
    };
    let next_cursor = cut(&mut found, limit, List::NewestSessions, |it| it.session.rev);
    Ok(HttpResponse::Ok().json(DevicePage {
        sessions: found.iter().map(SessionDevice::new).collect(),
        next_cursor,
        active_sessions: counts.active,
        ended_sessions: counts.ended,
    }))
}

fn owner(call: &Call) -> Result<SessionsOwner, Problem> {
    match (call.query.get("user_id"), call.query.get("ip_address")) {
        (Some(user), None) => input::user_id(user.to_owned()).map(SessionsOwner::User),
        (None, Some(text)) => scan::address(text)
            .map(SessionsOwner::Address)
            .ok_or_else(|| Problem::field("ip_address must be an IPv4 or IPv6 address")),
        _ => Err(Problem::field("send exactly one of user_id and ip_address")),
    }
}

impl Listing {
    async fn of_user(mut self, call: &Call, user: &str) -> Self {
        let view = call.shared.cluster.view();
        self.counts = view.read().count_sessions_of_user(user, self.now);
        while self.add_slice(&view.read(), user) {
            tokio::task::yield_now().await;
        }
        self
    }

    /// Processes the user's next batch of sessions. Returns whether to continue.
    fn add_slice(&mut self, state: &State, user: &str) -> bool {
        let revs = state.newest_revs_of_user(user, !self.wants_active, self.below, SLICE);
        for session in revs.iter().filter_map(|rev| state.session_by_rev(*rev)) {
            if self.is_full() {
                return false;
            }
            let rev = session.rev;
            self.offer(state, session);
            self.below = rev;
        }
        revs.len() == SLICE
    }

    fn of_address(mut self, scan: &SessionScan, address: IpAddr) -> Self {
        scan.at_address(address, |state, session| {
            let counts_on = self.counts.active + self.counts.ended < ADDRESS_COUNTED_MAX;
            if counts_on {
                self.counts
                    .add(&session, &state.session_status(&session, self.now));
            }
            self.offer(state, session);
            if counts_on || !self.is_full() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        self
    }

    fn is_full(&self) -> bool {
        self.found.len() > self.limit
    }

    fn offer(&mut self, state: &State, session: Arc<Session>) {
        let is_active = || state.session_status(&session, self.now) == SessionStatus::Active;
        if !self.is_full() && session.rev < self.below && is_active() == self.wants_active {
            self.found.push(FoundDevice::new(state, session, self.now));
        }
    }
}
