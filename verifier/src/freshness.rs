//! Calculates a verifier's lease: how long it may accept JWTs without receiving another message.
//! The calculation is pure. Its inputs are the verifier's clock readings and a node's reports of
//! its own clock and freshness.
//!
//! The node's boot clock and the verifier's have unrelated origins, but both run at the correct
//! rate to within [`DRIFT_PPM`]. A response that echoes a request's random nonce relates the two
//! clocks, because the node must have written it after the request was sent. Any later reading of
//! the node's clock therefore also falls after that point on the verifier's clock, no matter how
//! long the response or a heartbeat was in transit. Message arrival times are never used.

use crate::clock::Reading;
use std::sync::Arc;

/// The maximum drift of a clock relative to true time, in parts per million. The calculation makes
/// no other assumptions.
pub const DRIFT_PPM: u64 = 500;
/// Dividing a duration by this gives the maximum drift between two clocks over that duration.
pub(crate) const DRIFT_DIVISOR: u64 = 1_000_000 / (2 * DRIFT_PPM);
/// The maximum age of an anchor (a measurement of a node's clock). Its drift error grows with age.
#[doc(hidden)]
pub const ANCHOR_LIFE_US: u64 = 120_000_000;
/// The maximum number of stored anchors.
#[doc(hidden)]
pub const ANCHORS_MAX: usize = 16;

/// A request and response that relate a node's boot clock to the verifier's.
#[derive(Clone, Debug)]
struct Anchor {
    /// When the request was sent.
    sent_at: Reading,
    /// The ID of the node process that responded.
    boot: Arc<str>,
    /// The node's boot clock in the response, rounded up.
    t_ms: u64,
}

/// A node's report of its own freshness, sent in a heartbeat or `hello`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Beat {
    /// The ID of the node's process.
    pub boot: String,
    /// The boot clock of the node, in milliseconds, rounded down.
    pub t_ms: u64,
    /// How stale the node was at that time, in milliseconds, rounded up.
    pub staleness_ms: u64,
    /// The current `max_staleness`, in milliseconds.
    pub max_staleness_ms: u64,
    /// Whether the node is fresh. Only a fresh node can renew the lease.
    pub fresh: bool,
}

/// The responses from the last two minutes that relate a node's clock to the verifier's.
#[derive(Debug, Default)]
pub struct Anchors(Vec<Anchor>);

impl Anchors {
    /// Stores an anchor: a response that echoed the nonce of a request sent at `sent_at`.
    pub fn note(&mut self, sent_at: Reading, boot: &str, t_ms: u64) {
        self.0.retain(|anchor| anchor.is_recent(sent_at));
        if self.0.len() >= ANCHORS_MAX {
            self.0.remove(self.eviction_index());
        }
        self.0.push(Anchor {
            sent_at,
            boot: boot.into(),
            t_ms,
        });
    }

    /// Returns the index of the anchor whose neighbors are closest together. The oldest anchor is
    /// never chosen, because heartbeats delayed by a proxy need an old anchor while
    /// acknowledgements keep adding new ones.
    fn eviction_index(&self) -> usize {
        let gap = |index: usize| {
            self.0[index + 1]
                .sent_at
                .boot_us
                .saturating_sub(self.0[index - 1].sent_at.boot_us)
        };
        (1..self.0.len() - 1)
            .min_by_key(|index| gap(*index))
            .unwrap_or(0)
    }

