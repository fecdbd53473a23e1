//! Tracks when a write arrived, which determines its age.
//!
//! A client that receives no response gives up and sends a newer write to another node. A node that
//! was stalled must therefore not execute the requests that were waiting in its sockets.
//!
//! `connection/src/arrival_time.rs` estimates how long a request waited there.

use curfew_platform::clock::BootTime;
use curfew_state::PUT_AGE_MAX_MS;
use std::cell::Cell;

/// The earliest time at which a client may have started waiting for its next response.
pub struct Arrival(Cell<BootTime>);

impl Arrival {
    pub fn new(since: BootTime) -> Self {
        Self(Cell::new(since))
    }

    pub fn since(&self) -> BootTime {
        self.0.get()
    }

    /// Records that any data read from now on arrived no earlier than `time`.
    pub fn advance_to(&self, time: BootTime) {
        self.0.set(self.since().max(time));
    }

    /// Returns whether a write that arrived at this time is too old to execute at `now`.
    pub fn is_late(&self, now: BootTime) -> bool {
        now.ms_since(self.since()) > PUT_AGE_MAX_MS
    }

    /// Returns whether such a write has used up a quarter of its time.
    pub fn is_aging(&self, now: BootTime) -> bool {
        now.ms_since(self.since()) > PUT_AGE_MAX_MS / 4
    }

    /// Records that a pipelined command has finished. Clients expect long pipelines to take a
    /// while, so the next command's age is measured from `started`. After a stall, the arrival time
    /// is left unchanged so that all queued commands remain late.
    pub fn record_progress(&self, started: BootTime, now: BootTime) {
        if !self.is_late(now) {
            self.advance_to(started);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pipelined_commands_are_late_only_after_a_stall() {
        let at = |ms| BootTime(0).plus_ms(ms);
        let arrival = Arrival::new(at(0));
        for step in 0..100 {
            arrival.record_progress(at(step * 100), at(step * 100 + 100));
        }
        assert!(!arrival.is_late(at(10_000)));
        arrival.record_progress(at(10_000), at(12_000));
        arrival.record_progress(at(12_000), at(12_001));
        assert!(
            arrival.is_late(at(12_001)),
            "a fast rejection must not count as progress"
        );
        arrival.advance_to(at(12_000));
        assert!(!arrival.is_late(at(12_001)));
    }
}
