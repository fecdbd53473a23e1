//! Rate-limits warnings about peers. Any machine can connect to the peer port repeatedly, and can
//! control part of the logged reason.

use curfew_platform::clock::BootTime;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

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
pub(crate) struct PeerWarnings(Mutex<BTreeMap<String, Logged>>);

struct Logged {
    at: BootTime,
    quiet_ms: u64,
    /// The number of occurrences since the warning was last logged.
    repeated: u64,
}

impl PeerWarnings {
    /// Logs a warning unless a similar one was logged recently for the same address.
    pub(crate) fn warn(&self, now: BootTime, address: &str, reason: &str, what: &'static str) {
        if let Some(repeated) = self.repeated_if_due(now, address, reason) {
            let repeated = (repeated > 0).then_some(repeated);
            tracing::warn!(reason, address, repeated, "{what}");
        }
    }

    /// Returns `None` if the warning should be suppressed, or otherwise the number of occurrences
    /// suppressed since it was last logged.
    fn repeated_if_due(&self, now: BootTime, address: &str, reason: &str) -> Option<u64> {
        // Ignore digits, because the peer controls the IDs, ports, and versions in the reason.
        let kind = reason
            .chars()
            .filter(|c| !c.is_ascii_digit())
            .take(KIND_MAX_CHARS);
        let kind: String = address.chars().chain([' ']).chain(kind).collect();
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(before) = logged.get_mut(&kind) {
            if now.ms_since(before.at) < before.quiet_ms {
                before.repeated += 1;
                return None;
            }
            let repeated = std::mem::take(&mut before.repeated);
            before.quiet_ms = if repeated > 0 {
                (before.quiet_ms * 2).min(QUIET_MAX_MS)
            } else {
                QUIET_MS
            };
            before.at = now;
            return Some(repeated);
        }
        if logged.len() >= KINDS_MAX {
            logged.retain(|_, before| now.ms_since(before.at) < QUIET_MS);
        }
        if logged.len() >= KINDS_MAX {
            return None;
        }
        logged.insert(
            kind,
            Logged {
                at: now,
                quiet_ms: QUIET_MS,
                repeated: 0,
            },
        );
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STRANGER: &str = "node 4711 and this node have no cluster secret in common";

    #[test]
    fn repeated_warning_is_counted_and_logged_later() {
        let (warnings, start) = (PeerWarnings::default(), BootTime::default());
        let due = |ms: u64, address: &str, reason: &str| {
            warnings.repeated_if_due(start.plus_ms(ms), address, reason)
        };
        assert_eq!(due(0, "10.0.0.1", STRANGER), Some(0));
        for id in 0..500 {
            assert_eq!(
                due(id, "10.0.0.1", &STRANGER.replace("4711", &id.to_string())),
                None
            );
        }
        assert_eq!(due(500, "10.0.0.2", STRANGER), Some(0), "another machine");
        assert_eq!(
            due(500, "10.0.0.1", "node 4711 was removed"),
            Some(0),
            "another reason"
        );
        assert_eq!(due(QUIET_MS, "10.0.0.1", STRANGER), Some(500));
        assert_eq!(due(QUIET_MS * 3 - 1, "10.0.0.1", STRANGER), None);
        assert_eq!(due(QUIET_MS * 3, "10.0.0.1", STRANGER), Some(1));
    }

    #[test]
    fn many_strangers_cause_a_bounded_number_of_lines() {
        let (warnings, start) = (PeerWarnings::default(), BootTime::default());
        let lines = |ms: u64| {
            (0..1_000)
                .filter(|n| {
                    warnings
                        .repeated_if_due(start.plus_ms(ms), &format!("10.0.0.{n}"), STRANGER)
                        .is_some()
                })
                .count()
        };
        assert_eq!((lines(0), lines(1)), (KINDS_MAX, 0));
        assert_eq!(lines(QUIET_MS + 1), KINDS_MAX, "a minute later");
    }
}
