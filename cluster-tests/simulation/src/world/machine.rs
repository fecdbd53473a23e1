//! A host with its clocks and at most one process.
//!
//! A process is a tokio runtime with paused time that runs for one millisecond per turn. Its
//! timers, including openraft's, therefore follow the host's boot clock. Dropping the runtime kills
//! the process.

use super::shims::{advance, paused_runtime};
use curfew_platform::clock::{BootTime, Clock, DRIFT_PPM, ManualClock, wait};
use simulated_machine::network::{self, Host, now_ms};
use simulated_machine::rng::uniform;
use std::time::Duration;
use tokio::runtime::Runtime;

/// Simulated time starts at 2026-01-01T10:00:00Z.
pub(super) const START_WALL_MS: u64 = 1_767_261_600_000;
const NS_PER_MS: u64 = 1_000_000;
/// The smallest wall clock jump that is reliably detected. The guarantees don't cover shorter
/// freezes.
pub(super) const JUMP_MIN_MS: u64 = 200;
/// A wall clock with a larger offset is certain to be ahead of cluster time.
const AHEAD_MIN_MS: i64 = 60_000;

pub(super) struct Machine {
    pub(super) host: Host,
    /// The number of faults that currently stop the process while the clocks keep running.
    pub(super) pauses: u32,
    /// The number of active faults that stop both the process and the boot clock, like a VM pause.
    pub(super) freezes: u32,
    pub(super) wall_offset_ms: i64,
    boot_ns: u64,
    /// Boot clock advance per simulated millisecond, including drift.
    ns_per_tick: u64,
    process: Option<Process>,
}

struct Process {
    runtime: Runtime,
    manual_clock: ManualClock,
    /// The boot time that the runtime's timers have been advanced to.
    timers_ms: u64,
    /// Samples the process's clocks so that it can detect jumps.
    read_clocks: Box<dyn Fn()>,
    /// The wall clock offset when the process last ran.
    last_offset_ms: i64,
    frozen_ms: i64,
}

impl Process {
    /// Whether changing the wall clock offset to `offset_ms` would make a freeze undetectable,
    /// which the guarantees don't cover.
    fn is_freeze_hidden(&self, offset_ms: i64) -> bool {
        let step_ms = self.frozen_ms + offset_ms - self.last_offset_ms;
        let is_jump = step_ms.unsigned_abs() >= JUMP_MIN_MS
            && (step_ms > 0 || self.last_offset_ms > AHEAD_MIN_MS);
        self.frozen_ms > 0 && !is_jump
    }

    fn set_clocks(&self, boot: BootTime, offset_ms: i64) {
        let wall_ms = (START_WALL_MS + now_ms()).saturating_add_signed(offset_ms);
        self.manual_clock.set(boot, wall_ms);
    }
}

impl Machine {
    pub(super) fn new(host: Host) -> Self {
        Self {
            host,
            pauses: 0,
            freezes: 0,
            wall_offset_ms: 0,
            boot_ns: uniform(100_000..=10_000_000) * NS_PER_MS,
            ns_per_tick: NS_PER_MS - DRIFT_PPM + DRIFT_PPM * uniform(0..=2),
            process: None,
        }
    }

    pub(super) fn has_process(&self) -> bool {
        self.process.is_some()
    }

    pub(super) fn is_running(&self) -> bool {
        self.has_process() && self.pauses + self.freezes == 0
    }

    /// Starts a process, and returns its clock.
    pub(super) fn start(&mut self) -> Clock {
        let (clock, manual_clock) = Clock::manual();
        let reader = clock.clone();
        self.process = Some(Process {
            runtime: paused_runtime(),
            manual_clock,
            timers_ms: self.boot_ns / NS_PER_MS,
            read_clocks: Box::new(move || _ = reader.read()),
            last_offset_ms: self.wall_offset_ms,
            frozen_ms: 0,
        });
        network::with(|network| network.power_on(self.host));
        self.update_clocks();
        clock
    }

    /// Overrides how the clocks are sampled, for a process with its own jump detection.
    pub(super) fn set_clock_reader(&mut self, read: impl Fn() + 'static) {
        self.process
            .as_mut()
            .expect("the process has started")
            .read_clocks = Box::new(read);
    }

    pub(super) fn kill(&mut self) {
        self.process = None;
    }

    /// Spawns a task in the current process, if any.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(process) = &self.process {
            process.runtime.spawn(task);
        }
    }

    /// Advances the machine by one simulated millisecond.
    pub(super) fn tick(&mut self) {
        if self.freezes == 0 {
            self.boot_ns += self.ns_per_tick;
        } else if let Some(process) = &mut self.process {
            process.frozen_ms += 1;
        }
        if !self.is_running() {
            return;
        }
        self.update_clocks();
        network::with(|network| network.current_host = self.host);
        let process = self.process.as_mut().expect("the process is running");
        let now_ms = self.boot_ns / NS_PER_MS;
        let elapsed_ms = now_ms - std::mem::replace(&mut process.timers_ms, now_ms);
        process.runtime.block_on(async {
            if elapsed_ms > 1 {
                advance(Duration::from_millis(elapsed_ms - 1)).await;
            }
            // Paused time advances only when no task can run.
            if elapsed_ms > 0 {
                wait::sleep(Duration::from_millis(1)).await;
            }
        });
    }

    /// Updates the process's clocks. If a clock step would mask a freeze, the process observes the
    /// freeze first.
    fn update_clocks(&mut self) {
        let boot = BootTime(self.boot_ns / 1000);
        let offset_ms = self.wall_offset_ms;
        let process = self.process.as_mut().expect("the process is running");
        if process.is_freeze_hidden(offset_ms) {
            process.set_clocks(boot, process.last_offset_ms);
            (process.read_clocks)();
        }
        process.set_clocks(boot, offset_ms);
        if (process.frozen_ms, process.last_offset_ms) != (0, offset_ms) {
            process.frozen_ms = 0;
            process.last_offset_ms = offset_ms;
            (process.read_clocks)();
        }
    }
}
