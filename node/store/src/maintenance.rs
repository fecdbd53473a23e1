//! The store's maintenance task. Twice per second, it updates the committed position in the marker
//! and checks the free disk space.

use super::disk;
use super::disk_forecast::DiskForecast;
use super::error::StoreError;
use super::health::{Health, Stats, Thread};
use curfew_platform::clock::wait;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;
use tracing::{debug, warn};

const PERIOD_MS: u64 = 500;
const PERIOD: Duration = Duration::from_millis(PERIOD_MS);

/// A handle that stops the maintenance thread when dropped.
pub(crate) struct MaintenanceThread {
    stop_tx: Option<Sender<()>>,
    thread: Thread,
}

impl MaintenanceThread {
    pub(crate) fn start(
        health: &Health,
        update_marker: impl Fn() -> Result<(), StoreError> + Send + 'static,
        log_bytes: impl Fn() -> u64 + Send + 'static,
        space_monitor: SpaceMonitor,
    ) -> Result<Self, StoreError> {
        let (stop_tx, stop_rx) = channel::<()>();
        let thread_health = health.clone();
        let thread = health.spawn("store-keeper", move || {
            let mut forecast = DiskForecast::default();
            while wait::recv_timeout(&stop_rx, PERIOD) == Err(RecvTimeoutError::Timeout) {
                space_monitor.refresh(&thread_health);
                forecast.record(thread_health.remaining_capacity(log_bytes()), PERIOD_MS);
                Stats::set(
                    &thread_health.stats().seconds_until_full,
                    forecast.seconds_until_full().unwrap_or(0),
                );
                if thread_health.check().is_ok()
                    && thread_health.fail_on_error(update_marker()).is_err()
                {
                    return;
                }
            }
        })?;
        Ok(Self {
            stop_tx: Some(stop_tx),
            thread,
        })
    }
}

impl Drop for MaintenanceThread {
    fn drop(&mut self) {
        self.stop_tx = None;
        self.thread.join();
    }
}

// The ballast is a file that reserves disk space. sled can't even open on a full disk, so the
// ballast is deleted at that point to let the node start and revoke sessions.

/// Measures free disk space and manages the ballast file.
pub(crate) struct SpaceMonitor {
    dir: PathBuf,
    ballast_bytes: u64,
    floor_bytes: u64,
}

impl SpaceMonitor {
    pub(crate) fn new(dir: &Path, ballast_bytes: u64, floor_bytes: u64) -> Self {
        Self {
            dir: dir.to_owned(),
            ballast_bytes,
            floor_bytes,
        }
    }

    /// Measures the free space, reports it to `health`, and creates or deletes the ballast. Called
    /// before the databases are opened, and then twice a second.
    pub(crate) fn refresh(&self, health: &Health) {
        let free = match free_bytes(&self.dir) {
            Ok(free) => free,
            Err(error) => {
                warn!(%error, "the node cannot read the free space of the disk");
                return;
            }
        };
        health.set_free_space(free);
        let ballast = self.dir.join("ballast");
        // The size may be wrong if a crash interrupted the file's creation or the setting has
        // changed.
        let current_size = fs::metadata(&ballast).ok().map(|metadata| metadata.len());
        if current_size.is_some_and(|size| size > self.ballast_bytes) {
            if let Err(error) = fs::remove_file(&ballast) {
                warn!(%error, "the node cannot delete a ballast file that is larger than store.ballast_bytes");
            }
        } else if current_size.is_some() && free < self.ballast_bytes {
            match fs::remove_file(&ballast) {
                Ok(()) => warn!(
                    free_bytes = free,
                    ballast_bytes = self.ballast_bytes,
                    "the disk is full; the node deleted the ballast file"
                ),
                Err(error) => {
                    warn!(%error, "the disk is full, and the node cannot delete the ballast file")
                }
            }
        } else if current_size.unwrap_or(0) < self.ballast_bytes
            && free
                > self
                    .floor_bytes
                    .saturating_add(self.ballast_bytes.saturating_mul(2))
        {
            match allocate(&ballast, self.ballast_bytes) {
                Ok(()) => debug!(
                    ballast_bytes = self.ballast_bytes,
                    "the node created the ballast file"
                ),
                Err(error) => {
                    warn!(%error, "the node cannot create the ballast file")
                }
            }
        }
    }
}

