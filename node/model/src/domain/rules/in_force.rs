//! The active policy, plus any looser bounds from previous policies that nodes or verifiers may
//! still be using.

use crate::domain::{Policy, Timestamp};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of bounds retained from previous policies. Beyond this, the two that expire
/// first are merged by taking the maximum of each field.
pub(crate) const LINGERING_MAX: usize = 16;
/// A safety margin added to each retention period, to cover entries and responses in transit.
const SLACK_MS: u64 = 10_000;

/// The current policy, with its version and the bounds from previous policies that still apply.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PolicyInForce {
    /// Starts at 1 and increases with each change.
    pub version: u64,
    /// When this policy took effect.
    pub since: Timestamp,
    pub policy: Arc<Policy>,
    pub lingering: Vec<Lingering>,
}

/// A bound from a previous policy. It applies until all leases and JWTs issued under that policy
/// have expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Lingering {
    /// When the bound expires, in cluster time.
    pub until: Timestamp,
    /// The leeway on `exp` that a verifier may still allow, or 0 if the leeway was not lowered.
    pub leeway_seconds: u64,
    /// The staleness that a node or verifier may still allow, or 0 if that limit was not lowered.
    pub max_staleness_ms: u64,
}

impl Default for PolicyInForce {
    /// Returns version 0, which applies until the cluster has formed.
    fn default() -> Self {
        Self {
            version: 0,
            ..Self::first(Policy::default(), Timestamp(0))
        }
    }
}

impl PolicyInForce {
    /// Creates the policy of a newly formed cluster.
    #[must_use]
    pub fn first(policy: Policy, since: Timestamp) -> Self {
        Self {
            version: 1,
            since,
            policy: Arc::new(policy),
            lingering: Vec::new(),
        }
    }

    /// Returns the next version, in which `policy` takes effect at `now`. If the new policy lowers
    /// a bound, the old bound still applies for a while:
    ///
    /// - A lease acquired under a larger `max_staleness` can last up to that long (G3).
    /// - A verifier may apply the larger leeway to an existing JWT until the JWT expires.
    ///   `longest_jwt_seconds` is the longest lifetime of any JWT that is valid at `now`.
    #[must_use]
    pub fn replaced_by(&self, policy: Policy, at: Timestamp, longest_jwt_seconds: u64) -> Self {
        let old = &self.policy;
        let mut lingering: Vec<Lingering> = self
            .lingering
            .iter()
            .copied()
            .filter(|it| at < it.until)
            .collect();
        if old.max_staleness_ms > policy.max_staleness_ms {
            let until = at.plus_ms(old.max_staleness_ms.saturating_add(SLACK_MS));
            lingering.push(Lingering {
                until,
                leeway_seconds: 0,
                max_staleness_ms: old.max_staleness_ms,
            });
        }
        if old.leeway_seconds > policy.leeway_seconds {
            let until = at.plus_ms(retention_ms(
                longest_jwt_seconds,
                old.leeway_seconds,
                self.max_staleness_ms(at),
            ));
            lingering.push(Lingering {
                until,
                leeway_seconds: old.leeway_seconds,
                max_staleness_ms: 0,
            });
        }
        Self {
            version: self.version.saturating_add(1),
            since: at,
            policy: Arc::new(policy),
            lingering: bounded(lingering),
        }
    }

    /// Returns the largest `max_staleness` that a node or verifier may be using at `now`.
    #[must_use]
    pub fn max_staleness_ms(&self, now: Timestamp) -> u64 {
        self.lingering_staleness_ms(now)
            .max(self.policy.max_staleness_ms)
    }

    /// Returns the largest `max_staleness` of any previous policy that still applies, or 0 if there
    /// is none.
    #[must_use]
    pub fn lingering_staleness_ms(&self, now: Timestamp) -> u64 {
        self.lingering_at(now)
            .map(|it| it.max_staleness_ms)
            .max()
            .unwrap_or(0)
    }

    /// Returns the largest leeway that a verifier may be using at `now`.
    #[must_use]
    pub fn leeway_seconds(&self, now: Timestamp) -> u64 {
        self.lingering_at(now)
            .map(|it| it.leeway_seconds)
            .fold(self.policy.leeway_seconds, u64::max)
    }

