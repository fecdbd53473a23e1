//! A TCP proxy that can delay, hold or drop bytes. There is one on each directed link between two
//! nodes, and between a service and each node.
//!
//! A TCP stream cannot recover from bytes that the proxy dropped, so affected connections are
//! closed when the link heals.

use parking_lot::{Condvar, Mutex};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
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
    GrowingDelayDown(u64),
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
    feed_state: Option<LinkState>,
    changed_at_us: u64,
    connections: Vec<ProxiedConnection>,
    closed: bool,
}

impl ProxyState {
    fn effective_state(&self, connection: &ProxiedConnection) -> LinkState {
        self.feed_state
            .filter(|_| connection.is_feed)
            .or(connection.state_override)
            .unwrap_or(self.state)
    }
}

#[derive(Debug)]
struct ProxiedConnection {
    client: TcpStream,
    server: TcpStream,
    has_lost_bytes: bool,
    /// Bytes sent upstream while in [`LinkState::CutFirstAbove`].
    up_bytes: usize,
    is_feed: bool,
    /// Overrides the link's state for this connection only.
    state_override: Option<LinkState>,
    id: u64,
}

/// A proxy for the traffic from one node or service to one node.
#[derive(Debug)]
pub struct ProxyLink {
    address: SocketAddr,
    shared: Arc<(Mutex<ProxyState>, Condvar)>,
}