/// Returns the space available to unprivileged processes on the file system that contains `dir`.
pub(crate) fn free_bytes(dir: &Path) -> io::Result<u64> {
    let fs = rustix::fs::statvfs(dir)?;
    Ok(fs.f_bavail.saturating_mul(fs.f_frsize))
}

/// Creates a non-sparse file of `len` bytes, and removes it on failure.
fn allocate(path: &Path, len: u64) -> io::Result<()> {
    let file = disk::private_options()
        .create(true)
        .truncate(true)
        .open(path)?;
    let result = rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, len)
        .map_err(io::Error::from)
        .or_else(|_| write_zeros(&file, len))
        .and_then(|()| file.sync_all());
    result.inspect_err(|_| {
        let _ = fs::remove_file(path);
    })
}

/// The fallback for file systems that can't preallocate.
fn write_zeros(mut file: &File, len: u64) -> io::Result<()> {
    let zeros = [0; 64 * 1024];
    let mut remaining = len;
    while remaining > 0 {
        let chunk_len = remaining.min(zeros.len() as u64);
        file.write_all(&zeros[..usize::try_from(chunk_len).unwrap_or(zeros.len())])?;
        remaining -= chunk_len;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ballast_is_deleted_when_the_disk_is_full() {
        let dir = tempfile::tempdir().unwrap();
        let ballast = dir.path().join("ballast");
        let health = Health::new(0);
        SpaceMonitor::new(dir.path(), 1 << 20, 0).refresh(&health);
        assert_eq!(fs::metadata(&ballast).unwrap().len(), 1 << 20);
        let free = health.free_space();
        assert!(free > 0 && free < u64::MAX);
        // The same disk, with a ballast that is larger than the free space.
        SpaceMonitor::new(dir.path(), u64::MAX, 0).refresh(&health);
        assert!(!ballast.exists());
        SpaceMonitor::new(dir.path(), 1 << 20, u64::MAX).refresh(&health);
        assert!(!ballast.exists(), "ballast was created below the floor");
    }

    #[test]
    fn incomplete_ballast_is_recreated() {
        let dir = tempfile::tempdir().unwrap();
        let ballast = dir.path().join("ballast");
        fs::write(&ballast, "short").unwrap();
        SpaceMonitor::new(dir.path(), 1 << 20, 0).refresh(&Health::new(0));
        assert_eq!(fs::metadata(&ballast).unwrap().len(), 1 << 20);
    }

    #[test]
    fn ballast_shrinks_when_configured_size_is_reduced() {
        let dir = tempfile::tempdir().unwrap();
        for (setting, size) in [(1 << 20, Some(1 << 20)), (4096, Some(4096)), (0, None)] {
            let space_monitor = SpaceMonitor::new(dir.path(), setting, 0);
            let health = Health::new(0);
            space_monitor.refresh(&health);
            space_monitor.refresh(&health);
            let metadata = fs::metadata(dir.path().join("ballast"));
            assert_eq!(metadata.ok().map(|metadata| metadata.len()), size);
        }
    }

    #[test]
    fn store_is_not_writable_below_minimum_free_space() {
        let health = Health::new(1000);
        assert!(health.is_writable());
        health.set_free_space(999);
        assert!(!health.is_writable());
    }

    #[test]
    fn reservations_leave_space_for_revocations() {
        let health = Health::new(64 << 20);
        health.set_free_space(10 << 20);
        assert!(!health.try_reserve(u64::MAX, crate::RESERVED_BYTES));
        assert!(
            health.try_reserve(1 << 20, crate::RESERVED_BYTES)
                && health.try_reserve(1 << 20, crate::RESERVED_BYTES)
        );
        assert!(!health.try_reserve(1, crate::RESERVED_BYTES));
    }

    #[test]
    fn write_zeros_writes_requested_length() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("zeros");
        write_zeros(&File::create(&path).unwrap(), 100_000).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().len(), 100_000);
    }
}
