//! Bare sockets, the baseline for verifiers. One thread per node writes a revocation-sized message
//! to its share of the sockets, and other threads read them. There is no HTTP, heartbeat, or JWT.
//!
//! The baseline is timed from the signal to the writers. Curfew is timed from the acknowledgement,
//! when the nodes may already be sending, so the ratio slightly favors Curfew.

use crate::readable::ReadableSockets;
use crate::revocations::Delays;
use crate::spread::RoundSpread;
use crate::{NoFigure, program};
use cluster_tests::clock::{now_us, park};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// Approximately the size of a revocation event in the feed.
const FRAME: [u8; 330] = [b'.'; 330];
const PAUSE: Duration = Duration::from_millis(100);
const READ_WITHIN: Duration = Duration::from_secs(10);

/// Broadcasts messages, and measures how long each takes to reach every socket.
pub(crate) fn run(sockets: usize, writers: usize, messages: u64) -> Result<Delays, NoFigure> {
    program::allow_many_files();
    let (near, far) = connected(sockets)?;
    let readers = std::thread::available_parallelism().map_or(1, usize::from);
    let (last_read, last_reads) = channel();
    let unread = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for part in far.chunks(sockets.div_ceil(readers)) {
            let (unread, last_read) = (&unread, last_read.clone());
            scope.spawn(move || read_all(part, unread, &last_read));
        }
        let mut near = near.into_iter();
        let start_writer = |_| {
            let (signal, signals) = channel();
            let part = near.by_ref().take(sockets.div_ceil(writers)).collect();
            scope.spawn(move || write_all(part, &signals));
            signal
        };
        // Dropping these stops the writers, which closes the sockets and stops the readers.
        let signals: Vec<Sender<()>> = (0..writers).map(start_writer).collect();
        let mut times_ms = Vec::new();
        for _ in 0..messages {
            park(PAUSE);
            unread.store(sockets, Ordering::Release);
            let began_us = now_us();
            for signal in &signals {
                signal.send(()).expect("the writer waits for signals");
            }
            let ended_us: u64 = last_reads
                .recv_timeout(READ_WITHIN)
                .map_err(|_| NoFigure::because("a socket was not read in time"))?;
            times_ms.push((ended_us - began_us) as f64 / 1_000.0);
        }
        let times = RoundSpread::from_rounds(times_ms).expect("a run has messages");
        Ok(Delays {
            p50_ms: times.median,
            max_ms: times.max,
        })
    })
}

/// Returns the server and client ends of each connection.
fn connected(sockets: usize) -> std::io::Result<(Vec<TcpStream>, Vec<TcpStream>)> {
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let at = listener.local_addr()?;
    let pair = |_| {
        let far = TcpStream::connect(at)?;
        let (near, _) = listener.accept()?;
        near.set_nodelay(true)?;
        Ok((near, far))
    };
    (0..sockets).map(pair).collect()
}

/// Writes a frame to every socket on each signal, until the channel closes.
fn write_all(mut sockets: Vec<TcpStream>, signals: &Receiver<()>) {
    while signals.recv().is_ok() {
        for socket in &mut sockets {
            // A failed write surfaces as a read timeout.
            let _ = socket.write_all(&FRAME);
        }
    }
}

/// Reads frames until all sockets close. Sends a timestamp when a message has reached the last
/// socket.
fn read_all(sockets: &[TcpStream], unread: &AtomicUsize, last_read: &Sender<u64>) {
    let watch = || -> std::io::Result<_> {
        let poll = ReadableSockets::new()?;
        for (nth, socket) in sockets.iter().enumerate() {
            poll.add(socket, nth)?;
        }
        Ok(poll)
    };
    let Ok(poll) = watch() else { return };
    let (mut open, mut events, mut frame) = (sockets.len(), Vec::with_capacity(256), FRAME);
    while open > 0 && poll.wait(None, &mut events).is_ok() {
        for nth in events.drain(..) {
            let mut socket = &sockets[nth];
            if socket.read_exact(&mut frame).is_err() {
                poll.remove(socket);
                open -= 1;
            } else if unread.fetch_sub(1, Ordering::AcqRel) == 1 {
                let _ = last_read.send(now_us());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_sockets_are_read_and_threads_end() {
        assert!(run(7, 3, 3).unwrap().p50_ms > 0.0);
    }
}
