//! A TCP proxy that can delay, hold or drop bytes. There is one on each directed link between two
//! nodes, and between a service and each node.
//!
//! A TCP stream cannot recover from bytes that the proxy dropped, so affected connections are
//! closed when the link heals.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The fault applied to a link. Upstream is from the side that opened the connection to its target,
/// and downstream is the reverse.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// Forwards everything.
    Pass,
    /// Holds all traffic until the state changes.
    Hold,
    /// Holds upstream traffic until the state changes.
    HoldUp,
    /// Holds downstream traffic until the state changes.
    HoldDown,
    /// Drops upstream traffic.
    DropUp,
    /// Drops downstream traffic.
    DropDown,
    /// Drops everything silently, like a cut cable.
    Cut,
    /// Cuts the first connection to send more than this many bytes upstream, and forwards
    /// everything else.
    CutFirstAbove(usize),
    /// Delays all traffic by this many milliseconds.
    Delay(u64),
    /// Limits each connection's upstream traffic to this many bytes per millisecond.
    ThrottleUp(u32),
    /// Delays downstream traffic by this percentage of the time since the state was set. Data keeps
    /// arriving but is increasingly stale.
    StretchDown(u64),
    /// Buffers downstream traffic for this many milliseconds and then flushes it, like a buffering
    /// reverse proxy.
    BufferDown(u64),
    /// Closes every connection.
    Reset,
}

/// The request prefix that identifies a feed connection.
const STREAM_REQUEST: &[u8] = b"GET /v1/revocations/stream";

#[derive(Debug)]
struct ProxyState {
    state: LinkState,
    /// Overrides `state` for feed connections.
    of_streams: Option<LinkState>,
    since: u64,
    open: Vec<ProxiedConnection>,
    closed: bool,
}

impl ProxyState {
    fn state_of(&self, connection: &ProxiedConnection) -> LinkState {
        self.of_streams
            .filter(|_| connection.carries_a_stream)
            .or(connection.own_state)
            .unwrap_or(self.state)
    }
}

#[derive(Debug)]
struct ProxiedConnection {
    near: TcpStream,
    far: TcpStream,
    tainted: bool,
    /// Bytes sent upstream while in [`LinkState::CutFirstAbove`].
    up_bytes: usize,
    carries_a_stream: bool,
    /// Overrides the link's state for this connection only.
    own_state: Option<LinkState>,
    number: u64,
}

/// A proxy for the traffic from one node or service to one node.
#[derive(Debug)]
pub struct ProxyLink {
    listens: SocketAddr,
    shared: Arc<(Mutex<ProxyState>, Condvar)>,
}

impl ProxyLink {
    /// Listens on `bind_address` and forwards to `target`, which does not have to be running yet.
    #[must_use]
    pub fn open(on: SocketAddr, target: SocketAddr) -> Self {
        let listener = TcpListener::bind(on)
            .unwrap_or_else(|e| panic!("the proxy cannot listen on {on}: {e}"));
        let listens = listener
            .local_addr()
            .expect("a bound listener has an address");
        let shared = Arc::new((
            Mutex::new(ProxyState {
                state: LinkState::Pass,
                of_streams: None,
                since: crate::clock::now_us(),
                open: Vec::new(),
                closed: false,
            }),
            Condvar::new(),
        ));
        let theirs = Arc::clone(&shared);
        std::thread::spawn(move || accept(&listener, target, &theirs));
        Self { listens, shared }
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.listens
    }

    /// Sets the state of all current and future connections.
    pub fn set(&self, state: LinkState) {
        self.change(|shared| {
            (shared.state, shared.of_streams) = (state, None);
            shared.open.iter_mut().for_each(|it| it.own_state = None);
        });
    }

    /// Sets the state of existing connections only.
    pub fn set_open(&self, state: LinkState) {
        self.change(|shared| {
            shared
                .open
                .iter_mut()
                .for_each(|it| it.own_state = Some(state))
        });
    }

    /// Sets the state of feed connections only.
    pub fn set_streams(&self, state: LinkState) {
        self.change(|shared| shared.of_streams = Some(state));
    }

