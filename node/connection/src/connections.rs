//! Tracks a listener's open connections and closes idle ones.
//!
//! The HTTP library applies a timeout only to the headers of a connection's first request. This
//! module applies one to every connection that has no request in progress, and evicts such
//! connections early when the listener is nearly full.

use curfew_telemetry::names;
use futures::future::{AbortHandle, Abortable};
use futures::task::AtomicWaker;
use metrics::{counter, gauge};
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Context;
use std::time::Duration;

const LOG_TARGET: &str = "curfew_api::connection::connections";

/// How often to check for idle connections. Idle time is measured in these ticks, so that requests
/// don't have to read the clock.
pub(crate) const ROUND: Duration = Duration::from_millis(250);
/// How long a connection may take to send the complete headers of its next request (75 s).
const IDLE_ROUNDS_MAX: u64 = 300;
/// How long a connection must be idle before it can be evicted (1 s). This gives a high-latency
/// client time to send its request.
const SETTLING_ROUNDS: u64 = 4;
/// The listener keeps `1 / HEADROOM_DIVISOR` of its capacity free for new clients.
const FREE_PART: usize = 16;
/// The value of `idle_since` while a request is in progress.
const IN_REQUEST: u64 = u64::MAX;

tokio::task_local! {
    /// The connection that this task serves.
    static CURRENT: Arc<OpenConnection>;
}

/// Determines which connections the idle timeout applies to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IdleRule {
    /// Close every idle connection.
    CloseAll,
    /// Close only connections that never sent a request. Clients may keep the others in a pool for
    /// hours.
    CloseSilent,
}

/// The open connections of one listener.
pub struct Connections {
    listener: &'static str,
    max: usize,
    idle_rule: IdleRule,
    round: Arc<AtomicU64>,
    open: Mutex<OpenConnections>,
    /// Whether the warning about evicting idle connections has already been logged.
    crowded: AtomicBool,
}

#[derive(Default)]
struct OpenConnections {
    last_id: u64,
    by_id: HashMap<u64, Arc<OpenConnection>>,
}

struct OpenConnection {
    /// The tick at which the connection was opened or finished its last response.
    idle_since: AtomicU64,
    has_sent_request: AtomicBool,
    round: Arc<AtomicU64>,
    /// The waker to notify on the next tick. See [`wake_soon`].
    woken_soon: AtomicWaker,
    closer: AbortHandle,
}

impl Connections {
    /// Creates a tracker for a listener that accepts up to `max` connections.
    pub fn new(listener: &'static str, max: usize, idle_rule: IdleRule) -> Self {
        gauge!(names::CONNECTIONS_MAX, "listener" => listener)
            .set(u32::try_from(max).unwrap_or(u32::MAX));
        for reason in ["idle", "full"] {
            counter!(names::CONNECTIONS_CLOSED_TOTAL, "listener" => listener, "reason" => reason)
                .increment(0);
        }
        Self {
            listener,
            max,
            idle_rule,
            round: Arc::default(),
            open: Mutex::default(),
            crowded: AtomicBool::new(false),
        }
    }

    /// Runs a connection until it finishes, times out, or is evicted.
    pub async fn serve(&self, connection: impl Future) {
        let (closer, registration) = AbortHandle::new_pair();
        let place = self.enter(closer);
        let _ = CURRENT
            .scope(
                place.connection.clone(),
                Abortable::new(connection, registration),
            )
            .await;
    }

