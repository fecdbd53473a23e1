//! Tracks a listener's open connections and closes idle ones.
//!
//! The HTTP library applies a timeout only to the headers of a connection's first request. This
//! module applies one to every connection that has no request in progress, and evicts such
//! connections early when the listener is nearly full or the node needs their memory.

use curfew_platform::budget::{self, Charge};
use curfew_platform::clock::{Clock, wait};
use curfew_telemetry::names;
use futures::future::{AbortHandle, Abortable};
use futures::task::AtomicWaker;
use metrics::{counter, gauge};
use parking_lot::{Mutex, MutexGuard};
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::Context;
use std::time::Duration;

/// How often to check for idle connections. Idle time is measured in these ticks, so that requests
/// don't have to read the clock.
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// How long a connection may take to send the complete headers of its next request (75 s).
const IDLE_TICKS_MAX: u64 = 300;
/// How long a connection must be idle before it can be evicted (1 s). This gives a high-latency
/// client time to send its request.
const GRACE_PERIOD_TICKS: u64 = 4;
/// The listener keeps `1 / HEADROOM_DIVISOR` of its capacity free for new clients.
const HEADROOM_DIVISOR: usize = 16;
/// While the memory budget has no room for a connection, the listener admits one at this interval.
/// Stopping altogether would lock logouts out.
const ENTRANCE_INTERVAL: Duration = Duration::from_millis(8);
/// A burst of connections is faster than the budget's own measurements.
const CONNECTIONS_PER_MEASUREMENT: u64 = 32;
/// The value of `idle_since` while a request is in progress.
const IN_REQUEST: u64 = u64::MAX;

tokio::task_local! {
    /// The connection that this task serves.
    static CURRENT: Arc<OpenConnection>;
}

/// Determines which connections the idle timeout applies to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IdlePolicy {
    /// Close every idle connection.
    CloseAll,
    /// Close only connections that never sent a request. Clients may keep the others in a pool for
    /// hours.
    CloseUnused,
}

impl IdlePolicy {
    /// Returns the memory that a connection needs before it has any charge. The policy tells HTTP
    /// from the Redis protocol.
    fn connection_bytes(self) -> usize {
        match self {
            Self::CloseAll => 32 << 10,
            Self::CloseUnused => 16 << 10,
        }
    }
}

/// The open connections of one listener.
pub struct Connections {
    listener: &'static str,
    max: usize,
    idle_policy: IdlePolicy,
    clock: Clock,
    tick: Arc<AtomicU64>,
    open: Mutex<OpenConnections>,
    /// New connections wait here in order.
    entrance: tokio::sync::Mutex<()>,
    /// Whether the warning about evicting idle connections has already been logged.
    has_warned: AtomicBool,
}

#[derive(Default)]
struct OpenConnections {
    last_id: u64,
    by_id: HashMap<u64, Arc<OpenConnection>>,
}

struct OpenConnection {
    /// The tick at which the connection was opened or finished its last response.
    idle_since: AtomicU64,
    requests_begun: AtomicUsize,
    /// The connection's part of the memory budget.
    held_bytes: Arc<AtomicUsize>,
    /// How long the connection waited at the entrance, until its first request has ended.
    entrance_delay_us: AtomicU64,
    tick: Arc<AtomicU64>,
    /// The waker to notify on the next tick. See [`wake_soon`].
    deferred_waker: AtomicWaker,
    abort_handle: AbortHandle,
}

impl Connections {
    /// Creates a tracker for a listener that accepts up to `max` connections.
    pub fn new(listener: &'static str, max: usize, idle_policy: IdlePolicy) -> Self {
        gauge!(names::CONNECTIONS_MAX, "listener" => listener)
            .set(u32::try_from(max).unwrap_or(u32::MAX));
        for reason in ["idle", "full", "memory"] {
            counter!(names::CONNECTIONS_CLOSED_TOTAL, "listener" => listener, "reason" => reason)
                .increment(0);
        }
        Self {
            listener,
            max,
            idle_policy,
            clock: Clock::system(),
            tick: Arc::default(),
            open: Mutex::default(),
            entrance: tokio::sync::Mutex::default(),
            has_warned: AtomicBool::new(false),
        }
    }