    fn change(&self, change: impl FnOnce(&mut ProxyState)) {
        let mut guard = lock(&self.shared);
        let shared = &mut *guard;
        change(shared);
        shared.since = crate::clock::now_us();
        let open = std::mem::take(&mut shared.open);
        let (keep, gone): (Vec<_>, Vec<_>) = open.into_iter().partition(|it| {
            let state = shared.state_of(it);
            state != LinkState::Reset
                && (!it.tainted
                    || matches!(
                        state,
                        LinkState::DropUp | LinkState::DropDown | LinkState::Cut | LinkState::Hold
                    ))
        });
        gone.iter().for_each(ProxiedConnection::break_off);
        shared.open = keep;
        self.shared.1.notify_all();
    }
}

impl Drop for ProxyLink {
    fn drop(&mut self) {
        let mut shared = lock(&self.shared);
        shared.closed = true;
        shared.open.iter().for_each(ProxiedConnection::break_off);
        shared.open.clear();
        self.shared.1.notify_all();
        drop(shared);
        // Wake the accepting thread, which then sees that the link is closed.
        drop(TcpStream::connect_timeout(
            &self.listens,
            Duration::from_millis(200),
        ));
    }
}

impl ProxiedConnection {
    fn break_off(&self) {
        // Either side may be closed already.
        let _ = self.near.shutdown(Shutdown::Both);
        let _ = self.far.shutdown(Shutdown::Both);
    }
}

type WatchedState = (Mutex<ProxyState>, Condvar);

fn lock(shared: &WatchedState) -> MutexGuard<'_, ProxyState> {
    shared.0.lock().unwrap_or_else(PoisonError::into_inner)
}

fn accept(listener: &TcpListener, target: SocketAddr, shared: &Arc<WatchedState>) {
    for number in 0.. {
        let Ok((near, _)) = listener.accept() else {
            return;
        };
        let state = {
            let shared = lock(shared);
            if shared.closed {
                return;
            }
            shared.state
        };
        if state != LinkState::Reset {
            let shared = Arc::clone(shared);
            std::thread::spawn(move || connect(number, near, target, &shared));
        }
    }
}

/// Connects to the target as soon as the state of the link allows new connections.
fn connect(number: u64, near: TcpStream, target: SocketAddr, shared: &Arc<WatchedState>) {
    {
        let blocked = |it: &mut ProxyState| {
            !it.closed
                && matches!(
                    it.state,
                    LinkState::Hold | LinkState::Cut | LinkState::DropUp | LinkState::DropDown
                )
        };
        let shared = shared
            .1
            .wait_while(lock(shared), blocked)
            .unwrap_or_else(PoisonError::into_inner);
        if shared.closed || shared.state == LinkState::Reset {
            return;
        }
    }
    // If the target refuses the connection, close the client's connection too.
    let Ok(far) = TcpStream::connect_timeout(&target, Duration::from_secs(2)) else {
        return;
    };
    let _ = near.set_nodelay(true);
    let _ = far.set_nodelay(true);
    let (Ok(near_too), Ok(far_too)) = (near.try_clone(), far.try_clone()) else {
        return;
    };
    let (Ok(near_in), Ok(far_in)) = (near.try_clone(), far.try_clone()) else {
        return;
    };
    {
        let mut shared = lock(shared);
        if shared.closed || shared.state == LinkState::Reset {
            return;
        }
        shared.open.push(ProxiedConnection {
            near,
            far,
            tainted: false,
            up_bytes: 0,
            carries_a_stream: false,
            own_state: None,
            number,
        });
    }
    let theirs = Arc::clone(shared);
    std::thread::spawn(move || pump(number, Way::Down, far_in, near_too, &theirs));
    pump(number, Way::Up, near_in, far_too, shared);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Up,
    Down,
}

