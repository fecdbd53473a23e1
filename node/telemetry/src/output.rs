//! Writes lines to standard output or standard error without blocking the caller.
//!
//! Callers append to a bounded queue, which a background thread writes to the stream. If the reader
//! stalls and the queue fills up, new lines are dropped and replaced by a single line that reports
//! their count.

use curfew_platform::clock::wait;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

/// Large enough for several thousand log lines.
const QUEUE_MAX_BYTES: usize = 1024 * 1024;
/// The largest atomic write to a pipe (`PIPE_BUF`). Larger writes could interleave with output from
/// other processes.
const ATOMIC_WRITE_MAX_BYTES: usize = 4096;
/// The pause after each write. It lets lines accumulate, so that a busy node does not wake the
/// thread for every line.
const BATCH_DELAY: Duration = Duration::from_millis(5);

/// A shared handle to a non-blocking output stream.
#[derive(Clone)]
pub(crate) struct Output(Arc<OutputState>);

struct OutputState {
    queue: Mutex<LineQueue>,
    not_empty: Condvar,
    /// Number of lines dropped since the start of the process.
    dropped: AtomicU64,
    /// Set once the final line is queued. Only accessed while holding the queue lock.
    is_closed: AtomicBool,
}

#[derive(Default)]
struct LineQueue {
    lines: Vec<u8>,
    /// Number of lines dropped since the last append to `lines`.
    dropped: u64,
    /// Pending flush requests. The writer completes them by dropping the senders once this batch is
    /// written.
    flush_waiters: Vec<Sender<()>>,
}

impl LineQueue {
    fn is_empty(&self) -> bool {
        self.lines.is_empty() && self.dropped == 0 && self.flush_waiters.is_empty()
    }
}

impl Output {
    /// Spawns the thread that writes to `stream`. `format_dropped` formats the warning about
    /// dropped lines.
    pub(crate) fn start(
        name: &str,
        stream: impl Write + Send + 'static,
        format_dropped: impl Fn(u64) -> String + Send + 'static,
    ) -> io::Result<Self> {
        let shared = Arc::new(OutputState {
            queue: Mutex::default(),
            not_empty: Condvar::new(),
            dropped: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
        });
        let writer = OutputWriter {
            shared: shared.clone(),
            stream,
            format_dropped,
            unreported: 0,
            has_partial_line: false,
        };
        std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || writer.run())?;
        Ok(Self(shared))
    }

    /// Queues complete lines, or drops them if the queue is full.
    pub(crate) fn push(&self, lines: &[u8]) {
        let mut queue = self.0.lock();
        if self.0.is_closed.load(Ordering::Relaxed) {
            return;
        }
        let was_empty = queue.is_empty();
        // Once a line is dropped, keep dropping until the queue is drained, so that the warning
        // appears exactly where the lines are missing.
        if queue.dropped > 0 || queue.lines.len() + lines.len() > QUEUE_MAX_BYTES {
            let count = count_lines(lines);
            queue.dropped += count;
            self.0.dropped.fetch_add(count, Ordering::Relaxed);
        } else {
            queue.lines.extend_from_slice(lines);
        }
        drop(queue);
        if was_empty {
            self.0.not_empty.notify_one();
        }
    }

    /// Queues a final line, even if the queue is full, and discards all later lines.
    pub(crate) fn close_with(&self, line: &[u8]) {
        let mut queue = self.0.lock();
        if !self.0.is_closed.swap(true, Ordering::Relaxed) {
            // Suppress the warning about dropped lines, which would appear after the final line.
            queue.dropped = 0;
            queue.lines.extend_from_slice(line);
        }
        drop(queue);
        self.0.not_empty.notify_one();
    }

    /// Waits until all queued lines are written or `timeout` elapses.
    pub(crate) fn flush(&self, timeout: Duration) {
        let (done_tx, done_rx) = channel();
        self.0.lock().flush_waiters.push(done_tx);
        self.0.not_empty.notify_one();
        // The writer signals completion by dropping the sender.
        let _ = wait::recv_timeout(&done_rx, timeout);
    }

    pub(crate) fn dropped_count(&self) -> u64 {
        self.0.dropped.load(Ordering::Relaxed)
    }
}

/// Used by the `tracing` subscriber, which writes each event in a single call.
impl Write for &Output {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        self.push(lines);
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl OutputState {
    fn lock(&self) -> MutexGuard<'_, LineQueue> {
        self.queue.lock()
    }

    /// Blocks until the queue is non-empty, then takes its contents.
    fn take_batch(&self) -> LineQueue {
        let mut queue = self.lock();
        (self.not_empty).wait_while(&mut queue, |queue| queue.is_empty());
        std::mem::take(&mut *queue)
    }
}

