//! Estimates the longest time that incoming data could have spent in the socket buffer.
//!
//! The kernel accepts data while a process is stopped or a thread is blocked, and a read does not
//! report the data's age. Each listener thread therefore records when it runs.

use super::connections::entrance_delay_us;
use curfew_platform::clock::{BootTime, Clock, wait};
use std::cell::Cell;
use std::time::Duration;

const TICK_INTERVAL: Duration = Duration::from_millis(50);

thread_local! {
    static CLOCK: Clock = Clock::system();
    /// This thread's three most recent ticks, oldest first. After a stall, the next tick may fire
    /// before the thread has polled its sockets, so the last tick before the stall is retained for
    /// two more ticks.
    static RECENT_TICKS: Cell<Option<[BootTime; 3]>> = const { Cell::new(None) };
}

/// Spawns a task that records ticks on this thread until its runtime shuts down.
pub(crate) fn start_stall_monitor() {
    if RECENT_TICKS
        .replace(Some([CLOCK.with(Clock::boot); 3]))
        .is_some()
    {
        return;
    }
    actix_rt::spawn(async {
        let mut ticks = wait::ticker(TICK_INTERVAL);
        loop {
            ticks.next().await;
            let now = CLOCK.with(Clock::boot);
            RECENT_TICKS.set(
                RECENT_TICKS
                    .get()
                    .map(|[_, second, third]| [second, third, now]),
            );
        }
    });
}

/// Returns the earliest time at which the data that just woke the current task could have arrived.
pub fn earliest_arrival(clock: &Clock) -> BootTime {
    let now = clock.boot();
    let waited_us = RECENT_TICKS
        .get()
        .map_or(0, |[oldest, ..]| CLOCK.with(Clock::boot).us_since(oldest));
    BootTime(now.0.saturating_sub(waited_us + entrance_delay_us()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[actix_rt::test]
    async fn estimate_includes_stall_even_after_next_tick() {
        let clock = Clock::system();
        start_stall_monitor();
        let before = clock.boot();
        wait::sleep_thread(4 * TICK_INTERVAL);
        let initial_ticks = RECENT_TICKS.get();
        while RECENT_TICKS.get() == initial_ticks {
            wait::sleep(Duration::from_millis(1)).await;
        }
        assert!(earliest_arrival(&clock) <= before);
        let deadline = wait::Deadline::after(Duration::from_secs(120));
        while earliest_arrival(&clock) <= before.plus_ms(100) {
            assert!(
                !deadline.has_passed(),
                "the estimate never recovered from the stall"
            );
            wait::sleep(TICK_INTERVAL).await;
        }
    }
}
