//! Stores the results of commands that must not be applied twice (G7), both by command ID and by
//! `Idempotency-Key`.

use super::Entry;
use crate::limits::{
    IDEMPOTENCY_RESERVE_PERCENT, IDEMPOTENCY_RETENTION_MIN_MS, IDEMPOTENT_WRITES_MAX,
    PROPOSER_CLOCK_SKEW_MAX_MS,
};
use crate::rows::{IdempotentWrite, OutcomeRecord, StoredOutcome};
use crate::{Resource, State};
use curfew_model::command::{
    CACHED_OUTCOMES_MAX, COMMAND_ID_TTL_MS, Command, DroppedItem, Event, Outcome, Rejection,
    ReplayedWrite,
};
use curfew_model::command_rules::Deduplication;
use curfew_model::domain::{CommandId, Idempotency, LogIndex, StateLimit, Timestamp};

/// A command's ID and its creation time on the proposer's clock.
#[derive(Clone, Copy)]
pub(crate) struct CommandMeta {
    pub(super) id: CommandId,
    pub(super) created_at: Timestamp,
    /// Whether to store the outcome under `id`.
    pub(super) should_store_outcome: bool,
}

pub(crate) enum CommandResult {
    /// The command took effect, and must not be applied again.
    Applied(StoredOutcome),
    /// The command changed nothing or is safe to repeat, so its outcome is not stored.
    Unrecorded(Outcome),
    /// The handler detects retries itself, and returns the index of the entry that took effect.
    AtIndex((LogIndex, Outcome)),
}

impl CommandResult {
    pub(super) fn applied(outcome: StoredOutcome) -> Self {
        Self::Applied(outcome)
    }

    pub(super) fn no_op() -> Self {
        Self::Unrecorded(Outcome::Count(0))
    }
}

impl State {
    /// Applies a command according to its [`Deduplication`]. A retry returns the original outcome and
    /// log index.
    ///
    /// Rejections are not stored, so a rejected write may succeed on retry unless it has a sequence
    /// ID.
    pub(super) fn apply_once(
        &mut self,
        entry: Entry,
        meta: CommandMeta,
        command: Command,
    ) -> (LogIndex, Outcome) {
        let rules = command.rules();
        let is_configuration = rules.is_configuration;
        let is_repeatable = rules.deduplication == Deduplication::Repeatable;
        if !is_repeatable && let Some(original) = self.find_outcome(meta) {
            return original;
        }
        let stores_outcome = meta.should_store_outcome && !is_repeatable;
        let result = if stores_outcome && self.tables.outcomes.len() >= CACHED_OUTCOMES_MAX {
            Err(Rejection::Overloaded(StateLimit::RememberedOutcomes))
        } else {
            self.dispatch(entry, meta, command)
        };
        if is_configuration && result.is_ok() {
            self.increment_configuration_version();
        }
        let outcome = match result {
            Ok(CommandResult::Applied(outcome)) => {
                if stores_outcome {
                    self.store_outcome(entry, meta, outcome);
                }
                self.resolve_outcome(outcome)
            }
            Ok(CommandResult::Unrecorded(outcome)) => outcome,
            Ok(CommandResult::AtIndex(result)) => return result,
            Err(rejection) => Outcome::Rejected(rejection),
        };
        (entry.index, outcome)
    }

    pub(super) fn find_outcome(&self, meta: CommandMeta) -> Option<(LogIndex, Outcome)> {
        let index = *self.indexes.by_command.get(&meta.id)?;
        let original = self.tables.outcomes.get(index);
        let original = original.expect("every indexed command has an outcome");
        Some((index, self.resolve_outcome(original.outcome)))
    }

