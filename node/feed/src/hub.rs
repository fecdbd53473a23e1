//! The hub of the revocation feed. It receives applied entries in log order and fans them out to
//! all streams.

use super::cursor::StreamCursor;
use super::frame::{self, HelloData};
use super::freshness::{FreshnessFields, FreshnessSample};
use super::leases::{AckReport, AckStatus, CLOSED_STREAMS_MAX, Leases, StalenessBounds};
use super::ring::{Lagged, Ring, RingItem, RingOffset, SharedHead};
use super::signal::{SignalReceiver, SignalSender, Urgency};
use super::subscribers::{
    AckError, StaleMode, StreamRegistry, SubscribeError, Subscriber, Subscription,
};
use curfew_model::command::Event;
use curfew_model::domain::{
    ActivePolicy, ClusterId, LogIndex, NodeId, Position, SecretHash, Timestamp,
};
use curfew_model::serde_string::AsText;
use curfew_platform::clock::{BootTime, Clock};
use curfew_platform::random;
use curfew_state::View;
use curfew_telemetry::names;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FeedSettings {
    /// This node's ID. It is embedded in subscriber IDs so that any node can forward an
    /// acknowledgment to this one.
    pub node_id: NodeId,
    /// The interval between calls to [`Hub::publish_heartbeat`], as reported to subscribers.
    pub heartbeat_ms: u64,
    /// The ring buffer's size in frames. A stream that lags further reads the replicated state.
    pub subscriber_queue_max: usize,
    /// Maximum number of streams on this node.
    pub subscribers_max: usize,
    /// Maximum number of streams per API key on this node.
    pub streams_per_key_max: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HubStats {
    /// Open streams.
    pub subscribers: u64,
    /// Open streams that belong to verifiers.
    pub verifiers: u64,
    /// Open streams of unbounded verifiers, which accept JWTs while stale.
    pub unbounded: u64,
    /// Number of frames that the slowest stream has not read.
    pub lag_max: u64,
    /// Number of log indexes that the slowest verifier has not acknowledged.
    pub ack_lag_max: u64,
    /// Log entries with revocations published since the process started.
    pub events_total: u64,
    /// Heartbeats published since the process started.
    pub heartbeats_total: u64,
    /// Number of times a stream fell behind the ring and had to read from the state.
    pub dropped_total: u64,
    /// Number of times a stream had to send `resync`.
    pub resyncs_total: u64,
}

/// A cloneable handle to this node's revocation feed. Don't call it while holding a lock on the
/// replicated state (`View`): that lock and the hub's must never be held together.
#[derive(Clone)]
pub struct Hub(Arc<HubShared>);

struct HubShared {
    view: View,
    clock: Clock,
    settings: FeedSettings,
    /// A random ID that identifies this process.
    boot_id: Arc<str>,
    /// Set once the cluster has formed.
    cluster: OnceLock<ClusterId>,
    inner: Mutex<HubState>,
    closed: AtomicBool,
    head: SharedHead,
    wake: SignalSender,
    /// The lowest index acknowledged by any verifier with an open stream.
    min_acked: watch::Sender<LogIndex>,
    counters: HubCounters,
}

struct HubState {
    /// Every revocation up to this index is in the ring or in the state.
    last_published: LogIndex,
    /// The index of the last known signing key change. Changes from before this process started are
    /// unknown, so the initial value is the first published index.
    last_key_change: LogIndex,
    freshness: FreshnessSample,
    /// When cluster time was last set back, and the time it was set to.
    clock_rollback: Option<(BootTime, Timestamp)>,
    ring: Ring,
    stream_registry: StreamRegistry,
    leases: Leases,
    staleness_bounds: StalenessBounds,
    /// Whether `staleness_bounds` reflects the cluster's policy. Until the cluster forms, it
    /// contains only the default.
    has_policy: bool,
    /// The policies found at startup or in a snapshot. This process didn't see them take effect, so
    /// it must use cluster time to tell when the leases granted under them expire.
    inherited_policy: Arc<ActivePolicy>,
    /// The last index that the streams were asked to acknowledge.
    requested_ack_index: LogIndex,
    /// The published index when this process first became fresh, or `None` until then. Entries
    /// applied while catching up are excluded from the latency metrics.
    caught_up_index: Option<LogIndex>,
}

impl HubState {
    /// Stores the latest sample. A sample taken before cluster time was set back still contains the
    /// later, incorrect time. It is clamped here, because the revocation list would otherwise omit
    /// revocations that verifiers still need.
    fn update_freshness(&mut self, freshness: FreshnessSample) {
        self.caught_up_index = self
            .caught_up_index
            .or(freshness.fresh.then_some(self.last_published));
        self.freshness = match self.clock_rollback {
            Some((rolled_back_at, new_time)) if freshness.reading.boot <= rolled_back_at => {
                FreshnessSample {
                    now: freshness.now.min(new_time),
                    ..freshness
                }
            }
            _ => freshness,
        };
    }
}

#[derive(Default)]
struct HubCounters {
    events: AtomicU64,
    heartbeats: AtomicU64,
    dropped: AtomicU64,
    resyncs: AtomicU64,
}

pub(crate) enum RingRead {
    /// The next items, or none if the stream is up to date.
    Items(Vec<RingItem>),
    /// The ring has already dropped the next items. The stream must read the state up to this
    /// index, then continue from this ring offset.
    Lagged(LogIndex, RingOffset),
}

/// The initial state and first frames of a new stream.
pub(crate) struct StreamStart {
    pub(crate) subscriber: Arc<Subscriber>,
    pub(crate) cursor: StreamCursor,
    pub(crate) min_fresh_index: Option<LogIndex>,
    pub(crate) initial_frames: [Option<bytes::Bytes>; 2],
}

impl Hub {
    /// Creates a hub. Revocations already in `view`, the replicated state, count as published.
    pub fn new(view: View, clock: Clock, settings: FeedSettings) -> Self {
        let reading = clock.read();
        let state = view.read();
        let freshness = FreshnessSample::initial(
            reading,
            state.policy().max_staleness_ms,
            state.last_applied_at(),
        );
        let staleness_bounds = StalenessBounds::new(freshness.max_staleness_ms);
        let last_published = state.last_applied();
        let inherited_policy = state.active_policy().clone();
        let has_policy = state.cluster().is_some();
        drop(state);
        let ring = Ring::new(settings.subscriber_queue_max);
        let head = ring.shared_head();
        let stream_registry =
            StreamRegistry::new(settings.subscribers_max, settings.streams_per_key_max);
        let leases = Leases::new(reading.boot, CLOSED_STREAMS_MAX);
        let boot_id = random::nonce().into();
        let wake = SignalSender::default();
        let min_acked = watch::Sender::new(leases.min_acked());
        let inner = HubState {
            last_published,
            last_key_change: last_published,
            freshness,
            clock_rollback: None,
            ring,
            stream_registry,
            leases,
            staleness_bounds,
            has_policy,
            inherited_policy,
            requested_ack_index: 0,
            caught_up_index: None,
        };
        let inner = Mutex::new(inner);
        Self(Arc::new(HubShared {
            view,
            clock,
            settings,
            boot_id,
            cluster: OnceLock::new(),
            inner,
            closed: AtomicBool::new(false),
            head,
            wake,
            min_acked,
            counters: HubCounters::default(),
        }))
    }

    /// Publishes the events of the log entries up to `applied`. Call this in log order, after
    /// applying the entries and before the node reports that it has caught up to `applied`. Blocks
    /// only on the hub's lock.
    pub fn publish(&self, applied: LogIndex, events: &[Event]) {
        let items: Vec<RingItem> = self.cluster().map_or_else(Vec::new, |cluster| {
            events
                .iter()
                .filter_map(|event| to_ring_item(cluster, event))
                .collect()
        });
        let is_empty = items.is_empty();
        let rollback_time = events.iter().find_map(|event| {
            if let Event::ClockRecovered(new_time) = event {
                Some(*new_time)
            } else {
                None
            }
        });
        // New keys may mean that the cluster has just formed, which also sets its first policy.
        let keys_changed = events
            .iter()
            .any(|event| matches!(event, Event::SigningKeys));
        let policy = keys_changed.then(|| self.0.view.read().active_policy().clone());
        let mut inner = self.0.inner.lock();
        if let Some(initial_policy) = policy.filter(|_| !inner.has_policy) {
            inner.staleness_bounds =
                StalenessBounds::new(initial_policy.max_staleness_ms(initial_policy.since));
            inner.has_policy = true;
        }
        for event in events {
            // Record every `max_staleness` value, because leases granted under an earlier one may
            // still be valid. The replicated state shows only the latest.
            if let Event::Policy { max_staleness_ms } = event {
                inner
                    .staleness_bounds
                    .update(*max_staleness_ms, self.0.clock.boot());
            }
        }
        if let Some(new_time) = rollback_time {
            inner.clock_rollback = Some((self.0.clock.boot(), new_time));
            let freshness = inner.freshness;
            inner.update_freshness(freshness);
        }
        for item in items {
            // The log is replayed after a restart. Skip entries that the view already contained
            // when the hub was created.
            if matches!(item, RingItem::Revocation(index, _) if index <= inner.last_published) {
                continue;
            }
            if matches!(item, RingItem::SigningKeys(_)) {
                inner.last_key_change = inner.last_key_change.max(applied);
            }
            if let RingItem::Revocation(index, _) = item {
                assert!(
                    index <= applied,
                    "entry {index} is published before it is applied (G8)"
                );
                self.0.counters.events.fetch_add(1, Ordering::Relaxed);
                curfew_telemetry::spans::feed(index);
            }
            inner.ring.push(item);
        }
        inner.last_published = inner.last_published.max(applied);
        let freshness = inner.freshness;
        let caught_up_index = inner.caught_up_index;
        drop(inner);
        if !is_empty {
            self.0.wake.send(Urgency::Immediate);
            if caught_up_index.is_some() {
                self.record_publish_latency(events, freshness);
            }
        }
        if events
            .iter()
            .any(|event| matches!(event, Event::ApiKeyRevoked(_)))
        {
            self.close_unauthorized_streams(freshness.now);
        }
    }

    /// Records the latency of each revocation, from the leader's timestamp to its publication on
    /// this node, in cluster time.
    fn record_publish_latency(&self, events: &[Event], freshness: FreshnessSample) {
        let now = freshness.cluster_time_at(self.0.clock.boot());
        for event in events {
            if let Event::Revoked(entry) = event {
                metrics::histogram!(names::REVOCATION_APPLIED_SECONDS)
                    .record(ms_to_seconds(now.ms_since(entry.at)));
            }
        }
    }

    /// Tells the streams that a snapshot has replaced the log up to `applied`. Call this after
    /// loading the snapshot into the state, but before the node treats it as applied.
    ///
    /// Each stream sends its missed revocations, or `resync`, before a heartbeat with that index.
    pub fn publish_snapshot(&self, applied: LogIndex) {
        let policy = self.0.view.read().active_policy().clone();
        let mut inner = self.0.inner.lock();
        if applied <= inner.last_published {
            return;
        }
        inner
            .staleness_bounds
            .update(policy.policy.max_staleness_ms, self.0.clock.boot());
        inner.inherited_policy = policy;
        inner.has_policy = true;
        inner.ring.push(RingItem::SnapshotInstalled(applied));
        inner.ring.push(RingItem::SigningKeys(frame::keys()));
        inner.last_published = applied;
        inner.last_key_change = applied;
        drop(inner);
        self.0.wake.send(Urgency::Immediate);
    }

    /// Publishes a heartbeat. Until the next heartbeat, `hello`, the revocation list, and responses
    /// to acknowledgments are based on the same data.
    pub fn publish_heartbeat(&self, freshness: FreshnessSample) {
        let cluster = self.cluster();
        let freshness = freshness.cap_max_staleness(self.max_staleness_ms());
        let mut inner = self.0.inner.lock();
        inner.update_freshness(freshness);
        let freshness = inner.freshness;
        let Some(cluster) = cluster else { return };
        let last_published = inner.last_published;
        inner.ring.push(RingItem::Heartbeat(
            last_published,
            frame::heartbeat(
                cluster,
                &freshness.heartbeat_fields(last_published, &self.0.boot_id),
            ),
        ));
        drop(inner);
        self.0.counters.heartbeats.fetch_add(1, Ordering::Relaxed);
        self.0.wake.send(Urgency::Heartbeat);
        self.close_unauthorized_streams(freshness.now);
    }

    /// Closes the streams whose API key has been revoked or replaced, or has expired. This also
    /// runs on every heartbeat, because neither expiration nor a snapshot produces an event.
    fn close_unauthorized_streams(&self, now: Timestamp) {
        let keys = self.0.inner.lock().stream_registry.keys();
        let invalid_keys: HashSet<SecretHash> = {
            let state = self.0.view.read();
            keys.into_iter()
                .filter(|hash| {
                    let key = state.api_key_by_hash(hash).cloned();
                    !state.is_api_key_valid(hash, now)
                        || key.is_some_and(|key| !key.for_secret(hash).can_read_revocations())
                })
                .collect()
        };
        if !invalid_keys.is_empty() {
            self.0
                .inner
                .lock()
                .stream_registry
                .close_streams(&invalid_keys);
            self.0.wake.send(Urgency::Immediate);
        }
    }

    /// Registers a subscriber on behalf of [`Hub::subscribe`].
    pub(crate) fn register_subscriber(
        &self,
        subscription: Subscription,
    ) -> Result<StreamStart, SubscribeError> {
        let cluster = self.cluster().ok_or(SubscribeError::NotFormed)?;
        let reading = self.0.clock.read();
        // If revocations are deleted after this read, the stream detects that when it reads the
        // backlog.
        let floor = self.0.view.read().revocations_floor();
        let max_staleness_ms = self.max_staleness_ms();
        let min_fresh_index = self.min_fresh_index(&subscription.key_name, subscription.verifier);
        let mut inner = self.0.inner.lock();
        if self.is_closed() {
            return Err(SubscribeError::Draining);
        }
        inner
            .stream_registry
            .check_capacity(&subscription.key_name)?;
        let offset = inner.ring.head();
        let mut cursor = StreamCursor::new(
            subscription.after,
            cluster,
            inner.last_published,
            floor,
            offset,
        );
        let subscriber = Arc::new(Subscriber::new(
            generate_subscriber_id(self.0.settings.node_id),
            &subscription,
            offset,
        ));
        inner.stream_registry.insert(subscriber.clone());
        if let Some(mode) = subscription.verifier {
            let acked = cursor.initial_acked_index(inner.last_published);
            inner.leases.open(
                &subscriber.id,
                &subscriber.key_name,
                mode,
                acked,
                reading.boot,
            );
            self.update_min_acked(&inner);
            if self.0.min_acked.receiver_count() > 0 && acked < inner.requested_ack_index {
                cursor.pending_confirm = Some(inner.requested_ack_index);
            }
        }
        // A client that was disconnected may have missed a `keys` event, and the backlog contains
        // only revocations.
        let keys = cursor
            .resumes_before(inner.last_key_change)
            .then(|| frame::keys().with_id());
        let freshness = inner.freshness.cap_max_staleness(max_staleness_ms);
        let mut freshness_fields = freshness.fields_at(
            reading,
            cursor.delivered_index(inner.last_published),
            &self.0.boot_id,
        );
        freshness_fields.fresh &=
            cursor.is_caught_up() && cursor.can_report_fresh(min_fresh_index, inner.last_published);
        drop(inner);
        let nonce = subscription.nonce.as_deref();
        let hello = HelloData {
            subscriber: &subscriber.id,
            cluster: AsText(cluster),
            nonce,
            heartbeat_ms: self.0.settings.heartbeat_ms,
            freshness_fields,
        };
        let hello = frame::hello(cursor.hello_event_id(), &hello);
        Ok(StreamStart {
            subscriber,
            cursor,
            min_fresh_index,
            initial_frames: [Some(hello), keys],
        })
    }

    /// Returns a receiver that is signaled whenever streams may have something to send. Obtain it
    /// before the first [`Stream::try_next`](super::Stream::try_next) so that no signal is missed.
    pub fn signals(&self) -> SignalReceiver {
        self.0.wake.subscribe()
    }

    pub fn heartbeat_ms(&self) -> u64 {
        self.0.settings.heartbeat_ms
    }

    /// Returns the log index that this node must publish before it grants the subscriber a lease.
    /// This is 0 unless the subscriber is a verifier that accepts JWTs while stale. That mode must
    /// first be replicated for its API key, so that every node can report such verifiers (G4).
    /// Until then, this returns `None`.
    pub(crate) fn min_fresh_index(
        &self,
        key_name: &str,
        verifier: Option<StaleMode>,
    ) -> Option<LogIndex> {
        let Some(StaleMode::Accept { seconds }) = verifier else {
            return Some(0);
        };
        let state = self.0.view.read();
        state
            .stale_acceptance(key_name)
            .filter(|acceptance| acceptance.accept_seconds >= seconds)
            .map(|_| state.last_applied())
    }

    /// Records that a subscriber has applied everything up to `index`. `ack_delay_ms` is how long
    /// the subscriber waited before acknowledging.
    pub fn ack(
        &self,
        subscriber: &str,
        key_name: &str,
        index: LogIndex,
        ack_delay_ms: u64,
    ) -> Result<(), AckError> {
        let mut inner = self.0.inner.lock();
        inner
            .stream_registry
            .get(subscriber)
            .filter(|stream| stream.key_name == key_name)
            .ok_or(AckError::UnknownSubscriber)?;
        if index > inner.last_published {
            return Err(AckError::UnpublishedIndex {
                acked: index,
                last_published: inner.last_published,
            });
        }
        let previous = inner.leases.ack(subscriber, index);
        self.update_min_acked(&inner);
        let freshness = inner.freshness;
        drop(inner);
        // 0 means that the verifier's position at the start of the stream was unknown, in which
        // case the latency is unknown too.
        if let Some(previous) = previous.filter(|previous| (1..index).contains(previous)) {
            self.record_ack_latency(previous, index, ack_delay_ms, freshness);
        }
        Ok(())
    }

    /// Records the latency of the newest revocation in this acknowledgment, from the leader's
    /// timestamp until the verifier applied it.
    fn record_ack_latency(
        &self,
        previous: LogIndex,
        index: LogIndex,
        ack_delay_ms: u64,
        freshness: FreshnessSample,
    ) {
        let now = freshness.cluster_time_at(self.0.clock.boot());
        let revoked_at = self
            .0
            .view
            .read()
            .last_revocation_up_to(index)
            .filter(|entry| entry.index > previous)
            .map(|entry| entry.at);
        if let Some(revoked_at) = revoked_at {
            metrics::histogram!(names::REVOCATION_ACKNOWLEDGED_SECONDS).record(ms_to_seconds(
                now.ms_since(revoked_at).saturating_sub(ack_delay_ms),
            ));
        }
    }

    /// Returns the current heartbeat fields for a response that echoes a nonce. Must be called
    /// after the request has arrived.
    pub fn freshness_fields(&self) -> FreshnessFields {
        let reading = self.0.clock.read();
        let inner = self.0.inner.lock();
        inner
            .freshness
            .fields_at(reading, inner.last_published, &self.0.boot_id)
    }

    pub fn last_published(&self) -> LogIndex {
        self.0.inner.lock().last_published
    }

    pub fn stats(&self) -> HubStats {
        let inner = self.0.inner.lock();
        let count = |predicate: fn(&Subscriber) -> bool| {
            inner
                .stream_registry
                .iter()
                .filter(|subscriber| predicate(subscriber))
                .count() as u64
        };
        let head = inner.ring.head();
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let counters = &self.0.counters;
        HubStats {
            subscribers: inner.stream_registry.len() as u64,
            verifiers: count(|subscriber| subscriber.verifier.is_some()),
            unbounded: count(Subscriber::is_unbounded),
            lag_max: inner
                .stream_registry
                .iter()
                .map(|subscriber| head.saturating_sub(subscriber.ring_offset()))
                .max()
                .unwrap_or(0),
            ack_lag_max: inner
                .last_published
                .saturating_sub(inner.leases.min_acked()),
            events_total: load(&counters.events),
            heartbeats_total: load(&counters.heartbeats),
            dropped_total: load(&counters.dropped),
            resyncs_total: load(&counters.resyncs),
        }
    }

    /// Closes all streams and rejects new ones because the node is shutting down. Clients resume
    /// from their last position on another node.
    pub fn close_all(&self) {
        self.0.closed.store(true, Ordering::SeqCst);
        self.0.wake.send(Urgency::Immediate);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.0.closed.load(Ordering::SeqCst)
    }

    pub(crate) fn view(&self) -> &View {
        &self.0.view
    }

    pub(crate) fn unsubscribe(&self, subscriber: &Subscriber) {
        let now = self.0.clock.boot();
        let lease_bound_ms = self.lease_bound_ms(now);
        let mut inner = self.0.inner.lock();
        inner.stream_registry.remove(subscriber);
        inner.leases.close(&subscriber.id, now, lease_bound_ms);
        self.update_min_acked(&inner);
    }

    /// Returns the largest `max_staleness` whose leases may still be valid at `now`.
    pub fn lease_bound_ms(&self, now: BootTime) -> u64 {
        let previous_ms = {
            let inner = self.0.inner.lock();
            inner.staleness_bounds.effective_bound(now).max(
                inner
                    .inherited_policy
                    .previous_staleness_ms(inner.freshness.cluster_time_at(now)),
            )
        };
        self.max_staleness_ms().max(previous_ms)
    }

    fn max_staleness_ms(&self) -> u64 {
        self.0.view.read().policy().max_staleness_ms
    }

    fn update_min_acked(&self, inner: &HubState) {
        let min_acked = inner.leases.min_acked();
        self.0
            .min_acked
            .send_if_modified(|current| std::mem::replace(current, min_acked) != min_acked);
    }

    /// Asks all streams to acknowledge everything up to `index`, unless they were already asked.
    pub(crate) fn request_acks(&self, index: LogIndex) {
        let mut inner = self.0.inner.lock();
        if inner.requested_ack_index >= index {
            return;
        }
        let last_published = inner.last_published;
        inner.requested_ack_index = last_published;
        inner
            .ring
            .push(RingItem::Confirm(frame::confirm(last_published)));
        drop(inner);
        self.0.wake.send(Urgency::Immediate);
    }

    pub(crate) fn ack_status(&self, required_index: LogIndex, now: BootTime) -> AckStatus {
        let lease_bound_ms = self.lease_bound_ms(now);
        self.0
            .inner
            .lock()
            .leases
            .ack_status(required_index, now, lease_bound_ms)
    }

    pub(crate) fn ack_report(
        &self,
        required_index: LogIndex,
        requested_at: BootTime,
        now: BootTime,
    ) -> AckReport {
        let lease_bound_ms = self.lease_bound_ms(now);
        let inner = self.0.inner.lock();
        let caught_up_index = inner.caught_up_index.unwrap_or(LogIndex::MAX);
        AckReport {
            caught_up_index,
            ..inner
                .leases
                .report(required_index, requested_at, now, lease_bound_ms)
        }
    }

    /// Counts the connected verifiers as `(bounded, unbounded)`. Unbounded verifiers accept JWTs
    /// while stale.
    pub fn verifier_counts(&self) -> (u64, u64) {
        self.0.inner.lock().leases.verifier_counts()
    }

    pub(crate) fn watch_min_acked(&self) -> watch::Receiver<LogIndex> {
        self.0.min_acked.subscribe()
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.0.clock
    }

    /// Returns at most `max` items starting at `offset`. Takes no lock if there is nothing new,
    /// which is the common case because every delivery is followed by another call.
    pub(crate) fn read_ring(&self, offset: RingOffset, max: usize) -> RingRead {
        if self.0.head.is_at(offset) {
            return RingRead::Items(Vec::new());
        }
        let inner = self.0.inner.lock();
        match inner.ring.read(offset, max) {
            Ok(items) => RingRead::Items(items.cloned().collect()),
            Err(Lagged) => {
                self.0.counters.dropped.fetch_add(1, Ordering::Relaxed);
                RingRead::Lagged(inner.last_published, inner.ring.head())
            }
        }
    }

    /// Counts a `resync` and returns the position from which the stream continues.
    pub(crate) fn resync(&self) -> (LogIndex, RingOffset) {
        self.0.counters.resyncs.fetch_add(1, Ordering::Relaxed);
        let inner = self.0.inner.lock();
        (inner.last_published, inner.ring.head())
    }

    /// Returns the index that a pending confirmation is waiting for, if any. A stream that skipped
    /// frames needs this because it may have missed the `confirm` frame.
    pub(crate) fn pending_confirm_index(&self) -> Option<LogIndex> {
        let has_waiters = self.0.min_acked.receiver_count() > 0;
        has_waiters
            .then(|| self.0.inner.lock().requested_ack_index)
            .filter(|index| *index > 0)
    }

    pub(crate) fn position(&self, index: LogIndex) -> Option<Position> {
        self.cluster().map(|cluster| Position { cluster, index })
    }

    fn cluster(&self) -> Option<ClusterId> {
        if let Some(cluster) = self.0.cluster.get() {
            return Some(*cluster);
        }
        let cluster = self.0.view.read().cluster()?.cluster_id;
        Some(*self.0.cluster.get_or_init(|| cluster))
    }
}

fn to_ring_item(cluster: ClusterId, event: &Event) -> Option<RingItem> {
    match event {
        Event::Revoked(entry) => {
            let frame = Arc::new(frame::RevocationFrames::new(cluster, entry));
            Some(RingItem::Revocation(entry.index, frame))
        }
        Event::SigningKeys => Some(RingItem::SigningKeys(frame::keys())),
        Event::ClockRecovered(_) => Some(RingItem::ClockRollback),
        Event::SigningKeysRewrapped | Event::Policy { .. } | Event::ApiKeyRevoked(_) => None,
        Event::Changed(_) | Event::Ended(_) | Event::DroppedAtLogout(_) => None,
        Event::Conflict(_) | Event::KeyClosed(..) => None,
    }
}

#[allow(clippy::cast_precision_loss, reason = "only used for metrics")]
fn ms_to_seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

fn generate_subscriber_id(node: NodeId) -> String {
    format!("{node}-{}", random::nonce())
}

/// Returns the node that serves this subscriber's stream, or `None` if the ID is malformed.
pub fn subscriber_node_id(subscriber: &str) -> Option<NodeId> {
    subscriber.split_once('-')?.0.parse().ok()
}
