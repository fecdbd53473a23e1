//! Remembers the results of commands that must not be applied twice (G7), both by command ID and by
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

/// The id of a command, and when the proposing node drew it by its own clock.
#[derive(Clone, Copy)]
pub(crate) struct Drawn {
    pub(super) id: CommandId,
    pub(super) at: Timestamp,
    /// Whether the outcome gets a row under that id.
    pub(super) is_remembered: bool,
}

/// A ticket makes the row of an outcome needless, with two exceptions. The audit log proposes a batch
/// again as a new write, and an export finds changed sessions by these rows.
pub(super) fn is_remembered(request: &Request) -> bool {
    request.sequence_id.is_none()
        || matches!(
            request.command,
            Command::Audit(_) | Command::Patch(_) | Command::Extend(_)
        )
}

/// The result of a command.
pub(crate) struct CommandResult {
    answer: StoredOutcome,
    /// Whether the command has changed the state. If not, its outcome is not remembered.
    has_changed: bool,
}

impl CommandResult {
    /// The command was done and must not be repeated.
    pub(super) fn once(answer: StoredOutcome) -> Self {
        Self {
            answer,
            has_changed: true,
        }
    }

    /// The command changed nothing.
    pub(super) fn nothing() -> Self {
        Self {
            answer: StoredOutcome::Count(0),
            has_changed: false,
        }
    }
}

impl State {
    /// Does a command when it first comes. If it comes again, returns the first outcome and the
    /// index of its entry.
    ///
    /// A refusal is not remembered. Only its ticket keeps a refused write from succeeding later.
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

    /// The remembered outcome of a command, and the index of its entry.
    pub(super) fn first_outcome(&self, drawn: Drawn) -> Option<(LogIndex, Outcome)> {
        let index = *self.indexes.by_command.get(&drawn.id)?;
        let first = self.tables.outcomes.get(index);
        let first = first.expect("the index of commands follows the table of outcomes");
        Some((index, self.recall(first.answer)))
    }

    pub(super) fn remember(&mut self, entry: Entry, drawn: Drawn, answer: StoredOutcome) {
        // A node whose clock is ahead of the leader's draws ids that stay valid for longer. This
        // limits how much longer.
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

    /// Deletes at most `max` outcomes, in the order of their entries. Returns how many.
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

/// How many old rows one idempotent write may evict to make room for its own.
const PUSHED_OUT_PER_WRITE: usize = 2;

/// Writes with an `Idempotency-Key` are done once, and a repetition gets the first result on any
/// node. Only successful writes are remembered: a refused write may succeed the next time.
impl State {
    /// Does a command, unless a write with the same scope was already done.
    pub(super) fn keyed(
        &mut self,
        entry: Entry,
        drawn: Drawn,
        name: Idempotency,
        command: Command,
    ) -> (LogIndex, Outcome) {
        if let Some(first) = self.keyed_write(&name.scope, entry.at).cloned() {
            if first.command == drawn.id {
                // The node that proposed the command has sent it again. So it gets the first
                // result, and not a replay.
                return (first.index, self.recall(first.answer));
            }
            return self.repeated(entry, &first, &name);
        }
        if let Err(refusal) = self.make_room_for_keyed(entry, &name) {
            return (entry.index, Outcome::Refused(refusal));
        }
        let (index, outcome) = self.act(entry, drawn, command);
        // If another entry did the command, that entry has already remembered it.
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

    /// Deletes the row of an earlier write with the same scope, which has expired. If there is
    /// still no room, deletes the oldest rows that may be deleted.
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

/// The part of an outcome that is remembered. A refusal is not remembered.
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
    /// The write was done, with the same body.
    Same(Replayed),
    /// A write with another body was done.
    OtherBody,
}

impl State {
    /// The result of an earlier write with the same scope. `None` if there was none, or if its
    /// retention has ended.
    #[must_use]
    pub fn done_before(&self, name: &Idempotency, now: Timestamp) -> Option<IdempotentEnding> {
        self.keyed_write(&name.scope, now)
            .map(|row| self.ending_of_keyed(row, name))
    }

    /// The number of remembered idempotent writes.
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
        // The secret may have been stolen, and is deleted only later.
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

    /// The oldest idempotent write, if its retention period has passed or cluster time has since
    /// been set back to before its timestamp.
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
