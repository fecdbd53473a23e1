//! The hub: receives what was applied, in log order, and serves all streams.

use super::cursor::StreamCursor;
use super::frame::{self, HelloData};
use super::leases::{AckStatus, GONE_MAX, Leases, Report, StalenessBounds};
use super::pulse::{HeartbeatFacts, Pulse};
use super::ring::{Head, Overtaken, Place, Ring, RingItem};
use super::signal::{Signal, Signals, Urgency};
use super::subscribers::{
    AckError, StaleMode, StreamRegistry, SubscribeError, Subscriber, Subscription,
};
use curfew_model::as_text::AsText;
use curfew_model::command::Event;
use curfew_model::domain::{
    ClusterId, LogIndex, Moment, NodeId, PolicyInForce, Position, SecretHash,
};
use curfew_platform::clock::{BootTime, Clock};
use curfew_platform::dice;
use curfew_state::View;
use curfew_telemetry::names;
use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use tokio::sync::watch;

/// The limits of the feed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FeedLimits {
    /// The id of this node. Subscriber ids contain it, so that any node can forward an
    /// acknowledgement to this node.
    pub node_id: NodeId,
    /// The interval between calls of [`Hub::beat`], milliseconds; subscribers see it.
    pub heartbeat_ms: u64,
    /// The number of frames in the ring. A stream that falls further behind reads from the state.
    pub subscriber_queue_max: usize,
    /// Maximum number of streams on this node.
    pub subscribers_max: usize,
    /// Maximum number of streams per API key on this node.
    pub streams_per_key_max: usize,
}

/// The statistics of the hub.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HubStats {
    /// Open streams.
    pub subscribers: u64,
    /// Open streams of verifiers.
    pub(crate) verifiers: u64,
    /// Open streams of verifiers that accept while stale.
    pub(crate) unbounded: u64,
    /// Number of frames that the slowest stream has not read.
    pub lag_max: u64,
    /// Number of log indexes that the slowest verifier has not acknowledged.
    pub(crate) ack_lag_max: u64,
    /// Log entries with revocations that were published since the start of the process.
    pub events_total: u64,
    /// Heartbeats since the start of the process.
    pub(crate) heartbeats_total: u64,
    /// How often a stream fell behind the ring and had to read from the state.
    pub dropped_total: u64,
    /// How often a stream had to send `resync`.
    pub resyncs_total: u64,
}

/// The feed of this node; clones share it. The hub's lock and the view's lock are never held
/// together, so a caller must not hold a guard of the view.
#[derive(Clone)]
pub struct Hub(Arc<HubParts>);

struct HubParts {
    view: View,
    clock: Clock,
    settings: FeedLimits,
    /// A random id of this process.
    boot: Arc<str>,
    /// Set once the cluster has formed.
    cluster: OnceLock<ClusterId>,
    inner: Mutex<HubState>,
    closed: AtomicBool,
    head: Head,
    wake: Signal,
    /// The lowest index that a verifier with an open stream has acknowledged.
    lowest: watch::Sender<LogIndex>,
    counts: HubCounts,
}

struct HubState {
    /// The last published index: everything up to here is in the ring or in the state.
    told: LogIndex,
    /// The index of the last known key change. Changes before the start of this process are
    /// unknown, so it starts at the first published index.
    keys_changed: LogIndex,
    facts: HeartbeatFacts,
    /// When cluster time was last set back, and to which time.
    set_back: Option<(BootTime, Moment)>,
    ring: Ring,
    stream_registry: StreamRegistry,
    leases: Leases,
    staleness_bounds: StalenessBounds,
    /// Whether these bounds come from the cluster's policy. Before it forms, they have only the default.
    has_policy: bool,
    /// The policies from before the start of this process or from a snapshot. This process did not
    /// apply them itself, so it knows their end only by cluster time.
    inherited: Arc<PolicyInForce>,
    /// The last index for which the streams were asked to acknowledge.
    confirming: LogIndex,
    /// The published index when this process first became fresh; `None` before. Entries applied
    /// while catching up do not count in the latency metrics.
    caught_up: Option<LogIndex>,
}

