//! Sends short bursts of HTTP requests over connections that stay open. wrk can't do this, because
//! it runs for whole seconds and reconnects each time.

use crate::BenchError;
use crate::poll::ReadableSockets;
use crate::rounds::ms_since;
use crate::throughput::Completed;
use cluster_tests::clock::now_us;
use std::io::{Read as _, Write as _};
use std::iter::Cycle;
use std::net::{SocketAddr, TcpStream};
use std::slice::Iter;
use std::time::Duration;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 16_384;

/// Clients that each send one request at a time. Every response must be a JSON object.
#[derive(Debug)]
pub(crate) struct BurstClients<'a> {
    sockets: Vec<TcpStream>,
    poll: ReadableSockets,
    requests: Cycle<Iter<'a, Vec<u8>>>,
    buffer: Vec<u8>,
}

impl<'a> BurstClients<'a> {
    pub(crate) fn connect(
        address: SocketAddr,
        clients: u64,
        requests: &'a [Vec<u8>],
    ) -> Result<Self, BenchError> {
        let poll = ReadableSockets::new()?;
        let mut sockets = Vec::new();
        for index in 0..clients as usize {
            let socket = TcpStream::connect(address)?;
            socket.set_nodelay(true)?;
            socket.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
            poll.add(&socket, index)?;
            sockets.push(socket);
        }
        Ok(Self {
            sockets,
            poll,
            requests: requests.iter().cycle(),
            buffer: vec![0; RESPONSE_BYTES_MAX],
        })
    }

    /// Sends requests for `duration`, waits for all responses, and adds the result to `total`.
    pub(crate) fn run(
        &mut self,
        duration: Duration,
        total: &mut Completed,
    ) -> Result<(), BenchError> {
        let start_us = now_us();
        let mut pending = self.sockets.len();
        (0..pending).try_for_each(|index| self.send(index))?;
        let mut ready = Vec::new();
        while pending > 0 {
            // Spin instead of sleeping, or the server would pay a varying cost to wake this core.
            self.poll.wait(Some(Duration::ZERO), &mut ready)?;
            let elapsed = Duration::from_micros(now_us() - start_us);
            if elapsed > duration + RESPONSE_TIMEOUT {
                return Err(BenchError::failed("a request had no response"));
            }
            for index in ready.drain(..) {
                self.receive(index)?;
                total.operations += 1;
                if elapsed < duration {
                    self.send(index)?;
                } else {
                    pending -= 1;
                }
            }
        }
        total.ms += ms_since(start_us);
        Ok(())
    }

    fn send(&mut self, index: usize) -> std::io::Result<()> {
        let request = self.requests.next().expect("there is at least one request");
        self.sockets[index].write_all(request)
    }

    /// Skips the headers, so that the clients are faster than any server. If a response is split
    /// right after an inner brace, the remainder fails the next status check.
    fn receive(&mut self, index: usize) -> Result<(), BenchError> {
        let mut length = 0;
        while length == 0 || self.buffer[length - 1] != b'}' {
            match self.sockets[index].read(&mut self.buffer[length..])? {
                0 => return Err(BenchError::failed("a response was incomplete")),
                count => length += count,
            }
        }
        let response = &self.buffer[..length];
        if response.starts_with(b"HTTP/1.1 200 ") {
            return Ok(());
        }
        let status = String::from_utf8_lossy(&response[..length.min("HTTP/1.1 200".len())]);
        Err(BenchError::failed(format!(
            "a response began with {status}"
        )))
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use std::net::TcpListener;

    /// Returns the number of requests that the client counted, and the number that the server did.
    fn run_against(status: u16) -> Result<(u64, u64), BenchError> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let requests = [vec![b'?']];
        let mut clients = BurstClients::connect(listener.local_addr()?, 1, &requests)?;
        let (mut socket, _) = listener.accept()?;
        let server = std::thread::spawn(move || {
            let mut served = 0;
            while socket.read_exact(&mut [0]).is_ok() {
                write!(socket, "HTTP/1.1 {status} Status\r\n\r\n{{}}").unwrap();
                served += 1;
            }
            served
        });
        let mut total = Completed::default();
        for _ in 0..2 {
            clients.run(Duration::from_millis(5), &mut total)?;
        }
        assert!(total.ms >= 10.0, "{total:?}");
        drop(clients);
        Ok((total.operations, server.join().unwrap()))
    }

    #[test]
    fn counts_every_response_once() {
        let (counted, served) = run_against(200).unwrap();
        assert_eq!(counted, served);
    }

    #[test]
    fn error_response_fails_the_burst() {
        let error = BenchError::failed("a response began with HTTP/1.1 401");
        assert_eq!(run_against(401), Err(error));
    }
}
