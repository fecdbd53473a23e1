//! Selects anonymous sessions to evict. Eviction happens only if the write passes every limit
//! check.
//!
//! Without [`State::plans_evictions`], sessions are evicted one at a time, even for a write that is
//! then rejected. Old logs depend on that behavior (G9).

use crate::apply::Entry;
use crate::capacity::memory::SESSION_OVERHEAD_BYTES;
use crate::capacity::usage::data_memory;
use crate::limits::{
    ANONYMOUS_EVICTIONS_MAX, ANONYMOUS_EVICTIONS_PER_ENTRY, ANONYMOUS_EVICTIONS_PER_START,
    TOMBSTONE_EVICTIONS_MAX, TOMBSTONE_EVICTIONS_PER_START, TOMBSTONE_RETENTION_MIN_MS,
};
use crate::{Resource, State};
use curfew_model::command::{Rejection, Start};
use curfew_model::domain::{LogIndex, Session, StateLimit};
use curfew_model::paging::page_size;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The memory to free for a new session and its idempotency record, excluding its attributes,
/// claims, and data.
const NEW_SESSION_BYTES: usize = 1_024;

/// The data that a write adds.
#[derive(Clone, Copy)]
pub(crate) struct AddedData {
    pub(crate) bytes: usize,
    /// The session that currently holds the data, which must not be evicted. If it is an
    /// impersonation session, the impersonator's own session is protected too.
    pub(crate) owner: Option<LogIndex>,
}

/// The anonymous sessions to evict, and the capacity that this frees.
#[derive(Default)]
struct EvictionPlan {
    sessions: Vec<Arc<Session>>,
    revs: BTreeSet<LogIndex>,
    session_bytes: u64,
    data_bytes: u64,
    memory_bytes: u64,
}

impl EvictionPlan {
    fn count(&self) -> u64 {
        self.sessions.len() as u64
    }

    /// Whether the plan evicts the maximum number of sessions for one write. Such a write is
    /// accepted even if it frees too little space. Otherwise, a state filled with small sessions
    /// could block all writes.
    fn is_full(&self) -> bool {
        self.sessions.len() >= page_size(ANONYMOUS_EVICTIONS_MAX)
    }

    fn add(&mut self, state: &State, rev: LogIndex) {
        let session = state.session_by_rev(rev);
        self.sessions
            .push(session.expect("every indexed session has a row"));
        self.revs.insert(rev);
        let session_bytes = state.tables.sessions.row_size(rev) as u64;
        let data_bytes = state.tables.data.row_size(rev);
        self.session_bytes += session_bytes;
        self.data_bytes += data_bytes as u64;
        self.memory_bytes += session_bytes + SESSION_OVERHEAD_BYTES + data_memory(data_bytes);
    }

    /// Returns the data or the memory that the plan frees.
    fn freed(&self, resource: Resource) -> u64 {
        match resource {
            Resource::Memory => self.memory_bytes,
            _ => self.data_bytes,
        }
    }

    /// Adds the next session in eviction order. Returns false if there is none.
    fn add_oldest(&mut self, state: &State) -> bool {
        let next = state
            .eviction_order(Resource::Sessions)
            .find(|rev| !self.revs.contains(rev));
        next.inspect(|rev| self.add(state, *rev)).is_some()
    }
}

impl State {
    /// Frees capacity for a new session and its data, or rejects it without evicting any active
    /// session.
    pub(crate) fn ensure_session_capacity(
        &mut self,
        entry: Entry,
        start: &Start,
        data: AddedData,
    ) -> Result<(), Rejection> {
        for (resource, added) in [
            (Resource::DataBytes, data.bytes as u64),
            (Resource::Sessions, 1),
            (Resource::SessionBytes, 1),
        ] {
            self.ensure_share(entry, &start.client_id, resource, added)?;
        }
        let mut plan = EvictionPlan::default();
        self.plan_for_byte_limit(Resource::DataBytes, data, &mut plan)?;
        if start.user_id.is_none() {
            self.plan_for_anonymous_limit(&mut plan)?;
        }
        self.plan_for_session_limit(entry, &mut plan)?;
        let bytes = NEW_SESSION_BYTES + start.attributes.len() + start.claims.len() + data.bytes;
        self.plan_for_memory_limit(
            entry,
            &start.client_id,
            AddedData { bytes, ..data },
            &mut plan,
        )?;
        let same_application =
            (plan.sessions.iter()).filter(|session| session.client_id == start.client_id);
        let freed =
            same_application.map(|session| self.tables.sessions.row_size(session.rev) as u64);
        if self.is_at_application_byte_limit(&start.client_id, freed.sum()) {
            return Err(Rejection::Overloaded(StateLimit::ApplicationBytes));
        }
        self.execute_eviction_plan(entry, &plan);
        Ok(())
    }

    /// Frees capacity for more session data, or rejects the write without evicting anything.
    pub(crate) fn ensure_data_capacity(
        &mut self,
        entry: Entry,
        application: &str,
        data: AddedData,
    ) -> Result<(), Rejection> {
        if !self.plans_evictions() {
            return self.ensure_data_capacity_legacy(entry, data);
        }
        self.ensure_share(entry, application, Resource::DataBytes, data.bytes as u64)?;
        let mut plan = EvictionPlan::default();
        self.plan_for_byte_limit(Resource::DataBytes, data, &mut plan)?;
        self.plan_for_memory_limit(entry, application, data, &mut plan)?;
        self.execute_eviction_plan(entry, &plan);
        Ok(())
    }

