//! Many clients on one thread. Unlike wrk, they can send an exact number of requests, or keep a
//! given rate. They speak HTTP, or the protocol of Redis.

use super::NoFigure;
use super::figure::percentile;
use super::wire::read_head;
use crate::clock::{now_us, park};
use crate::readable::ReadableSockets;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// A run fails if no request succeeds for this long.
const GIVE_UP: Duration = Duration::from_secs(15);
/// The pause before a refused request is sent again.
const PAUSE: Duration = Duration::from_millis(2);
/// The longest wait until the clients look for requests that are due.
const TICK: Duration = Duration::from_millis(1);
/// The largest accepted response.
const RESPONSE_BYTES_MAX: usize = 16 * 1_024;

/// What the clients speak.
#[derive(Debug, Clone, Copy)]
pub enum Protocol<'a> {
    /// HTTP; a status from 200 to 299 is a success.
    Http,
    /// Commands of Redis that are answered with `+OK`.
    Redis {
        /// The argument of `AUTH`, if the server needs one.
        password: Option<&'a str>,
    },
}

/// Connected clients. Each has one request under way at most.
#[derive(Debug)]
pub struct Swarm<'a> {
    protocol: Protocol<'a>,
    poll: ReadableSockets,
    clients: Vec<Client>,
}

#[derive(Debug)]
struct Client {
    socket: TcpStream,
    request: Vec<u8>,
    sent_us: u64,
    response: Vec<u8>,
}

/// The result of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SwarmRun {
    /// Requests that succeeded.
    pub requests: u64,
    /// How often the server asked to repeat a request.
    pub refused: u64,
    /// The duration of the run.
    pub us: u64,
    /// The 99th percentile of the time of a request.
    pub p99_us: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum Response {
    Incomplete,
    Success,
    /// The server is overloaded or has no leader.
    Refused,
    Failure,
}

impl<'a> Swarm<'a> {
    /// Connects the clients.
    ///
    /// # Errors
    /// When a connection cannot be opened, or the server refuses the password.
    pub fn open(to: SocketAddr, clients: u64, protocol: Protocol<'a>) -> Result<Self, NoFigure> {
        let poll = ReadableSockets::new()?;
        let connect = |nth| {
            let client = Client::connect(to, protocol)?;
            poll.add(&client.socket, nth as usize)?;
            Ok(client)
        };
        let clients = (0..clients).map(connect).collect::<Result<_, NoFigure>>()?;
        Ok(Self {
            protocol,
            poll,
            clients,
        })
    }

    /// Sends one request for each number, as fast as the server answers.
    ///
    /// # Errors
    /// When a request fails, or the server stops answering.
    pub fn send(
        &mut self,
        numbers: Range<u64>,
        request: impl Fn(u64) -> Vec<u8>,
    ) -> Result<SwarmRun, NoFigure> {
        let count = numbers.end.saturating_sub(numbers.start);
        self.run(
            |sent, _| (sent < count).then_some(count),
            |nth| request(numbers.start + nth),
        )
    }

    /// Sends `per_second` requests a second until `stop` is set. Late requests are sent as soon as a
    /// client is free.
    ///
    /// # Errors
    /// When a request fails, or the server stops answering.
    pub fn pace(
        &mut self,
        per_second: u64,
        stop: &AtomicBool,
        request: impl Fn(u64) -> Vec<u8>,
    ) -> Result<SwarmRun, NoFigure> {
        let due = |_, us| (!stop.load(Ordering::Relaxed)).then(|| per_second * us / 1_000_000);
        self.run(due, request)
    }