    /// Runs a connection until it finishes, times out, or is evicted.
    pub async fn serve(&self, connection: impl Future) {
        let clock = &self.clock;
        let accepted_at = clock.boot();
        let turn = self.entrance.lock().await;
        if self.lock().by_id.len() >= self.memory_max() {
            wait::sleep(ENTRANCE_INTERVAL).await;
        }
        drop(turn);
        let (abort_handle, registration) = AbortHandle::new_pair();
        let guard = self.register(abort_handle);
        let delay_us = clock.boot().us_since(accepted_at);
        (guard.connection.entrance_delay_us).store(delay_us, Ordering::Relaxed);
        if guard.id.is_multiple_of(CONNECTIONS_PER_MEASUREMENT) {
            budget::measure();
        }
        let _ = CURRENT
            .scope(
                guard.connection.clone(),
                Abortable::new(connection, registration),
            )
            .await;
    }

    fn memory_max(&self) -> usize {
        budget::connections_max(self.idle_policy.connection_bytes())
    }

    fn register(&self, abort_handle: AbortHandle) -> ConnectionGuard<'_> {
        let tick = self.tick.clone();
        let idle_since = AtomicU64::new(tick.load(Ordering::Relaxed));
        let connection = Arc::new(OpenConnection {
            idle_since,
            requests_begun: AtomicUsize::new(0),
            held_bytes: Arc::default(),
            entrance_delay_us: AtomicU64::new(0),
            tick,
            deferred_waker: AtomicWaker::new(),
            abort_handle,
        });
        let mut open = self.lock();
        open.last_id += 1;
        let id = open.last_id;
        open.by_id.insert(id, connection.clone());
        self.evict_if_full(&mut open);
        ConnectionGuard {
            connections: self,
            id,
            connection,
        }
    }

    /// Advances the tick, closes timed-out connections, and evicts idle ones if the listener is
    /// nearly full.
    pub(crate) fn sweep(&self) {
        self.tick.fetch_add(1, Ordering::Relaxed);
        let mut open = self.lock();
        let keeps_used = self.idle_policy == IdlePolicy::CloseUnused;
        self.close_idle(&mut open, usize::MAX, "idle", |connection, ticks| {
            ticks >= IDLE_TICKS_MAX && !(keeps_used && connection.has_sent_request())
        });
        if budget::is_low() {
            self.close_idle(&mut open, usize::MAX, "memory", |connection, ticks| {
                ticks >= GRACE_PERIOD_TICKS && connection.held_bytes.load(Ordering::Relaxed) > 0
            });
        }
        open.by_id
            .values()
            .for_each(|connection| connection.deferred_waker.wake());
        self.evict_if_full(&mut open);
        if open.by_id.len() < self.max.min(self.memory_max()) / 2 {
            self.has_warned.store(false, Ordering::Relaxed);
        }
        gauge!(names::CONNECTIONS, "listener" => self.listener)
            .set(u32::try_from(open.by_id.len()).unwrap_or(u32::MAX));
    }

    /// Evicts idle connections in a batch, so that a nearly full listener does not have to search
    /// on every accept.
    fn evict_if_full(&self, open: &mut OpenConnections) {
        let max = self.max.min(self.memory_max());
        let headroom = (max / HEADROOM_DIVISOR).max(1);
        if open.by_id.len() + headroom <= max {
            return;
        }
        // Evict connections that never sent a request first, even if that means waiting for their
        // grace period to end. Otherwise, a flood of unused connections could displace active
        // clients.
        let tick = self.tick.load(Ordering::Relaxed);
        let is_in_grace_period = |connection: &Arc<OpenConnection>| {
            !connection.has_sent_request()
                && connection
                    .idle_ticks(tick)
                    .is_some_and(|ticks| ticks < GRACE_PERIOD_TICKS)
        };
        let any_in_grace_period = open.by_id.values().any(is_in_grace_period);
        let is_evictable = |connection: &OpenConnection, ticks| {
            ticks >= GRACE_PERIOD_TICKS && !(connection.has_sent_request() && any_in_grace_period)
        };
        let count = headroom + open.by_id.len().saturating_sub(max);
        if self.close_idle(open, count, "full", is_evictable) > 0
            && !self.has_warned.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                listener = self.listener,
                max,
                "the listener is almost full and is closing idle connections"
            );
        }
    }

    /// Closes up to `count` idle connections that match `should_close`, which receives a connection
    /// and its idle time in ticks. Unused connections are closed first, then the longest idle.
    /// Returns the number closed.
    fn close_idle(
        &self,
        open: &mut OpenConnections,
        count: usize,
        reason: &'static str,
        should_close: impl Fn(&OpenConnection, u64) -> bool,
    ) -> usize {
        let tick = self.tick.load(Ordering::Relaxed);
        let idle = open.by_id.iter().filter_map(|(id, connection)| {
            let ticks = connection
                .idle_ticks(tick)
                .filter(|ticks| should_close(connection, *ticks))?;
            Some((connection.has_sent_request(), Reverse(ticks), *id))
        });
        let mut idle: Vec<_> = idle.collect();
        if idle.len() > count {
            idle.sort_unstable();
            idle.truncate(count);
        }
        for (_, _, id) in &idle {
            if let Some(connection) = open.by_id.remove(id) {
                connection.abort_handle.abort();
            }
        }
        if !idle.is_empty() {
            counter!(names::CONNECTIONS_CLOSED_TOTAL, "listener" => self.listener, "reason" => reason).increment(idle.len() as u64);
        }
        idle.len()
    }

    fn lock(&self) -> MutexGuard<'_, OpenConnections> {
        self.open.lock()
    }
}

