//! An export of the revocations: with it, a restore knows which sessions and API keys of the backup
//! have ended since.
//!
//! The file has one JSON object in each line. The first line names the cluster and the position at
//! which the export starts. Each later line is an [`ExportPart`], and continues at the position
//! where the line before it ends. The member `hash` at the end of a line is the SHA-256 of the hash
//! of the line before and of the text before this member. So a missing, moved or altered line is
//! found.

use curfew_model::as_text::AsText;
use curfew_model::domain::{AllScope, SigningKeyScope};
use curfew_model::domain::{
    ApiKeyId, ClusterId, Fingerprint, LogIndex, Moment, Position, RevocationScope, SessionId,
    SessionScope, UserScope,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The version of the format.
pub(crate) const VERSION: u32 = 1;

/// The first line of the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ExportHead {
    /// The version of the format. The member also marks the file as an export.
    pub(crate) curfew_revocations: u32,
    pub(crate) cluster: AsText<ClusterId>,
    /// The export contains everything after this position.
    pub(crate) after: AsText<Position>,
}

/// Everything that ended between two positions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExportPart {
    /// The part begins after this position.
    pub after: AsText<Position>,
    /// The part ends with this position.
    pub position: AsText<Position>,
    /// This part and the earlier ones contain everything that was acknowledged before this time.
    pub until: AsText<Moment>,
    /// The revocations in the order of the log: as in the feed, without times and reasons.
    pub revocations: Vec<ExportedRevocation>,
    /// Sessions whose token or claims may have changed in this part.
    pub sessions: Vec<ChangedSession>,
    /// Stored sessions that end earlier than before, although no revocation names them. Absent if an
    /// earlier release has written the part: then they are not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub early_ends: Option<Vec<EarlyEnd>>,
    /// A restore must end all stored sessions that started before this log index. Only after the
    /// answer to a theft has ended them, or after Curfew has found other users in them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored_sessions_below: Option<LogIndex>,
    /// All API keys that exist now. Absent in a line of the file if they are the same as in the
    /// line before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_keys: Option<Vec<ExistingApiKey>>,
    /// The limits of the policy for sessions that are extended.
    pub policy: ExportedPolicy,
}

/// What a revocation covers, as in the feed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "scope", rename_all = "snake_case")]
pub enum ExportedRevocation {
    /// One session.
    Session {
        /// Its id.
        session_id: AsText<SessionId>,
        /// The user that it belongs to.
        user_id: String,
    },
    /// The sessions of a user that started before a log index.
    User {
        /// The user.
        user_id: String,
        /// That index.
        rev_below: LogIndex,
        /// A session that is not covered.
        #[serde(skip_serializing_if = "Option::is_none")]
        except_session_id: Option<AsText<SessionId>>,
    },
    /// All sessions that started before a log index.
    All {
        /// That index.
        rev_below: LogIndex,
    },
    /// All JWTs that a key has signed.
    Key {
        /// Its key id.
        kid: String,
    },
}

/// A session whose record has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ChangedSession {
    /// Its id.
    pub session_id: AsText<SessionId>,
    /// If it differs from that of the session in the backup, a credential or a claim was replaced.
    pub fingerprint: AsText<Fingerprint>,
}

/// A stored session whose lifetime was shortened, that was deleted and had no user, or whose login was
/// replaced with a value that Curfew cannot read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EarlyEnd {
    /// Its id.
    pub session_id: AsText<SessionId>,
    /// After a restore, it ends at this time at the latest.
    pub expires_at: AsText<Moment>,
}

/// An API key that exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExistingApiKey {
    /// Its id.
    pub key_id: AsText<ApiKeyId>,
    /// If it differs from that of the API key in the backup, the secret was replaced.
    pub fingerprint: AsText<Fingerprint>,
}

/// The limits that a policy sets for a session when it is extended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExportedPolicy {
    /// Counts the changes of the policy.
    pub version: u64,
    /// An extended session expires at most this long after the extension.
    pub session_ttl_max_ms: u64,
    /// The longest idle time-out of an extended session.
    pub idle_timeout_max_ms: Option<u64>,
    /// `true`: these are the lowest limits of all policies since `after`. `false`: the node does
    /// not know all of those, and these are the limits of the current policy.
    #[serde(default)]
    pub of_all: bool,
}

impl ExportedRevocation {
    /// `None` if the scope ends no session. The export lists changed sessions by themselves.
    #[must_use]
    pub fn from_scope(scope: &RevocationScope) -> Option<Self> {
        let ended = match scope.clone() {
            RevocationScope::Session(SessionScope {
                session_id,
                user_id,
            }) => Self::Session {
                session_id: AsText(session_id),
                user_id,
            },
            RevocationScope::User(UserScope {
                user_id,
                rev_below,
                except_session_id,
            }) => Self::User {
                user_id,
                rev_below,
                except_session_id: except_session_id.map(AsText),
            },
            RevocationScope::All(AllScope { rev_below }) => Self::All { rev_below },
            RevocationScope::Key(SigningKeyScope { kid }) => Self::Key { kid },
            RevocationScope::Change(_) => return None,
        };
        Some(ended)
    }
}

impl From<ExportedRevocation> for RevocationScope {
    fn from(revocation: ExportedRevocation) -> Self {
        match revocation {
            ExportedRevocation::Session {
                session_id: AsText(session_id),
                user_id,
            } => Self::Session(SessionScope {
                session_id,
                user_id,
            }),
            ExportedRevocation::User {
                user_id,
                rev_below,
                except_session_id,
            } => Self::User(UserScope {
                user_id,
                rev_below,
                except_session_id: except_session_id.map(|id| id.0),
            }),
            ExportedRevocation::All { rev_below } => Self::All(AllScope { rev_below }),
            ExportedRevocation::Key { kid } => Self::Key(SigningKeyScope { kid }),
        }
    }
}
