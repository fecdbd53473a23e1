//! Calculates the lifetime of a stored session.

use crate::domain::{Policy, Timestamp};

/// Shorter lifetimes are renewed exactly.
const MARGIN_THRESHOLD_MS: u64 = 60_000;
/// A renewal is skipped if it would add at most 1/32 of the lifetime.
const SKIP_DIVISOR: u64 = 32;
/// How much later than requested a session may expire, because its last write took time.
const DELAY_TOLERANCE_MS: u64 = 100;
/// Below level 27, long lifetimes are extended by a margin of one tenth.
const MARGIN_DIVISOR: u64 = 10;
/// The clock skew between nodes to tolerate when comparing expiry times.
const CLOCK_TOLERANCE_MS: u64 = 1_000;

/// The lifetime of a stored session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredLifetime {
    /// The lifetime that the application requested, capped by the policy.
    pub requested_ms: u64,
    /// Equal to `requested_ms`, except that it includes a margin below level 27.
    pub stored_ms: u64,
    /// Whether the application requested more than the policy allows.
    pub is_capped: bool,
}

impl StoredLifetime {
    /// Computes a session's lifetime, using the policy's default if `requested_ms` is `None`.
    pub fn new(policy: &Policy, requested_ms: Option<u64>, has_user: bool) -> Self {
        let (default_ms, max_ms) = limits(policy, has_user);
        Self {
            is_capped: requested_ms > Some(max_ms),
            ..Self::exact(requested_ms.unwrap_or(default_ms).min(max_ms))
        }
    }

    /// Adds as much of the margin as the policy's limit allows. From level 21 to level 26, all
    /// lifetimes are computed this way (G9).
    pub fn with_partial_margin(policy: &Policy, requested_ms: Option<u64>, has_user: bool) -> Self {
        let (_, max_ms) = limits(policy, has_user);
        match requested_ms {
            Some(requested_ms) => Self {
                is_capped: requested_ms > max_ms,
                ..Self::with_margin(requested_ms.min(max_ms), max_ms)
            },
            None => Self::with_full_margin(policy, None, has_user),
        }
    }

    /// Shortens the lifetime so that the full margin fits within the policy's limit. Below level
    /// 21, all lifetimes are computed this way (G9).
    pub fn with_full_margin(policy: &Policy, requested_ms: Option<u64>, has_user: bool) -> Self {
        let (default_ms, max_ms) = limits(policy, has_user);
        match requested_ms.unwrap_or(default_ms) {
            requested_ms @ ..MARGIN_THRESHOLD_MS => Self::exact(requested_ms.min(max_ms)),
            requested_ms => {
                let requested_ms = requested_ms.min(max_ms - max_ms / (MARGIN_DIVISOR + 1));
                Self {
                    stored_ms: requested_ms
                        .saturating_add(requested_ms / MARGIN_DIVISOR)
                        .min(max_ms),
                    ..Self::exact(requested_ms)
                }
            }
        }
    }

    /// Returns the name of the policy setting that caps the lifetime.
    pub fn limit_setting(has_user: bool) -> &'static str {
        if has_user {
            "session_ttl_max_seconds"
        } else {
            "visitor_ttl_seconds"
        }
    }

    fn with_margin(requested_ms: u64, max_ms: u64) -> Self {
        let margin_ms = match requested_ms {
            ..MARGIN_THRESHOLD_MS => 0,
            _ => (requested_ms / MARGIN_DIVISOR).min(max_ms - requested_ms),
        };
        Self {
            stored_ms: requested_ms + margin_ms,
            ..Self::exact(requested_ms)
        }
    }

    /// Returns a lifetime that the policy doesn't limit.
    pub fn exact(ms: u64) -> Self {
        Self {
            requested_ms: ms,
            stored_ms: ms,
            is_capped: false,
        }
    }

    /// Returns whether a renewal would change `expires_at` so little that it can be skipped.
    pub fn can_skip_renewal(self, expires_at: Timestamp, now: Timestamp) -> bool {
        let earliest = now.plus_ms(self.requested_ms - self.requested_ms / SKIP_DIVISOR);
        let latest = now.plus_ms(self.stored_ms.saturating_add(DELAY_TOLERANCE_MS));
        self.requested_ms >= MARGIN_THRESHOLD_MS && (earliest..=latest).contains(&expires_at)
    }

    /// Returns whether the margin in `expires_at` covers a renewal, as `apply` asks below level 21.
    pub fn is_within_margin(self, expires_at: Timestamp, now: Timestamp) -> bool {
        self.stored_ms > self.requested_ms
            && now.plus_ms(self.requested_ms) <= expires_at
            && expires_at <= now.plus_ms(self.stored_ms.saturating_add(CLOCK_TOLERANCE_MS))
    }

    /// Returns the remaining lifetime as the application sees it, excluding the margin.
    pub fn remaining_ms(self, expires_at: Timestamp, now: Timestamp) -> u64 {
        expires_at
            .ms_since(now)
            .saturating_sub(self.stored_ms - self.requested_ms)
    }
}

/// Returns the default and maximum lifetimes in milliseconds.
fn limits(policy: &Policy, has_user: bool) -> (u64, u64) {
    if has_user {
        (policy.session_ttl_ms, policy.session_ttl_max_ms)
    } else {
        (policy.visitor_ttl_ms, policy.visitor_ttl_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// A session never outlives its TTL, and frequent renewals need no log entry.
        #[test]
        fn session_lasts_for_requested_lifetime(requested_ms in 1u64..40 * 86_400_000, has_user: bool, elapsed_ms: u64) {
            let policy = Policy::default();
            let lifetime = StoredLifetime::new(&policy, Some(requested_ms), has_user);
            prop_assert_eq!(lifetime.stored_ms, lifetime.requested_ms);
            let max_ms = if has_user { policy.session_ttl_max_ms } else { policy.visitor_ttl_ms };
            prop_assert!(lifetime.stored_ms <= max_ms);
            prop_assert_eq!((lifetime.requested_ms, lifetime.is_capped), (requested_ms.min(max_ms), requested_ms > max_ms));
            let start = Timestamp(1_000);
            let elapsed_ms = elapsed_ms % (lifetime.requested_ms / 16 + 1);
            let can_skip = lifetime.can_skip_renewal(start.plus_ms(lifetime.stored_ms), start.plus_ms(elapsed_ms));
            prop_assert_eq!(can_skip, requested_ms >= 60_000 && elapsed_ms <= lifetime.requested_ms / 32);
            prop_assert!(!lifetime.can_skip_renewal(start.plus_ms(lifetime.stored_ms + 1_000), start));
        }
    }

    #[test]
    fn lifetime_never_exceeds_policy_maximum() {
        let policy = Policy::default();
        for has_user in [true, false] {
            for requested_ms in [None, Some(u64::MAX), Some(0)] {
                let lifetime = StoredLifetime::new(&policy, requested_ms, has_user);
                assert!(lifetime.stored_ms <= policy.session_ttl_max_ms);
            }
        }
        let lifetime = StoredLifetime::new(&policy, Some(86_400_000), true);
        let expires_at = Timestamp(0).plus_ms(lifetime.stored_ms);
        assert_eq!(lifetime.remaining_ms(expires_at, Timestamp(0)), 86_400_000);
    }
}