    pub(super) fn store_outcome(
        &mut self,
        entry: Entry,
        meta: CommandMeta,
        outcome: StoredOutcome,
    ) {
        // Keep the outcome for as long as a retry would be accepted. That period is longer if the
        // proposer's clock is ahead of the leader's, so cap the difference.
        let created_at = meta
            .created_at
            .min(entry.at.plus_ms(PROPOSER_CLOCK_SKEW_MAX_MS));
        let until = entry.at.max(created_at).plus_ms(COMMAND_ID_TTL_MS);
        let previous = self.indexes.by_command.insert(meta.id, entry.index);
        assert_eq!(previous, None, "command applied twice");
        self.tables.outcomes.put(
            OutcomeRecord {
                index: entry.index,
                id: meta.id,
                until,
                outcome,
            },
            &mut self.ledger,
        );
    }

    pub(super) fn resolve_outcome(&self, outcome: StoredOutcome) -> Outcome {
        match outcome {
            StoredOutcome::Done => Outcome::Done,
            StoredOutcome::Count(count) => Outcome::Count(count),
            StoredOutcome::Session(rev) => match self.session_by_rev(rev) {
                Some(session) => Outcome::Session(session),
                None => Outcome::Rejected(Rejection::SessionNotFound),
            },
        }
    }

    /// Deletes up to `max` expired outcomes in log order. Returns the number deleted.
    pub(super) fn prune_outcomes(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut pruned = 0;
        for _ in 0..max {
            let Some(index) = self.prunable_outcome(now) else {
                break;
            };
            if let Some(outcome) = self.tables.outcomes.remove(index, &mut self.ledger) {
                let indexed = self.indexes.by_command.remove(&outcome.id);
                assert_eq!(indexed, Some(index), "outcome missing from the index");
                pruned += 1;
            }
        }
        pruned
    }
}

/// How many old rows one idempotent write may evict.
const EVICTIONS_PER_WRITE: usize = 2;

/// A write with an `Idempotency-Key` is applied once, and retries on any node return the original
/// result. Only successes are stored, so a rejected write may succeed on retry.
impl State {
    /// Applies a command, or returns the original result if its idempotency key was already used.
    pub(super) fn apply_idempotent(
        &mut self,
        entry: Entry,
        meta: CommandMeta,
        idempotency: Idempotency,
        command: Command,
    ) -> (LogIndex, Outcome) {
        if let Some(original) = self.find_idempotent_write(&idempotency.scope, entry.at) {
            if original.command_id == meta.id {
                // This retry came from the proposing node rather than the client, so don't mark it
                // as a replay.
                return (original.index, self.resolve_outcome(original.outcome));
            }
            return self.replay_write(entry, &original, &idempotency);
        }
        let room = self.ensure_idempotency_capacity(entry, &idempotency, &command);
        let has_room = room.is_ok();
        if let Err(rejection) = room
            && !self.may_skip_idempotency_record(entry, &command)
        {
            return (entry.index, Outcome::Rejected(rejection));
        }
        let (index, outcome) = self.apply_once(entry, meta, command);
        // If an earlier entry applied the command, it also stored the result.
        if index == entry.index
            && let Some(stored_outcome) = to_stored_outcome(&outcome)
        {
            if has_room {
                self.store_idempotent_write(entry, meta, idempotency, stored_outcome);
            } else {
                self.ledger
                    .emit(Event::DroppedAtLogout(DroppedItem::IdempotencyRecord));
            }
        }
        (index, outcome)
    }

    /// Whether the command revokes something, so that applying it twice is safer than rejecting it.
    fn may_skip_idempotency_record(&self, entry: Entry, command: &Command) -> bool {
        command.rules().may_skip_record
            && self.may_use_reserve(command, entry.at)
            && self.reserves_capacity()
    }

    fn replay_write(
        &self,
        entry: Entry,
        original: &IdempotentWrite,
        idempotency: &Idempotency,
    ) -> (LogIndex, Outcome) {
        match self.match_idempotent_write(original, idempotency) {
            IdempotencyMatch::Replay(replayed) => (original.index, Outcome::Replayed(replayed)),
            IdempotencyMatch::BodyMismatch => {
                (entry.index, Outcome::Rejected(Rejection::BodyMismatch))
            }
        }
    }