    /// `due` gets the requests that were sent and the microseconds that have passed. It returns how
    /// many requests are due in total, or `None` at the end of the run.
    fn run(
        &mut self,
        due: impl Fn(u64, u64) -> Option<u64>,
        request: impl Fn(u64) -> Vec<u8>,
    ) -> Result<SwarmRun, NoFigure> {
        let mut free: Vec<usize> = (0..self.clients.len()).collect();
        let (mut events, mut times) = (Vec::with_capacity(free.len()), Vec::new());
        let mut buffer = vec![0; RESPONSE_BYTES_MAX];
        let began = now_us();
        let (mut sent, mut refused, mut succeeded_us) = (0, 0, began);
        loop {
            let due = due(sent, now_us() - began);
            if due.is_none() && free.len() == self.clients.len() {
                return Ok(SwarmRun::from_times(times, refused, now_us() - began));
            }
            while due.is_some_and(|due| sent < due)
                && let Some(nth) = free.pop()
            {
                self.clients[nth].send(request(sent))?;
                sent += 1;
            }
            self.poll.wait(Some(TICK), &mut events)?;
            for nth in events.drain(..) {
                let client = &mut self.clients[nth];
                match client.receive(self.protocol, &mut buffer)? {
                    Response::Incomplete => {}
                    Response::Success => {
                        succeeded_us = now_us();
                        times.push(succeeded_us - client.sent_us);
                        free.push(nth);
                    }
                    Response::Refused => {
                        refused += 1;
                        park(PAUSE);
                        client.repeat()?;
                    }
                    Response::Failure => return Err(client.failure()),
                }
            }
            if Duration::from_micros(now_us() - succeeded_us) > GIVE_UP {
                return Err(NoFigure::because(format!(
                    "no request succeeded for {} s; {} were done, {refused} refused",
                    GIVE_UP.as_secs(),
                    times.len()
                )));
            }
        }
    }
}

impl Client {
    fn connect(to: SocketAddr, protocol: Protocol<'_>) -> Result<Self, NoFigure> {
        let mut socket = TcpStream::connect_timeout(&to, GIVE_UP)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(GIVE_UP))?;
        socket.set_write_timeout(Some(GIVE_UP))?;
        if let Protocol::Redis {
            password: Some(password),
        } = protocol
        {
            socket.write_all(&redis_command(&["AUTH", password]))?;
            let mut response = [0; 5];
            socket.read_exact(&mut response)?;
            if protocol.judge(&response) != Response::Success {
                return Err(NoFigure::because("the server refused the password"));
            }
        }
        Ok(Self {
            socket,
            request: Vec::new(),
            sent_us: 0,
            response: Vec::new(),
        })
    }

    fn send(&mut self, request: Vec<u8>) -> std::io::Result<()> {
        (self.request, self.sent_us) = (request, now_us());
        self.repeat()
    }

    fn repeat(&mut self) -> std::io::Result<()> {
        self.response.clear();
        self.socket.write_all(&self.request)
    }

    fn receive(&mut self, protocol: Protocol<'_>, buffer: &mut [u8]) -> Result<Response, NoFigure> {
        let length = self.socket.read(buffer)?;
        if length == 0 {
            return Err(NoFigure::because("the server closed a connection"));
        }
        self.response.extend_from_slice(&buffer[..length]);
        if self.response.len() > RESPONSE_BYTES_MAX {
            return Err(NoFigure::because("a response is too long"));
        }
        Ok(protocol.judge(&self.response))
    }

    fn failure(&self) -> NoFigure {
        let response = String::from_utf8_lossy(&self.response);
        let first_line = response.lines().next().unwrap_or_default();
        NoFigure::because(format!("a request was answered with {first_line}"))
    }
}

impl Protocol<'_> {
    fn judge(self, response: &[u8]) -> Response {
        match self {
            Self::Http => judge_http(response),
            Self::Redis { .. } if !response.ends_with(b"\r\n") => Response::Incomplete,
            Self::Redis { .. } if response == b"+OK\r\n" => Response::Success,
            Self::Redis { .. } if response.starts_with(b"-LOADING") => Response::Refused,
            Self::Redis { .. } => Response::Failure,
        }
    }
}