struct OutputWriter<W, R> {
    shared: Arc<OutputState>,
    stream: W,
    format_dropped: R,
    unreported: u64,
    has_partial_line: bool,
}

impl<W: Write, R: Fn(u64) -> String> OutputWriter<W, R> {
    fn run(mut self) {
        loop {
            let LineQueue {
                lines,
                dropped,
                flush_waiters,
            } = self.shared.take_batch();
            self.write_batch(&lines, dropped);
            drop(flush_waiters);
            wait::sleep_thread(BATCH_DELAY);
        }
    }

    /// Writes `lines`, then reports how many lines were dropped after them.
    fn write_batch(&mut self, mut lines: &[u8], dropped: u64) {
        while !lines.is_empty() {
            let (chunk, rest) = lines.split_at(next_chunk_len(lines));
            let lost = if self.report_dropped() {
                self.write(chunk)
            } else {
                count_lines(chunk)
            };
            self.unreported += lost;
            self.shared.dropped.fetch_add(lost, Ordering::Relaxed);
            lines = rest;
        }
        self.unreported += dropped;
        self.report_dropped();
    }

    /// Writes a warning about any unreported dropped lines. Returns false if that write fails.
    fn report_dropped(&mut self) -> bool {
        if self.unreported > 0 && self.write((self.format_dropped)(self.unreported).as_bytes()) == 0
        {
            self.unreported = 0;
        }
        self.unreported == 0
    }

    /// Writes as much as the stream accepts; returns the number of lines that were not written
    /// completely.
    fn write(&mut self, lines: &[u8]) -> u64 {
        if self.has_partial_line && self.stream.write_all(b"\n").is_err() {
            return count_lines(lines);
        }
        self.has_partial_line = false;
        let mut written = 0;
        while written < lines.len() {
            match self.stream.write(&lines[written..]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(0) | Err(_) => break,
                Ok(len) => written += len,
            }
        }
        self.has_partial_line = written > 0 && lines[written - 1] != b'\n';
        count_lines(&lines[written..])
    }
}

fn count_lines(lines: &[u8]) -> u64 {
    lines.iter().map(|byte| u64::from(*byte == b'\n')).sum()
}

/// Returns the length of the next write: as many complete lines as fit in an atomic pipe write, but
/// at least one.
fn next_chunk_len(lines: &[u8]) -> usize {
    let is_newline = |byte: &u8| *byte == b'\n';
    let last_newline = lines
        .iter()
        .take(ATOMIC_WRITE_MAX_BYTES)
        .rposition(is_newline);
    last_newline
        .or_else(|| lines.iter().position(is_newline))
        .map_or(lines.len(), |index| index + 1)
}

/// Writes to a file descriptor without the locks of [`std::io`], so that a thread blocked by a
/// stalled reader holds no lock.
pub(crate) struct UnlockedWriter<T>(pub(crate) T);

