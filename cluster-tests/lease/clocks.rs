//! A machine's clocks. The boot clock runs slightly fast or slow, and stops while the machine is
//! paused. The wall clock keeps running during a pause.

/// Microseconds of true time, which no simulated process can read.
pub(crate) type TrueTime = u64;

/// The base time for all wall clocks, in Unix milliseconds.
pub(crate) const WALL_MS: u64 = 1_767_261_600_000;

pub(crate) struct MachineClocks {
    /// When the boot clock last changed rate or resumed.
    since: TrueTime,
    /// The boot clock's value at `since`.
    boot_ns: u64,
    /// Positive if the boot clock runs fast.
    drift_ppm: i64,
    /// The wall clock's offset from [`WALL_MS`] plus the boot clock.
    wall_offset_us: i64,
}

impl MachineClocks {
    pub(crate) fn new(now: TrueTime, boot_us: u64, wall_offset_us: i64, drift_ppm: i64) -> Self {
        Self {
            since: now,
            boot_ns: boot_us * 1000,
            drift_ppm,
            wall_offset_us,
        }
    }

    fn boot_ns(&self, now: TrueTime) -> u64 {
        // Before `since`, the machine is paused.
        let elapsed = now.saturating_sub(self.since);
        self.boot_ns + elapsed * (1_000_000i64 + self.drift_ppm) as u64 / 1000
    }

    pub(crate) fn boot_us(&self, now: TrueTime) -> u64 {
        self.boot_ns(now) / 1000
    }

    pub(crate) fn wall_ms(&self, now: TrueTime) -> u64 {
        WALL_MS + ((self.boot_us(now) as i64 + self.wall_offset_us) / 1000) as u64
    }

    pub(crate) fn set_drift(&mut self, now: TrueTime, drift_ppm: i64) {
        self.boot_ns = self.boot_ns(now);
        self.since = now.max(self.since);
        self.drift_ppm = drift_ppm;
    }

    pub(crate) fn step_wall_clock(&mut self, us: i64) {
        self.wall_offset_us += us;
    }

    /// Stops the boot clock until `until`, while the wall clock keeps running.
    pub(crate) fn pause(&mut self, now: TrueTime, until: TrueTime) {
        self.boot_ns = self.boot_ns(now);
        let from = now.max(self.since);
        if until > from {
            self.wall_offset_us += (until - from) as i64;
            self.since = until;
        }
    }
}
