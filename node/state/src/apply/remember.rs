//! Stores the results of commands that must not be applied twice (G7), both by command ID and by
//! `Idempotency-Key`.

use super::Entry;
use crate::State;
use crate::bounds::{DRAWN_AHEAD_MAX_MS, KEYED_LIFE_MIN_MS, KEYED_MAX};
use crate::rows::{IdempotentWrite, Remembered, StoredOutcome};
use curfew_model::command::{
    COMMAND_ID_LIFE_MS, Command, Outcome, REMEMBERED_OUTCOMES_MAX, Refusal, Replayed, Request,
};
use curfew_model::domain::{CommandId, Idempotency, LogIndex, StateLimit, Timestamp};
use std::sync::Arc;

/// A command's ID and its creation time on the proposer's clock.
#[derive(Clone, Copy)]
pub(crate) struct Drawn {
    pub(super) id: CommandId,
    pub(super) at: Timestamp,
    /// Whether to store the outcome under `id`.
    pub(super) is_remembered: bool,
}

/// Requests with a sequence ID need no stored outcome, with two exceptions: audit batches are
/// retried as new writes, and exports use stored outcomes to find modified sessions.
pub(super) fn is_remembered(request: &Request) -> bool {
    request.sequence_id.is_none()
        || matches!(
            request.command,
            Command::Audit(_) | Command::Patch(_) | Command::Extend(_)
        )
}

pub(crate) struct CommandResult {
    answer: StoredOutcome,
    /// Whether the command changed the state. If not, its outcome is not stored.
    has_changed: bool,
}

impl CommandResult {
    /// The command was applied and must not be applied again.
    pub(super) fn once(answer: StoredOutcome) -> Self {
        Self {
            answer,
            has_changed: true,
        }
    }

    pub(super) fn nothing() -> Self {
        Self {
            answer: StoredOutcome::Count(0),
            has_changed: false,
        }
    }
}

impl State {
    /// Applies a command at most once. A retry returns the original outcome and log index.
    ///
    /// Rejections are not stored, so a rejected write may succeed on retry unless it has a sequence
    /// ID.
    pub(super) fn once(
        &mut self,
        entry: Entry,
        drawn: Drawn,
        command: impl FnOnce(&mut Self) -> Result<CommandResult, Refusal>,
    ) -> (LogIndex, Outcome) {
        if let Some(first) = self.first_outcome(drawn) {
            return first;
        }
        let outcome =
            if drawn.is_remembered && self.tables.outcomes.len() >= REMEMBERED_OUTCOMES_MAX {
                Outcome::Refused(Refusal::Overloaded(StateLimit::RememberedOutcomes))
            } else {
                command(self).map_or_else(Outcome::Refused, |done| {
                    if done.has_changed && drawn.is_remembered {
                        self.remember(entry, drawn, done.answer);
                    }
                    self.recall(done.answer)
                })
            };
        (entry.index, outcome)
    }

    /// Returns a command's stored outcome and log index.
    pub(super) fn first_outcome(&self, drawn: Drawn) -> Option<(LogIndex, Outcome)> {
        let index = *self.indexes.by_command.get(&drawn.id)?;
        let first = self.tables.outcomes.get(index);
        let first = first.expect("the index of commands follows the table of outcomes");
        Some((index, self.recall(first.answer)))
    }

    pub(super) fn remember(&mut self, entry: Entry, drawn: Drawn, answer: StoredOutcome) {
        // If the proposer's clock is ahead of the leader's, its command IDs stay valid longer. Cap
        // the extra retention.
        let drawn_at = drawn.at.min(entry.at.plus_ms(DRAWN_AHEAD_MAX_MS));
        let until = entry.at.max(drawn_at).plus_ms(COMMAND_ID_LIFE_MS);
        let earlier = self.indexes.by_command.insert(drawn.id, entry.index);
        assert_eq!(earlier, None, "a command is done twice");
        self.tables.outcomes.put(
            Remembered {
                index: entry.index,
                id: drawn.id,
                until,
                answer,
            },
            &mut self.ledger,
        );
    }