    fn enter(&self, closer: AbortHandle) -> OpenEntry<'_> {
        let round = self.round.clone();
        let idle_since = AtomicU64::new(round.load(Ordering::Relaxed));
        let connection = Arc::new(OpenConnection {
            idle_since,
            has_sent_request: AtomicBool::new(false),
            round,
            woken_soon: AtomicWaker::new(),
            closer,
        });
        let mut open = self.open();
        open.last_id += 1;
        let id = open.last_id;
        open.by_id.insert(id, connection.clone());
        self.make_room(&mut open);
        OpenEntry {
            connections: self,
            id,
            connection,
        }
    }

    /// Advances the tick, closes timed-out connections, and evicts idle ones if the listener is
    /// nearly full.
    pub(crate) fn look_through(&self) {
        self.round.fetch_add(1, Ordering::Relaxed);
        let mut open = self.open();
        let keeps_idle = self.idle_rule == IdleRule::CloseSilent;
        self.close(&mut open, usize::MAX, "idle", |connection, rounds| {
            rounds >= IDLE_ROUNDS_MAX && !(keeps_idle && connection.has_sent_request())
        });
        open.by_id
            .values()
            .for_each(|connection| connection.woken_soon.wake());
        self.make_room(&mut open);
        if open.by_id.len() < self.max / 2 {
            self.crowded.store(false, Ordering::Relaxed);
        }
        gauge!(names::CONNECTIONS, "listener" => self.listener)
            .set(u32::try_from(open.by_id.len()).unwrap_or(u32::MAX));
    }

    /// Evicts idle connections in a batch, so that a nearly full listener does not have to search
    /// on every accept.
    fn make_room(&self, open: &mut OpenConnections) {
        let free = (self.max / FREE_PART).max(1);
        if open.by_id.len() + free <= self.max {
            return;
        }
        // Evict connections that never sent a request first, even if that means waiting for their
        // grace period to end. Otherwise, a flood of unused connections could displace active
        // clients.
        let round = self.round.load(Ordering::Relaxed);
        let is_settling = |one: &Arc<OpenConnection>| {
            !one.has_sent_request()
                && one
                    .idle_rounds(round)
                    .is_some_and(|rounds| rounds < SETTLING_ROUNDS)
        };
        let are_settling = open.by_id.values().any(is_settling);
        let gives_way = |one: &OpenConnection, rounds| {
            rounds >= SETTLING_ROUNDS && !(one.has_sent_request() && are_settling)
        };
        if self.close(open, free, "full", gives_way) > 0
            && !self.crowded.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                target: LOG_TARGET,
                listener = self.listener,
                max = self.max,
                "the listener is almost full and is closing idle connections"
            );
        }
    }

    /// Closes up to `count` idle connections that match `should_close`, which receives a connection
    /// and its idle time in ticks. Unused connections are closed first, then the longest idle.
    /// Returns the number closed.
    fn close(
        &self,
        open: &mut OpenConnections,
        count: usize,
        reason: &'static str,
        may_go: impl Fn(&OpenConnection, u64) -> bool,
    ) -> usize {
        let round = self.round.load(Ordering::Relaxed);
        let idle = open.by_id.iter().filter_map(|(id, connection)| {
            let rounds = connection
                .idle_rounds(round)
                .filter(|rounds| may_go(connection, *rounds))?;
            Some((connection.has_sent_request(), Reverse(rounds), *id))
        });
        let mut idle: Vec<_> = idle.collect();
        if idle.len() > count {
            idle.sort_unstable();
            idle.truncate(count);
        }
        for (_, _, id) in &idle {
            if let Some(connection) = open.by_id.remove(id) {
                connection.closer.abort();
            }
        }
        if !idle.is_empty() {
            counter!(names::CONNECTIONS_CLOSED_TOTAL, "listener" => self.listener, "reason" => reason).increment(idle.len() as u64);
        }
        idle.len()
    }

    fn open(&self) -> MutexGuard<'_, OpenConnections> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenConnection {
    fn has_sent_request(&self) -> bool {
        self.has_sent_request.load(Ordering::Relaxed)
    }

    /// Returns how many ticks the connection has been idle, or `None` while a request is in
    /// progress.
    fn idle_rounds(&self, round: u64) -> Option<u64> {
        let since = self.idle_since.load(Ordering::Relaxed);
        (since != IN_REQUEST).then(|| round.saturating_sub(since))
    }
}

/// Wakes the current task no later than the next tick. Use this when the task will almost certainly
/// be polled before then, to avoid the extra poll that an immediate wakeup costs.
pub fn wake_soon(task: &Context<'_>) {
    let is_served = CURRENT.try_with(|connection| connection.woken_soon.register(task.waker()));
    if is_served.is_err() {
        task.waker().wake_by_ref();
    }
}

/// Removes a connection from [`OpenConnections`] when dropped.
struct OpenEntry<'a> {
    connections: &'a Connections,
    id: u64,
    connection: Arc<OpenConnection>,
}

impl Drop for OpenEntry<'_> {
    fn drop(&mut self) {
        self.connections.open().by_id.remove(&self.id);
    }
}

