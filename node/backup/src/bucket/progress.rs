//! Shows the operator of a command that a bucket is still being read.

use curfew_platform::clock::wait::Deadline;
use parking_lot::Mutex;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(3);

/// Prints a line of progress every few seconds.
pub struct ProgressReporter {
    print: fn(&str),
    downloaded_bytes: AtomicU64,
    next_line: Mutex<Deadline>,
}

impl ProgressReporter {
    pub fn new(print: fn(&str)) -> Self {
        Self {
            print,
            downloaded_bytes: AtomicU64::new(0),
            next_line: Mutex::new(Deadline::after(INTERVAL)),
        }
    }

    pub(super) fn record_download(&self, bytes: u64) {
        let before = self.downloaded_bytes.fetch_add(bytes, Ordering::Relaxed);
        let mebibytes = (before + bytes) >> 20;
        if mebibytes > before >> 20 {
            self.report(format_args!("downloaded {mebibytes} MiB"));
        }
    }

    pub(super) fn report(&self, message: fmt::Arguments<'_>) {
        let mut next_line = self.next_line.lock();
        if next_line.has_passed() {
            *next_line = Deadline::after(INTERVAL);
            (self.print)(&message.to_string());
        }
    }
}

impl fmt::Debug for ProgressReporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProgressReporter").finish_non_exhaustive()
    }
}