    /// Returns how long a revocation made at `now` must be retained, which is until no verifier can
    /// accept a JWT that it covers. `longest_jwt_seconds` is the longest lifetime of any JWT that
    /// may be valid at `now`.
    #[must_use]
    pub fn retention_ms(&self, now: Timestamp, longest_jwt_seconds: u64) -> u64 {
        retention_ms(
            longest_jwt_seconds,
            self.leeway_seconds(now),
            self.max_staleness_ms(now),
        )
    }

    fn lingering_at(&self, now: Timestamp) -> impl Iterator<Item = &Lingering> {
        self.lingering.iter().filter(move |it| now < it.until)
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
fn bounded(mut lingering: Vec<Lingering>) -> Vec<Lingering> {
    lingering.sort_unstable_by_key(|it| (it.until, it.leeway_seconds, it.max_staleness_ms));
    let mut kept: Vec<Lingering> = Vec::new();
    // Iterate in reverse order of expiry, because a bound can only be covered by one that lasts at
    // least as long.
    for it in lingering.into_iter().rev() {
        if !kept.iter().any(|later| later.covers(&it)) {
            kept.push(it);
        }
    }
    while kept.len() > LINGERING_MAX
        && let (Some(first), Some(second)) = (kept.pop(), kept.pop())
    {
        kept.push(Lingering {
            until: second.until,
            leeway_seconds: first.leeway_seconds.max(second.leeway_seconds),
            max_staleness_ms: first.max_staleness_ms.max(second.max_staleness_ms),
        });
    }
    kept.reverse();
    kept
}

impl Lingering {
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
    fn lowered_bound_lingers_until_its_promises_expire() {
        let wide = PolicyInForce::first(policy(300, 30, 10_000), Timestamp(0));
        let narrow = wide.replaced_by(policy(300, 5, 2_000), Timestamp(1_000_000), 300);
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
    fn a_raised_bound_leaves_nothing_behind() {
        let narrow = PolicyInForce::first(policy(300, 5, 2_000), Timestamp(0));
        assert_eq!(
            narrow
                .replaced_by(policy(300, 30, 10_000), Timestamp(1), 300)
                .lingering,
            []
        );
    }

    /// A change of policy, `after_ms` after the previous one.
    #[derive(Clone, Debug)]
    struct Change {
        after_ms: u64,
        jwt_ttl_seconds: u64,
        leeway_seconds: u64,
        max_staleness_ms: u64,
    }

    fn changes() -> impl Strategy<Value = Vec<Change>> {
        let change = (1u64..600_000, 10u64..=3_600, 0u64..=30, 500u64..=60_000).prop_map(
            |(after_ms, jwt_ttl_seconds, leeway_seconds, max_staleness_ms)| Change {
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
        fn no_bound_is_dropped_while_relied_on(changes in changes(), asked_ms in 0u64..8_000_000) {
            let mut in_force = PolicyInForce::first(policy(300, 5, 2_000), Timestamp(0));
            // Each policy, with the period during which it was active.
            let mut history = vec![(in_force.policy.clone(), Timestamp(0), Timestamp(u64::MAX))];
            let mut longest = 300;
            for change in changes {
                let at = in_force.since.plus_ms(change.after_ms);
                if at.0 > asked_ms {
                    break;
                }
                let next = policy(change.jwt_ttl_seconds, change.leeway_seconds, change.max_staleness_ms);
                in_force = in_force.replaced_by(next, at, longest);
                longest = longest.max(change.jwt_ttl_seconds);
                history.last_mut().expect("there is a first").2 = at;
                history.push((in_force.policy.clone(), at, Timestamp(u64::MAX)));
                prop_assert!(in_force.lingering.len() <= LINGERING_MAX);
            }
            let now = Timestamp(asked_ms);
            for (policy, _, until) in &history {
                let ended = until.0.min(asked_ms);
                if ended + policy.max_staleness_ms > asked_ms {
                    prop_assert!(in_force.max_staleness_ms(now) >= policy.max_staleness_ms);
                }
                // The time at which the last JWT issued under this policy stops being accepted.
                let accepted_until = ended + 1000 * (policy.jwt_ttl_seconds + policy.leeway_seconds);
                if accepted_until > asked_ms {
                    prop_assert!(in_force.leeway_seconds(now) >= policy.leeway_seconds);
                    prop_assert!(asked_ms + in_force.retention_ms(now, longest) >= accepted_until + policy.max_staleness_ms.min(in_force.max_staleness_ms(now)));
                }
            }
        }
    }
}
