//! A revocation feed subscriber that runs on a background thread, resumes with `Last-Event-ID`, and
//! records every event.

use crate::client::NodeAddresses;
use crate::clock::{now_us, sleep};
use crate::sse::{EventStream, SseEvent};
use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// One event, and the connection on which it arrived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReceivedEvent {
    /// The subscriber's connection number, starting at 1.
    pub connection: u64,
    /// The node that sent the event.
    pub node: u64,
    /// When the subscriber read the event, in microseconds.
    pub received_us: u64,
    /// The event ID, which is a log position.
    pub id: Option<String>,
    /// `hello`, `revocation`, `heartbeat`, `keys` or `resync`.
    pub event: String,
    /// The raw JSON payload.
    pub data: String,
}

impl ReceivedEvent {
    /// Returns the log index from the event ID.
    pub fn index(&self) -> Option<u64> {
        self.id.as_deref().and_then(crate::client::parse_index)
    }

    /// Parses the payload, or returns null if it is not valid JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.data).unwrap_or(serde_json::Value::Null)
    }
}

#[derive(Debug)]
struct SubscriberState {
    received: Mutex<Vec<ReceivedEvent>>,
    /// The open socket, so that another thread can break the connection.
    socket: Mutex<Option<TcpStream>>,
    /// The number of connection attempts so far, used to pick nodes round-robin.
    attempts: std::sync::atomic::AtomicUsize,
    stop: AtomicBool,
}

/// A subscriber that runs until it is dropped.
#[derive(Debug)]
pub struct FeedSubscriber {
    shared: Arc<SubscriberState>,
}

impl FeedSubscriber {
    pub(crate) fn open(
        nodes: Vec<NodeAddresses>,
        key: &str,
        after: Option<&str>,
        query: &str,
    ) -> Self {
        let shared = Arc::new(SubscriberState {
            received: Mutex::default(),
            socket: Mutex::default(),
            attempts: std::sync::atomic::AtomicUsize::new(0),
            stop: AtomicBool::new(false),
        });
        let state = Arc::clone(&shared);
        let key = key.to_owned();
        let after = after.map(str::to_owned);
        let query = query.to_owned();
        std::thread::spawn(move || run_subscriber(&state, &nodes, &key, after, &query));
        Self { shared }
    }

    pub fn received(&self) -> Vec<ReceivedEvent> {
        self.shared.received.lock().clone()
    }

    pub fn revocations(&self) -> Vec<ReceivedEvent> {
        self.received()
            .into_iter()
            .filter(|event| event.event == "revocation")
            .collect()
    }

    /// Waits until `find` returns `Some` for the events received so far.
    #[track_caller]
    pub fn wait<T>(&self, description: &str, find: impl Fn(&[ReceivedEvent]) -> Option<T>) -> T {
        crate::conditions::wait_for(&format!("the feed delivers {description}"), || {
            find(&self.shared.received.lock())
        })
    }

    /// Waits until the subscriber has caught up to `index`, as shown by an event of any type.
    #[track_caller]
    pub fn wait_index(&self, index: u64) {
        self.wait(&format!("index {index}"), |received| {
            received
                .iter()
                .any(|event| event.index() >= Some(index))
                .then_some(())
        });
    }

    /// Closes the connection, which makes the subscriber resume on the next node.
    pub fn disconnect(&self) {
        if let Some(socket) = self.shared.socket.lock().take() {
            // The connection may be closed already.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

impl Drop for FeedSubscriber {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::SeqCst);
        self.disconnect();
    }
}

/// Connects with a small segment size. The kernel scales the node's send buffer with it, and the
/// loopback default would buffer megabytes.
fn connect_with_small_buffers(address: std::net::SocketAddr) -> std::io::Result<TcpStream> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_tcp_mss(536)?;
    socket.set_recv_buffer_size(16 << 10)?;
    socket.connect(&address.into())?;
    Ok(socket.into())
}

/// The longest that the kernel waits before retransmitting dropped data.
const RETRANSMIT_TIMEOUT: Duration = Duration::from_secs(70);
/// How often a stalled subscriber reads a batch of events to stay connected.
const READ_INTERVAL_US: u64 = 10_000_000;
const READ_BATCH_SIZE: usize = 400;

