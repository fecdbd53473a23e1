//! Operations: revocations and changes of all sessions that match a selection. An operation takes
//! effect as if it were atomic at its log index, although it may need several entries.

use crate::codec::Since;
use crate::domain::{ClusterId, LogIndex, SessionId, SessionLimits, Subject, Timestamp, TokenHash};
use crate::tagged;
use serde::{Deserialize, Serialize};

/// Starts an operation and handles its first batch of sessions. The outcome is the number of
/// sessions in that batch, or the kept session if its token is replaced.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Operation {
    pub selection: Selection,
    pub action: Action,
    /// The name of the caller's API key.
    pub by: String,
    pub request: Option<RequestGuard>,
    /// A new token for the session in [`Selection::except_session_id`].
    pub replacement: Option<TokenReplacement>,
}

/// Selects the sessions that meet every condition. In a command, at least one of `user_id`, `tag`,
/// and `provider` is set, so that an index leads to the sessions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Selection {
    pub user_id: Option<String>,
    pub tag: Option<String>,
    /// See [`crate::domain::Provider::client_subject`].
    pub provider: Option<Subject>,
    /// Matches this application and those that share its users.
    pub application: Option<String>,
    pub issued_before: Option<Timestamp>,
    pub except_session_id: Option<SessionId>,
    pub reach: Reach,
}

impl Selection {
    /// Selects every session within `reach`.
    pub fn all(reach: Reach) -> Self {
        Self {
            user_id: None,
            tag: None,
            provider: None,
            application: None,
            issued_before: None,
            except_session_id: None,
            reach,
        }
    }

    /// Returns the user if no tag or provider narrows the selection.
    pub fn whole_user(&self) -> Option<&str> {
        let is_narrowed = self.tag.is_some() || self.provider.is_some();
        self.user_id.as_deref().filter(|_| !is_narrowed)
    }
}

tagged! {
    /// The applications whose sessions the caller may act on.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Reach {
        1 => All,
        2 => Application(String),
        /// This application and those that share its users.
        3 => UserGroup(String),
    }
}

tagged! {
    /// What an operation does to each selected session.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Action {
        /// Holds the reason.
        1 => Revoke(Option<String>),
        2 => Change(SessionChange),
    }
}

/// A change that also invalidates a session's older JWTs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionChange {
    /// A merge patch, as canonical JSON.
    pub claims: Option<String>,
    pub limits: SessionLimits,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TokenReplacement {
    pub token: TokenHash,
    /// The token that the session must still have, if the caller authenticated with it.
    pub expected: Option<TokenHash>,
}

/// Identifies the application's request that a write belongs to, so that the write can't overtake
/// another request's operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RequestGuard {
    /// A hash of the request's random ID.
    pub id: [u8; 16],
    /// The request began after the operations up to this index.
    pub after: LogIndex,
    /// The earliest cluster time at which the request can have begun. If this is known, the write
    /// includes the changes since then instead of being rejected.
    #[serde(with = "Since::<28>")]
    pub started_at: Option<Timestamp>,
}

/// The operations that a write may have overtaken.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Overlap {
    pub cluster: ClusterId,
    /// The index of the last one.
    pub index: LogIndex,
    /// The latest cluster time at which one of them took effect.
    pub at: Timestamp,
    /// A time that the leader's clock has reached since.
    pub checked_at: Timestamp,
    /// Whether that one is a change, which the write could include.
    #[serde(with = "Since::<28>")]
    pub is_change: bool,
}

impl Overlap {
    /// Returns a lower bound on the operation's age. Both times were rounded down.
    pub fn age_ms(self) -> u64 {
        self.checked_at.ms_since(self.at).saturating_sub(1)
    }
}