    fn store_idempotent_write(
        &mut self,
        entry: Entry,
        meta: CommandMeta,
        idempotency: Idempotency,
        outcome: StoredOutcome,
    ) {
        let Idempotency {
            scope,
            body: body_hash,
            sealed,
            application,
        } = idempotency;
        self.indexes
            .usage
            .count_idempotency_records(&application, 1);
        let is_new = self.idempotent_write(&scope).is_none();
        assert!(is_new, "an idempotent write is recorded twice (G7)");
        self.indexes.by_scope.insert(&scope, entry.index);
        let row = IdempotentWrite {
            index: entry.index,
            applied_at: entry.at,
            command_id: meta.id,
            scope,
            body_hash,
            outcome,
            sealed,
            application: application.into(),
        };
        self.tables.idempotent_writes.put(&row, &mut self.ledger);
    }

    /// Replaces the count that a retry of the write at `index` returns.
    pub(super) fn update_idempotent_count(&mut self, index: LogIndex, count: u64) {
        if let Some(mut row) = self.tables.idempotent_writes.get(index)
            && let StoredOutcome::Count(recorded) = &mut row.outcome
        {
            *recorded = count;
            self.tables.idempotent_writes.put(&row, &mut self.ledger);
        }
    }

    /// Frees space to record an idempotent write, or fails if there isn't enough. Deletes any expired
    /// record with the same idempotency key.
    fn ensure_idempotency_capacity(
        &mut self,
        entry: Entry,
        idempotency: &Idempotency,
        command: &Command,
    ) -> Result<(), Rejection> {
        if let Some(expired) = self.idempotent_write(&idempotency.scope) {
            self.remove_idempotent_write(expired.index);
        }
        // An operator's remedy is rare and needs its record, so it gets one without memory too.
        let is_remedy = || {
            self.may_use_reserve(command, entry.at)
                && !self.may_skip_idempotency_record(entry, command)
        };
        if !self.has_memory_for_idempotency_record() && !is_remedy() {
            return Err(Rejection::Overloaded(StateLimit::Memory));
        }
        let has_room = if self.shares_capacity() {
            let reserve =
                self.limit(Resource::IdempotencyRecords) * IDEMPOTENCY_RESERVE_PERCENT / 100;
            let fits = |reserve| self.has_idempotency_capacity(&idempotency.application, reserve);
            fits(0) || fits(reserve) && self.may_use_reserve(command, entry.at)
        } else {
            self.ensure_idempotency_capacity_legacy(entry)
        };
        has_room
            .then_some(())
            .ok_or(Rejection::TooManyIdempotentWrites)
    }

    fn ensure_idempotency_capacity_legacy(&mut self, entry: Entry) -> bool {
        for _ in 0..EVICTIONS_PER_WRITE {
            if self.tables.idempotent_writes.len() < IDEMPOTENT_WRITES_MAX {
                break;
            }
            let oldest = self
                .tables
                .idempotent_writes
                .first()
                .filter(|row| row.is_older_than(IDEMPOTENCY_RETENTION_MIN_MS, entry.at))
                .map(|row| row.index);
            if let Some(index) = oldest {
                self.remove_idempotent_write(index);
            }
        }
        self.tables.idempotent_writes.len() < IDEMPOTENT_WRITES_MAX
    }

    /// Deletes at most `max` idempotent writes whose retention period has passed, in log order.
    /// Returns the number deleted.
    pub(super) fn prune_idempotent_writes(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut pruned = 0;
        for _ in 0..max {
            let Some(index) = self.prunable_idempotent_write(now) else {
                break;
            };
            self.remove_idempotent_write(index);
            pruned += 1;
        }
        pruned
    }

    fn remove_idempotent_write(&mut self, index: LogIndex) {
        if let Some(row) = self
            .tables
            .idempotent_writes
            .remove(index, &mut self.ledger)
        {
            self.indexes
                .usage
                .count_idempotency_records(&row.application, -1);
            self.indexes.by_scope.remove(&row.scope, row.index);
            if let (Some(_), StoredOutcome::Session(rev)) = (&row.sealed, row.outcome) {
                self.record_pruned_token(rev);
            }
        }
    }
}

