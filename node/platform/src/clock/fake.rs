//! Clocks for tests: one that advances only when the test moves it, and a wall clock that a test
//! can skew through a file.

use super::BootTime;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, Ordering};

/// Nonzero, so that tests catch code that treats a boot time of zero as "never".
const INITIAL_BOOT_TIME: BootTime = BootTime(1_000_000_000);
/// 2026-01-01T10:00:00Z.
const INITIAL_WALL_MS: i64 = 1_767_261_600_000;

/// Controls a clock from [`Clock::manual`](super::Clock::manual). Clones control the same clock.
#[derive(Clone, Debug)]
pub struct ManualClock(Arc<ManualClockState>);

#[derive(Debug)]
struct ManualClockState {
    boot_us: AtomicU64,
    wall_ms: AtomicI64,
    is_synchronized: AtomicBool,
}

impl ManualClock {
    pub(super) fn new() -> Self {
        Self(Arc::new(ManualClockState {
            boot_us: AtomicU64::new(INITIAL_BOOT_TIME.0),
            wall_ms: AtomicI64::new(INITIAL_WALL_MS),
            is_synchronized: AtomicBool::new(false),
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
    pub fn set(&self, boot: BootTime, wall_ms: u64) {
        self.0.boot_us.store(boot.0, Ordering::SeqCst);
        self.0
            .wall_ms
            .store(i64::try_from(wall_ms).unwrap_or(i64::MAX), Ordering::SeqCst);
    }

    #[cfg(test)]
    pub(crate) fn set_synchronized(&self, is_synchronized: bool) {
        self.0
            .is_synchronized
            .store(is_synchronized, Ordering::SeqCst);
    }

    pub(super) fn is_synchronized(&self) -> bool {
        self.0.is_synchronized.load(Ordering::SeqCst)
    }

    pub(super) fn boot(&self) -> BootTime {
        BootTime(self.0.boot_us.load(Ordering::SeqCst))
    }

    pub(super) fn wall_ms(&self) -> u64 {
        u64::try_from(self.0.wall_ms.load(Ordering::SeqCst)).unwrap_or(0)
    }
}

/// How long the offset is cached before the file is read again.
const OFFSET_TTL_US: u64 = 10_000;

/// The offset that a test applies to the wall clock. The file contains signed milliseconds,
/// optionally followed by the word `synchronised` or `unsynchronised`, which overrides the kernel's
/// report.
#[derive(Debug)]
pub(super) struct WallOffset {
    file: PathBuf,
    ms: AtomicI64,
    sync_override: AtomicU8,
    read_at_us: AtomicU64,
}

impl WallOffset {
    pub(super) fn from_file(file: PathBuf) -> Self {
        Self {
            file,
            ms: AtomicI64::new(0),
            sync_override: AtomicU8::new(NO_OVERRIDE),
            read_at_us: AtomicU64::new(0),
        }
    }

    /// Returns the current offset, or the last known one if the file cannot be read.
    pub(super) fn offset_ms(&self, now: BootTime) -> i64 {
        self.reload_if_stale(now);
        self.ms.load(Ordering::Relaxed)
    }

    /// Returns whether to report the clock as synchronized, or `None` to ask the kernel.
    pub(super) fn sync_override(&self, now: BootTime) -> Option<bool> {
        self.reload_if_stale(now);
        match self.sync_override.load(Ordering::Relaxed) {
            NO_OVERRIDE => None,
            status => Some(status == SYNCHRONIZED),
        }
    }

    fn reload_if_stale(&self, now: BootTime) {
        let read_at = BootTime(self.read_at_us.load(Ordering::Relaxed));
        if now.us_since(read_at) < OFFSET_TTL_US {
            return;
        }
        self.read_at_us.store(now.0, Ordering::Relaxed);
        let text = std::fs::read_to_string(&self.file).unwrap_or_default();
        let mut words = text.split_whitespace();
        if let Some(ms) = words.next().and_then(|ms| ms.parse().ok()) {
            self.ms.store(ms, Ordering::Relaxed);
            let status = match words.next() {
                Some("synchronised") => SYNCHRONIZED,
                Some("unsynchronised") => UNSYNCHRONIZED,
                _ => NO_OVERRIDE,
            };
            self.sync_override.store(status, Ordering::Relaxed);
        }
    }
}

const NO_OVERRIDE: u8 = 0;
const SYNCHRONIZED: u8 = 1;
const UNSYNCHRONIZED: u8 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_reloads_from_file_and_survives_file_deletion() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("offset");
        let offset = WallOffset::from_file(file.clone());
        std::fs::write(&file, "-90000\n").unwrap();
        assert_eq!(offset.offset_ms(BootTime(50_000)), -90_000);
        std::fs::write(&file, "5").unwrap();
        assert_eq!(
            offset.offset_ms(BootTime(59_999)),
            -90_000,
            "the cached offset is still valid"
        );
        assert_eq!(
            (
                offset.offset_ms(BootTime(60_000)),
                offset.sync_override(BootTime(60_000))
            ),
            (5, None)
        );
        std::fs::write(&file, "5 synchronised").unwrap();
        assert_eq!(offset.sync_override(BootTime(75_000)), Some(true));
        std::fs::remove_file(&file).unwrap();
        assert_eq!(offset.offset_ms(BootTime(90_000)), 5);
    }
}
