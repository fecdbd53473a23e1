//! The parameters that a seed determines before the cluster starts: size, latencies, limits, and
//! faults.

use super::faults::Fault;
use super::faults::scenarios::Scenario;
use super::policy::PolicyRanges;
use curfew_model::domain::Policy;
use simulated_machine::rng::{below, log_uniform, one_in, pick, uniform};
use std::ops::RangeInclusive;

/// Half of the longest supported round-trip time.
const ONE_WAY_MAX_MS: u64 = 174;
/// The default of `raft.heartbeat_ms`.
pub(super) const HEARTBEAT_MS: u64 = 50;

#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) initial_nodes: u8,
    /// Each link's one-way latency is drawn from this range.
    pub(super) one_way_ms: RangeInclusive<u64>,
    pub(super) packet_loss_one_in: u64,
    /// Sync latency of a healthy disk.
    pub(super) sync_ms: u64,
    /// The fault types enabled for this run.
    pub(super) faults: Vec<Fault>,
    /// A scripted fault that replaces the random ones.
    pub(super) scenario: Option<Scenario>,
    pub(super) fault_interval_ms: u64,
    pub(super) fault_max_ms: u64,
    pub(super) duration_ms: u64,
    pub(super) write_interval_ms: u64,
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
    pub(super) fn generate() -> Self {
        let is_fault_free = one_in(12);
        let scenario = pick(Scenario::ALL)
            .copied()
            .filter(|_| !is_fault_free && one_in(6));
        let latency_max_ms = match below(4) {
            0 => uniform(100..=ONE_WAY_MAX_MS),
            1 if is_fault_free => ONE_WAY_MAX_MS,
            _ if is_fault_free => uniform(1..=ONE_WAY_MAX_MS),
            1 => log_uniform(2..=100),
            _ => 1,
        };
        let rarity = log_uniform(2..=16);
        let mut faults: Vec<_> = (Fault::ALL.iter().copied().filter(|_| one_in(rarity))).collect();
        faults.extend(pick(Fault::ALL));
        // Favor the faults that stress consensus the most.
        let severe_faults = [
            Fault::Partition,
            Fault::MembershipChange,
            Fault::PowerCut,
            Fault::AbandonedConnections,
        ];
        faults.extend(pick(&severe_faults).filter(|_| !one_in(4)));
        faults.retain(|_| !is_fault_free && scenario.is_none());
        // A distant node stays fresh only if its lease outlasts several round trips.
        let staleness_min_ms = 1_100 + 8 * latency_max_ms;
        let policies = PolicyRanges::generate(staleness_min_ms);
        Self {
            initial_nodes: *pick(&[3, 3, 3, 4, 5, 5]).expect("the list is not empty"),
            one_way_ms: if is_fault_free || one_in(3) {
                latency_max_ms
            } else {
                below(2)
            }..=latency_max_ms,
            packet_loss_one_in: if !faults.is_empty() && one_in(4) {
                log_uniform(50..=2_000)
            } else {
                0
            },
            sync_ms: if is_fault_free || one_in(2) {
                1
            } else {
                log_uniform(2..=40)
            },
            faults,
            scenario,
            fault_interval_ms: log_uniform(200..=3_000),
            fault_max_ms: *pick(&[2_000, 8_000, 8_000, 60_000]).expect("the list is not empty"),
            duration_ms: if scenario.is_some() {
                3_000
            } else if one_in(8) {
                90_000
            } else {
                uniform(10_000..=30_000)
            },
            write_interval_ms: log_uniform(10..=if is_fault_free { 1_000 } else { 200 }),
            users: log_uniform(2..=12),
            initial_policy: policies.random_policy(),
            policies,
            has_small_pages: !is_fault_free && !one_in(3),
            snapshot_min_entries: log_uniform(20..=2_000),
            log_keep_entries: log_uniform(1..=200) - 1,
            feed_ring_len: log_uniform(2..=256) as usize,
            has_refreshes: one_in(2),
        }
    }

    /// Whether the run has a liveness phase, which needs a known set of healthy voters.
    pub(super) fn checks_liveness(&self) -> bool {
        let may_remove_voter = |fault| matches!(fault, Fault::MembershipChange | Fault::CorruptRow);
        !self.faults.is_empty() && !self.faults.iter().copied().any(may_remove_voter)
    }

    /// Whether the plan includes the fault, scenario, or workload with this name.
    pub(super) fn has_feature(&self, name: &str) -> bool {
        match name {
            "Liveness" => self.checks_liveness(),
            "Refreshes" => self.has_refreshes,
            "SmallPages" => self.has_small_pages,
            "ShortLifetimes" => self.policies.has_short_lifetimes,
            "ThreeNodes" => self.initial_nodes == 3,
            "FiveNodes" => self.initial_nodes == 5,
            "Busy" => self.write_interval_ms <= 30,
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
