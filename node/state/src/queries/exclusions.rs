//! Queries about exclusions: logouts that also apply to sessions discovered later by an import or a
//! reindex.

use crate::rows::{ApplicationStore, Exclusion, Import};
use crate::{IMPORT_IDLE_TIMEOUT_MS, State};
use aws_lc_rs::digest::{Context, SHA256};
use curfew_model::command::{ExclusionTarget, StoreSession};
use curfew_model::domain::{EndCause, LogIndex, Session, Timestamp, TokenHash};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The minimum interval between updates to [`Import::last_run_at`].
const LAST_RUN_GRANULARITY_MS: u64 = 3_600_000;

impl State {
    pub(crate) fn find_import(&self, application: &str) -> Option<Import> {
        self.application_store(application)?.import
    }

    /// Whether the application has an open import, during which its logouts are recorded.
    pub fn has_open_import(&self, application: &str) -> bool {
        self.find_import(application)
            .is_some_and(|import| import.is_open)
    }

    /// Whether an import must propose `OpenImport` before continuing. An import without a source
    /// does not rely on recorded logouts, so it can continue after they have been discarded.
    pub fn must_open_import(&self, application: &str, has_source: bool, now: Timestamp) -> bool {
        self.find_import(application).is_none_or(|import| {
            if import.is_open {
                now.ms_since(import.last_run_at) >= LAST_RUN_GRANULARITY_MS
            } else {
                has_source
            }
        })
    }

    /// Returns the applications in which an import or reindex may still discover sessions.
    pub fn incomplete_applications(&self) -> BTreeSet<&str> {
        let importing = self
            .open_imports()
            .map(|(store, _)| store.application.as_str());
        let reindexing = (self.reindex().into_iter()).flat_map(|_| self.stored_counts().keys());
        importing.chain(reindexing.map(String::as_str)).collect()
    }

    pub(crate) fn open_imports(&self) -> impl Iterator<Item = (&Arc<ApplicationStore>, Import)> {
        let stores = self.tables.stores.values();
        stores.filter_map(|store| Some((store, store.import.filter(|import| import.is_open)?)))
    }

    /// Finds an application whose open import has exceeded the idle timeout.
    pub(crate) fn find_idle_import(&self, now: Timestamp) -> Option<Arc<ApplicationStore>> {
        let mut imports = self.open_imports();
        let idle =
            imports.find(|(_, import)| now.ms_since(import.last_run_at) > IMPORT_IDLE_TIMEOUT_MS);
        idle.map(|(store, _)| store.clone())
    }

    pub(crate) fn needs_exclusions(&self) -> bool {
        self.reindex().is_some() || self.open_imports().next().is_some()
    }

    /// Whether the key's session has been revoked since the import was opened.
    pub fn is_key_excluded(&self, application: &str, token: TokenHash) -> bool {
        self.is_excluded_after(application, &ExclusionTarget::Key(token), 0)
    }

    /// Whether an import must skip this key, which has no active session, because an earlier
    /// session ended. An imported session that merely expired doesn't count: the source may have
    /// renewed it.
    pub fn tombstone_blocks_import(&self, token: &TokenHash, application: &str) -> bool {
        self.sessions_for_key(token, application).any(|session| {
            let was_imported = session
                .stored_key
                .is_some_and(|key| key.metadata.was_imported);
            let cause = session.ended.as_ref().map(|end| &end.cause);
            !was_imported || cause.is_some_and(|cause| !matches!(cause, EndCause::Expired(_)))
        })
    }

    /// Whether a recorded logout applies to the session being imported.
    pub(crate) fn is_import_excluded(&self, put: &StoreSession) -> bool {
        let mut targets = put
            .user_id
            .clone()
            .map(ExclusionTarget::User)
            .into_iter()
            .chain([ExclusionTarget::All]);
        self.is_key_excluded(&put.client_id, put.token)
            || targets.any(|target| {
                self.is_excluded_after(&put.client_id, &target, put.metadata.read_after)
            })
    }

    fn is_excluded_after(
        &self,
        application: &str,
        target: &ExclusionTarget,
        after: LogIndex,
    ) -> bool {
        self.find_import(application).is_some_and(|import| {
            let mut exclusions = self.exclusions(application, target);
            exclusions.any(|exclusion| exclusion.index > import.opened_index.max(after))
        })
    }

    /// Whether the session would have been revoked if its user had been known earlier.
    pub(crate) fn was_user_revoked(&self, session: &Session) -> bool {
        let was_imported = session
            .stored_key
            .is_some_and(|key| key.metadata.was_imported);
        session
            .user_id
            .clone()
            .map(ExclusionTarget::User)
            .is_some_and(|user| {
                let mut exclusions = self.exclusions(&session.client_id, &user);
                exclusions.any(|exclusion| session.rev < exclusion.rev_below)
                    || was_imported && self.is_excluded_after(&session.client_id, &user, 0)
                    || self.indexes.users.earliest_cutoff(session).is_some()
            })
    }

    fn exclusions(
        &self,
        application: &str,
        target: &ExclusionTarget,
    ) -> impl Iterator<Item = Exclusion> + use<> {
        let find = |application| {
            self.tables
                .exclusions
                .get(exclusion_hash(application, target))
        };
        [Some(application), None]
            .map(|application| find(application).map(|exclusion| **exclusion))
            .into_iter()
            .flatten()
    }
}

/// Computes an exclusion's key. If `application` is `None`, the exclusion applies globally.
pub(crate) fn exclusion_hash(application: Option<&str>, target: &ExclusionTarget) -> u64 {
    let (kind, bytes): (u8, &[u8]) = match target {
        ExclusionTarget::User(user) => (1, user.as_bytes()),
        ExclusionTarget::Key(token) => (2, &token.0),
        ExclusionTarget::All => (3, &[]),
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
