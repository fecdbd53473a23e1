//! Queries about exclusions: logouts that also apply to sessions discovered later by an import or a
//! reindex.

use crate::rows::{ApplicationStore, Exclusion, Import};
use crate::{IMPORT_OPEN_MS, State};
use aws_lc_rs::digest::{Context, SHA256};
use curfew_model::command::{Excluded, StoreSession};
use curfew_model::domain::{Cause, LogIndex, Session, Timestamp, TokenHash};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The minimum interval between updates to [`Import::last_run_at`].
const RAN_AT_ACCURACY_MS: u64 = 3_600_000;

impl State {
    pub(crate) fn import_of(&self, application: &str) -> Option<Import> {
        self.store_of(application)?.import
    }

    /// Whether the application has an open import, during which its logouts are recorded.
    #[must_use]
    pub fn has_open_import(&self, application: &str) -> bool {
        self.import_of(application).is_some_and(|it| it.is_open)
    }

    /// Whether an import must propose `OpenImport` before continuing. An import without a source
    /// does not rely on recorded logouts, so it can continue after they have been discarded.
    #[must_use]
    pub fn must_open_import(&self, application: &str, has_source: bool, now: Timestamp) -> bool {
        self.import_of(application)
            .is_none_or(|it| match it.is_open {
                true => now.ms_since(it.ran_at) >= RAN_AT_ACCURACY_MS,
                false => has_source,
            })
    }

    /// Returns the applications in which an import or reindex may still discover sessions.
    #[must_use]
    pub fn incomplete_applications(&self) -> BTreeSet<&str> {
        let imported = self.open_imports().map(|(it, _)| it.application.as_str());
        let read_again = (self.reindex().into_iter()).flat_map(|_| self.stored_counts().keys());
        imported.chain(read_again.map(String::as_str)).collect()
    }

    pub(crate) fn open_imports(&self) -> impl Iterator<Item = (&Arc<ApplicationStore>, Import)> {
        let stores = self.tables.stores.values();
        stores.filter_map(|store| Some((store, store.import.filter(|it| it.is_open)?)))
    }

    /// Finds an application whose open import has exceeded the idle timeout.
    pub(crate) fn idle_import(&self, now: Timestamp) -> Option<Arc<ApplicationStore>> {
        let mut open = self.open_imports();
        let idle = open.find(|(_, import)| now.ms_since(import.ran_at) > IMPORT_OPEN_MS);
        idle.map(|(store, _)| store.clone())
    }

    pub(crate) fn needs_exclusions(&self) -> bool {
        self.reindex().is_some() || self.open_imports().next().is_some()
    }

    /// Whether the key's session has been revoked since the import was opened.
    #[must_use]
    pub fn is_key_excluded(&self, application: &str, token: TokenHash) -> bool {
        self.is_excluded_after(application, &Excluded::Key(token), 0)
    }

    /// Whether an import must skip this empty key because its session has ended. An imported
    /// session that merely expired doesn't count, because the source may have renewed it.
    #[must_use]
    pub fn has_ended_for_import(&self, token: &TokenHash, application: &str) -> bool {
        self.sessions_under(token, application).any(|session| {
            let was_imported = session.own_key.is_some_and(|key| key.notes.was_imported);
            let cause = session.ended.as_ref().map(|ending| &ending.cause);
            !was_imported || cause.is_some_and(|it| !matches!(it, Cause::Expired(_)))
        })
    }

    /// Whether a recorded logout covers the session being imported.
    pub(crate) fn is_import_excluded(&self, put: &StoreSession) -> bool {
        let mut revoked = put
            .user_id
            .clone()
            .map(Excluded::User)
            .into_iter()
            .chain([Excluded::All(())]);
        self.is_key_excluded(&put.client_id, put.token)
            || revoked.any(|subject| {
                self.is_excluded_after(&put.client_id, &subject, put.facts.read_after)
            })
    }

    fn is_excluded_after(&self, application: &str, subject: &Excluded, after: LogIndex) -> bool {
        self.import_of(application).is_some_and(|import| {
            let mut found = self.exclusions(application, subject);
            found.any(|exclusion| exclusion.index > import.opened.max(after))
        })
    }

    /// Whether the session would have been revoked if its user had been known earlier.
    pub(crate) fn was_user_revoked(&self, session: &Session) -> bool {
        let was_imported = session.own_key.is_some_and(|key| key.notes.was_imported);
        session
            .user_id
            .clone()
            .map(Excluded::User)
            .is_some_and(|user| {
                let mut found = self.exclusions(&session.client_id, &user);
                found.any(|it| session.rev < it.rev_below)
                    || was_imported && self.is_excluded_after(&session.client_id, &user, 0)
                    || self.indexes.users.earliest_cutoff(session).is_some()
            })
    }

    fn exclusions(
        &self,
        application: &str,
        subject: &Excluded,
    ) -> impl Iterator<Item = Exclusion> + use<> {
        let find = |application| {
            self.tables
                .exclusions
                .get(exclusion_hash(application, subject))
        };
        [Some(application), None]
            .map(|it| find(it).map(|it| **it))
            .into_iter()
            .flatten()
    }
}

/// Computes an exclusion's key. If `application` is `None`, the exclusion applies globally.
pub(crate) fn exclusion_hash(application: Option<&str>, subject: &Excluded) -> u64 {
    let (kind, bytes): (u8, &[u8]) = match subject {
        Excluded::User(user) => (1, user.as_bytes()),
        Excluded::Key(token) => (2, &token.0),
        Excluded::All(()) => (3, &[]),
    };
    let mut hash = Context::new(&SHA256);
    // This encoding is unambiguous because application names are non-empty and contain no NUL.
    for part in [
        application.unwrap_or_default().as_bytes(),
        &[0, kind],
        bytes,
    ] {
        hash.update(part);
    }
    let hash = hash.finish();
    u64::from_be_bytes(*hash.as_ref().first_chunk().expect("a hash has 32 bytes"))
}
