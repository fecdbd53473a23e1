//! Selects anonymous sessions to evict. Eviction happens only if the write passes every limit
//! check.
//!
//! Below [`EVICTION_PLAN_LEVEL`], sessions are evicted one at a time, even for a write that is then
//! rejected. Old logs and members on older releases depend on that behavior (G9).

use crate::State;
use crate::apply::Entry;
use crate::bounds::{
    TOMBSTONE_LIFE_MIN_MS, TOMBSTONES_DROPPED_PER_START, VISITORS_DROPPED_PER_ENTRY,
    VISITORS_DROPPED_PER_VISITOR, VISITORS_DROPPED_PER_WRITE_MAX,
};
use crate::index::anonymous::EvictionRank;
use curfew_model::codec::SEQUENCE_IDS_LEVEL;
use curfew_model::command::{Refusal, Start};
use curfew_model::domain::{LogIndex, Session, StateLimit};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Starting at this format level, rejected writes never evict sessions.
pub(crate) const ROOM_PLAN_LEVEL: u32 = SEQUENCE_IDS_LEVEL;

/// The data that a write adds.
#[derive(Clone, Copy)]
pub(crate) struct AddedData {
    pub(crate) bytes: usize,
    /// The session that currently holds the data. Neither it nor its actor's session is evicted.
    pub(crate) kept: Option<LogIndex>,
}

/// The anonymous sessions to evict, and the capacity that this frees.
#[derive(Default)]
struct EvictionPlan {
    visitors: Vec<Arc<Session>>,
    revs: BTreeSet<LogIndex>,
    /// All sessions below this rank are already in the plan.
    resume_at: EvictionRank,
    session_bytes: u64,
    data_bytes: u64,
}

impl EvictionPlan {
    fn count(&self) -> u64 {
        self.visitors.len() as u64
    }

    /// A write with a full plan is accepted even if too little space is freed. Otherwise, many
    /// small sessions at the front of the eviction order could block all writes until they expire.
    fn is_full(&self) -> bool {
        self.visitors.len() >= VISITORS_DROPPED_PER_WRITE_MAX
    }

    fn add(&mut self, state: &State, rev: LogIndex) {
        let session = state.session_by_rev(rev);
        self.visitors
            .push(session.expect("the index of visitors follows the sessions"));
        self.revs.insert(rev);
        self.session_bytes += state.tables.sessions.bytes_of(rev) as u64;
        self.data_bytes += state.tables.data.bytes_of(rev) as u64;
    }

    /// Adds the next session in eviction order. Returns false if there is none.
    fn add_oldest(&mut self, state: &State) -> bool {
        let mut later = state.indexes.visitors.starting_at(self.resume_at);
        let Some(rank) = later.find(|rank| !self.revs.contains(&rank.rev)) else {
            return false;
        };
        self.resume_at = rank;
        self.add(state, rank.rev);
        true
    }
}

impl State {
    /// Frees capacity for a new session and its data, or rejects it without evicting any active
    /// session.
    pub(crate) fn make_room_for_start(
        &mut self,
        entry: Entry,
        start: &Start,
        data: AddedData,
    ) -> Result<(), Refusal> {
        let mut plan = self.plan_for_data(data)?;
        if start.user_id.is_none() {
            self.plan_for_visitor(&mut plan)?;
        }
        self.plan_for_session(entry, &mut plan)?;
        let own = (plan.visitors.iter()).filter(|it| it.client_id == start.client_id);
        let freed = own.map(|it| self.tables.sessions.bytes_of(it.rev) as u64);
        if self.application_fills_its_room(&start.client_id, freed.sum()) {
            return Err(Refusal::Overloaded(StateLimit::ApplicationBytes));
        }
        self.carry_out(entry, &plan);
        Ok(())
    }

    /// Frees capacity for more session data, or rejects the write without evicting anything.
    pub(crate) fn make_room_for_data(
        &mut self,
        entry: Entry,
        data: AddedData,
    ) -> Result<(), Refusal> {
        if !self.has_level(ROOM_PLAN_LEVEL) {
            return self.drop_visitors_for_data(entry, data);
        }
        let plan = self.plan_for_data(data)?;
        self.carry_out(entry, &plan);
        Ok(())
    }

    /// If the limit was lowered below current usage, a write only needs to free as much as it adds.
    /// Otherwise, all writes would be rejected until enough sessions expired.
    fn plan_for_data(&self, data: AddedData) -> Result<EvictionPlan, Refusal> {
        let (mut plan, added) = (EvictionPlan::default(), data.bytes as u64);
        let max = self.policy().data_total_max_bytes;
        let excess = self.data_bytes().saturating_add(added).saturating_sub(max);
        if added == 0 || excess == 0 {
            return Ok(plan);
        }
        let is_enough = |plan: &EvictionPlan| plan.data_bytes >= excess.min(added);
        for rev in self.visitors_for(data).take(VISITORS_DROPPED_PER_WRITE_MAX) {
            let has_many = plan.visitors.len() >= VISITORS_DROPPED_PER_ENTRY;
            if plan.data_bytes >= excess || has_many && is_enough(&plan) {
                break;
            }
            plan.add(self, rev);
        }
        match is_enough(&plan) || plan.is_full() {
            true => Ok(plan),
            false => Err(Refusal::Overloaded(StateLimit::DataBytes)),
        }
    }

    fn plan_for_visitor(&self, plan: &mut EvictionPlan) -> Result<(), Refusal> {
        let max = self.policy().visitors_max;
        if max == 0 {
            return Err(Refusal::Overloaded(StateLimit::Visitors));
        }
        for _ in 0..VISITORS_DROPPED_PER_VISITOR {
            if self.visitors() - plan.count() >= max {
                plan.add_oldest(self);
            }
        }
        Ok(())
    }

    /// Old tombstones are deleted immediately, because that affects no active session. If the limit
    /// was lowered below current usage, a new session may still replace an anonymous one.
    fn plan_for_session(&mut self, entry: Entry, plan: &mut EvictionPlan) -> Result<(), Refusal> {
        let has_too_many = |state: &Self, plan: &EvictionPlan| {
            state.tables.sessions.len() as u64 - plan.count() >= state.policy().sessions_max
        };
        let old_tombstone =
            |state: &Self| state.tombstone_older_than(TOMBSTONE_LIFE_MIN_MS, entry.at);
        for _ in 0..TOMBSTONES_DROPPED_PER_START {
            if has_too_many(self, plan) || self.sessions_fill_their_room(plan.session_bytes) {
                match old_tombstone(self) {
                    Some(rev) => self.forget_session(rev),
                    None => drop(plan.add_oldest(self)),
                }
            }
        }
        if has_too_many(self, plan) && plan.visitors.is_empty() {
            return Err(Refusal::Overloaded(StateLimit::Sessions));
        }
        // It can take many evictions to offset one large session.
        while self.sessions_fill_their_room(plan.session_bytes) && !plan.is_full() {
            if old_tombstone(self).is_some() || !plan.add_oldest(self) {
                return Err(Refusal::Overloaded(StateLimit::SessionBytes));
            }
        }
        Ok(())
    }

    fn carry_out(&mut self, entry: Entry, plan: &EvictionPlan) {
        for visitor in &plan.visitors {
            self.drop_visitor(entry, visitor);
        }
    }
}
