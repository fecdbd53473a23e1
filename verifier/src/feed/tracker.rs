//! Processes messages from the nodes and calls the core in the required order.
//!
//! - Only the stream's `hello` and heartbeats renew the lease, using [`Anchors`]. Arrival times,
//!   the list, and acknowledgements never do. Every earlier revocation on the stream must be stored
//!   first.
//! - An anchor is a response that echoes the verifier's nonce. Each nonce is used for only one
//!   request, so a cached response cannot be an anchor.
//! - The full list must be fetched at startup, after `resync`, after the cluster changes, and after
//!   the memory was full. Until the list is complete and reaches the position where the stream
//!   resumed, revocations are stored, but the lease is not renewed and nothing is acknowledged.

use super::messages::{
    AckResponse, Confirm, Entry, FeedItem, FreshnessFields, Hello, ListResponse, Resync,
    RevocationOrChange,
};
use super::position::Position;
use super::sse::{EVENT_MAX_BYTES, Event, Parser, SseError};
use crate::clock::Reading;
use crate::core::Core;
use crate::freshness::Anchors;
use crate::jwt::{self, JsonError};
use crate::keys::{Keys, KeysError};
use crate::memory::{Change, Full, Revocation};
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// When more nonces than this await a response, the oldest is discarded.
const PENDING_NONCES_MAX: usize = 8;
/// The maximum nesting depth of a message, including the outer object.
const MESSAGE_DEPTH_MAX: usize = 16;
/// The maximum size of a list page, which contains 1,000 revocations or those of one log entry.
pub const LIST_BODY_MAX_BYTES: usize = 16 * 1024 * 1024;

/// An unusable message. Earlier messages remain valid. The caller must restart the stream or the
/// list, preferably on a different node.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FeedError {
    /// An event is longer than [`EVENT_MAX_BYTES`].
    #[error("an event is longer than {EVENT_MAX_BYTES} bytes")]
    TooLong,
    /// An event is not UTF-8.
    #[error("an event is not UTF-8")]
    NotUtf8,
    /// A message is malformed.
    #[error("{what} cannot be read (column {column})")]
    Unreadable {
        /// The kind of message.
        what: &'static str,
        /// The column of the error.
        column: usize,
    },
    /// A message is JSON that two parsers could read differently.
    #[error("{what} cannot be read: {why}")]
    Ambiguous {
        /// The kind of message.
        what: &'static str,
        /// The rule that was violated.
        why: JsonError,
    },
    /// An event ID is not a valid position.
    #[error("the id of an event is not a position")]
    Position,
    /// A response does not echo a pending nonce, so it may be an outdated response from a cache.
    #[error("a response does not repeat the nonce of a request, so it may come from a cache")]
    NotAsked,
    /// A stream does not begin with `hello`, or has a second one.
    #[error("the stream does not have exactly one hello, at its start")]
    NoHello,
    /// A stream or list contains messages from different clusters.
    #[error("the messages come from two clusters")]
    TwoClusters,
    /// The list ends before the position where the stream resumed, because the node that sent the
    /// list is behind.
    #[error("the list of revocations ends at index {listed}, but must reach index {needed}")]
    Behind {
        /// The last log index of the list.
        listed: u64,
        /// The log index that it must reach.
        needed: u64,
    },
    /// The verifier cannot store any more revocations.
    #[error(transparent)]
    Full(#[from] Full),
    /// The key set cannot be used.
    #[error(transparent)]
    Keys(#[from] KeysError),
}

impl From<SseError> for FeedError {
    fn from(error: SseError) -> Self {
        match error {
            SseError::TooLong => Self::TooLong,
            SseError::NotUtf8 => Self::NotUtf8,
        }
    }
}

/// A feed event that the tracker passes to its callback as soon as it happens.
#[derive(Clone, Copy, Debug)]
pub enum FeedUpdate<'a> {
    /// Revocations from the stream were stored.
    Revoked {
        /// The index of their log entry.
        index: u64,
        /// The age of the entry according to the local wall clock.
        lag_ms: u64,
        /// The revocations.
        revocations: &'a [Revocation],
    },
    /// Revocations from the fetched list. Also used for streamed revocations that could not be
    /// stored for lack of capacity, which the list will deliver again.
    Listed(&'a [Revocation]),
    /// The list is complete. Any missed revocation that it omits will never be delivered.
    ListComplete,
    /// The stream has a gap.
    Resync,
    /// The messages now come from a different cluster, and the core has discarded its state.
    AnotherCluster,
    /// The verifier cannot store any more revocations.
    Full,
}

/// How urgent an acknowledgement is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum AckDue {
    /// No acknowledgement is needed.
    #[default]
    No,
    /// Acknowledge after a random delay of a few seconds, because no caller is waiting.
    Lazily,
    /// Acknowledge immediately, because a caller is waiting for a revocation to be confirmed.
    Now,
}

