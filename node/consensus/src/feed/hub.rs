//! The hub of the revocation feed. It receives applied entries in log order and fans them out to
//! all streams.

use super::cursor::StreamCursor;
use super::frame::{self, HelloData};
use super::freshness_fields::{FreshnessFields, HeartbeatFacts};
use super::leases::{AckStatus, GONE_MAX, Leases, Report, StalenessBounds};
use super::ring::{Head, Overtaken, Place, Ring, RingItem};
use super::signal::{Signal, Signals, Urgency};
use super::subscribers::{
    AckError, StaleMode, StreamRegistry, SubscribeError, Subscriber, Subscription,
};
use curfew_model::as_text::AsText;
use curfew_model::command::Event;
use curfew_model::domain::{
    ClusterId, LogIndex, NodeId, PolicyInForce, Position, SecretHash, Timestamp,
};
use curfew_platform::clock::{BootTime, Clock};
use curfew_platform::random;
use curfew_state::View;
use curfew_telemetry::names;
use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use tokio::sync::watch;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FeedLimits {
    /// This node's ID. It is embedded in subscriber IDs so that any node can forward an
    /// acknowledgment to this one.
    pub node_id: NodeId,
    /// The interval between calls to [`Hub::publish_heartbeat`], as reported to subscribers.
    pub heartbeat_ms: u64,
    /// The ring's capacity in frames. A stream that falls further behind reads from the state.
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
    pub(crate) verifiers: u64,
    /// Open streams of unbounded verifiers, which accept JWTs while stale.
    pub(crate) unbounded: u64,
    /// Number of frames that the slowest stream has not read.
    pub lag_max: u64,
    /// Number of log indexes that the slowest verifier has not acknowledged.
    pub(crate) ack_lag_max: u64,
    /// Log entries with revocations published since the process started.
    pub events_total: u64,
    /// Heartbeats published since the process started.
    pub(crate) heartbeats_total: u64,
    /// Number of times a stream fell behind the ring and had to read from the state.
    pub dropped_total: u64,
    /// Number of times a stream had to send `resync`.
    pub resyncs_total: u64,
}

/// A cloneable handle to this node's revocation feed. The hub's lock and the view's lock are never
/// held together, so callers must not hold a view guard.
#[derive(Clone)]
pub struct Hub(Arc<HubParts>);

struct HubParts {
    view: View,
    clock: Clock,
    settings: FeedLimits,
    /// A random ID that identifies this process.
    boot: Arc<str>,
    /// Set once the cluster has formed.
    cluster: OnceLock<ClusterId>,
    inner: Mutex<HubState>,
    closed: AtomicBool,
    head: Head,
    wake: Signal,
    /// The lowest index acknowledged by any verifier with an open stream.
    lowest: watch::Sender<LogIndex>,
    counts: HubCounts,
}

struct HubState {
    /// Every revocation up to this index is in the ring or in the state.
    reported: LogIndex,
    /// The index of the last known signing key change. Changes from before this process started are
    /// unknown, so the initial value is the first published index.
    keys_changed: LogIndex,
    facts: HeartbeatFacts,
    /// When cluster time was last set back, and the time it was set to.
    set_back: Option<(BootTime, Timestamp)>,
    ring: Ring,
    stream_registry: StreamRegistry,
    leases: Leases,
    staleness_bounds: StalenessBounds,
    /// Whether `staleness_bounds` reflects the cluster's policy. Until the cluster forms, it
    /// contains only the default.
    has_policy: bool,
    /// The policies inherited from before this process started or from a snapshot. This process did
    /// not apply them itself, so only cluster time can tell when their leases expire.
    inherited: Arc<PolicyInForce>,
    /// The last index that the streams were asked to acknowledge.
    confirming: LogIndex,
    /// The published index when this process first became fresh, or `None` until then. Entries
    /// applied while catching up are excluded from the latency metrics.
    caught_up: Option<LogIndex>,
}

impl HubState {
    /// Stores the latest sample. A sample taken before cluster time was set back still contains the
    /// later, incorrect time. It is clamped here, because the revocation list would otherwise omit
    /// revocations that verifiers still need.
    fn know(&mut self, facts: HeartbeatFacts) {
        self.caught_up = self.caught_up.or(facts.fresh.then_some(self.reported));
        self.facts = match self.set_back {
            Some((at, to)) if facts.reading.boot <= at => HeartbeatFacts {
                now: facts.now.min(to),
                ..facts
            },
            _ => facts,
        };
    }
}