    pub(super) fn recall(&self, answer: StoredOutcome) -> Outcome {
        match answer {
            StoredOutcome::Done(()) => Outcome::Done(()),
            StoredOutcome::Count(count) => Outcome::Count(count),
            StoredOutcome::Session(rev) => match self.session_by_rev(rev) {
                Some(session) => Outcome::Session(session),
                None => Outcome::Refused(Refusal::SessionNotFound(())),
            },
        }
    }

    /// Deletes up to `max` expired outcomes in log order. Returns the number deleted.
    pub(super) fn forget_outcomes(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut forgotten = 0;
        for _ in 0..max {
            let Some(index) = self.old_outcome(now) else {
                break;
            };
            if let Some(outcome) = self.tables.outcomes.remove(index, &mut self.ledger) {
                let indexed = self.indexes.by_command.remove(&outcome.id);
                assert_eq!(indexed, Some(index), "the index of commands lacks a row");
                forgotten += 1;
            }
        }
        forgotten
    }
}

/// How many old rows one idempotent write may evict.
const PUSHED_OUT_PER_WRITE: usize = 2;

/// A write with an `Idempotency-Key` is applied once, and retries on any node return the original
/// result. Only successes are stored, so a rejected write may succeed on retry.
impl State {
    /// Applies a command unless a write with the same scope was already applied.
    pub(super) fn keyed(
        &mut self,
        entry: Entry,
        drawn: Drawn,
        name: Idempotency,
        command: Command,
    ) -> (LogIndex, Outcome) {
        if let Some(first) = self.keyed_write(&name.scope, entry.at).cloned() {
            if first.command == drawn.id {
                // This retry came from the proposing node rather than the client, so don't mark it
                // as a replay.
                return (first.index, self.recall(first.answer));
            }
            return self.repeated(entry, &first, &name);
        }
        if let Err(refusal) = self.make_room_for_keyed(entry, &name) {
            return (entry.index, Outcome::Refused(refusal));
        }
        let (index, outcome) = self.act(entry, drawn, command);
        // If an earlier entry applied the command, it also stored the result.
        if index == entry.index
            && let Some(answer) = answer_of(&outcome)
        {
            self.remember_keyed(entry, drawn, name, answer);
        }
        (index, outcome)
    }

    fn repeated(
        &self,
        entry: Entry,
        first: &IdempotentWrite,
        name: &Idempotency,
    ) -> (LogIndex, Outcome) {
        match self.ending_of_keyed(first, name) {
            IdempotentEnding::Same(replayed) => (first.index, Outcome::Replayed(replayed)),
            IdempotentEnding::OtherBody => (entry.index, Outcome::Refused(Refusal::OtherBody(()))),
        }
    }

    fn remember_keyed(
        &mut self,
        entry: Entry,
        drawn: Drawn,
        name: Idempotency,
        answer: StoredOutcome,
    ) {
        let Idempotency {
            scope,
            body,
            sealed,
        } = name;
        let earlier = self.indexes.by_scope.insert(scope, entry.index);
        assert_eq!(earlier, None, "an idempotent write is recorded twice (G7)");
        let row = IdempotentWrite {
            index: entry.index,
            at: entry.at,
            command: drawn.id,
            scope,
            body,
            answer,
            sealed,
        };
        self.tables.keyed.put(row, &mut self.ledger);
    }

    /// Deletes any expired write with the same scope, then evicts the oldest eligible rows if the
    /// table is still full.
    fn make_room_for_keyed(&mut self, entry: Entry, name: &Idempotency) -> Result<(), Refusal> {
        if let Some(index) = self.indexes.by_scope.get(&name.scope).copied() {
            self.forget_keyed_write(index);
        }
        for _ in 0..PUSHED_OUT_PER_WRITE {
            if self.tables.keyed.len() < KEYED_MAX {
                break;
            }
            let oldest = self
                .tables
                .keyed
                .first()
                .filter(|row| row.is_older_than(KEYED_LIFE_MIN_MS, entry.at))
                .map(|row| row.index);
            if let Some(index) = oldest {
                self.forget_keyed_write(index);
            }
        }
        if self.tables.keyed.len() < KEYED_MAX {
            Ok(())
        } else {
            Err(Refusal::TooManyIdempotentWrites(()))
        }
    }