/// The actions that the caller must take after processing a chunk of the stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Due {
    /// The number of completed events. Partial events do not show that the node is alive.
    pub events: usize,
    /// Whether the chunk contained a heartbeat.
    pub beat: bool,
    /// Whether a heartbeat renewed the lease. A `hello` does not count, because it does not show
    /// that later heartbeats will arrive in time.
    pub renewed: bool,
    /// How urgently an acknowledgement is needed.
    pub ack: AckDue,
    /// Whether to fetch the key set.
    pub keys: bool,
    /// Whether to fetch the list.
    pub list: bool,
}

/// The body of an acknowledgement, excluding the nonce.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acknowledgement {
    /// This verifier's subscriber ID on the stream.
    pub subscriber: Arc<str>,
    /// The log index up to which every revocation has been applied.
    pub index: u64,
    /// How long ago that index was applied, in milliseconds.
    pub held_ms: u64,
}

/// The result of processing a page of the revocation list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListPage {
    /// The number of revocations in the page.
    pub revocations: usize,
    /// The cursor of the next page, or `None` if the list is complete.
    pub next_cursor: Option<String>,
}

/// Processes the event stream, the revocation list, and other node responses.
pub struct Tracker {
    parser: Parser,
    state: TrackerState,
}

struct TrackerState {
    core: Arc<Core>,
    on_update: Box<dyn FnMut(FeedUpdate<'_>) + Send>,
    anchors: Anchors,
    /// The nonces awaiting a response, each with the time its request was sent.
    pending_nonces: Vec<(String, Reading)>,
    cluster: Option<String>,
    /// The most recent event ID.
    position: Option<Position>,
    /// If set, the lease is not renewed until the list has been fetched up to this log index.
    required_list_index: Option<u64>,
    /// The cluster ID of a partially fetched list.
    list_cluster: Option<String>,
    is_memory_full: bool,
    stream: Option<OpenStream>,
}

struct OpenStream {
    subscriber: Arc<str>,
    cluster: String,
    heartbeat_ms: u64,
    boot: String,
    /// The send time of the latest request that measured this node's clock.
    anchored_at: Option<Reading>,
    /// When this stream last renewed the lease.
    renewed_at: Option<Reading>,
    /// The latest log index that a confirmation may wait for, and when it took effect locally.
    applied: (u64, Reading),
    /// The latest log index in any message, and when it took effect locally.
    received: (u64, Reading),
    /// The latest log index that a confirmation is waiting for.
    confirm_index: u64,
    acked_index: u64,
    pending_ack: Option<u64>,
}

#[doc(hidden)]
impl Tracker {
    /// Creates a tracker with no state. The caller must fetch the list first.
    pub fn new(core: Arc<Core>) -> Self {
        Self::with_callback(core, |_| {})
    }

