//! Invariants that need a view of all hosts. They stop the simulation at the faulty step, even if
//! no caller queries a session that would reveal the fault.

pub(super) mod durability;

use super::machine::WALL_MS_AT_START;
use super::node::Node;
use super::notes::{self, HeldJwt};
use curfew_consensus::raft::BarrierError;
use curfew_model::domain::Session;
use history_checker::{CLOCK_ERROR_MS, Violation};
use simulated_machine::network::{self, Host, now_ms};

/// Tracks when each log index was first applied on any node.
#[derive(Default)]
pub(super) struct AppliedTimes {
    /// `(time_ms, index)` pairs in ascending order.
    firsts: Vec<(u64, u64)>,
}

impl AppliedTimes {
    pub(super) fn note(&mut self, index: u64) {
        if index > self.before(u64::MAX) {
            self.firsts.push((now_ms(), index));
        }
    }

    /// Returns the highest index applied on any node before `ms`.
    pub(super) fn before(&self, ms: u64) -> u64 {
        let count = self.firsts.partition_point(|(at_ms, _)| *at_ms < ms);
        self.firsts[..count].last().map_or(0, |(_, index)| *index)
    }
}

/// Checks that a fresh node has every entry that was applied anywhere before its lease began.
pub(super) fn check_lease(node: &Node) {
    let freshness = node.cluster.freshness();
    if freshness.fresh {
        let bound_ms = node.cluster.view().read().policy().max_staleness_ms;
        let rule = "G3: a lease outlasts the node's current max_staleness";
        require(freshness.staleness_ms <= bound_ms, rule, node, || {
            format!(
                "its lease is {} ms old, and the limit is {bound_ms} ms",
                freshness.staleness_ms
            )
        });
        let as_of_ms = now_ms().saturating_sub(freshness.staleness_ms + 1);
        let needed = notes::with(|notes| notes.applied.before(as_of_ms));
        let applied = node.cluster.applied();
        let rule = "G3: a node is fresh as of a moment whose entries it lacks";
        require(applied >= needed, rule, node, || {
            format!("it has entry {applied}; entry {needed} was applied before {as_of_ms} ms")
        });
    }
}

/// Waits for a read barrier, and checks that it covers all previously applied entries and took at
/// least one round trip.
pub(super) async fn checked_barrier(node: &Node) -> Result<(), BarrierError> {
    let (began_ms, least_ms) = (now_ms(), least_round_trip_ms(node));
    let needed = notes::with(|notes| notes.applied.before(u64::MAX));
    let index = node.cluster.barrier().await?;
    let rule = "G2: a barrier misses an entry that was applied before it began";
    require(index >= needed, rule, node, || {
        format!("it began at {began_ms} ms after entry {needed}, and has index {index}")
    });
    let least_ms = least_ms.min(least_round_trip_ms(node));
    let rule = "G2: a barrier has ended before another node could respond";
    require(now_ms() - began_ms >= least_ms, rule, node, || {
        format!("it began at {began_ms} ms, and a round trip takes {least_ms} ms")
    });
    Ok(())
}

/// Checks that a new session is not backdated, even after a full outage.
pub(super) fn check_start(node: &Node, began_ms: u64, session: &Session) {
    let behind_ms = (WALL_MS_AT_START + began_ms).saturating_sub(session.started_at.0);
    let error_ms = CLOCK_ERROR_MS + notes::with(|notes| notes.history.frozen_ms);
    let rule = "G5: a session has started in the past";
    require(behind_ms <= error_ms, rule, node, || {
        format!(
            "entry {} is {behind_ms} ms older than its call",
            session.rev
        )
    });
}

/// The revocation at `index` must be retained until a JWT that it covers has expired, even if the
/// policy has changed since that JWT was issued.
pub(super) fn check_retention(node: &Node, index: u64, jwt: &HeldJwt) {
    let kid = notes::with(|notes| notes.kids[jwt.facts.key].clone());
    let state = node.cluster.view().read();
    // An earlier key may have been withdrawn, which invalidates its JWTs.
    let is_current = state
        .keyring()
        .signing()
        .is_some_and(|key| *key.kid == *kid);
    let entry = state.revocations_after(index - 1, index, 1).pop();
    drop(state);
    if let Some(entry) = entry.filter(|_| is_current) {
        let error_ms = CLOCK_ERROR_MS + notes::with(|notes| notes.history.frozen_ms);
        let early_ms = jwt.expires_at_ms.saturating_sub(entry.until.0);
        let rule = "G3: a revocation expires before a JWT that it covers";
        require(early_ms <= error_ms, rule, node, || {
            format!("entry {index} expires {early_ms} ms too early")
        });
    }
}

/// Returns the round-trip time to the nearest peer, or 0 if there is only one voter.
fn least_round_trip_ms(node: &Node) -> u64 {
    let members = node.cluster.member_addresses().into_keys();
    let others = members.map(|id| id as Host).filter(|id| *id != node.id);
    let trips = others.map(|id| network::with(|network| network.reach(node.id, id).0));
    let is_single = node.cluster.voters().0 <= 1;
    trips.min().filter(|_| !is_single).unwrap_or(0)
}

/// Stops the simulation unless the condition holds.
pub(super) fn require(
    holds: bool,
    rule: &'static str,
    node: &Node,
    facts: impl FnOnce() -> String,
) {
    if !holds {
        let found = format!("at {} ms on node {}: {}", now_ms(), node.id, facts());
        let evidence = vec![found, node.describe()];
        notes::with(|notes| {
            notes.violation.get_or_insert(Violation { rule, evidence });
        });
    }
}
