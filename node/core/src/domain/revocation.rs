//! Revocations: replicated records that sessions or keys have ended before their time.

use super::{LogIndex, Moment, SessionId};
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
}

/// The revocations of one log entry. Subscribers get all of them at once.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RevocationEntry {
    /// The log index of the entry.
    pub index: LogIndex,
    /// When it was made, by cluster time.
    pub at: Moment,
    /// Nodes and verifiers must remember it until then. After that, no JWT that it covers can be
    /// accepted.
    pub until: Moment,
    /// The revocations; never empty.
    pub revocations: Vec<Revocation>,
}

impl RevocationEntry {
    /// Whether it only ends the older JWTs of sessions that continue. Verifiers of earlier releases
    /// do not know such revocations.
    #[must_use]
    pub fn is_change(&self) -> bool {
        self.revocations
            .iter()
            .all(|revocation| matches!(revocation.scope, RevocationScope::Change(_)))
    }
}
