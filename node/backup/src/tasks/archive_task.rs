//! Runs the archiver on a timer, and reports its status.

use super::blocking::{run_blocking, truncate_middle};
use super::history::{CONFIRM_TIMEOUT, confirm_archive, require_tips};
use super::ownership::{Ownership, Sighting, Verdict};
use crate::archive::{ArchiveError, Archiver};
use crate::destination::files::BackupFiles;
use crate::format::BackupHeader;
use curfew_consensus::raft::{ArchiveStatus, Cluster};
use curfew_platform::clock::{BootTime, wait};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

const SEGMENT_INTERVAL_MS: u64 = 2_000;
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// After a base snapshot fails, back off for this multiple of the attempt's duration, so that
/// retries against a full destination don't compete with requests.
const BASE_BACKOFF_FACTOR: u64 = 4;
const BASE_BACKOFF_MAX_MS: u64 = 60_000;
/// How long the final segment can delay a shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
enum Job {
    Segments,
    Bases,
    Renewal,
}

pub(super) struct ArchiveTask {
    cluster: Cluster,
    archiver: Arc<Archiver>,
    files: BackupFiles,
    started_at: BootTime,
    /// The latest failure of each [`Job`].
    failures: Mutex<[Option<String>; 3]>,
    round_finished: Notify,
    /// False while the destination may belong to an original of which this node is a copy.
    pub(super) may_write: watch::Sender<bool>,
    /// Notified on the first successful round and after each recovery from a failure.
    pub(super) became_available: Notify,
}

impl ArchiveTask {
    pub(super) fn new(cluster: Cluster, archiver: Archiver, files: BackupFiles) -> Self {
        let status = ArchiveStatus {
            complete_until: cluster.now(),
            ..ArchiveStatus::default()
        };
        cluster.with_readiness(|readiness| readiness.archive = Some(status));
        Self {
            started_at: cluster.clock().boot(),
            cluster,
            archiver: Arc::new(archiver),
            files,
            failures: Mutex::default(),
            round_finished: Notify::new(),
            may_write: watch::Sender::new(false),
            became_available: Notify::new(),
        }
    }

    /// Runs until the node stops.
    pub(super) async fn run(&self) {
        tokio::join!(self.write_segments(), self.write_bases(), self.renew_head());
    }

    /// Archives the last changes before the process exits.
    pub(super) async fn flush(&self) {
        let flush = async {
            let is_behind =
                |(header, _): (BackupHeader, _)| header.index < self.cluster.last_applied();
            if !*self.may_write.borrow()
                && self.cluster.data_problem().is_none()
                && self.archiver.last_head().is_some_and(is_behind)
            {
                return Err("another process was writing the archive moments ago".to_owned());
            }
            self.run_write(|archiver, _| archiver.flush()).await
        };
        let result = wait::timeout(FLUSH_TIMEOUT, flush).await;
        if let Err(reason) =
            result.unwrap_or_else(|_| Err("the backup destination timed out".to_owned()))
        {
            tracing::warn!(
                reason,
                "this node could not archive its last changes before shutting down"
            );
        }
    }

    async fn write_segments(&self) {
        let mut was_available = false;
        let mut was_writer = false;
        let mut ownership = Ownership::new();
        loop {
            let next_ms = self.now_ms() + SEGMENT_INTERVAL_MS;
            let result = self.run_round(&mut ownership).await;
            let status = self.archiver.status();
            let is_available = result.is_ok() && status.until.is_some() && *self.may_write.borrow();
            self.report(Job::Segments, result);
            if is_available && !was_available {
                self.became_available.notify_one();
            }
            let is_writer =
                status.is_writer && is_available && self.archiver.missing_tips().is_empty();
            if is_writer && !was_writer {
                tracing::info!("this node is now the archive writer");
            }
            was_available = is_available;
            was_writer = is_writer;
            self.round_finished.notify_one();
            wait::sleep(Duration::from_millis(next_ms.saturating_sub(self.now_ms()))).await;
        }
    }

