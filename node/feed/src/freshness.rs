//! Reports in heartbeats whether this node is fresh: at most `max_staleness` out of date (G2).

use curfew_model::domain::{LogIndex, Timestamp};
use curfew_model::serde_string::AsText;
use curfew_platform::clock::{BootTime, ClockReading};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The node's freshness at one point in time.
///
/// Take `reading` before sampling the other fields. If the node became fresh by applying entries,
/// call [`Hub::publish`](super::Hub::publish) for those entries first. Otherwise, a heartbeat could
/// renew the lease of a verifier that has not received their revocations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FreshnessSample {
    pub reading: ClockReading,
    /// Whether the node may serve reads from its local state.
    pub fresh: bool,
    /// The age of the node's data at `reading`, rounded up. A value greater than the boot clock
    /// reading means that the node has never been fresh.
    pub staleness_ms: u64,
    pub max_staleness_ms: u64,
    /// Cluster time.
    pub now: Timestamp,
}

/// A node's freshness, as reported in heartbeats, `hello`, the revocation list, and responses to
/// acknowledgments. In a response that echoes the caller's nonce, the values are sampled after the
/// request arrives, so the caller can use them as an anchor for its own clock.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FreshnessFields {
    /// The node has published every revocation up to this log index.
    pub index: LogIndex,
    /// Whether the node is fresh.
    pub fresh: bool,
    /// The age of the node's data at `t_ms`, in milliseconds.
    pub staleness_ms: u64,
    /// The policy's `max_staleness`, in milliseconds.
    pub max_staleness_ms: u64,
    /// A random ID that identifies the node's process.
    pub boot: Arc<str>,
    /// The node's boot clock, in milliseconds.
    pub t_ms: u64,
    /// Cluster time.
    pub now: AsText<Timestamp>,
}

impl FreshnessSample {
    /// Returns the placeholder used until the first heartbeat. It reports the node as not fresh.
    pub fn initial(reading: ClockReading, max_staleness_ms: u64, now: Timestamp) -> Self {
        Self {
            reading,
            fresh: false,
            staleness_ms: 0,
            max_staleness_ms,
            now,
        }
    }

    /// Caps `max_staleness_ms` at the current policy's value. Before the cluster forms, samples
    /// contain the default, which may be larger. A verifier that received the larger value could
    /// still accept a session after its revocation was confirmed (G4).
    pub(crate) fn cap_max_staleness(self, max_staleness_ms: u64) -> Self {
        Self {
            max_staleness_ms: self.max_staleness_ms.min(max_staleness_ms),
            ..self
        }
    }

    /// Returns the boot clock time at which the node was last known to be up to date, rounded down.
    fn fresh_as_of_ms(&self) -> u64 {
        (self.reading.boot.0 / 1000).saturating_sub(self.staleness_ms)
    }

    /// Extrapolates cluster time to a later boot clock reading.
    pub(crate) fn cluster_time_at(&self, boot: BootTime) -> Timestamp {
        self.now.plus_ms(boot.ms_since(self.reading.boot))
    }

    /// Returns the fields for a heartbeat. `t_ms` is rounded down so that clients never
    /// overestimate freshness.
    pub fn heartbeat_fields(&self, index: LogIndex, boot: &Arc<str>) -> FreshnessFields {
        let Self {
            reading,
            fresh,
            max_staleness_ms,
            now,
            ..
        } = *self;
        let t_ms = reading.boot.0 / 1000;
        // A node that was never up to date has a `fresh_as_of_ms` of 0, so it reports `t_ms`.
        let staleness_ms = t_ms - self.fresh_as_of_ms();
        FreshnessFields {
            index,
            fresh,
            staleness_ms,
            max_staleness_ms,
            boot: boot.clone(),
            t_ms,
            now: AsText(now),
        }
    }

    /// Returns the heartbeat fields as of a later `reading`. `boot` is this process's random ID.
    /// The client subtracts `t_ms` from later heartbeat times, so rounding it up can only shorten a
    /// lease. `staleness_ms` grows by as much as `t_ms`, so it also errs on the safe side.
    pub fn fields_at(
        &self,
        reading: ClockReading,
        index: LogIndex,
        boot: &Arc<str>,
    ) -> FreshnessFields {
        let t_ms = reading.boot.0.div_ceil(1000);
        let staleness_ms = t_ms.saturating_sub(self.fresh_as_of_ms());
        let fresh = self.fresh
            && reading.jumps == self.reading.jumps
            && staleness_ms <= self.max_staleness_ms;
        let now = self.cluster_time_at(reading.boot);
        FreshnessFields {
            index,
            fresh,
            staleness_ms,
            max_staleness_ms: self.max_staleness_ms,
            boot: boot.clone(),
            t_ms,
            now: AsText(now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(us: u64) -> ClockReading {
        ClockReading {
            boot: BootTime(us),
            wall_ms: 0,
            jumps: 3,
        }
    }

    #[test]
    fn sample_becomes_stale_after_max_staleness() {
        let sample = FreshnessSample {
            reading: reading(5_000_900),
            fresh: true,
            staleness_ms: 40,
            max_staleness_ms: 2_000,
            now: Timestamp(77),
        };
        let boot: Arc<str> = "b".into();
        assert_eq!(
            (
                sample.heartbeat_fields(9, &boot).t_ms,
                sample.heartbeat_fields(9, &boot).staleness_ms
            ),
            (5_000, 40)
        );
        assert_eq!(
            FreshnessSample {
                staleness_ms: u64::MAX,
                ..sample
            }
            .heartbeat_fields(9, &boot)
            .staleness_ms,
            5_000
        );
        let later = sample.fields_at(reading(5_100_100), 9, &boot);
        assert_eq!(
            (later.fresh, later.t_ms, later.staleness_ms, later.now.0),
            (true, 5_101, 141, Timestamp(176))
        );
        assert!(sample.fields_at(reading(6_960_000), 9, &boot).fresh);
        assert!(
            !sample.fields_at(reading(6_960_001), 9, &boot).fresh,
            "older than the bound"
        );
        assert!(
            !sample
                .fields_at(
                    ClockReading {
                        jumps: 4,
                        ..reading(5_100_100)
                    },
                    9,
                    &boot
                )
                .fresh,
            "the wall clock jumped after the sample was taken"
        );
    }
}
