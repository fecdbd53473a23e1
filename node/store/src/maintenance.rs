//! The store's maintenance task. Twice per second, it updates the committed position in the marker
//! and checks the free disk space.

use super::disk;
use super::error::StoreError;
use super::forecast::DiskForecast;
use super::health::{Health, Stats, Thread};
use curfew_platform::clock::wait;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;
use tracing::{info, warn};

const LOG_TARGET: &str = "curfew_consensus::store::keeper";

const PERIOD_MS: u64 = 500;
const PERIOD: Duration = Duration::from_millis(PERIOD_MS);

/// The thread that does this work. It stops when this value is dropped.
pub(crate) struct MaintenanceThread {
    stop: Option<Sender<()>>,
    thread: Thread,
}

impl MaintenanceThread {
    pub(crate) fn start(
        health: &Health,
        promise_committed: impl Fn() -> Result<(), StoreError> + Send + 'static,
        log_bytes: impl Fn() -> u64 + Send + 'static,
        space: Space,
    ) -> Result<Self, StoreError> {
        let (stop, stopped) = channel::<()>();
        let own = health.clone();
        let thread = health.spawn("store-keeper", move || {
            let mut forecast = DiskForecast::default();
            while wait::receive(&stopped, PERIOD) == Err(RecvTimeoutError::Timeout) {
                space.measure(&own);
                forecast.note(own.spare_bytes(log_bytes()), PERIOD_MS);
                Stats::set(
                    &own.stats().full_in_seconds,
                    forecast.full_in_seconds().unwrap_or(0),
                );
                if own.check().is_ok() && own.watched(promise_committed()).is_err() {
                    return;
                }
            }
        })?;
        Ok(Self {
            stop: Some(stop),
            thread,
        })
    }
}

impl Drop for MaintenanceThread {
    fn drop(&mut self) {
        self.stop = None;
        self.thread.join();
    }
}

// The ballast: a file that is deleted when the disk is full. sled cannot even open on a full disk.
// Deleting the ballast makes room, so that a node with a full disk can still start and still write
// what ends sessions.

/// The ballast and the file system that it lies on.
pub(crate) struct Space {
    dir: PathBuf,
    ballast_bytes: u64,
    floor_bytes: u64,
}

impl Space {
    pub(crate) fn new(dir: &Path, ballast_bytes: u64, floor_bytes: u64) -> Self {
        Self {
            dir: dir.to_owned(),
            ballast_bytes,
            floor_bytes,
        }
    }

    /// Measures the free space, reports it to `health`, and creates or deletes the ballast. Called
    /// before the databases are opened, and then twice a second.
    pub(crate) fn measure(&self, health: &Health) {
        let free = match free_bytes(&self.dir) {
            Ok(free) => free,
            Err(error) => {
                warn!(target: LOG_TARGET, %error, "the node cannot read the free space of the disk");
                return;
            }
        };
        health.set_free_space(free);
        let ballast = self.dir.join("ballast");
        // The file is shorter if a process was killed while it created it, and has any other size if
        // the setting has changed.
        let held_bytes = fs::metadata(&ballast).ok().map(|file| file.len());
        if held_bytes.is_some_and(|held| held > self.ballast_bytes) {
            if let Err(error) = fs::remove_file(&ballast) {
                warn!(target: LOG_TARGET, %error, "the node cannot delete a ballast file that is larger than store.ballast_bytes");
            }
        } else if held_bytes.is_some() && free < self.ballast_bytes {
            match fs::remove_file(&ballast) {
                Ok(()) => warn!(
                    target: LOG_TARGET,
                    free_bytes = free,
                    ballast_bytes = self.ballast_bytes,
                    "the disk is full; the node deleted the ballast file"
                ),
                Err(error) => {
                    warn!(target: LOG_TARGET, %error, "the disk is full, and the node cannot delete the ballast file")
                }
            }
        } else if held_bytes.unwrap_or(0) < self.ballast_bytes
            && free
                > self
                    .floor_bytes
                    .saturating_add(self.ballast_bytes.saturating_mul(2))
        {
            match allocate(&ballast, self.ballast_bytes) {
                Ok(()) => info!(
                    target: LOG_TARGET,
                    ballast_bytes = self.ballast_bytes,
                    "the node created the ballast file"
                ),
                Err(error) => {
                    warn!(target: LOG_TARGET, %error, "the node cannot create the ballast file")
                }
            }
        }
    }
}

