//! Appends to and prunes the hash-chained audit log.

use super::Entry;
use super::remember::CommandResult;
use crate::rows::{AuditChain, AuditShares, StoredOutcome};
use crate::{AUDIT_BATCH_MAX, AUDIT_ENTRIES_MAX, State};
use curfew_model::command::{Outcome, Refusal, SetAuditEntriesMax};
use curfew_model::domain::{AuditEntry, AuditRecord, PolicyInForce, Timestamp};

/// A working copy of the audit log's two metadata rows.
struct AuditLog {
    chain: AuditChain,
    shares: Option<AuditShares>,
}

impl State {
    pub(crate) fn append_audit(&mut self, records: Vec<AuditRecord>) -> CommandResult {
        let mut log = self.audit_log();
        let before = log.chain.last;
        for record in records.into_iter().take(AUDIT_BATCH_MAX) {
            self.append_entry(&mut log, record);
        }
        let appended = log.chain.last - before;
        self.put_audit_log(log);
        CommandResult::once(StoredOutcome::Count(appended))
    }

    fn audit_log(&self) -> AuditLog {
        AuditLog {
            chain: self.audit_chain(),
            shares: self.tables.audit_shares.only().map(|shares| **shares),
        }
    }

    fn put_audit_log(&mut self, AuditLog { chain, shares }: AuditLog) {
        self.tables.audit_chain.put(chain, &mut self.ledger);
        if let Some(shares) = shares {
            self.tables.audit_shares.put(shares, &mut self.ledger);
        }
    }

    fn append_entry(&mut self, log: &mut AuditLog, record: AuditRecord) {
        let entry = AuditEntry::after(log.chain.last, log.chain.last_hash, record);
        log.chain = AuditChain {
            last: entry.index,
            last_hash: entry.hash,
            ..log.chain
        };
        if let Some(shares) = &mut log.shares {
            *shares.entries_of(entry.record.kind()) += 1;
        }
        self.tables.audit.put(entry, &mut self.ledger);
    }

    pub(super) fn set_audit_entries_max(
        &mut self,
        entry: Entry,
        set: SetAuditEntriesMax,
    ) -> Result<CommandResult, Refusal> {
        let policy = self.policy_in_force().clone();
        if policy.version != set.expected_version {
            return Err(Refusal::PolicyChanged(policy.version));
        }
        if set.max > AUDIT_ENTRIES_MAX {
            return Err(Refusal::AboveCap(AUDIT_ENTRIES_MAX));
        }
        self.limit_audit_log(entry, |chain| chain.entries_max = set.max);
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    /// Updates the audit log's limits, and increments the policy version if they changed.
    pub(super) fn limit_audit_log(&mut self, entry: Entry, change: impl FnOnce(&mut AuditChain)) {
        let mut chain = self.audit_chain();
        change(&mut chain);
        if chain == self.audit_chain() {
            return;
        }
        self.tables.audit_chain.put(chain, &mut self.ledger);
        let policy = self.policy_in_force().clone();
        self.tables.policy.put(
            PolicyInForce {
                version: policy.version + 1,
                since: entry.at,
                ..PolicyInForce::clone(&policy)
            },
            &mut self.ledger,
        );
    }

    /// Makes [`Self::prune_audit_log`] balance entries by kind. Older releases would prune
    /// different entries, so all members must support this command.
    pub(super) fn share_audit_log(&mut self) -> Outcome {
        if self.must_share_audit_log() {
            let mut shares = AuditShares::default();
            self.tables
                .audit
                .values()
                .for_each(|entry| *shares.entries_of(entry.record.kind()) += 1);
            self.tables.audit_shares.put(shares, &mut self.ledger);
        }
        Outcome::Done(())
    }

    /// Removes up to `max` of the oldest entries that exceed the size or age limit. The chain keeps
    /// the last removed hash, so the rest can still be verified.
    ///
    /// To meet the size limit, only entries of the most common kind are dropped. Other entries are
    /// re-appended, which keeps the chain free of gaps.
    pub(super) fn forget_audit(&mut self, now: Timestamp, max: usize) -> u64 {
        if !self.has_audit_to_forget(now) || max == 0 {
            return 0;
        }
        let (mut log, mut removed) = (self.audit_log(), 0);
        while removed < max
            && self.has_audit_to_forget(now)
            && let Some(oldest) = self.tables.audit.first().cloned()
        {
            self.tables.audit.remove(oldest.index, &mut self.ledger);
            log.chain = AuditChain {
                deleted: oldest.index,
                deleted_hash: oldest.hash,
                ..log.chain
            };
            removed += 1;
            let Some(shares) = &mut log.shares else {
                continue;
            };
            let gives_way = log.chain.entries_max == 0
                || log.chain.is_too_old(&oldest, now)
                || shares.has_the_most(oldest.record.kind());
            *shares.entries_of(oldest.record.kind()) -= 1;
            if !gives_way {
                self.append_entry(&mut log, oldest.record.clone());
            }
        }
        self.put_audit_log(log);
        removed as u64
    }
}
