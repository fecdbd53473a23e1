//! State shared by a simulation's callers: the history, and the data needed to identify sessions
//! and JWTs.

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

/// How often each thing has happened that a simulation is meant to reach.
pub(super) type Reached = BTreeMap<&'static str, u64>;

thread_local! {
    static NOTES: RefCell<Notes> = RefCell::default();
}

#[derive(Default)]
pub(super) struct Notes {
    pub(super) history: History,
    /// The calls that have tried to start a session.
    pub(super) starts: Vec<(CallNumber, NewSession)>,
    /// The sessions that a call has begun to end or to change, oldest first.
    pub(super) targets: Vec<CallNumber>,
    /// The JWTs of each session.
    pub(super) jwts: BTreeMap<CallNumber, Vec<HeldJwt>>,
    /// The call that tried to store each value with a TTL.
    pub(super) ttl_values: BTreeMap<Vec<u8>, CallNumber>,
    /// The ids of the signing keys, by their numbers.
    pub(super) kids: Vec<String>,
    /// The nodes that have done a write since the last fault.
    pub(super) have_written: BTreeSet<Host>,
    /// The old and the new node of a replacement that has just been asked for.
    pub(super) replacement: Option<(Host, Host)>,
    pub(super) wrong_row: WrongRow,
    pub(super) applied: AppliedTimes,
    /// What has ended the simulation before its time.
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
    /// The number that the history has for a signing key.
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

/// One of the items, most often one of the last.
pub(super) fn recent<T: Copy>(items: &[T]) -> Option<T> {
    let back = magnitude(1..=items.len().max(1) as u64) as usize;
    items.len().checked_sub(back).map(|at| items[at])
}

/// The id of the session that a call tries to start.
pub(super) fn session_id(call: CallNumber) -> SessionId {
    SessionId((call as u128).to_le_bytes())
}

pub(super) fn session_number(id: SessionId) -> CallNumber {
    u128::from_le_bytes(id.0) as CallNumber
}
