//! Revocations: replicated records of sessions or keys that were invalidated before they expired.

use super::{LogIndex, Session, SessionId, Timestamp, UserGroup};
use crate::codec::Since;
use crate::tagged;
use serde::{Deserialize, Serialize};

tagged! {
    /// The sessions or JWTs that a revocation covers.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum RevocationScope {
        /// One session.
        1 => Session(SessionScope),
        /// The sessions of one user that started before a log index.
        2 => User(UserScope),
        /// All sessions that started before a log index.
        3 => All(AllScope),
        /// All JWTs signed by one key.
        4 => Key(SigningKeyScope),
        /// The JWTs that were issued for a session before it was updated. The session stays active.
        5 => Change(ChangeScope) since 17,
        /// The sessions of one application that started before a log index.
        6 => Application(Box<ApplicationScope>) since 24,
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionScope {
    pub session_id: SessionId,
    pub user_id: String,
}

/// A user's sessions with `rev` below a cutoff.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UserScope {
    pub user_id: String,
    pub rev_below: LogIndex,
    /// A session to exclude, regardless of its `rev`.
    pub except_session_id: Option<SessionId>,
}

/// An application's sessions with `rev` below a cutoff.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ApplicationScope {
    /// The `client_id` of the sessions.
    pub name: String,
    /// The index of the entry that revoked the sessions.
    pub rev_below: LogIndex,
    /// The applications that may see the reason and the user IDs.
    pub users: UserGroup,
    /// Below level 28, the tombstones from this `rev` on are kept for as long as the revocation.
    pub list_from: LogIndex,
    /// Unused, but part of the stored format.
    pub revokes_all_earlier: bool,
}

/// All sessions with `rev` below a cutoff.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AllScope {
    pub rev_below: LogIndex,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SigningKeyScope {
    pub kid: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangeScope {
    pub session_id: SessionId,
    pub user_id: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Revocation {
    pub scope: RevocationScope,
    pub reason: Option<String>,
    /// The covered sessions, which the feed uses to hide user IDs from other applications. Empty if
    /// the cluster has no applications, or if there are too many sessions to list in one entry.
    #[serde(with = "Since::<21>")]
    pub sessions: Vec<RevokedSession>,
}

impl Revocation {
    pub fn new(scope: RevocationScope, reason: Option<String>) -> Self {
        Self {
            scope,
            reason,
            sessions: Vec::new(),
        }
    }

    /// Revokes one session whose user ID is visible to `users`. Returns `None` for an anonymous
    /// session, which has no JWTs.
    pub fn for_session(
        session: &Session,
        users: UserGroup,
        reason: Option<String>,
    ) -> Option<Self> {
        let session_id = session.id;
        let user_id = session.user_id.clone()?;
        Some(Self {
            scope: RevocationScope::Session(SessionScope {
                session_id,
                user_id,
            }),
            reason,
            sessions: vec![RevokedSession { session_id, users }],
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RevokedSession {
    pub session_id: SessionId,
    /// The applications that may see the session's user ID.
    pub users: UserGroup,
}

/// The revocations in one log entry. Subscribers receive them together.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RevocationEntry {
    /// The log index of the entry.
    pub index: LogIndex,
    /// The cluster time of the entry.
    pub at: Timestamp,
    /// Nodes and verifiers must retain the entry until this time, after which no JWT that it covers
    /// can be accepted.
    pub until: Timestamp,
    /// Never empty.
    pub revocations: Vec<Revocation>,
}

/// The placeholder that subscribers see instead of another application's user ID.
pub const REDACTED_USER: &str = "(another application)";

impl Revocation {
    /// Redacts the details that the given user group must not see. The result still covers the same
    /// JWTs.
    fn redact(&self, users: UserGroup) -> Vec<Self> {
        let is_visible = |session: &RevokedSession| session.users == users;
        let visible_fields = |is_visible: bool, user_id: &str| {
            if is_visible {
                (user_id.to_owned(), self.reason.clone())
            } else {
                (REDACTED_USER.to_owned(), None)
            }
        };
        let session_revocation = |session_id, (user_id, reason)| {
            Self::new(
                RevocationScope::Session(SessionScope {
                    session_id,
                    user_id,
                }),
                reason,
            )
        };
        match &self.scope {
            RevocationScope::Session(scope) => {
                let fields = visible_fields(self.sessions.iter().any(is_visible), &scope.user_id);
                vec![session_revocation(scope.session_id, fields)]
            }
            RevocationScope::Change(change) => {
                let (user_id, reason) =
                    visible_fields(self.sessions.iter().any(is_visible), &change.user_id);
                let scope = ChangeScope {
                    session_id: change.session_id,
                    user_id,
                };
                vec![Self::new(RevocationScope::Change(scope), reason)]
            }
            // Without a session list, a verifier needs the user ID to match the JWTs (G3).
            RevocationScope::User(_) if self.sessions.is_empty() => {
                vec![Self::new(self.scope.clone(), None)]
            }
            RevocationScope::User(scope) => (self.sessions.iter())
                .map(|session| {
                    session_revocation(
                        session.session_id,
                        visible_fields(is_visible(session), &scope.user_id),
                    )
                })
                .collect(),
            RevocationScope::Application(scope) if scope.users != users => {
                vec![Self::new(self.scope.clone(), None)]
            }
            RevocationScope::All(_) | RevocationScope::Key(_) | RevocationScope::Application(_) => {
                vec![self.clone()]
            }
        }
    }
}

impl RevocationEntry {
    /// Returns the entry as it is sent to subscribers in the given user group.
    pub fn redact(&self, users: UserGroup) -> Self {
        Self {
            revocations: self
                .revocations
                .iter()
                .flat_map(|revocation| revocation.redact(users))
                .collect(),
            ..*self
        }
    }

    /// Returns whether the entry covers a session in the given user group. All unaffected groups see
    /// the same redacted entry.
    pub fn affects(&self, users: UserGroup) -> bool {
        let mut sessions = self
            .revocations
            .iter()
            .flat_map(|revocation| &revocation.sessions);
        sessions.any(|session| session.users == users)
            || self.application().is_some_and(|scope| scope.users == users)
    }

    /// Returns the application that the entry revokes. That revocation always comes first.
    pub fn application(&self) -> Option<&ApplicationScope> {
        match &self.revocations.first()?.scope {
            RevocationScope::Application(scope) => Some(scope),
            _ => None,
        }
    }

    /// Returns the most records that a verifier stores for this entry. Redaction turns a
    /// user's revocation into one record per session.
    pub fn record_count(&self) -> usize {
        let revocations = self.revocations.iter();
        revocations
            .map(|revocation| revocation.sessions.len().max(1))
            .sum()
    }
}
