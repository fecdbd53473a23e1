//! Configures which fields of an application's values identify the user, and applies the results of
//! the subsequent reindex.

use crate::State;
use crate::apply::Entry;
use crate::apply::remember::CommandResult;
use crate::apply::sessions::ending::OPERATOR;
use crate::apply::sessions::session::{of_change, of_session};
use crate::bounds::APPLICATIONS_MAX;
use crate::queries::late_saves::own_key;
use crate::rows::{ApplicationStore, Behavior, Floor, KeyMove, Reindex, StoredOutcome};
use curfew_model::command::{
    Event, LISTED_MAX, Outcome, Refusal, Reread, RereadSession, SetFields,
};
use curfew_model::domain::{Cause, Ending, LogIndex, Revoked, Session, SessionFields, StateLimit};

const FOUND_LATER: &str = "the user was revoked before Curfew found the user in this session";

impl State {
    pub(crate) fn set_fields(
        &mut self,
        entry: Entry,
        set: SetFields,
    ) -> Result<CommandResult, Refusal> {
        self.change_store(entry, &set.application, |store| {
            if set
                .user
                .as_ref()
                .is_some_and(|user| *user != store.fields.user)
            {
                store.behavior = Behavior {
                    has_stored: store.behavior.has_stored,
                    ..Behavior::default()
                };
            }
            let old = std::mem::take(&mut store.fields);
            store.fields = SessionFields {
                user: set.user.unwrap_or(old.user),
                browser: set.browser.unwrap_or(old.browser),
                address: set.address.unwrap_or(old.address),
            };
            store.fields_version = entry.index;
            let keys = set.keys;
            store.plain_quota_bytes = keys.plain_quota_bytes.or(store.plain_quota_bytes);
            let protection = (store.new_key_at_login, store.quarantine_ms);
            store.new_key_at_login = keys.new_key_at_login.or(store.new_key_at_login);
            store.quarantine_ms = keys.quarantine_ms.unwrap_or(store.quarantine_ms);
            if protection != (store.new_key_at_login, store.quarantine_ms) {
                (store.behavior.dropped, store.behavior.returned_after_ms) = (None, None);
            }
            if let Some(plain) = keys.plain.filter(|it| *it != store.plain) {
                let ends_logins = keys.ends_logins;
                (store.plain, store.moving) = (plain, Some(KeyMove { ends_logins }));
            }
        })?;
        self.begin_reindex();
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    pub(crate) fn change_store(
        &mut self,
        entry: Entry,
        application: &str,
        change: impl FnOnce(&mut ApplicationStore),
    ) -> Result<(), Refusal> {
        let mut store = match self.store_of(application) {
            Some(store) => ApplicationStore::clone(store),
            None if self.tables.stores.len() >= APPLICATIONS_MAX => {
                return Err(Refusal::Overloaded(StateLimit::Applications));
            }
            None => ApplicationStore {
                index: entry.index,
                application: application.to_owned(),
                ..ApplicationStore::default()
            },
        };
        change(&mut store);
        self.indexes
            .stores
            .insert(application.to_owned(), store.index);
        self.tables.stores.put(store, &mut self.ledger);
        Ok(())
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

    /// Returns the number of updated sessions. The reindex does not advance past a session that has
    /// changed since it was read.
    pub(crate) fn reread(&mut self, entry: Entry, reread: Reread) -> Outcome {
        let Some(reindex) = self
            .reindex()
            .filter(|reindex| reindex.index == reread.reindex)
        else {
            return Outcome::Count(0);
        };
        let (mut next, mut corrected) = (reread.next.unwrap_or(0), 0);
        for (at, found) in reread.sessions.into_iter().enumerate() {
            let rev = found.rev;
            if at < LISTED_MAX && self.correct(entry, found) {
                corrected += 1;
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
        Outcome::Count(corrected)
    }

    /// Returns `false` if the session could not be updated, for example because it changed after it
    /// was read.
    fn correct(&mut self, entry: Entry, found: RereadSession) -> bool {
        let session = self.session_by_rev(found.rev);
        let Some(old) = session.filter(|it| self.ending_of(entry, it).is_none()) else {
            return false;
        };
        let data_version = self.data(old.rev).map_or(0, |data| data.version);
        if (old.version, data_version) != found.versions
            || self.has_room_for_a_revocation().is_err()
        {
            return false;
        }
        let mut key = own_key(&old);
        key.notes.is_unreadable = found.is_unreadable;
        let new = Session {
            own_key: Some(key),
            attributes: found.attributes,
            version: old.version.saturating_add(1),
            ..Session::clone(&old)
        };
        self.put_session(&old, new.clone());
        if found.user_id != new.user_id {
            self.assign_user(entry, &new, found.user_id);
        }
        if let Some(link) = found.link {
            self.link_session(entry, old.rev, link);
        }
        self.ledger.tell(Event::Changed(old.rev));
        true
    }

    /// Changes an active session's user without evicting other sessions. Revokes the session if
    /// that user was revoked after it started.
    pub(crate) fn assign_user(&mut self, entry: Entry, old: &Session, user_id: Option<String>) {
        let new = Session {
            user_id,
            ..old.clone()
        };
        if self.was_user_revoked(&new) {
            return self.end_as_user(entry, old, new.user_id);
        }
        let changed_at = self.end_older_jwts(entry, old);
        self.put_with_other_user(old, &Session { changed_at, ..new });
    }

    /// Returns the new [`Session::changed_at`].
    fn end_older_jwts(&mut self, entry: Entry, session: &Session) -> LogIndex {
        if session.user_id.is_none() {
            return session.changed_at;
        }
        self.tell_revoked(entry, vec![of_change(session)]);
        entry.index
    }

    /// Revokes the session and records the user in its tombstone, so that late saves for that user
    /// are dropped.
    fn end_as_user(&mut self, entry: Entry, session: &Session, user_id: Option<String>) {
        let reason = Some(FOUND_LATER.to_owned());
        self.tell_revoked(
            entry,
            of_session(session, reason.clone()).into_iter().collect(),
        );
        let by = OPERATOR.to_owned();
        let ending = Ending {
            at: entry.at,
            index: entry.index,
            cause: Cause::Revoked(Revoked { by, reason }),
        };
        self.end(session, ending);
        let ended = self
            .session_by_rev(session.rev)
            .expect("a revoked session keeps its record");
        let new = Session {
            user_id,
            ..Session::clone(&ended)
        };
        if session.user_id.is_none() {
            self.post_ended(entry, std::slice::from_ref(&new), FOUND_LATER);
        }
        self.put_with_other_user(&ended, &new);
    }

    fn put_with_other_user(&mut self, old: &Session, new: &Session) {
        self.indexes.changed(old, new);
        self.indexes.users.moved(old, new);
        let bytes = self.tables.sessions.bytes_of(old.rev);
        self.indexes.bytes.remove(old, bytes);
        self.store_session(new);
        let floor = Floor {
            other_user_at: self.last_applied,
            ..self.floor()
        };
        self.tables.floor.put(floor, &mut self.ledger);
    }
}