#[derive(Default)]
struct HubCounts {
    events: AtomicU64,
    heartbeats: AtomicU64,
    dropped: AtomicU64,
    resyncs: AtomicU64,
}

pub(super) enum Look {
    /// The next items, or none if the stream is up to date.
    Items(Vec<RingItem>),
    /// The ring has already dropped the next items. The stream must read the state up to this
    /// index, then continue from this ring offset.
    Overtaken(LogIndex, Place),
}

/// The initial state and first frames of a new stream.
pub(super) struct StreamStart {
    pub(super) me: Arc<Subscriber>,
    pub(super) course: StreamCursor,
    pub(super) fresh_from: Option<LogIndex>,
    pub(super) first: [Option<bytes::Bytes>; 2],
}

impl Hub {
    /// Creates a hub over a view. Everything already in the view is treated as published.
    #[must_use]
    pub fn new(view: View, clock: Clock, settings: FeedLimits) -> Self {
        let reading = clock.reading();
        let state = view.read();
        let facts =
            HeartbeatFacts::unknown(reading, state.policy().max_staleness_ms, state.last_at());
        let staleness_bounds = StalenessBounds::new(facts.max_staleness_ms);
        let (reported, inherited) = (state.last_applied(), state.policy_in_force().clone());
        let has_policy = state.cluster().is_some();
        drop(state);
        let ring = Ring::new(settings.subscriber_queue_max);
        let head = ring.head_for_all();
        let stream_registry =
            StreamRegistry::new(settings.subscribers_max, settings.streams_per_key_max);
        let leases = Leases::new(reading.boot, GONE_MAX);
        let (boot, wake, lowest) = (
            random::nonce().into(),
            Signal::default(),
            watch::Sender::new(leases.lowest()),
        );
        let inner = HubState {
            reported,
            keys_changed: reported,
            facts,
            set_back: None,
            ring,
            stream_registry,
            leases,
            staleness_bounds,
            has_policy,
            inherited,
            confirming: 0,
            caught_up: None,
        };
        let inner = Mutex::new(inner);
        Self(Arc::new(HubParts {
            view,
            clock,
            settings,
            boot,
            cluster: OnceLock::new(),
            inner,
            closed: AtomicBool::new(false),
            head,
            wake,
            lowest,
            counts: HubCounts::default(),
        }))
    }

    /// Publishes the events of the entries up to `applied`. Must be called in log order, after the
    /// view contains the entries and before the node counts `applied` toward its freshness. Blocks
    /// only on the hub's lock.
    pub fn publish(&self, applied: LogIndex, events: &[Event]) {
        let items: Vec<RingItem> = self.cluster().map_or_else(Vec::new, |cluster| {
            events
                .iter()
                .filter_map(|event| item(cluster, event))
                .collect()
        });
        let silent = items.is_empty();
        let set_back = events.iter().find_map(|event| {
            if let Event::ClockRecovered(to) = event {
                Some(*to)
            } else {
                None
            }
        });
        // The entry that forms the cluster installs both the first keys and the first policy.
        let has_keys = events.iter().any(|it| matches!(it, Event::SigningKeys));
        let policy = has_keys.then(|| self.0.view.read().policy_in_force().clone());
        let mut inner = self.lock();
        if let Some(first) = policy.filter(|_| !inner.has_policy) {
            inner.staleness_bounds = StalenessBounds::new(first.max_staleness_ms(first.since));
            inner.has_policy = true;
        }
        for event in events {
            // Record every change, because a lease may rely on any of them and the view contains
            // only the latest.
            if let Event::Policy { max_staleness_ms } = event {
                inner
                    .staleness_bounds
                    .note(*max_staleness_ms, self.0.clock.boot());
            }
        }
        if let Some(to) = set_back {
            inner.set_back = Some((self.0.clock.boot(), to));
            let facts = inner.facts;
            inner.know(facts);
        }
        for item in items {
            // The log is replayed after a restart. Skip entries that the view already contained
            // when the hub was created.
            if matches!(item, RingItem::Revocation(index, _) | RingItem::Change(index, _) if index <= inner.reported)
            {
                continue;
            }
            if matches!(item, RingItem::SigningKeys(_)) {
                inner.keys_changed = inner.keys_changed.max(applied);
            }
            if let RingItem::Revocation(index, _) | RingItem::Change(index, _) = item {
                assert!(
                    index <= applied,
                    "entry {index} is published before it is applied (G8)"
                );
                self.0.counts.events.fetch_add(1, Ordering::Relaxed);
                crate::spans::feed(index);
            }
            inner.ring.push(item);
        }
        inner.reported = inner.reported.max(applied);
        let (facts, caught_up) = (inner.facts, inner.caught_up);
        drop(inner);
        if !silent {
            self.0.wake.send(Urgency::AtOnce);
            if caught_up.is_some() {
                self.measure(events, facts);
            }
        }
        if events
            .iter()
            .any(|event| matches!(event, Event::ApiKeyRevoked(_)))
        {
            self.end_useless(facts.now);
        }
    }