    /// Like [`new`](Self::new), but with a callback that is notified of each change immediately.
    pub fn with_callback(
        core: Arc<Core>,
        on_update: impl FnMut(FeedUpdate<'_>) + Send + 'static,
    ) -> Self {
        let state = TrackerState {
            core,
            on_update: Box::new(on_update),
            anchors: Anchors::default(),
            pending_nonces: Vec::new(),
            cluster: None,
            position: None,
            required_list_index: Some(0),
            list_cluster: None,
            is_memory_full: false,
            stream: None,
        };
        Self {
            parser: Parser::default(),
            state,
        }
    }

    /// Call this when sending a request with this nonce. The nonce must be random and used for only
    /// one request.
    pub fn asked(&mut self, nonce: &str) {
        let nonces = &mut self.state.pending_nonces;
        if nonces.len() >= PENDING_NONCES_MAX {
            nonces.remove(0);
        }
        nonces.push((nonce.to_owned(), self.state.core.reading()));
    }

    /// Processes a page of the list. Request the first page without a cursor, and each later page
    /// with the cursor from the previous one. After an error, restart from the first page.
    pub fn list(&mut self, body: &[u8]) -> Result<ListPage, FeedError> {
        let page = self.state.handle_page(body);
        if page.is_err() {
            self.state.list_cluster = None;
        }
        page
    }

    /// Call this when a new stream's response headers arrive. Discards any partial event from the
    /// previous stream.
    pub fn opened(&mut self) {
        self.closed();
    }

    /// Call this when the stream has ended.
    pub fn closed(&mut self) {
        self.parser = Parser::default();
        self.state.stream = None;
        if self.state.required_list_index.is_some() {
            // The stream cannot resume from this position, because the list has not filled the gap.
            self.state.position = None;
        }
    }

    /// Processes bytes of the stream, which can be split at any point.
    ///
    /// # Errors
    /// See [`FeedError`]. The caller must close the stream.
    pub fn stream(&mut self, bytes: &[u8]) -> Result<Due, FeedError> {
        let parser = &mut self.parser;
        let state = &mut self.state;
        let mut due = Due::default();
        if let Err(error) = parser.take(bytes, |event| state.handle_event(event, &mut due)) {
            // The rest of the chunk is lost, so later events on this stream cannot be trusted.
            self.closed();
            return Err(error);
        }
        due.ack = state.ack_due();
        due.list = state.required_list_index.is_some();
        Ok(due)
    }

    /// Whether the whole list must be fetched.
    pub fn owes_list(&self) -> bool {
        self.state.required_list_index.is_some()
    }

    /// Whether the list must be fetched because the memory was full. A short delay may free
    /// capacity.
    pub fn is_full(&self) -> bool {
        self.state.is_memory_full
    }

    /// How urgent an acknowledgement is now.
    pub fn ack_due(&self) -> AckDue {
        self.state.ack_due()
    }

    /// Starts an acknowledgement of the log index that a node is waiting for, or otherwise of the
    /// latest index in any message. Returns `None` while another acknowledgement is in progress or
    /// none is allowed.
    pub fn acknowledge(&mut self) -> Option<Acknowledgement> {
        let due = self.state.ack_due();
        let now = self.state.core.reading();
        let stream = self.state.stream.as_mut().filter(|stream| {
            stream.pending_ack.is_none() && self.state.required_list_index.is_none()
        })?;
        let (index, since) = if due == AckDue::No {
            stream.received
        } else {
            stream.applied
        };
        stream.pending_ack = Some(index);
        let held_ms = now.boot_us.saturating_sub(since.boot_us) / 1000;
        Some(Acknowledgement {
            subscriber: stream.subscriber.clone(),
            index,
            held_ms,
        })
    }

    /// Processes the response to an acknowledgement, and returns the acknowledged log index. The
    /// response also serves as a new measurement of the node's clock.
    pub fn acknowledged(&mut self, body: &[u8]) -> Result<u64, FeedError> {
        self.state.handle_ack_response(body)
    }

    /// Call this when an acknowledgement was rejected or its outcome is unknown.
    pub fn not_acknowledged(&mut self) {
        if let Some(stream) = &mut self.state.stream {
            stream.pending_ack = None;
        }
    }

    /// Stores the key set and returns the number of keys.
    pub fn jwks(&mut self, body: &[u8]) -> Result<usize, FeedError> {
        Ok(store_jwks(&self.state.core, body)?)
    }

    /// Returns the position to resume from, or `None` if the list must be fetched first.
    pub fn position(&self) -> Option<&Position> {
        self.state
            .position
            .as_ref()
            .filter(|_| self.state.required_list_index.is_none())
    }

    /// Call this when a node rejects the position. The list must then be fetched again.
    pub fn forget_position(&mut self) {
        self.state.position = None;
        self.state.required_list_index.get_or_insert(0);
    }

    /// This verifier's subscriber ID on the open stream, once `hello` has arrived.
    pub fn subscriber(&self) -> Option<&Arc<str>> {
        self.state.stream.as_ref().map(|stream| &stream.subscriber)
    }

    /// Returns the node's heartbeat interval, once `hello` has arrived.
    pub fn heartbeat_ms(&self) -> Option<u64> {
        self.state.stream.as_ref().map(|stream| stream.heartbeat_ms)
    }

    /// Returns when the open stream last renewed the lease.
    pub fn renewed(&self) -> Option<Reading> {
        self.state.stream.as_ref()?.renewed_at
    }

    /// Returns how long ago the node's clock was measured, or `None` without a valid measurement.
    pub fn anchor_age_us(&self) -> Option<u64> {
        let now = self.state.core.reading();
        let sent_at = self.state.stream.as_ref()?.anchored_at?;
        (sent_at.jumps == now.jumps).then(|| now.boot_us.saturating_sub(sent_at.boot_us))
    }
}

/// Parses and stores a key set, and returns the number of keys.
pub(crate) fn store_jwks(core: &Core, body: &[u8]) -> Result<usize, KeysError> {
    let keys = Keys::from_jwks(body)?;
    let count = keys.len();
    core.set_keys(keys);
    Ok(count)
}

impl TrackerState {
    fn handle_event(&mut self, event: Event<'_>, due: &mut Due) -> Result<(), FeedError> {
        due.events += 1;
        if self.stream.is_some() == (event.name == "hello") {
            return Err(FeedError::NoHello);
        }
        match event.name {
            "hello" => self.handle_hello(
                parse_message("hello", event.data.as_bytes())?,
                event.id.is_some(),
            ),
            "revocation" => {
                self.handle_revocation(parse_message("a revocation", event.data.as_bytes())?)
            }
            "heartbeat" => {
                due.beat = true;
                due.renewed |=
                    self.handle_heartbeat(parse_message("a heartbeat", event.data.as_bytes())?);
            }
            "keys" => {
                due.keys = true;
                self.core.keys_changed();
            }
            "resync" => self.handle_resync(parse_message("resync", event.data.as_bytes())?)?,
            "confirm" => self.handle_confirm(&parse_message("confirm", event.data.as_bytes())?),
            // Ignore events added in later releases.
            _ => {}
        }
        event.id.map_or(Ok(()), |id| self.advance_position(id))
    }

