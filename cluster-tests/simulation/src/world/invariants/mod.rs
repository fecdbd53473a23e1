//! Invariants that need a view of all hosts. They stop the simulation at the faulty step, even if
//! no caller queries a session that would reveal the fault.

pub(super) mod durability;

use super::machine::START_WALL_MS;
use super::node::Node;
use super::recorder::{self, IssuedJwt};
use super::writes::OTP_AT;
use curfew_consensus::raft::BarrierError;
use curfew_model::domain::{AcrTable, HistoryPoint, Session};
use curfew_state::State;
use curfew_verifier::jwt::Jws;
use history_checker::{CLOCK_ERROR_MS, Violation};
use simulated_machine::network::{self, Host, now_ms};

/// Tracks when each log index was first applied on any node.
#[derive(Default)]
pub(super) struct AppliedTimes {
    /// `(time_ms, index)` pairs in ascending order.
    entries: Vec<(u64, u64)>,
}

impl AppliedTimes {
    pub(super) fn record(&mut self, index: u64) {
        if index > self.index_before(u64::MAX) {
            self.entries.push((now_ms(), index));
        }
    }

    /// Returns the highest index applied on any node before `ms`.
    pub(super) fn index_before(&self, ms: u64) -> u64 {
        let count = self.entries.partition_point(|(at_ms, _)| *at_ms < ms);
        self.entries[..count].last().map_or(0, |(_, index)| *index)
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
        let required_index = recorder::with(|recorder| recorder.applied.index_before(as_of_ms));
        let applied = node.cluster.last_applied();
        let rule = "G3: a fresh node lacks entries that precede its lease";
        require(applied >= required_index, rule, node, || {
            format!(
                "it has entry {applied}; entry {required_index} was applied before {as_of_ms} ms"
            )
        });
    }
}

/// Waits for a read barrier, and checks that it covers all previously applied entries and took at
/// least one round trip.
pub(super) async fn checked_barrier(node: &Node) -> Result<(), BarrierError> {
    let start_ms = now_ms();
    let round_trip_ms = min_round_trip_ms(node);
    let required_index = recorder::with(|recorder| recorder.applied.index_before(u64::MAX));
    let index = node.cluster.barrier().await?;
    let rule = "G2: a barrier misses an entry that was applied before it began";
    require(index >= required_index, rule, node, || {
        format!("it began at {start_ms} ms after entry {required_index}, and has index {index}")
    });
    let round_trip_ms = round_trip_ms.min(min_round_trip_ms(node));
    let rule = "G2: a barrier completed before another node could respond";
    require(now_ms() - start_ms >= round_trip_ms, rule, node, || {
        format!("it began at {start_ms} ms, and a round trip takes {round_trip_ms} ms")
    });
    Ok(())
}

/// Checks that a new session is not backdated, even after a full outage.
pub(super) fn check_start_time(node: &Node, start_ms: u64, session: &Session) {
    let behind_ms = (START_WALL_MS + start_ms).saturating_sub(session.started_at.0);
    let tolerance_ms = CLOCK_ERROR_MS + recorder::with(|recorder| recorder.history.frozen_ms);
    let rule = "G5: a new session is backdated";
    require(behind_ms <= tolerance_ms, rule, node, || {
        format!(
            "entry {} is {behind_ms} ms older than its call",
            session.rev
        )
    });
}

/// Checks that a level which requires the old one-time password is as old as that password.
pub(super) fn check_auth_time(node: &Node, table: &AcrTable, jwt: &str) {
    let jws = Jws::parse_jwt(jwt).expect("a minted JWT is well formed");
    let claims: serde_json::Value = serde_json::from_slice(jws.payload()).expect("valid JSON");
    let mut sets = table.aal2.iter().chain(&table.aal3);
    let needs_otp = claims["acr"] != "aal1" && sets.all(|set| set.iter().any(|name| name != "pwd"));
    let rule = "Levels: a password made an old second factor recent";
    let is_old = claims["auth_time"] == OTP_AT.unix_seconds();
    require(!needs_otp || is_old, rule, node, || claims.to_string());
}

/// The revocation at `index` must be retained until a JWT that it covers has expired, even if the
/// policy has changed since that JWT was issued.
pub(super) fn check_retention(node: &Node, index: u64, jwt: &IssuedJwt) {
    let kid = recorder::with(|recorder| recorder.kids[jwt.info.key].clone());
    let state = node.cluster.view().read();
    // An earlier key may have been withdrawn, which invalidates its JWTs.
    let is_current = state
        .keyring()
        .signing()
        .is_some_and(|key| *key.kid == *kid);
    let entry = state.revocations_after(index - 1, index, 1).pop();
    drop(state);
    if let Some(entry) = entry.filter(|_| is_current) {
        let tolerance_ms = CLOCK_ERROR_MS + recorder::with(|recorder| recorder.history.frozen_ms);
        let early_ms = jwt.expires_at_ms.saturating_sub(entry.until.0);
        let rule = "G3: a revocation expires before a JWT that it covers";
        require(early_ms <= tolerance_ms, rule, node, || {
            format!("entry {index} expires {early_ms} ms too early")
        });
    }
}

/// Checks that a state's history contains the states that any node has had up to the same index,
/// newest first. Simulated disks are never rolled back, so a miss would fence a healthy cluster.
pub(super) fn check_history(id: Host, state: &State, points_max: usize) {
    let current = state.history_point();
    let end = HistoryPoint {
        index: current.index + 1,
        ..HistoryPoint::default()
    };
    recorder::with(|recorder| {
        recorder.history_points.insert(current);
        let mut points = recorder.history_points.range(..end).rev().take(points_max);
        if let Some(point) = points.find(|point| !state.history_contains(**point)) {
            let message = format!(
                "at {} ms on node {id}: {current:?} lacks {point:?}",
                now_ms()
            );
            recorder.violation.get_or_insert(Violation {
                rule: "a node's history lacks an earlier state of the cluster",
                evidence: vec![message],
            });
        }
    });
}

/// Returns the round-trip time to the nearest peer, or 0 if there is only one voter.
fn min_round_trip_ms(node: &Node) -> u64 {
    let members = node.cluster.member_addresses().into_keys();
    let peers = members.map(|id| id as Host).filter(|id| *id != node.id);
    let round_trips = peers.map(|id| network::with(|network| network.probe(node.id, id).0));
    let is_single = node.cluster.voter_counts().0 <= 1;
    round_trips.min().filter(|_| !is_single).unwrap_or(0)
}

/// Stops the simulation unless the condition holds.
pub(super) fn require(
    condition: bool,
    rule: &'static str,
    node: &Node,
    details: impl FnOnce() -> String,
) {
    if !condition {
        let message = format!("at {} ms on node {}: {}", now_ms(), node.id, details());
        let evidence = vec![message, node.describe()];
        recorder::with(|recorder| {
            recorder
                .violation
                .get_or_insert(Violation { rule, evidence });
        });
    }
}