    /// Records the latency of each revocation, from the leader's timestamp to its publication on
    /// this node, in cluster time.
    fn measure(&self, events: &[Event], facts: HeartbeatFacts) {
        let now = facts.now_at(self.0.clock.boot());
        for event in events {
            if let Event::Revoked(entry) = event {
                metrics::histogram!(names::REVOCATION_APPLIED_SECONDS)
                    .record(seconds(now.ms_since(entry.at)));
            }
        }
    }

    /// Announces that a snapshot has replaced all entries up to `applied`. Before any heartbeat
    /// with the new index, each stream sends either the retained revocations that it has not sent
    /// yet or `resync`. Must be called after the view contains the snapshot and before the node
    /// treats it as applied.
    pub fn installed(&self, applied: LogIndex) {
        let inherited = self.0.view.read().policy_in_force().clone();
        let mut inner = self.lock();
        if applied <= inner.reported {
            return;
        }
        inner
            .staleness_bounds
            .note(inherited.policy.max_staleness_ms, self.0.clock.boot());
        (inner.inherited, inner.has_policy) = (inherited, true);
        inner.ring.push(RingItem::Installed(applied));
        inner.ring.push(RingItem::SigningKeys(frame::keys()));
        (inner.reported, inner.keys_changed) = (applied, applied);
        drop(inner);
        self.0.wake.send(Urgency::AtOnce);
    }

    /// Publishes a heartbeat. Until the next heartbeat, `hello`, the revocation list, and responses
    /// to acknowledgments are based on the same data.
    pub fn beat(&self, facts: HeartbeatFacts) {
        let cluster = self.cluster();
        let facts = facts.within(self.max_staleness_ms());
        let mut inner = self.lock();
        inner.know(facts);
        let facts = inner.facts;
        let Some(cluster) = cluster else { return };
        let reported = inner.reported;
        inner.ring.push(RingItem::Heartbeat(
            reported,
            frame::heartbeat(cluster, &facts.heartbeat(reported, &self.0.boot)),
        ));
        drop(inner);
        self.0.counts.heartbeats.fetch_add(1, Ordering::Relaxed);
        self.0.wake.send(Urgency::Heartbeat);
        self.end_useless(facts.now);
    }

    /// Closes the streams whose API key has been revoked or replaced, or has expired. This also
    /// runs on every heartbeat, because neither expiration nor a snapshot produces an event.
    fn end_useless(&self, now: Timestamp) {
        let keys = self.lock().stream_registry.keys();
        let useless: HashSet<SecretHash> = {
            let state = self.0.view.read();
            keys.into_iter()
                .filter(|key| !state.still_opens(key, now))
                .collect()
        };
        if !useless.is_empty() {
            self.lock().stream_registry.end(&useless);
            self.0.wake.send(Urgency::AtOnce);
        }
    }

