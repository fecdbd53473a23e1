//! Measures scheduling latency while a test runs.
//!
//! A node can meet a deadline only if the kernel schedules it promptly. On a busy machine, every
//! handoff between threads can add a delay. A test that asserts a time limit therefore measures
//! this latency concurrently and extends the limit by only that much.

use crate::clock::{now_us, sleep};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// Roughly the time that a node waits between rounds.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);

/// A background thread that tracks how late it wakes from short sleeps.
#[derive(Debug)]
pub struct LatencyMonitor {
    stop: Arc<AtomicBool>,
    max_delay_us: Arc<AtomicU64>,
    thread: Option<JoinHandle<()>>,
}

impl LatencyMonitor {
    pub fn start() -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let max_delay_us = Arc::new(AtomicU64::new(0));
        let thread_stop = Arc::clone(&stop);
        let thread_max = Arc::clone(&max_delay_us);
        let thread = std::thread::spawn(move || {
            while !thread_stop.load(Ordering::SeqCst) {
                let start_us = now_us();
                sleep(SAMPLE_INTERVAL);
                let delay_us = (now_us() - start_us)
                    .saturating_sub(u64::try_from(SAMPLE_INTERVAL.as_micros()).unwrap_or(0));
                thread_max.fetch_max(delay_us, Ordering::SeqCst);
            }
        });
        Self {
            stop,
            max_delay_us,
            thread: Some(thread),
        }
    }

    /// Stops measuring and returns the longest delay observed.
    pub fn finish(mut self) -> Duration {
        self.stop.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            thread.join().expect("the monitor does not panic");
        }
        Duration::from_micros(self.max_delay_us.load(Ordering::SeqCst))
    }
}

impl Drop for LatencyMonitor {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
    }
}
