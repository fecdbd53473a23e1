//! The active policy, plus the staleness and leeway limits of previous policies that nodes or
//! verifiers may still be using.

use crate::domain::{Policy, Timestamp};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of [`PreviousBound`]s to retain. If there are more, the two that expire first
/// are merged.
pub(crate) const PREVIOUS_BOUNDS_MAX: usize = 16;
/// A safety margin added to each retention period, to cover entries and responses in transit.
const SLACK_MS: u64 = 10_000;

/// The current policy and its version, plus the staleness and leeway limits of previous policies
/// that are still in use.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ActivePolicy {
    /// Starts at 1 and increases with each change.
    pub version: u64,
    /// When this policy took effect.
    pub since: Timestamp,
    pub policy: Arc<Policy>,
    pub previous_bounds: Vec<PreviousBound>,
}

/// The staleness and JWT leeway limits of a previous, more permissive policy. They stay in effect
/// until all leases and JWTs issued under that policy have expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PreviousBound {
    /// When these limits stop applying, in cluster time.
    pub until: Timestamp,
    /// The leeway on `exp` that a verifier may still allow, or 0 if the leeway was not lowered.
    pub leeway_seconds: u64,
    /// The staleness that a node or verifier may still allow, or 0 if that limit was not lowered.
    pub max_staleness_ms: u64,
}

impl Default for ActivePolicy {
    /// Returns version 0, which applies until the cluster has formed.
    fn default() -> Self {
        Self {
            version: 0,
            ..Self::initial(Policy::default(), Timestamp(0))
        }
    }
}

impl ActivePolicy {
    /// Creates the policy of a newly formed cluster.
    pub fn initial(policy: Policy, since: Timestamp) -> Self {
        Self {
            version: 1,
            since,
            policy: Arc::new(policy),
            previous_bounds: Vec::new(),
        }
    }

    /// Returns the next version, in which `policy` takes effect at `now`. If the new policy lowers
    /// a bound, the old bound still applies for a while:
    ///
    /// - A lease acquired under a larger `max_staleness` can last up to that long (G3).
    /// - A verifier may apply the larger leeway to an existing JWT until the JWT expires.
    ///   `longest_jwt_seconds` is the longest lifetime of any JWT that is valid at `now`.
    pub fn next_version(&self, policy: Policy, now: Timestamp, longest_jwt_seconds: u64) -> Self {
        let old = &self.policy;
        let mut bounds: Vec<PreviousBound> = self
            .previous_bounds
            .iter()
            .copied()
            .filter(|bound| now < bound.until)
            .collect();
        if old.max_staleness_ms > policy.max_staleness_ms {
            let until = now.plus_ms(old.max_staleness_ms.saturating_add(SLACK_MS));
            bounds.push(PreviousBound {
                until,
                leeway_seconds: 0,
                max_staleness_ms: old.max_staleness_ms,
            });
        }
        if old.leeway_seconds > policy.leeway_seconds {
            let until = now.plus_ms(retention_ms(
                longest_jwt_seconds,
                old.leeway_seconds,
                self.max_staleness_ms(now),
            ));
            bounds.push(PreviousBound {
                until,
                leeway_seconds: old.leeway_seconds,
                max_staleness_ms: 0,
            });
        }
        Self {
            version: self.version.saturating_add(1),
            since: now,
            policy: Arc::new(policy),
            previous_bounds: compact_bounds(bounds),
        }
    }

    /// Returns the largest `max_staleness` that a node or verifier may be using at `now`.
    pub fn max_staleness_ms(&self, now: Timestamp) -> u64 {
        self.previous_staleness_ms(now)
            .max(self.policy.max_staleness_ms)
    }

    /// Returns the largest `max_staleness` of any previous policy that still applies, or 0 if there
    /// is none.
    pub fn previous_staleness_ms(&self, now: Timestamp) -> u64 {
        self.unexpired_bounds(now)
            .map(|bound| bound.max_staleness_ms)
            .max()
            .unwrap_or(0)
    }

    /// Returns the largest leeway that a verifier may be using at `now`.
    pub fn leeway_seconds(&self, now: Timestamp) -> u64 {
        self.unexpired_bounds(now)
            .map(|bound| bound.leeway_seconds)
            .fold(self.policy.leeway_seconds, u64::max)
    }

    /// Returns how long a revocation made at `now` must be retained, which is until no verifier can
    /// accept a JWT that it covers. `longest_jwt_seconds` is the longest lifetime of any JWT that
    /// may be valid at `now`.
    pub fn retention_ms(&self, now: Timestamp, longest_jwt_seconds: u64) -> u64 {
        retention_ms(
            longest_jwt_seconds,
            self.leeway_seconds(now),
            self.max_staleness_ms(now),
        )
    }

    fn unexpired_bounds(&self, now: Timestamp) -> impl Iterator<Item = &PreviousBound> {
        self.previous_bounds
            .iter()
            .filter(move |bound| now < bound.until)
    }
}

fn retention_ms(longest_jwt_seconds: u64, leeway_seconds: u64, max_staleness_ms: u64) -> u64 {
    let seconds = longest_jwt_seconds.saturating_add(leeway_seconds);
    seconds
        .saturating_mul(1000)
        .saturating_add(max_staleness_ms)
        .saturating_add(SLACK_MS)
}