    /// Registers a subscriber on behalf of [`Hub::subscribe`].
    pub(super) fn admit(&self, subscription: Subscription) -> Result<StreamStart, SubscribeError> {
        let cluster = self.cluster().ok_or(SubscribeError::NotFormed)?;
        let reading = self.0.clock.reading();
        // If revocations are deleted after this read, the stream detects that when it reads the
        // backlog.
        let floor = self.0.view.read().revocations_floor();
        let max_staleness_ms = self.max_staleness_ms();
        let fresh_from = self.fresh_from(&subscription.key_name, subscription.verifier);
        let mut inner = self.lock();
        if self.is_closed() {
            return Err(SubscribeError::Draining);
        }
        inner.stream_registry.room_for(&subscription.key_name)?;
        let place = inner.ring.head();
        let mut course =
            StreamCursor::new(subscription.after, cluster, inner.reported, floor, place);
        let me = Arc::new(Subscriber::new(
            subscriber_id(self.0.settings.node_id),
            &subscription,
            place,
        ));
        inner.stream_registry.enter(me.clone());
        if let Some(mode) = subscription.verifier {
            let declared = course.declared(inner.reported);
            inner
                .leases
                .open(&me.id, &me.key_name, mode, declared, reading.boot);
            self.note_lowest(&inner);
            if self.0.lowest.receiver_count() > 0 && declared < inner.confirming {
                course.confirm = Some(inner.confirming);
            }
        }
        // A client that was disconnected may have missed a `keys` event, and the backlog contains
        // only revocations.
        let keys = course
            .resumes_below(inner.keys_changed)
            .then(|| frame::keys().with_id());
        let facts = inner.facts.within(max_staleness_ms);
        let mut freshness_fields = facts.at(
            reading,
            course.reported_to_subscriber(inner.reported),
            &self.0.boot,
        );
        freshness_fields.fresh &=
            course.is_live() && course.may_hear_fresh(fresh_from, inner.reported);
        drop(inner);
        let nonce = subscription.nonce.as_deref();
        let hello = HelloData {
            subscriber: &me.id,
            cluster: AsText(cluster),
            nonce,
            heartbeat_ms: self.0.settings.heartbeat_ms,
            freshness_fields,
        };
        let hello = frame::hello(course.id_of_hello(), &hello);
        Ok(StreamStart {
            me,
            course,
            fresh_from,
            first: [Some(hello), keys],
        })
    }

    /// Returns a receiver that is signaled whenever streams may have something to send. Obtain it
    /// before the first [`Stream::try_next`](super::Stream::try_next) so that no signal is missed.
    #[must_use]
    pub fn signals(&self) -> Signals {
        self.0.wake.subscribe()
    }

    #[must_use]
    pub fn heartbeat_ms(&self) -> u64 {
        self.0.settings.heartbeat_ms
    }

    /// Returns the index that must be published before the node may report itself as fresh to a
    /// subscriber. A verifier that accepts JWTs while stale gets no lease until the replicated
    /// state records that mode for its API key, so that every node can report it (G4). Returns
    /// `None` if the mode is not recorded yet.
    pub(super) fn fresh_from(
        &self,
        key_name: &str,
        verifier: Option<StaleMode>,
    ) -> Option<LogIndex> {
        let Some(StaleMode::Accept { seconds }) = verifier else {
            return Some(0);
        };
        let state = self.0.view.read();
        state
            .accepting_of(key_name)
            .filter(|noted| noted.accept_seconds >= seconds)
            .map(|_| state.last_applied())
    }

    /// Records that a subscriber has applied everything up to `index`. `ack_delay_ms` is how long
    /// the subscriber waited before acknowledging.
    ///
    /// # Errors
    /// Fails if the API key has no such stream on this node, or if `index` has not been published.
    pub(crate) fn ack(
        &self,
        subscriber: &str,
        key_name: &str,
        index: LogIndex,
        held_ms: u64,
    ) -> Result<(), AckError> {
        let mut inner = self.lock();
        inner
            .stream_registry
            .get(subscriber)
            .filter(|found| found.key_name == key_name)
            .ok_or(AckError::NotHere)?;
        if index > inner.reported {
            return Err(AckError::Ahead {
                acked: index,
                reported: inner.reported,
            });
        }
        let before = inner.leases.ack(subscriber, index);
        self.note_lowest(&inner);
        let facts = inner.facts;
        drop(inner);
        // 0 means that the verifier's position at the start of the stream was unknown, in which
        // case the latency is unknown too.
        if let Some(before) = before.filter(|before| (1..index).contains(before)) {
            self.measure_ack(before, index, held_ms, facts);
        }
        Ok(())
    }

