//! A host with its clocks and at most one process.
//!
//! A process is a tokio runtime whose time is paused, and which runs for a millisecond when its turn comes.
//! So its timers follow the boot clock of its host, those of openraft too. To kill it is to drop it.

use super::own_build::{advance, paused_runtime};
use curfew_base::clock::{BootTime, Clock, DRIFT_PPM, ManualClock, wait};
use simulated_machine::chance::within;
use simulated_machine::network::{self, Host, now_ms};
use std::time::Duration;
use tokio::runtime::Runtime;

/// True time at the start of each simulation: 2026-01-01T10:00:00Z.
pub(super) const WALL_MS_AT_START: u64 = 1_767_261_600_000;
const NS_PER_MS: u64 = 1_000_000;

pub(super) struct Machine {
    pub(super) host: Host,
    /// How many faults stop the process at present, while the clocks go on.
    pub(super) pauses: u32,
    /// How many faults stop the process and the boot clock, as the pause of a virtual machine does.
    pub(super) freezes: u32,
    pub(super) wall_offset_ms: i64,
    boot_ns: u64,
    /// How far the boot clock advances in a true millisecond.
    ns_per_tick: u64,
    process: Option<Process>,
}

struct Process {
    runtime: Runtime,
    hands: ManualClock,
    /// The boot clock up to which the timers of the runtime have run.
    timers_ms: u64,
}

impl Machine {
    pub(super) fn new(host: Host) -> Self {
        Self {
            host,
            pauses: 0,
            freezes: 0,
            wall_offset_ms: 0,
            boot_ns: within(100_000..=10_000_000) * NS_PER_MS,
            ns_per_tick: NS_PER_MS - DRIFT_PPM + DRIFT_PPM * within(0..=2),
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
        let (clock, hands) = Clock::manual();
        self.process = Some(Process {
            runtime: paused_runtime(),
            hands,
            timers_ms: self.boot_ns / NS_PER_MS,
        });
        network::with(|network| network.power_on(self.host));
        self.set_hands();
        clock
    }

    pub(super) fn kill(&mut self) {
        self.process = None;
    }

    /// Gives the process a task, if there is a process.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(process) = &self.process {
            process.runtime.spawn(task);
        }
    }

    /// Lets a true millisecond pass.
    pub(super) fn tick(&mut self) {
        if self.freezes == 0 {
            self.boot_ns += self.ns_per_tick;
        }
        if !self.is_running() {
            return;
        }
        self.set_hands();
        network::with(|network| network.current = self.host);
        let process = self.process.as_mut().expect("it is running");
        let now_ms = self.boot_ns / NS_PER_MS;
        let owed_ms = now_ms - std::mem::replace(&mut process.timers_ms, now_ms);
        process.runtime.block_on(async {
            if owed_ms > 1 {
                advance(Duration::from_millis(owed_ms - 1)).await;
            }
            // Paused time advances only when no task can run.
            if owed_ms > 0 {
                wait::sleep(Duration::from_millis(1)).await;
            }
        });
    }

    fn set_hands(&self) {
        let wall_ms = (WALL_MS_AT_START + now_ms()).saturating_add_signed(self.wall_offset_ms);
        if let Some(process) = &self.process {
            process.hands.show(BootTime(self.boot_ns / 1000), wall_ms);
        }
    }
}