/// Marks a connection as busy with a request until dropped.
pub struct InRequest(Arc<OpenConnection>);

impl InRequest {
    /// Starts a request on the current task's connection. Returns `None` if the task is not serving
    /// a connection.
    pub fn begin() -> Option<Self> {
        CURRENT
            .try_with(|connection| Self::on(connection.clone()))
            .ok()
    }

    fn on(connection: Arc<OpenConnection>) -> Self {
        connection.has_sent_request.store(true, Ordering::Relaxed);
        connection.idle_since.store(IN_REQUEST, Ordering::Relaxed);
        Self(connection)
    }
}

impl Drop for InRequest {
    fn drop(&mut self) {
        self.0
            .idle_since
            .store(self.0.round.load(Ordering::Relaxed), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn enter(connections: &Connections) -> OpenEntry<'_> {
        connections.enter(AbortHandle::new_pair().0)
    }

    fn pass(connections: &Connections, rounds: u64) {
        (0..rounds).for_each(|_| connections.look_through());
    }

    fn is_closed(place: &OpenEntry<'_>) -> bool {
        place.connection.closer.is_aborted()
    }

    #[test]
    fn client_with_requests_outlives_new_silent_connections() {
        let connections = Connections::new("test", 16, IdleRule::CloseAll);
        let asking = enter(&connections);
        drop(InRequest::on(asking.connection.clone()));
        pass(&connections, 2 * SETTLING_ROUNDS);
        let silent: Vec<_> = (0..20).map(|_| enter(&connections)).collect();
        assert!(
            !is_closed(&asking) && !silent.iter().any(is_closed),
            "what does not fit has to wait"
        );
        pass(&connections, SETTLING_ROUNDS);
        assert!(!is_closed(&asking) && silent.iter().any(is_closed));
    }

    #[test]
    fn idle_connection_is_closed_in_time() {
        let connections = Connections::new("test", 100, IdleRule::CloseAll);
        let (silent, asking, streaming) = (
            enter(&connections),
            enter(&connections),
            enter(&connections),
        );
        let _stream = InRequest::on(streaming.connection.clone());
        pass(&connections, IDLE_ROUNDS_MAX - 1);
        drop(InRequest::on(asking.connection.clone()));
        assert!(!is_closed(&silent));
        pass(&connections, 1);
        assert!(is_closed(&silent) && !is_closed(&asking) && !is_closed(&streaming));
        pass(&connections, IDLE_ROUNDS_MAX);
        assert!(is_closed(&asking) && !is_closed(&streaming));
    }

    #[test]
    fn used_connections_of_a_pool_stay_open() {
        let connections = Connections::new("test", 8, IdleRule::CloseSilent);
        let (silent, used) = (enter(&connections), enter(&connections));
        drop(InRequest::on(used.connection.clone()));
        pass(&connections, 2 * IDLE_ROUNDS_MAX);
        assert!(is_closed(&silent) && !is_closed(&used));
    }

    #[test]
    fn full_listener_closes_the_longest_idle() {
        let connections = Connections::new("test", 8, IdleRule::CloseAll);
        let served: Vec<_> = (0..3).map(|_| enter(&connections)).collect();
        served
            .iter()
            .for_each(|place| drop(InRequest::on(place.connection.clone())));
        let silent: Vec<_> = (0..4).map(|_| enter(&connections)).collect();
        // No connection has been idle long enough to be closed.
        let newest = enter(&connections);
        assert!(!served.iter().chain(&silent).any(is_closed));
        pass(&connections, SETTLING_ROUNDS);
        assert_eq!(silent.iter().filter(|place| is_closed(place)).count(), 1);
        assert!(is_closed(&silent[0]) && !served.iter().any(is_closed) && !is_closed(&newest));
    }

    #[test]
    fn request_in_progress_never_gives_way() {
        let connections = Connections::new("test", 2, IdleRule::CloseAll);
        let places = [enter(&connections), enter(&connections)];
        let requests = places
            .each_ref()
            .map(|place| InRequest::on(place.connection.clone()));
        pass(&connections, 2 * IDLE_ROUNDS_MAX);
        assert!(!places.iter().any(is_closed));
        drop(requests);
        pass(&connections, IDLE_ROUNDS_MAX);
        assert!(places.iter().all(is_closed));
    }
}
