//! Detects file writes that hang, as they can on a network file system.

use curfew_platform::clock::wait::Deadline;
use parking_lot::Mutex;
use std::io::{self, Write};
use std::sync::{Arc, Weak};
use std::time::Duration;

const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The writes in progress, each with the deadline for its next sign of progress.
#[derive(Default)]
pub(super) struct StallDetector(Mutex<Vec<Weak<Mutex<Deadline>>>>);

/// A write that counts as in progress until this is dropped.
pub(super) struct WatchedWrite(Arc<Mutex<Deadline>>);

/// A writer that reports its progress.
pub(super) struct WatchedWriter<'a, W>(pub(super) &'a WatchedWrite, pub(super) W);

impl StallDetector {
    pub(super) fn watch(&self) -> WatchedWrite {
        let deadline = Arc::new(Mutex::new(Deadline::after(STALL_TIMEOUT)));
        let mut writes = self.0.lock();
        writes.retain(|write| write.strong_count() > 0);
        writes.push(Arc::downgrade(&deadline));
        WatchedWrite(deadline)
    }

    pub(super) fn has_stalled(&self) -> bool {
        self.0
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .any(|deadline| deadline.lock().has_passed())
    }
}

impl<W: Write> Write for WatchedWriter<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Self(WatchedWrite(deadline), writer) = self;
        *deadline.lock() = Deadline::after(STALL_TIMEOUT);
        writer.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.1.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_lasts_until_that_write_progresses_or_ends() {
        let detector = StallDetector::default();
        let write = detector.watch();
        let expire = || *write.0.lock() = Deadline::after(Duration::ZERO);
        expire();
        WatchedWriter(&detector.watch(), io::sink())
            .write_all(b"head")
            .unwrap();
        assert!(detector.has_stalled());
        WatchedWriter(&write, io::sink())
            .write_all(b"rows")
            .unwrap();
        assert!(!detector.has_stalled());
        expire();
        drop(write);
        assert!(!detector.has_stalled());
    }
}
