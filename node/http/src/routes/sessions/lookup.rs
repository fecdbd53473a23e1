//! Routes to get a session or list sessions.

use super::operations::log_subject;
use super::response::{SessionResponse, SessionView};
use super::store_report::StoreReport;
use crate::format::cursor::{self, CursorKind};
use crate::format::etag;
use crate::format::pagination::parse_page_params;
use crate::request::call::{Call, HandlerResult, set_log_subject};
use crate::request::handler::ReadRequest;
use actix_web::HttpResponse;
use actix_web::http::header::ETAG;
use curfew_model::command::Selection;
use curfew_model::domain::{LogIndex, SessionId, Timestamp};
use curfew_service::error::Problem;
use curfew_service::fairness::LISTING_BYTES;
use curfew_service::lookup::{self, SessionListPage, SessionWithStatus};
use curfew_service::sessions::selector::{Criteria, Purpose, SelectorFields};
use curfew_state::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /v1/sessions/{session_id}`
pub(crate) struct ShowSession(SessionId);

impl ReadRequest for ShowSession {
    type Output = SessionWithStatus;

    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        lookup::parse_session_id(&call.path_param("session_id")?).map(Self)
    }

    fn evaluate(
        &self,
        call: &Call,
        state: &State,
        now: Timestamp,
    ) -> Result<SessionWithStatus, Problem> {
        call.service().session(state, self.0, now)
    }

    fn respond(&self, _: &Call, found: SessionWithStatus) -> HandlerResult {
        let body = SessionResponse::new(&found.session, &found.status)?;
        let mut response = body.respond(
            HttpResponse::Ok().insert_header((ETAG, etag::from_version(found.session.version))),
        )?;
        set_log_subject(&mut response, &self.0.0);
        Ok(response)
    }
}

/// `GET /v1/sessions`, `GET /v1/users/{user_id}/sessions`, and `GET /v1/users/sessions?user_id=`
pub(crate) struct ListSessions {
    criteria: Criteria,
    selection: Selection,
    active_only: bool,
    limit: usize,
    after: Option<LogIndex>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SessionPage<'a> {
    pub sessions: Vec<SessionView<'a>>,
    /// The `cursor` for the next page, or `null` on the last page.
    pub next_cursor: Option<String>,
    /// If the list is empty, the applications whose stored sessions may include logins by this user
    /// that Curfew cannot identify.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stored_sessions: Vec<StoreReport>,
}

impl ReadRequest for ListSessions {
    type Output = SessionListPage;
    const RESPONSE_BYTES: usize = LISTING_BYTES;

    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let path_user = (call.has_path_param("user_id"))
            .then(|| call.path_param("user_id"))
            .transpose()?;
        let fields = SelectorFields {
            user_id: path_user.as_deref().or(call.query.get("user_id")),
            tag: call.query.get("tag"),
            provider: call.query.get("provider"),
            application: call.query.get("application"),
            issued_before: (call.query.get("issued_before").map(str::parse).transpose())
                .map_err(|error| Problem::invalid_field(format!("issued_before: {error}")))?,
            except_session_id: call.query.get("except_session_id"),
            ..SelectorFields::default()
        };
        if fields.user_id.is_none() && call.pattern().starts_with("/v1/users/") {
            return Err(Problem::invalid_field("the parameter user_id is missing"));
        }
        let criteria = fields.parse_criteria()?;
        let active_only = match call.query.get("status") {
            None | Some("active") => true,
            Some("all") => false,
            Some(_) => return Err(Problem::invalid_field("status must be active or all")),
        };
        let (limit, after) = parse_page_params(&call.query, CursorKind::Sessions)?;
        Ok(Self {
            selection: call.service().select(&criteria, Purpose::List).await?,
            criteria,
            active_only,
            limit,
            after,
        })
    }

    fn evaluate(
        &self,
        call: &Call,
        state: &State,
        now: Timestamp,
    ) -> Result<SessionListPage, Problem> {
        let (service, page) = (call.service(), (self.limit, self.after));
        match self
            .criteria
            .user_id
            .as_deref()
            .filter(|_| !self.active_only)
        {
            Some(user) => service.list_user_sessions(state, user, page, now),
            None => service.list_active_sessions(state, &self.selection, page, now),
        }
    }

    fn respond(&self, call: &Call, page: SessionListPage) -> HandlerResult {
        let mut stored_sessions = Vec::new();
        let is_empty = page.sessions.is_empty() && self.after.or(page.next_after).is_none();
        if is_empty && self.criteria.user_id.is_some() {
            let state = call.service().state();
            let applications = (state.stored_counts().keys()).filter(|application| {
                call.caller
                    .can_revoke_application_users(&state, application)
            });
            let reports = applications.map(|application| StoreReport::new(&state, application));
            stored_sessions.extend(reports.filter(StoreReport::may_have_unidentified_logins));
        }
        let next_cursor = page
            .next_after
            .map(|after| cursor::encode(CursorKind::Sessions, after));
        let sessions = page
            .sessions
            .iter()
            .map(|entry| SessionView::new(&entry.session, &entry.status))
            .collect::<Result<_, _>>()?;
        let mut response = HttpResponse::Ok().json(SessionPage {
            sessions,
            next_cursor,
            stored_sessions,
        });
        set_log_subject(&mut response, log_subject(&self.criteria));
        Ok(response)
    }
}