/// Forwards bytes in one direction until either end closes or the link breaks the connection.
fn pump(number: u64, way: Way, mut from: TcpStream, mut to: TcpStream, shared: &Arc<WatchedState>) {
    let mut buffer = vec![0; 64 * 1024];
    let mut waiting = DelayedBytes::default();
    loop {
        let Some((came, bytes)) = waiting.came.front() else {
            match waiting.read(None, &mut from, &mut buffer) {
                true => continue,
                false => break,
            }
        };
        if way == Way::Up
            && bytes
                .windows(STREAM_REQUEST.len())
                .any(|it| it == STREAM_REQUEST)
        {
            lock(shared)
                .open
                .iter_mut()
                .filter(|it| it.number == number)
                .for_each(|it| it.carries_a_stream = true);
        }
        let handed_on = match fate(number, way, *came, bytes.len(), shared) {
            None => break,
            Some(Fate::NotYet(time)) => {
                // Keep reading so that new data gets an accurate arrival time. Queued data is still
                // forwarded after EOF.
                if !waiting.read(Some(time), &mut from, &mut buffer) {
                    crate::clock::park(time);
                }
                continue;
            }
            Some(Fate::Swallow) => Ok(()),
            Some(Fate::HandOn) => to.write_all(bytes),
            Some(Fate::Throttle(rate)) => bytes.chunks(1_500).try_for_each(|packet| {
                crate::clock::park(Duration::from_millis(packet.len() as u64) / rate);
                to.write_all(packet)
            }),
            Some(Fate::HandOnWithTheRest) => {
                to.write_all(&with_what_waits(bytes, &from, &mut buffer))
            }
        };
        waiting.came.pop_front();
        if handed_on.is_err() {
            break;
        }
    }
    let mut shared = lock(shared);
    shared.open.retain(|it| {
        if it.number == number {
            it.break_off();
        }
        it.number != number
    });
}

/// Chunks waiting to be forwarded, each with its arrival time.
#[derive(Default)]
struct DelayedBytes {
    came: VecDeque<(u64, Vec<u8>)>,
}

impl DelayedBytes {
    /// Reads one chunk, waiting up to `timeout` if given. Returns `false` if the connection has
    /// closed.
    fn read(&mut self, within: Option<Duration>, from: &mut TcpStream, buffer: &mut [u8]) -> bool {
        // Socket timeouts can be off by several milliseconds, which is too coarse for a delay.
        let within = within.and_then(|time| Timespec::try_from(time).ok());
        let mut readable = [PollFd::new(from, PollFlags::IN)];
        if matches!(
            poll(&mut readable, within.as_ref()),
            Ok(0) | Err(Errno::INTR)
        ) {
            return true;
        }
        match from.read(buffer) {
            Ok(0) | Err(_) => false,
            Ok(length) => {
                self.came
                    .push_back((crate::clock::now_us(), buffer[..length].to_vec()));
                true
            }
        }
    }
}

/// Returns `bytes` followed by all data in the socket buffer. Draining before forwarding ensures
/// that replies triggered by this batch are delayed separately.
fn with_what_waits(bytes: &[u8], from: &TcpStream, buffer: &mut [u8]) -> Vec<u8> {
    use rustix::net::{RecvFlags, recv};
    let mut all = bytes.to_vec();
    // Errors and EOF can be ignored here because the next regular read reports them.
    while let Ok((length @ 1.., _)) = recv(from, &mut *buffer, RecvFlags::DONTWAIT) {
        all.extend_from_slice(&buffer[..length]);
    }
    all
}

/// How often a delayed connection rechecks the link state.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// How to handle a received chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// Wait this long, then check again.
    NotYet(Duration),
    HandOn,
    /// Forward at this many bytes per millisecond.
    Throttle(u32),
    HandOnWithTheRest,
    Swallow,
}