/// How many bytes of the file system of `dir` are free for an ordinary process.
pub(crate) fn free_bytes(dir: &Path) -> io::Result<u64> {
    let fs = rustix::fs::statvfs(dir)?;
    Ok(fs.f_bavail.saturating_mul(fs.f_frsize))
}

/// Creates a file of `len` bytes that really occupies them. If there is no room, the file is
/// removed.
fn allocate(path: &Path, len: u64) -> io::Result<()> {
    let file = disk::private().create(true).truncate(true).open(path)?;
    let filled = rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, len)
        .map_err(io::Error::from)
        .or_else(|_| fill(&file, len))
        .and_then(|()| file.sync_all());
    filled.inspect_err(|_| {
        let _ = fs::remove_file(path);
    })
}

/// Writes zeros, for file systems that cannot preallocate.
fn fill(mut file: &File, len: u64) -> io::Result<()> {
    let zeros = [0; 64 * 1024];
    let mut left = len;
    while left > 0 {
        let piece = left.min(zeros.len() as u64);
        file.write_all(&zeros[..usize::try_from(piece).unwrap_or(zeros.len())])?;
        left -= piece;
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
        Space::new(dir.path(), 1 << 20, 0).measure(&health);
        assert_eq!(fs::metadata(&ballast).unwrap().len(), 1 << 20);
        let free = health.free_space();
        assert!(free > 0 && free < u64::MAX);
        // The same disk, with a ballast that is larger than the free space.
        Space::new(dir.path(), u64::MAX, 0).measure(&health);
        assert!(!ballast.exists());
        Space::new(dir.path(), 1 << 20, u64::MAX).measure(&health);
        assert!(!ballast.exists(), "ballast was taken below the floor");
    }

    #[test]
    fn incomplete_ballast_is_created_again() {
        let dir = tempfile::tempdir().unwrap();
        let ballast = dir.path().join("ballast");
        fs::write(&ballast, "short").unwrap();
        Space::new(dir.path(), 1 << 20, 0).measure(&Health::new(0));
        assert_eq!(fs::metadata(&ballast).unwrap().len(), 1 << 20);
    }

    #[test]
    fn ballast_follows_a_smaller_setting() {
        let dir = tempfile::tempdir().unwrap();
        for (setting, size) in [(1 << 20, Some(1 << 20)), (4096, Some(4096)), (0, None)] {
            let (space, health) = (Space::new(dir.path(), setting, 0), Health::new(0));
            space.measure(&health);
            space.measure(&health);
            let file = fs::metadata(dir.path().join("ballast"));
            assert_eq!(file.ok().map(|it| it.len()), size);
        }
    }

    #[test]
    fn below_the_floor_the_store_is_not_writable() {
        let health = Health::new(1000);
        assert!(health.writable());
        health.set_free_space(999);
        assert!(!health.writable());
    }

    #[test]
    fn claims_add_up_and_leave_the_reserve() {
        let health = Health::new(64 << 20);
        health.set_free_space(10 << 20);
        assert!(!health.try_claim(u64::MAX, crate::RESERVED_BYTES));
        assert!(
            health.try_claim(1 << 20, crate::RESERVED_BYTES)
                && health.try_claim(1 << 20, crate::RESERVED_BYTES)
        );
        assert!(!health.try_claim(1, crate::RESERVED_BYTES));
    }

    #[test]
    fn file_fills_with_zeros_without_preallocation() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("zeros");
        fill(&File::create(&path).unwrap(), 100_000).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().len(), 100_000);
    }
}
