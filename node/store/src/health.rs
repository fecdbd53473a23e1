//! Tracks fatal errors, free disk space, and statistics. The first failed write or sync stops the
//! store.

use super::error::StoreError;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{Builder, JoinHandle, current};
use tokio::sync::watch;
use tracing::error;

/// The space that a snapshot must leave free, because a full disk would stop the log.
const SNAPSHOT_HEADROOM_BYTES: u64 = 32 << 20;
/// The free space that is reserved for the log entries of revocations, deletions, and maintenance.
pub const RESERVED_BYTES: u64 = 8 << 20;
/// Free space is considered low when it is within this margin of a limit.
const LOW_SPACE_MARGIN_BYTES: u64 = 64 << 20;

/// A shared handle to the store's health and statistics.
#[derive(Clone)]
pub struct Health(Arc<HealthInner>);

struct HealthInner {
    failure: OnceLock<StoreError>,
    failure_tx: watch::Sender<bool>,
    stats: Stats,
    free_bytes: AtomicU64,
    floor_bytes: u64,
}

impl Health {
    pub(crate) fn new(floor_bytes: u64) -> Self {
        Self(Arc::new(HealthInner {
            failure: OnceLock::new(),
            failure_tx: watch::Sender::new(false),
            stats: Stats::default(),
            free_bytes: AtomicU64::new(u64::MAX),
            floor_bytes,
        }))
    }

    /// Waits for a fatal error. The process must then exit, because no later write will be
    /// acknowledged.
    pub async fn wait_for_failure(&self) -> StoreError {
        let mut failure_rx = self.0.failure_tx.subscribe();
        loop {
            if let Err(error) = self.check() {
                return error;
            }
            // `changed` cannot fail here, because `self` keeps the sender alive.
            let _ = failure_rx.changed().await;
        }
    }

