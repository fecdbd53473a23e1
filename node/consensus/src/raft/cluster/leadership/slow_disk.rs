//! Detects a disk that is too slow for the cluster, based on how long committed entries wait to be
//! applied.
//!
//! A slow log sync on the leader delays nothing, because the other members also make entries
//! durable. However, applying stalls when the disk is so slow that too many rows are queued for the
//! tables, and every write through this leader then times out.

use curfew_model::domain::LogIndex;

/// An entry is slow if it stays unapplied for this many checks (2 s at 5 checks per second).
const SLOW_ENTRY_CHECKS: u32 = 10;

/// Tracks one committed entry at a time. It counts checks instead of elapsed time, so that a paused
/// machine is not mistaken for a slow disk.
#[derive(Default)]
pub(crate) struct SlowDiskDetector {
    /// The tracked entry's index, and the number of checks for which it has been unapplied.
    pending: Option<(LogIndex, u32)>,
    /// The total number of checks spent on consecutive slow entries.
    slow_checks: u32,
}

impl SlowDiskDetector {
    /// Records a check and returns the number of checks for which the disk has been slow.
    pub(crate) fn record_check(&mut self, committed: LogIndex, applied: LogIndex) -> u32 {
        let Some((index, checks)) = self.pending else {
            self.pending = (committed > applied).then_some((committed, 1));
            return self.slow_checks;
        };
        let slow_checks = if checks < SLOW_ENTRY_CHECKS {
            0
        } else {
            self.slow_checks.saturating_add(checks)
        };
        if index <= applied {
            self.pending = None;
            self.slow_checks = slow_checks;
        } else {
            self.pending = Some((index, checks.saturating_add(1)));
        }
        self.slow_checks.max(slow_checks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates entries that each take `checks` checks to apply, and returns the final count.
    fn simulate_entries(detector: &mut SlowDiskDetector, entries: u64, checks: u32) -> u32 {
        for _ in 0..entries {
            (0..checks).for_each(|_| _ = detector.record_check(2, 1));
            detector.record_check(2, 2);
        }
        detector.record_check(2, 2)
    }

    #[test]
    fn only_consecutive_slow_entries_accumulate() {
        let mut detector = SlowDiskDetector::default();
        assert_eq!(simulate_entries(&mut detector, 100, 9), 0);
        assert_eq!(simulate_entries(&mut detector, 3, 10), 30);
        assert_eq!(
            simulate_entries(&mut detector, 1, 1),
            0,
            "one fast entry resets the count"
        );
    }

    #[test]
    fn stalled_disk_is_detected_while_entry_is_pending() {
        let mut detector = SlowDiskDetector::default();
        (0..20).for_each(|_| _ = detector.record_check(2, 1));
        assert_eq!(detector.record_check(2, 1), 20);
    }

    #[test]
    fn idle_checks_do_not_reset_slow_disk_detection() {
        let mut detector = SlowDiskDetector::default();
        assert_eq!(simulate_entries(&mut detector, 1, 20), 20);
        assert_eq!(
            (0..1_000).map(|_| detector.record_check(2, 2)).last(),
            Some(20)
        );
    }
}
