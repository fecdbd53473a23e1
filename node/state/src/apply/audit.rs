//! Appends to and prunes the hash-chained audit log.

use super::Entry;
use super::deduplication::CommandResult;
use crate::rows::{AuditChain, AuditCounts, StoredOutcome};
use crate::{AUDIT_BATCH_MAX, AUDIT_ENTRIES_MAX, State};
use curfew_model::command::{Outcome, Rejection, SetAuditEntriesMax};
use curfew_model::domain::{AuditEntry, AuditRecord, Timestamp};

/// A working copy of the audit log's two metadata rows.
struct AuditMetadata {
    chain: AuditChain,
    counts: Option<AuditCounts>,
}

impl State {
    pub(crate) fn append_audit(&mut self, records: Vec<AuditRecord>) -> CommandResult {
        let mut metadata = self.audit_metadata();
        let before = metadata.chain.last;
        for record in records.into_iter().take(AUDIT_BATCH_MAX) {
            self.append_audit_entry(&mut metadata, record);
        }
        let appended = metadata.chain.last - before;
        self.put_audit_metadata(metadata);
        CommandResult::applied(StoredOutcome::Count(appended))
    }

    fn audit_metadata(&self) -> AuditMetadata {
        AuditMetadata {
            chain: self.audit_chain(),
            counts: self.tables.audit_counts.singleton().map(|counts| **counts),
        }
    }

    fn put_audit_metadata(&mut self, AuditMetadata { chain, counts }: AuditMetadata) {
        self.tables.audit_chain.put(chain, &mut self.ledger);
        if let Some(counts) = counts {
            self.tables.audit_counts.put(counts, &mut self.ledger);
        }
    }

    fn append_audit_entry(&mut self, metadata: &mut AuditMetadata, record: AuditRecord) {
        let entry = AuditEntry::chain_after(metadata.chain.last, metadata.chain.last_hash, record);
        metadata.chain = AuditChain {
            last: entry.index,
            last_hash: entry.hash,
            ..metadata.chain
        };
        if let Some(counts) = &mut metadata.counts {
            *counts.count_mut(entry.record.kind()) += 1;
        }
        self.tables.audit.put(entry, &mut self.ledger);
    }

    pub(super) fn set_audit_entries_max(
        &mut self,
        entry: Entry,
        set: SetAuditEntriesMax,
    ) -> Result<CommandResult, Rejection> {
        self.require_policy_version(set.expected_version)?;
        if set.max > AUDIT_ENTRIES_MAX {
            return Err(Rejection::AboveCap(AUDIT_ENTRIES_MAX));
        }
        self.update_audit_limits(entry, |chain| chain.entries_max = set.max);
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    /// Updates the audit log's limits, and increments the policy version if they changed.
    pub(super) fn update_audit_limits(
        &mut self,
        entry: Entry,
        update: impl FnOnce(&mut AuditChain),
    ) {
        let mut chain = self.audit_chain();
        update(&mut chain);
        if chain == self.audit_chain() {
            return;
        }
        self.tables.audit_chain.put(chain, &mut self.ledger);
        self.increment_policy_version(entry);
    }

    /// Switches audit log pruning to drop entries of the most common kind first. All members must
    /// support this mode, or they would prune different entries.
    pub(super) fn enable_fair_audit_pruning(&mut self) -> Outcome {
        if self.needs_audit_log_sharing() {
            let mut counts = AuditCounts::default();
            self.tables
                .audit
                .values()
                .for_each(|entry| *counts.count_mut(entry.record.kind()) += 1);
            self.tables.audit_counts.put(counts, &mut self.ledger);
        }
        Outcome::Done
    }

    /// Removes up to `max` of the oldest entries that exceed the size or age limit. The chain keeps
    /// the last removed hash, so the rest can still be verified.
    ///
    /// To meet the size limit, only entries of the most common kind are dropped. An entry of any
    /// other kind moves to the end of the log, because skipping it would leave a gap in the chain.
    pub(super) fn prune_audit_log(&mut self, now: Timestamp, max: usize) -> u64 {
        if !self.has_prunable_audit_entries(now) || max == 0 {
            return 0;
        }
        let mut metadata = self.audit_metadata();
        let mut removed = 0;
        while removed < max
            && self.has_prunable_audit_entries(now)
            && let Some(oldest) = self.tables.audit.first().cloned()
        {
            self.tables.audit.remove(oldest.index, &mut self.ledger);
            metadata.chain = AuditChain {
                deleted: oldest.index,
                deleted_hash: oldest.hash,
                ..metadata.chain
            };
            removed += 1;
            let Some(counts) = &mut metadata.counts else {
                continue;
            };
            let should_drop = metadata.chain.entries_max == 0
                || metadata.chain.is_too_old(&oldest, now)
                || counts.is_most_common(oldest.record.kind());
            *counts.count_mut(oldest.record.kind()) -= 1;
            if !should_drop {
                self.append_audit_entry(&mut metadata, oldest.record.clone());
            }
        }
        self.put_audit_metadata(metadata);
        removed as u64
    }
}
