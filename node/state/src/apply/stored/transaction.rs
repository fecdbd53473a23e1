//! Writes several keys in one entry, provided that the sessions the writer read are unchanged.

use crate::State;
use crate::apply::Entry;
use crate::apply::deduplication::{CommandMeta, CommandResult};
use crate::rows::StoredOutcome;
use curfew_model::command::{
    Event, Outcome, Rebased, Rejection, SaveOutcome, StoredWrite, Transaction, ValueError,
};

impl State {
    /// Returns the number of writes applied. As in Redis, a failed write does not roll back earlier
    /// ones. Of the later writes, only logouts are applied, unless the transaction is rebasable.
    pub(crate) fn apply_transaction(
        &mut self,
        entry: Entry,
        meta: CommandMeta,
        transaction: Transaction,
    ) -> Result<CommandResult, Rejection> {
        self.check_write_age(entry, meta)?;
        let rebasable = transaction.rebasable.as_deref().unwrap_or_default();
        let Some(values) = self.changed_values(&transaction.read_set, rebasable, entry.at) else {
            let keys = transaction.read_set.iter().map(|(token, _)| *token);
            self.ledger.emit(Event::Conflict(keys.collect()));
            return Err(Rejection::VersionConflict(0));
        };
        for write in &transaction.writes {
            match write {
                StoredWrite::Store(put) => {
                    self.check_fields_version(&put.client_id, put.metadata.fields_version)?
                }
                StoredWrite::NonSession(write) => {
                    self.check_fields_version(&write.application, write.fields_version)?
                }
                StoredWrite::End(_) | StoredWrite::Renew(_) => {}
            }
        }
        let total = transaction.writes.len();
        let mut failures = Vec::new();
        let key_failures = transaction.rebasable.is_some().then_some(&mut failures);
        let handled = self.batch_revocations(entry, |state| {
            state.apply_writes(entry, transaction.writes, key_failures)
        })?;
        if handled < total as u64 || values.is_empty() && failures.is_empty() {
            return Ok(CommandResult::applied(StoredOutcome::Count(handled)));
        }
        if meta.should_store_outcome {
            // The values aren't stored, so a retry looks like a partial write, whose result is unknown.
            self.store_outcome(entry, meta, StoredOutcome::Count(0));
        }
        let rebased = Box::new(Rebased { values, failures });
        Ok(CommandResult::Unrecorded(Outcome::Rebased(rebased)))
    }

    /// With `key_failures`, a save that hits a limit stops only the writes to its own key, which count
    /// as applied.
    fn apply_writes(
        &mut self,
        entry: Entry,
        writes: Vec<StoredWrite>,
        mut key_failures: Option<&mut Vec<(usize, Rejection)>>,
    ) -> Result<u64, Rejection> {
        let total = writes.len();
        let mut applied = 0;
        let mut failure = None;
        let mut failed_keys = Vec::new();
        for (position, write) in writes.into_iter().enumerate() {
            if failure.is_some() && !(self.reserves_capacity() && self.is_logout(&write, entry.at))
            {
                continue;
            }
            let saved_key = write.saved_key();
            if saved_key.is_some_and(|key| failed_keys.contains(&key)) {
                applied += 1;
                continue;
            }
            let result = match write {
                StoredWrite::Store(put) => {
                    let is_login = put.user_id.is_some();
                    // An entry's index can identify just one new session. Only the last write gets it.
                    let result = self.save_session(entry, put, position + 1 == total);
                    if is_login && result == Ok(SaveOutcome::EndedWithoutSaving) {
                        return Ok(applied);
                    }
                    result.map(drop)
                }
                StoredWrite::End(end) => self.delete_stored_session(entry, end).map(drop),
                StoredWrite::NonSession(write) => {
                    self.apply_non_session_write(entry, write).map(drop)
                }
                StoredWrite::Renew(renew) => {
                    self.renew_stored_session(entry, renew);
                    Ok(())
                }
            };
            match (result, key_failures.as_mut().zip(saved_key)) {
                (Ok(()), _) => applied += 1,
                (Err(rejection), Some((failures, key)))
                    if applied > 0 || !matches!(rejection, Rejection::VersionConflict(_)) =>
                {
                    failed_keys.extend((!is_unsuitable_value(&rejection)).then_some(key));
                    failures.push((position, rejection));
                    applied += 1;
                }
                (Err(rejection), _) => failure = failure.or(Some(rejection)),
            }
        }
        match failure {
            Some(rejection) if applied == 0 => Err(rejection),
            _ => Ok(applied),
        }
    }
}

/// Whether a write failed only because of its key's current value, as `INCR` does on a word. The key's
/// later writes still apply, and the proposer gets the same error when it replays the commands.
pub fn is_unsuitable_value(rejection: &Rejection) -> bool {
    matches!(rejection, Rejection::BadValue(error) if !matches!(error, ValueError::TooLarge(_)))
}