    /// Sets the position to an event's ID. The event's content must already be stored.
    fn advance_position(&mut self, id: &str) -> Result<(), FeedError> {
        let position: Position = id.parse().map_err(|_| FeedError::Position)?;
        if self
            .stream
            .as_ref()
            .is_none_or(|stream| stream.cluster != position.cluster)
        {
            return Err(FeedError::TwoClusters);
        }
        self.position = Some(position);
        Ok(())
    }

    fn handle_hello(&mut self, hello: Hello, has_id: bool) {
        let now = self.core.reading();
        self.set_cluster(&hello.cluster);
        let Hello {
            subscriber,
            cluster,
            nonce,
            heartbeat_ms,
            freshness_fields,
        } = hello;
        let anchored_at = self.consume_nonce(nonce.as_deref(), &freshness_fields);
        // A `hello` without an ID is followed by `resync`, so entries up to its index are still
        // missing.
        let index = if has_id { freshness_fields.index } else { 0 };
        let boot = freshness_fields.boot_id().to_owned();
        self.stream = Some(OpenStream {
            subscriber: subscriber.into(),
            cluster,
            heartbeat_ms,
            boot,
            anchored_at,
            renewed_at: None,
            applied: (index, now),
            received: (index, now),
            confirm_index: 0,
            acked_index: 0,
            pending_ack: None,
        });
        self.renew_lease(freshness_fields, now);
    }

    fn handle_heartbeat(&mut self, freshness_fields: FreshnessFields) -> bool {
        let now = self.core.reading();
        self.record_received(freshness_fields.index, now);
        self.renew_lease(freshness_fields, now)
    }

    /// Renews the lease from a node's freshness report, and returns whether the new lease is valid.
    /// A heartbeat from a node that is behind the verifier has no ID, but is still usable because
    /// everything up to its index is stored.
    fn renew_lease(&mut self, freshness_fields: FreshnessFields, now: Reading) -> bool {
        self.core.record_cluster_time(freshness_fields.now_ms, now);
        if self.required_list_index.is_some() {
            return false;
        }
        let Some(lease) = self.anchors.gain(&freshness_fields.into_heartbeat(), now) else {
            return false;
        };
        self.core.renew(lease);
        let renewed = lease.check(now).is_some();
        if let Some(stream) = self.stream.as_mut().filter(|_| renewed) {
            stream.renewed_at = Some(now);
        }
        renewed
    }

