//! The parameters that a seed determines before the cluster starts: size, latencies, limits, and
//! faults.

use super::faults::Fault;
use curfew_model::domain::{LimitMode, Policy, SessionLimit};
use simulated_machine::chance::{below, magnitude, one_in, pick, within};
use std::ops::RangeInclusive;

/// Half of the longest round trip that a cluster must bear, milliseconds.
const MAX_ONE_WAY_MS: u64 = 174;
/// The default of `raft.heartbeat_ms`.
pub(super) const HEARTBEAT_MS: u64 = 50;

#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) founders: u8,
    /// Each pair of hosts gets a distance from this range.
    pub(super) one_way_ms: RangeInclusive<u64>,
    pub(super) loses_one_in: u64,
    /// How long a healthy disk needs for a sync.
    pub(super) sync_ms: u64,
    /// The kinds of faults that this seed has.
    pub(super) faults: Vec<Fault>,
    pub(super) fault_every_ms: u64,
    pub(super) fault_max_ms: u64,
    pub(super) duration_ms: u64,
    pub(super) write_every_ms: u64,
    pub(super) users: u64,
    /// Whether clients rotate refresh tokens. They write often, and some bugs need an idle log.
    pub(super) has_refreshes: bool,
    pub(super) policy: Policy,
    /// The operator changes `max_staleness` within this range.
    pub(super) max_staleness_ms: RangeInclusive<u64>,
    pub(super) snapshot_min_entries: u64,
    pub(super) log_keep_entries: u64,
    pub(super) feed_ring_len: usize,
}

impl Plan {
    pub(super) fn draw() -> Self {
        let is_calm = one_in(12);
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
        // Most rules of consensus exist for these.
        let hard = [
            Fault::Partition,
            Fault::Members,
            Fault::PowerCut,
            Fault::GivenUp,
        ];
        faults.extend(pick(&hard).filter(|_| !one_in(4)));
        faults.retain(|_| !is_calm);
        // A far node is fresh only if a lease outlasts a few round trips.
        let least_staleness_ms = 1_100 + 8 * farthest_ms;
        let max_staleness_ms = least_staleness_ms..=least_staleness_ms + below(2) * 1_000;
        Self {
            founders: *pick(&[3, 3, 3, 4, 5, 5]).expect("there are sizes"),
            one_way_ms: match is_calm || one_in(3) {
                true => farthest_ms,
                false => below(2),
            }..=farthest_ms,
            loses_one_in: if !is_calm && one_in(4) {
                magnitude(50..=2_000)
            } else {
                0
            },
            sync_ms: match is_calm || one_in(2) {
                true => 1,
                false => magnitude(2..=40),
            },
            faults,
            fault_every_ms: magnitude(200..=3_000),
            fault_max_ms: *pick(&[2_000, 8_000, 8_000, 60_000]).expect("there are times"),
            duration_ms: if one_in(8) {
                90_000
            } else {
                within(10_000..=30_000)
            },
            write_every_ms: magnitude(10..=if is_calm { 1_000 } else { 200 }),
            users: magnitude(2..=12),
            policy: policy(*max_staleness_ms.end()),
            max_staleness_ms,
            snapshot_min_entries: magnitude(20..=2_000),
            log_keep_entries: magnitude(1..=200) - 1,
            feed_ring_len: magnitude(2..=256) as usize,
            has_refreshes: one_in(2),
        }
    }
}

/// Some limits are below those that an operator may set, so that a short simulation reaches them.
fn policy(max_staleness_ms: u64) -> Policy {
    let mode = match one_in(2) {
        true => LimitMode::Refuse(()),
        false => LimitMode::EvictOldest(()),
    };
    let max = within(1..=4);
    Policy {
        max_staleness_ms,
        sessions_per_user: one_in(2).then_some(SessionLimit { max, mode }),
        sessions_max: if one_in(6) { within(30..=300) } else { 100_000 },
        visitors_max: magnitude(1..=16),
        jwt_ttl_seconds: magnitude(10..=300),
        tombstone_retention_ms: 60_000,
        key_lead_ms: 10_000,
        ..Policy::default()
    }
}
