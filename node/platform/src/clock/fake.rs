//! Clocks for tests: one that advances only when the test moves it, and a wall clock that a test
//! can skew through a file.

use super::BootTime;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, Ordering};

/// Nonzero, so that tests catch code that treats a boot time of zero as "never".
const BOOT_AT_FIRST: BootTime = BootTime(1_000_000_000);
/// 2026-01-01T10:00:00Z.
const WALL_MS_AT_FIRST: i64 = 1_767_261_600_000;

/// Controls a clock created by [`Clock::manual`](super::Clock::manual). Clones control the same
/// clock.
#[derive(Clone, Debug)]
pub struct ManualClock(Arc<Hands>);

#[derive(Debug)]
struct Hands {
    boot_us: AtomicU64,
    wall_ms: AtomicI64,
    synchronised: AtomicBool,
}

impl ManualClock {
    pub(super) fn new() -> Self {
        Self(Arc::new(Hands {
            boot_us: AtomicU64::new(BOOT_AT_FIRST.0),
            wall_ms: AtomicI64::new(WALL_MS_AT_FIRST),
            synchronised: AtomicBool::new(false),
        }))
    }

    /// Advances both the boot clock and the wall clock.
    pub fn advance_ms(&self, ms: u64) {
        self.0
            .boot_us
            .fetch_add(ms.saturating_mul(1000), Ordering::SeqCst);
        self.step_wall_ms(i64::try_from(ms).unwrap_or(i64::MAX));
    }

    /// Moves only the wall clock, forward or back by `ms` milliseconds.
    pub fn step_wall_ms(&self, ms: i64) {
        self.0.wall_ms.fetch_add(ms, Ordering::SeqCst);
    }

    /// Sets both clocks, for simulations that manage time themselves.
    pub fn show(&self, boot: BootTime, wall_ms: u64) {
        self.0.boot_us.store(boot.0, Ordering::SeqCst);
        self.0
            .wall_ms
            .store(i64::try_from(wall_ms).unwrap_or(i64::MAX), Ordering::SeqCst);
    }

    /// Sets whether the kernel reports a synchronized clock.
    #[cfg(test)]
    pub(crate) fn synchronise(&self, synchronised: bool) {
        self.0.synchronised.store(synchronised, Ordering::SeqCst);
    }

    pub(super) fn synchronised(&self) -> bool {
        self.0.synchronised.load(Ordering::SeqCst)
    }

    pub(super) fn boot(&self) -> BootTime {
        BootTime(self.0.boot_us.load(Ordering::SeqCst))
    }

    pub(super) fn wall_ms(&self) -> u64 {
        u64::try_from(self.0.wall_ms.load(Ordering::SeqCst)).unwrap_or(0)
    }
}

/// How long the offset is cached before the file is read again.
const OFFSET_LIFE_US: u64 = 10_000;

/// The offset that a test applies to the wall clock. The file contains signed milliseconds,
/// optionally followed by the word `synchronised` or `unsynchronised`, which overrides the kernel's
/// report.
#[derive(Debug)]
pub(super) struct WallOffset {
    file: PathBuf,
    ms: AtomicI64,
    synchronised: AtomicU8,
    read_at_us: AtomicU64,
}

impl WallOffset {
    pub(super) fn in_file(file: PathBuf) -> Self {
        Self {
            file,
            ms: AtomicI64::new(0),
            synchronised: AtomicU8::new(AS_IT_IS),
            read_at_us: AtomicU64::new(0),
        }
    }

    /// Returns the current offset, or the last known one if the file cannot be read.
    pub(super) fn ms(&self, now: BootTime) -> i64 {
        self.read_if_due(now);
        self.ms.load(Ordering::Relaxed)
    }

    /// Returns the override for the kernel's synchronization status, if any.
    pub(super) fn synchronised(&self, now: BootTime) -> Option<bool> {
        self.read_if_due(now);
        match self.synchronised.load(Ordering::Relaxed) {
            AS_IT_IS => None,
            word => Some(word == SYNCHRONISED),
        }
    }

    fn read_if_due(&self, now: BootTime) {
        let read_at = BootTime(self.read_at_us.load(Ordering::Relaxed));
        if now.us_since(read_at) < OFFSET_LIFE_US {
            return;
        }
        self.read_at_us.store(now.0, Ordering::Relaxed);
        let text = std::fs::read_to_string(&self.file).unwrap_or_default();
        let mut words = text.split_whitespace();
        if let Some(ms) = words.next().and_then(|ms| ms.parse().ok()) {
            self.ms.store(ms, Ordering::Relaxed);
            let word = match words.next() {
                Some("synchronised") => SYNCHRONISED,
                Some("unsynchronised") => UNSYNCHRONISED,
                _ => AS_IT_IS,
            };
            self.synchronised.store(word, Ordering::Relaxed);
        }
    }
}

const AS_IT_IS: u8 = 0;
const SYNCHRONISED: u8 = 1;
const UNSYNCHRONISED: u8 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_follows_its_file_and_survives_its_loss() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("offset");
        let offset = WallOffset::in_file(file.clone());
        std::fs::write(&file, "-90000\n").unwrap();
        assert_eq!(offset.ms(BootTime(50_000)), -90_000);
        std::fs::write(&file, "5").unwrap();
        assert_eq!(
            offset.ms(BootTime(59_999)),
            -90_000,
            "read again before its time"
        );
        assert_eq!(
            (
                offset.ms(BootTime(60_000)),
                offset.synchronised(BootTime(60_000))
            ),
            (5, None)
        );
        std::fs::write(&file, "5 synchronised").unwrap();
        assert_eq!(offset.synchronised(BootTime(75_000)), Some(true));
        std::fs::remove_file(&file).unwrap();
        assert_eq!(offset.ms(BootTime(90_000)), 5);
    }
}
