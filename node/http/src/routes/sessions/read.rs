//! Routes to get a session or list a user's sessions.

use super::input;
use super::shape::{SessionAnswer, SessionShape};
use super::store_report::StoreReport;
use crate::format::cursor::{self, List};
use crate::format::etag;
use crate::format::page::page;
use crate::request::call::{Call, HandlerResult, about};
use crate::request::handler::ReadRequest;
use actix_web::HttpResponse;
use actix_web::http::header::ETAG;
use curfew_model::domain::{LogIndex, SessionId, Timestamp};
use curfew_service::error::Problem;
use curfew_service::find::{self, FoundPage, FoundSession};
use curfew_state::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /v1/sessions/{session_id}`
pub(crate) struct ShowSession(SessionId);

impl ReadRequest for ShowSession {
    type Found = FoundSession;

    async fn read(call: &mut Call) -> Result<Self, Problem> {
        find::id_of(&call.part("session_id")?).map(Self)
    }

    fn decide(&self, call: &Call, state: &State, now: Timestamp) -> Result<FoundSession, Problem> {
        call.service().session(state, self.0, now)
    }

    fn answer(&self, _: &Call, found: FoundSession) -> HandlerResult {
        let answer = SessionAnswer::new(&found.session, &found.status)?;
        let mut response = answer.respond(
            HttpResponse::Ok().insert_header((ETAG, etag::of_version(found.session.version))),
        )?;
        about(&mut response, &self.0.0);
        Ok(response)
    }
}

/// `GET /v1/users/{user_id}/sessions`, and `GET /v1/users/sessions?user_id=`
pub(crate) struct ListSessions {
    user_id: String,
    active_only: bool,
    limit: usize,
    after: Option<LogIndex>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SessionPage<'a> {
    pub sessions: Vec<SessionShape<'a>>,
    pub next_cursor: Option<String>,
    /// If the list is empty, the applications whose stored sessions may include logins by this user
    /// that Curfew cannot identify.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stored_sessions: Vec<StoreReport>,
}

impl ReadRequest for ListSessions {
    type Found = FoundPage;

    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let user_id = input::user_id(match call.query.get("user_id") {
            Some(user_id) => user_id.to_owned(),
            None if call.has_part("user_id") => call.part("user_id")?,
            None => return Err(Problem::field("the parameter user_id is missing")),
        })?;
        let active_only = match call.query.get("status") {
            None | Some("active") => true,
            Some("all") => false,
            Some(_) => return Err(Problem::field("status must be active or all")),
        };
        let (limit, after) = page(&call.query, List::Sessions)?;
        Ok(Self {
            user_id,
            active_only,
            limit,
            after,
        })
    }

    fn decide(&self, call: &Call, state: &State, now: Timestamp) -> Result<FoundPage, Problem> {
        let (whose, page) = ((&*self.user_id, self.active_only), (self.limit, self.after));
        call.service().sessions_of_user(state, whose, page, now)
    }

    fn answer(&self, call: &Call, found: FoundPage) -> HandlerResult {
        let mut stored_sessions = Vec::new();
        if found.sessions.is_empty() && self.after.or(found.next_after).is_none() {
            let state = call.service().state();
            let own =
                (state.stored_counts().keys()).filter(|it| call.caller.has_users_of(&state, it));
            let reports = own.map(|it| StoreReport::new(&state, it));
            stored_sessions.extend(reports.filter(StoreReport::may_hide_a_login));
        }
        let next_cursor = found
            .next_after
            .map(|after| cursor::write(List::Sessions, after));
        let sessions = found
            .sessions
            .iter()
            .map(|found| SessionShape::new(&found.session, &found.status))
            .collect::<Result<_, _>>()?;
        let mut response = HttpResponse::Ok().json(SessionPage {
            sessions,
            next_cursor,
            stored_sessions,
        });
        about(&mut response, self.user_id.as_bytes());
        Ok(response)
    }
}
