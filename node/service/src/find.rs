//! Finds and lists sessions. A session that the caller may not act on is treated as nonexistent.

use super::call::ServiceCall;
use super::caller::{Access, Who};
use super::scope::ApiScope;
use crate::error::{Kind, Problem};
use crate::json::printable;
use curfew_crypto::tokens;
use curfew_model::domain::{
    LogIndex, Session, SessionId, SessionStatus, Timestamp, TokenHash, UserGroup,
};
use curfew_state::State;
use std::cmp::Reverse;
use std::sync::Arc;

/// Maximum number of a user's sessions to scan per listing, including other applications' sessions.
const VISITED_MAX: usize = 10_000;
/// Maximum number of devices listed per user. The newest take priority.
const DEVICES_MAX: usize = 1_000;

/// A session and its status at the time it was read.
pub struct FoundSession {
    pub session: Arc<Session>,
    pub status: SessionStatus,
}

impl FoundSession {
    /// Computes the status from `state`, because a bulk revocation takes effect before the
    /// session's record is updated.
    pub fn new(state: &State, session: Arc<Session>, now: Timestamp) -> Self {
        let status = state.session_status(&session, now);
        Self { session, status }
    }
}

/// One page of a user's sessions, with the cursor for the next page.
pub struct FoundPage {
    pub sessions: Vec<FoundSession>,
    pub next_after: Option<LogIndex>,
}

impl ServiceCall<'_> {
    /// Looks up a session by ID.
    ///
    /// # Errors
    /// [`Kind::UnknownSession`].
    pub fn session(
        self,
        state: &State,
        id: SessionId,
        now: Timestamp,
    ) -> Result<FoundSession, Problem> {
        self.caller.need(ApiScope::SessionsRead)?;
        self.own_by_id(state, id, now)
    }

    /// Looks up a session by ID. The calling operation must check the API scope itself.
    pub(crate) fn own_by_id(
        self,
        state: &State,
        id: SessionId,
        now: Timestamp,
    ) -> Result<FoundSession, Problem> {
        let session = state.session(&id).ok_or_else(|| unknown(id))?;
        if self.caller.may_act_on(Access::Sessions, &session) {
            Ok(FoundSession::new(state, session, now))
        } else {
            Err(unknown(id).mark_final())
        }
    }

    /// Returns the newest accessible session with this token.
    ///
    /// # Errors
    /// [`Kind::UnknownSession`].
    pub fn session_of_token(
        self,
        state: &State,
        token: &TokenHash,
        now: Timestamp,
    ) -> Result<FoundSession, Problem> {
        self.caller.need(ApiScope::SessionsRead)?;
        let session = state
            .sessions_by_token(token)
            .find(|session| self.caller.may_act_on(Access::Sessions, session));
        let detail = "there is no such session, or its record has been deleted";
        let session = session.ok_or_else(|| Problem::new(Kind::UnknownSession, detail))?;
        Ok(FoundSession::new(state, session, now))
    }

    /// Returns up to `limit` of a user's sessions, oldest first.
    ///
    /// # Errors
    /// Fails if the caller lacks `sessions:read`.
    pub fn sessions_of_user(
        self,
        state: &State,
        (user_id, active_only): (&str, bool),
        (limit, mut after): (usize, Option<LogIndex>),
        now: Timestamp,
    ) -> Result<FoundPage, Problem> {
        self.caller.need(ApiScope::SessionsRead)?;
        let (mut sessions, slice) = (Vec::new(), limit + 1);
        for _ in 0..VISITED_MAX.div_ceil(slice) {
            let visited = state.sessions_of_user(user_id, active_only, now, after, slice);
            let is_last = visited.len() < slice;
            for session in visited {
                if !self.caller.may_act_on(Access::Sessions, &session) {
                    after = Some(session.rev);
                } else if sessions.len() < limit {
                    after = Some(session.rev);
                    sessions.push(FoundSession::new(state, session, now));
                } else {
                    return Ok(FoundPage {
                        sessions,
                        next_after: after,
                    });
                }
            }
            if is_last {
                return Ok(FoundPage {
                    sessions,
                    next_after: None,
                });
            }
        }
        Ok(FoundPage {
            sessions,
            next_after: after,
        })
    }

    /// Returns the calling user's active sessions, starting with the current one. The rest are
    /// ordered by most recent use.
    ///
    /// # Errors
    /// Fails if the caller's session has ended.
    pub fn devices(self, state: &State, now: Timestamp) -> Result<Vec<Arc<Session>>, Problem> {
        let own = self.calling_session(state, now)?;
        let mut found = state.newest_sessions_of_user(own.user(), now, VISITED_MAX);
        found.retain(|it| it.id != own.id && self.caller.may_act_on(Access::Sessions, it));
        found.truncate(DEVICES_MAX);
        found.sort_by_key(|session| Reverse((session.last_seen_at, session.rev)));
        found.insert(0, own);
        Ok(found)
    }

    /// Returns the user group whose IDs the caller may see in the feed, or `None` if it may see
    /// all.
    ///
    /// # Errors
    /// Fails if the caller's application was just removed.
    pub fn known_users(self) -> Result<Option<UserGroup>, Problem> {
        let Some(name) = self.caller.added_application() else {
            return Ok(None);
        };
        let users = self
            .state()
            .application(name)
            .map(|application| application.users);
        let gone = || {
            Problem::new(
                Kind::ApiKeyInvalid,
                "the API key's application has been removed",
            )
        };
        users.map(Some).ok_or_else(gone)
    }

    /// Looks up the calling user's session.
    ///
    /// # Errors
    /// Fails if the session has ended since the call was admitted, or the caller is not a user.
    pub fn calling_session(self, state: &State, now: Timestamp) -> Result<Arc<Session>, Problem> {
        match (&self.caller.who, &self.caller.token) {
            (Who::User(..), Some(token)) => super::identify::user_session(state, token, now),
            _ => Err(Problem::new(
                Kind::TokenMissing,
                "only a user's session has devices",
            )),
        }
    }
}

pub(crate) fn unknown(id: SessionId) -> Problem {
    Problem::new(
        Kind::UnknownSession,
        format!("there is no session {id}, or its record has been deleted"),
    )
}

/// Parses a session ID.
///
/// # Errors
/// [`Kind::UnknownSession`] if the ID is malformed.
pub fn id_of(text: &str) -> Result<SessionId, Problem> {
    text.parse().map_err(|error| {
        Problem::new(
            Kind::UnknownSession,
            format!("there is no session {}: {error}", printable(text)),
        )
    })
}

/// Parses the ID of a session to revoke. A malformed ID maps to an unused placeholder, so revoking
/// it is a no-op, as for any unknown ID.
pub fn id_or_nobodys(text: &str) -> SessionId {
    text.parse()
        .unwrap_or_else(|_| SessionId(tokens::nobodys_id(text)))
}
