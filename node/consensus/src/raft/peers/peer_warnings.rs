//! Rate-limits warnings about peers. Any machine can connect to the peer port repeatedly, and can
//! control part of the logged reason.

use curfew_platform::clock::BootTime;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// How long a warning is suppressed after being logged. The period doubles while the warning keeps
/// recurring.
const QUIET_MS: u64 = 60_000;
const QUIET_MAX_MS: u64 = 3_600_000;
/// How many different warnings can be logged within [`QUIET_MS`].
const KINDS_MAX: usize = 64;
/// How many characters of a reason distinguish one kind of warning from another.
const KIND_MAX_CHARS: usize = 200;

/// The warnings that were logged recently.
#[derive(Default)]
pub(crate) struct WarningThrottle(Mutex<BTreeMap<String, WarningState>>);

struct WarningState {
    logged_at: BootTime,
    quiet_ms: u64,
    /// The number of occurrences since the warning was last logged.
    suppressed: u64,
}

impl WarningThrottle {
    /// Logs a warning unless a similar one was logged recently for the same address.
    pub(crate) fn warn(&self, now: BootTime, address: &str, reason: &str, message: &'static str) {
        if let Some(repeated) = self.check(now, address, reason) {
            let repeated = (repeated > 0).then_some(repeated);
            tracing::warn!(reason, address, repeated, "{message}");
        }
    }

    /// Returns `None` if the warning should be suppressed, or otherwise the number of occurrences
    /// suppressed since it was last logged.
    fn check(&self, now: BootTime, address: &str, reason: &str) -> Option<u64> {
        // Ignore digits, because the peer controls the IDs, ports, and versions in the reason.
        let kind = reason
            .chars()
            .filter(|c| !c.is_ascii_digit())
            .take(KIND_MAX_CHARS);
        let kind: String = address.chars().chain([' ']).chain(kind).collect();
        let mut warnings = self.0.lock();
        if let Some(state) = warnings.get_mut(&kind) {
            if now.ms_since(state.logged_at) < state.quiet_ms {
                state.suppressed += 1;
                return None;
            }
            let suppressed = std::mem::take(&mut state.suppressed);
            state.quiet_ms = if suppressed > 0 {
                (state.quiet_ms * 2).min(QUIET_MAX_MS)
            } else {
                QUIET_MS
            };
            state.logged_at = now;
            return Some(suppressed);
        }
        if warnings.len() >= KINDS_MAX {
            warnings.retain(|_, state| now.ms_since(state.logged_at) < QUIET_MS);
        }
        if warnings.len() >= KINDS_MAX {
            return None;
        }
        warnings.insert(
            kind,
            WarningState {
                logged_at: now,
                quiet_ms: QUIET_MS,
                suppressed: 0,
            },
        );
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REASON: &str = "node 4711 and this node have no cluster secret in common";

    #[test]
    fn repeated_warning_is_counted_and_logged_later() {
        let warnings = WarningThrottle::default();
        let start = BootTime::default();
        let check = |ms: u64, address: &str, reason: &str| {
            warnings.check(start.plus_ms(ms), address, reason)
        };
        assert_eq!(check(0, "10.0.0.1", REASON), Some(0));
        for id in 0..500 {
            assert_eq!(
                check(id, "10.0.0.1", &REASON.replace("4711", &id.to_string())),
                None
            );
        }
        assert_eq!(check(500, "10.0.0.2", REASON), Some(0), "another machine");
        assert_eq!(
            check(500, "10.0.0.1", "node 4711 was removed"),
            Some(0),
            "another reason"
        );
        assert_eq!(check(QUIET_MS, "10.0.0.1", REASON), Some(500));
        assert_eq!(check(QUIET_MS * 3 - 1, "10.0.0.1", REASON), None);
        assert_eq!(check(QUIET_MS * 3, "10.0.0.1", REASON), Some(1));
    }

    #[test]
    fn warnings_from_many_addresses_are_bounded() {
        let warnings = WarningThrottle::default();
        let start = BootTime::default();
        let count_logged = |ms: u64| {
            (0..1_000)
                .filter(|n| {
                    warnings
                        .check(start.plus_ms(ms), &format!("10.0.0.{n}"), REASON)
                        .is_some()
                })
                .count()
        };
        assert_eq!((count_logged(0), count_logged(1)), (KINDS_MAX, 0));
        assert_eq!(count_logged(QUIET_MS + 1), KINDS_MAX, "a minute later");
    }
}