/// A subscriber that keeps its connection open but stops reading, so that its socket fills up.
#[derive(Debug)]
pub struct StalledSubscriber {
    node: u64,
    stream: EventStream,
    socket: TcpStream,
    received: Vec<ReceivedEvent>,
}

impl StalledSubscriber {
    /// Opens a stream, and reads only the first event.
    #[track_caller]
    pub fn open(node: &NodeAddresses, key: &str, after: Option<&str>) -> Self {
        let target = format!(
            "/v1/revocations/stream{}",
            after.map_or_else(String::new, |position| format!("?after={position}"))
        );
        let (stream, socket) = connect_with_small_buffers(node.api)
            .and_then(|socket| EventStream::from_socket(socket, &target, key, None))
            .unwrap_or_else(|e| panic!("node {} failed to open a stream: {e}", node.id));
        let mut subscriber = Self {
            node: node.id,
            stream,
            socket,
            received: Vec::new(),
        };
        assert_eq!(subscriber.read_event().event, "hello");
        subscriber
    }

    /// Reads a batch of events if none were read recently, because the kernel drops a client that
    /// reads nothing for a minute.
    #[track_caller]
    pub fn stay_connected(&mut self) {
        let last_read_us = self
            .received
            .last()
            .map_or(0, |received| received.received_us);
        if now_us() - last_read_us > READ_INTERVAL_US {
            for _ in 0..READ_BATCH_SIZE {
                self.read_event();
            }
        }
    }

    /// Reads until the stream reaches `index`, and returns all events received.
    #[track_caller]
    pub fn read_until(mut self, index: u64) -> Vec<ReceivedEvent> {
        // Data was dropped while the socket buffer was full, and the kernel retransmits it with
        // backoff.
        self.socket
            .set_read_timeout(Some(RETRANSMIT_TIMEOUT))
            .expect("the timeout can be set");
        while self.read_event().index() < Some(index) {}
        self.received
    }

    #[track_caller]
    fn read_event(&mut self) -> &ReceivedEvent {
        let event = self
            .stream
            .next()
            .unwrap_or_else(|e| panic!("the stream of node {} broke: {e}", self.node));
        let SseEvent { id, name, data } =
            event.unwrap_or_else(|| panic!("the stream of node {} ended", self.node));
        self.received.push(ReceivedEvent {
            connection: 1,
            node: self.node,
            received_us: now_us(),
            id,
            event: name,
            data,
        });
        self.received.last().expect("an event was just pushed")
    }
}

fn run_subscriber(
    shared: &SubscriberState,
    nodes: &[NodeAddresses],
    key: &str,
    after: Option<String>,
    query: &str,
) {
    let mut last_event_id = None;
    for connection in 1.. {
        let attempt = shared.attempts.fetch_add(1, Ordering::SeqCst);
        let node = &nodes[attempt % nodes.len()];
        // Pass the start position in the query only until there is a `Last-Event-ID` to resume
        // from.
        let after = after
            .as_deref()
            .filter(|_| last_event_id.is_none())
            .map(|position| format!("after={position}"));
        let query: Vec<&str> = [after.as_deref(), Some(query)]
            .into_iter()
            .flatten()
            .filter(|param| !param.is_empty())
            .collect();
        let target = format!("/v1/revocations/stream?{}", query.join("&"));
        if let Ok((mut stream, socket)) = EventStream::open(
            node.api,
            target.trim_end_matches('?'),
            key,
            last_event_id.as_deref(),
        ) {
            *shared.socket.lock() = Some(socket);
            while !shared.stop.load(Ordering::SeqCst)
                && let Ok(Some(event)) = stream.next()
            {
                last_event_id = event.id.clone().or(last_event_id);
                record_event(shared, connection, node.id, event);
            }
        }
        if shared.stop.load(Ordering::SeqCst) {
            return;
        }
        sleep(Duration::from_millis(50));
    }
}

fn record_event(shared: &SubscriberState, connection: u64, node: u64, event: SseEvent) {
    let SseEvent { id, name, data } = event;
    shared.received.lock().push(ReceivedEvent {
        connection,
        node,
        received_us: now_us(),
        id,
        event: name,
        data,
    });
}
