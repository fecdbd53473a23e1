//! Writes several keys in one entry, provided that the sessions the writer read are unchanged.

use crate::State;
use crate::apply::Entry;
use crate::apply::deduplication::{CommandMeta, CommandResult};
use crate::rows::StoredOutcome;
use curfew_model::command::{Rejection, SaveOutcome, StoredWrite, Transaction};

impl State {
    /// Returns the number of writes applied. As in Redis, a failed write does not roll back earlier
    /// ones. Of the later writes, only logouts are applied.
    pub(crate) fn apply_transaction(
        &mut self,
        entry: Entry,
        meta: CommandMeta,
        transaction: Transaction,
    ) -> Result<CommandResult, Rejection> {
        self.check_write_age(entry, meta)?;
        if !self.versions_match(&transaction.read_set, entry.at) {
            return Err(Rejection::VersionConflict(0));
        }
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
        self.batch_revocations(entry, |state| state.apply_writes(entry, transaction.writes))
    }

    fn apply_writes(
        &mut self,
        entry: Entry,
        writes: Vec<StoredWrite>,
    ) -> Result<CommandResult, Rejection> {
        let total = writes.len();
        let mut applied = 0;
        let mut failure = None;
        for (position, write) in writes.into_iter().enumerate() {
            if failure.is_some() && !(self.reserves_capacity() && self.is_logout(&write, entry.at))
            {
                continue;
            }
            let result = match write {
                StoredWrite::Store(put) => {
                    let is_login = put.user_id.is_some();
                    // An entry's index can identify just one new session. Only the last write gets it.
                    let result = self.save_session(entry, put, position + 1 == total);
                    if is_login && result == Ok(SaveOutcome::EndedWithoutSaving) {
                        return Ok(CommandResult::applied(StoredOutcome::Count(applied)));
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
            match result {
                Ok(()) => applied += 1,
                Err(rejection) => failure = failure.or(Some(rejection)),
            }
        }
        match failure {
            Some(rejection) if applied == 0 => Err(rejection),
            _ => Ok(CommandResult::applied(StoredOutcome::Count(applied))),
        }
    }
}
