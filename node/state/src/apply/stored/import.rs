//! Opens and closes imports, and records the logouts that they must not undo.

use crate::State;
use crate::apply::Entry;
use crate::apply::remember::CommandResult;
use crate::bounds::EXCLUSIONS_MAX;
use crate::queries::exclusions::exclusion_hash;
use crate::rows::{ApplicationStore, Exclusion, Import, StoredOutcome};
use curfew_model::command::{Exclude, Excluded, OpenImport, Outcome, Refusal};
use curfew_model::domain::{LogIndex, Session, Timestamp};

impl State {
    pub(crate) fn open_import(
        &mut self,
        entry: Entry,
        open: &OpenImport,
    ) -> Result<CommandResult, Refusal> {
        let opened = match self.import_of(&open.application).filter(|_| !open.anew) {
            Some(import) if import.is_open => import.opened,
            Some(import) => return Err(Refusal::ImportForgotten(import.ran_at)),
            None => entry.index,
        };
        self.change_store(entry, &open.application, |store| {
            store.import = Some(Import {
                opened,
                ran_at: entry.at,
                is_open: true,
            });
        })?;
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    pub(crate) fn exclude_listed(&mut self, entry: Entry, exclude: &Exclude) -> Outcome {
        let rev_below = exclude
            .before
            .map_or(entry.index, |it| self.first_rev_from(it));
        for application in &exclude.applications {
            for subject in &exclude.subjects {
                self.exclude(Some(application), subject, rev_below);
            }
        }
        Outcome::Done(())
    }

    /// Prevents an import from restoring this session.
    pub(crate) fn exclude_key(&mut self, session: &Session) {
        if session.own_key.is_some() && self.has_open_import(&session.client_id) {
            let key = Excluded::Key(session.token);
            self.exclude(Some(&session.client_id), &key, self.last_applied);
        }
    }

    /// Records a logout if an import or reindex may still discover sessions that it covers.
    pub(crate) fn exclude(
        &mut self,
        application: Option<&str>,
        subject: &Excluded,
        rev_below: LogIndex,
    ) {
        if self.tables.exclusions.len() >= EXCLUSIONS_MAX {
            self.close_imports();
        }
        if self.needs_exclusions() {
            let hash = exclusion_hash(application, subject);
            let earlier = self
                .tables
                .exclusions
                .get(hash)
                .map_or(0, |it| it.rev_below);
            let exclusion = Exclusion {
                hash,
                index: self.last_applied,
                rev_below: rev_below.max(earlier),
            };
            self.tables.exclusions.put(exclusion, &mut self.ledger);
        }
    }

    /// Closes one idle import and deletes exclusions that are no longer needed.
    pub(crate) fn forget_exclusions(&mut self, now: Timestamp, max: usize) -> u64 {
        let closed = self.idle_import(now).map(|store| self.close_import(&store));
        let useless = if self.needs_exclusions() { 0 } else { max };
        let hashes: Vec<u64> = self
            .tables
            .exclusions
            .values()
            .take(useless)
            .map(|it| it.hash)
            .collect();
        for hash in &hashes {
            self.tables.exclusions.remove(*hash, &mut self.ledger);
        }
        u64::from(closed.is_some()) + hashes.len() as u64
    }

    /// Closes all imports. Called when the record of logouts since they were opened is incomplete.
    pub(crate) fn close_imports(&mut self) {
        let open: Vec<_> = self.open_imports().map(|(it, _)| it.clone()).collect();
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
