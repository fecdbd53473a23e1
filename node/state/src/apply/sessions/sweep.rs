//! Periodic batched cleanup. Marks expired and bulk-revoked sessions as ended, and deletes obsolete
//! rows.

use crate::State;
use crate::apply::Entry;
use crate::rows::Floor;
use curfew_model::command::{DeleteExpired, Expire, FinalizeEndings, Outcome, SWEEP_ENTRY_MAX};
use curfew_model::domain::{LogIndex, Timestamp};

const SWEEP_MAX: usize = SWEEP_ENTRY_MAX as usize;

impl State {
    pub(crate) fn expire(&mut self, entry: Entry, expire: &Expire) -> Outcome {
        let due = expire.due.iter().take(SWEEP_MAX);
        Outcome::Count(
            due.map(|(rev, deadline)| u64::from(self.expire_one(entry, *rev, *deadline)))
                .sum(),
        )
    }

    /// Skips the session if its deadline has changed since the proposer read it.
    fn expire_one(&mut self, entry: Entry, rev: LogIndex, deadline: Timestamp) -> bool {
        let unended = self
            .session_by_rev(rev)
            .filter(|it| it.ended.is_none() && it.deadline().at == deadline);
        let Some(session) = unended else { return false };
        let Some(ending) = self.ending_of(entry, &session) else {
            return false;
        };
        self.end(&session, ending);
        true
    }

    /// Marks sessions covered by cutoffs as ended, starting with the oldest cutoff and session.
    pub(crate) fn finalize_endings(&mut self, entry: Entry, reap: &FinalizeEndings) -> Outcome {
        let mut left = bounded(reap.max);
        let mut reaped = 0;
        while left > 0
            && let Some(cutoff) = self.tables.cutoffs.first().cloned()
        {
            let revs = self.indexes.waiting_under(&cutoff, left);
            assert!(
                !revs.is_empty(),
                "cutoff {} covers no session",
                cutoff.index
            );
            for rev in &revs {
                reaped += u64::from(self.finalize_one(entry, *rev));
            }
            left -= revs.len();
        }
        Outcome::Count(reaped)
    }

    pub(crate) fn finalize_one(&mut self, entry: Entry, rev: LogIndex) -> bool {
        let Some(session) = self.session_by_rev(rev) else {
            return false;
        };
        let Some(ending) = self.ending_of(entry, &session) else {
            return false;
        };
        self.end(&session, ending);
        true
    }

    pub(crate) fn delete_expired(&mut self, entry: Entry, trim: &DeleteExpired) -> Outcome {
        let max = bounded(trim.max);
        let outcomes = self.forget_outcomes(entry.at, max);
        let keyed = self.forget_keyed(entry.at, max);
        let keys_and_invitations =
            self.forget_api_keys(entry.at, max) + self.forget_invitations(entry.at, max);
        let audit = self.forget_audit(entry.at, max) + self.forget_stolen(entry, max);
        Outcome::Count(
            audit
                + outcomes
                + keyed
                + keys_and_invitations
                + self.forget_tombstones(entry.at, max)
                + self.forget_exclusions(entry.at, max)
                + self.forget_plain(entry.at, max)
                + self.forget_logouts(entry.at, max)
                + self.forget_outbox(entry.at, max)
                + self.forget_revocations(entry.at, max),
        )
    }

    fn forget_tombstones(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut forgotten = 0;
        while forgotten < max as u64
            && let Some(rev) = self.old_tombstone(now)
        {
            self.forget_session(rev);
            forgotten += 1;
        }
        forgotten
    }

    pub(crate) fn forget_session(&mut self, rev: LogIndex) {
        let bytes = self.tables.sessions.bytes_of(rev);
        if let Some(session) = self.tables.sessions.remove(rev, &mut self.ledger) {
            self.indexes.forgotten(&session);
            self.indexes.bytes.remove(&session, bytes);
        }
    }

    /// Deletes expired revocations strictly in order, so that a single floor index identifies all
    /// deleted ones.
    fn forget_revocations(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut forgotten = 0;
        let mut floor = self.revocations_floor();
        while forgotten < max as u64
            && let Some(index) = self.old_revocation(now)
        {
            self.tables.revocations.remove(index, &mut self.ledger);
            floor = floor.max(index);
            forgotten += 1;
        }
        if forgotten > 0 {
            self.put_revocations_floor(floor);
        }
        forgotten
    }

    pub(crate) fn put_revocations_floor(&mut self, revocations: LogIndex) {
        let floor = Floor {
            revocations,
            ..self.floor()
        };
        self.tables.floor.put(floor, &mut self.ledger);
    }
}

fn bounded(max: u64) -> usize {
    usize::try_from(max).unwrap_or(SWEEP_MAX).min(SWEEP_MAX)
}
