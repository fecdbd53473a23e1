//! Frees capacity for anonymous sessions and session data. Anonymous sessions are evicted first,
//! because they are numerous and a crawler can create a million of them.

use super::session::eviction_record;
use crate::apply::Entry;
use crate::apply::sessions::eviction::AddedData;
use crate::limits::{
    ANONYMOUS_EVICTIONS_PER_ENTRY, ANONYMOUS_EVICTIONS_PER_START, TOMBSTONES_PER_KEY_MAX,
};
use crate::rows::SessionData;
use crate::{Resource, State};
use curfew_model::command::{DroppedItem, Event, Outcome, Rejection, SWEEP_ENTRY_MAX, SaveOutcome};
use curfew_model::domain::{Blob, EndReason, LogIndex, RevocationDetails, Session, StateLimit};
use std::sync::Arc;

impl State {
    /// Handles a rejected save that would have replaced the key's session. If that session is a
    /// login and the new value merely does not fit, the login ends anyway.
    pub(super) fn end_login_without_saving(
        &mut self,
        entry: Entry,
        replaced: Option<Arc<Session>>,
        rejection: Rejection,
    ) -> Result<SaveOutcome, Rejection> {
        let lacks_room = matches!(
            rejection,
            Rejection::Overloaded(_) | Rejection::ShareExceeded(_) | Rejection::BadValue(_)
        );
        let login = replaced
            .filter(|session| session.user_id.is_some())
            .filter(|_| lacks_room && self.reserves_capacity())
            .ok_or(rejection)?;
        let details = RevocationDetails {
            by: login.client_id.clone(),
            reason: Some(EndReason::Replaced),
        };
        self.revoke_one(entry, Some(login), details)?;
        self.ledger
            .emit(Event::DroppedAtLogout(DroppedItem::SessionData));
        Ok(SaveOutcome::EndedWithoutSaving)
    }

    /// Ends an anonymous session and deletes its record. The feed does not report this, because the
    /// session had no JWT.
    pub(crate) fn evict_anonymous_session(&mut self, entry: Entry, session: &Session) {
        assert!(session.user_id.is_none(), "the session must be anonymous");
        // A revoked stored session needs its tombstone, which blocks late saves.
        let needs_tombstone = session.stored_key.is_some()
            && self.keeps_tombstones_on_eviction()
            && self.pending_revocation(session).is_some();
        if !(needs_tombstone && self.finalize_session(entry, session.rev)) {
            self.mark_ended(session, eviction_record(entry));
        }
    }

    /// Evicts the oldest anonymous session, preferring those that were never modified. Returns
    /// `false` if there are no anonymous sessions.
    pub(crate) fn evict_oldest_anonymous_session(&mut self, entry: Entry) -> bool {
        let oldest = self.indexes.anonymous.revs().next();
        let Some(session) = oldest.and_then(|rev| self.session_by_rev(rev)) else {
            return false;
        };
        self.evict_anonymous_session(entry, &session);
        true
    }

    pub(crate) fn remove_anonymous_sessions(&mut self, entry: Entry, revs: &[LogIndex]) -> Outcome {
        let is_live_anonymous =
            |session: &Arc<Session>| session.user_id.is_none() && session.ended.is_none();
        let mut removed = 0;
        for rev in revs.iter().take(SWEEP_ENTRY_MAX as usize) {
            if let Some(session) = self.session_by_rev(*rev).filter(is_live_anonymous) {
                self.remove_anonymous_session(entry, &session);
                removed += 1;
            }
        }
        Outcome::Count(removed)
    }

    pub(crate) fn ensure_anonymous_capacity(&mut self, entry: Entry) -> Result<(), Rejection> {
        let max = self.policy().visitors_max;
        if max == 0 {
            return Err(Rejection::Overloaded(StateLimit::AnonymousSessions));
        }
        for _ in 0..ANONYMOUS_EVICTIONS_PER_START {
            if self.anonymous_session_count() >= max {
                self.evict_oldest_anonymous_session(entry);
            }
        }
        Ok(())
    }

    /// Returns the anonymous sessions that may be evicted to fit `data`, in eviction order. Skips
    /// the data's owner. Also skips the owner's impersonator, whose eviction would end the owner
    /// too. An impersonator's session can become anonymous when its data is parsed again.
    pub(crate) fn eviction_candidates(
        &self,
        resource: Resource,
        data: AddedData,
    ) -> impl Iterator<Item = LogIndex> {
        let owner = data.owner;
        let actor = owner.and_then(|rev| Some(self.session_by_rev(rev)?.actor.as_ref()?.rev));
        let revs = self.eviction_order(resource);
        revs.filter(move |rev| ![owner, actor].contains(&Some(*rev)))
    }

    /// Evicts anonymous sessions until the data fits. Used only without `plans_evictions`.
    pub(crate) fn ensure_data_capacity_legacy(
        &mut self,
        entry: Entry,
        data: AddedData,
    ) -> Result<(), Rejection> {
        let added = data.bytes;
        let max = self.policy().data_total_max_bytes;
        let fits = |state: &Self| state.data_bytes().saturating_add(added as u64) <= max;
        if added == 0 || fits(self) {
            return Ok(());
        }
        for _ in 0..ANONYMOUS_EVICTIONS_PER_ENTRY {
            if fits(self) {
                return Ok(());
            }
            let next = self.eviction_candidates(Resource::DataBytes, data).next();
            let Some(session) = next.and_then(|rev| self.session_by_rev(rev)) else {
                break;
            };
            self.evict_anonymous_session(entry, &session);
        }
        if fits(self) {
            Ok(())
        } else {
            Err(Rejection::Overloaded(StateLimit::DataBytes))
        }
    }

    pub(crate) fn add_data(&mut self, session: &Session, data: Blob) {
        self.write_data(
            session,
            SessionData {
                rev: session.rev,
                version: 1,
                ttl_ms: None,
                name: None,
                is_imported: false,
                recent_write_ids: Vec::new(),
                data,
                origin: None,
            },
        );
    }

    pub(crate) fn write_data(&mut self, session: &Session, data: SessionData) {
        assert!(
            self.indexes.live.contains(data.rev),
            "cannot write data for ended session {}",
            data.rev
        );
        let (old, new) = self.tables.data.put(&data, &mut self.ledger);
        self.indexes.usage.resize_data(session, old, new);
    }

    pub(crate) fn remove_data(&mut self, session: &Session) {
        let old = self.tables.data.row_size(session.rev);
        if old > 0 {
            self.tables.data.remove(session.rev, &mut self.ledger);
            self.indexes.usage.resize_data(session, old, 0);
        }
    }

    /// Deletes all but the newest tombstones for a session key.
    pub(crate) fn prune_key_tombstones(&mut self, newest: &Session) {
        let old: Vec<LogIndex> = self
            .sessions_for_key(&newest.token, &newest.client_id)
            .filter(|session| session.ended.is_some())
            .skip(TOMBSTONES_PER_KEY_MAX)
            .map(|session| session.rev)
            .filter(|rev| !self.is_tombstone_listed(*rev))
            .collect();
        old.into_iter().for_each(|rev| self.remove_tombstone(rev));
    }
}
