//! The rows for cluster access: API keys, invitations, the last compromise recovery, and the audit
//! log.

use crate::AUDIT_ENTRIES_DEFAULT;
use crate::table::Record;
use curfew_model::codec::Since;
use curfew_model::command::GivenAwayCounts;
use curfew_model::domain::{
    AUDIT_KINDS, ApiKey, AuditEntry, AuditHash, AuditKind, Invitation, LogIndex, SecretHash,
    Timestamp,
};
use serde::{Deserialize, Serialize};

// Key space 12: API keys. Key: the index of the entry that created the key. Rewritten by a rotation
// and when a use is recorded, removed when the key is revoked or has expired long ago.

impl Record for ApiKey {
    const TAG: u8 = 12;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

// Key space 4: the hash of the root API key. It has one row, without a key. Written by the first
// command, replaced by a reset.

/// The root API key, of which the state holds only the hash.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct RootKey {
    pub(crate) hash: SecretHash,
}

impl Record for RootKey {
    const TAG: u8 = 4;
    type Key = ();

    fn key(&self) {}
}

// Key space 15: invitations. Key: the index of the entry that created the invitation. Rewritten
// with each use, removed when the invitation is revoked or some time after it has expired.

impl Record for Invitation {
    const TAG: u8 = 15;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

// Key space 20: what was revoked after the last compromise. It has one row, with no key.

/// Counts, by kind, what an attacker could use with a copy of the data and the cluster secret.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Stolen {
    /// Signing keys whose JWTs are accepted.
    pub signing_keys: u64,
    /// Active sessions.
    pub sessions: u64,
    /// API keys.
    pub api_keys: u64,
    /// Invitations for new nodes.
    pub invitations: u64,
}

/// What `RevokeExposed` has done, and what the periodic tasks still have to delete.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StolenEnded {
    /// The index of the entry with this command.
    pub index: LogIndex,
    /// When the command was applied, by cluster time.
    pub at: Timestamp,
    /// The id of the cluster secret that this command introduced.
    pub secret_id: [u8; 8],
    /// How much has ended.
    pub ended: Stolen,
    /// Writes with an `Idempotency-Key` from this index on may still hold a stolen secret, which
    /// has to be deleted.
    pub(crate) answers_from: LogIndex,
    /// The index of the entry that deleted the last such secret. The state is free of all stolen
    /// secrets from there on.
    pub clean_from: Option<LogIndex>,
    /// How many sessions have ended although the sessions were kept.
    #[serde(with = "Since::<21>")]
    pub given_away: GivenAwayCounts,
    /// The stored sessions from this start index up to `index` have ended, but their records do not
    /// say so yet.
    #[serde(with = "Since::<21>")]
    pub(crate) stored_from: Option<LogIndex>,
    /// How many CAs have ended.
    #[serde(with = "Since::<21>")]
    pub cas: u64,
}

impl Record for StolenEnded {
    const TAG: u8 = 20;
    type Key = ();

    fn key(&self) {}
}

// Key spaces 18 and 19: the entries of the audit log by their place in the chain, and one row about
// the chain.

impl Record for AuditEntry {
    const TAG: u8 = 18;
    type Key = u64;

    fn key(&self) -> u64 {
        self.index
    }
}

/// The ends of the audit log, and how many entries it keeps.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditChain {
    /// The index of the last entry; 0 if there was none.
    pub last: u64,
    /// The hash of the last entry.
    pub last_hash: AuditHash,
    /// The index of the last entry that was deleted; 0 if none was.
    pub deleted: u64,
    /// The hash of the last entry that was deleted.
    pub deleted_hash: AuditHash,
    /// The most entries to keep.
    pub entries_max: u64,
    /// For how long to keep an entry.
    #[serde(with = "Since::<22>")]
    pub retention_seconds: Option<u64>,
}

impl AuditChain {
    /// An entry that is as far in the future is from a time that was set back. It counts too, or it
    /// would keep all later entries.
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

// Key space 22: how the kinds of calls share the audit log. It has one row, without a key. Without
// the row, the oldest entries are deleted whatever their kind. Earlier releases always do that.
// They cannot read this row, so they refuse the state.

/// How many entries of each kind the audit log has.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct AuditShares {
    entries: [u64; AUDIT_KINDS],
}

impl AuditShares {
    pub(crate) fn entries_of(&mut self, kind: AuditKind) -> &mut u64 {
        &mut self.entries[place(kind)]
    }

    /// Whether no other kind has more entries.
    pub(crate) fn has_the_most(&self, kind: AuditKind) -> bool {
        self.entries
            .iter()
            .all(|others| *others <= self.entries[place(kind)])
    }
}

/// The place of a kind in the stored row.
fn place(kind: AuditKind) -> usize {
    match kind {
        AuditKind::Change => 0,
        AuditKind::Revocation => 1,
        AuditKind::Read => 2,
        AuditKind::Refusal => 3,
    }
}

impl Record for AuditShares {
    const TAG: u8 = 22;
    type Key = ();

    fn key(&self) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::assert_order;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn audit_entries_sort_by_their_place(one: u64, other: u64) {
            assert_order::<AuditEntry>(one, other);
        }
    }
}