    /// Deletes at most `max` idempotent writes whose retention period has passed, in log order.
    /// Returns the number deleted.
    pub(super) fn forget_keyed(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut forgotten = 0;
        for _ in 0..max {
            let Some(index) = self.old_keyed(now) else {
                break;
            };
            self.forget_keyed_write(index);
            forgotten += 1;
        }
        forgotten
    }

    fn forget_keyed_write(&mut self, index: LogIndex) {
        if let Some(row) = self.tables.keyed.remove(index, &mut self.ledger) {
            let indexed = self.indexes.by_scope.remove(&row.scope);
            assert_eq!(
                indexed,
                Some(row.index),
                "the index of idempotent writes lacks a row"
            );
            if let (Some(_), StoredOutcome::Session(rev)) = (&row.sealed, row.answer) {
                self.note_forgotten_token(rev);
            }
        }
    }
}

/// Returns `None` for rejections and replays, which are not stored.
fn answer_of(outcome: &Outcome) -> Option<StoredOutcome> {
    match outcome {
        Outcome::Done(()) => Some(StoredOutcome::Done(())),
        Outcome::Session(session) => Some(StoredOutcome::Session(session.rev)),
        Outcome::Count(count) => Some(StoredOutcome::Count(*count)),
        Outcome::Refused(_) | Outcome::Replayed(_) => None,
    }
}

/// The result of an earlier write with the same scope.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum IdempotentEnding {
    /// The earlier write had the same request body.
    Same(Replayed),
    /// The earlier write had a different request body.
    OtherBody,
}

impl State {
    /// Returns the result of an earlier write with the same scope, if it is still retained.
    #[must_use]
    pub fn done_before(&self, name: &Idempotency, now: Timestamp) -> Option<IdempotentEnding> {
        self.keyed_write(&name.scope, now)
            .map(|row| self.ending_of_keyed(row, name))
    }

    #[must_use]
    pub fn keyed_writes(&self) -> u64 {
        self.tables.keyed.len() as u64
    }

    pub(super) fn keyed_write(
        &self,
        scope: &[u8; 32],
        now: Timestamp,
    ) -> Option<&Arc<IdempotentWrite>> {
        let row = self.tables.keyed.get(*self.indexes.by_scope.get(scope)?)?;
        (!row.is_older_than(self.keyed_retention_ms(), now)).then_some(row)
    }

    pub(super) fn ending_of_keyed(
        &self,
        row: &IdempotentWrite,
        name: &Idempotency,
    ) -> IdempotentEnding {
        if row.body != name.body {
            return IdempotentEnding::OtherBody;
        }
        let (session, count) = match row.answer {
            StoredOutcome::Done(()) => (None, None),
            StoredOutcome::Session(rev) => (self.session_by_rev(rev), None),
            StoredOutcome::Count(count) => (None, Some(count)),
        };
        // Withhold secrets that predate a compromise recovery but have not been deleted yet.
        let is_stolen = self
            .stolen_ended()
            .is_some_and(|ended| row.index < ended.index);
        let sealed = row.sealed.clone().filter(|_| !is_stolen);
        IdempotentEnding::Same(Replayed {
            index: row.index,
            session,
            count,
            sealed,
        })
    }

    /// Returns the oldest idempotent write if it has expired, or if a clock recovery left its
    /// timestamp in the future.
    pub(crate) fn old_keyed(&self, now: Timestamp) -> Option<LogIndex> {
        let retention_ms = self.keyed_retention_ms();
        self.tables
            .keyed
            .first()
            .filter(|row| row.is_older_than(retention_ms, now) || row.at > now)
            .map(|row| row.index)
    }

    fn keyed_retention_ms(&self) -> u64 {
        self.policy()
            .idempotency_retention_ms
            .max(KEYED_LIFE_MIN_MS)
    }
}