    fn handle_revocation(&mut self, entry: Entry) {
        let now = self.core.reading();
        let revoked_at_ms = entry
            .revocations
            .first()
            .map_or(now.wall_ms, |first| first.at_ms);
        let (revocations, changes) = partition_items(entry.revocations);
        if self.store(&revocations, &changes, now).is_err() {
            // Notify the watches even though the revocations could not be stored.
            (self.on_update)(FeedUpdate::Listed(&revocations));
            self.required_list_index = Some(self.required_list_index.unwrap_or(0).max(entry.index));
            return;
        }
        self.record_received(entry.index, now);
        self.record_applied(entry.index, now);
        (self.on_update)(FeedUpdate::Revoked {
            index: entry.index,
            lag_ms: now.wall_ms.saturating_sub(revoked_at_ms),
            revocations: &revocations,
        });
    }

    fn store(
        &mut self,
        revocations: &[Revocation],
        changes: &[Change],
        now: Reading,
    ) -> Result<(), Full> {
        let core = &self.core;
        let result = core.remember(revocations, now);
        let result = result.and_then(|()| core.remember_changes(changes, now));
        result.inspect_err(|_| {
            self.is_memory_full = true;
            (self.on_update)(FeedUpdate::Full);
        })
    }

    fn record_received(&mut self, index: u64, now: Reading) {
        if let Some(stream) = self
            .stream
            .as_mut()
            .filter(|stream| stream.received.0 < index)
        {
            stream.received = (index, now);
        }
    }

    fn record_applied(&mut self, index: u64, now: Reading) {
        if let Some(stream) = self
            .stream
            .as_mut()
            .filter(|stream| stream.applied.0 < index)
        {
            stream.applied = (index, now);
        }
    }

    fn handle_confirm(&mut self, confirm: &Confirm) {
        let now = self.core.reading();
        self.record_received(confirm.index, now);
        self.record_applied(confirm.index, now);
        if let Some(stream) = &mut self.stream {
            stream.confirm_index = stream.confirm_index.max(confirm.index);
        }
    }

    fn handle_resync(&mut self, resync: Resync) -> Result<(), FeedError> {
        if self.cluster.as_ref() != Some(&resync.position.cluster) {
            return Err(FeedError::TwoClusters);
        }
        // Cluster time may have been set back. The response to an earlier request may still contain
        // the old time, so drop its nonce.
        self.core.allow_time_rollback();
        self.pending_nonces.clear();
        self.position = None;
        self.list_cluster = None;
        self.required_list_index = Some(
            self.required_list_index
                .unwrap_or(0)
                .max(resync.position.index),
        );
        (self.on_update)(FeedUpdate::Resync);
        Ok(())
    }

    /// Records the cluster ID, and discards all state if the cluster has changed.
    fn set_cluster(&mut self, cluster: &str) {
        let previous = self.cluster.replace(cluster.to_owned());
        if previous.is_none_or(|previous| previous == cluster) {
            return;
        }
        self.core.clear();
        self.position = None;
        self.list_cluster = None;
        self.required_list_index = Some(0);
        self.is_memory_full = false;
        (self.on_update)(FeedUpdate::AnotherCluster);
    }

    fn handle_page(&mut self, body: &[u8]) -> Result<ListPage, FeedError> {
        let ListResponse {
            revocations,
            position,
            nonce,
            freshness_fields,
            next_cursor,
        } = parse_message("the list", body)?;
        self.consume_nonce(nonce.as_deref(), &freshness_fields)
            .ok_or(FeedError::NotAsked)?;
        let is_other_cluster = |cluster: &String| *cluster != position.cluster;
        if self
            .stream
            .as_ref()
            .is_some_and(|stream| is_other_cluster(&stream.cluster))
            || self.list_cluster.as_ref().is_some_and(is_other_cluster)
        {
            return Err(FeedError::TwoClusters);
        }
        self.set_cluster(&position.cluster);
        let now = self.core.reading();
        let (revocations, changes) = partition_items(revocations);
        let result = self.store(&revocations, &changes, now);
        (self.on_update)(FeedUpdate::Listed(&revocations));
        result?;
        self.core.record_cluster_time(freshness_fields.now_ms, now);
        if next_cursor.is_some() {
            self.list_cluster = Some(position.cluster);
        } else {
            self.finish_list(position)?;
        }
        Ok(ListPage {
            revocations: revocations.len() + changes.len(),
            next_cursor,
        })
    }