    /// Returns the lease that a heartbeat grants, based on the best anchor. The anchor must come
    /// from the same process and must not be later than the heartbeat. A later anchor proves
    /// nothing, because the node's machine may have been paused in between without its boot clock
    /// advancing.
    pub fn gain(&self, heartbeat: &Beat, now: Reading) -> Option<Lease> {
        if !heartbeat.fresh {
            return None;
        }
        let usable = self
            .0
            .iter()
            .filter(|anchor| anchor.is_usable_for(heartbeat) && anchor.is_recent(now));
        let as_of_us = usable
            .filter_map(|anchor| anchor.as_of_us(heartbeat))
            .max()?
            .min(now.boot_us);
        let duration_us = heartbeat.max_staleness_ms.saturating_mul(1000);
        // Shorten the lease by the maximum drift, because the local clock may run slow.
        let duration_us = duration_us - duration_us.div_ceil(DRIFT_DIVISOR);
        Some(Lease {
            as_of_us,
            until_us: as_of_us.saturating_add(duration_us),
            acquired_at: now,
            max_staleness_ms: heartbeat.max_staleness_ms,
        })
    }
}

impl Anchor {
    fn is_usable_for(&self, heartbeat: &Beat) -> bool {
        *self.boot == *heartbeat.boot && self.t_ms <= heartbeat.t_ms
    }

    fn is_recent(&self, now: Reading) -> bool {
        self.sent_at.jumps == now.jumps
            && now.boot_us.saturating_sub(self.sent_at.boot_us) <= ANCHOR_LIFE_US
    }

    /// Returns the local boot time at which the node was last up to date, or `None` if that time is
    /// out of range.
    fn as_of_us(&self, heartbeat: &Beat) -> Option<u64> {
        let up_to_date_ms =
            i64::try_from(heartbeat.t_ms.checked_sub(heartbeat.staleness_ms)?).ok()?;
        let since_anchor_us = up_to_date_ms
            .checked_sub(i64::try_from(self.t_ms).ok()?)?
            .checked_mul(1000)?;
        let drift_us =
            i64::try_from(since_anchor_us.unsigned_abs().div_ceil(DRIFT_DIVISOR)).ok()?;
        self.sent_at
            .boot_us
            .checked_add_signed(since_anchor_us.checked_sub(drift_us)?)
    }
}

/// Permission to accept JWTs until a fixed time. A lease is never extended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lease {
    /// The verifier knows every revocation that was acknowledged before this boot clock time, in
    /// microseconds.
    pub as_of_us: u64,
    until_us: u64,
    acquired_at: Reading,
    /// The `max_staleness` in effect when the lease was acquired.
    max_staleness_ms: u64,
}

/// Proof that the lease was valid at a clock reading. Revocation lookups require this proof, which
/// guarantees that they happen after the reading.
#[derive(Debug)]
pub struct Fresh {
    at: Reading,
}

impl Fresh {
    /// Returns the reading at which the lease was valid.
    #[doc(hidden)]
    pub fn at(&self) -> Reading {
        self.at
    }
}

impl Lease {
    /// Returns a proof of freshness if the lease is valid at `now`.
    pub fn check(&self, now: Reading) -> Option<Fresh> {
        (self.acquired_at.jumps == now.jumps && now.boot_us < self.until_us)
            .then_some(Fresh { at: now })
    }

    /// Returns a proof of freshness if the lease is valid or expired less than `grace_us` ago. This
    /// implements [`StaleMode::AcceptUntil`].
    ///
    /// [`StaleMode::AcceptUntil`]: crate::StaleMode::AcceptUntil
    #[doc(hidden)]
    pub fn check_within(&self, now: Reading, grace_us: u64) -> Option<Fresh> {
        self.check(now)
            .or_else(|| (self.ended_for_us(now) < grace_us).then_some(Fresh { at: now }))
    }

    /// Returns how long ago the lease expired, or 0 if it is still valid.
    ///
    /// After a wall clock jump, the boot clock may have missed some time. The lease is then assumed
    /// to have expired when it was acquired, and the larger of the two clocks' elapsed times is
    /// used.
    #[doc(hidden)]
    pub fn ended_for_us(&self, now: Reading) -> u64 {
        if self.acquired_at.jumps == now.jumps {
            return now.boot_us.saturating_sub(self.until_us);
        }
        let wall_elapsed_us = now
            .wall_ms
            .saturating_sub(self.acquired_at.wall_ms)
            .saturating_mul(1000);
        now.boot_us
            .saturating_sub(self.acquired_at.boot_us)
            .max(wall_elapsed_us)
    }