impl ProxyLink {
    /// Listens on `bind_address` and forwards to `target`, which does not have to be running yet.
    pub fn open(bind_address: SocketAddr, target: SocketAddr) -> Self {
        let listener = TcpListener::bind(bind_address)
            .unwrap_or_else(|e| panic!("the proxy cannot listen on {bind_address}: {e}"));
        let address = listener
            .local_addr()
            .expect("a bound listener has an address");
        let shared = Arc::new((
            Mutex::new(ProxyState {
                state: LinkState::Pass,
                feed_state: None,
                changed_at_us: crate::clock::now_us(),
                connections: Vec::new(),
                closed: false,
            }),
            Condvar::new(),
        ));
        let thread_state = Arc::clone(&shared);
        std::thread::spawn(move || accept_loop(&listener, target, &thread_state));
        Self { address, shared }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the state of all current and future connections.
    pub fn set(&self, state: LinkState) {
        self.update(|shared| {
            shared.state = state;
            shared.feed_state = None;
            shared
                .connections
                .iter_mut()
                .for_each(|connection| connection.state_override = None);
        });
    }

    /// Sets the state of existing connections only.
    pub fn set_existing(&self, state: LinkState) {
        self.update(|shared| {
            shared
                .connections
                .iter_mut()
                .for_each(|connection| connection.state_override = Some(state))
        });
    }

    /// Sets the state of feed connections only.
    pub fn set_feed_state(&self, state: LinkState) {
        self.update(|shared| shared.feed_state = Some(state));
    }

    fn update(&self, change: impl FnOnce(&mut ProxyState)) {
        let mut guard = self.shared.0.lock();
        let shared = &mut *guard;
        change(shared);
        shared.changed_at_us = crate::clock::now_us();
        let connections = std::mem::take(&mut shared.connections);
        let (retained, broken): (Vec<_>, Vec<_>) =
            connections.into_iter().partition(|connection| {
                let state = shared.effective_state(connection);
                state != LinkState::Reset
                    && (!connection.has_lost_bytes
                        || matches!(
                            state,
                            LinkState::DropUp
                                | LinkState::DropDown
                                | LinkState::Cut
                                | LinkState::Hold
                        ))
            });
        broken.iter().for_each(ProxiedConnection::close);
        shared.connections = retained;
        self.shared.1.notify_all();
    }
}

impl Drop for ProxyLink {
    fn drop(&mut self) {
        let mut shared = self.shared.0.lock();
        shared.closed = true;
        shared.connections.iter().for_each(ProxiedConnection::close);
        shared.connections.clear();
        self.shared.1.notify_all();
        drop(shared);
        // Wake the accepting thread, which then sees that the link is closed.
        drop(TcpStream::connect_timeout(
            &self.address,
            Duration::from_millis(200),
        ));
    }
}

impl ProxiedConnection {
    fn close(&self) {
        // Either side may be closed already.
        let _ = self.client.shutdown(Shutdown::Both);
        let _ = self.server.shutdown(Shutdown::Both);
    }
}

type SharedState = (Mutex<ProxyState>, Condvar);

fn accept_loop(listener: &TcpListener, target: SocketAddr, shared: &Arc<SharedState>) {
    for id in 0.. {
        let Ok((client, _)) = listener.accept() else {
            return;
        };
        let state = {
            let shared = shared.0.lock();
            if shared.closed {
                return;
            }
            shared.state
        };
        if state != LinkState::Reset {
            let shared = Arc::clone(shared);
            std::thread::spawn(move || connect(id, client, target, &shared));
        }
    }
}

/// Connects to the target as soon as the state of the link allows new connections.
fn connect(id: u64, client: TcpStream, target: SocketAddr, shared: &Arc<SharedState>) {
    {
        let is_blocked = |proxy: &mut ProxyState| {
            !proxy.closed
                && matches!(
                    proxy.state,
                    LinkState::Hold | LinkState::Cut | LinkState::DropUp | LinkState::DropDown
                )
        };
        let mut proxy = shared.0.lock();
        shared.1.wait_while(&mut proxy, is_blocked);
        if proxy.closed || proxy.state == LinkState::Reset {
            return;
        }
    }
    // If the target refuses the connection, close the client's connection too.
    let Ok(server) = TcpStream::connect_timeout(&target, Duration::from_secs(2)) else {
        return;
    };
    let _ = client.set_nodelay(true);
    let _ = server.set_nodelay(true);
    let (Ok(client_writer), Ok(server_writer)) = (client.try_clone(), server.try_clone()) else {
        return;
    };
    let (Ok(client_reader), Ok(server_reader)) = (client.try_clone(), server.try_clone()) else {
        return;
    };
    {
        let mut shared = shared.0.lock();
        if shared.closed || shared.state == LinkState::Reset {
            return;
        }
        shared.connections.push(ProxiedConnection {
            client,
            server,
            has_lost_bytes: false,
            up_bytes: 0,
            is_feed: false,
            state_override: None,
            id,
        });
    }
    let thread_state = Arc::clone(shared);
    std::thread::spawn(move || {
        forward(
            id,
            Direction::Down,
            server_reader,
            client_writer,
            &thread_state,
        )
    });
    forward(id, Direction::Up, client_reader, server_writer, shared);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    Up,
    Down,
}

/// Forwards bytes in one direction until either end closes or the link breaks the connection.
fn forward(
    id: u64,
    direction: Direction,
    mut reader: TcpStream,
    mut writer: TcpStream,
    shared: &Arc<SharedState>,
) {
    let mut buffer = vec![0; 64 * 1024];
    let mut queue = ChunkQueue::default();
    loop {
        let Some((arrived_us, bytes)) = queue.chunks.front() else {
            if queue.read(None, &mut reader, &mut buffer) {
                continue;
            } else {
                break;
            }
        };
        if direction == Direction::Up
            && bytes
                .windows(STREAM_REQUEST.len())
                .any(|window| window == STREAM_REQUEST)
        {
            shared
                .0
                .lock()
                .connections
                .iter_mut()
                .filter(|connection| connection.id == id)
                .for_each(|connection| connection.is_feed = true);
        }
        let result = match next_action(id, direction, *arrived_us, bytes.len(), shared) {
            None => break,
            Some(Action::Wait(duration)) => {
                // Keep reading so that new data gets an accurate arrival time. Queued data is still
                // forwarded after EOF.
                if !queue.read(Some(duration), &mut reader, &mut buffer) {
                    crate::clock::sleep(duration);
                }
                continue;
            }
            Some(Action::Discard) => Ok(()),
            Some(Action::Forward) => writer.write_all(bytes),
            Some(Action::Throttle(rate)) => bytes.chunks(1_500).try_for_each(|packet| {
                crate::clock::sleep(Duration::from_millis(packet.len() as u64) / rate);
                writer.write_all(packet)
            }),
            Some(Action::Flush) => writer.write_all(&drain_socket(bytes, &reader, &mut buffer)),
        };
        queue.chunks.pop_front();
        if result.is_err() {
            break;
        }
    }
    let mut shared = shared.0.lock();
    shared.connections.retain(|connection| {
        if connection.id == id {
            connection.close();
        }
        connection.id != id
    });
}

/// Chunks waiting to be forwarded, each with its arrival time.
#[derive(Default)]
struct ChunkQueue {
    chunks: VecDeque<(u64, Vec<u8>)>,
}

impl ChunkQueue {
    /// Reads one chunk, waiting up to `timeout` if given. Returns `false` if the connection has
    /// closed.
    fn read(
        &mut self,
        timeout: Option<Duration>,
        reader: &mut TcpStream,
        buffer: &mut [u8],
    ) -> bool {
        // Socket timeouts can be off by several milliseconds, which is too coarse for a delay.
        let timeout = timeout.and_then(|duration| Timespec::try_from(duration).ok());
        let mut readable = [PollFd::new(reader, PollFlags::IN)];
        if matches!(
            poll(&mut readable, timeout.as_ref()),
            Ok(0) | Err(Errno::INTR)
        ) {
            return true;
        }
        match reader.read(buffer) {
            Ok(0) | Err(_) => false,
            Ok(length) => {
                self.chunks
                    .push_back((crate::clock::now_us(), buffer[..length].to_vec()));
                true
            }
        }
    }
}

/// Returns `bytes` followed by all data in the socket buffer. Draining before forwarding ensures
/// that replies triggered by this batch are delayed separately.
fn drain_socket(bytes: &[u8], reader: &TcpStream, buffer: &mut [u8]) -> Vec<u8> {
    use rustix::net::{RecvFlags, recv};
    let mut data = bytes.to_vec();
    // Errors and EOF can be ignored here because the next regular read reports them.
    while let Ok((length @ 1.., _)) = recv(reader, &mut *buffer, RecvFlags::DONTWAIT) {
        data.extend_from_slice(&buffer[..length]);
    }
    data
}

/// How often a delayed connection rechecks the link state.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// How to handle a received chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    /// Wait this long, then check again.
    Wait(Duration),
    Forward,
    /// Forward at this many bytes per millisecond.
    Throttle(u32),
    Flush,
    Discard,
}