    async fn run_round(&self, ownership: &mut Ownership<BackupHeader>) -> Result<(), String> {
        let read_ms = self.now_ms();
        self.run_step(Archiver::read_head)
            .await
            .inspect_err(|_| ownership.record_failure())?;
        self.check_ownership(ownership, read_ms);
        require_tips(&self.cluster, &self.archiver.missing_tips());
        let started_at = self.cluster.now();
        let barrier_at = self.cluster.barrier().await.ok().map(|_| started_at);
        if barrier_at.is_some() {
            ownership.record_barrier(self.cluster.last_applied());
            self.check_ownership(ownership, read_ms);
        }
        if barrier_at.is_some()
            && *self.may_write.borrow()
            && self.cluster.data_problem().is_none()
            && self.archiver.should_confirm()
        {
            // If this fails, the changes are archived anyway, and the next round confirms them.
            let _ = wait::timeout(CONFIRM_TIMEOUT, confirm_archive(&self.cluster)).await;
        }
        self.run_write(move |archiver, now_ms| archiver.write_changes(now_ms, barrier_at))
            .await
    }

    fn check_ownership(&self, ownership: &mut Ownership<BackupHeader>, read_ms: u64) {
        // Such a node doesn't read `head`, so it would mistake the writer for stopped.
        if self.cluster.data_problem().is_some() {
            return;
        }
        let head = self
            .archiver
            .last_head()
            .filter(|(_, head)| head.writer.is_some());
        let sighting = head.map(|(header, head)| Sighting {
            index: header.index,
            until: header.at,
            is_in_local_history: self
                .cluster
                .view()
                .read()
                .history_contains(header.history_point()),
            is_from_this_location: head.location == Some(self.archiver.location()),
            version: header,
        });
        let verdict = ownership.evaluate(sighting, read_ms);
        self.may_write.send_replace(verdict == Verdict::MayWrite);
        if verdict == Verdict::Copied {
            self.cluster.fence_copy();
        }
    }

    async fn renew_head(&self) {
        loop {
            wait::sleep(RENEWAL_CHECK_INTERVAL).await;
            self.report(Job::Renewal, self.run_write(Archiver::renew_head).await);
        }
    }

    async fn write_bases(&self) {
        loop {
            self.round_finished.notified().await;
            let started_ms = self.now_ms();
            let before = self.archiver.status();
            let result = self.run_write(Archiver::maintain).await;
            let status = self.archiver.status();
            if status.gaps_found > before.gaps_found {
                tracing::warn!(
                    repaired = !status.has_gap,
                    "files were missing from the archive or damaged; check the backup destination"
                );
            }
            if status.is_low_on_space && !before.is_low_on_space {
                tracing::warn!(
                    "the backup destination is low on space, so older restore points are being deleted"
                );
            }
            self.report(Job::Bases, result.clone());
            if result.is_err() {
                let backoff_ms = BASE_BACKOFF_FACTOR * (self.now_ms() - started_ms);
                wait::sleep(Duration::from_millis(backoff_ms.min(BASE_BACKOFF_MAX_MS))).await;
            }
        }
    }

    /// Like [`Self::run_step`], for a step that changes the destination.
    async fn run_write(
        &self,
        step: impl FnOnce(&Archiver, u64) -> Result<(), ArchiveError> + Send + 'static,
    ) -> Result<(), String> {
        let may_write = *self.may_write.borrow();
        if may_write {
            self.run_step(step).await
        } else {
            Ok(())
        }
    }

    /// Runs `step` on a blocking thread. Skips it if this node's data is unsafe to back up, for
    /// example because the cluster was replaced or other members have different data.
    async fn run_step(
        &self,
        step: impl FnOnce(&Archiver, u64) -> Result<(), ArchiveError> + Send + 'static,
    ) -> Result<(), String> {
        if self.cluster.data_problem().is_some() {
            return Ok(());
        }
        let archiver = self.archiver.clone();
        let now_ms = self.now_ms();
        run_blocking(move || step(&archiver, now_ms).map_err(io::Error::other)).await
    }

    fn report(&self, job: Job, result: Result<(), String>) {
        let mut failures = self.failures.lock();
        if let Err(reason) = &result {
            self.files.reconnect();
            if failures[job as usize].is_none() {
                tracing::error!(
                    reason,
                    "the archive could not be updated; the node will retry"
                );
            }
        }
        failures[job as usize] = result.err().map(|reason| truncate_middle(&reason));
        let status = self.archiver.status();
        self.cluster.with_readiness(|readiness| {
            if let Some(reported) = &mut readiness.archive {
                reported.complete_until = status.until.unwrap_or(reported.complete_until);
                reported.has_gap = status.has_gap;
                reported.failure = failures.iter().flatten().next().cloned();
            }
        });
    }

    fn now_ms(&self) -> u64 {
        self.cluster.clock().boot().ms_since(self.started_at)
    }
}
