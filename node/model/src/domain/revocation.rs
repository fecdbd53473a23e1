//! Revocations: replicated records of sessions or keys that were invalidated before they expired.

use super::{LogIndex, SessionId, Timestamp, UserGroup};
use crate::codec::Since;
use crate::tagged;
use serde::{Deserialize, Serialize};

tagged! {
    /// What a revocation covers.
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
        /// The JWTs of one session from before a change. The session continues.
        5 => Change(ChangeScope) since 17,
    }
}

/// One session.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionScope {
    /// The session's id.
    pub session_id: SessionId,
    /// The user that the session belongs to.
    pub user_id: String,
}

/// A user's sessions with `rev` below a cutoff.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UserScope {
    /// The user.
    pub user_id: String,
    /// The cutoff: covers sessions whose `rev` is lower.
    pub rev_below: LogIndex,
    /// A session that is not covered, whatever its `rev`.
    pub except_session_id: Option<SessionId>,
}

/// All sessions with `rev` below a cutoff.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AllScope {
    /// The cutoff: covers sessions whose `rev` is lower.
    pub rev_below: LogIndex,
}

/// The JWTs signed by one key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SigningKeyScope {
    /// Its key id.
    pub kid: String,
}

/// The JWTs of one session that were made before the log entry of the revocation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangeScope {
    /// The session's id.
    pub session_id: SessionId,
    /// The user that the session belongs to.
    pub user_id: String,
}

/// One revocation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Revocation {
    /// What it covers.
    pub scope: RevocationScope,
    /// The reason that the caller gave.
    pub reason: Option<String>,
    /// The sessions that it covers, so that the feed can hide their user from other applications.
    /// Empty in a cluster without applications, and for more sessions than one entry may list.
    #[serde(with = "Since::<21>")]
    pub sessions: Vec<RevokedSession>,
}

impl Revocation {
    /// A revocation that lists no sessions.
    #[must_use]
    pub fn new(scope: RevocationScope, reason: Option<String>) -> Self {
        Self {
            scope,
            reason,
            sessions: Vec::new(),
        }
    }
}

/// A session that a revocation covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RevokedSession {
    /// The session's id.
    pub session_id: SessionId,
    /// The applications that may learn its user.
    pub users: UserGroup,
}

/// The revocations of one log entry. Subscribers get all of them at once.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RevocationEntry {
    /// The log index of the entry.
    pub index: LogIndex,
    /// When it was made, by cluster time.
    pub at: Timestamp,
    /// Nodes and verifiers must remember it until then. After that, no JWT that it covers can be
    /// accepted.
    pub until: Timestamp,
    /// The revocations; never empty.
    pub revocations: Vec<Revocation>,
}

/// What a subscriber of one application gets in place of a user of another.
pub const OTHER_USER: &str = "(another application)";

impl Revocation {
    /// What the applications with these users may know of the revocation. It ends the same JWTs.
    fn seen_by(&self, users: UserGroup) -> Vec<Self> {
        let is_own = |session: &RevokedSession| session.users == users;
        let shown = |is_own: bool, user_id: &str| match is_own {
            true => (user_id.to_owned(), self.reason.clone()),
            false => (OTHER_USER.to_owned(), None),
        };
        let session = |session_id, (user_id, reason)| {
            Self::new(
                RevocationScope::Session(SessionScope {
                    session_id,
                    user_id,
                }),
                reason,
            )
        };
        match &self.scope {
            RevocationScope::Session(it) => {
                let shown = shown(self.sessions.iter().any(is_own), &it.user_id);
                vec![session(it.session_id, shown)]
            }
            RevocationScope::Change(it) => {
                let (user_id, reason) = shown(self.sessions.iter().any(is_own), &it.user_id);
                let scope = ChangeScope {
                    session_id: it.session_id,
                    user_id,
                };
                vec![Self::new(RevocationScope::Change(scope), reason)]
            }
            // Without a list of the sessions, a verifier finds the JWTs only by their user (G3).
            RevocationScope::User(_) if self.sessions.is_empty() => {
                vec![Self::new(self.scope.clone(), None)]
            }
            RevocationScope::User(it) => (self.sessions.iter())
                .map(|one| session(one.session_id, shown(is_own(one), &it.user_id)))
                .collect(),
            RevocationScope::All(_) | RevocationScope::Key(_) => vec![self.clone()],
        }
    }
}

impl RevocationEntry {
    /// The entry as a subscriber of an application with these users gets it.
    #[must_use]
    pub fn seen_by(&self, users: UserGroup) -> Self {
        Self {
            revocations: self
                .revocations
                .iter()
                .flat_map(|it| it.seen_by(users))
                .collect(),
            ..*self
        }
    }

    /// Whether it lists a session of an application with these users. All other applications see the
    /// same of it.
    #[must_use]
    pub fn concerns(&self, users: UserGroup) -> bool {
        let mut sessions = self.revocations.iter().flat_map(|it| &it.sessions);
        sessions.any(|session| session.users == users)
    }

    /// Whether it only ends the older JWTs of sessions that continue. Verifiers of earlier releases
    /// do not know such revocations.
    #[must_use]
    pub fn is_change(&self) -> bool {
        self.revocations
            .iter()
            .all(|revocation| matches!(revocation.scope, RevocationScope::Change(_)))
    }
}