fn judge_http(response: &[u8]) -> Response {
    let Some(end) = response.windows(4).position(|it| it == b"\r\n\r\n") else {
        return Response::Incomplete;
    };
    match str::from_utf8(&response[..end]).ok().and_then(read_head) {
        Some((_, length)) if response.len() < end + 4 + length => Response::Incomplete,
        Some((200..=299, _)) => Response::Success,
        Some((503 | 504, _)) => Response::Refused,
        _ => Response::Failure,
    }
}

/// The bytes of a command of Redis.
#[must_use]
pub fn redis_command(words: &[&str]) -> Vec<u8> {
    let mut command = format!("*{}\r\n", words.len());
    for word in words {
        command += &format!("${}\r\n{word}\r\n", word.len());
    }
    command.into_bytes()
}

impl SwarmRun {
    fn from_times(mut times: Vec<u64>, refused: u64, us: u64) -> Self {
        times.sort_unstable();
        Self {
            requests: times.len() as u64,
            refused,
            us,
            p99_us: percentile(&times, 99).unwrap_or_default(),
        }
    }

    /// Successful requests per second.
    #[must_use]
    pub fn per_second(&self) -> u64 {
        self.requests * 1_000_000 / self.us.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;
    use std::thread::JoinHandle;

    const REDIS: Protocol<'_> = Protocol::Redis { password: None };

    /// A server for one client whose requests have one byte. It returns the requests.
    fn server(responses: &'static [&str]) -> (SocketAddr, JoinHandle<Vec<u8>>) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
        let at = listener.local_addr().expect("an address");
        let serve = move || {
            let (mut socket, _) = listener.accept().expect("a connection");
            let mut requests = Vec::new();
            let mut request = [0];
            while socket.read_exact(&mut request).is_ok() {
                let response = responses.get(requests.len()).unwrap_or(&"+OK\r\n");
                requests.push(request[0]);
                socket.write_all(response.as_bytes()).expect("a response");
            }
            requests
        };
        (at, std::thread::spawn(serve))
    }

    fn byte(number: u64) -> Vec<u8> {
        vec![number.to_le_bytes()[0]]
    }

    #[test]
    fn only_refused_requests_are_sent_twice() {
        let (at, server) = server(&["+OK\r\n", "-LOADING wait\r\n"]);
        let run = Swarm::open(at, 1, REDIS).and_then(|mut it| it.send(5..8, byte));
        assert_eq!(run.map(|it| (it.requests, it.refused)), Ok((3, 1)));
        assert_eq!(server.join().expect("the server ends"), [5, 6, 6, 7]);
    }

    #[test]
    fn failed_request_ends_the_run() {
        let (at, _) = server(&["-OOM full\r\n"]);
        let run = Swarm::open(at, 1, REDIS).and_then(|mut it| it.send(0..9, byte));
        assert!(run.is_err_and(|why| why.to_string().ends_with("-OOM full")));
    }

    #[test]
    fn paced_run_ends_when_it_is_stopped() {
        let (at, _) = server(&[]);
        let stop = AtomicBool::new(false);
        let request = |number| {
            stop.store(number == 2, Ordering::Relaxed);
            byte(number)
        };
        let run = Swarm::open(at, 1, REDIS).and_then(|mut it| it.pace(1_000, &stop, request));
        assert_eq!(run.map(|it| it.requests), Ok(3));
    }

    #[test]
    fn http_response_counts_when_it_is_complete() {
        let judge = |status: u16, body: &str| {
            judge_http(format!("HTTP/1.1 {status} X\r\ncontent-length: 2\r\n\r\n{body}").as_bytes())
        };
        assert_eq!(judge_http(b"HTTP/1.1 201 X\r\n"), Response::Incomplete);
        assert_eq!(judge(201, "{"), Response::Incomplete);
        assert_eq!(judge(201, "{}"), Response::Success);
        assert_eq!(judge(503, "{}"), Response::Refused);
        assert_eq!(judge(401, "{}"), Response::Failure);
    }
}
