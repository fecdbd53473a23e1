//! Records a run's history, along with the sessions and JWTs that the simulated clients share.

use super::faults::wrong_row::WrongRow;
use super::invariants::AppliedTimes;
use super::plan::Plan;
use crate::history::{CallNumber, History, JwtFacts, NewSession, Place, Request, Response};
use curfew_model::domain::SessionId;
use history_checker::Violation;
use history_checker::probes::Probes;
use simulated_machine::chance::magnitude;
use simulated_machine::network::{Host, now_ms};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Counts of notable events, which show what a run exercised.
pub(super) type Reached = BTreeMap<&'static str, u64>;

thread_local! {
    static NOTES: RefCell<Notes> = RefCell::default();
}

#[derive(Default)]
pub(super) struct Notes {
    pub(super) history: History,
    /// Every attempt to start a session.
    pub(super) starts: Vec<(CallNumber, NewSession)>,
    /// Sessions targeted by a revocation or update, oldest first.
    pub(super) targets: Vec<CallNumber>,
    pub(super) jwts: BTreeMap<CallNumber, Vec<HeldJwt>>,
    /// The call that tried to store each value with a TTL.
    pub(super) ttl_values: BTreeMap<Vec<u8>, CallNumber>,
    /// Signing key IDs, indexed by key number.
    pub(super) kids: Vec<String>,
    /// Nodes that have completed a write since the last fault.
    pub(super) have_written: BTreeSet<Host>,
    /// The old and new node of a pending member replacement.
    pub(super) replacement: Option<(Host, Host)>,
    pub(super) wrong_row: WrongRow,
    pub(super) applied: AppliedTimes,
    /// The violation that aborts the run, if any.
    pub(super) violation: Option<Violation>,
    reached: Reached,
}

#[derive(Clone)]
pub(super) struct HeldJwt {
    pub(super) text: Arc<str>,
    pub(super) facts: JwtFacts,
    pub(super) expires_at_ms: u64,
}

impl Notes {
    /// Returns a signing key's number in the history, assigning one if needed.
    pub(super) fn key_number(&mut self, kid: &str) -> usize {
        self.kids
            .iter()
            .position(|it| it == kid)
            .unwrap_or_else(|| {
                self.kids.push(kid.to_owned());
                self.kids.len() - 1
            })
    }
}

pub(super) fn with<T>(work: impl FnOnce(&mut Notes) -> T) -> T {
    NOTES.with_borrow_mut(work)
}

pub(super) fn probe<T>(record: impl FnOnce(&mut Probes) -> T) -> T {
    with(|notes| record(&mut notes.history.probes))
}

pub(super) fn begin(plan: &Plan) {
    with(|notes| {
        notes.history.evicts = plan.policies.may_evict;
        notes.history.max_staleness_us = plan.policies.max_staleness_ms.end() * 1_000;
    });
}

pub(super) fn take() -> (History, Reached) {
    let notes = NOTES.take();
    (notes.history, notes.reached)
}

pub(super) fn reach(what: &'static str) {
    with(|notes| *notes.reached.entry(what).or_default() += 1);
}

pub(super) fn begin_call(place: Place, request: Request) -> CallNumber {
    with(|notes| notes.history.begin(now_ms(), place, request))
}

pub(super) fn end_call(call: CallNumber, response: Response) {
    let call = with(|notes| {
        notes.history.end(now_ms(), call, response);
        notes.history.calls[call]
    });
    tracing::debug!("{call}");
}

/// Picks a random item, favoring the most recent ones.
pub(super) fn recent<T: Copy>(items: &[T]) -> Option<T> {
    let back = magnitude(1..=items.len().max(1) as u64) as usize;
    items.len().checked_sub(back).map(|at| items[at])
}

/// Derives a session's ID from the number of the call that starts it.
pub(super) fn session_id(call: CallNumber) -> SessionId {
    SessionId((call as u128).to_le_bytes())
}

pub(super) fn session_number(id: SessionId) -> CallNumber {
    u128::from_le_bytes(id.0) as CallNumber
}
