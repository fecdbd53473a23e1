//! Records how an application treats its stored sessions, so that `curfew doctor` can still
//! diagnose it after those sessions have ended.

use super::relogin::SAME_REQUEST_MAX_MS;
use crate::State;
use crate::apply::Entry;
use crate::limits::APPLICATIONS_MAX;
use crate::queries::late_saves::key_record;
use crate::rows::{DroppedSaves, ObservedBehavior};
use curfew_model::domain::{DropReason, Session, SessionWriter, Timestamp};

/// [`ObservedBehavior::login_ended_at`] is rounded down to a multiple of this, so that its row is
/// rarely rewritten.
const GRANULARITY_MS: u64 = 3_600_000;

impl State {
    /// Records what a new session reveals about the application's reuse of keys. `replaced` is the
    /// key's previous session, and `revoked` is the revoked login that `new` brings back, if any.
    pub(super) fn observe_start(
        &mut self,
        new: &Session,
        replaced: Option<&Session>,
        revoked: Option<&Session>,
    ) {
        let now = self.dates_returned_logins().then_some(new.started_at);
        self.update_behavior(&new.client_id, |behavior| {
            behavior.has_stored_session = true;
            if key_record(new).metadata.is_remembered {
                behavior.remembered_at = now;
            }
            match (replaced, revoked) {
                (_, Some(revoked)) => {
                    behavior.relogin_delay_ms = Some(ms_since_end(revoked, new.started_at));
                    behavior.relogin_at = now;
                }
                _ if key_record(new).metadata.has_new_key => {
                    behavior.login_keeps_key.get_or_insert(false);
                }
                (Some(_), None) if new.user_id.is_some() => behavior.login_keeps_key = Some(true),
                (Some(old), None) => {
                    let is_reusable = key_record(old).writer != SessionWriter::NewKeyAtLogin;
                    behavior.logout_keeps_key = Some(is_reusable);
                }
                (None, None) => {}
            }
        });
    }

    /// Records that the application deletes the session key at logout. Passport logs out in two
    /// steps: it saves the session without its user, then deletes the key. A deletion therefore
    /// also counts as a logout if the key's login ended just before.
    pub(super) fn observe_deletion(&mut self, entry: Entry, session: &Session) {
        let login = self.last_login(&session.token, &session.client_id);
        if login.is_some_and(|login| ms_since_end(&login, entry.at) <= SAME_REQUEST_MAX_MS) {
            self.update_behavior(&session.client_id, |behavior| {
                // If an earlier logout left its key in place, the deletion of a logged-in session
                // doesn't override that observation.
                if session.user_id.is_none() || behavior.logout_keeps_key.is_none() {
                    behavior.logout_keeps_key = Some(false);
                }
            });
        }
    }

    pub(crate) fn observe_end(&mut self, session: &Session) {
        let Some(key) = session.stored_key.filter(|_| session.user_id.is_some()) else {
            return;
        };
        // A migration ends sessions whose keys were reclassified as non-session data. Those may
        // never have been logins, so they say nothing about how the application logs users out.
        // Neither does a login that only an earlier user path or guessing rule may have identified.
        let is_current_guess = session.is_provisional
            && self.pending_reindex(session.rev).is_none()
            && self.classifies_values();
        if self
            .application_store(&session.client_id)
            .is_some_and(|store| {
                store.is_migrating()
                    || Some(session.rev) < store.behavior.paths_replaced_at && !is_current_guess
            })
        {
            return;
        }
        let now = self.last_applied_at().0;
        self.update_behavior(&session.client_id, |behavior| {
            behavior.has_stored_session = true;
            behavior.login_ended_at = Some(Timestamp(now - now % GRANULARITY_MS));
            behavior.may_reuse_keys |= key.writer.may_reuse_keys();
        });
    }

    /// Records that a login may have been given the wrong maximum age.
    pub(super) fn observe_uncertain_age(&mut self, session: &Session) {
        self.update_behavior(&session.client_id, |behavior| {
            behavior.age_uncertain_at = Some(session.started_at);
        });
    }

    pub(super) fn observe_dropped_save(
        &mut self,
        entry: Entry,
        tombstone: &Session,
        reason: DropReason,
    ) {
        self.update_behavior(&tombstone.client_id, |behavior| {
            behavior.dropped = Some(DroppedSaves {
                count: behavior.dropped.map_or(0, |dropped| dropped.count) + 1,
                last_at: entry.at,
                delay_ms: ms_since_end(tombstone, entry.at),
                reason,
            });
        });
    }

    /// Writes the application's row only if `update` modifies it.
    fn update_behavior(&mut self, application: &str, update: impl FnOnce(&mut ObservedBehavior)) {
        let old = self
            .application_store(application)
            .map(|store| store.behavior);
        let mut new = old.unwrap_or_default();
        update(&mut new);
        if Some(new) == old || !self.observes_applications() {
            return;
        }
        let entry = Entry {
            index: self.last_applied,
            at: self.last_applied_at(),
        };
        // Rows are keyed by log index, so an entry can create only one. Half of the table is
        // reserved for applications with settings. If no row can be created, `curfew doctor` relies
        // on the application's active sessions alone.
        let stores = &self.tables.stores;
        if old.is_some() || stores.len() < APPLICATIONS_MAX / 2 && stores.get(entry.index).is_none()
        {
            self.update_store(entry, application, |store| store.behavior = new)
                .expect("the table has space for the row");
        }
    }
}

fn ms_since_end(session: &Session, now: Timestamp) -> u64 {
    session.ended.as_ref().map_or(0, |end| now.ms_since(end.at))
}
