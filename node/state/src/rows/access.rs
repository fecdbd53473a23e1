//! The rows for cluster access: API keys, invitations, the last compromise recovery, and the audit
//! log.

use crate::AUDIT_ENTRIES_DEFAULT;
use crate::table::Record;
use curfew_model::codec::Since;
use curfew_model::command::{ExposedSessionCounts, OwnedFields, SecretEnd};
use curfew_model::domain::{
    AUDIT_KIND_COUNT, ApiKey, AuditEntry, AuditHash, AuditKind, Invitation, LogIndex, SecretHash,
    Timestamp,
};
use serde::{Deserialize, Serialize};

// Key space 12: API keys, keyed by the log index of their creation. Updated on rotation and use,
// and removed on revocation or some time after expiry.

impl Record for ApiKey {
    const TAG: u8 = 12;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

// Key space 38: secrets that can't be declared again. Rows are never removed.

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct UsedSecret {
    pub(crate) prefix: u64,
    #[serde(with = "Since::<27>")]
    pub(crate) end: SecretEnd,
}

impl UsedSecret {
    /// The first 64 bits of the hash. A collision can only cause a new secret to be rejected.
    pub(crate) fn prefix(hash: &SecretHash) -> u64 {
        u64::from_be_bytes(std::array::from_fn(|index| hash.0[index]))
    }
}

impl Record for UsedSecret {
    const TAG: u8 = 38;
    type Key = u64;

    fn key(&self) -> u64 {
        self.prefix
    }
}

// Key space 42: the version of the configuration (a single row).

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ConfigurationVersion(#[serde(with = "Since::<27>")] pub(crate) u64);

impl Record for ConfigurationVersion {
    const TAG: u8 = 42;
    type Key = ();

    fn key(&self) {}
}

// Key space 41: the owners of declarations, keyed by the log index of their first declaration.
// Removed when an owner no longer sets any field.

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct DeclarationOwner {
    pub(crate) index: LogIndex,
    pub(crate) name: String,
    #[serde(with = "Since::<26>")]
    pub(crate) fields: OwnedFields,
}

impl Record for DeclarationOwner {
    const TAG: u8 = 41;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

// Key space 4: the root API key (a single row). Written at initialization and replaced by a reset.

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct RootKey {
    pub(crate) hash: SecretHash,
}

impl Record for RootKey {
    const TAG: u8 = 4;
    type Key = ();

    fn key(&self) {}
}

// Key space 15: invitations, keyed by the log index of their creation. Updated on each use, and
// removed on revocation or some time after expiry.

impl Record for Invitation {
    const TAG: u8 = 15;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

// Key space 20: the most recent compromise recovery (a single row).

/// Counts of the credentials available to an attacker who has the data and the cluster secret.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct ExposedCredentials {
    /// Signing keys whose JWTs are accepted.
    pub signing_keys: u64,
    /// Active sessions.
    pub sessions: u64,
    pub api_keys: u64,
    pub invitations: u64,
}

/// The result of a `RevokeExposed` command and the progress of its background cleanup.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CompromiseRecovery {
    /// The log index of the command.
    pub index: LogIndex,
    /// The cluster time at which the command was applied.
    pub at: Timestamp,
    /// The ID of the new cluster secret.
    pub secret_id: [u8; 8],
    pub revoked: ExposedCredentials,
    /// Idempotent writes at or after this index may still contain compromised secrets to purge.
    pub(crate) purge_from: LogIndex,
    /// The log index at which the last compromised secret was purged.
    pub clean_from: Option<LogIndex>,
    /// The exposed sessions that were revoked despite `keep_sessions`.
    #[serde(with = "Since::<21>")]
    pub exposed_sessions: ExposedSessionCounts,
    /// Stored sessions with a `rev` from here to `index` are revoked but not yet marked as ended.
    #[serde(with = "Since::<21>")]
    pub(crate) finalize_from: Option<LogIndex>,
    #[serde(with = "Since::<21>")]
    pub revoked_cas: u64,
}

impl Record for CompromiseRecovery {
    const TAG: u8 = 20;
    type Key = ();

    fn key(&self) {}
}

// Key space 18: audit entries, keyed by their index in the chain. Key space 19: the chain's
// metadata (a single row).

impl Record for AuditEntry {
    const TAG: u8 = 18;
    type Key = u64;

    fn key(&self) -> u64 {
        self.index
    }
}

/// The endpoints of the audit log's hash chain, and its retention limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditChain {
    /// The index of the last entry, or 0.
    pub last: u64,
    pub last_hash: AuditHash,
    /// The index of the most recently deleted entry, or 0.
    pub deleted: u64,
    /// The hash of the most recently deleted entry.
    pub deleted_hash: AuditHash,
    pub entries_max: u64,
    #[serde(with = "Since::<22>")]
    pub retention_seconds: Option<u64>,
}

impl AuditChain {
    /// Whether the entry is dated at least one retention period before or after `now`. Setting
    /// cluster time back can leave entries dated in the future. Entries are deleted in order, so
    /// keeping such an entry would block the deletion of all later ones.
    pub(crate) fn is_too_old(&self, entry: &AuditEntry, now: Timestamp) -> bool {
        let seconds = now.0.abs_diff(entry.record.at.0) / 1_000;
        self.retention_seconds.is_some_and(|max| seconds >= max)
    }
}

impl Default for AuditChain {
    fn default() -> Self {
        let hash = AuditHash::default();
        Self {
            last: 0,
            last_hash: hash,
            deleted: 0,
            deleted_hash: hash,
            entries_max: AUDIT_ENTRIES_DEFAULT,
            retention_seconds: None,
        }
    }
}

impl Record for AuditChain {
    const TAG: u8 = 19;
    type Key = ();

    fn key(&self) {}
}

// Key space 22: audit entry counts by kind (a single row). Without this row, the oldest entries are
// deleted regardless of kind, as in older releases. Those releases reject a state that contains it.

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct AuditCounts {
    entries: [u64; AUDIT_KIND_COUNT],
}

impl AuditCounts {
    pub(crate) fn count_mut(&mut self, kind: AuditKind) -> &mut u64 {
        &mut self.entries[kind_index(kind)]
    }

    /// Whether no other kind has more entries.
    pub(crate) fn is_most_common(&self, kind: AuditKind) -> bool {
        self.entries
            .iter()
            .all(|count| *count <= self.entries[kind_index(kind)])
    }
}

/// Returns the kind's position in the stored array.
fn kind_index(kind: AuditKind) -> usize {
    match kind {
        AuditKind::Change => 0,
        AuditKind::Revocation => 1,
        AuditKind::Read => 2,
        AuditKind::Rejection => 3,
    }
}

impl Record for AuditCounts {
    const TAG: u8 = 22;
    type Key = ();

    fn key(&self) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::assert_key_order;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn audit_entries_sort_by_index(a: u64, b: u64) {
            assert_key_order::<AuditEntry>(a, b);
        }
    }
}
