//! Finds and lists sessions. A session that the caller may not act on is treated as nonexistent.

use super::call::ServiceCall;
use super::caller::{Access, Principal};
use super::scope::ApiScope;
use crate::error::{Kind, Problem};
use crate::json::sanitize_name;
use curfew_model::command::Selection;
use curfew_model::domain::{
    LogIndex, Session, SessionId, SessionStatus, Timestamp, TokenHash, UserGroup,
};
use curfew_state::State;
use std::cmp::Reverse;
use std::sync::Arc;

/// Maximum number of a user's sessions to scan per listing, including other applications' sessions.
const SCAN_MAX: usize = 10_000;
/// Maximum number of devices listed per user. The newest take priority.
const DEVICES_MAX: usize = 1_000;

/// A session and its status at the time it was read.
pub struct SessionWithStatus {
    pub session: Arc<Session>,
    pub status: SessionStatus,
}

impl SessionWithStatus {
    /// Computes the status from `state`, because a bulk revocation takes effect before the
    /// session's record is updated.
    pub fn new(state: &State, session: Arc<Session>, now: Timestamp) -> Self {
        let status = state.session_status(&session, now);
        Self { session, status }
    }
}

/// One page of sessions, with the cursor for the next page.
pub struct SessionListPage {
    pub sessions: Vec<SessionWithStatus>,
    pub next_after: Option<LogIndex>,
}

impl ServiceCall<'_> {
    /// Looks up a session by ID.
    pub fn session(
        self,
        state: &State,
        id: SessionId,
        now: Timestamp,
    ) -> Result<SessionWithStatus, Problem> {
        self.caller.require_scope(ApiScope::SessionsRead)?;
        self.find_accessible_session(state, id, now)
    }

    /// Looks up a session by ID. The calling operation must check the API scope itself.
    pub(crate) fn find_accessible_session(
        self,
        state: &State,
        id: SessionId,
        now: Timestamp,
    ) -> Result<SessionWithStatus, Problem> {
        let session = state.session(&id).ok_or_else(|| session_not_found(id))?;
        if self.caller.can_access_session(Access::Sessions, &session) {
            Ok(SessionWithStatus::new(state, session, now))
        } else {
            Err(session_not_found(id).mark_final())
        }
    }

    /// Returns the newest accessible session with this token.
    pub fn session_by_token(
        self,
        state: &State,
        token: &TokenHash,
        now: Timestamp,
    ) -> Result<SessionWithStatus, Problem> {
        self.caller.require_scope(ApiScope::SessionsRead)?;
        let session = state
            .sessions_by_token(token)
            .find(|session| self.caller.can_access_session(Access::Sessions, session));
        let detail = "there is no such session, or its record has been deleted";
        let session = session.ok_or_else(|| Problem::new(Kind::UnknownSession, detail))?;
        Ok(SessionWithStatus::new(state, session, now))
    }

    /// Returns up to `limit` of the selected active sessions, oldest first.
    pub fn list_active_sessions(
        self,
        state: &State,
        selection: &Selection,
        (limit, after): (usize, Option<LogIndex>),
        now: Timestamp,
    ) -> Result<SessionListPage, Problem> {
        self.caller.require_scope(ApiScope::SessionsRead)?;
        let from = after.map_or(0, |rev| rev.saturating_add(1));
        let (sessions, next) = state.select_sessions(selection, from..LogIndex::MAX, limit, now);
        let with_status = |session| SessionWithStatus::new(state, session, now);
        Ok(SessionListPage {
            sessions: sessions.into_iter().map(with_status).collect(),
            next_after: next.map(|rev| rev - 1),
        })
    }

    /// Returns up to `limit` of a user's active and ended sessions, oldest first.
    pub fn list_user_sessions(
        self,
        state: &State,
        user_id: &str,
        (limit, mut after): (usize, Option<LogIndex>),
        now: Timestamp,
    ) -> Result<SessionListPage, Problem> {
        self.caller.require_scope(ApiScope::SessionsRead)?;
        let mut sessions = Vec::new();
        let batch_size = limit + 1;
        for _ in 0..SCAN_MAX.div_ceil(batch_size) {
            let batch = state.list_user_sessions(user_id, false, now, after, batch_size);
            let is_last = batch.len() < batch_size;
            for session in batch {
                if !self.caller.can_access_session(Access::Sessions, &session) {
                    after = Some(session.rev);
                } else if sessions.len() < limit {
                    after = Some(session.rev);
                    sessions.push(SessionWithStatus::new(state, session, now));
                } else {
                    return Ok(SessionListPage {
                        sessions,
                        next_after: after,
                    });
                }
            }
            if is_last {
                return Ok(SessionListPage {
                    sessions,
                    next_after: None,
                });
            }
        }
        Ok(SessionListPage {
            sessions,
            next_after: after,
        })
    }

    /// Returns the calling user's active sessions, starting with the current one. The rest are
    /// ordered by most recent use.
    pub fn devices(self, state: &State, now: Timestamp) -> Result<Vec<Arc<Session>>, Problem> {
        let current = self.calling_session(state, now)?;
        let mut sessions = state.newest_user_sessions(current.user(), now, SCAN_MAX);
        sessions.retain(|session| {
            session.id != current.id && self.caller.can_access_session(Access::Sessions, session)
        });
        sessions.truncate(DEVICES_MAX);
        sessions.sort_by_key(|session| Reverse((session.last_seen_at, session.rev)));
        sessions.insert(0, current);
        Ok(sessions)
    }

    /// Returns the user group whose IDs the caller may see in the feed, or `None` if it may see
    /// all.
    pub fn visible_user_group(self) -> Result<Option<UserGroup>, Problem> {
        let Some(name) = self.caller.scoped_application() else {
            return Ok(None);
        };
        let users = self
            .state()
            .application(name)
            .map(|application| application.users);
        let removed_error = || {
            Problem::new(
                Kind::ApiKeyInvalid,
                "the API key's application has been removed",
            )
        };
        users.map(Some).ok_or_else(removed_error)
    }

    /// Looks up the calling user's session.
    pub fn calling_session(self, state: &State, now: Timestamp) -> Result<Arc<Session>, Problem> {
        match (&self.caller.principal, &self.caller.token) {
            (Principal::User(..), Some(token)) => super::auth::user_session(state, token, now),
            _ => Err(Problem::new(
                Kind::TokenMissing,
                "only a user's session has devices",
            )),
        }
    }
}

pub(crate) fn session_not_found(id: SessionId) -> Problem {
    Problem::new(
        Kind::UnknownSession,
        format!("there is no session {id}, or its record has been deleted"),
    )
}

/// Parses a session ID.
pub fn parse_session_id(text: &str) -> Result<SessionId, Problem> {
    text.parse().map_err(|error| {
        Problem::new(
            Kind::UnknownSession,
            format!("there is no session {}: {error}", sanitize_name(text)),
        )
    })
}