    /// Completes the list. Everything up to `position` is now stored, as is everything streamed
    /// since the gap.
    fn finish_list(&mut self, position: Position) -> Result<(), FeedError> {
        let needed = self.required_list_index.unwrap_or(0);
        if position.index < needed {
            return Err(FeedError::Behind {
                listed: position.index,
                needed,
            });
        }
        self.required_list_index = None;
        self.list_cluster = None;
        self.is_memory_full = false;
        (self.on_update)(FeedUpdate::ListComplete);
        if let Some(stream) = &mut self.stream {
            // Entries streamed after the gap count as applied only now that the gap is filled.
            let now = self.core.reading();
            stream.applied.1 = now;
            stream.received.1 = now;
        }
        self.position = Some(match self.position.take() {
            Some(stream_position) if stream_position.index >= position.index => stream_position,
            _ => position,
        });
        Ok(())
    }

    fn handle_ack_response(&mut self, body: &[u8]) -> Result<u64, FeedError> {
        let pending_ack = self
            .stream
            .as_mut()
            .and_then(|stream| stream.pending_ack.take());
        let AckResponse {
            nonce,
            freshness_fields,
        } = parse_message("an acknowledgement response", body)?;
        let sent_at = self
            .consume_nonce(nonce.as_deref(), &freshness_fields)
            .ok_or(FeedError::NotAsked)?;
        let (Some(stream), Some(index)) = (&mut self.stream, pending_ack) else {
            return Err(FeedError::NotAsked);
        };
        if stream.boot == freshness_fields.boot_id() {
            stream.anchored_at = Some(sent_at);
        }
        stream.acked_index = stream.acked_index.max(index);
        Ok(index)
    }

    fn ack_due(&self) -> AckDue {
        match &self.stream {
            Some(stream) if self.required_list_index.is_none() && stream.pending_ack.is_none() => {
                stream.ack_due()
            }
            _ => AckDue::No,
        }
    }

    /// Consumes a pending nonce, and records the node's clock reading from the response. Returns
    /// when the request was sent.
    fn consume_nonce(
        &mut self,
        nonce: Option<&str>,
        freshness_fields: &FreshnessFields,
    ) -> Option<Reading> {
        let index = self
            .pending_nonces
            .iter()
            .position(|(pending, _)| Some(pending.as_str()) == nonce)?;
        let (_, sent_at) = self.pending_nonces.remove(index);
        if sent_at.jumps != self.core.reading().jumps {
            // The wall clock jumped after the request was sent, so `sent_at` cannot be used to
            // correlate the node's clock with the local clock.
            return None;
        }
        self.anchors
            .note(sent_at, freshness_fields.boot_id(), freshness_fields.t_ms());
        Some(sent_at)
    }
}

impl OpenStream {
    fn ack_due(&self) -> AckDue {
        if self.confirm_index > self.acked_index {
            AckDue::Now
        } else if self.applied.0 > self.acked_index {
            AckDue::Lazily
        } else {
            AckDue::No
        }
    }
}

fn partition_items(items: Vec<FeedItem>) -> (Vec<Revocation>, Vec<Change>) {
    let mut revocations = Vec::new();
    let mut changes = Vec::new();
    for item in items {
        match item.kind {
            RevocationOrChange::Revocation(revocation) => revocations.push(revocation),
            RevocationOrChange::Change(change) => changes.push(change),
        }
    }
    (revocations, changes)
}

fn parse_message<T: DeserializeOwned>(what: &'static str, body: &[u8]) -> Result<T, FeedError> {
    let message = serde_json::from_slice(body).map_err(|error| FeedError::Unreadable {
        what,
        column: error.column(),
    })?;
    jwt::check_object(body, MESSAGE_DEPTH_MAX)
        .map_err(|error| FeedError::Ambiguous { what, why: error })?;
    Ok(message)
}