/// Decides how to handle a chunk, blocking while the link holds traffic. Flags the connection if
/// the chunk is dropped. Returns `None` if the connection is closed.
fn next_action(
    id: u64,
    direction: Direction,
    arrived_us: u64,
    length: usize,
    shared: &Arc<SharedState>,
) -> Option<Action> {
    let mut guard = shared.0.lock();
    loop {
        let proxy = &mut *guard;
        let index = proxy
            .connections
            .iter()
            .position(|connection| connection.id == id)?;
        let state = proxy.effective_state(&proxy.connections[index]);
        if proxy.closed || state == LinkState::Reset {
            return None;
        }
        if let (LinkState::CutFirstAbove(max), Direction::Up) = (state, direction) {
            let connection = &mut proxy.connections[index];
            connection.up_bytes += length;
            if connection.up_bytes > max {
                connection.state_override = Some(LinkState::Cut);
                proxy.state = LinkState::Pass;
                continue;
            }
        }
        let delay_us = match (state, direction) {
            (LinkState::Hold, _)
            | (LinkState::HoldUp, Direction::Up)
            | (LinkState::HoldDown, Direction::Down) => u64::MAX,
            (LinkState::Delay(ms), _) | (LinkState::BufferDown(ms), Direction::Down) => ms * 1_000,
            (LinkState::GrowingDelayDown(percent), Direction::Down) => {
                arrived_us.saturating_sub(proxy.changed_at_us) * percent / 100
            }
            _ => 0,
        };
        let remaining_us = arrived_us
            .saturating_add(delay_us)
            .saturating_sub(crate::clock::now_us());
        if delay_us > 0 && remaining_us > 0 {
            if matches!(state, LinkState::Delay(_) | LinkState::GrowingDelayDown(_)) {
                return Some(Action::Wait(
                    Duration::from_micros(remaining_us).min(CHECK_INTERVAL),
                ));
            }
            // Cap the wait at a minute, because held traffic has a delay of `u64::MAX`. A state
            // change wakes this thread early.
            let wait = Duration::from_micros(remaining_us.min(60_000_000));
            shared.1.wait_for(&mut guard, wait);
            continue;
        }
        return Some(match (state, direction) {
            (LinkState::ThrottleUp(rate), Direction::Up) => Action::Throttle(rate),
            (LinkState::Cut, _)
            | (LinkState::DropUp, Direction::Up)
            | (LinkState::DropDown, Direction::Down) => {
                proxy.connections[index].has_lost_bytes = true;
                Action::Discard
            }
            (LinkState::BufferDown(_), Direction::Down) => Action::Flush,
            _ => Action::Forward,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn any_port() -> SocketAddr {
        "127.0.0.1:0".parse().expect("an address")
    }

    /// Starts a proxy in front of a server that replies to each byte with that byte plus one.
    fn start_proxied_server() -> ProxyLink {
        let server = TcpListener::bind(any_port()).expect("a port");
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
        ProxyLink::open(any_port(), target)
    }

    fn dial(link: &ProxyLink) -> TcpStream {
        let stream = TcpStream::connect(link.address()).expect("the link listens");
        stream
            .set_read_timeout(Some(Duration::from_millis(150)))
            .expect("a timeout");
        stream
    }

    fn round_trip(stream: &mut TcpStream, byte: u8) -> Option<u8> {
        stream.write_all(&[byte]).ok()?;
        let mut response = [0];
        stream.read_exact(&mut response).ok().map(|()| response[0])
    }

    #[test]
    fn delay_applies_in_both_directions() {
        let link = start_proxied_server();
        let mut stream = dial(&link);
        assert_eq!(round_trip(&mut stream, 1), Some(2));
        link.set(LinkState::Delay(20));
        let start_us = crate::clock::now_us();
        assert_eq!(round_trip(&mut stream, 2), Some(3));
        assert!(
            crate::clock::now_us() - start_us >= 40_000,
            "delayed in both directions"
        );
    }

    #[test]
    fn held_bytes_arrive_after_link_heals() {
        let link = start_proxied_server();
        let mut stream = dial(&link);
        assert_eq!(round_trip(&mut stream, 1), Some(2));
        link.set(LinkState::Hold);
        assert_eq!(round_trip(&mut stream, 7), None);
        link.set(LinkState::Pass);
        let mut response = [0];
        stream
            .read_exact(&mut response)
            .expect("a response to the held byte");
        assert_eq!(response, [8]);
    }

    #[test]
    fn healing_closes_connections_that_lost_bytes() {
        for state in [LinkState::DropUp, LinkState::DropDown, LinkState::Cut] {
            let link = start_proxied_server();
            let mut stream = dial(&link);
            assert_eq!(round_trip(&mut stream, 1), Some(2));
            link.set(state);
            assert_eq!(round_trip(&mut stream, 5), None, "{state:?}");
            link.set(LinkState::Pass);
            assert_eq!(
                stream.read(&mut [0]).expect("EOF, not a timeout"),
                0,
                "{state:?}"
            );
            assert_eq!(round_trip(&mut dial(&link), 1), Some(2), "{state:?}");
        }
    }

    #[test]
    fn reset_closes_existing_and_new_connections() {
        let link = start_proxied_server();
        let mut stream = dial(&link);
        assert_eq!(round_trip(&mut stream, 1), Some(2));
        link.set(LinkState::Reset);
        assert_eq!(round_trip(&mut stream, 1), None);
        assert_eq!(round_trip(&mut dial(&link), 1), None);
    }

    #[test]
    fn holding_downstream_does_not_block_upstream() {
        let link = start_proxied_server();
        let mut stream = dial(&link);
        assert_eq!(round_trip(&mut stream, 1), Some(2));
        link.set(LinkState::HoldDown);
        assert_eq!(round_trip(&mut stream, 7), None);
        assert_eq!(round_trip(&mut stream, 9), None);
        link.set(LinkState::Pass);
        let mut responses = [0; 2];
        stream
            .read_exact(&mut responses)
            .expect("the held bytes arrive");
        assert_eq!(responses, [8, 10], "both requests reached the server");
    }

    #[test]
    fn buffered_bytes_arrive_together() {
        let link = start_proxied_server();
        let mut stream = dial(&link);
        assert_eq!(round_trip(&mut stream, 1), Some(2));
        link.set(LinkState::BufferDown(60));
        let start_us = crate::clock::now_us();
        for byte in 10..20 {
            stream.write_all(&[byte]).expect("the write succeeds");
            crate::clock::sleep(Duration::from_millis(2));
        }
        let mut responses = [0; 10];
        stream
            .read_exact(&mut responses)
            .expect("the buffered bytes arrive");
        assert!(
            crate::clock::now_us() - start_us >= 60_000,
            "the buffer was flushed early"
        );
        assert_eq!(
            responses,
            std::array::from_fn(|index| 11 + u8::try_from(index).expect("small"))
        );
        link.set(LinkState::BufferDown(60_000));
        stream.write_all(&[30]).expect("the write succeeds");
        assert_eq!(round_trip(&mut stream, 40), None);
        link.set(LinkState::Pass);
        let mut responses = [0; 2];
        stream
            .read_exact(&mut responses)
            .expect("a state change flushes the buffer");
        assert_eq!(responses, [31, 41]);
    }

    #[test]
    fn downstream_delay_grows_over_time() {
        let link = start_proxied_server();
        let mut stream = dial(&link);
        stream
            .set_read_timeout(Some(Duration::from_secs(10)))
            .expect("a timeout");
        link.set(LinkState::GrowingDelayDown(100));
        let start_us = crate::clock::now_us();
        let mut send_times = Vec::new();
        for byte in 0..10 {
            crate::clock::sleep(Duration::from_millis(20));
            send_times.push(crate::clock::now_us() - start_us);
            stream.write_all(&[byte]).expect("the write succeeds");
        }
        for (byte, sent_us) in send_times.into_iter().enumerate() {
            let mut response = [0];
            stream.read_exact(&mut response).expect("a response");
            assert_eq!(usize::from(response[0]), byte + 1);
            assert!(
                crate::clock::now_us() - start_us >= sent_us * 2,
                "a request sent at {sent_us} us must be delayed by at least as long"
            );
        }
    }

    #[test]
    fn feed_fault_does_not_affect_other_connections() {
        let link = start_proxied_server();
        let mut feed = dial(&link);
        let mut other = dial(&link);
        feed.write_all(STREAM_REQUEST).expect("sent");
        feed.read_exact(&mut [0; STREAM_REQUEST.len()])
            .expect("a response to each byte");
        link.set_feed_state(LinkState::HoldDown);
        assert_eq!(
            (round_trip(&mut feed, 1), round_trip(&mut other, 1)),
            (None, Some(2))
        );
        link.set(LinkState::Pass);
        let mut response = [0];
        feed.read_exact(&mut response)
            .expect("the held byte arrives");
        assert_eq!((response, round_trip(&mut feed, 2)), ([2], Some(3)));
    }
}
