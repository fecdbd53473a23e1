//! The peer of P5. It writes as many bytes as a revocation has to as many loopback sockets as P5
//! has verifiers, and reads them there. It does so without HTTP, the feed or the verification of a
//! JWT.
//!
//! Its time counts from the first byte. Curfew's time counts from the acknowledgement, when some
//! verifiers already have the revocation. So the ratio is slightly in Curfew's favour.

use super::NoFigure;
use super::figure::percentile;
use super::process;
use crate::clock::{now_us, park};
use crate::readable::ReadableSockets;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// About as many bytes as the feed writes for the revocation of a session.
const FRAME: [u8; 330] = [b'.'; 330];
/// Threads that read: as many as the verifiers of P5 have on two processors.
const READERS: usize = 2;
/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(100);
/// The time limit of a round.
const WITHIN: Duration = Duration::from_secs(10);

/// What the bare sockets do, for the notes of the report.
#[must_use]
pub fn in_words() -> String {
    format!(
        "Bare sockets: one thread for each node writes {} bytes to its share of as many TCP connections on loopback as there are verifiers, and \
         {READERS} threads read them with epoll; as many messages as revocations, {} ms apart. They have no HTTP, heartbeat, acknowledgement or \
         JWT. Their time counts from the signal to the writers; ours counts from the acknowledgement, when the nodes may have begun to send. \
         The nodes run meanwhile, without verifiers.",
        FRAME.len(),
        PAUSE.as_millis()
    )
}

/// Measures the time from the signal to the writers until the last socket was read. Returns the
/// 99th percentile of the rounds, microseconds.
///
/// # Errors
/// When the sockets cannot be opened, or a round takes too long.
pub fn p99_us(sockets: usize, writers: usize, rounds: usize) -> Result<u64, NoFigure> {
    process::allow_many_files();
    let (near, far) = connected(sockets)?;
    let (last, lasts) = channel();
    let left = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for part in far.chunks(sockets.div_ceil(READERS)) {
            let (left, last) = (&left, last.clone());
            scope.spawn(move || read_all(part, left, &last));
        }
        let mut near = near.into_iter();
        let writers: Vec<Sender<()>> = (0..writers)
            .map(|_| {
                let (tell, told) = channel();
                let part = near.by_ref().take(sockets.div_ceil(writers)).collect();
                scope.spawn(move || write_all(part, &told));
                tell
            })
            .collect();
        // `writers` is dropped however this returns. Then the writing threads end and close their
        // sockets, and that ends the reading threads.
        let mut times = Vec::with_capacity(rounds);
        for _ in 0..rounds {
            park(PAUSE);
            left.store(sockets, Ordering::Release);
            let began = now_us();
            writers.iter().for_each(|tell| {
                let _ = tell.send(());
            });
            let over: u64 = lasts
                .recv_timeout(WITHIN)
                .map_err(|_| NoFigure::because("a bare socket was not read in time"))?;
            times.push(over - began);
        }
        times.sort_unstable();
        percentile(&times, 99).ok_or_else(|| NoFigure::because("there was no round"))
    })
}

/// Opens this many connections, and returns both ends of each.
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

/// Writes one frame to each socket for each message on `told`. Ends when the channel is closed.
fn write_all(mut sockets: Vec<TcpStream>, told: &Receiver<()>) {
    while told.recv().is_ok() {
        for socket in &mut sockets {
            // Ignore an error: the reader notices that bytes are missing.
            let _ = socket.write_all(&FRAME);
        }
    }
}

/// Reads a frame from each socket, and sends the time when the last socket of the round was read.
/// Ends when all sockets are closed.
fn read_all(sockets: &[TcpStream], left: &AtomicUsize, last: &Sender<u64>) {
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
            } else if left.fetch_sub(1, Ordering::AcqRel) == 1 {
                let _ = last.send(now_us());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_sockets_are_read_and_threads_end() {
        assert!(p99_us(7, 3, 3).expect("a figure") > 0);
    }
}
