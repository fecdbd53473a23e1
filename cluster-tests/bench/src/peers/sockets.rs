//! Bare sockets, the baseline for verifiers. One thread per node writes a revocation-sized message
//! to its share of the sockets, and other threads read them. There is no HTTP, heartbeat, or JWT.
//!
//! The baseline is timed from the signal to the writers. Curfew is timed from the acknowledgement,
//! when the nodes may already be sending, so the ratio slightly favors Curfew.

use crate::poll::ReadableSockets;
use crate::revocations::PropagationLatency;
use crate::stats::Summary;
use crate::{BenchError, child_process};
use cluster_tests::clock::{now_us, sleep};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// Approximately the size of a revocation event in the feed.
const FRAME: [u8; 330] = [b'.'; 330];
const MESSAGE_INTERVAL: Duration = Duration::from_millis(100);
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Broadcasts messages, and measures how long each takes to reach every socket.
pub(crate) fn run(
    sockets: usize,
    writers: usize,
    messages: u64,
) -> Result<PropagationLatency, BenchError> {
    child_process::raise_open_file_limit();
    let (servers, clients) = open_connections(sockets)?;
    let readers = std::thread::available_parallelism().map_or(1, usize::from);
    let (done_tx, done_rx) = channel();
    let unread = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for chunk in clients.chunks(sockets.div_ceil(readers)) {
            let unread = &unread;
            let done_tx = done_tx.clone();
            scope.spawn(move || run_reader(chunk, unread, &done_tx));
        }
        let mut servers = servers.into_iter();
        let start_writer = |_| {
            let (signal, signals) = channel();
            let chunk = servers.by_ref().take(sockets.div_ceil(writers)).collect();
            scope.spawn(move || run_writer(chunk, &signals));
            signal
        };
        // Dropping these stops the writers, which closes the sockets and stops the readers.
        let signals: Vec<Sender<()>> = (0..writers).map(start_writer).collect();
        let mut times_ms = Vec::new();
        for _ in 0..messages {
            sleep(MESSAGE_INTERVAL);
            unread.store(sockets, Ordering::Release);
            let start_us = now_us();
            for signal in &signals {
                signal.send(()).expect("the writer waits for signals");
            }
            let end_us: u64 = done_rx
                .recv_timeout(READ_TIMEOUT)
                .map_err(|_| BenchError::failed("a socket was not read in time"))?;
            times_ms.push((end_us - start_us) as f64 / 1_000.0);
        }
        let times = Summary::from_values(times_ms).expect("a run has messages");
        Ok(PropagationLatency {
            p50_ms: times.median,
            max_ms: times.max,
        })
    })
}

/// Returns the server and client ends of each connection.
fn open_connections(sockets: usize) -> std::io::Result<(Vec<TcpStream>, Vec<TcpStream>)> {
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let address = listener.local_addr()?;
    let pair = |_| {
        let client = TcpStream::connect(address)?;
        let (server, _) = listener.accept()?;
        server.set_nodelay(true)?;
        Ok((server, client))
    };
    (0..sockets).map(pair).collect()
}

/// Writes a frame to every socket on each signal, until the channel closes.
fn run_writer(mut sockets: Vec<TcpStream>, signals: &Receiver<()>) {
    while signals.recv().is_ok() {
        for socket in &mut sockets {
            // A failed write surfaces as a read timeout.
            let _ = socket.write_all(&FRAME);
        }
    }
}

/// Reads frames until all sockets close. Sends a timestamp when a message has reached the last
/// socket.
fn run_reader(sockets: &[TcpStream], unread: &AtomicUsize, done_tx: &Sender<u64>) {
    let register = || -> std::io::Result<_> {
        let poll = ReadableSockets::new()?;
        for (index, socket) in sockets.iter().enumerate() {
            poll.add(socket, index)?;
        }
        Ok(poll)
    };
    let Ok(poll) = register() else { return };
    let mut open = sockets.len();
    let mut events = Vec::with_capacity(256);
    let mut frame = FRAME;
    while open > 0 && poll.wait(None, &mut events).is_ok() {
        for index in events.drain(..) {
            let mut socket = &sockets[index];
            if socket.read_exact(&mut frame).is_err() {
                poll.remove(socket);
                open -= 1;
            } else if unread.fetch_sub(1, Ordering::AcqRel) == 1 {
                let _ = done_tx.send(now_us());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broadcast_reaches_all_sockets_and_terminates() {
        assert!(run(7, 3, 3).unwrap().p50_ms > 0.0);
    }
}
