//! Frees capacity for anonymous sessions and session data. Anonymous sessions are evicted first,
//! because they are numerous and a crawler can create a million of them.

use super::own_key::given_way;
use crate::State;
use crate::apply::Entry;
use crate::apply::sessions::room::AddedData;
use crate::bounds::{ENDED_PER_KEY_MAX, VISITORS_DROPPED_PER_ENTRY, VISITORS_DROPPED_PER_VISITOR};
use crate::rows::SessionData;
use curfew_model::command::{Outcome, Refusal, SWEEP_ENTRY_MAX};
use curfew_model::domain::{Blob, LogIndex, Session, StateLimit};
use std::sync::Arc;

impl State {
    /// Ends an anonymous session and deletes its record. The feed does not report this, because the
    /// session had no JWT.
    pub(crate) fn drop_visitor(&mut self, entry: Entry, session: &Session) {
        assert!(session.user_id.is_none(), "a user's session is dropped");
        self.end(session, given_way(entry));
    }

    /// Deletes the oldest anonymous session that was never modified, or the oldest overall if all
    /// were.
    pub(crate) fn drop_oldest_visitor(&mut self, entry: Entry) -> bool {
        let oldest = self.indexes.visitors.revs().next();
        let Some(session) = oldest.and_then(|rev| self.session_by_rev(rev)) else {
            return false;
        };
        self.drop_visitor(entry, &session);
        true
    }

    pub(crate) fn drop_visitors(&mut self, entry: Entry, revs: &[LogIndex]) -> Outcome {
        let is_visitor = |it: &Arc<Session>| it.user_id.is_none() && it.ended.is_none();
        let mut dropped = 0;
        for rev in revs.iter().take(SWEEP_ENTRY_MAX as usize) {
            if let Some(session) = self.session_by_rev(*rev).filter(is_visitor) {
                self.remove_visitor(entry, &session);
                dropped += 1;
            }
        }
        Outcome::Count(dropped)
    }

    pub(crate) fn make_room_for_a_visitor(&mut self, entry: Entry) -> Result<(), Refusal> {
        let max = self.policy().visitors_max;
        if max == 0 {
            return Err(Refusal::Overloaded(StateLimit::Visitors));
        }
        for _ in 0..VISITORS_DROPPED_PER_VISITOR {
            if self.visitors() >= max {
                self.drop_oldest_visitor(entry);
            }
        }
        Ok(())
    }

    /// Returns the anonymous sessions that may be evicted for `data`, in eviction order. Excludes
    /// the data's owner, and also its actor's session, because the two end together. An actor's
    /// session can become anonymous when the application's fields change.
    pub(crate) fn visitors_for(&self, data: AddedData) -> impl Iterator<Item = LogIndex> {
        let kept = data.kept;
        let actor = kept.and_then(|rev| Some(self.session_by_rev(rev)?.actor.as_ref()?.rev));
        let all = self.indexes.visitors.revs();
        all.filter(move |rev| ![kept, actor].contains(&Some(*rev)))
    }

    /// Evicts anonymous sessions until the data fits. Used only below `EVICTION_PLAN_LEVEL`.
    pub(crate) fn drop_visitors_for_data(
        &mut self,
        entry: Entry,
        data: AddedData,
    ) -> Result<(), Refusal> {
        let (added, max) = (data.bytes, self.policy().data_total_max_bytes);
        let fits = |state: &Self| state.data_bytes().saturating_add(added as u64) <= max;
        if added == 0 || fits(self) {
            return Ok(());
        }
        for _ in 0..VISITORS_DROPPED_PER_ENTRY {
            if fits(self) {
                return Ok(());
            }
            let next = self.visitors_for(data).next();
            let Some(session) = next.and_then(|rev| self.session_by_rev(rev)) else {
                break;
            };
            self.drop_visitor(entry, &session);
        }
        if fits(self) {
            Ok(())
        } else {
            Err(Refusal::Overloaded(StateLimit::DataBytes))
        }
    }

    /// Writes a session's initial data.
    pub(crate) fn add_data(&mut self, rev: LogIndex, data: Blob) {
        self.write_data(SessionData {
            rev,
            version: 1,
            ttl_ms: None,
            name: None,
            is_imported: false,
            writes: Vec::new(),
            data,
            origin: None,
        });
    }

    pub(crate) fn write_data(&mut self, data: SessionData) {
        assert!(
            self.indexes.live.contains(data.rev),
            "ended session {} gets data",
            data.rev
        );
        let old = self.tables.data.bytes_of(data.rev) as u64;
        let new = self.tables.data.put(&data, &mut self.ledger) as u64;
        self.indexes.data_bytes = self.indexes.data_bytes.strict_sub(old) + new;
    }

    pub(crate) fn remove_data(&mut self, rev: LogIndex) {
        let old = self.tables.data.bytes_of(rev) as u64;
        if old > 0 {
            self.tables.data.remove(rev, &mut self.ledger);
            self.indexes.data_bytes = self.indexes.data_bytes.strict_sub(old);
        }
    }

    /// Deletes all but the newest tombstones for a session key.
    pub(crate) fn forget_old_logins(&mut self, newest: &Session) {
        let old: Vec<LogIndex> = self
            .sessions_under(&newest.token, &newest.client_id)
            .filter(|session| session.ended.is_some())
            .skip(ENDED_PER_KEY_MAX)
            .map(|session| session.rev)
            .collect();
        old.into_iter().for_each(|rev| self.forget_session(rev));
    }
}
