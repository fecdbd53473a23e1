//! Measures scheduling latency while a test runs.
//!
//! A node can meet a deadline only if the kernel schedules it promptly. On a busy machine, every
//! handoff between threads can add a delay. A test that asserts a time limit therefore measures
//! this latency concurrently and extends the limit by only that much.

use crate::clock::{now_us, park};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// Roughly the time that a node waits between rounds.
const NAP: Duration = Duration::from_millis(5);

/// A background thread that tracks how late it wakes from short sleeps.
#[derive(Debug)]
pub struct Lateness {
    over: Arc<AtomicBool>,
    worst_us: Arc<AtomicU64>,
    thread: Option<JoinHandle<()>>,
}

impl Lateness {
    #[must_use]
    pub fn begin() -> Self {
        let (over, worst_us) = (
            Arc::new(AtomicBool::new(false)),
            Arc::new(AtomicU64::new(0)),
        );
        let (theirs, worst) = (Arc::clone(&over), Arc::clone(&worst_us));
        let thread = std::thread::spawn(move || {
            while !theirs.load(Ordering::SeqCst) {
                let before = now_us();
                park(NAP);
                let late =
                    (now_us() - before).saturating_sub(u64::try_from(NAP.as_micros()).unwrap_or(0));
                worst.fetch_max(late, Ordering::SeqCst);
            }
        });
        Self {
            over,
            worst_us,
            thread: Some(thread),
        }
    }

    /// Stops measuring and returns the longest delay observed.
    #[must_use]
    pub fn worst(mut self) -> Duration {
        self.over.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            thread.join().expect("it only sleeps");
        }
        Duration::from_micros(self.worst_us.load(Ordering::SeqCst))
    }
}

impl Drop for Lateness {
    fn drop(&mut self) {
        self.over.store(true, Ordering::SeqCst);
    }
}
