//! Writes several keys in one entry, provided that the sessions the writer read are unchanged.

use crate::State;
use crate::apply::Entry;
use crate::apply::remember::{CommandResult, Drawn};
use crate::rows::StoredOutcome;
use curfew_model::command::{Refusal, StoredWrite, Transaction};

impl State {
    /// Returns the number of writes applied. As in Redis, a failed write does not roll back earlier
    /// ones.
    pub(crate) fn transact(
        &mut self,
        entry: Entry,
        drawn: Drawn,
        transaction: Transaction,
    ) -> Result<CommandResult, Refusal> {
        self.must_be_recent(entry, drawn)?;
        if !self.has_versions(&transaction.read, entry.at) {
            return Err(Refusal::VersionConflict(0));
        }
        for write in &transaction.writes {
            match write {
                StoredWrite::Store(it) => {
                    self.must_have_fields(&it.client_id, it.facts.fields_version)?
                }
                StoredWrite::Plain(it) => {
                    self.must_have_fields(&it.application, it.fields_version)?
                }
                StoredWrite::End(_) | StoredWrite::Renew(_) => {}
            }
        }
        self.gather_revocations(entry, |state| state.write_all(entry, transaction.writes))
    }

    fn write_all(
        &mut self,
        entry: Entry,
        writes: Vec<StoredWrite>,
    ) -> Result<CommandResult, Refusal> {
        let (all, mut done) = (writes.len(), 0);
        for write in writes {
            let result = match write {
                // Sessions are keyed by the entry's index, so only the last write may create one.
                StoredWrite::Store(put) => self.store(entry, put, done + 1 == all).map(drop),
                StoredWrite::End(end) => self.remove_key(entry, end).map(drop),
                StoredWrite::Plain(write) => self.write_plain(entry, write).map(drop),
                StoredWrite::Renew(renew) => {
                    self.renew_key(entry, renew);
                    Ok(())
                }
            };
            match result {
                Ok(()) => done += 1,
                Err(refusal) if done == 0 => return Err(refusal),
                Err(_) => break,
            }
        }
        Ok(CommandResult::once(StoredOutcome::Count(done as u64)))
    }
}
