//! The rules of level 27 for logins that an application moves from key to key. Only replayed log
//! entries and clusters in the middle of an upgrade use them.

use crate::State;
use crate::apply::Entry;
use crate::apply::sessions::session::session_revocation;
use crate::index::live_sessions::UserHash;
use crate::queries::late_saves::key_record;
use crate::rows::{ApplicationStore, BulkRevocation};
use curfew_model::command::StoreSession;
use curfew_model::domain::{EndCause, LogIndex, Session, SessionEnd};
use std::sync::Arc;

impl State {
    pub(crate) fn follows_moved_logins(&self) -> bool {
        self.needs_no_store_settings() && !self.drops_only_on_evidence()
    }

    /// Returns the start index of the login's first session, if the save leaves its previous key active.
    pub(super) fn first_rev(&self, put: &StoreSession) -> Option<LogIndex> {
        let moved = put.metadata.moved_from?;
        let previous = self.session_by_rev(moved.rev)?;
        (moved.is_same_login && previous.ended.is_none() && previous.user_id == put.user_id).then(
            || {
                key_record(&previous)
                    .metadata
                    .first_rev
                    .unwrap_or(previous.rev)
            },
        )
    }

    /// Revokes the earlier keys of a login that the current entry has revoked.
    pub(crate) fn revoke_earlier_keys(&mut self, session: &Session, end: &SessionEnd) {
        let (Some(first), EndCause::Revoked(details)) =
            (key_record(session).metadata.first_rev, &end.cause)
        else {
            return;
        };
        if end.index != self.last_applied || !self.follows_moved_logins() {
            return;
        }
        let earlier: Vec<_> = self
            .active_user_sessions(
                UserHash::for_user(session.user_id.as_deref()),
                first,
                end.at,
            )
            .take_while(|other| other.rev < session.rev)
            .filter(|other| key_record(other).metadata.first_rev.unwrap_or(other.rev) == first)
            .collect();
        let revocations = (earlier.iter())
            .filter_map(|other| session_revocation(other, details.reason_text()))
            .collect();
        let (index, at) = (end.index, end.at);
        self.publish_revocations(Entry { index, at }, revocations);
        for other in &earlier {
            self.mark_ended(other, end.clone());
        }
    }

    /// Records that a revocation has selected a login that had already ended.
    pub(crate) fn revoke_again(&mut self, entry: Entry, session: &Session) {
        if let Some(mut key) = session.stored_key
            && session.ended.is_some()
            && self.follows_moved_logins()
        {
            key.metadata.revoked_again_at = entry.index;
            self.update_stored_key(session, key);
        }
    }

    /// Records a revocation of one application, or of all, for the logins that have no key right now.
    pub(crate) fn revoke_moving_logins(&mut self, application: Option<&str>, rev_below: LogIndex) {
        let is_covered = |store: &&Arc<ApplicationStore>| {
            application.is_none_or(|name| name == store.application)
                && store.behavior.login_ended_at.is_some()
                && self.follows_moved_logins()
        };
        let stores: Vec<_> = self
            .tables
            .stores
            .values()
            .filter(is_covered)
            .cloned()
            .collect();
        for store in stores {
            let index = self.last_applied;
            let store = ApplicationStore {
                last_revocation: BulkRevocation { index, rev_below },
                ..ApplicationStore::clone(&store)
            };
            self.tables.stores.put(store, &mut self.ledger);
        }
    }
}
