//! Chooses the timeline in which this process proposes writes.
//!
//! A snapshot of a virtual machine can include its memory, so a rollback doesn't always start a new
//! process. The wall clock jumps when such a machine resumes, and that also starts a new timeline.

use bytes::Bytes;
use curfew_model::codec;
use curfew_model::command::{Command, Request};
use curfew_model::domain::Timestamp;
use curfew_platform::clock::{Clock, wait};
use curfew_platform::random;
use curfew_state::View;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

const CLOCK_READ_INTERVAL: Duration = Duration::from_secs(1);
const CLOCK_JUMP_MS: u64 = 3_000;

pub(super) struct Timeline {
    clock: Clock,
    current: Mutex<Current>,
}

struct Current {
    id: u64,
    last_wall_ms: u64,
}

impl Current {
    fn new(wall_ms: u64) -> Self {
        Self {
            // A rollback may also restore the state of the random number generator.
            id: u64::from_be_bytes(random::bytes()) ^ wall_ms,
            last_wall_ms: wall_ms,
        }
    }

    fn id_at(&mut self, wall_ms: u64) -> u64 {
        if wall_ms.abs_diff(self.last_wall_ms) > CLOCK_JUMP_MS {
            *self = Self::new(wall_ms);
        }
        self.last_wall_ms = wall_ms;
        self.id
    }
}

impl Timeline {
    /// Keeps reading the clock in the background, so that idle time doesn't look like a jump.
    pub(super) fn start(clock: Clock) -> Arc<Self> {
        let current = Mutex::new(Current::new(clock.wall_ms()));
        let timeline = Arc::new(Self { clock, current });
        let weak = Arc::downgrade(&timeline);
        tokio::spawn(async move {
            while let Some(timeline) = weak.upgrade() {
                timeline.refresh_id();
                wait::sleep(CLOCK_READ_INTERVAL).await;
            }
        });
        timeline
    }

    fn refresh_id(&self) -> u64 {
        let mut current = self.current.lock();
        current.id_at(self.clock.wall_ms())
    }

    /// Returns the request that begins this timeline, unless it has already begun. Every batch
    /// repeats the request until it is applied, so no write can be committed before it.
    pub(super) fn begin_request(&self, view: &View, now: Timestamp) -> Option<Bytes> {
        let id = self.refresh_id();
        let state = view.read();
        if state.cluster().is_none() || state.history_point().timeline == Some(id) {
            return None;
        }
        let request = Request {
            id: random::command_id(),
            created_at: now.max(state.last_applied_at()),
            command: Command::BeginTimeline(id),
            idempotency: None,
            sequence_id: None,
        };
        Some(codec::encode(&request).into())
    }
}

#[cfg(test)]
mod tests {
    use super::Current;

    #[test]
    fn only_a_clock_jump_starts_a_new_timeline() {
        let mut current = Current::new(0);
        let first = current.id;
        for second in 1..=100 {
            assert_eq!(current.id_at(second * 1_000), first);
        }
        let resumed = current.id_at(110_000);
        assert_ne!(resumed, first);
        assert_eq!(current.id_at(111_000), resumed);
    }
}