/// Removes redundant bounds. If too many remain, merges the ones that expire first. Merging never
/// tightens a bound.
fn compact_bounds(mut bounds: Vec<PreviousBound>) -> Vec<PreviousBound> {
    bounds
        .sort_unstable_by_key(|bound| (bound.until, bound.leeway_seconds, bound.max_staleness_ms));
    let mut retained: Vec<PreviousBound> = Vec::new();
    // Iterate in reverse order of expiry, because a bound can only be covered by one that lasts at
    // least as long.
    for bound in bounds.into_iter().rev() {
        if !retained.iter().any(|later| later.covers(&bound)) {
            retained.push(bound);
        }
    }
    while retained.len() > PREVIOUS_BOUNDS_MAX
        && let (Some(first), Some(second)) = (retained.pop(), retained.pop())
    {
        retained.push(PreviousBound {
            until: second.until,
            leeway_seconds: first.leeway_seconds.max(second.leeway_seconds),
            max_staleness_ms: first.max_staleness_ms.max(second.max_staleness_ms),
        });
    }
    retained.reverse();
    retained
}

impl PreviousBound {
    fn covers(&self, other: &Self) -> bool {
        self.until >= other.until
            && self.leeway_seconds >= other.leeway_seconds
            && self.max_staleness_ms >= other.max_staleness_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn policy(jwt_ttl_seconds: u64, leeway_seconds: u64, max_staleness_ms: u64) -> Policy {
        Policy {
            jwt_ttl_seconds,
            leeway_seconds,
            max_staleness_ms,
            ..Policy::default()
        }
    }

    #[test]
    fn old_bounds_apply_until_leases_and_jwts_expire() {
        let wide = ActivePolicy::initial(policy(300, 30, 10_000), Timestamp(0));
        let narrow = wide.next_version(policy(300, 5, 2_000), Timestamp(1_000_000), 300);
        assert_eq!((narrow.version, narrow.since), (2, Timestamp(1_000_000)));
        let staleness = |ms: u64| narrow.max_staleness_ms(Timestamp(1_000_000 + ms));
        assert_eq!(
            (staleness(0), staleness(19_999), staleness(20_000)),
            (10_000, 10_000, 2_000)
        );
        let leeway = |ms: u64| narrow.leeway_seconds(Timestamp(1_000_000 + ms));
        assert_eq!((leeway(0), leeway(349_999), leeway(350_000)), (30, 30, 5));
        assert_eq!(
            narrow.retention_ms(Timestamp(1_000_000), 3_600),
            3_600_000 + 30_000 + 10_000 + 10_000
        );
        assert_eq!(narrow.retention_ms(Timestamp(2_000_000), 300), 317_000);
    }

    #[test]
    fn raising_limits_retains_no_previous_bounds() {
        let narrow = ActivePolicy::initial(policy(300, 5, 2_000), Timestamp(0));
        assert_eq!(
            narrow
                .next_version(policy(300, 30, 10_000), Timestamp(1), 300)
                .previous_bounds,
            []
        );
    }

    /// A change of policy, `after_ms` after the previous one.
    #[derive(Clone, Debug)]
    struct PolicyChange {
        after_ms: u64,
        jwt_ttl_seconds: u64,
        leeway_seconds: u64,
        max_staleness_ms: u64,
    }

    fn changes() -> impl Strategy<Value = Vec<PolicyChange>> {
        let change = (1u64..600_000, 10u64..=3_600, 0u64..=30, 500u64..=60_000).prop_map(
            |(after_ms, jwt_ttl_seconds, leeway_seconds, max_staleness_ms)| PolicyChange {
                after_ms,
                jwt_ttl_seconds,
                leeway_seconds,
                max_staleness_ms,
            },
        );
        prop::collection::vec(change, 1..60)
    }

    proptest! {
        /// For any sequence of policy changes, a bound stays in effect as long as a lease or JWT
        /// can depend on it.
        #[test]
        fn bounds_are_retained_while_in_use(changes in changes(), now_ms in 0u64..8_000_000) {
            let mut active = ActivePolicy::initial(policy(300, 5, 2_000), Timestamp(0));
            // Each policy, with the period during which it was active.
            let mut history = vec![(active.policy.clone(), Timestamp(0), Timestamp(u64::MAX))];
            let mut longest = 300;
            for change in changes {
                let at = active.since.plus_ms(change.after_ms);
                if at.0 > now_ms {
                    break;
                }
                let next = policy(change.jwt_ttl_seconds, change.leeway_seconds, change.max_staleness_ms);
                active = active.next_version(next, at, longest);
                longest = longest.max(change.jwt_ttl_seconds);
                history.last_mut().expect("history is not empty").2 = at;
                history.push((active.policy.clone(), at, Timestamp(u64::MAX)));
                prop_assert!(active.previous_bounds.len() <= PREVIOUS_BOUNDS_MAX);
            }
            let now = Timestamp(now_ms);
            for (policy, _, until) in &history {
                let end_ms = until.0.min(now_ms);
                if end_ms + policy.max_staleness_ms > now_ms {
                    prop_assert!(active.max_staleness_ms(now) >= policy.max_staleness_ms);
                }
                // The time at which the last JWT issued under this policy stops being accepted.
                let accepted_until = end_ms + 1000 * (policy.jwt_ttl_seconds + policy.leeway_seconds);
                if accepted_until > now_ms {
                    prop_assert!(active.leeway_seconds(now) >= policy.leeway_seconds);
                    prop_assert!(now_ms + active.retention_ms(now, longest) >= accepted_until + policy.max_staleness_ms.min(active.max_staleness_ms(now)));
                }
            }
        }
    }
}
