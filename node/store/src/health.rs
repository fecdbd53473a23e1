//! The health of the store, and its counters. After the first failed write or sync, the store does
//! no more work.

use super::error::StoreError;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{Builder, JoinHandle, current};
use tokio::sync::watch;
use tracing::error;

const LOG_TARGET: &str = "curfew_consensus::store::health";

/// The space that a snapshot must leave free, bytes. A snapshot that fills the disk would stop the log.
const SNAPSHOT_LEAVES_BYTES: u64 = 32 << 20;
/// The free space that is reserved for the log entries of revocations, deletions, and maintenance.
pub const RESERVED_BYTES: u64 = 8 << 20;
/// How far above its limits the free space begins to be scarce, bytes.
const SCARCE_BYTES: u64 = 64 << 20;

/// The health of an open store, and its counters. All clones share them.
#[derive(Clone)]
pub struct Health(Arc<HealthFacts>);

struct HealthFacts {
    failure: OnceLock<StoreError>,
    reported: watch::Sender<bool>,
    stats: Stats,
    free_bytes: AtomicU64,
    floor_bytes: u64,
}

impl Health {
    pub(crate) fn new(floor_bytes: u64) -> Self {
        Self(Arc::new(HealthFacts {
            failure: OnceLock::new(),
            reported: watch::Sender::new(false),
            stats: Stats::default(),
            free_bytes: AtomicU64::new(u64::MAX),
            floor_bytes,
        }))
    }

    /// Waits for the failure that ends the store. The process must then exit: nothing written after
    /// the failure is acknowledged.
    pub async fn fatal(&self) -> StoreError {
        let mut reported = self.0.reported.subscribe();
        loop {
            if let Err(error) = self.check() {
                return error;
            }
            // `changed` cannot fail here, because `self` keeps the sender alive.
            let _ = reported.changed().await;
        }
    }

    /// Checks whether a failure has ended the store.
    ///
    /// # Errors
    /// Returns that failure; every later call returns the same one.
    pub fn check(&self) -> Result<(), StoreError> {
        self.0
            .failure
            .get()
            .map_or(Ok(()), |error| Err(error.clone()))
    }

    /// The bytes that are free for this process on the file system. The value is at most a second
    /// old.
    #[must_use]
    pub fn free_space(&self) -> u64 {
        self.0.free_bytes.load(Ordering::Relaxed)
    }

    /// Whether there is room for writes that add data. Below the floor, only writes that end or
    /// remove something should be made.
    #[must_use]
    pub fn writable(&self) -> bool {
        self.free_space() >= self.0.floor_bytes
    }

    /// Claims space for a write below the floor, unless that would leave fewer than `keep_free`
    /// bytes. The claim counts against the free space until the next measurement.
    #[must_use]
    pub fn try_claim(&self, bytes: u64, keep_free: u64) -> bool {
        let claim = |free: u64| free.checked_sub(bytes).filter(|&rest| rest >= keep_free);
        let free = &self.0.free_bytes;
        free.fetch_update(Ordering::Relaxed, Ordering::Relaxed, claim)
            .is_ok()
    }

    /// The free space that a snapshot needs, with room for what the log adds meanwhile.
    pub fn snapshot_room(&self) -> u64 {
        let rows_bytes = Stats::get(&self.0.stats.rows_bytes);
        rows_bytes + rows_bytes / 4 + SNAPSHOT_LEAVES_BYTES
    }

    /// Whether the disk can take one more copy of the rows.
    pub fn has_room_for_snapshot(&self) -> bool {
        self.free_space() >= self.snapshot_room()
    }

    /// Whether writes or snapshots would soon stop. Then the log must be as short as possible.
    pub fn is_space_scarce(&self) -> bool {
        self.free_space().saturating_sub(SCARCE_BYTES)
            < self.0.floor_bytes.max(self.snapshot_room())
    }

    /// How many more bytes may be stored before writes stop. The log and the outdated part of the tables
    /// count as free, as long as the node has the room to free them.
    pub(crate) fn spare_bytes(&self, log_bytes: u64) -> u64 {
        let free = self.free_space().saturating_sub(self.0.floor_bytes);
        if !self.writable() || !self.has_room_for_snapshot() {
            return free;
        }
        let on_disk = log_bytes + Stats::get(&self.0.stats.tables_bytes);
        free.saturating_add(on_disk.saturating_sub(Stats::get(&self.0.stats.rows_bytes)))
    }