    /// Frees memory for a write that adds neither a session nor session data, or rejects the write
    /// without evicting anything.
    pub(crate) fn ensure_memory(
        &mut self,
        entry: Entry,
        application: &str,
        added: AddedData,
    ) -> Result<(), Rejection> {
        let mut plan = EvictionPlan::default();
        self.plan_for_memory_limit(entry, application, added, &mut plan)?;
        self.execute_eviction_plan(entry, &plan);
        Ok(())
    }

    /// Lists the anonymous sessions in the order in which they are evicted to free `resource`.
    pub(crate) fn eviction_order(
        &self,
        resource: Resource,
    ) -> Box<dyn Iterator<Item = LogIndex> + '_> {
        if self.has_eviction_classes() {
            Box::new(self.indexes.usage.eviction_order(resource))
        } else if self.shares_capacity() {
            Box::new(self.indexes.usage.eviction_order_legacy(resource))
        } else {
            Box::new(self.indexes.anonymous.revs())
        }
    }

    /// Deletes old tombstones, and then adds anonymous sessions to `plan`, until `added` fits.
    fn plan_for_memory_limit(
        &mut self,
        entry: Entry,
        application: &str,
        added: AddedData,
        plan: &mut EvictionPlan,
    ) -> Result<(), Rejection> {
        let bytes = added.bytes as u64;
        self.ensure_share(entry, application, Resource::Memory, bytes)?;
        let max = self
            .limit(Resource::Memory)
            .saturating_add(plan.memory_bytes);
        for _ in 0..TOMBSTONE_EVICTIONS_MAX {
            if bytes == 0 || self.memory_bytes() + bytes <= max {
                return Ok(());
            }
            match self.tombstone_older_than(TOMBSTONE_RETENTION_MIN_MS, entry.at) {
                Some(rev) => self.remove_tombstone(rev),
                None => break,
            }
        }
        self.plan_for_byte_limit(Resource::Memory, added, plan)
    }

    /// Adds anonymous sessions to `plan` so that `data` fits within the limit on data or memory. A
    /// write never has to free more than it adds, so lowering the limit doesn't block all writes.
    fn plan_for_byte_limit(
        &self,
        resource: Resource,
        data: AddedData,
        plan: &mut EvictionPlan,
    ) -> Result<(), Rejection> {
        let added = data.bytes as u64;
        let used = self.total_use(resource).all();
        let excess = used
            .saturating_add(added)
            .saturating_sub(self.limit(resource));
        if added == 0 || excess == 0 {
            return Ok(());
        }
        let is_enough = |plan: &EvictionPlan| plan.freed(resource) >= excess.min(added);
        for rev in self.eviction_candidates(resource, data) {
            let at_soft_limit = plan.sessions.len() >= page_size(ANONYMOUS_EVICTIONS_PER_ENTRY);
            if plan.freed(resource) >= excess || at_soft_limit && is_enough(plan) || plan.is_full()
            {
                break;
            }
            if !plan.revs.contains(&rev) {
                plan.add(self, rev);
            }
        }
        if is_enough(plan) || plan.is_full() {
            Ok(())
        } else {
            Err(Rejection::Overloaded(resource.into()))
        }
    }

    fn plan_for_anonymous_limit(&self, plan: &mut EvictionPlan) -> Result<(), Rejection> {
        let max = self.policy().visitors_max;
        if max == 0 {
            return Err(Rejection::Overloaded(StateLimit::AnonymousSessions));
        }
        for _ in 0..ANONYMOUS_EVICTIONS_PER_START {
            if self.anonymous_session_count() - plan.count() >= max {
                plan.add_oldest(self);
            }
        }
        Ok(())
    }

    /// Frees capacity for one session by deleting old tombstones and adding anonymous sessions to
    /// `plan`. A new session can replace an anonymous one even if usage exceeds a recently lowered
    /// limit.
    fn plan_for_session_limit(
        &mut self,
        entry: Entry,
        plan: &mut EvictionPlan,
    ) -> Result<(), Rejection> {
        let at_count_limit = |state: &Self, plan: &EvictionPlan| {
            state.tables.sessions.len() as u64 - plan.count() >= state.policy().sessions_max
        };
        let old_tombstone =
            |state: &Self| state.tombstone_older_than(TOMBSTONE_RETENTION_MIN_MS, entry.at);
        for _ in 0..TOMBSTONE_EVICTIONS_PER_START {
            if at_count_limit(self, plan) || self.is_at_session_byte_limit(plan.session_bytes) {
                match old_tombstone(self) {
                    Some(rev) => self.remove_tombstone(rev),
                    None => drop(plan.add_oldest(self)),
                }
            }
        }
        if at_count_limit(self, plan) && plan.sessions.is_empty() {
            return Err(Rejection::Overloaded(StateLimit::Sessions));
        }
        // It can take many evictions to offset one large session.
        while self.is_at_session_byte_limit(plan.session_bytes) && !plan.is_full() {
            if old_tombstone(self).is_some() || !plan.add_oldest(self) {
                return Err(Rejection::Overloaded(StateLimit::SessionBytes));
            }
        }
        Ok(())
    }

    fn execute_eviction_plan(&mut self, entry: Entry, plan: &EvictionPlan) {
        for session in &plan.sessions {
            self.evict_anonymous_session(entry, session);
        }
    }
}