    /// Returns the lease that lasts longer. A lease from before a wall clock jump is invalid, so it
    /// is never preferred.
    #[must_use]
    pub fn longer(self, other: Self) -> Self {
        let rank = |lease: &Self| (lease.acquired_at.jumps, lease.until_us);
        if rank(&self) >= rank(&other) {
            self
        } else {
            other
        }
    }

    /// Returns the time until the lease expires.
    #[doc(hidden)]
    pub fn left_us(&self, now: Reading) -> u64 {
        if self.acquired_at.jumps == now.jumps {
            self.until_us.saturating_sub(now.boot_us)
        } else {
            0
        }
    }

    /// Returns the time since the verifier was last known to be up to date.
    #[doc(hidden)]
    pub fn age_us(&self, now: Reading) -> u64 {
        now.boot_us.saturating_sub(self.as_of_us)
    }

    /// Returns the `max_staleness` in effect when the lease was acquired.
    #[doc(hidden)]
    pub fn max_staleness_ms(&self) -> u64 {
        self.max_staleness_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(boot_us: u64) -> Reading {
        Reading {
            boot_us,
            wall_ms: 0,
            jumps: 0,
        }
    }

    fn heartbeat(t_ms: u64, staleness_ms: u64) -> Beat {
        Beat {
            boot: "b".into(),
            t_ms,
            staleness_ms,
            max_staleness_ms: 2_000,
            fresh: true,
        }
    }

    #[test]
    fn lease_does_not_depend_on_arrival_time() {
        let mut anchors = Anchors::default();
        anchors.note(reading(1_000_000), "b", 70_000);
        // The lease starts 10 s after the anchor, minus drift, although the heartbeat arrives 1 s
        // later.
        let lease = anchors
            .gain(&heartbeat(80_050, 50), reading(12_000_000))
            .expect("heartbeat should grant a lease");
        assert_eq!(lease.as_of_us, 1_000_000 + 10_000_000 - 10_000);
        assert!(
            lease.check(reading(12_987_999)).is_some()
                && lease.check(reading(12_988_000)).is_none()
        );
        assert!(
            lease
                .check(Reading {
                    jumps: 1,
                    ..reading(12_000_000)
                })
                .is_none()
        );
    }

    #[test]
    fn delayed_heartbeat_still_finds_an_old_anchor() {
        let mut anchors = Anchors::default();
        for n in 0..400 {
            anchors.note(reading(1_000_000 + n * 250_000), "b", 70_000 + n * 250);
        }
        assert!(anchors.0.len() <= ANCHORS_MAX);
        let now = reading(1_000_000 + 400 * 250_000);
        for held_ms in [0, 10_000, 30_000, 59_000] {
            assert!(
                anchors
                    .gain(&heartbeat(170_000 - held_ms, 50), now)
                    .is_some(),
                "heartbeat delayed by {held_ms} ms"
            );
        }
    }

    #[test]
    fn heartbeat_needs_an_earlier_anchor() {
        let mut anchors = Anchors::default();
        // While the heartbeat is buffered, the node's VM is paused for 10 s without its boot clock
        // advancing. The node responds to the request afterward.
        let buffered = heartbeat(70_000, 20);
        anchors.note(reading(10_000_000), "b", 70_005);
        assert_eq!(anchors.gain(&buffered, reading(10_001_000)), None);
        assert!(
            anchors
                .gain(&heartbeat(70_005, 20), reading(10_001_000))
                .is_some(),
            "hello is both an anchor and a heartbeat"
        );
    }

    #[test]
    fn heartbeat_needs_a_valid_anchor() {
        let mut anchors = Anchors::default();
        anchors.note(reading(10_000_000), "b", 1_000);
        let now = reading(11_000_000);
        assert!(anchors.gain(&heartbeat(2_000, 0), now).is_some());
        assert_eq!(
            anchors.gain(
                &Beat {
                    fresh: false,
                    ..heartbeat(2_000, 0)
                },
                now
            ),
            None,
            "the node is stale"
        );
        assert_eq!(
            anchors.gain(
                &Beat {
                    boot: "c".into(),
                    ..heartbeat(2_000, 0)
                },
                now
            ),
            None,
            "another process"
        );
        assert_eq!(
            anchors.gain(&heartbeat(2_000, 0), Reading { jumps: 1, ..now }),
            None,
            "the wall clock jumped after the request"
        );
        assert!(
            anchors
                .gain(&heartbeat(2_000, 0), reading(130_000_000))
                .is_some(),
            "two minutes old"
        );
        assert_eq!(
            anchors.gain(&heartbeat(2_000, 0), reading(130_000_001)),
            None,
            "older than two minutes"
        );
        assert_eq!(
            anchors.gain(&heartbeat(2_000, 2_001), now),
            None,
            "staleness exceeds the node's uptime"
        );
        assert_eq!(
            anchors.gain(&heartbeat(u64::MAX, 0), now),
            None,
            "timestamp out of range"
        );
    }

    /// The node was last up to date before it reported its clock. Drift must still be subtracted.
    #[test]
    fn lease_can_start_before_the_anchor() {
        let mut anchors = Anchors::default();
        anchors.note(reading(10_000_000), "b", 5_000);
        let lease = anchors
            .gain(&heartbeat(5_000, 1_500), reading(10_000_100))
            .unwrap();
        assert_eq!(lease.as_of_us, 10_000_000 - 1_500_000 - 1_500);
        assert_eq!(lease.age_us(reading(10_000_100)), 1_501_600);
        let mut early = Anchors::default();
        early.note(reading(1_000), "b", 5_000);
        assert_eq!(
            early.gain(&heartbeat(5_000, 2), reading(1_000)),
            None,
            "the lease would start before boot"
        );
    }

    #[test]
    fn lease_uses_the_most_precise_anchor() {
        let mut anchors = Anchors::default();
        // The first response was slow, so it is a less precise anchor than the second.
        anchors.note(reading(1_000_000), "b", 4_000);
        anchors.note(reading(9_900_000), "b", 10_000);
        let lease = anchors
            .gain(&heartbeat(11_000, 0), reading(12_000_000))
            .unwrap();
        assert_eq!(lease.as_of_us, 9_900_000 + 1_000_000 - 1_000);
    }

    /// The node's clock runs fast.
    #[test]
    fn lease_never_starts_in_the_future() {
        let mut anchors = Anchors::default();
        anchors.note(reading(10_000_000), "b", 1_000);
        let lease = anchors
            .gain(&heartbeat(60_000, 0), reading(10_500_000))
            .unwrap();
        assert_eq!(lease.as_of_us, 10_500_000);
    }

    #[test]
    fn lowering_max_staleness_does_not_shorten_existing_lease() {
        let mut anchors = Anchors::default();
        anchors.note(reading(10_000_000), "b", 1_000);
        let acquire = |t_ms, max_staleness_ms| {
            anchors
                .gain(
                    &Beat {
                        max_staleness_ms,
                        ..heartbeat(t_ms, 0)
                    },
                    reading(12_000_000),
                )
                .unwrap()
        };
        let long = acquire(1_000, 10_000);
        let short = acquire(2_000, 2_000);
        // A later heartbeat with a 2 s bound does not shorten the 10 s lease.
        assert_eq!((long.longer(short), short.longer(long)), (long, long));
        assert!(
            long.check(reading(19_989_999)).is_some() && long.check(reading(19_990_000)).is_none()
        );
        // The earlier 10 s bound does not extend the 2 s lease.
        assert!(
            short.check(reading(12_996_999)).is_some()
                && short.check(reading(12_997_000)).is_none()
        );
        // A wall clock jump invalidates even the longer lease.
        let new_anchors = Anchors(vec![Anchor {
            sent_at: Reading {
                jumps: 1,
                ..reading(10_000_000)
            },
            boot: "b".into(),
            t_ms: 1_000,
        }]);
        let after_jump = new_anchors
            .gain(
                &heartbeat(1_000, 0),
                Reading {
                    jumps: 1,
                    ..reading(10_000_000)
                },
            )
            .unwrap();
        assert_eq!(
            (long.longer(after_jump), after_jump.longer(long)),
            (after_jump, after_jump)
        );
        assert_eq!(
            (long.max_staleness_ms(), after_jump.max_staleness_ms()),
            (10_000, 2_000)
        );
    }

    #[test]
    fn expired_lease_uses_the_larger_elapsed_time() {
        let mut anchors = Anchors::default();
        anchors.note(reading(10_000_000), "b", 1_000);
        let lease = anchors
            .gain(&heartbeat(1_000, 0), reading(10_000_000))
            .unwrap();
        assert_eq!(lease.ended_for_us(reading(11_997_999)), 0);
        assert_eq!(lease.ended_for_us(reading(12_000_000)), 2_000);
        assert!(
            lease.check_within(reading(12_000_000), 2_001).is_some()
                && lease.check_within(reading(12_000_000), 2_000).is_none()
        );
        assert!(lease.check_within(reading(12_000_000), 0).is_none());
        let after_jump = |boot_us, wall_ms| Reading {
            boot_us,
            wall_ms,
            jumps: 1,
        };
        assert_eq!(
            lease.ended_for_us(after_jump(10_001_000, 0)),
            1_000,
            "the lease may have expired immediately"
        );
        assert_eq!(lease.ended_for_us(after_jump(10_001_000, 5_000)), 5_000_000);
    }

    proptest::proptest! {
        /// For any allowed drift and any message delay, a lease must not start after the node was
        /// last up to date, or last longer than `max_staleness` in true time.
        #[test]
        fn lease_stays_within_bounds_under_drift_and_delay(
            local_ppm in -500i64..=500, node_ppm in -500i64..=500,
            sent_at in 1_000_000u64..50_000_000, response_delay in 0u64..10_000_000, heartbeat_delay in 0u64..100_000_000, read_delay in 0u64..10_000_000,
            staleness_us in 0u64..900_000, max_staleness_ms in 100u64..20_000,
        ) {
            // Converts true time to a drifting clock's time, in microseconds.
            let clock_time = |ppm: i64, offset: u64, us: u64| offset + us.checked_add_signed(i64::try_from(us).unwrap() * ppm / 1_000_000).unwrap();
            let local_time = |us| clock_time(local_ppm, 3_000_000, us);
            let node_time = |us| clock_time(node_ppm, 900_000_000, us);
            let responded_at = sent_at + response_delay;
            let heartbeat_at = responded_at + heartbeat_delay;
            let read_at = heartbeat_at + read_delay;
            let up_to_date_at = heartbeat_at - staleness_us;
            let mut anchors = Anchors::default();
            anchors.note(reading(local_time(sent_at)), "b", node_time(responded_at).div_ceil(1000));
            let heartbeat = Beat {
                boot: "b".into(),
                t_ms: node_time(heartbeat_at) / 1000,
                // The node measures with its own clock, which may run slow, so it adds the drift
                // and rounds up.
                staleness_ms: (staleness_us + staleness_us.div_ceil(DRIFT_DIVISOR)).div_ceil(1000),
                max_staleness_ms,
                fresh: true,
            };
            if let Some(lease) = anchors.gain(&heartbeat, reading(local_time(read_at))) {
                proptest::prop_assert!(lease.as_of_us <= local_time(up_to_date_at) + 1, "{} {}", lease.as_of_us, local_time(up_to_date_at));
                let bound = local_time(up_to_date_at + max_staleness_ms * 1000);
                proptest::prop_assert!(lease.check(reading(bound + 1)).is_none());
            }
        }
    }
}