    /// Returns the fatal error, if one has occurred.
    pub fn check(&self) -> Result<(), StoreError> {
        self.0
            .failure
            .get()
            .map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Returns the available disk space in bytes, as measured within the last second.
    pub fn free_space(&self) -> u64 {
        self.0.free_bytes.load(Ordering::Relaxed)
    }

    /// Returns whether there is enough free space for writes that add data. If not, callers should
    /// only revoke or delete.
    pub fn is_writable(&self) -> bool {
        self.free_space() >= self.0.floor_bytes
    }

    /// Reserves `bytes` on a nearly full disk. Returns `false` if fewer than `keep_free` bytes
    /// would remain. The reservation lasts until free space is next measured.
    pub fn try_reserve(&self, bytes: u64, keep_free: u64) -> bool {
        let reserve = |free: u64| free.checked_sub(bytes).filter(|&rest| rest >= keep_free);
        let free = &self.0.free_bytes;
        free.try_update(Ordering::Relaxed, Ordering::Relaxed, reserve)
            .is_ok()
    }

    /// Returns the free space needed to write a snapshot, allowing for concurrent log growth.
    pub fn required_snapshot_space(&self) -> u64 {
        let rows_bytes = Stats::get(&self.0.stats.rows_bytes);
        rows_bytes + rows_bytes / 4 + SNAPSHOT_HEADROOM_BYTES
    }

    pub fn has_space_for_snapshot(&self) -> bool {
        self.free_space() >= self.required_snapshot_space()
    }

    /// Returns whether writes or snapshots will soon run out of space, in which case the log should
    /// be kept short.
    pub fn is_space_low(&self) -> bool {
        self.free_space().saturating_sub(LOW_SPACE_MARGIN_BYTES)
            < self.0.floor_bytes.max(self.required_snapshot_space())
    }

    /// Returns how many more bytes can be stored before writes stop. This includes the log and
    /// obsolete table data, if there is enough space to reclaim them.
    pub(crate) fn remaining_capacity(&self, log_bytes: u64) -> u64 {
        let free = self.free_space().saturating_sub(self.0.floor_bytes);
        if !self.is_writable() || !self.has_space_for_snapshot() {
            return free;
        }
        let on_disk = log_bytes + Stats::get(&self.0.stats.tables_bytes);
        free.saturating_add(on_disk.saturating_sub(Stats::get(&self.0.stats.rows_bytes)))
    }

    pub fn stats(&self) -> &Stats {
        &self.0.stats
    }

    /// Returns a live progress message for loading the tables at startup.
    pub fn load_progress(&self) -> impl fmt::Display + Send + use<> {
        let health = self.clone();
        fmt::from_fn(move |f| {
            let rows = Stats::get(&health.stats().loaded_rows);
            write!(f, "loading the sessions, {rows} rows so far")
        })
    }

    pub(crate) fn set_free_space(&self, bytes: u64) {
        self.0.free_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Stops the store and returns the first fatal error, which may be an earlier one. `Rejected`
    /// and `Closed` are not fatal and are returned unchanged.
    pub(crate) fn fail(&self, error: StoreError) -> StoreError {
        if matches!(error, StoreError::Rejected(_) | StoreError::Closed) {
            return error;
        }
        if self.0.failure.set(error.clone()).is_ok() {
            error!(%error, "the store has failed");
            self.0.failure_tx.send_replace(true);
        }
        self.0.failure.get().cloned().unwrap_or(error)
    }

    /// Passes any error in `result` to [`Self::fail`].
    pub(crate) fn fail_on_error<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        result.map_err(|error| self.fail(error))
    }

    /// Spawns a thread that stops the store if it panics.
    pub fn spawn(
        &self,
        name: &'static str,
        work: impl FnOnce() + Send + 'static,
    ) -> Result<Thread, StoreError> {
        let health = self.clone();
        let run = move || {
            if catch_unwind(AssertUnwindSafe(work)).is_err() {
                health.fail(StoreError::Panicked(name));
            }
        };
        let handle = Builder::new().name(name.to_owned()).spawn(run);
        handle
            .map(|handle| Thread(Some(handle)))
            .map_err(|error| StoreError::io("start the thread", name.as_ref(), error))
    }
}

/// A handle to one of the store's background threads.
pub struct Thread(Option<JoinHandle<()>>);

impl Thread {
    /// Waits for the thread to exit. Does nothing if called from that thread.
    pub fn join(&mut self) {
        if let Some(handle) = self.0.take()
            && handle.thread().id() != current().id()
        {
            // The thread itself has already caught and reported a panic.
            let _ = handle.join();
        }
    }
}

/// Gauges and counters. The counters start at zero when the store is opened.
#[derive(Debug, Default)]
pub struct Stats {
    /// The number of log syncs.
    pub syncs: AtomicU64,
    /// Log entries made durable.
    pub synced_entries: AtomicU64,
    /// The total payload size of the synced entries.
    pub synced_bytes: AtomicU64,
    /// The number of entries in the most recent non-empty sync.
    pub(crate) last_batch_entries: AtomicU64,
    /// Entries removed from the log after a purge.
    pub(crate) purged_entries: AtomicU64,
    /// Rows loaded from the tables so far during startup.
    pub(crate) loaded_rows: AtomicU64,
    /// Batches written to the tables.
    pub table_batches: AtomicU64,
    /// Rows written to the tables, counted once per batch.
    pub table_rows: AtomicU64,
    /// The current total size of all rows.
    pub rows_bytes: AtomicU64,
    /// The current size of the tables file.
    pub tables_bytes: AtomicU64,
    /// The estimated seconds until free space reaches its floor at the current rate, or 0 if the
    /// disk is not filling up.
    pub seconds_until_full: AtomicU64,
    /// Snapshots successfully created or received.
    pub snapshots: AtomicU64,
}

impl Stats {
    pub(crate) fn add(counter: &AtomicU64, amount: usize) {
        counter.fetch_add(amount as u64, Ordering::Relaxed);
    }

    pub(crate) fn set(gauge: &AtomicU64, value: u64) {
        gauge.store(value, Ordering::Relaxed);
    }

    pub fn get(counter: &AtomicU64) -> u64 {
        counter.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_space_is_reclaimable_only_if_snapshot_fits() {
        let health = Health::new(1_000);
        Stats::set(&health.stats().rows_bytes, 400);
        Stats::set(&health.stats().tables_bytes, 450);
        for (extra_bytes, has_space, reclaimable) in [(500, true, 57), (499, false, 0)] {
            health.set_free_space(SNAPSHOT_HEADROOM_BYTES + extra_bytes);
            assert_eq!(health.has_space_for_snapshot(), has_space);
            assert_eq!(
                health.remaining_capacity(7),
                health.free_space() - 1_000 + reclaimable
            );
        }
    }
}
