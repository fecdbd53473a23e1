//! Opens and closes imports, and records the logouts that they must not undo.

use crate::State;
use crate::apply::Entry;
use crate::apply::deduplication::CommandResult;
use crate::limits::EXCLUSIONS_MAX;
use crate::queries::exclusions::exclusion_hash;
use crate::rows::{ApplicationStore, Exclusion, Import, StoredOutcome};
use curfew_model::command::{Exclude, ExclusionTarget, OpenImport, Outcome, Rejection};
use curfew_model::domain::{LogIndex, Session, Timestamp};

impl State {
    pub(crate) fn open_import(
        &mut self,
        entry: Entry,
        open: &OpenImport,
    ) -> Result<CommandResult, Rejection> {
        let opened_index = match self
            .find_import(&open.application)
            .filter(|_| !open.restart)
        {
            Some(import) if import.is_open => import.opened_index,
            Some(import) => return Err(Rejection::ImportExpired(import.last_run_at)),
            None => entry.index,
        };
        self.update_store(entry, &open.application, |store| {
            store.import = Some(Import {
                opened_index,
                last_run_at: entry.at,
                is_open: true,
            });
        })?;
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    pub(crate) fn apply_exclusions(&mut self, entry: Entry, exclude: &Exclude) -> Outcome {
        let rev_below = exclude
            .before
            .map_or(entry.index, |time| self.first_rev_since(time));
        for application in &exclude.applications {
            for subject in &exclude.subjects {
                self.add_exclusion(Some(application), subject, rev_below);
            }
        }
        Outcome::Done
    }

    /// Prevents an import from restoring this session.
    pub(crate) fn exclude_key(&mut self, session: &Session) {
        if session.stored_key.is_some() && self.has_open_import(&session.client_id) {
            let key = ExclusionTarget::Key(session.token);
            self.add_exclusion(Some(&session.client_id), &key, self.last_applied);
        }
    }

    /// Records a logout so that it also applies to sessions that an import or reindex finds later.
    pub(crate) fn add_exclusion(
        &mut self,
        application: Option<&str>,
        subject: &ExclusionTarget,
        rev_below: LogIndex,
    ) {
        if self.tables.exclusions.len() >= EXCLUSIONS_MAX {
            self.close_imports();
        }
        if self.needs_exclusions() {
            let hash = exclusion_hash(application, subject);
            let previous = self
                .tables
                .exclusions
                .get(hash)
                .map_or(0, |exclusion| exclusion.rev_below);
            let exclusion = Exclusion {
                hash,
                index: self.last_applied,
                rev_below: rev_below.max(previous),
            };
            self.tables.exclusions.put(exclusion, &mut self.ledger);
        }
    }

    /// Closes one idle import. Deletes recorded logouts once no import or reindex needs them.
    pub(crate) fn prune_exclusions(&mut self, now: Timestamp, max: usize) -> u64 {
        let closed = self
            .find_idle_import(now)
            .map(|store| self.close_import(&store));
        let limit = if self.needs_exclusions() { 0 } else { max };
        let hashes: Vec<u64> = self
            .tables
            .exclusions
            .values()
            .take(limit)
            .map(|exclusion| exclusion.hash)
            .collect();
        for hash in &hashes {
            self.tables.exclusions.remove(*hash, &mut self.ledger);
        }
        u64::from(closed.is_some()) + hashes.len() as u64
    }

    /// Closes all imports. Called when some logouts may be unrecorded, because continuing an import
    /// could then restore revoked sessions.
    pub(crate) fn close_imports(&mut self) {
        let open: Vec<_> = self
            .open_imports()
            .map(|(store, _)| store.clone())
            .collect();
        open.iter().for_each(|store| self.close_import(store));
    }

    fn close_import(&mut self, store: &ApplicationStore) {
        let import = store.import.map(|import| Import {
            is_open: false,
            ..import
        });
        let store = ApplicationStore {
            import,
            ..store.clone()
        };
        self.tables.stores.put(store, &mut self.ledger);
    }
}