/// Decides how to handle a chunk, blocking while the link holds traffic. Flags the connection if
/// the chunk is dropped. Returns `None` if the connection is closed.
fn fate(
    number: u64,
    way: Way,
    came: u64,
    bytes: usize,
    shared: &Arc<WatchedState>,
) -> Option<Fate> {
    let mut guard = lock(shared);
    loop {
        let shared_now = &mut *guard;
        let at = shared_now.open.iter().position(|it| it.number == number)?;
        let state = shared_now.state_of(&shared_now.open[at]);
        if shared_now.closed || state == LinkState::Reset {
            return None;
        }
        if let (LinkState::CutFirstAbove(max), Way::Up) = (state, way) {
            let connection = &mut shared_now.open[at];
            connection.up_bytes += bytes;
            if connection.up_bytes > max {
                (connection.own_state, shared_now.state) = (Some(LinkState::Cut), LinkState::Pass);
                continue;
            }
        }
        let kept_us = match (state, way) {
            (LinkState::Hold, _)
            | (LinkState::HoldUp, Way::Up)
            | (LinkState::HoldDown, Way::Down) => u64::MAX,
            (LinkState::Delay(ms), _) | (LinkState::BufferDown(ms), Way::Down) => ms * 1_000,
            (LinkState::StretchDown(hundredths), Way::Down) => {
                came.saturating_sub(shared_now.since) * hundredths / 100
            }
            _ => 0,
        };
        let left_us = came
            .saturating_add(kept_us)
            .saturating_sub(crate::clock::now_us());
        if kept_us > 0 && left_us > 0 {
            if matches!(state, LinkState::Delay(_) | LinkState::StretchDown(_)) {
                return Some(Fate::NotYet(
                    Duration::from_micros(left_us).min(CHECK_INTERVAL),
                ));
            }
            // Cap the wait at a minute, because held traffic has a delay of `u64::MAX`. A state
            // change wakes this thread early.
            let wait = Duration::from_micros(left_us.min(60_000_000));
            guard = shared
                .1
                .wait_timeout(guard, wait)
                .unwrap_or_else(PoisonError::into_inner)
                .0;
            continue;
        }
        return Some(match (state, way) {
            (LinkState::ThrottleUp(rate), Way::Up) => Fate::Throttle(rate),
            (LinkState::Cut, _)
            | (LinkState::DropUp, Way::Up)
            | (LinkState::DropDown, Way::Down) => {
                shared_now.open[at].tainted = true;
                Fate::Swallow
            }
            (LinkState::BufferDown(_), Way::Down) => Fate::HandOnWithTheRest,
            _ => Fate::HandOn,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn any() -> SocketAddr {
        "127.0.0.1:0".parse().expect("an address")
    }

    /// Starts a proxy in front of a server that replies to each byte with that byte plus one.
    fn echo() -> ProxyLink {
        let server = TcpListener::bind(any()).expect("a port");
        let target = server.local_addr().expect("an address");
        std::thread::spawn(move || {
            while let Ok((mut peer, _)) = server.accept() {
                std::thread::spawn(move || {
                    let mut byte = [0];
                    while peer.read_exact(&mut byte).is_ok()
                        && peer.write_all(&[byte[0] + 1]).is_ok()
                    {}
                });
            }
        });
        ProxyLink::open(any(), target)
    }

    fn dial(link: &ProxyLink) -> TcpStream {
        let stream = TcpStream::connect(link.address()).expect("the link listens");
        stream
            .set_read_timeout(Some(Duration::from_millis(150)))
            .expect("a time-out");
        stream
    }

    fn ask(stream: &mut TcpStream, byte: u8) -> Option<u8> {
        stream.write_all(&[byte]).ok()?;
        let mut answer = [0];
        stream.read_exact(&mut answer).ok().map(|()| answer[0])
    }

    #[test]
    fn a_link_passes_and_delays() {
        let link = echo();
        let mut stream = dial(&link);
        assert_eq!(ask(&mut stream, 1), Some(2));
        link.set(LinkState::Delay(20));
        let before = crate::clock::now_us();
        assert_eq!(ask(&mut stream, 2), Some(3));
        assert!(
            crate::clock::now_us() - before >= 40_000,
            "late in both directions"
        );
    }

    #[test]
    fn held_bytes_arrive_when_the_link_passes() {
        let link = echo();
        let mut stream = dial(&link);
        assert_eq!(ask(&mut stream, 1), Some(2));
        link.set(LinkState::Hold);
        assert_eq!(ask(&mut stream, 7), None);
        link.set(LinkState::Pass);
        let mut answer = [0];
        stream
            .read_exact(&mut answer)
            .expect("the held byte is answered");
        assert_eq!(answer, [8]);
    }

    #[test]
    fn healed_link_breaks_connections_that_lost_bytes() {
        for state in [LinkState::DropUp, LinkState::DropDown, LinkState::Cut] {
            let link = echo();
            let mut stream = dial(&link);
            assert_eq!(ask(&mut stream, 1), Some(2));
            link.set(state);
            assert_eq!(ask(&mut stream, 5), None, "{state:?}");
            link.set(LinkState::Pass);
            assert_eq!(
                stream.read(&mut [0]).expect("an end, not a time-out"),
                0,
                "{state:?}"
            );
            assert_eq!(ask(&mut dial(&link), 1), Some(2), "{state:?}");
        }
    }

    #[test]
    fn reset_breaks_off_and_refuses() {
        let link = echo();
        let mut stream = dial(&link);
        assert_eq!(ask(&mut stream, 1), Some(2));
        link.set(LinkState::Reset);
        assert_eq!(ask(&mut stream, 1), None);
        assert_eq!(ask(&mut dial(&link), 1), None);
    }

    #[test]
    fn one_direction_is_held_while_the_other_passes() {
        let link = echo();
        let mut stream = dial(&link);
        assert_eq!(ask(&mut stream, 1), Some(2));
        link.set(LinkState::HoldDown);
        assert_eq!(ask(&mut stream, 7), None);
        assert_eq!(ask(&mut stream, 9), None);
        link.set(LinkState::Pass);
        let mut answers = [0; 2];
        stream
            .read_exact(&mut answers)
            .expect("what was held comes");
        assert_eq!(answers, [8, 10], "what was asked meanwhile was heard");
    }

    #[test]
    fn buffered_bytes_arrive_together() {
        let link = echo();
        let mut stream = dial(&link);
        assert_eq!(ask(&mut stream, 1), Some(2));
        link.set(LinkState::BufferDown(60));
        let before = crate::clock::now_us();
        for byte in 10..20 {
            stream.write_all(&[byte]).expect("the way up passes");
            crate::clock::park(Duration::from_millis(2));
        }
        let mut answers = [0; 10];
        stream
            .read_exact(&mut answers)
            .expect("what was gathered comes");
        assert!(
            crate::clock::now_us() - before >= 60_000,
            "not before its time"
        );
        assert_eq!(
            answers,
            std::array::from_fn(|at| 11 + u8::try_from(at).expect("small"))
        );
        link.set(LinkState::BufferDown(60_000));
        stream.write_all(&[30]).expect("the way up passes");
        assert_eq!(ask(&mut stream, 40), None);
        link.set(LinkState::Pass);
        let mut answers = [0; 2];
        stream
            .read_exact(&mut answers)
            .expect("a change of the link ends the wait");
        assert_eq!(answers, [31, 41]);
    }

    #[test]
    fn stretched_link_delays_answers_more_and_more() {
        let link = echo();
        let mut stream = dial(&link);
        stream
            .set_read_timeout(Some(Duration::from_secs(10)))
            .expect("a time-out");
        link.set(LinkState::StretchDown(100));
        let began = crate::clock::now_us();
        let mut asked = Vec::new();
        for byte in 0..10 {
            crate::clock::park(Duration::from_millis(20));
            asked.push(crate::clock::now_us() - began);
            stream.write_all(&[byte]).expect("the way up passes");
        }
        for (byte, asked) in asked.into_iter().enumerate() {
            let mut answer = [0];
            stream.read_exact(&mut answer).expect("it comes");
            assert_eq!(usize::from(answer[0]), byte + 1);
            assert!(
                crate::clock::now_us() - began >= asked * 2,
                "what was asked after {asked} us comes no sooner than after twice that"
            );
        }
    }

    #[test]
    fn feed_streams_can_have_their_own_state() {
        let link = echo();
        let (mut feed, mut other) = (dial(&link), dial(&link));
        feed.write_all(STREAM_REQUEST).expect("sent");
        feed.read_exact(&mut [0; STREAM_REQUEST.len()])
            .expect("answered byte by byte");
        link.set_streams(LinkState::HoldDown);
        assert_eq!((ask(&mut feed, 1), ask(&mut other, 1)), (None, Some(2)));
        link.set(LinkState::Pass);
        let mut answer = [0];
        feed.read_exact(&mut answer).expect("what was held comes");
        assert_eq!((answer, ask(&mut feed, 2)), ([2], Some(3)));
    }
}
