//! The parameters that a seed determines before the cluster starts: size, latencies, limits, and
//! faults.

use super::faults::Fault;
use super::faults::scenarios::Scenario;
use super::policy::PolicyRanges;
use curfew_model::domain::Policy;
use simulated_machine::chance::{below, magnitude, one_in, pick, within};
use std::ops::RangeInclusive;

/// Half of the longest supported round-trip time.
const MAX_ONE_WAY_MS: u64 = 174;
/// The default of `raft.heartbeat_ms`.
pub(super) const HEARTBEAT_MS: u64 = 50;

#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) founders: u8,
    /// Each link's one-way latency is drawn from this range.
    pub(super) one_way_ms: RangeInclusive<u64>,
    pub(super) loses_one_in: u64,
    /// Sync latency of a healthy disk.
    pub(super) sync_ms: u64,
    /// The fault types enabled for this run.
    pub(super) faults: Vec<Fault>,
    /// A scripted fault that replaces the random ones.
    pub(super) scenario: Option<Scenario>,
    pub(super) fault_every_ms: u64,
    pub(super) fault_max_ms: u64,
    pub(super) duration_ms: u64,
    pub(super) write_every_ms: u64,
    pub(super) users: u64,
    /// Whether clients rotate refresh tokens. They write often, and some bugs need an idle log.
    pub(super) has_refreshes: bool,
    pub(super) initial_policy: Policy,
    pub(super) policies: PolicyRanges,
    /// Whether pages and batches have random sizes instead of their production sizes.
    pub(super) has_small_pages: bool,
    pub(super) snapshot_min_entries: u64,
    pub(super) log_keep_entries: u64,
    pub(super) feed_ring_len: usize,
}

impl Plan {
    pub(super) fn draw() -> Self {
        let is_calm = one_in(12);
        let scenario = pick(Scenario::ALL)
            .copied()
            .filter(|_| !is_calm && one_in(6));
        let farthest_ms = match below(4) {
            0 => within(100..=MAX_ONE_WAY_MS),
            1 if is_calm => MAX_ONE_WAY_MS,
            _ if is_calm => within(1..=MAX_ONE_WAY_MS),
            1 => magnitude(2..=100),
            _ => 1,
        };
        let share = magnitude(2..=16);
        let mut faults: Vec<_> = (Fault::ALL.iter().copied().filter(|_| one_in(share))).collect();
        faults.extend(pick(Fault::ALL));
        // Favor the faults that stress consensus the most.
        let hard = [
            Fault::Partition,
            Fault::Members,
            Fault::PowerCut,
            Fault::GivenUp,
        ];
        faults.extend(pick(&hard).filter(|_| !one_in(4)));
        faults.retain(|_| !is_calm && scenario.is_none());
        // A distant node stays fresh only if its lease outlasts several round trips.
        let least_staleness_ms = 1_100 + 8 * farthest_ms;
        let policies = PolicyRanges::generate(least_staleness_ms);
        Self {
            founders: *pick(&[3, 3, 3, 4, 5, 5]).expect("there are sizes"),
            one_way_ms: match is_calm || one_in(3) {
                true => farthest_ms,
                false => below(2),
            }..=farthest_ms,
            loses_one_in: if !faults.is_empty() && one_in(4) {
                magnitude(50..=2_000)
            } else {
                0
            },
            sync_ms: match is_calm || one_in(2) {
                true => 1,
                false => magnitude(2..=40),
            },
            faults,
            scenario,
            fault_every_ms: magnitude(200..=3_000),
            fault_max_ms: *pick(&[2_000, 8_000, 8_000, 60_000]).expect("there are times"),
            duration_ms: if scenario.is_some() {
                3_000
            } else if one_in(8) {
                90_000
            } else {
                within(10_000..=30_000)
            },
            write_every_ms: magnitude(10..=if is_calm { 1_000 } else { 200 }),
            users: magnitude(2..=12),
            initial_policy: policies.any_policy(),
            policies,
            has_small_pages: !is_calm && !one_in(3),
            snapshot_min_entries: magnitude(20..=2_000),
            log_keep_entries: magnitude(1..=200) - 1,
            feed_ring_len: magnitude(2..=256) as usize,
            has_refreshes: one_in(2),
        }
    }

    /// Whether the plan includes the fault, scenario, or workload with this name.
    pub(super) fn has_feature(&self, name: &str) -> bool {
        match name {
            "Refreshes" => self.has_refreshes,
            "SmallPages" => self.has_small_pages,
            "ShortLifetimes" => self.policies.has_short_lifetimes,
            "ThreeNodes" => self.founders == 3,
            "FiveNodes" => self.founders == 5,
            "Busy" => self.write_every_ms <= 30,
            "ShortLog" => self.snapshot_min_entries + self.log_keep_entries <= 100,
            "Lan" => *self.one_way_ms.end() <= 1,
            "Wan" => *self.one_way_ms.end() >= 20,
            _ => {
                self.faults.iter().any(|fault| format!("{fault:?}") == name)
                    || self
                        .scenario
                        .is_some_and(|scenario| format!("{scenario:?}") == name)
            }
        }
    }
}