/// Returns `None` for rejections and replays, which are not stored.
fn to_stored_outcome(outcome: &Outcome) -> Option<StoredOutcome> {
    match outcome {
        Outcome::Done => Some(StoredOutcome::Done),
        Outcome::Session(session) => Some(StoredOutcome::Session(session.rev)),
        Outcome::Count(count) => Some(StoredOutcome::Count(*count)),
        Outcome::Rejected(_) | Outcome::Replayed(_) | Outcome::Rebased(_) => None,
    }
}

/// The result of matching a request to an earlier write with the same idempotency key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum IdempotencyMatch {
    /// The earlier write had the same request body.
    Replay(ReplayedWrite),
    /// The earlier write had a different request body.
    BodyMismatch,
}

impl State {
    /// Looks up an earlier write with the same idempotency key, if its record is still retained.
    pub fn check_idempotency(
        &self,
        idempotency: &Idempotency,
        now: Timestamp,
    ) -> Option<IdempotencyMatch> {
        self.find_idempotent_write(&idempotency.scope, now)
            .map(|row| self.match_idempotent_write(&row, idempotency))
    }

    pub fn idempotent_write_count(&self) -> u64 {
        self.tables.idempotent_writes.len() as u64
    }

    pub(super) fn find_idempotent_write(
        &self,
        scope: &[u8; 32],
        now: Timestamp,
    ) -> Option<IdempotentWrite> {
        self.idempotent_write(scope)
            .filter(|row| !row.is_older_than(self.idempotency_retention_ms(), now))
    }

    /// Returns the record with this idempotency key, even if it has expired.
    fn idempotent_write(&self, scope: &[u8; 32]) -> Option<IdempotentWrite> {
        let candidates = self.indexes.by_scope.candidates(scope);
        candidates
            .filter_map(|index| self.tables.idempotent_writes.get(index))
            .find(|row| row.scope == *scope)
    }

    pub(super) fn match_idempotent_write(
        &self,
        row: &IdempotentWrite,
        idempotency: &Idempotency,
    ) -> IdempotencyMatch {
        if row.body_hash != idempotency.body {
            return IdempotencyMatch::BodyMismatch;
        }
        let (session, count) = match row.outcome {
            StoredOutcome::Done => (None, None),
            StoredOutcome::Session(rev) => (self.session_by_rev(rev), None),
            StoredOutcome::Count(count) => (None, Some(count)),
        };
        // Withhold secrets that predate a compromise recovery but have not been deleted yet.
        let is_compromised = self
            .last_compromise_recovery()
            .is_some_and(|recovery| row.index < recovery.index);
        let sealed = row.sealed.clone().filter(|_| !is_compromised);
        IdempotencyMatch::Replay(ReplayedWrite {
            index: row.index,
            session,
            count,
            sealed,
        })
    }

    /// Returns the oldest idempotent write if it has expired, or if a clock recovery left its
    /// timestamp in the future.
    pub(crate) fn prunable_idempotent_write(&self, now: Timestamp) -> Option<LogIndex> {
        // Pruning starts well below the limit, so a table near its limit holds only needed records.
        let threshold =
            (self.limit(Resource::IdempotencyRecords) / 4 * 3).min(IDEMPOTENT_WRITES_MAX as u64);
        let is_large = self.idempotent_write_count() > threshold || self.is_memory_above(75);
        let retention_ms = if is_large && self.prunes_idempotency_early() {
            IDEMPOTENCY_RETENTION_MIN_MS
        } else {
            self.idempotency_retention_ms()
        };
        self.tables
            .idempotent_writes
            .first()
            .filter(|row| row.is_older_than(retention_ms, now) || row.applied_at > now)
            .map(|row| row.index)
    }

    fn idempotency_retention_ms(&self) -> u64 {
        self.policy()
            .idempotency_retention_ms
            .max(IDEMPOTENCY_RETENTION_MIN_MS)
    }
}
