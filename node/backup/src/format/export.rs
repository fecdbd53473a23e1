//! The revocation export format. An export tells a restore which sessions and API keys have ended
//! since the backup was made.
//!
//! The file contains one JSON object per line. The first line specifies the cluster and the
//! position at which the export starts. Each later line is an [`ExportPart`] that continues from
//! the position where the previous line ends. The `hash` field at the end of a line is the SHA-256
//! of the previous line's hash and the text before the field, so a missing, moved, or altered line
//! is detected.

use curfew_model::domain::{AllScope, ApplicationScope, SigningKeyScope, UserGroup};
use curfew_model::domain::{
    ApiKeyId, ClusterId, Fingerprint, LogIndex, Position, RevocationScope, SessionId, SessionScope,
    Timestamp, UserScope,
};
use curfew_model::serde_string::AsText;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

pub(crate) const FORMAT_VERSION: u32 = 1;

/// The first line of the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ExportHeader {
    /// The format version. This field's name also identifies the file as an export.
    pub(crate) curfew_revocations: u32,
    pub(crate) cluster: AsText<ClusterId>,
    /// The export contains everything after this position.
    pub(crate) after: AsText<Position>,
}

/// The revocations and other session endings between two log positions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExportPart {
    /// The log position after which this range begins.
    pub after: AsText<Position>,
    /// The last log position in this range.
    pub position: AsText<Position>,
    /// This range and the earlier ones contain everything that was acknowledged before this time.
    pub until: AsText<Timestamp>,
    /// The revocations in log order, in the same format as in the feed but without timestamps and
    /// reasons.
    pub revocations: Vec<ExportedRevocation>,
    /// Sessions whose token or claims may have changed in this range.
    pub sessions: Vec<ChangedSession>,
    /// Stored sessions that now end earlier than before, although no revocation covers them. Absent
    /// if this range was written by an earlier release, in which case these sessions are unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub early_ends: Option<Vec<EarlyEnd>>,
    /// If present, a restore must revoke all stored sessions created before this log index. Set
    /// only after the response to a compromise has revoked them, or after Curfew has identified
    /// different users in them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored_sessions_below: Option<LogIndex>,
    /// All API keys that currently exist. In an export file, this field is omitted if the keys are
    /// unchanged since the previous line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_keys: Option<Vec<ExistingApiKey>>,
    /// The policy limits that apply when a session is extended.
    pub policy: ExportedPolicy,
}

/// The scope of a revocation, as in the feed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "scope", rename_all = "snake_case")]
pub enum ExportedRevocation {
    /// One session.
    Session {
        /// The session ID.
        session_id: AsText<SessionId>,
        /// The ID of the user that the session belongs to.
        user_id: String,
    },
    /// All of a user's sessions that were created before a log index.
    User {
        /// The user ID.
        user_id: String,
        /// Sessions created before this log index are revoked.
        rev_below: LogIndex,
        /// A session that is exempt from the revocation.
        #[serde(skip_serializing_if = "Option::is_none")]
        except_session_id: Option<AsText<SessionId>>,
    },
    /// All sessions that were created before a log index.
    All {
        /// Sessions created before this log index are revoked.
        rev_below: LogIndex,
    },
    /// All of an application's sessions that were created before a log index.
    Application {
        /// The name of the application.
        application: String,
        /// Sessions created before this log index are revoked.
        rev_below: LogIndex,
    },
    /// All JWTs signed by one signing key.
    Key {
        /// The ID of the signing key.
        kid: String,
    },
}

/// A session whose record has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ChangedSession {
    /// The session ID.
    pub session_id: AsText<SessionId>,
    /// If this differs from the session's fingerprint in the backup, a credential or a claim has
    /// been replaced.
    pub fingerprint: AsText<Fingerprint>,
}

/// A stored session whose TTL was shortened, that was deleted while it had no user, or whose login
/// was replaced with a value that Curfew cannot parse.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EarlyEnd {
    /// The session ID.
    pub session_id: AsText<SessionId>,
    /// The latest time at which the session expires after a restore.
    pub expires_at: AsText<Timestamp>,
}

/// An existing API key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExistingApiKey {
    /// The API key's ID.
    pub key_id: AsText<ApiKeyId>,
    /// If this differs from the API key's fingerprint in the backup, the secret has been replaced.
    pub fingerprint: AsText<Fingerprint>,
}

impl ExistingApiKey {
    pub(crate) fn fingerprints(keys: &[Self]) -> HashMap<ApiKeyId, Fingerprint> {
        let pair = |key: &Self| (key.key_id.0, key.fingerprint.0);
        keys.iter().map(pair).collect()
    }
}

/// The limits that a policy sets for a session when it is extended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExportedPolicy {
    /// The policy version, which increases with each change.
    pub version: u64,
    /// An extended session expires at most this long after the extension.
    pub session_ttl_max_ms: u64,
    /// The maximum idle timeout of an extended session.
    pub idle_timeout_max_ms: Option<u64>,
    /// If `true`, these are the lowest limits of all policies in effect since `after`. If `false`,
    /// the node does not know all of those policies, and these are the limits of the current
    /// policy.
    #[serde(default)]
    pub of_all: bool,
}

impl ExportedRevocation {
    /// Returns `None` for a session change, because the export lists changed sessions separately.
    pub fn from_scope(scope: &RevocationScope) -> Option<Self> {
        let revocation = match scope.clone() {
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
            RevocationScope::Application(scope) => Self::Application {
                application: scope.name,
                rev_below: scope.rev_below,
            },
            RevocationScope::Change(_) => return None,
        };
        Some(revocation)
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
            // A restore uses only the name and the cutoff.
            ExportedRevocation::Application {
                application,
                rev_below,
            } => Self::Application(Box::new(ApplicationScope {
                name: application,
                rev_below,
                users: UserGroup::COMMON,
                list_from: 0,
                revokes_all_earlier: false,
            })),
            ExportedRevocation::Key { kid } => Self::Key(SigningKeyScope { kid }),
        }
    }
}