impl OpenConnection {
    fn has_sent_request(&self) -> bool {
        self.requests_begun.load(Ordering::Relaxed) > 0
    }

    /// Returns how many ticks the connection has been idle, or `None` while a request is in
    /// progress.
    fn idle_ticks(&self, tick: u64) -> Option<u64> {
        let since = self.idle_since.load(Ordering::Relaxed);
        (since != IN_REQUEST).then(|| tick.saturating_sub(since))
    }
}

/// Wakes the current task no later than the next tick. Use this when the task will almost certainly
/// be polled before then, to avoid the extra poll that an immediate wakeup costs.
pub fn wake_soon(cx: &Context<'_>) {
    let result = CURRENT.try_with(|connection| connection.deferred_waker.register(cx.waker()));
    if result.is_err() {
        cx.waker().wake_by_ref();
    }
}

/// Returns an empty charge that counts toward the current task's connection.
pub fn charge() -> Charge {
    let account = CURRENT.try_with(|connection| connection.held_bytes.clone());
    account.map(Charge::to_account).unwrap_or_default()
}

/// Returns the total of the current connection's charges.
pub fn held_bytes() -> usize {
    let bytes = CURRENT.try_with(|connection| connection.held_bytes.load(Ordering::Relaxed));
    bytes.unwrap_or(0)
}

pub(crate) fn entrance_delay_us() -> u64 {
    let delay = CURRENT.try_with(|connection| connection.entrance_delay_us.load(Ordering::Relaxed));
    delay.unwrap_or(0)
}

pub(crate) fn requests_begun() -> usize {
    let count = CURRENT.try_with(|connection| connection.requests_begun.load(Ordering::Relaxed));
    count.unwrap_or(0)
}

/// Runs a part of a request that only the client can delay. The connection counts as idle meanwhile.
pub async fn wait_for_client<T>(transfer: impl Future<Output = T>) -> T {
    let previous = CURRENT.try_with(|connection| {
        // The connection may have stopped reading for lack of memory.
        connection.deferred_waker.wake();
        let tick = connection.tick.load(Ordering::Relaxed);
        connection.idle_since.swap(tick, Ordering::Relaxed)
    });
    let result = transfer.await;
    if previous == Ok(IN_REQUEST) {
        CURRENT.with(|connection| connection.idle_since.store(IN_REQUEST, Ordering::Relaxed));
    }
    result
}

/// Removes a connection from [`OpenConnections`] when dropped.
struct ConnectionGuard<'a> {
    connections: &'a Connections,
    id: u64,
    connection: Arc<OpenConnection>,
}

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        self.connections.lock().by_id.remove(&self.id);
    }
}

/// Marks a connection as busy with a request until dropped.
pub struct RequestGuard(Arc<OpenConnection>);