    /// Records the latency of the newest revocation in this acknowledgment, from the leader's
    /// timestamp until the verifier applied it.
    fn measure_ack(&self, before: LogIndex, index: LogIndex, held_ms: u64, facts: HeartbeatFacts) {
        let now = facts.now_at(self.0.clock.boot());
        let at = self
            .0
            .view
            .read()
            .last_revocation_upto(index)
            .filter(|entry| entry.index > before)
            .map(|entry| entry.at);
        if let Some(at) = at {
            metrics::histogram!(names::REVOCATION_ACKNOWLEDGED_SECONDS)
                .record(seconds(now.ms_since(at).saturating_sub(held_ms)));
        }
    }

    /// Returns the current heartbeat fields for a response that echoes a nonce. Must be called
    /// after the request has arrived.
    #[must_use]
    pub(crate) fn freshness_fields(&self) -> FreshnessFields {
        let reading = self.0.clock.reading();
        let inner = self.lock();
        inner.facts.at(reading, inner.reported, &self.0.boot)
    }

    #[must_use]
    pub fn reported(&self) -> LogIndex {
        self.lock().reported
    }

    #[must_use]
    pub fn stats(&self) -> HubStats {
        let inner = self.lock();
        let count = |which: fn(&Subscriber) -> bool| {
            inner
                .stream_registry
                .iter()
                .filter(|subscriber| which(subscriber))
                .count() as u64
        };
        let head = inner.ring.head();
        let total = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let counts = &self.0.counts;
        HubStats {
            subscribers: inner.stream_registry.len() as u64,
            verifiers: count(|subscriber| subscriber.verifier.is_some()),
            unbounded: count(Subscriber::unbounded),
            lag_max: inner
                .stream_registry
                .iter()
                .map(|subscriber| head.saturating_sub(subscriber.place()))
                .max()
                .unwrap_or(0),
            ack_lag_max: inner.reported.saturating_sub(inner.leases.lowest()),
            events_total: total(&counts.events),
            heartbeats_total: total(&counts.heartbeats),
            dropped_total: total(&counts.dropped),
            resyncs_total: total(&counts.resyncs),
        }
    }

    /// Closes all streams and rejects new ones because the node is shutting down. Clients resume
    /// from their last position on another node.
    pub fn close_all(&self) {
        self.0.closed.store(true, Ordering::SeqCst);
        self.0.wake.send(Urgency::AtOnce);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.closed.load(Ordering::SeqCst)
    }

    pub(super) fn view(&self) -> &View {
        &self.0.view
    }

    pub(super) fn leave(&self, subscriber: &Subscriber) {
        let now = self.0.clock.boot();
        let lease_bound_ms = self.lease_bound_ms(now);
        let mut inner = self.lock();
        inner.stream_registry.leave(subscriber);
        inner.leases.close(&subscriber.id, now, lease_bound_ms);
        self.note_lowest(&inner);
    }

    /// Returns the largest `max_staleness` that a lease may rely on at `now`.
    #[must_use]
    pub(crate) fn lease_bound_ms(&self, now: BootTime) -> u64 {
        let earlier_ms = {
            let inner = self.lock();
            inner.staleness_bounds.at(now).max(
                inner
                    .inherited
                    .lingering_staleness_ms(inner.facts.now_at(now)),
            )
        };
        self.max_staleness_ms().max(earlier_ms)
    }

    fn max_staleness_ms(&self) -> u64 {
        self.0.view.read().policy().max_staleness_ms
    }

    fn note_lowest(&self, inner: &HubState) {
        let lowest = inner.leases.lowest();
        self.0
            .lowest
            .send_if_modified(|known| std::mem::replace(known, lowest) != lowest);
    }

    /// Asks all streams to acknowledge everything up to `index`, unless they were already asked.
    pub(super) fn ask_for_acks(&self, index: LogIndex) {
        let mut inner = self.lock();
        if inner.confirming >= index {
            return;
        }
        let reported = inner.reported;
        inner.confirming = reported;
        inner.ring.push(RingItem::Confirm(frame::confirm(reported)));
        drop(inner);
        self.0.wake.send(Urgency::AtOnce);
    }

    pub(super) fn ack_status(&self, needed: LogIndex, now: BootTime) -> AckStatus {
        let lease_bound_ms = self.lease_bound_ms(now);
        self.lock().leases.ack_status(needed, now, lease_bound_ms)
    }

