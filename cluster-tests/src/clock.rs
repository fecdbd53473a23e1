//! Timestamps for the history. They come from `CLOCK_MONOTONIC`, so they are comparable across
//! threads and processes.

use std::time::Duration;

/// Returns the monotonic time in microseconds.
pub fn now_us() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    let seconds = u64::try_from(now.tv_sec).expect("the monotonic clock is never negative");
    let nanoseconds = u64::try_from(now.tv_nsec).expect("the monotonic clock is never negative");
    seconds * 1_000_000 + nanoseconds / 1_000
}

/// Blocks the current thread. To wait for a condition, use [`crate::conditions`] instead.
pub fn sleep(duration: Duration) {
    let deadline =
        now_us() + u64::try_from(duration.as_micros()).expect("the duration fits in a u64");
    loop {
        let now = now_us();
        if now >= deadline {
            return;
        }
        std::thread::park_timeout(Duration::from_micros(deadline - now));
    }
}