impl<T: AsFd> Write for UnlockedWriter<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        use rustix::event::{PollFd, PollFlags, poll};
        loop {
            match rustix::io::write(&self.0, bytes) {
                // Another process that shares the stream may have made it non-blocking.
                Err(rustix::io::Errno::AGAIN) => {
                    rustix::io::retry_on_intr(|| {
                        poll(&mut [PollFd::new(&self.0, PollFlags::OUT)], None)
                    })?;
                }
                result => return Ok(result?),
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::io::{BufRead as _, BufReader, Read as _, Seek as _};

    const TEST_TIMEOUT: Duration = Duration::from_secs(120);

    fn format_dropped(count: u64) -> String {
        format!("dropped {count}\n")
    }

    fn start(stream: impl Write + Send + 'static) -> Output {
        Output::start("test-output", stream, format_dropped).unwrap()
    }

    /// Returns a 100-byte line that contains `number`.
    fn line(number: u64) -> String {
        format!("{number:099}\n")
    }

    #[test]
    fn stalled_reader_does_not_block_callers() {
        // Write 5 MB. The queue, the batch in progress, and the pipe together hold at most 2.2 MB.
        const LINES: u64 = 50_000;
        let (reader, writer) = io::pipe().unwrap();
        let output = start(UnlockedWriter(writer));
        // Nothing reads from the pipe yet, so a blocking push would hang here.
        (0..LINES).for_each(|number| output.push(line(number).as_bytes()));
        let dropped = output.dropped_count();
        assert!(
            dropped > LINES / 2,
            "the queue is unbounded: only {dropped} were dropped"
        );
        let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
        // The output has two gaps if the queue was already full when the writer took its first
        // batch.
        let mut next = 0;
        let mut reported = 0;
        while next < LINES {
            let text = lines.next().unwrap();
            if let Some(missing) = text.strip_prefix("dropped ") {
                let missing: u64 = missing.parse().unwrap();
                next += missing;
                reported += missing;
            } else {
                assert_eq!(format!("{text}\n"), line(next), "lines keep their order");
                next += 1;
            }
        }
        assert_eq!(
            (next, reported),
            (LINES, dropped),
            "each line is written or counted"
        );
        output.push(b"later\n");
        assert_eq!(lines.next().as_deref(), Some("later"));
    }

    #[test]
    fn lines_after_close_are_discarded() {
        let (reader, mut writer) = io::pipe().unwrap();
        let output = start(UnlockedWriter(writer.try_clone().unwrap()));
        output.push(b"first\n");
        output.close_with(b"last\n");
        output.push(b"later\n");
        output.close_with(b"another\n");
        output.flush(TEST_TIMEOUT);
        writer.write_all(b"end\n").unwrap();
        let lines = BufReader::new(reader).lines().take(3).map(Result::unwrap);
        assert_eq!(lines.collect::<Vec<_>>(), ["first", "last", "end"]);
    }

    #[test]
    fn reports_number_of_dropped_lines() {
        let (reader, writer) = io::pipe().unwrap();
        let output = start(UnlockedWriter(writer));
        output.push(format!("{}\n", "x".repeat(QUEUE_MAX_BYTES)).as_bytes());
        assert_eq!(
            BufReader::new(reader).lines().next().unwrap().unwrap(),
            "dropped 1",
            "reported even if no other line follows"
        );
    }

    #[test]
    fn queued_lines_are_written_before_flush_returns() {
        let mut file = tempfile::tempfile().unwrap();
        let output = start(file.try_clone().unwrap());
        (0..1_000).for_each(|number| output.push(line(number).as_bytes()));
        output.flush(TEST_TIMEOUT);
        file.rewind().unwrap();
        let mut text = String::new();
        file.read_to_string(&mut text).unwrap();
        assert_eq!(text, (0..1_000).map(line).collect::<String>());
    }

    #[test]
    fn flush_times_out_if_reader_stalls() {
        let (_reader, writer) = io::pipe().unwrap();
        let output = start(UnlockedWriter(writer));
        (0..10_000).for_each(|number| output.push(line(number).as_bytes()));
        let (done_tx, done_rx) = channel();
        std::thread::spawn(move || {
            output.flush(Duration::from_millis(1));
            done_tx.send(())
        });
        assert_eq!(done_rx.recv_timeout(TEST_TIMEOUT), Ok(()));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn failed_writes_count_as_dropped_lines() {
        let (reader, broken_pipe) = io::pipe().unwrap();
        drop(reader);
        let full_disk: File = File::options().write(true).open("/dev/full").unwrap();
        for output in [
            start(UnlockedWriter(broken_pipe)),
            start(UnlockedWriter(full_disk)),
        ] {
            output.push(b"one\ntwo\n");
            output.flush(TEST_TIMEOUT);
            output.push(b"three\n");
            output.flush(TEST_TIMEOUT);
            assert_eq!(output.dropped_count(), 3);
        }
    }

    /// A fake disk that pops a byte limit from `write_limits` for each write. A limit of 0
    /// simulates a full disk.
    struct FakeDisk {
        write_limits: Vec<usize>,
        contents: Arc<Mutex<Vec<u8>>>,
    }

    impl Write for FakeDisk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let len = self
                .write_limits
                .pop()
                .unwrap_or(usize::MAX)
                .min(bytes.len());
            if len == 0 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.contents.lock().extend_from_slice(&bytes[..len]);
            Ok(len)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn writing_resumes_after_disk_full_error() {
        let contents = Arc::new(Mutex::default());
        // The disk accepts "one" and part of "two", rejects the rest and the warning, and then
        // recovers.
        let output = start(FakeDisk {
            write_limits: vec![0, 0, 6],
            contents: contents.clone(),
        });
        for line in ["one\ntwo\n", "three\n", "four\n"] {
            output.push(line.as_bytes());
            output.flush(TEST_TIMEOUT);
        }
        assert_eq!(
            String::from_utf8(contents.lock().clone()).unwrap(),
            "one\ntw\ndropped 1\nthree\nfour\n"
        );
    }

    #[test]
    fn chunks_end_on_line_boundaries() {
        let lines = "x\n".repeat(ATOMIC_WRITE_MAX_BYTES);
        assert_eq!(next_chunk_len(lines.as_bytes()), ATOMIC_WRITE_MAX_BYTES);
        let long = format!("{}\nnext\n", "x".repeat(ATOMIC_WRITE_MAX_BYTES));
        assert_eq!(next_chunk_len(long.as_bytes()), ATOMIC_WRITE_MAX_BYTES + 1);
        assert_eq!(next_chunk_len(b"no end"), 6);
    }
}
