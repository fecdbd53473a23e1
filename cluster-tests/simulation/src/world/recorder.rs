//! Records a run's history, along with the sessions and JWTs that the simulated clients share.

use super::faults::corruption::Corruption;
use super::invariants::AppliedTimes;
use super::plan::Plan;
use crate::history::{CallNumber, Endpoint, History, JwtInfo, NewSession, Request, Response};
use curfew_model::domain::{HistoryPoint, SessionId};
use history_checker::Violation;
use history_checker::probes::Probes;
use simulated_machine::network::{Host, now_ms};
use simulated_machine::rng::log_uniform;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Counts of notable events, which show what a run exercised.
pub(super) type Coverage = BTreeMap<&'static str, u64>;

thread_local! {
    static RECORDER: RefCell<Recorder> = RefCell::default();
}

#[derive(Default)]
pub(super) struct Recorder {
    pub(super) history: History,
    /// Every attempt to start a session.
    pub(super) starts: Vec<(CallNumber, NewSession)>,
    /// Sessions targeted by a revocation or update, oldest first.
    pub(super) targets: Vec<CallNumber>,
    pub(super) jwts: BTreeMap<CallNumber, Vec<IssuedJwt>>,
    /// The call that tried to store each value with a TTL.
    pub(super) ttl_values: BTreeMap<Vec<u8>, CallNumber>,
    /// Signing key IDs, indexed by key number.
    pub(super) kids: Vec<String>,
    /// Nodes that have completed a write since the last fault.
    pub(super) recovered_nodes: BTreeSet<Host>,
    /// The old and new node of a pending member replacement.
    pub(super) replacement: Option<(Host, Host)>,
    pub(super) corruption: Corruption,
    pub(super) applied: AppliedTimes,
    /// Every state that any node has had.
    pub(super) history_points: BTreeSet<HistoryPoint>,
    /// The violation that aborts the run, if any.
    pub(super) violation: Option<Violation>,
    coverage: Coverage,
}

#[derive(Clone)]
pub(super) struct IssuedJwt {
    pub(super) token: Arc<str>,
    pub(super) info: JwtInfo,
    pub(super) expires_at_ms: u64,
}

impl Recorder {
    /// Returns a signing key's number in the history, assigning one if needed.
    pub(super) fn key_number(&mut self, kid: &str) -> usize {
        self.kids
            .iter()
            .position(|known| known == kid)
            .unwrap_or_else(|| {
                self.kids.push(kid.to_owned());
                self.kids.len() - 1
            })
    }
}

pub(super) fn with<T>(f: impl FnOnce(&mut Recorder) -> T) -> T {
    RECORDER.with_borrow_mut(f)
}

pub(super) fn with_probes<T>(f: impl FnOnce(&mut Probes) -> T) -> T {
    with(|recorder| f(&mut recorder.history.probes))
}

pub(super) fn init(plan: &Plan) {
    with(|recorder| {
        recorder.history.allows_eviction = plan.policies.may_evict;
        recorder.history.max_staleness_us = plan.policies.max_staleness_ms.end() * 1_000;
    });
}

pub(super) fn take() -> (History, Coverage) {
    let recorder = RECORDER.take();
    (recorder.history, recorder.coverage)
}

pub(super) fn take_violation() -> Result<(), Violation> {
    with(|recorder| recorder.violation.take()).map_or(Ok(()), Err)
}

pub(super) fn count_event(event: &'static str) {
    with(|recorder| *recorder.coverage.entry(event).or_default() += 1);
}

pub(super) fn begin_call(endpoint: Endpoint, request: Request) -> CallNumber {
    with(|recorder| recorder.history.begin(now_ms(), endpoint, request))
}

pub(super) fn end_call(call: CallNumber, response: Response) {
    let call = with(|recorder| {
        recorder.history.end(now_ms(), call, response);
        recorder.history.calls[call]
    });
    tracing::debug!("{call}");
}

/// Picks a random item, favoring the most recent ones.
pub(super) fn pick_recent<T: Copy>(items: &[T]) -> Option<T> {
    let offset = log_uniform(1..=items.len().max(1) as u64) as usize;
    items.len().checked_sub(offset).map(|index| items[index])
}

/// Derives a session's ID from the number of the call that starts it.
pub(super) fn session_id(call: CallNumber) -> SessionId {
    SessionId((call as u128).to_le_bytes())
}

pub(super) fn session_number(id: SessionId) -> CallNumber {
    u128::from_le_bytes(id.0) as CallNumber
}