    /// The counters of the store.
    #[must_use]
    pub fn stats(&self) -> &Stats {
        &self.0.stats
    }

    /// Describes the progress of a start that reads the tables into memory.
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

    /// Ends the store and returns the failure that ended it, which may be an earlier one. `Refused`
    /// and `Closed` are not failures; they are returned unchanged.
    pub(crate) fn fail(&self, error: StoreError) -> StoreError {
        if matches!(error, StoreError::Refused(_) | StoreError::Closed) {
            return error;
        }
        if self.0.failure.set(error.clone()).is_ok() {
            error!(target: LOG_TARGET, %error, "the store has failed");
            self.0.reported.send_replace(true);
        }
        self.0.failure.get().cloned().unwrap_or(error)
    }

    /// Returns a success unchanged. An error goes through [`Self::fail`], which ends the store.
    pub(crate) fn watched<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        result.map_err(|error| self.fail(error))
    }

    /// Starts a thread whose panic ends the store.
    pub fn spawn(
        &self,
        name: &'static str,
        work: impl FnOnce() + Send + 'static,
    ) -> Result<Thread, StoreError> {
        let health = self.clone();
        let guarded = move || {
            if catch_unwind(AssertUnwindSafe(work)).is_err() {
                health.fail(StoreError::Panicked(name));
            }
        };
        let handle = Builder::new().name(name.to_owned()).spawn(guarded);
        handle
            .map(|handle| Thread(Some(handle)))
            .map_err(|error| StoreError::failed("start the thread", name.as_ref(), error))
    }
}

/// A thread of the store. Its owner waits for it with [`Thread::join`].
pub struct Thread(Option<JoinHandle<()>>);

impl Thread {
    /// Waits for the thread to end. Does nothing if the thread itself calls it.
    pub fn join(&mut self) {
        if let Some(handle) = self.0.take()
            && handle.thread().id() != current().id()
        {
            // The thread itself has already caught and reported a panic.
            let _ = handle.join();
        }
    }
}

/// Counters since the store was opened, and current gauges.
#[derive(Debug, Default)]
pub struct Stats {
    /// Real syncs of the log.
    pub syncs: AtomicU64,
    /// Log entries made durable.
    pub synced_entries: AtomicU64,
    /// Bytes of the payloads of those entries.
    pub synced_bytes: AtomicU64,
    /// Entries in the last sync that contained any.
    pub(crate) last_batch_entries: AtomicU64,
    /// Entries removed from the log after a purge.
    pub(crate) purged_entries: AtomicU64,
    /// Rows that the start has read from the tables so far.
    pub(crate) loaded_rows: AtomicU64,
    /// Batches written to the tables.
    pub table_batches: AtomicU64,
    /// Rows in those batches, each counted once per batch.
    pub table_rows: AtomicU64,
    /// The current total size of all rows.
    pub rows_bytes: AtomicU64,
    /// The current size of the tables file.
    pub tables_bytes: AtomicU64,
    /// The estimated seconds until free space reaches its floor at the current rate, or 0 if the
    /// disk is not filling up.
    pub full_in_seconds: AtomicU64,
    /// Snapshots written or received, verified, and kept.
    pub snapshots: AtomicU64,
}

impl Stats {
    pub(crate) fn add(counter: &AtomicU64, amount: usize) {
        counter.fetch_add(amount as u64, Ordering::Relaxed);
    }

    pub(crate) fn set(figure: &AtomicU64, value: u64) {
        figure.store(value, Ordering::Relaxed);
    }

    /// The value of one of the counters.
    #[must_use]
    pub fn get(counter: &AtomicU64) -> u64 {
        counter.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_is_spare_while_a_snapshot_has_room() {
        let health = Health::new(1_000);
        Stats::set(&health.stats().rows_bytes, 400);
        Stats::set(&health.stats().tables_bytes, 450);
        for (above, has_room, own) in [(500, true, 57), (499, false, 0)] {
            health.set_free_space(SNAPSHOT_LEAVES_BYTES + above);
            assert_eq!(health.has_room_for_snapshot(), has_room);
            assert_eq!(health.spare_bytes(7), health.free_space() - 1_000 + own);
        }
    }
}