impl RequestGuard {
    /// Starts a request on the current task's connection. Returns `None` if the task is not serving
    /// a connection.
    pub fn begin() -> Option<Self> {
        CURRENT
            .try_with(|connection| Self::new(connection.clone()))
            .ok()
    }

    fn new(connection: Arc<OpenConnection>) -> Self {
        connection.requests_begun.fetch_add(1, Ordering::Relaxed);
        connection.idle_since.store(IN_REQUEST, Ordering::Relaxed);
        Self(connection)
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.entrance_delay_us.store(0, Ordering::Relaxed);
        self.0
            .idle_since
            .store(self.0.tick.load(Ordering::Relaxed), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn register(connections: &Connections) -> ConnectionGuard<'_> {
        connections.register(AbortHandle::new_pair().0)
    }

    fn advance_ticks(connections: &Connections, ticks: u64) {
        (0..ticks).for_each(|_| connections.sweep());
    }

    fn is_closed(guard: &ConnectionGuard<'_>) -> bool {
        guard.connection.abort_handle.is_aborted()
    }

    #[test]
    fn unused_connections_are_evicted_before_active_ones() {
        let connections = Connections::new("test", 16, IdlePolicy::CloseAll);
        let active = register(&connections);
        drop(RequestGuard::new(active.connection.clone()));
        advance_ticks(&connections, 2 * GRACE_PERIOD_TICKS);
        let unused: Vec<_> = (0..20).map(|_| register(&connections)).collect();
        assert!(
            !is_closed(&active) && !unused.iter().any(is_closed),
            "nothing is evicted during the grace period"
        );
        advance_ticks(&connections, GRACE_PERIOD_TICKS);
        assert!(!is_closed(&active) && unused.iter().any(is_closed));
    }

    #[test]
    fn idle_connection_is_closed_after_timeout() {
        let connections = Connections::new("test", 100, IdlePolicy::CloseAll);
        let unused = register(&connections);
        let active = register(&connections);
        let streaming = register(&connections);
        let _stream = RequestGuard::new(streaming.connection.clone());
        advance_ticks(&connections, IDLE_TICKS_MAX - 1);
        drop(RequestGuard::new(active.connection.clone()));
        assert!(!is_closed(&unused));
        advance_ticks(&connections, 1);
        assert!(is_closed(&unused) && !is_closed(&active) && !is_closed(&streaming));
        advance_ticks(&connections, IDLE_TICKS_MAX);
        assert!(is_closed(&active) && !is_closed(&streaming));
    }

    #[test]
    fn pooled_connections_do_not_time_out() {
        let connections = Connections::new("test", 8, IdlePolicy::CloseUnused);
        let unused = register(&connections);
        let used = register(&connections);
        drop(RequestGuard::new(used.connection.clone()));
        advance_ticks(&connections, 2 * IDLE_TICKS_MAX);
        assert!(is_closed(&unused) && !is_closed(&used));
    }

    #[test]
    fn full_listener_evicts_oldest_unused_connection() {
        let connections = Connections::new("test", 8, IdlePolicy::CloseAll);
        let used: Vec<_> = (0..3).map(|_| register(&connections)).collect();
        used.iter()
            .for_each(|guard| drop(RequestGuard::new(guard.connection.clone())));
        let unused: Vec<_> = (0..4).map(|_| register(&connections)).collect();
        // No connection has been idle long enough to be closed.
        let newest = register(&connections);
        assert!(!used.iter().chain(&unused).any(is_closed));
        advance_ticks(&connections, GRACE_PERIOD_TICKS);
        assert_eq!(unused.iter().filter(|guard| is_closed(guard)).count(), 1);
        assert!(is_closed(&unused[0]) && !used.iter().any(is_closed) && !is_closed(&newest));
    }

    #[test]
    fn busy_connection_is_never_evicted() {
        let connections = Connections::new("test", 2, IdlePolicy::CloseAll);
        let guards = [register(&connections), register(&connections)];
        let requests = guards
            .each_ref()
            .map(|guard| RequestGuard::new(guard.connection.clone()));
        advance_ticks(&connections, 2 * IDLE_TICKS_MAX);
        assert!(!guards.iter().any(is_closed));
        drop(requests);
        advance_ticks(&connections, IDLE_TICKS_MAX);
        assert!(guards.iter().all(is_closed));
    }
}