impl HubState {
    /// Stores the facts. Facts from before cluster time was set back still contain the wrong, later
    /// time; with it, the list would omit revocations that verifiers still need.
    fn know(&mut self, facts: HeartbeatFacts) {
        self.caught_up = self.caught_up.or(facts.fresh.then_some(self.told));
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

/// The result of reading the ring.
pub(super) enum Look {
    /// The next items; empty if there is nothing new.
    Items(Vec<RingItem>),
    /// The ring has dropped the next items. Read the state up to this index, then continue in the
    /// ring at this place.
    Overtaken(LogIndex, Place),
}

/// What the stream of a new subscriber begins with.
pub(super) struct StreamStart {
    pub(super) me: Arc<Subscriber>,
    pub(super) course: StreamCursor,
    pub(super) fresh_from: Option<LogIndex>,
    pub(super) first: [Option<bytes::Bytes>; 2],
}

impl Hub {
    /// Creates a hub over a view. Everything that the view contains now counts as published.
    #[must_use]
    pub fn new(view: View, clock: Clock, settings: FeedLimits) -> Self {
        let reading = clock.reading();
        let state = view.read();
        let facts =
            HeartbeatFacts::unknown(reading, state.policy().max_staleness_ms, state.last_at());
        let staleness_bounds = StalenessBounds::new(facts.max_staleness_ms);
        let (told, inherited) = (state.last_applied(), state.policy_in_force().clone());
        let has_policy = state.cluster().is_some();
        drop(state);
        let ring = Ring::new(settings.subscriber_queue_max);
        let head = ring.head_for_all();
        let stream_registry =
            StreamRegistry::new(settings.subscribers_max, settings.streams_per_key_max);
        let leases = Leases::new(reading.boot, GONE_MAX);
        let (boot, wake, lowest) = (
            dice::nonce().into(),
            Signal::default(),
            watch::Sender::new(leases.lowest()),
        );
        let inner = HubState {
            told,
            keys_changed: told,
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

    /// Publishes the events of the entries up to `applied`. Call it in log order, after the view
    /// contains the entries and before the node counts `applied` towards its freshness. It waits
    /// only for the hub's lock.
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
        // The entry that forms the cluster brings the first keys and the first policy.
        let has_keys = events.iter().any(|it| matches!(it, Event::SigningKeys));
        let policy = has_keys.then(|| self.0.view.read().policy_in_force().clone());
        let mut inner = self.lock();
        if let Some(first) = policy.filter(|_| !inner.has_policy) {
            inner.staleness_bounds = StalenessBounds::new(first.max_staleness_ms(first.since));
            inner.has_policy = true;
        }
        for event in events {
            // Record every change: a lease may rely on any of them, and the view contains only the
            // last.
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
            // After a restart the log is replayed. Skip what the view already contained when the
            // hub was created.
            if matches!(item, RingItem::Revocation(index, _) | RingItem::Change(index, _) if index <= inner.told)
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
        inner.told = inner.told.max(applied);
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

    /// Records how long each revocation took from the leader's timestamp to its publication on this
    /// node, by cluster time.
    fn measure(&self, events: &[Event], facts: HeartbeatFacts) {
        let now = facts.now_at(self.0.clock.boot());
        for event in events {
            if let Event::Revoked(entry) = event {
                metrics::histogram!(names::REVOCATION_APPLIED_SECONDS)
                    .record(seconds(now.ms_since(entry.at)));
            }
        }
    }

    /// Publishes that a snapshot has replaced all entries up to `applied`. Before any heartbeat
    /// with the new index, each stream sends the retained revocations that it has not sent, or
    /// `resync`. Call it after the view contains the snapshot and before the node counts it as
    /// applied.
    pub fn installed(&self, applied: LogIndex) {
        let inherited = self.0.view.read().policy_in_force().clone();
        let mut inner = self.lock();
        if applied <= inner.told {
            return;
        }
        inner
            .staleness_bounds
            .note(inherited.policy.max_staleness_ms, self.0.clock.boot());
        (inner.inherited, inner.has_policy) = (inherited, true);
        inner.ring.push(RingItem::Installed(applied));
        inner.ring.push(RingItem::SigningKeys(frame::keys()));
        (inner.told, inner.keys_changed) = (applied, applied);
        drop(inner);
        self.0.wake.send(Urgency::AtOnce);
    }

    /// Publishes a heartbeat. Until the next one, `hello`, the list and responses to
    /// acknowledgements use the same facts.
    pub fn beat(&self, facts: HeartbeatFacts) {
        let cluster = self.cluster();
        let facts = facts.within(self.max_staleness_ms());
        let mut inner = self.lock();
        inner.know(facts);
        let facts = inner.facts;
        let Some(cluster) = cluster else { return };
        let told = inner.told;
        inner.ring.push(RingItem::Heartbeat(
            told,
            frame::heartbeat(cluster, &facts.heartbeat(told, &self.0.boot)),
        ));
        drop(inner);
        self.0.counts.heartbeats.fetch_add(1, Ordering::Relaxed);
        self.0.wake.send(Urgency::Heartbeat);
        self.end_useless(facts.now);
    }

    /// Ends the streams whose API key was revoked, replaced or has expired. Every heartbeat calls
    /// this too, because keys also expire by time, and a snapshot carries no events.
    fn end_useless(&self, now: Moment) {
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

    /// Enters a subscriber for [`Hub::subscribe`].
    pub(super) fn admit(&self, subscription: Subscription) -> Result<StreamStart, SubscribeError> {
        let cluster = self.cluster().ok_or(SubscribeError::NotFormed)?;
        let reading = self.0.clock.reading();
        // If revocations are deleted after this read, the stream notices it when it reads the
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
        let mut course = StreamCursor::new(subscription.after, cluster, inner.told, floor, place);
        let me = Arc::new(Subscriber::new(
            subscriber_id(self.0.settings.node_id),
            &subscription,
            place,
        ));
        inner.stream_registry.enter(me.clone());
        if let Some(mode) = subscription.verifier {
            let declared = course.declared(inner.told);
            inner
                .leases
                .open(&me.id, &me.key_name, mode, declared, reading.boot);
            self.note_lowest(&inner);
            if self.0.lowest.receiver_count() > 0 && declared < inner.confirming {
                course.confirm = Some(inner.confirming);
            }
        }
        // A client that was disconnected missed the `keys` event, and the backlog contains only
        // revocations.
        let keys = course
            .resumes_below(inner.keys_changed)
            .then(|| frame::keys().with_id());
        let facts = inner.facts.within(max_staleness_ms);
        let mut pulse = facts.at(reading, course.told_to_it(inner.told), &self.0.boot);
        pulse.fresh &= course.is_live() && course.may_hear_fresh(fresh_from, inner.told);
        drop(inner);
        let nonce = subscription.nonce.as_deref();
        let hello = HelloData {
            subscriber: &me.id,
            cluster: AsText(cluster),
            nonce,
            heartbeat_ms: self.0.settings.heartbeat_ms,
            pulse,
        };
        let hello = frame::hello(course.id_of_hello(), &hello);
        Ok(StreamStart {
            me,
            course,
            fresh_from,
            first: [Some(hello), keys],
        })
    }

    /// Returns a receiver that is signalled whenever streams may have something to send. Get it
    /// before the first [`Stream::try_next`](super::Stream::try_next), so that no signal is missed.
    #[must_use]
    pub fn signals(&self) -> Signals {
        self.0.wake.subscribe()
    }

    /// The interval between two heartbeats, milliseconds.
    #[must_use]
    pub fn heartbeat_ms(&self) -> u64 {
        self.0.settings.heartbeat_ms
    }

    /// Returns the index that must be published before a subscriber may hear that the node is
    /// fresh. A verifier that accepts while stale gets no lease until the replicated state records
    /// this mode for its API key; from then on, every node can name it (G4). `None` if the state
    /// does not record it yet.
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

    /// Records that a subscriber applied everything up to `index`, `held_ms` ago by its own clock.
    ///
    /// # Errors
    /// This API key has no such stream here, or `index` was never published.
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
        if index > inner.told {
            return Err(AckError::Ahead {
                acked: index,
                told: inner.told,
            });
        }
        let before = inner.leases.ack(subscriber, index);
        self.note_lowest(&inner);
        let facts = inner.facts;
        drop(inner);
        // 0 means that the verifier's state at the start of the stream was unknown. Then the delay
        // is unknown too.
        if let Some(before) = before.filter(|before| (1..index).contains(before)) {
            self.measure_ack(before, index, held_ms, facts);
        }
        Ok(())
    }

    /// Records how long the newest revocation in this acknowledgement took, from the leader's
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

    /// The members of a heartbeat as of now, for a response that echoes a nonce. Call it after the
    /// request has arrived.
    #[must_use]
    pub(crate) fn pulse(&self) -> Pulse {
        let reading = self.0.clock.reading();
        let inner = self.lock();
        inner.facts.at(reading, inner.told, &self.0.boot)
    }

    /// The last published index.
    #[must_use]
    pub fn told(&self) -> LogIndex {
        self.lock().told
    }

    /// The current statistics.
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
            ack_lag_max: inner.told.saturating_sub(inner.leases.lowest()),
            events_total: total(&counts.events),
            heartbeats_total: total(&counts.heartbeats),
            dropped_total: total(&counts.dropped),
            resyncs_total: total(&counts.resyncs),
        }
    }

    /// Ends every stream and refuses new ones, because the node is shutting down. Clients resume on
    /// another node from their position.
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

    /// The largest `max_staleness` that a lease may rely on at `now`, milliseconds.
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

    /// Asks all streams, once, to acknowledge everything up to `index`.
    pub(super) fn ask_for_acks(&self, index: LogIndex) {
        let mut inner = self.lock();
        if inner.confirming >= index {
            return;
        }
        let told = inner.told;
        inner.confirming = told;
        inner.ring.push(RingItem::Confirm(frame::confirm(told)));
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

    /// The number of verifiers with an open stream: first those that refuse or ask while stale,
    /// then those that accept.
    #[must_use]
    pub(crate) fn followers(&self) -> (u64, u64) {
        self.lock().leases.followers()
    }

    /// The number of verifiers with an open stream that do not know changes: they accept the older
    /// JWTs of a changed session until these expire.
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

    /// Returns at most `max` items from `place` on. It takes no lock if there is nothing new, which
    /// is the usual case: each delivery is followed by such a call.
    pub(super) fn items_from(&self, place: Place, max: usize) -> Look {
        if self.0.head.is_at(place) {
            return Look::Items(Vec::new());
        }
        let inner = self.lock();
        match inner.ring.read(place, max) {
            Ok(items) => Look::Items(items.cloned().collect()),
            Err(Overtaken) => {
                self.0.counts.dropped.fetch_add(1, Ordering::Relaxed);
                Look::Overtaken(inner.told, inner.ring.head())
            }
        }
    }

    /// Counts a `resync`, and returns where the stream continues after it.
    pub(super) fn resync(&self) -> (LogIndex, Place) {
        self.0.counts.resyncs.fetch_add(1, Ordering::Relaxed);
        let inner = self.lock();
        (inner.told, inner.ring.head())
    }

    /// The index for which a caller waits for acknowledgements, if any. A stream that skipped
    /// frames may have missed the `confirm` frame.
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
    format!("{node}-{}", dice::nonce())
}

/// The node with the stream of this subscriber; `None` if the id is malformed.
#[must_use]
pub(crate) fn node_of_subscriber(subscriber: &str) -> Option<NodeId> {
    subscriber.split_once('-')?.0.parse().ok()
}
