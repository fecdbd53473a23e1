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

/// How many sessions with one user id a list visits at most. They may be of other applications.
const VISITED_MAX: usize = 10_000;
/// The most devices of a user that are looked at, the newest ones.
const DEVICES_MAX: usize = 1_000;

/// A session, and its status when it was read.
pub struct FoundSession {
    pub session: Arc<Session>,
    pub status: SessionStatus,
}

impl FoundSession {
    /// Reads the status from the state: a wide revocation ends a session before its record says so.
    pub fn new(state: &State, session: Arc<Session>, now: Timestamp) -> Self {
        let status = state.session_status(&session, now);
        Self { session, status }
    }
}

/// Some sessions of a user, and the start index after which more may follow.
pub struct FoundPage {
    pub sessions: Vec<FoundSession>,
    pub next_after: Option<LogIndex>,
}

impl ServiceCall<'_> {
    /// The session with this id.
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

    /// The same for an operation that has checked its own scope.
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

    /// The newest of the caller's sessions that had this token.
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

    /// At most `limit` sessions of a user, oldest first.
    ///
    /// # Errors
    /// When the caller lacks the scope.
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

    /// The active sessions of the user who calls: the calling one, then the others, the last used
    /// one first.
    ///
    /// # Errors
    /// When the calling session has ended.
    pub fn devices(self, state: &State, now: Timestamp) -> Result<Vec<Arc<Session>>, Problem> {
        let own = self.calling_session(state, now)?;
        let mut found = state.newest_sessions_of_user(own.user(), now, VISITED_MAX);
        found.retain(|it| it.id != own.id && self.caller.may_act_on(Access::Sessions, it));
        found.truncate(DEVICES_MAX);
        found.sort_by_key(|session| Reverse((session.last_seen_at, session.rev)));
        found.insert(0, own);
        Ok(found)
    }

    /// The users whose ids the caller may learn from the feed; `None`: all.
    ///
    /// # Errors
    /// When the caller's application was removed a moment ago.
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

    /// Looks up the calling user's session in this state.
    ///
    /// # Errors
    /// If the session has ended since the call was admitted, or the caller is not a user.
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

/// The error for an id that no session has.
pub(crate) fn unknown(id: SessionId) -> Problem {
    Problem::new(
        Kind::UnknownSession,
        format!("there is no session {id}, or its record has been deleted"),
    )
}

/// Reads a session id.
///
/// # Errors
/// [`Kind::UnknownSession`] for a malformed id, because no session has it.
pub fn id_of(text: &str) -> Result<SessionId, Problem> {
    text.parse().map_err(|error| {
        Problem::new(
            Kind::UnknownSession,
            format!("there is no session {}: {error}", printable(text)),
        )
    })
}

/// Reads the id of a session to revoke. A malformed id becomes one that no session has, so the
/// revocation ends nothing, as for any unknown id.
pub fn id_or_nobodys(text: &str) -> SessionId {
    text.parse()
        .unwrap_or_else(|_| SessionId(tokens::nobodys_id(text)))
}
