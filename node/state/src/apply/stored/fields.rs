//! Configures which fields of an application's session data identify the user. Also applies the
//! results of the reindex that follows, in which the leader parses all stored sessions again.

use super::login_field::Description;
use crate::State;
use crate::apply::Entry;
use crate::apply::deduplication::CommandResult;
use crate::apply::sessions::session::{change_revocation, session_revocation};
use crate::apply::sessions::termination::OPERATOR;
use crate::limits::APPLICATIONS_MAX;
use crate::queries::late_saves::key_record;
use crate::rows::{
    ApplicationStore, KeyMigration, ObservedBehavior, Reindex, StoredOutcome, Watermarks,
};
use curfew_model::command::{
    Event, LISTED_SESSIONS_MAX, Outcome, ReindexedSession, Rejection, Reread, SetFields,
};
use curfew_model::domain::{
    EndCause, LogIndex, RevocationDetails, Session, SessionEnd, SessionFields, StateLimit,
    ValueClass,
};
use curfew_model::paging::page_size;

const REASON_USER_ALREADY_REVOKED: &str =
    "the user was revoked before Curfew found the user in this session";

impl State {
    pub(crate) fn set_fields(
        &mut self,
        entry: Entry,
        set: SetFields,
    ) -> Result<CommandResult, Rejection> {
        let index = self.versions_fields().then_some(entry.index);
        let needs_no_settings = self.needs_no_store_settings();
        let has_records = self.non_session_counts(&set.application).permanent > 0;
        self.update_store(entry, &set.application, |store| {
            if set
                .user
                .as_ref()
                .is_some_and(|user| *user != store.fields.user)
            {
                store.behavior = ObservedBehavior {
                    has_stored_session: store.behavior.has_stored_session,
                    paths_replaced_at: index.filter(|_| !store.fields.user.is_empty()),
                    ..ObservedBehavior::default()
                };
                // The new paths may show that some permanent values are logins.
                if has_records && needs_no_settings {
                    let revokes_logins = false;
                    store
                        .migration
                        .get_or_insert(KeyMigration { revokes_logins });
                }
            }
            let old = std::mem::take(&mut store.fields);
            store.fields = SessionFields {
                user: set.user.unwrap_or(old.user),
                browser: set.browser.unwrap_or(old.browser),
                address: set.address.unwrap_or(old.address),
                tag: set.keys.tag_fields.clone().unwrap_or(old.tag),
            };
            store.fields_version = entry.index;
            let keys = set.keys;
            store.non_session_quota_bytes =
                keys.plain_quota_bytes.or(store.non_session_quota_bytes);
            let protection = |store: &ApplicationStore| {
                (
                    store.new_key_at_login,
                    store.quarantine_ms,
                    store.has_no_quarantine,
                )
            };
            let old_protection = protection(store);
            store.new_key_at_login = keys.new_key_at_login.or(store.new_key_at_login);
            (store.new_key_at_login).take_if(|_| keys.resets_new_key_at_login);
            store.quarantine_ms = keys.quarantine_ms.unwrap_or(store.quarantine_ms);
            if let Some(ms) = keys.quarantine_ms.filter(|_| needs_no_settings) {
                store.has_no_quarantine = ms == 0;
            }
            if keys.resets_quarantine {
                (store.quarantine_ms, store.has_no_quarantine) = (0, false);
            }
            store.has_no_logins = keys.has_no_logins.unwrap_or(store.has_no_logins);
            if old_protection != protection(store) {
                store.behavior.dropped = None;
                store.behavior.relogin_delay_ms = None;
                store.behavior.relogin_at = None;
                store.behavior.remembered_at = None;
            }
            if let Some(patterns) = keys
                .non_session
                .filter(|patterns| *patterns != store.non_session_patterns)
            {
                let revokes_logins = keys.revoke_logins;
                store.non_session_patterns = patterns;
                store.migration = Some(KeyMigration { revokes_logins });
            }
        })?;
        self.begin_reindex();
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    pub(crate) fn update_store(
        &mut self,
        entry: Entry,
        application: &str,
        update: impl FnOnce(&mut ApplicationStore),
    ) -> Result<(), Rejection> {
        let mut store = match self.application_store(application) {
            Some(store) => ApplicationStore::clone(store),
            None if self.tables.stores.len() >= APPLICATIONS_MAX => {
                return Err(Rejection::Overloaded(StateLimit::Applications));
            }
            None => ApplicationStore {
                index: self.tables.stores.next_key(entry.index),
                application: application.to_owned(),
                ..ApplicationStore::default()
            },
        };
        update(&mut store);
        self.indexes
            .stores
            .insert(application.to_owned(), store.index);
        self.tables.stores.put(store, &mut self.ledger);
        Ok(())
    }

    /// Adapts existing stores to level 27. Values that a node has parsed by the old rules are
    /// rejected, so that it parses them again.
    pub(crate) fn upgrade_stores(&mut self, lacks_database_numbers: bool) {
        let index = self.last_applied;
        for store in Vec::from_iter(self.tables.stores.values().cloned()) {
            let store = ApplicationStore {
                fields_version: index,
                ..ApplicationStore::clone(&store)
            };
            self.tables.stores.put(store, &mut self.ledger);
        }
        if !self.stored_counts().is_empty() || self.tables.non_session.len() > 0 {
            let marks = Watermarks {
                shared_keys_below: index,
                unnumbered_below: if lacks_database_numbers { index } else { 0 },
                ..self.watermarks()
            };
            self.tables.watermarks.put(marks, &mut self.ledger);
        }
    }

    /// Forgets that Curfew has found an application's users, if it may only have guessed them.
    pub(crate) fn forget_guessed_logins(&mut self) {
        for store in Vec::from_iter(self.tables.stores.values().cloned()) {
            let counts = self.application_stored_counts(&store.application);
            if store.behavior.has_stored_session
                && store.fields.user.is_empty()
                && counts.with_user == counts.guessed
            {
                let mut store = ApplicationStore::clone(&store);
                store.behavior.login_ended_at = None;
                store.behavior.paths_replaced_at = Some(self.last_applied);
                self.tables.stores.put(store, &mut self.ledger);
            }
        }
    }

    /// Returns the session with another class, or `None` if it has that class already.
    pub(super) fn reclassify(&self, old: &Session, class: ValueClass) -> Option<Session> {
        let mut key = key_record(old);
        let old_class = std::mem::replace(&mut key.metadata.class, class);
        let mut new = (old_class != class).then(|| old.clone())?;
        new.stored_key = Some(key);
        if new.user_id.is_none() && old_class.kind.is_session() != class.kind.is_session() {
            let policy = self.policy();
            let idle_timeout_ms = policy.idle_timeout_ms.or(policy.idle_timeout_max_ms);
            new.idle_timeout_ms = idle_timeout_ms.filter(|_| class.kind.is_session());
            new.last_seen_at = new.last_seen_at.max(self.last_applied_at());
        }
        Some(new)
    }

    /// Starts a reindex, in which the leader parses all stored sessions again.
    pub(crate) fn begin_reindex(&mut self) {
        if !self.stored_counts().is_empty() {
            let index = self.last_applied;
            self.tables
                .reindex
                .put(Reindex { index, next: 0 }, &mut self.ledger);
        }
    }

    /// Applies a batch of reindex results and returns the number of updated sessions. Progress
    /// stops at any session that changed after the leader read it.
    pub(crate) fn apply_reindex_batch(&mut self, entry: Entry, batch: Reread) -> Outcome {
        let Some(reindex) = self
            .reindex()
            .filter(|reindex| reindex.index == batch.reindex)
        else {
            return Outcome::Count(0);
        };
        let mut next = batch.next.unwrap_or(0);
        let mut updated = 0;
        for (position, parsed) in batch.sessions.into_iter().enumerate() {
            let rev = parsed.rev;
            if position < page_size(LISTED_SESSIONS_MAX) && self.reindex_session(entry, parsed) {
                updated += 1;
            } else {
                next = next.min(rev);
            }
        }
        if next >= reindex.index {
            self.tables.reindex.remove((), &mut self.ledger);
        } else if next > reindex.next {
            self.tables
                .reindex
                .put(Reindex { next, ..reindex }, &mut self.ledger);
        }
        Outcome::Count(updated)
    }

    /// Updates a session with the fields parsed from its data. Returns `false` on failure, for
    /// example if the session has changed since it was parsed.
    fn reindex_session(&mut self, entry: Entry, parsed: ReindexedSession) -> bool {
        let session = self.session_by_rev(parsed.rev);
        let Some(old) =
            session.filter(|session| self.resolve_session_end(entry, session).is_none())
        else {
            return false;
        };
        let data_version = self.session_data(old.rev).map_or(0, |data| data.version);
        if (old.version, data_version) != parsed.versions
            || self.check_revocation_capacity().is_err()
            || self.settle_session(entry, &old) != Ok(false)
        {
            return false;
        }
        if parsed.is_record {
            let converted = self.convert_to_non_session(entry, &old.client_id, old.rev, false);
            return converted == Ok(1);
        }
        let mut key = key_record(&old);
        key.metadata.is_unreadable = parsed.is_unreadable;
        key.metadata.copy = key.metadata.copy.or(parsed.copy);
        let new = Session {
            stored_key: Some(key),
            attributes: parsed.attributes,
            is_provisional: parsed.is_provisional,
            version: old.version.saturating_add(1),
            ..Session::clone(&old)
        };
        self.update_session(&old, new.clone());
        if parsed.user_id != new.user_id {
            self.assign_user(entry, &new, parsed.user_id);
        }
        if let Some(current) = self.session_by_rev(old.rev)
            && current.ended.is_none()
            && let Some(new) = self.reclassify(&current, parsed.class)
        {
            self.update_session(&current, new);
        }
        if parsed.tags.is_some() || parsed.details.is_some() {
            let tags = parsed.tags;
            let details = parsed.details.map(|details| *details).unwrap_or_default();
            self.describe_session(entry, old.rev, Description { tags, details }, parsed.link);
        }
        if let Some(link) = parsed.link {
            self.link_session(entry, old.rev, link);
        }
        self.ledger.emit(Event::Changed(old.rev));
        true
    }

    /// Changes an active session's user without evicting other sessions. Revokes the session if
    /// that user was revoked after it started.
    pub(crate) fn assign_user(&mut self, entry: Entry, old: &Session, user_id: Option<String>) {
        let new = Session {
            user_id,
            ..old.clone()
        };
        // The claims of a login field must not pass to another user.
        if self.was_user_revoked(&new) || old.login().is_some() {
            return self.revoke_and_assign_user(entry, old, new.user_id);
        }
        let changed_at = self.revoke_existing_jwts(entry, old);
        self.update_session_user(old, &Session { changed_at, ..new });
        self.limit_existing_session(entry, old.rev);
    }

    /// Revokes the JWTs issued so far for a session, and returns the new value for
    /// [`Session::changed_at`].
    fn revoke_existing_jwts(&mut self, entry: Entry, session: &Session) -> LogIndex {
        if session.user_id.is_none() {
            return session.changed_at;
        }
        self.publish_revocations(entry, vec![change_revocation(session)]);
        entry.index
    }

    /// Revokes the session and records the user in its tombstone, so that an in-flight request
    /// cannot save that user's login again.
    fn revoke_and_assign_user(&mut self, entry: Entry, session: &Session, user_id: Option<String>) {
        let reason = Some(REASON_USER_ALREADY_REVOKED.to_owned());
        self.publish_revocations(
            entry,
            session_revocation(session, reason.clone())
                .into_iter()
                .collect(),
        );
        let by = OPERATOR.to_owned();
        let end = SessionEnd {
            at: entry.at,
            index: entry.index,
            cause: EndCause::Revoked(RevocationDetails {
                by,
                reason: Some(REASON_USER_ALREADY_REVOKED.into()),
            }),
        };
        self.mark_ended(session, end);
        let ended = self
            .session_by_rev(session.rev)
            .expect("a revoked session keeps its record");
        let new = Session {
            user_id,
            ..Session::clone(&ended)
        };
        if session.user_id.is_none() {
            self.enqueue_ended_sessions(
                entry,
                std::slice::from_ref(&new),
                REASON_USER_ALREADY_REVOKED,
            );
        }
        self.update_session_user(&ended, &new);
    }

    fn update_session_user(&mut self, old: &Session, new: &Session) {
        self.indexes.update_session(old, new);
        self.indexes.users.reassign_session(old, new);
        self.indexes.update_crowded_user(old);
        self.indexes.update_crowded_user(new);
        let bytes = self.tables.sessions.row_size(old.rev);
        self.indexes.usage.remove_session(old, bytes);
        let data_bytes = self.tables.data.row_size(old.rev);
        self.indexes.usage.move_data(old, new, data_bytes);
        self.write_session_row(new);
        let floor = Watermarks {
            last_user_change: self.last_applied,
            ..self.watermarks()
        };
        self.tables.watermarks.put(floor, &mut self.ledger);
    }
}