    pub(super) fn report(&self, needed: LogIndex, asked: BootTime, now: BootTime) -> Report {
        let lease_bound_ms = self.lease_bound_ms(now);
        let inner = self.lock();
        let caught_up = inner.caught_up.unwrap_or(LogIndex::MAX);
        Report {
            caught_up,
            ..inner.leases.report(needed, asked, now, lease_bound_ms)
        }
    }

    /// Counts the connected verifiers as `(bounded, unbounded)`. Unbounded verifiers accept JWTs
    /// while stale.
    #[must_use]
    pub(crate) fn followers(&self) -> (u64, u64) {
        self.lock().leases.followers()
    }

    /// Counts the connected verifiers that do not support session changes. They keep accepting a
    /// changed session's older JWTs until those expire.
    #[must_use]
    pub(crate) fn without_changes(&self) -> u64 {
        let inner = self.lock();
        let older = inner
            .stream_registry
            .iter()
            .filter(|subscriber| subscriber.verifier.is_some() && !subscriber.knows_changes);
        older.count() as u64
    }

    pub(super) fn lowest(&self) -> watch::Receiver<LogIndex> {
        self.0.lowest.subscribe()
    }

    pub(super) fn clock(&self) -> &Clock {
        &self.0.clock
    }

    /// Returns at most `max` items starting at `offset`. Takes no lock if there is nothing new,
    /// which is the common case because every delivery is followed by another call.
    pub(super) fn items_from(&self, place: Place, max: usize) -> Look {
        if self.0.head.is_at(place) {
            return Look::Items(Vec::new());
        }
        let inner = self.lock();
        match inner.ring.read(place, max) {
            Ok(items) => Look::Items(items.cloned().collect()),
            Err(Overtaken) => {
                self.0.counts.dropped.fetch_add(1, Ordering::Relaxed);
                Look::Overtaken(inner.reported, inner.ring.head())
            }
        }
    }

    /// Counts a `resync` and returns the position from which the stream continues.
    pub(super) fn resync(&self) -> (LogIndex, Place) {
        self.0.counts.resyncs.fetch_add(1, Ordering::Relaxed);
        let inner = self.lock();
        (inner.reported, inner.ring.head())
    }

    /// Returns the index that a pending confirmation is waiting for, if any. A stream that skipped
    /// frames needs this because it may have missed the `confirm` frame.
    pub(super) fn confirming(&self) -> Option<LogIndex> {
        let waiting = self.0.lowest.receiver_count() > 0;
        waiting
            .then(|| self.lock().confirming)
            .filter(|index| *index > 0)
    }

    pub(super) fn position(&self, index: LogIndex) -> Option<Position> {
        self.cluster().map(|cluster| Position { cluster, index })
    }

    fn cluster(&self) -> Option<ClusterId> {
        if let Some(cluster) = self.0.cluster.get() {
            return Some(*cluster);
        }
        let cluster = self.0.view.read().cluster()?.cluster_id;
        Some(*self.0.cluster.get_or_init(|| cluster))
    }

    fn lock(&self) -> MutexGuard<'_, HubState> {
        self.0
            .inner
            .lock()
            .expect("nothing panics while it holds the hub")
    }
}

fn item(cluster: ClusterId, event: &Event) -> Option<RingItem> {
    match event {
        Event::Revoked(entry) => {
            let frame = Arc::new(frame::RevocationFrames::new(cluster, entry));
            Some(if entry.is_change() {
                RingItem::Change(entry.index, frame)
            } else {
                RingItem::Revocation(entry.index, frame)
            })
        }
        Event::SigningKeys => Some(RingItem::SigningKeys(frame::keys())),
        Event::ClockRecovered(_) => Some(RingItem::SetBack),
        Event::SigningKeysRewrapped | Event::Policy { .. } | Event::ApiKeyRevoked(_) => None,
        Event::Changed(_) | Event::Ended(_) => None,
    }
}

#[allow(clippy::cast_precision_loss, reason = "a measure of milliseconds")]
fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

fn subscriber_id(node: NodeId) -> String {
    format!("{node}-{}", random::nonce())
}

/// Returns the node that serves this subscriber's stream, or `None` if the ID is malformed.
#[must_use]
pub(crate) fn node_of_subscriber(subscriber: &str) -> Option<NodeId> {
    subscriber.split_once('-')?.0.parse().ok()
}
