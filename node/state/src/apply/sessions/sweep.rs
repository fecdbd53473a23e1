//! Periodic batched cleanup. Marks expired and bulk-revoked sessions as ended, and deletes obsolete
//! rows.

use crate::State;
use crate::apply::Entry;
use crate::rows::Watermarks;
use curfew_model::command::{DeleteExpired, Expire, FinalizeEndings, Outcome, SWEEP_ENTRY_MAX};
use curfew_model::domain::{LogIndex, Timestamp};
use curfew_model::paging::page_size;

const SWEEP_MAX: usize = SWEEP_ENTRY_MAX as usize;

impl State {
    pub(crate) fn expire(&mut self, entry: Entry, expire: &Expire) -> Outcome {
        let due = expire.due.iter().take(page_size(SWEEP_MAX));
        Outcome::Count(
            due.map(|(rev, deadline)| u64::from(self.expire_one(entry, *rev, *deadline)))
                .sum(),
        )
    }

    /// Marks a session as expired, unless its deadline has changed since the command was proposed.
    fn expire_one(&mut self, entry: Entry, rev: LogIndex, deadline: Timestamp) -> bool {
        let live = self
            .session_by_rev(rev)
            .filter(|session| session.ended.is_none() && session.deadline().at == deadline);
        let Some(session) = live else { return false };
        let Some(end) = self.resolve_session_end(entry, &session) else {
            return false;
        };
        self.mark_ended(&session, end);
        true
    }

    /// Marks bulk-revoked sessions as ended, starting with the oldest revocation and session.
    pub(crate) fn finalize_revocations(
        &mut self,
        entry: Entry,
        command: &FinalizeEndings,
    ) -> Outcome {
        let mut remaining = clamp_batch_size(command.max);
        let mut finalized = 0;
        while remaining > 0
            && let Some(cutoff) = self.tables.cutoffs.first().cloned()
        {
            let revs = self.indexes.covered_revs(&cutoff, remaining);
            assert!(
                !revs.is_empty(),
                "cutoff {} covers no session",
                cutoff.index
            );
            for rev in &revs {
                finalized += u64::from(self.finalize_session(entry, *rev));
            }
            remaining -= revs.len();
        }
        Outcome::Count(finalized)
    }

    pub(crate) fn finalize_session(&mut self, entry: Entry, rev: LogIndex) -> bool {
        let Some(session) = self.session_by_rev(rev) else {
            return false;
        };
        let Some(end) = self.resolve_session_end(entry, &session) else {
            return false;
        };
        self.mark_ended(&session, end);
        true
    }

    pub(crate) fn delete_expired(&mut self, entry: Entry, command: &DeleteExpired) -> Outcome {
        let max = clamp_batch_size(command.max);
        let outcomes = self.prune_outcomes(entry.at, max);
        let idempotent_writes = self.prune_idempotent_writes(entry.at, max);
        let keys_and_invitations =
            self.prune_api_keys(entry.at, max) + self.prune_invitations(entry.at, max);
        let audit = self.prune_audit_log(entry.at, max) + self.purge_compromised_data(entry, max);
        Outcome::Count(
            audit
                + outcomes
                + idempotent_writes
                + keys_and_invitations
                + self.limit_existing_sessions(entry, max)
                + self.prune_tombstones(entry.at, max)
                + self.prune_exclusions(entry.at, max)
                + self.prune_non_session_values(entry.at, max)
                + self.prune_logouts(entry.at, max)
                + self.prune_operations(entry.at, max)
                + self.prune_retired_browsers(entry.at, max)
                + self.prune_outbox(entry.at, max)
                + self.prune_revocations(entry.at, max),
        )
    }

    fn prune_tombstones(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut pruned = 0;
        while pruned < max as u64
            && let Some(rev) = self.prunable_tombstone(now)
        {
            self.remove_tombstone(rev);
            pruned += 1;
        }
        pruned
    }

    pub(crate) fn remove_tombstone(&mut self, rev: LogIndex) {
        let bytes = self.tables.sessions.row_size(rev);
        if let Some(session) = self.tables.sessions.remove(rev, &mut self.ledger) {
            self.indexes.remove_tombstone(&session);
            self.indexes.usage.remove_session(&session, bytes);
            self.forget_unused_login(&session);
        }
    }

    /// Deletes up to `max` expired revocations. They are deleted in log order, so one index is
    /// enough to track which ones are gone.
    fn prune_revocations(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut pruned = 0;
        let mut floor = self.revocations_floor();
        while pruned < max as u64
            && let Some(index) = self.prunable_revocation(now)
        {
            if let Some(row) = self.tables.revocations.remove(index, &mut self.ledger) {
                self.indexes.usage.count_revocations(&row, -1);
            }
            floor = floor.max(index);
            pruned += 1;
        }
        if pruned > 0 {
            self.put_revocations_floor(floor);
        }
        pruned
    }

    pub(crate) fn put_revocations_floor(&mut self, revocations: LogIndex) {
        let floor = Watermarks {
            revocations,
            ..self.watermarks()
        };
        self.tables.watermarks.put(floor, &mut self.ledger);
    }
}

fn clamp_batch_size(max: u64) -> usize {
    usize::try_from(max)
        .unwrap_or(SWEEP_MAX)
        .min(page_size(SWEEP_MAX))
}
